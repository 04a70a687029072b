/**
 * Runs the conformance suite on every transport, and tests what is specific to the WebSocket transport: invalid peers,
 * limits and priorities.
 *
 * Mutations caught: both sides of a simultaneous dial respond; the queue of an abandoned attempt is dropped; an alias
 * of a process opens a second connection; channels are in the wrong order; bulk data has no limit in the socket; a
 * frame is not validated; decoded bytes share the frame's memory; a peer without a hello is never closed; pongs do not
 * count as signs of life; messages are accepted before the handshake is complete; the close of a memory transport is
 * not reported; a large message is sent in one turn; all replies share one stream; a reply may exceed a frame; slow
 * attempts count against the limit until they end.
 */
import { createServer as createHttpServer, get } from 'node:http'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import { describe, expect, onTestFinished, test } from 'vitest'
import { WebSocket, WebSocketServer } from 'ws'
import {
  CHANNELS,
  type Address,
  type LinkEvent,
  type Log,
  type Transport
} from '../../../../membership/environment/environment.ts'
import { nextTurn } from '../../../../membership/environment/system.ts'
import { FrameDecoder, FrameEncoder } from '../../../../membership/transport/framing/frame-codec.ts'
import { decodeMessage, encodeMessage } from '../../../../membership/transport/framing/message-codec.ts'
import { createMemoryHub, type MemoryTransport } from '../../../../membership/transport/memory.ts'
import {
  createWebSocketTransport,
  type WebSocketTransport
} from '../../../../membership/transport/websocket/transport.ts'
import type { WebSocketTransportOptions } from '../../../../membership/transport/websocket/options.ts'
import { freePort, until } from '../../../real-io.ts'
import { transportConformance } from '../../conformance.ts'
import { Simulation } from '../../../../store/testing/world/simulation.ts'
import { WIRE_VERSIONS } from '../../../../membership/base/versions.ts'

transportConformance('WebSocket transport', {
  create: (address?: Address) =>
    createWebSocketTransport({
      listen: { host: '127.0.0.1', port: address === undefined ? 0 : Number(address.split(':')[1]) }
    }),
  createClient: () => createWebSocketTransport(),
  freeAddress: async () => `127.0.0.1:${await freePort()}`,
  kill: (transport: Transport) => (transport as WebSocketTransport).kill(),
  until
})

const hub = createMemoryHub()
let memoryPort = 1000
transportConformance('memory transport', {
  create: (address = `memory:${memoryPort++}`) => hub.transport(address),
  createClient: () => hub.transport(),
  freeAddress: () => `memory:${memoryPort++}`,
  kill: (transport: Transport) => (transport as MemoryTransport).kill(),
  until
})

const simulation = new Simulation({ seed: 1 })
let simulatedPort = 1000
const names = new Map<Transport, string>()
transportConformance('simulated transport', {
  create: (address = `simulated:${simulatedPort++}`) => {
    const host = simulation.host(address)
    const { transport } = host.environment
    names.set(transport, address)
    return transport
  },
  createClient: () => {
    const name = `client ${simulatedPort++}`
    const { transport } = simulation.client(name)
    names.set(transport, name)
    return transport
  },
  freeAddress: () => `simulated:${simulatedPort++}`,
  addressesAreUnique: true,
  kill: (transport: Transport) => simulation.host(names.get(transport)!).crash(),
  until: async condition => {
    await simulation.run({ until: condition })
    if (!condition()) throw new Error('the condition does not hold')
  }
})

test('decoded bytes share no memory with their frame', () => {
  const message = encodeMessage(new Uint8Array([1, 2, 3]))
  const frame = new FrameEncoder().encode([{ channel: CHANNELS.store, bytes: message }], message.length + 1)
  const [channel, bytes] = new FrameDecoder(1024).decode(frame) as [number, Uint8Array]
  expect(channel).toBe(CHANNELS.store)
  frame.fill(0)
  expect([...bytes]).toEqual([1, 2, 3])
  expect(bytes.buffer).not.toBe(frame.buffer)
})

describe('WebSocket transport: large messages', () => {
  const LARGE = 8 * 1024 * 1024

  /** Connects two transports. The second records strings as they are, and byte arrays by their length. */
  async function pair() {
    const [a, b] = [createWebSocketTransport(), createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })]
    onTestFinished(() => a.close())
    onTestFinished(() => b.close())
    const arrived: unknown[] = []
    b.receive(CHANNELS.store, message => {
      arrived.push(message instanceof Uint8Array ? message.length : message)
    })
    await Promise.all([a.start(), b.start()])
    a.send(b.address!, CHANNELS.store, 'connected')
    await until(() => arrived.length === 1)
    arrived.length = 0
    return { a, b, to: b.address!, arrived }
  }

  test('a small message overtakes 8 MiB in another stream, but not in its own', async () => {
    const { a, to, arrived } = await pair()
    a.send(to, CHANNELS.store, new Uint8Array(LARGE), 1)
    a.send(to, CHANNELS.store, 'behind', 1)
    a.send(to, CHANNELS.store, 'other', 2)
    a.send(to, CHANNELS.store, 'default')
    expect([a.isBusy(to, CHANNELS.store, 1), a.isBusy(to, CHANNELS.store, 2)]).toEqual([true, false])
    // Later messages also overtake the rest of the large message.
    let turns = 0
    while (a.isBusy(to, CHANNELS.store, 1)) {
      a.send(to, CHANNELS.store, turns++, 3)
      await nextTurn()
    }
    await until(() => arrived.includes('behind') && arrived.includes(turns - 1))
    const position = (message: unknown): number => arrived.indexOf(message)
    expect(turns).toBeGreaterThan(20)
    expect(position('other')).toBeLessThan(position(LARGE))
    expect(position('default')).toBeLessThan(position(LARGE))
    expect(position(LARGE)).toBeLessThan(position('behind'))
    // Only the first half is checked, because later messages may follow the last fragment.
    expect(Array.from({ length: turns / 2 }, (_, turn) => position(turn)).every(index => index < position(LARGE))).toBe(
      true
    )
  })

  test('sends only part of a large message per event loop turn', async () => {
    const { a, to } = await pair()
    const before = a.traffic.sent.bytes
    a.send(to, CHANNELS.store, new Uint8Array(LARGE), 1)
    let most = 0
    for (let last = before; a.isBusy(to, CHANNELS.store, 1);) {
      await nextTurn()
      const { bytes } = a.traffic.sent
      most = Math.max(most, bytes - last)
      last = bytes
    }
    expect(most).toBeLessThan(LARGE / 8)
    expect(a.traffic.sent.bytes - before).toBeGreaterThan(LARGE)
    expect(a.traffic.sent.messages).toBe(2)
  })

  test('drops a partly sent message when its connection closes, and does not block later messages', async () => {
    const { a, b, to, arrived } = await pair()
    a.send(to, CHANNELS.store, new Uint8Array(LARGE), 1)
    a.send(to, CHANNELS.store, 'behind', 1)
    const before = b.traffic.received.bytes
    while (b.traffic.received.bytes < before + LARGE / 8) await nextTurn()
    expect(a.isBusy(to, CHANNELS.store, 1)).toBe(true)
    const closed = new Promise(resolve => {
      a.onLink(event => {
        if (event.kind === 'closed') resolve(undefined)
      })
    })
    b.kill()
    await closed
    expect([a.isBusy(to, CHANNELS.store, 1), a.queuedBytes(to)]).toEqual([false, 0])
    const successor = createWebSocketTransport({ listen: { host: '127.0.0.1', port: Number(to.split(':')[1]) } })
    onTestFinished(() => successor.close())
    successor.receive(CHANNELS.store, message => {
      arrived.push(message instanceof Uint8Array ? message.length : message)
    })
    await successor.start()
    a.send(to, CHANNELS.store, 'after', 1)
    a.send(to, CHANNELS.store, new Uint8Array(LARGE), 1)
    await until(() => arrived.length === 2)
    expect(arrived).toEqual(['after', LARGE])
  })

  test('a small reply overtakes a large reply', async () => {
    const { a, b, to } = await pair()
    b.receive(CHANNELS.client, (message, from) => {
      from.reply(message === 'long' ? new Uint8Array(LARGE) : message, message === 'long' ? 1 : 2)
    })
    const replies: unknown[] = []
    a.receive(CHANNELS.client, message => {
      replies.push(message instanceof Uint8Array ? message.length : message)
    })
    a.send(to, CHANNELS.client, 'long')
    a.send(to, CHANNELS.client, 'short')
    await until(() => replies.length === 2)
    expect(replies).toEqual(['short', LARGE])
  })

  test('throws a RangeError for a message or reply that exceeds a frame', async () => {
    const { a, b, to } = await pair()
    let refused: unknown
    b.receive(CHANNELS.client, (_message, from) => {
      try {
        from.reply(new Uint8Array(33 * 1024 * 1024))
      } catch (error) {
        refused = error
        from.reply('too long')
      }
    })
    const replies: unknown[] = []
    a.receive(CHANNELS.client, message => {
      replies.push(message)
    })
    a.send(to, CHANNELS.client, 'request')
    await until(() => replies.length === 1)
    expect(refused).toBeInstanceOf(RangeError)
    expect(() => a.send(to, CHANNELS.client, new Uint8Array(33 * 1024 * 1024))).toThrow(RangeError)
  })
})

describe('WebSocket transport: invalid peers and limits', () => {
  /** Starts a transport, and records its link events, messages and warnings. */
  async function node(options: WebSocketTransportOptions = {}) {
    const warnings: string[] = []
    const record = (fields: Readonly<Record<string, unknown>>, message: string): void => {
      warnings.push(`${message} ${String(fields.reason ?? '')}`)
    }
    const log: Log = { debug() {}, info() {}, warn: record, error: record }
    const transport = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 }, log, ...options })
    onTestFinished(() => transport.close())
    const links: LinkEvent[] = []
    const received: unknown[] = []
    transport.onLink(event => {
      links.push(event)
    })
    transport.receive(CHANNELS.store, message => {
      received.push(message)
    })
    await transport.start()
    return { transport, address: transport.address!, links, received, warnings }
  }

  /** Opens a plain WebSocket, and resolves with its close code. */
  function rawPeer(address: Address, act: (socket: WebSocket) => void): Promise<number> {
    const socket = new WebSocket(`ws://${address}/transport`)
    socket.on('error', () => {})
    socket.on('open', () => act(socket))
    return new Promise(resolve => {
      socket.on('close', resolve)
    })
  }

  const helloOf = (fields: object): Uint8Array =>
    encodeMessage({ coterie: WIRE_VERSIONS.connection, address: null, run: 'r', ...fields })
  const deep = Buffer.concat([Buffer.alloc(1000, 0x91), Buffer.from([0xc0])])

  test.each([
    ['random bytes', (socket: WebSocket) => socket.send(Buffer.from('c1c1c1', 'hex'))],
    ['text', (socket: WebSocket) => socket.send('hello')],
    ['no address', (socket: WebSocket) => socket.send(helloOf({ address: 'no port' }))],
    [
      'a protocol version that is not a number',
      (socket: WebSocket) => socket.send(helloOf({ coterie: 'five'.repeat(100) }))
    ],
    ['a frame larger than allowed', (socket: WebSocket) => socket.send(Buffer.alloc(2000))],
    [
      'a message before the handshake is complete',
      (socket: WebSocket) => {
        socket.send(helloOf({}))
        socket.send(Buffer.from([9, 1]))
      }
    ],
    [
      'an unknown channel',
      (socket: WebSocket) => {
        socket.send(helloOf({}))
        socket.send(Buffer.from([4, 1]))
      }
    ],
    [
      'a generated record',
      (socket: WebSocket) => {
        socket.send(helloOf({}))
        socket.send(Buffer.from([2, 0xd4, 0x72, 0x40, 0x91, 0xa1, 0x61, 1]))
      }
    ],
    [
      'a regular expression',
      (socket: WebSocket) => {
        socket.send(helloOf({}))
        socket.send(Buffer.from('02c70078' + '92a178a0', 'hex'))
      }
    ],
    [
      'an array longer than its frame',
      (socket: WebSocket) => {
        socket.send(helloOf({}))
        socket.send(Buffer.from([2, 0xdd, 0x01, 0xff, 0xff, 0xff]))
      }
    ],
    [
      'a truncated string',
      (socket: WebSocket) => {
        socket.send(helloOf({}))
        socket.send(Buffer.from([2, 0xa5, 0x61]))
      }
    ],
    [
      'very deep nesting',
      (socket: WebSocket) => {
        socket.send(helloOf({}))
        socket.send(Buffer.concat([Buffer.from([2]), deep]))
      }
    ],
    ['nothing at all', () => {}]
  ])('closes only the offending connection, and logs once, after %s', async (_name, act) => {
    const server = await node({ frameBytesMax: 1500, helloTimeoutMs: 100 })
    const friend = await node()
    friend.transport.send(server.address, CHANNELS.store, 'before')
    await until(() => server.received.length === 1)
    // 1009 is the close code for a frame that is too large.
    expect([1006, 1009]).toContain(await rawPeer(server.address, act))
    await until(() => server.warnings.length > 0)
    friend.transport.send(server.address, CHANNELS.store, 'after')
    await until(() => server.received.length === 2)
    expect(server.received).toEqual(['before', 'after'])
    expect(server.warnings).toHaveLength(1)
    expect(friend.links).toHaveLength(1)
  })

  test('reports a version mismatch on both sides', async () => {
    const server = await node()
    const replies: unknown[] = []
    expect(
      await rawPeer(server.address, socket => {
        socket.on('message', bytes => {
          replies.push(decodeMessage(bytes as Buffer))
        })
        socket.send(helloOf({ coterie: WIRE_VERSIONS.connection + 1 }))
      })
    ).toBe(1002)
    expect(replies).toMatchObject([{ coterie: WIRE_VERSIONS.connection, address: server.address }])
    await until(() => server.warnings.length > 0)
    expect(server.warnings).toEqual([
      expect.stringMatching(/^closed a connection runs .*\(wire version 9\), but this process runs .*version 8\)$/)
    ])
    expect(server.links).toEqual([])
    const successor = new WebSocketServer({ port: 0, host: '127.0.0.1' })
    onTestFinished(() => successor.close())
    await new Promise(resolve => {
      successor.on('listening', resolve)
    })
    successor.on('connection', socket => {
      socket.on('message', () => {
        socket.send(helloOf({ coterie: WIRE_VERSIONS.connection + 1 }))
      })
    })
    server.transport.connect(`127.0.0.1:${(successor.address() as AddressInfo).port}`)
    await until(() => server.links.length > 0)
    expect(server.links).toMatchObject([
      { kind: 'unreachable', otherVersion: expect.stringContaining(`version ${WIRE_VERSIONS.connection + 1}`) }
    ])
  })

  test('closes a connection that does not speak HTTP', async () => {
    const server = await node()
    const socket = connect(Number(server.address.split(':')[1]), '127.0.0.1')
    socket.on('error', () => {}).resume()
    socket.write(Buffer.from('16030100ff', 'hex'))
    await new Promise(resolve => {
      socket.on('close', resolve)
    })
    expect(server.links).toEqual([])
  })

  test('serves HTTP on the same port', async () => {
    const server = await node({
      onHttpRequest: (request, response) => {
        response.end(`you asked for ${request.url}`)
      }
    })
    const body = await new Promise<string>(resolve => {
      get(`http://${server.address}/status`, response => {
        response.setEncoding('utf8').on('data', resolve)
      })
    })
    expect(body).toBe('you asked for /status')
  })

  test('reports a foreign server and a silent server as unreachable', async () => {
    const other = createHttpServer((_request, response) => {
      response.writeHead(500).end()
    })
    const silent: Server = createServer(() => {})
    const addresses: Address[] = []
    for (const server of [other, silent]) {
      await new Promise<void>(resolve => {
        server.listen(0, '127.0.0.1', resolve)
      })
      addresses.push(`127.0.0.1:${(server.address() as AddressInfo).port}`)
    }
    const { transport, links } = await node({ connectTimeoutMs: 100 })
    for (const address of addresses) transport.connect(address)
    await until(() => links.length === 2)
    expect(links.map(event => event.kind)).toEqual(['unreachable', 'unreachable'])
    other.closeAllConnections()
    other.close()
    silent.close()
  })

  test('counts traffic on both sides, and sends repeated membership messages in a few bytes', async () => {
    const [a, b] = [await node(), await node()]
    const messages: unknown[] = []
    b.transport.receive(CHANNELS.membership, message => {
      messages.push(message)
    })
    const message = (sequence: number): unknown => ({
      kind: 'probe',
      sender: { id: 'a'.repeat(32), address: a.address },
      sequence
    })
    for (let sequence = 0; sequence < 100; sequence++)
      a.transport.send(b.address, CHANNELS.membership, message(sequence))
    await until(() => messages.length === 100)
    expect(messages).toEqual(Array.from({ length: 100 }, (_, sequence) => message(sequence)))
    expect(a.transport.traffic.sent.messages).toBe(100)
    expect(b.transport.traffic.received).toEqual(a.transport.traffic.sent)
    expect(a.transport.traffic.sent.bytes).toBeLessThan(100 * 12 + 300)
  })

  test('keeps one connection to a process with two addresses', async () => {
    const [a, b] = [await node(), await node()]
    const alias = b.address.replace('127.0.0.1', 'localhost')
    for (let index = 0; index < 10; index++) {
      a.transport.send(b.address, CHANNELS.store, index)
      a.transport.send(alias, CHANNELS.store, index)
    }
    await until(() => b.received.length === 20 && a.links.length === 2)
    expect(b.links).toEqual([{ kind: 'opened', address: a.address }])
    b.transport.kill()
    await until(() => a.links.length === 4)
    expect(
      a.links
        .slice(2)
        .map(event => `${event.kind} ${event.address}`)
        .sort()
    ).toEqual([`closed ${b.address}`, `closed ${alias}`].sort())
  })

  test('reports that a process has dialled itself under another name', async () => {
    const { address, links, transport, warnings } = await node()
    const alias = address.replace('127.0.0.1', 'localhost')
    transport.connect(alias)
    await until(() => links.length > 0)
    expect(links).toEqual([{ kind: 'unreachable', address: alias, isSelf: true }])
    expect(warnings).toEqual([])
  })

  test('sends membership messages before bulk data, and counts queued bytes', async () => {
    const [a, b] = [await node(), await node()]
    a.transport.connect(b.address)
    await until(() => a.links.length === 1)
    const order: string[] = []
    b.transport.receive(CHANNELS.bulk, () => {
      order.push('bulk')
      // By now the socket has taken some of the bulk data. The rest is still queued, and can be overtaken.
      if (order.length === 2) a.transport.send(b.address, CHANNELS.membership, 'of a later turn')
    })
    b.transport.receive(CHANNELS.membership, () => {
      order.push('membership')
    })
    const block = new Uint8Array(100_000)
    for (let index = 0; index < 300; index++) a.transport.send(b.address, CHANNELS.bulk, block)
    expect(a.transport.queuedBytes(b.address)).toBeGreaterThan(300 * 100_000)
    a.transport.send(b.address, CHANNELS.membership, 'of the same turn')
    await until(() => order.length === 302)
    expect(order.indexOf('membership')).toBe(0)
    expect(order.lastIndexOf('membership')).toBeLessThan(250)
    expect(a.transport.queuedBytes(b.address)).toBe(0)
  })

  test('drops messages beyond the queue limit, and delivers the rest', async () => {
    const [a, b] = [await node({ queueBytesMax: 10_000 }), await node()]
    for (let index = 0; index < 100; index++) a.transport.send(b.address, CHANNELS.store, new Uint8Array(1000))
    await until(() => b.received.length === 9)
    expect(a.warnings.length).toBeGreaterThan(0)
    expect(() => a.transport.send(b.address, CHANNELS.store, new Uint8Array(40 * 2 ** 20))).toThrow(RangeError)
  })

  test('logs a receiver that throws, and keeps delivering', async () => {
    const [a, b] = [await node(), await node()]
    b.transport.receive(CHANNELS.client, () => {
      throw new Error('bad receiver')
    })
    a.transport.send(b.address, CHANNELS.client, 1)
    a.transport.send(b.address, CHANNELS.store, 2)
    await until(() => b.received.length === 1)
    expect(b.warnings).toEqual(['a message receiver failed '])
  })

  test('closes a silent connection, but not a connection that responds to pings', async () => {
    const server = await node({ silenceTimeoutMs: 150 })
    const [silent, alive] = [false, true].map(autoPong => {
      const socket = new WebSocket(`ws://${server.address}/transport`, { autoPong })
      socket.on('open', () => socket.send(helloOf({})))
      return socket
    })
    await new Promise(resolve => {
      silent!.on('close', resolve)
    })
    await new Promise(resolve => setTimeout(resolve, 200))
    expect(server.links.map(event => event.kind)).toEqual(['opened', 'opened', 'closed'])
    expect(alive!.readyState).toBe(WebSocket.OPEN)
  })

  test('closes a connection that sends messages before its handshake is complete', async () => {
    // The peer claims the address that the server is still dialling, so the server defers its response.
    const mute = new WebSocketServer({ host: '127.0.0.1', port: 0 })
    await new Promise<void>(resolve => {
      mute.on('listening', resolve)
    })
    const dialled = `localhost:${(mute.address() as AddressInfo).port}`
    const server = await node()
    const greeted = new Promise(resolve => {
      mute.on('connection', socket => socket.on('message', resolve))
    })
    server.transport.connect(dialled)
    await greeted
    await rawPeer(server.address, socket => {
      socket.send(helloOf({ address: dialled }))
      socket.send(Buffer.from([CHANNELS.store, 1]))
    })
    expect(server.warnings).toEqual(['closed a connection sent a message before the handshake was complete'])
    expect(server.received).toEqual([])
    server.transport.kill()
    mute.close()
  })

  test('keeps an idle connection between two live transports open', async () => {
    const [a, b] = [await node({ silenceTimeoutMs: 60 }), await node({ silenceTimeoutMs: 60 })]
    a.transport.connect(b.address)
    await new Promise(resolve => setTimeout(resolve, 300))
    expect(a.links.map(event => event.kind)).toEqual(['opened'])
    expect(b.links.map(event => event.kind)).toEqual(['opened'])
  })

  test('refuses connections beyond connectionsMax', async () => {
    const server = await node({ connectionsMax: 1 })
    const [first, second] = [await node(), await node()]
    first.transport.connect(server.address)
    await until(() => first.links.length === 1)
    second.transport.connect(server.address)
    await until(() => second.links.length === 1)
    expect(second.links[0]).toMatchObject({
      kind: 'unreachable',
      reason: expect.stringMatching(/^refused the connection with HTTP status 503: .* raise connectionsMax/)
    })
  })

  test('rejects an invalid or foreign listen address, and reports an invalid peer address as unreachable', async () => {
    expect(() => createWebSocketTransport({ advertise: 'nonsense' })).toThrow(
      expect.objectContaining({ code: 'TRANSPORT_ADDRESS_INVALID' })
    )
    expect(() => createWebSocketTransport({ listen: { host: '0.0.0.0', port: 0 } })).toThrow(/advertise/)
    await expect(
      createWebSocketTransport({ listen: { host: '192.0.2.1', port: 0 }, anonymous: 'all' }).start()
    ).rejects.toMatchObject({
      code: 'TRANSPORT_ADDRESS_INVALID'
    })
    const { transport, links } = await node()
    transport.send('nonsense', CHANNELS.store, 1)
    await until(() => links.length === 1)
    expect(links).toEqual([{ kind: 'unreachable', address: 'nonsense' }])
  })
})

test('unresponsive hosts do not block connections to other hosts', async () => {
  const sockets = new Set<Socket>()
  const silent = await Promise.all(
    Array.from({ length: 12 }, async () => {
      const server = createServer(socket => {
        sockets.add(socket)
      })
      await new Promise<void>(resolve => {
        server.listen(0, '127.0.0.1', resolve)
      })
      return server
    })
  )
  const messages: unknown[] = []
  const there = createWebSocketTransport({ listen: { host: '127.0.0.1', port: 0 } })
  there.receive(CHANNELS.store, message => {
    messages.push(message)
  })
  await there.start()
  const here = createWebSocketTransport({ connectTimeoutMs: 60_000 })
  const failed: LinkEvent[] = []
  here.onLink(event => {
    if (event.kind !== 'opened') failed.push(event)
  })
  await here.start()
  try {
    for (const server of silent)
      here.send(`127.0.0.1:${(server.address() as AddressInfo).port}`, CHANNELS.store, 'hello')
    here.send(there.address!, CHANNELS.store, 'hello')
    await until(() => messages.length > 0)
    expect(messages).toEqual(['hello'])
    expect(failed, 'all attempts are still pending').toEqual([])
  } finally {
    await here.close()
    await there.close()
    for (const socket of sockets) socket.destroy()
    for (const server of silent) server.close()
  }
})
