/** All client connections of a transport share one memory limit in each direction. */
import { describe, expect, onTestFinished, test } from 'vitest'
import { WebSocket } from 'ws'
import { CHANNELS, type Remote } from '../../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import {
  InboundBudget,
  type InboundClient,
  STALLED_MS
} from '../../../../../membership/transport/websocket/client-memory.ts'
import {
  createWebSocketTransport,
  type WebSocketTransport
} from '../../../../../membership/transport/websocket/transport.ts'
import type { WebSocketTransportOptions } from '../../../../../membership/transport/websocket/options.ts'
import { frame, HELLO, pack, piece } from '../../../../bad-input/stranger.ts'
import { ManualClock } from '../../../store/client/fixture.ts'

const KIB = 1024
const MIB = 1024 * KIB
const SOON = { interval: 5 }

describe('InboundBudget', () => {
  class Client implements InboundClient {
    state = 'reading'

    pause(): void {
      this.state = 'paused'
    }
    resume(): void {
      this.state = 'reading'
    }
    fail(): void {
      this.state = 'closed'
    }
  }

  function setUp(...heldMib: number[]) {
    const clock = new ManualClock()
    const budget = new InboundBudget(clock, 8 * MIB, 8 * MIB)
    const clients = heldMib.map(mebibytes => {
      const client = new Client()
      budget.received(client, mebibytes * MIB, mebibytes * MIB, false)
      return client
    })
    return { clock, budget, clients, states: () => clients.map(({ state }) => state).join(' ') }
  }

  test('lets large messages take turns above the limit, and keeps reading small messages', () => {
    const { budget, clients, states } = setUp(8, 2, 2, 2, 1 / 32)
    expect(states()).toBe('reading reading paused paused reading')
    budget.received(clients[1]!, 0, MIB, true)
    expect(states()).toBe('reading reading reading paused reading')
    budget.forget(clients[0]!)
    expect(states()).toBe('reading reading reading reading reading')
  })

  test('closes a stalled client only above the limit, and spares clients that are paused or make progress', async () => {
    const below = setUp(8)
    await below.clock.advance(10 * STALLED_MS)
    expect(below.states()).toBe('reading')
    const { clock, budget, clients, states } = setUp(4, 5, 5)
    budget.received(clients[1]!, 6 * MIB, MIB, false)
    await clock.advance(STALLED_MS)
    expect(states()).toBe('closed reading paused')
    await clock.advance(STALLED_MS)
    expect([states(), clock.timers]).toEqual(['closed closed reading', 0])
  })

  test.each([
    ['a large message if no other client waits', [9], 0, 9 * MIB, 'reading'],
    ['a small message', [1 / 128, 9, 2], 0, 8 * KIB, 'reading closed reading']
  ])('lets a client on a slow link complete %s', async (_name, heldMib, index, heldBytes, expected) => {
    const { clock, budget, clients, states } = setUp(...heldMib)
    budget.received(clients[index]!, heldBytes + 16 * KIB, 16 * KIB, false)
    await clock.advance(STALLED_MS)
    expect(states()).toBe(expected)
  })

  test('closes the largest client at the hard limit, unless it has the turn', () => {
    expect(setUp(7, 8, 4, 6).states()).toBe('closed reading paused paused')
  })
})

describe('a transport', () => {
  async function start(
    options: WebSocketTransportOptions
  ): Promise<WebSocketTransport & { readonly reasons: string[] }> {
    const reasons: string[] = []
    const transport = createWebSocketTransport({
      log: {
        ...silentLog,
        warn: fields => {
          reasons.push(String(fields.reason))
        }
      },
      ...options
    })
    onTestFinished(() => transport.kill())
    await transport.start()
    return Object.assign(transport, { reasons })
  }

  const listen = { host: '127.0.0.1', port: 0 }

  /** A client that ignores pings, and so acknowledges no frame. */
  async function rawClient(server: WebSocketTransport): Promise<WebSocket> {
    const socket = new WebSocket(`ws://${server.address}/transport`, { autoPong: false }).on('error', () => {})
    onTestFinished(() => socket.terminate())
    await new Promise(resolve => {
      socket.once('open', resolve)
    })
    socket.send(pack(HELLO))
    return socket
  }

  test('receives every message when clients send far more than the limit at once', async () => {
    // The clock stands still, so that no client counts as stalled on a slow machine.
    const server = await start({ listen, inboundBytesMax: MIB, clock: new ManualClock() })
    const lengths: number[] = []
    server.receive(CHANNELS.client, message => {
      lengths.push((message as Uint8Array).length)
    })
    const message = Buffer.alloc(MIB)
    for (const client of await Promise.all(Array.from({ length: 12 }, () => start({})))) {
      for (const stream of [1, 2, 3]) client.send(server.address!, CHANNELS.client, message, stream)
    }
    await expect.poll(() => lengths, SOON).toEqual(new Array<number>(36).fill(MIB))
    expect(server.reasons).toEqual([])
  })

  test.each<[string, (socket: WebSocket) => void]>([
    [
      'a frame',
      socket => {
        socket.send(Buffer.alloc(500 * KIB), { fin: false })
      }
    ],
    [
      'a fragmented message',
      socket => {
        for (let index = 0; index < 8; index++) socket.send(piece(1, 0, 8 * MIB, index * 64 * KIB, 64 * KIB))
      }
    ]
  ])('closes clients that stall in the middle of %s, and keeps idle clients', async (_name, begin) => {
    const clock = new ManualClock()
    const server = await start({
      listen,
      inboundBytesMax: 100 * KIB,
      clock,
      silenceTimeoutMs: Infinity,
      helloTimeoutMs: Infinity
    })
    const [idle, ...stalled] = await Promise.all([0, 1, 2].map(() => rawClient(server)))
    for (const length of [10, 1000, 70_000]) idle!.send(frame(CHANNELS.client, Buffer.alloc(length)))
    await expect.poll(() => server.traffic.received.messages, SOON).toBe(3)
    for (const socket of stalled) begin(socket)
    await expect
      .poll(async () => {
        await clock.advance(STALLED_MS)
        return server.reasons
      }, SOON)
      .toEqual(stalled.map(() => expect.stringContaining('stalled') as string))
    expect(idle!.readyState).toBe(WebSocket.OPEN)
  })

  test('counts replies until they are acknowledged, and closes the client with the largest backlog', async () => {
    const server = await start({ listen, outboundBytesMax: 6 * MIB })
    const remotes: Remote[] = []
    server.receive(CHANNELS.client, (bytes, remote) => {
      remotes.push(remote)
      // The send window would hold back one large reply.
      for (let left = bytes as number; left > 0; left -= MIB / 16) remote.reply(Buffer.alloc(MIB / 16))
    })
    const [first, second] = [await rawClient(server), await rawClient(server)]
    let received = 0
    first
      .on('message', (data: Buffer) => {
        received += data.length
      })
      .send(frame(CHANNELS.client, 4 * MIB))
    await expect.poll(() => received, SOON).toBeGreaterThan(4 * MIB)
    expect(remotes[0]!.queuedBytes()).toBeGreaterThan(2 * MIB)
    second.send(frame(CHANNELS.client, 3 * MIB))
    await expect.poll(() => first.readyState, SOON).toBe(WebSocket.CLOSED)
    expect(second.readyState).toBe(WebSocket.OPEN)
  })
})
