/**
 * A stalled connection continues on another WebSocket: each message arrives once and in order, and the links stay open.
 *
 * Each process is behind a relay (relay.ts), which holds back the data of existing connections and lets new connections
 * pass. This is how a network looks after an outage, while TCP waits for its next retransmission.
 *
 * socket-switch-races.test.ts covers the cases that depend on the order of single events.
 */
import { afterEach, describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/seeded-random.ts'
import { CHANNELS, type Channel, type LinkEvent } from '../../../../../membership/environment/environment.ts'
import {
  createWebSocketTransport,
  type WebSocketTransport
} from '../../../../../membership/transport/websocket/transport.ts'
import type { WebSocketTransportOptions } from '../../../../../membership/transport/websocket/options.ts'
import { seedsToRun } from '../../../../effort.ts'
import { ifExtended } from '../../../../extended.ts'
import { freePort, until } from '../../../../real-io.ts'
import { Relay } from './relay.ts'

const delay = (ms: number): Promise<void> =>
  new Promise(resolve => {
    setTimeout(resolve, ms)
  })

interface Message {
  readonly name: string
  readonly stream: number
  readonly number: number
}

interface Side {
  readonly transport: WebSocketTransport
  readonly relay: Relay
  readonly address: string
  readonly port: number
  readonly links: LinkEvent[]
  /** The received messages, by channel. */
  readonly received: Map<Channel, unknown[]>
}

describe('a stalled connection', () => {
  const open: { close(): unknown }[] = []
  afterEach(async () => {
    await Promise.all(open.splice(0).map(resource => resource.close()))
  })

  function listenTo(transport: WebSocketTransport): Pick<Side, 'links' | 'received'> {
    const links: LinkEvent[] = []
    transport.onLink(event => {
      links.push(event)
    })
    const received = new Map<Channel, unknown[]>()
    for (const channel of Object.values(CHANNELS)) {
      const messages: unknown[] = []
      received.set(channel, messages)
      transport.receive(channel, message => {
        messages.push(message)
      })
    }
    return { links, received }
  }

  /** Starts a transport that is reached through a relay. */
  async function side(options: WebSocketTransportOptions = {}): Promise<Side> {
    const relay = new Relay()
    const address = await relay.listen()
    const port = await freePort()
    relay.leadTo(port)
    const transport = createWebSocketTransport({
      listen: { host: '127.0.0.1', port },
      advertise: address,
      answerTimeoutMs: 80,
      ...options
    })
    open.push(relay, transport)
    const recorded = listenTo(transport)
    await transport.start()
    return { transport, relay, address, port, ...recorded }
  }

  async function client(options: WebSocketTransportOptions = {}): Promise<Omit<Side, 'relay' | 'address' | 'port'>> {
    const transport = createWebSocketTransport({ answerTimeoutMs: 80, ...options })
    open.push(transport)
    const recorded = listenTo(transport)
    await transport.start()
    return { transport, ...recorded }
  }

  const numbers = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

  test('switches without a link event, and delivers every message once and in order', async () => {
    const [a, b] = [await side(), await side()]
    a.transport.send(b.address, CHANNELS.store, 0)
    await until(() => b.received.get(CHANNELS.store)!.length === 1)
    for (const relay of [a.relay, b.relay]) relay.hold()
    for (let index = 1; index < 99; index++) a.transport.send(b.address, CHANNELS.store, index)
    for (let index = 0; index < 100; index++) b.transport.send(a.address, CHANNELS.store, index)
    // A small frame with only the messages of stores would be lone, and not start the stall clock.
    a.transport.send(b.address, CHANNELS.client, 'not lone')
    a.transport.send(b.address, CHANNELS.store, 99)
    await until(() => b.received.get(CHANNELS.store)!.length === 100 && a.received.get(CHANNELS.store)!.length === 100)
    // The late data of the old socket must not be delivered again.
    for (const relay of [a.relay, b.relay]) relay.release()
    a.transport.send(b.address, CHANNELS.store, 100)
    b.transport.send(a.address, CHANNELS.store, 100)
    await until(() => b.received.get(CHANNELS.store)!.length === 101 && a.received.get(CHANNELS.store)!.length === 101)
    await delay(50)
    expect(b.received.get(CHANNELS.store)).toEqual(numbers(101))
    expect(a.received.get(CHANNELS.store)).toEqual(numbers(101))
    expect(a.links).toEqual([{ kind: 'opened', address: b.address }])
    expect(b.links).toEqual([{ kind: 'opened', address: a.address }])
  })

  test('of a client switches too, and keeps its connection ID', async () => {
    const server = await side()
    const user = await client()
    const connections = new Set<number>()
    const requests: unknown[] = []
    server.transport.receive(CHANNELS.client, (message, from) => {
      connections.add(from.connectionId)
      requests.push(message)
      from.reply(message)
    })
    user.transport.send(server.address, CHANNELS.client, 0)
    await until(() => user.received.get(CHANNELS.client)!.length === 1)
    for (let round = 1; round < 5; round++) {
      server.relay.hold()
      user.transport.send(server.address, CHANNELS.client, round)
      await until(() => user.received.get(CHANNELS.client)!.length === round + 1)
    }
    expect(requests).toEqual(numbers(5))
    expect(user.received.get(CHANNELS.client)).toEqual(numbers(5))
    expect([connections.size, user.links.length, server.links.length]).toEqual([1, 1, 1])
  })

  test('of an idle client switches, although the node cannot dial the client', async () => {
    const server = await side()
    const user = await client()
    let push = (): void => {}
    server.transport.receive(CHANNELS.client, (_message, from) => {
      push = () => from.reply('news')
    })
    user.transport.send(server.address, CHANNELS.client, 'watch')
    await until(() => server.links.length === 1)
    await delay(100)
    server.relay.hold()
    push()
    await until(() => user.received.get(CHANNELS.client)!.length === 1)
    expect(user.links).toHaveLength(1)
  })

  test('to a suspended process causes only a few attempts, and then continues', async () => {
    const [a, b] = [await side(), await side()]
    a.transport.send(b.address, CHANNELS.store, 0)
    await until(() => b.received.get(CHANNELS.store)!.length === 1)
    const before = a.relay.accepted + b.relay.accepted
    for (const relay of [a.relay, b.relay]) relay.hold({ alsoNew: true })
    for (let index = 1; index < 50; index++) {
      a.transport.send(b.address, CHANNELS.store, index)
      b.transport.send(a.address, CHANNELS.store, index)
      await delay(20)
    }
    // The outage lasted a second, which is 12 times the stall timeout.
    expect(a.relay.accepted + b.relay.accepted - before).toBeLessThan(24)
    for (const relay of [a.relay, b.relay]) relay.release()
    await until(() => b.received.get(CHANNELS.store)!.length === 50 && a.received.get(CHANNELS.store)!.length === 49)
    expect(b.received.get(CHANNELS.store)).toEqual(numbers(50))
    expect([...a.links, ...b.links].map(event => event.kind)).toEqual(['opened', 'opened'])
  })

  test('closes if a different process has taken over the address', async () => {
    // The address may be shared by several processes, so only the silence timeout closes the old link.
    const [a, b] = [await side({ silenceTimeoutMs: 1500 }), await side()]
    a.transport.send(b.address, CHANNELS.store, 'old')
    await until(() => b.received.get(CHANNELS.store)!.length === 1)
    // The process dies during an outage, so its peer does not notice.
    for (const relay of [a.relay, b.relay]) relay.hold()
    const successor = await side()
    b.relay.leadTo(successor.port)
    a.transport.send(b.address, CHANNELS.store, 'lost with its process')
    await until(() => a.links.length === 2)
    expect(a.links[1]).toEqual({ kind: 'closed', address: b.address })
    expect(successor.received.get(CHANNELS.store)).toEqual([])
  })

  test('delivers each message once and in stream order, under random outages', {
    timeout: 120_000
  }, async () => {
    let switches = 0
    for (const seed of seedsToRun(ifExtended(6, 1))) {
      const random = new SeededRandom(seed)
      const [a, b] = [await side(), await side()]
      const user = await client()
      b.transport.receive(CHANNELS.client, (message, from) => {
        from.reply(message, (message as { stream: number }).stream)
      })
      const sent = new Map<string, number>()
      const routes = [
        {
          name: 'a to b',
          from: a,
          to: b,
          channels: [CHANNELS.membership, CHANNELS.store, CHANNELS.bulk],
          received: b.received
        },
        {
          name: 'b to a',
          from: b,
          to: a,
          channels: [CHANNELS.membership, CHANNELS.store, CHANNELS.bulk],
          received: a.received
        },
        { name: 'client to b', from: user, to: b, channels: [CHANNELS.client], received: user.received }
      ]
      for (let step = 0; step < 150; step++) {
        const { name, from, to, channels } = routes[Math.floor(random.next() * routes.length)]!
        const channel = channels[Math.floor(random.next() * channels.length)]!
        for (let count = Math.floor(random.next() * 5); count > 0; count--) {
          const stream = Math.floor(random.next() * 2)
          const key = `${name} ${channel} ${stream}`
          const number = sent.get(key) ?? 0
          sent.set(key, number + 1)
          const bytes = new Uint8Array(random.next() < 0.05 ? 300_000 : Math.floor(random.next() * 300))
          from.transport.send(to.address, channel, { name, stream, number, bytes }, stream)
        }
        const relay = random.next() < 0.5 ? a.relay : b.relay
        const chance = random.next()
        if (chance < 0.1) relay.hold({ alsoNew: random.next() < 0.3 })
        else if (chance < 0.2) relay.hold({ which: () => random.next() < 0.5 })
        else if (chance < 0.3) relay.release()
        if (random.next() < 0.5) await delay(Math.floor(random.next() * 30))
      }
      for (const relay of [a.relay, b.relay]) relay.release()
      const expected = [...sent].flatMap(([key, count]) => numbers(count).map(number => `${key} ${number}`)).sort()
      const arrived = (): string[] =>
        routes.flatMap(({ name, channels, received }) =>
          channels.flatMap(channel =>
            (received.get(channel) as Message[])
              .filter(message => message.name === name)
              .map(({ stream, number }) => `${name} ${channel} ${stream} ${number}`)
          )
        )
      const failures = (): LinkEvent[] =>
        [a, b, user].flatMap(({ links }) => links).filter(({ kind }) => kind !== 'opened')
      await until(() => arrived().length >= expected.length || failures().length > 0)
      await delay(50)
      expect(failures(), `seed ${seed}`).toEqual([])
      const order = arrived()
      expect([...order].sort(), `seed ${seed}`).toEqual(expected)
      for (const key of sent.keys()) {
        expect(
          order.filter(text => text.startsWith(`${key} `)),
          `seed ${seed}`
        ).toEqual(numbers(sent.get(key)!).map(number => `${key} ${number}`))
      }
      switches += a.relay.accepted + b.relay.accepted - user.links.length - 1
      for (const resource of open.splice(0)) await resource.close()
    }
    expect(switches, 'at least one socket switch must have happened').toBeGreaterThan(0)
  })
})
