/**
 * The socket switch of a connection, step by step, against a scripted peer. Its frames are late, duplicated or invalid,
 * or arrive just after the connection has closed.
 *
 * Mutations caught: duplicate frames are not skipped; frames are not resent; an attempt continues after the old
 * WebSocket has recovered; both sides move; a hello is mistaken for a frame; a connection closes although the peer may
 * have moved it; a closed connection gets another WebSocket; a different process can move a connection.
 */
import { expect, onTestFinished, test } from 'vitest'
import { CHANNELS, type LinkEvent } from '../../../../../membership/environment/environment.ts'
import {
  createWebSocketTransport,
  type WebSocketTransport
} from '../../../../../membership/transport/websocket/transport.ts'
import type { WebSocketTransportOptions } from '../../../../../membership/transport/websocket/options.ts'
import { freePort, until } from '../../../../real-io.ts'
import { ManualClock } from '../../../store/client/fixture.ts'
import { expectMessages, ScriptedPeer, type ScriptedSocket } from './scripted-peer.ts'

/** Slightly more than the time after which an unacknowledged connection has stalled. */
const STALL_MS = 2500

interface Node {
  readonly transport: WebSocketTransport
  readonly port: number
  readonly clock: ManualClock
  readonly messages: unknown[]
  readonly links: string[]
}

/** Starts a transport with a manual clock. */
async function node(options: WebSocketTransportOptions = {}): Promise<Node> {
  const [port, clock] = [await freePort(), new ManualClock()]
  const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port }, clock, ...options })
  onTestFinished(() => transport.close())
  const messages: unknown[] = []
  const links: string[] = []
  transport.receive(CHANNELS.store, message => {
    messages.push(message)
  })
  transport.onLink((event: LinkEvent) => {
    links.push(event.kind)
  })
  await transport.start()
  return { transport, port, clock, messages, links }
}

async function scriptedPeer(): Promise<{ peer: ScriptedPeer; address: string }> {
  const peer = new ScriptedPeer()
  onTestFinished(() => peer.close())
  return { peer, address: await peer.listen() }
}

const RUN = 'the run of the peer'
const KEY = 'the key of the connection'

/** Opens a connection from the scripted peer, as a client. */
async function accepted(
  options: WebSocketTransportOptions = {}
): Promise<{ self: Node; peer: ScriptedPeer; first: ScriptedSocket }> {
  const [self, { peer }] = [await node(options), await scriptedPeer()]
  await peer.dial(self.port, { address: undefined, run: RUN, connection: KEY })
  return { self, peer, first: await peer.socket(0) }
}

/** Opens a connection from the transport, and sends the message 0 on it. On the client channel, no frame is lone. */
async function dialled(
  options: WebSocketTransportOptions = {}
): Promise<{ self: Node; peer: ScriptedPeer; address: string; first: ScriptedSocket; key: string }> {
  const [self, { peer, address }] = [await node(options), await scriptedPeer()]
  self.transport.send(address, CHANNELS.client, 0)
  const first = await peer.socket(0)
  first.sendHello({ address, run: RUN })
  await expectMessages(first, 0)
  return { self, peer, address, first, key: first.hello!.connection! }
}

test('delivers a frame once if it arrives on the old WebSocket after the offer, and again on the new WebSocket', async () => {
  const { self, peer, first } = await accepted()
  first.send(0)
  await until(() => self.messages.length === 1)
  await peer.dial(self.port, { address: undefined, run: RUN, connection: KEY, received: 0 })
  const second = await peer.socket(1)
  expect(second.hello!.received).toBe(1)
  first.send(1, 2)
  await until(() => self.messages.length === 3)
  second.move({ received: 0, from: 1 })
  second.send(1, 2, 3)
  await until(() => self.messages.length >= 4 && first.closed)
  expect(self.messages).toEqual([0, 1, 2, 3])
  expect(self.links).toEqual(['opened'])
})

test.each([
  ['the hello of an abandoned attempt arrives late', [1], 1],
  ['the peer has moved twice', [1, 2], 2],
  ['the second of two moves arrives first', [2], 2]
])('keeps the connection if %s', async (_, moves, last) => {
  const { self, peer } = await accepted()
  for (const index of [1, 2]) {
    await peer.dial(self.port, { address: undefined, run: RUN, connection: KEY, received: 0 })
    await peer.socket(index)
  }
  for (const [count, index] of moves.entries()) {
    const socket = await peer.socket(index)
    socket.move({ received: 0, from: 0 })
    socket.send(...[0, 1].slice(0, count + 1))
    await until(() => self.messages.length > count || socket.closed)
  }
  expect(self.messages).toEqual([0, 1].slice(0, moves.length))
  const other = await peer.socket(3 - last)
  if (last === 1) other.end()
  await until(() => other.closed)
  expect([(await peer.socket(last)).closed, self.links]).toEqual([false, ['opened']])
})

test('aborts an attempt when the old WebSocket recovers, and keeps using that WebSocket', async () => {
  const { self, peer, address, first } = await dialled()
  await self.clock.advance(STALL_MS)
  const second = await peer.socket(1)
  expect(second.hello!.received).toBe(0)
  first.pong()
  await until(() => second.closed)
  self.transport.send(address, CHANNELS.client, 1)
  await expectMessages(first, 0, 1)
  expect(first.closed).toBe(false)
  expect(self.links).toEqual(['opened'])
})

test.each([
  {
    name: "the lower address refuses the peer's attempt while its own is in flight",
    advertise: '127.0.0.1:1',
    wins: true
  },
  { name: 'the higher address gives up its own attempt', advertise: 'localhost:1', wins: false }
])('if both sides dial, $name', async ({ advertise, wins }) => {
  const { self, peer, address, first, key } = await dialled({ advertise })
  await self.clock.advance(STALL_MS)
  const own = await peer.socket(1)
  const other = await peer.dial(self.port, { address, run: RUN, connection: key, received: 0 })
  const [winner, loser] = wins ? [own, other] : [other, own]
  await until(() => loser.closed)
  if (wins) own.sendHello({ address, run: RUN, received: 0 })
  else {
    await peer.socket(2)
    other.move({ received: 0, from: 0 })
  }
  await until(() => first.closed)
  expect(winner.closed).toBe(false)
  expect(loser.hello === undefined).toBe(wins)
  self.transport.send(address, CHANNELS.client, 1)
  // If the transport's own attempt wins, the move precedes these messages.
  await until(() => winner.messages.slice(-2).join() === '0,1')
  expect(self.links).toEqual(['opened'])
})

test('adopts a delayed hello from an offer, and skips the original when it arrives', async () => {
  const [self, { peer, address }] = [await node(), await scriptedPeer()]
  self.transport.send(address, CHANNELS.client, 0)
  const first = await peer.socket(0)
  const second = await peer.dial(self.port, { address, run: RUN, connection: first.hello!.connection, received: 0 })
  await peer.socket(1)
  expect(self.links).toEqual(['opened'])
  first.sendHello({ address, run: RUN })
  first.send(0)
  await until(() => self.messages.length === 1)
  second.move({ received: 0, from: 0 })
  second.send(0, 1)
  await until(() => self.messages.length >= 2)
  expect(self.messages).toEqual([0, 1])
  await expectMessages(second, 0)
  expect(self.links).toEqual(['opened'])
})

test('survives a closed WebSocket while the peer may have moved, and resends on the new WebSocket', async () => {
  const { self, peer, address, first, key } = await dialled()
  const second = await peer.dial(self.port, { address, run: RUN, connection: key, received: 1 })
  await peer.socket(1)
  first.end()
  await self.clock.advance(250)
  self.transport.send(address, CHANNELS.client, 1)
  await self.clock.advance(250)
  second.move({ received: 1, from: 0 })
  second.send(7)
  await until(() => self.messages.length === 1)
  self.transport.send(address, CHANNELS.client, 2)
  await until(() => second.messages.at(-1) === 2)
  expect(second.messages).toEqual([1, 2])
  expect(self.links).toEqual(['opened'])
})

test('survives a closed WebSocket while an attempt is pending, and closes the link if the attempt fails', async () => {
  for (const responds of [true, false]) {
    const { self, peer, address, first } = await dialled()
    await self.clock.advance(STALL_MS)
    const second = await peer.socket(1)
    first.end()
    await self.clock.advance(250)
    expect(self.links).toEqual(['opened'])
    if (responds) {
      second.sendHello({ address, run: RUN, received: 0 })
      await until(() => second.messages.at(-1) === 0)
    } else {
      second.end()
      await until(() => self.links.length === 2)
    }
    expect(self.links).toEqual(responds ? ['opened'] : ['opened', 'closed'])
  }
})

test('closes a connection that fails just as the peer moves it, and reconnects for the next message', async () => {
  const { self, peer, address, first, key } = await dialled()
  const second = await peer.dial(self.port, { address, run: RUN, connection: key, received: 1 })
  await peer.socket(1)
  first.sendInvalidFrame()
  second.move({ received: 1, from: 0 })
  await until(() => self.links.length === 2 && second.closed)
  expect(self.links).toEqual(['opened', 'closed'])
  self.transport.send(address, CHANNELS.client, 1)
  const third = await peer.socket(2)
  third.sendHello({ address, run: RUN })
  await expectMessages(third, 1)
})

test('closes a connection that fails just as its attempt succeeds, and reconnects for the next message', async () => {
  const { self, peer, address, first } = await dialled()
  await self.clock.advance(STALL_MS)
  const second = await peer.socket(1)
  first.sendInvalidFrame()
  second.sendHello({ address, run: RUN, received: 0 })
  await until(() => self.links.length === 2 && second.closed)
  expect(self.links).toEqual(['opened', 'closed'])
  self.transport.send(address, CHANNELS.client, 1)
  const third = await peer.socket(2)
  third.sendHello({ address, run: RUN })
  await expectMessages(third, 1)
})

test('closes a connection without a WebSocket if the peer reports an impossible frame count', async () => {
  const { self, peer, address, first } = await dialled()
  await self.clock.advance(STALL_MS)
  const second = await peer.socket(1)
  first.end()
  await self.clock.advance(1)
  second.sendHello({ address, run: RUN, received: 1000 })
  await until(() => second.closed && self.links.length === 2)
  expect(self.links).toEqual(['opened', 'closed'])
})

test('refuses to move a connection for an unknown key or a different process', async () => {
  const { self, peer, first } = await accepted()
  first.send(0)
  await until(() => self.messages.length === 1)
  for (const [index, hello] of [
    { run: RUN, connection: 'a guess' },
    { run: 'another run', connection: KEY }
  ].entries()) {
    const stranger = await peer.dial(self.port, { address: undefined, received: 0, ...hello })
    const response = (await peer.socket(index + 1)).hello
    expect(response!.received).toBeUndefined()
    stranger.move({ received: 0, from: 0 })
    stranger.send(9)
    await until(() => stranger.closed)
  }
  first.send(1)
  await until(() => self.messages.length >= 2)
  expect(self.messages).toEqual([0, 1])
  expect(self.links).toEqual(['opened'])
})

test('closes the connection if a move arrives twice, and delivers nothing', async () => {
  const { self, peer } = await accepted()
  const second = await peer.dial(self.port, { address: undefined, run: RUN, connection: KEY, received: 0 })
  await peer.socket(1)
  second.move({ received: 0, from: 0 })
  second.move({ received: 0, from: 0 })
  await until(() => second.closed && self.links.length === 2)
  expect(self.messages).toEqual([])
  expect(self.links).toEqual(['opened', 'closed'])
})

test("dials the peer's own address if an attempt reaches another process behind a shared address", async () => {
  const [self, { peer, address }, { peer: own, address: ownAddress }] = [
    await node(),
    await scriptedPeer(),
    await scriptedPeer()
  ]
  self.transport.send(address, CHANNELS.client, 0)
  const first = await peer.socket(0)
  first.sendHello({ address: ownAddress, run: RUN })
  await expectMessages(first, 0)
  await self.clock.advance(STALL_MS)
  const second = await peer.socket(1)
  second.sendHello({ address: '127.0.0.1:1', run: 'another run' })
  await until(() => second.closed)
  await self.clock.advance(250)
  const third = await own.socket(0)
  third.sendHello({ address: ownAddress, run: RUN, received: 1 })
  await until(() => first.closed)
  self.transport.send(ownAddress, CHANNELS.client, 1)
  await until(() => third.messages.at(-1) === 1)
  expect(self.links).toEqual(['opened', 'opened'])
})

test('sends the role of a member, or of a switching client, with an attempt', async () => {
  for (const [options, roles] of [
    [{}, ['member', 'member']],
    [{ listen: undefined as never }, ['client', 'migration']]
  ] as const) {
    const { self, peer } = await dialled(options)
    await self.clock.advance(STALL_MS)
    expect([(await peer.socket(0)).role, (await peer.socket(1)).role]).toEqual(roles)
  }
})

test('keeps the new connection of a restarted peer if a link listener reconnects at the same time', async () => {
  const { self, peer, address, first } = await dialled()
  self.transport.onLink(({ kind }) => {
    if (kind === 'closed') self.transport.connect(address)
  })
  const restarted = { address, run: 'the next run of the peer' }
  const second = await peer.dial(self.port, { ...restarted, connection: KEY })
  await until(() => first.closed)
  const superfluous = await peer.socket(2)
  superfluous.sendHello(restarted)
  await until(() => superfluous.closed)
  self.transport.send(address, CHANNELS.client, 1)
  await expectMessages(second, 1)
  expect(self.links).toEqual(['opened', 'closed', 'opened'])
})

test('awaits an ack for a response if an offer has already acknowledged the request', async () => {
  const { self, peer, address, first, key } = await dialled()
  await self.clock.advance(STALL_MS * 0.7)
  await until(() => first.pings === 1)
  first.pong()
  first.send(0)
  await until(() => self.messages.length === 1)
  await peer.dial(self.port, { address, run: RUN, connection: key, received: 1 })
  expect((await peer.socket(1)).hello!.received).toBe(1)
  // The peer now awaits nothing. It has switched to the second WebSocket, but its move is held up.
  self.transport.send(address, CHANNELS.client, 1)
  await expectMessages(first, 0, 1)
  await self.clock.advance(STALL_MS)
  await until(() => first.pings === 1, 'the response is not watched')
})
