/**
 * A connection attempt either succeeds or ends with a link event, whatever the address and the user's callbacks are.
 * An exception that escapes from a socket callback fails the test run.
 */
import dns from 'node:dns'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { CHANNELS, type LinkEvent } from '../../../../../membership/environment/environment.ts'
import { silentLog } from '../../../../../membership/environment/system.ts'
import type { WebSocketTransportOptions } from '../../../../../membership/transport/websocket/options.ts'
import {
  createWebSocketTransport,
  type WebSocketTransport
} from '../../../../../membership/transport/websocket/transport.ts'
import { CLUSTER } from '../tls/certificates.ts'

afterEach(() => {
  vi.restoreAllMocks()
})

async function started(options: WebSocketTransportOptions = {}): Promise<WebSocketTransport> {
  const transport = createWebSocketTransport(options)
  onTestFinished(() => transport.close())
  await transport.start()
  return transport
}

async function portOfPeer(host: string, options: WebSocketTransportOptions = {}): Promise<string> {
  const { address } = await started({ listen: { host, port: 0 }, ...options })
  return address!.split(':').at(-1)!
}

/** Sends a message, and returns the first link event for the address. */
const outcome = (transport: WebSocketTransport, address: string): Promise<LinkEvent> =>
  new Promise(resolve => {
    transport.onLink(event => {
      if (event.address === address) resolve(event)
    })
    transport.send(address, CHANNELS.store, 'hello')
  })

const throwing = (value: unknown) => (): never => {
  throw value
}

test.each([
  ['[::1%lo]', '::1'],
  ['[::1%lo]', '::1%lo'],
  ['[127.0.0.1]', '127.0.0.1']
])('connects to %s, which no URL can hold, where the peer listens on %s', async (host, listen) => {
  const address = `${host}:${await portOfPeer(listen)}`
  expect(await outcome(await started(), address)).toEqual({ kind: 'opened', address })
})

test.each(['web.1', 'a%b', 'xn--a'])('connects to the name %s, which no URL can hold', async name => {
  const address = `${name}:${await portOfPeer('127.0.0.1')}`
  const toLoopback = (
    _name: string,
    _options: object,
    found: (error: null, all: dns.LookupAddress[]) => void
  ): void => {
    process.nextTick(found, null, [{ address: '127.0.0.1', family: 4 }])
  }
  vi.spyOn(dns, 'lookup').mockImplementation(toLoopback as typeof dns.lookup)
  expect(await outcome(await started(), address)).toEqual({ kind: 'opened', address })
})

test('reports a name that the resolver rejects by throwing', async () => {
  vi.spyOn(dns, 'lookup').mockImplementation(throwing(new TypeError('not a name')))
  expect(await outcome(await started(), 'rejected.test:1')).toMatchObject({
    kind: 'unreachable',
    reason: 'has a host name whose DNS lookup failed: not a name'
  })
})

test('checks a certificate against the address without its zone', async () => {
  const address = `[::1%lo]:${await portOfPeer('::1', { tls: CLUSTER })}`
  const checkServerIdentity = vi.fn<(host: string) => undefined>()
  const tls = { ca: CLUSTER.cert, checkServerIdentity }
  expect(await outcome(await started({ tls }), address)).toEqual({ kind: 'opened', address })
  expect(checkServerIdentity.mock.calls.map(([host]) => host)).toEqual(['::1'])
})

test.each<[string, unknown, string]>([
  ['the tls function throws', throwing(new Error('no vault')), 'no vault'],
  ['the tls function throws null', throwing(null), 'null'],
  ['the tls function rejects', () => Promise.reject(new Error('no vault')), 'not a promise'],
  [
    'checkServerIdentity throws',
    { ca: CLUSTER.cert, checkServerIdentity: throwing(new Error('unpinned')) },
    'unpinned'
  ],
  ['node:tls rejects an option', { ca: CLUSTER.cert, servername: 5 }, 'must be of type string']
])('reports the reason when %s', async (_title, tls, reason) => {
  const address = `127.0.0.1:${await portOfPeer('127.0.0.1', { tls: CLUSTER })}`
  expect(await outcome(await started({ tls } as WebSocketTransportOptions), address)).toMatchObject({
    kind: 'unreachable',
    reason: expect.stringMatching(new RegExp(`^cannot be dialled: .*${reason}`)) as string
  })
})

test('reports a token function that throws something other than an error', async () => {
  const address = `127.0.0.1:${await portOfPeer('127.0.0.1')}`
  expect(await outcome(await started({ token: throwing(Object.create(null)) }), address)).toMatchObject({
    reason: 'was not sent a token, because the token cannot be used: an object'
  })
})

test('logs a link listener that rejects', async () => {
  const error = vi.fn()
  const transport = await started({ log: { ...silentLog, error } })
  const listener = (): unknown => Promise.reject(new Error('a bug'))
  transport.onLink(listener)
  await outcome(transport, `127.0.0.1:${await portOfPeer('127.0.0.1')}`)
  expect(error).toHaveBeenCalledWith(expect.anything(), 'a link event listener failed')
})
