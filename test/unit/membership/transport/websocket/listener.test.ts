/**
 * The listening port of a transport: idle sockets are closed, members get in among many clients, and cross-site
 * requests are rejected.
 *
 * Mutations caught: only the socket below TLS has a timeout; sockets count only once they are WebSockets; every refusal
 * is logged; an origin is compared with a foreign Host.
 */
import { get, request as httpRequest, type ServerResponse } from 'node:http'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { describe, expect, onTestFinished, test } from 'vitest'
import { WebSocket } from 'ws'
import { CHANNELS, type Address, type LinkEvent, type Log } from '../../../../../membership/environment/environment.ts'
import { parseDescriptorLimit, socketsWithin } from '../../../../../membership/transport/websocket/descriptor-limit.ts'
import { encodeHello } from '../../../../../membership/transport/websocket/hello.ts'
import { encodeMessage } from '../../../../../membership/transport/framing/message-codec.ts'
import { linger } from '../../../../../membership/transport/websocket/linger.ts'
import { type GuardedHttpRequest, RequestGuard } from '../../../../../membership/transport/websocket/request-guard.ts'
import { createWebSocketTransport } from '../../../../../membership/transport/websocket/transport.ts'
import type { WebSocketTransportOptions } from '../../../../../membership/transport/websocket/options.ts'
import { heapBytes } from '../../../../../store/testing/plugins/heap.ts'
import { until } from '../../../../real-io.ts'
import { CLUSTER } from '../tls/certificates.ts'
import { WIRE_VERSIONS } from '../../../../../membership/base/versions.ts'

async function node(options: WebSocketTransportOptions = {}) {
  const warnings: string[] = []
  const reasons: string[] = []
  const record = (_fields: object, message: string): void => {
    warnings.push(message)
  }
  const log: Log = {
    debug(fields) {
      reasons.push(String(fields.reason))
    },
    info() {},
    warn: record,
    error: record
  }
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
  const address = transport.address ?? ''
  return { transport, address, port: Number(address.split(':')[1]), links, received, warnings, reasons }
}

const client = (options: WebSocketTransportOptions = {}): ReturnType<typeof node> =>
  node({ ...options, listen: undefined as never })

function tcp(port: number): Socket & { text: string } {
  const socket = Object.assign(connect(port, '127.0.0.1'), { text: '' })
  socket
    .on('error', () => {})
    .setEncoding('utf8')
    .on('data', (text: string) => {
      socket.text += text
    })
  onTestFinished(() => void socket.destroy())
  return socket
}

const closed = (socket: Socket): Promise<unknown> =>
  new Promise(resolve => {
    socket.once('close', resolve)
  })

describe('an unresponsive peer', () => {
  test.each([
    ['TLS', { tls: { ca: CLUSTER.cert } }],
    ['HTTP', {}]
  ])('is unreachable if it accepts a connection but does not respond to %s', async (_name, options) => {
    const sockets = new Set<Socket>()
    const silent = createServer(socket => {
      sockets.add(socket.on('error', () => {}))
    })
    await new Promise<void>(resolve => {
      silent.listen(0, '127.0.0.1', resolve)
    })
    onTestFinished(() => {
      for (const socket of sockets) socket.destroy()
      silent.close()
    })
    const address: Address = `127.0.0.1:${(silent.address() as AddressInfo).port}`
    const user = await client({ connectTimeoutMs: 100, ...options })
    user.transport.send(address, CHANNELS.store, 'hello')
    await until(() => user.links.length === 1)
    expect(user.links).toEqual([{ kind: 'unreachable', address }])
  })

  const get1 = 'GET / HTTP/1.1\r\nHost: localhost\r\n'
  test.each<[string, WebSocketTransportOptions, (port: number) => Socket]>([
    ['an idle TCP connection', {}, port => tcp(port)],
    [
      'half a request',
      {},
      port => {
        const socket = tcp(port)
        socket.write(get1)
        return socket
      }
    ],
    [
      'silence after a request',
      {},
      port => {
        const socket = tcp(port)
        socket.write(`${get1}\r\n`)
        return socket
      }
    ],
    ['no TLS handshake', { tls: CLUSTER }, port => tcp(port)],
    [
      'silence after the TLS handshake',
      { tls: CLUSTER },
      port => connectTls({ port, host: '127.0.0.1', ca: CLUSTER.cert }).on('error', () => {})
    ]
  ])('is disconnected after %s', async (_name, options, begin) => {
    const server = await node({ helloTimeoutMs: 100, ...options })
    await closed(begin(server.port))
    expect(server.links).toEqual([])
  })

  test.each([
    ['an unknown method', 'FETCH / HTTP/1.1\r\n\r\n', 400],
    ['a path that is too long', `GET /${'a'.repeat(20_000)} HTTP/1.1\r\n\r\n`, 431],
    ['a request that stays incomplete', 'GET / HTTP/1.1\r\nHost: ', 408]
  ])('gets a response that explains the problem with %s', async (_name, request, status) => {
    const server = await node({ helloTimeoutMs: 100 })
    const socket = tcp(server.port)
    socket.write(request)
    await closed(socket)
    expect(socket.text).toMatch(new RegExp(`^HTTP/1.1 ${status} [^]+\r\n\r\n\\w[^]+\\.\n$`))
  })

  test('gets no error response in the middle of another response', async () => {
    const server = await node({
      onHttpRequest: (_request, response) => {
        response.writeHead(200, { 'content-length': 9 }).write('some')
      }
    })
    const socket = tcp(server.port)
    socket.write('PUT / HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n')
    await until(() => socket.text.endsWith('some'))
    socket.write('no length\r\n')
    await closed(socket)
    expect(socket.text.endsWith('some')).toBe(true)
  })

  test('does not delay close()', async () => {
    // If close() waited for the hello timeout, this test would time out first.
    const server = await node({ tls: CLUSTER, helloTimeoutMs: 3_600_000 })
    const idle = tcp(server.port)
    await new Promise(resolve => {
      idle.once('connect', resolve)
    })
    const gone = closed(idle)
    await server.transport.close()
    await gone
  })
})

test('a part of a frame counts as progress and draws a receipt, unlike a small message', async () => {
  const server = await node()
  const address = '127.0.0.1:1'
  const peer = new WebSocket(`ws://${server.address}/transport`)
  onTestFinished(() => peer.terminate())
  await new Promise(resolve => peer.once('open', resolve))
  peer.send(encodeHello({ address, run: 'slow', connection: undefined, received: undefined }))
  peer.send(Buffer.from([CHANNELS.store, 1]))
  await until(() => server.received.length === 1)
  expect(server.transport.sinceProgressMs!(address)).toBe(Infinity)
  peer.send(Buffer.from([CHANNELS.store]), { fin: false })
  expect(await new Promise(resolve => peer.once('pong', resolve))).toHaveLength(0)
  expect(server.transport.sinceProgressMs!(address)).toBeLessThan(Infinity)
})

describe('closing a transport', () => {
  const LARGE = 8 * 1024 * 1024

  test('first delivers large WebSocket replies and HTTP responses in full', async () => {
    const responses: ServerResponse[] = []
    const server = await node({
      onHttpRequest: (_request, response) => {
        responses.push(response)
      }
    })
    const user = await client()
    const answers: unknown[] = []
    user.transport.receive(CHANNELS.client, message => {
      answers.push((message as Uint8Array).length)
    })
    const page = fetch(`http://${server.address}/`).then(response => response.arrayBuffer())
    await until(() => responses.length === 1)
    server.transport.receive(CHANNELS.client, (_message, from) => {
      from.reply(new Uint8Array(LARGE))
      void server.transport.close()
      responses[0]!.end(Buffer.alloc(LARGE))
    })
    user.transport.send(server.address, CHANNELS.client, 'question')
    expect((await page).byteLength).toBe(LARGE)
    await until(() => answers.length === 1)
    expect(answers).toEqual([LARGE])
  })

  test('waits while a peer reads, but for at most ten seconds', () => {
    const lingerMs = (unreadAt: (nowMs: number) => number): number => {
      let [nowMs, ended] = [0, false]
      let timer: { readonly delayMs: number; readonly callback: () => void } | undefined
      const setTimer = (delayMs: number, callback: () => void): (() => void) => {
        timer = { delayMs, callback }
        return () => {}
      }
      linger(
        { now: () => nowMs, wallNow: () => nowMs, setTimer },
        () => unreadAt(nowMs),
        () => {
          ended = true
        }
      )
      while (!ended) {
        const { delayMs, callback } = timer!
        nowMs += delayMs
        callback()
      }
      return nowMs
    }
    expect(lingerMs(() => 5)).toBe(1000)
    expect(lingerMs(nowMs => Math.max(0, 5000 - nowMs))).toBe(6000)
    expect(lingerMs(nowMs => -nowMs)).toBe(10_000)
  })

  test('does not wait for a peer that does not read', async () => {
    const server = await node()
    server.transport.receive(CHANNELS.store, (_message, from) => {
      from.reply(new Uint8Array(2 * LARGE))
    })
    const paused = new WebSocket(`ws://${server.address}/transport`)
    onTestFinished(() => paused.terminate())
    await new Promise(resolve => {
      paused.once('open', resolve)
    })
    paused.send(encodeHello({ address: undefined, run: 'deaf', connection: undefined, received: undefined }))
    paused.send(Buffer.from([CHANNELS.store, 1]))
    paused.pause()
    await until(() => server.transport.traffic.sent.bytes > 64 * 1024)
    await server.transport.close()
    expect(server.transport.traffic.sent.bytes).toBeLessThan(2 * LARGE)
  })
})

describe('the connection limit', () => {
  test('evicts idle sockets, so that they lock out no member or client', async () => {
    const server = await node({ connectionsMax: 10 })
    const idle = Array.from({ length: 50 }, () => tcp(server.port))
    await until(() => idle.filter(socket => socket.closed).length >= 40)
    const [member, user] = [await node(), await client()]
    member.transport.send(server.address, CHANNELS.store, 'member')
    user.transport.send(server.address, CHANNELS.store, 'client')
    await until(() => server.received.length === 2)
    expect(server.warnings).toHaveLength(1)
    expect(server.warnings[0]).toMatch(/connectionsMax/)
  })

  test('refuses clients with a reason, still admits members, and admits clients again when there is room', async () => {
    const server = await node({ connectionsMax: 10 })
    const users = await Promise.all(Array.from({ length: 8 }, () => client()))
    for (const { transport } of users) transport.connect(server.address)
    await until(() => server.links.length === 8)
    const late = await client()
    late.transport.connect(server.address)
    await until(() => late.links.length === 1)
    expect(late.links[0]!.kind).toBe('unreachable')
    expect(late.reasons.join()).toMatch(/503.*no room/)
    const answer = await new Promise<{ status: number | undefined; text: string }>(resolve => {
      get(`http://${server.address}/`, response => {
        response.setEncoding('utf8').on('data', (text: string) => resolve({ status: response.statusCode, text }))
      })
    })
    expect(answer).toEqual({ status: 503, text: expect.stringContaining('no room') as string })
    const members = await Promise.all(Array.from({ length: 5 }, () => node()))
    for (const [index, { transport }] of members.entries()) {
      transport.send(server.address, CHANNELS.store, 'member')
      await until(() => server.received.length === index + 1)
    }
    expect(members.flatMap(({ links }) => links).map(({ kind }) => kind)).toEqual(
      Array.from({ length: 5 }, () => 'opened')
    )
    await Promise.all(users.map(({ transport }) => transport.close()))
    const next = await client()
    await until(() => server.links.filter(({ kind }) => kind === 'closed').length >= 8)
    next.transport.send(server.address, CHANNELS.store, 'next')
    await until(() => server.received.length === 6)
  })

  test('leaves a share of the descriptors for files', () => {
    const text =
      'Limit                     Soft Limit           Hard Limit           Units     \n' +
      'Max open files            1024                 4096                 files     \n'
    expect([
      parseDescriptorLimit(text),
      parseDescriptorLimit(text.replace('1024', 'unlimited')),
      parseDescriptorLimit('')
    ]).toEqual([1024, Infinity, undefined])
    expect([64, 256, 1024, 65_536, Infinity].map(socketsWithin)).toEqual([32, 128, 704, 49_088, Infinity])
  })
})

describe('the request guard', () => {
  /** Requests an upgrade, and returns the response. The status is 101 if it succeeds. */
  function upgrade(
    port: number,
    headers: Readonly<Record<string, string>>
  ): Promise<{ status: number | undefined; text: string }> {
    return new Promise(resolve => {
      const socket = new WebSocket(`ws://127.0.0.1:${port}/transport`, { headers })
      socket
        .on('error', () => {})
        .on('open', () => {
          socket.terminate()
          resolve({ status: 101, text: '' })
        })
      socket.on('unexpected-response', (_request, response) => {
        response.setEncoding('utf8').on('data', (text: string) => resolve({ status: response.statusCode, text }))
      })
    })
  }

  test("accepts WebSockets only from allowed origins and the node's own pages", async () => {
    const { port } = await node({ allowedOrigins: ['https://status.example.com'] })
    const foreign = await upgrade(port, { origin: 'https://evil.example' })
    expect(foreign).toEqual({ status: 403, text: expect.stringContaining('allowedOrigins') as string })
    expect(await upgrade(port, { origin: 'null' })).toMatchObject({ status: 403 })
    expect(await upgrade(port, { origin: 'http://localhost:3000' })).toMatchObject({ status: 403 })
    expect(await upgrade(port, { origin: 'https://status.example.com' })).toMatchObject({ status: 101 })
    expect(await upgrade(port, { origin: `http://127.0.0.1:${port}` })).toMatchObject({ status: 101 })
    expect(await upgrade(port, {})).toMatchObject({ status: 101 })
    // DNS rebinding: the site's name resolves to this machine, so a browser sees the page and the node as one origin.
    expect(await upgrade(port, { origin: `http://evil.example:${port}`, host: `evil.example:${port}` })).toMatchObject({
      status: 403
    })
  })

  test('rejects plain cross-site requests', async () => {
    const { port } = await node({
      onHttpRequest: (_request, response) => {
        response.end('secret')
      }
    })
    const status = (headers: Readonly<Record<string, string>>): Promise<number | undefined> =>
      new Promise(resolve => {
        httpRequest({ port, host: '127.0.0.1', headers }, response => {
          resolve(response.resume().statusCode)
        }).end()
      })
    expect(await status({})).toBe(200)
    expect(await status({ origin: 'https://evil.example' })).toBe(403)
    expect(await status({ 'sec-fetch-site': 'cross-site', 'sec-fetch-mode': 'no-cors' })).toBe(403)
    expect(await status({ 'sec-fetch-site': 'cross-site', 'sec-fetch-mode': 'navigate' })).toBe(200)
    expect(await status({ host: `evil.example:${port}`, 'accept-language': 'en' })).toBe(403)
    expect(await status({ host: `localhost:${port}` })).toBe(200)
  })

  test("lets programs use any host name, but browsers only the node's own and allowed names", () => {
    const guard = new RequestGuard({ allowedOrigins: ['http://proxy.example'], ownHost: 'db-1.internal' })
    const refused = (host: string, remoteAddress: string, agent = 'Mozilla/5.0'): boolean =>
      guard.refusal({ headers: { host, 'user-agent': agent }, socket: { remoteAddress } }, false) !== undefined
    for (const from of ['10.0.0.7', '127.0.0.1'])
      expect(refused('metrics.monitoring.svc:7000', from, 'Prometheus/2.42.0')).toBe(false)
    const own = [
      'db-1.internal:7000',
      'DB-1.internal',
      'proxy.example',
      '127.0.0.1:7000',
      '[::1]:7000',
      'app.localhost'
    ]
    const local = ['metrics.monitoring.svc:7000', ...own, 'not a host']
    expect(local.filter(host => refused(host, '::ffff:127.0.0.1'))).toEqual([
      'metrics.monitoring.svc:7000',
      'not a host'
    ])
  })

  test('recognizes browsers on other machines, and rejects their requests for unknown host names', () => {
    const guard = new RequestGuard({ allowedOrigins: [], ownHost: 'db-1.internal' })
    const refused = (headers: GuardedHttpRequest['headers']): boolean =>
      guard.refusal({ headers, socket: { remoteAddress: '10.0.0.7' } }, false) !== undefined
    const host = 'evil.example:7000'
    expect(refused({ host, 'accept-language': 'en' })).toBe(true)
    expect(refused({ host, 'accept-language': '*', 'sec-fetch-mode': 'cors', 'sec-fetch-site': 'same-origin' })).toBe(
      true
    )
    expect(refused({ host: 'db-1.internal:7000', 'accept-language': 'en' })).toBe(false)
    // The headers of Node.js's fetch, and of curl.
    expect(refused({ host, 'accept-language': '*', 'sec-fetch-mode': 'cors' })).toBe(false)
    expect(refused({ host })).toBe(false)
  })

  test('rejects an invalid list of origins when the transport is created', () => {
    for (const allowedOrigins of [
      ['example.com'],
      ['https://example.com/'],
      ['null'],
      [1 as never],
      'https://example.com' as never
    ]) {
      expect(() => createWebSocketTransport({ allowedOrigins })).toThrow(
        expect.objectContaining({ code: 'TRANSPORT_ORIGIN_INVALID' })
      )
    }
    createWebSocketTransport({ allowedOrigins: ['*', 'http://localhost:8080'] })
  })
})

describe('fragmented frames', () => {
  const FRAGMENTS = 200_000
  /** A non-final fragment of a binary message. */
  const fragment = (opcode: number, bytes: number): Buffer =>
    Buffer.from([opcode, 0x80 | bytes, 0, 0, 0, 0, ...new Array<number>(bytes).fill(1)])

  test.each([
    ['one byte', 1],
    ['no bytes', 0]
  ])('endless fragments with %s each close the connection before they exhaust memory', async (_name, bytes) => {
    const server = await node()
    const socket = tcp(server.port)
    const key = Buffer.alloc(16).toString('base64')
    socket.write(
      [
        'GET /transport HTTP/1.1',
        'Host: localhost',
        'Connection: Upgrade',
        'Upgrade: websocket',
        'Sec-WebSocket-Version: 13',
        `Sec-WebSocket-Key: ${key}`,
        '',
        ''
      ].join('\r\n')
    )
    await until(() => socket.text.includes('101'))
    const ended = closed(socket)
    const before = heapBytes()
    socket.write(Buffer.concat([fragment(2, bytes), ...Array.from({ length: FRAGMENTS }, () => fragment(0, bytes))]))
    await ended
    expect(heapBytes() - before).toBeLessThan(8 * 1024 * 1024)
    expect(server.warnings).toHaveLength(1)
  })

  test('many empty frames retain no memory', async () => {
    const server = await node()
    const socket = new WebSocket(`ws://${server.address}/transport`)
    onTestFinished(() => socket.terminate())
    await new Promise(resolve => {
      socket.once('open', resolve)
    })
    socket.send(encodeMessage({ coterie: WIRE_VERSIONS.connection, address: null, run: 'r' }))
    await until(() => server.links.length === 1)
    const before = heapBytes()
    for (let index = 0; index < FRAGMENTS; index++) socket.send(Buffer.alloc(0))
    socket.send(Buffer.from([CHANNELS.store, 1]))
    await until(() => server.received.length === 1)
    expect(heapBytes() - before).toBeLessThan(8 * 1024 * 1024)
  })
})
