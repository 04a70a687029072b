/** Tests access control on WebSocket transports on loopback, without a store. */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { describe, expect, onTestFinished, test } from 'vitest'
import { WebSocket } from 'ws'
import { parseAddress } from '../../../../../membership/environment/index.ts'
import {
  type Channel,
  CHANNELS,
  createSecret,
  createWebSocketTransport,
  type LinkEvent,
  type Principal,
  type WebSocketTransport,
  type WebSocketTransportOptions
} from '../../../../../membership/index.ts'
import { HANDSHAKE_BYTES_MAX } from '../../../../../membership/transport/access/handshake.ts'
import { parseSecrets } from '../../../../../membership/transport/access/secrets.ts'
import { signToken } from '../../../../../membership/transport/access/tokens.ts'
import { decodeHello, encodeHello } from '../../../../../membership/transport/websocket/hello.ts'
import { UNAUTHENTICATED_MAX } from '../../../../../membership/transport/websocket/listener.ts'
import { until } from '../../../../real-io.ts'
import { CLUSTER, STRANGER } from '../tls/certificates.ts'

const secret = createSecret()
const token = signToken(parseSecrets(secret)[0]!, { name: 'app', permissions: {} })
const listen = { host: '127.0.0.1', port: 0 }

interface Process {
  readonly transport: WebSocketTransport
  readonly address: string
  readonly senders: (Principal | undefined)[]
  readonly events: LinkEvent[]
}

async function start(options: WebSocketTransportOptions): Promise<Process> {
  const transport = createWebSocketTransport(options)
  onTestFinished(() => transport.kill())
  await transport.start()
  const process: Process = { transport, address: transport.address!, senders: [], events: [] }
  for (const channel of Object.values(CHANNELS))
    transport.receive(channel, (_message, { principal }) => process.senders.push(principal))
  transport.onLink(event => process.events.push(event))
  return process
}

/** Sends a message, and returns the kind of its sender as the receiver saw it, or how the connection ended. */
async function send(options: WebSocketTransportOptions, to: Process, channel: Channel): Promise<string> {
  const from = await start(options)
  to.senders.length = 0
  from.transport.send(to.address, channel, 'message')
  const end = (): LinkEvent | undefined => from.events.find(({ kind }) => kind !== 'opened')
  await until(() => to.senders.length > 0 || end() !== undefined)
  return to.senders[0]?.kind ?? (end()!.isDenied === true ? 'denied' : end()!.kind)
}

async function openSocket({ address }: Process): Promise<WebSocket> {
  const socket = new WebSocket(`ws://${address}/transport`).on('error', () => {})
  onTestFinished(() => socket.terminate())
  await once(socket, 'open')
  return socket
}

test('only a peer with the secret may use the channels of nodes', async () => {
  const node = await start({ listen, secret, anonymous: 'write' })
  for (const channel of [CHANNELS.membership, CHANNELS.store, CHANNELS.bulk]) {
    expect(await send({ listen, secret }, node, channel)).toBe('node')
    expect(await send({ token }, node, channel)).toBe('closed')
    expect(await send({}, node, channel)).toBe('closed')
  }
  expect(await send({ token }, node, CHANNELS.client)).toBe('token')
  expect(await send({}, node, CHANNELS.client)).toBe('anonymous')
  expect(await send({ listen }, node, CHANNELS.client)).toBe('denied')
})

test('a node sends nothing to a process without the secret, unless anonymous peers may do everything', async () => {
  const open = await start({ listen })
  expect(await send({ listen, secret }, open, CHANNELS.store)).toBe('denied')
  expect(await send({ listen, secret, anonymous: 'all' }, open, CHANNELS.store)).toBe('anonymous')
})

test('a node proves the secret only at the address of its peer, while a client may use a tunnel', async () => {
  const node = await start({ listen, secret })
  let forwarded = ''
  const tunnel = createServer(socket => {
    const onward = connect(parseAddress(node.address))
    socket.on('data', chunk => (forwarded += chunk.toString('latin1')))
    for (const [from, to] of [
      [socket, onward],
      [onward, socket]
    ] as const)
      from.on('error', () => to.destroy()).pipe(to)
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void tunnel.close())
  await once(tunnel, 'listening')
  const alias = { ...node, address: `127.0.0.1:${(tunnel.address() as AddressInfo).port}` }
  expect(await send({ listen, secret }, alias, CHANNELS.store)).toBe('node')
  expect(forwarded).toContain('offer')
  expect(forwarded).not.toContain('proof')
  expect(await send({ token }, alias, CHANNELS.client)).toBe('token')
  expect(forwarded).toContain('proof')
})

test('a connection cannot move to a WebSocket that was authenticated differently', async () => {
  const node = await start({ listen, secret, anonymous: 'monitor' })
  // The client's run ID and connection key are predictable here, as if they had been overheard.
  const client = await start({ token, random: { next: () => 0, id: () => 'known' } })
  client.transport.send(node.address, CHANNELS.client, 'message')
  await until(() => node.senders.length > 0)
  const socket = await openSocket(node)
  socket.send(encodeHello({ address: undefined, run: 'known', connection: 'known', received: 0 }))
  const [response] = (await once(socket, 'message')) as [Buffer]
  expect(decodeHello(response).received).toBeUndefined()
})

describe('with mutual TLS', () => {
  const tlsOf = (own: typeof CLUSTER | typeof STRANGER): WebSocketTransportOptions => ({
    tls: { ...own, ca: [CLUSTER.cert, STRANGER.cert], requestCert: true }
  })
  const nodeCertificateName = 'localhost'
  const asNode = { listen, ...tlsOf(CLUSTER), nodeCertificateName }

  test('only a certificate with the name of the nodes belongs to a node', async () => {
    const node = await start(asNode)
    expect(await send(asNode, node, CHANNELS.store)).toBe('node')
    expect(await send(tlsOf(STRANGER), node, CHANNELS.client)).toBe('anonymous')
    expect(await send(tlsOf(STRANGER), node, CHANNELS.store)).toBe('closed')
    expect(await send({ listen, ...tlsOf(STRANGER) }, node, CHANNELS.store)).toBe('denied')
    expect(await send(asNode, await start({ listen, ...tlsOf(STRANGER) }), CHANNELS.store)).toBe('denied')
  })

  test('a node needs both the certificate and the secret, if both are set', async () => {
    const node = await start({ ...asNode, secret })
    expect(await send({ ...asNode, secret }, node, CHANNELS.store)).toBe('node')
    expect(await send(asNode, node, CHANNELS.store)).toBe('denied')
    expect(await send({ listen, ...tlsOf(STRANGER), secret }, node, CHANNELS.store)).toBe('denied')
    expect(await send({ ...tlsOf(STRANGER), token }, node, CHANNELS.client)).toBe('token')
  })
})

describe('a peer that is not authenticated', () => {
  test('is disconnected in the middle of a large message', async () => {
    const socket = await openSocket(await start({ listen, secret, helloTimeoutMs: 600_000 }))
    socket.send(Buffer.alloc(HANDSHAKE_BYTES_MAX + 1), { fin: false })
    await until(() => socket.readyState === socket.CLOSED)
  })

  test('is disconnected after the hello timeout', async () => {
    const socket = await openSocket(await start({ listen, secret, helloTimeoutMs: 500 }))
    await until(() => socket.readyState === socket.CLOSED)
  })

  test('is disconnected when too many others arrive, which displace no authenticated peer', async () => {
    const node = await start({ listen, secret, helloTimeoutMs: 600_000 })
    expect(await send({ token }, node, CHANNELS.client)).toBe('token')
    const oldest = await openSocket(node)
    const sockets = Array.from({ length: UNAUTHENTICATED_MAX }, () => connect(parseAddress(node.address)))
    for (const socket of sockets) socket.on('error', () => {})
    onTestFinished(() => sockets.forEach(socket => socket.destroy()))
    await until(() => oldest.readyState === oldest.CLOSED)
    expect(await send({ listen, secret }, node, CHANNELS.store)).toBe('node')
    expect(node.events.filter(({ kind }) => kind === 'closed')).toEqual([])
  })
})

test('a transport is exposed only if it would grant everything beyond loopback', () => {
  // These transports are never started.
  const isExposed = (host: string, options: WebSocketTransportOptions = {}): boolean =>
    createWebSocketTransport({ listen: { host, port: 0 }, advertise: '127.0.0.1:1', ...options }).access.isExposed
  expect([isExposed('0.0.0.0', { anonymous: 'all' }), isExposed('::', { secret, anonymous: 'all' })]).toEqual([
    true,
    true
  ])
  expect([isExposed('127.0.0.1'), isExposed('0.0.0.0', { secret })]).toEqual([false, false])
  expect(isExposed('0.0.0.0', { tls: { ...CLUSTER, ca: CLUSTER.cert, requestCert: true } })).toBe(false)
})

test.each<[string, WebSocketTransportOptions]>([
  ['0.0.0.0', {}],
  ['::', { secret: undefined, anonymous: undefined }],
  ['node.invalid', {}],
  ['0.0.0.0', { tls: CLUSTER }],
  ['0.0.0.0', { tls: { ...CLUSTER, ca: CLUSTER.cert, requestCert: true, rejectUnauthorized: false } }],
  ['0.0.0.0', { tls: { ...CLUSTER, requestCert: true } }]
])('a transport on %s that would let everyone in is refused when it is created (%#)', (host, options) => {
  expect(() => createWebSocketTransport({ listen: { host, port: 0 }, advertise: '127.0.0.1:1', ...options })).toThrow(
    expect.objectContaining({ code: 'MEMBERSHIP_INVALID_OPTIONS', message: expect.stringMatching(/secret.*anonymous/) })
  )
})
