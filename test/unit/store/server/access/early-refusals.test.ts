/** A node refuses a request before it pays for it, and says why as RFC 6750 requires. */
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { CHANNELS } from '../../../../../membership/index.ts'
import { HTTP_ROUTES } from '../../../../../store/server/access/authorize.ts'
import { DISCARDED_BYTES_MAX } from '../../../../../store/http/base/body-stream.ts'
import { createSecret } from '../../../../../store/index.ts'
import { frame, HELLO, Stranger } from '../../../../bad-input/stranger.ts'
import { eventually, SecuredCluster } from './cluster.ts'

const MIB = 1024 * 1024
const ORIGIN = 'https://app.example'

const cluster = new SecuredCluster()
beforeAll(() => cluster.form(1, { anonymous: 'monitor', allowedOrigins: [ORIGIN] }))
afterAll(() => cluster.close())

const WRITER = `authorization: Bearer ${cluster.token('writer', { write: ['a/'] })}`
const MONITOR = `authorization: Bearer ${cluster.token('monitor', { monitor: true })}`
const CHUNKED = 'transfer-encoding: chunked'
const CONTINUE = 'expect: 100-continue'
const length = (bytes: number): string => `content-length: ${bytes}`
const chunk = (text: string): string => `${text.length.toString(16)}\r\n${text}\r\n`

/** A connection that has sent the head of a request, and none of its body. */
class Upload {
  readonly socket: Socket
  #received = ''

  constructor(target: string, ...headers: string[]) {
    this.socket = connect(Number(cluster.addresses[0]!.split(':')[1]), '127.0.0.1')
    this.socket.on('data', bytes => (this.#received += bytes.toString())).on('error', () => {})
    this.socket.write([`${target} HTTP/1.1`, 'host: localhost', 'coterie-write: 1', ...headers, '\r\n'].join('\r\n'))
    onTestFinished(() => void this.socket.destroy())
  }

  /** Resolves to false if the node has closed the connection. */
  send(data: string | Buffer): Promise<boolean> {
    return new Promise(resolve => this.socket.write(data, error => resolve(!error)))
  }

  async expectStatuses(...statuses: number[]): Promise<void> {
    const seen = (): number[] => [...this.#received.matchAll(/^HTTP\/1.1 (\d+)/gm)].map(([, code]) => Number(code))
    await eventually(() => expect(seen().length).toBeGreaterThanOrEqual(statuses.length))
    expect(seen()).toEqual(statuses)
  }
}

describe('HTTP bodies', () => {
  test.each([
    [401, 'POST /batch', [length(MIB)]],
    [403, 'POST /batch', [length(MIB), MONITOR]],
    [403, 'PUT /kv/b', [length(MIB), WRITER]],
    [403, 'POST /increment/b', [length(MIB), WRITER]],
    [403, 'POST /run/b', [length(MIB), WRITER]],
    [403, 'POST /query/b', [length(MIB), WRITER]],
    [403, 'POST /enqueue/b', [length(MIB), WRITER]],
    [413, 'POST /enqueue/a/1', [length(8 * MIB + 1), WRITER]],
    [400, `PUT /kv/a/${'k'.repeat(4096)}`, [length(MIB), WRITER]],
    [404, 'POST /nowhere', [CHUNKED]],
    [405, 'POST /healthz', [CHUNKED]],
    ...['GET /healthz', 'HEAD /status', 'OPTIONS /batch', 'OPTIONS *', 'DELETE /kv/a/1', 'PUT /kv/a/1'].map(
      target => [413, target, [length(8 * MIB + 1), target === 'HEAD /status' ? MONITOR : WRITER]] as const
    )
  ] as const)('%i needs no body, and does not ask for it (%#)', async (status, target, headers) => {
    await new Upload(target, ...headers).expectStatuses(status)
    await new Upload(target, ...headers, CONTINUE).expectStatuses(status)
  })

  test('an accepted request is asked for its body', async () => {
    const upload = new Upload('PUT /kv/a/1', WRITER, length(1), CONTINUE)
    await upload.expectStatuses(100)
    await upload.send('x')
    await upload.expectStatuses(100, 204)
  })

  test('a route that needs no body ignores one within the limit, and the connection stays usable', async () => {
    for (const [header, body] of [
      [length(MIB), 'x'.repeat(MIB)],
      [CHUNKED, chunk('x'.repeat(MIB)) + chunk('')]
    ] as const) {
      const upload = new Upload('GET /healthz', header)
      await upload.send(`${body}GET /nowhere HTTP/1.1\r\nhost: localhost\r\n\r\n`)
      await upload.expectStatuses(200, 404)
    }
  })

  test.concurrent.for([
    [413, 'GET /healthz', CHUNKED],
    [404, 'POST /nowhere', CHUNKED],
    [417, 'POST /batch', `${CHUNKED}\r\nexpect: more`]
  ] as const)('an endless body is cut off after %i', async ([, target, header]) => {
    const socket = connect(Number(cluster.addresses[0]!.split(':')[1]), '127.0.0.1').on('error', () => {})
    socket.write(`${target} HTTP/1.1\r\nhost: localhost\r\n${header}\r\n\r\n`)
    const data = Buffer.from(chunk('x'.repeat(MIB)))
    // The operating system buffers some megabytes too.
    const bytesMax = 4 * DISCARDED_BYTES_MAX
    let sent = 0
    while (sent < bytesMax && !(await new Promise(resolve => socket.write(data, resolve)))) sent += MIB
    socket.destroy()
    expect(sent).toBeLessThan(bytesMax)
  })

  test('a client that reads only after it has sent its body gets the refusal', async () => {
    const upload = new Upload('PUT /kv/a/1', length(8 * MIB))
    upload.socket.pause()
    expect(await upload.send(Buffer.alloc(8 * MIB))).toBe(true)
    upload.socket.resume()
    await once(upload.socket, 'close')
    await upload.expectStatuses(401)
  })

  test.each([
    [400, '[[[['],
    [413, `{"operations":[${'0,'.repeat(20_000)}`]
  ])('a batch gets %i while it is still arriving', async (status, start) => {
    const upload = new Upload('POST /batch', WRITER, length(8 * MIB))
    await upload.send(start)
    await upload.expectStatuses(status)
  })
})

describe('RFC 6750, §3', () => {
  /** The grammar of §3 allows no quote, backslash or non-ASCII character in a value. */
  const CHALLENGE = /^Bearer realm="coterie"(?:, error="(\w+)", error_description="[ !#-[\]-~]+")?$/

  async function refusal(path: string, headers: Record<string, string>, method = 'GET'): Promise<string> {
    const response = await fetch(`http://${cluster.addresses[0]}${path}`, { method, headers })
    await response.arrayBuffer()
    const challenge = response.headers.get('www-authenticate')
    expect(challenge).toMatch(CHALLENGE)
    return `${response.status} ${CHALLENGE.exec(challenge!)![1] ?? 'without a code'}`
  }

  const PATHS: Record<string, string> = {
    '/kv/': '/kv/%22%5c%0a%e2%82%ac',
    '/entry': '/entry?key=k',
    '/values': '/values?key=k',
    '/increment/': '/increment/k',
    '/run/': '/run/k',
    '/query/': '/query/k',
    '/index/': '/index/k',
    '/enqueue/': '/enqueue/k'
  }
  const POSTS = ['/batch', '/increment/', '/run/', '/query/', '/enqueue/']
  const guarded = Object.entries(HTTP_ROUTES).filter(([, permission]) => permission !== 'open')

  test.each(guarded)('%s', async (route, permission) => {
    const as = (authorization?: string): Promise<string> =>
      refusal(PATHS[route] ?? route, authorization ? { authorization } : {}, POSTS.includes(route) ? 'POST' : 'GET')
    expect(await as(`bEaReR  ${cluster.token('other', { run: ['x'] })}`)).toBe('403 insufficient_scope')
    expect(await as(`Bearer ${cluster.token('other', { admin: true }, createSecret())}`)).toBe('401 invalid_token')
    expect(await as('Bearer "nonsense"')).toBe('401 invalid_token')
    expect(await as('Bearer')).toBe('400 invalid_request')
    expect(await as('Bearer two tokens')).toBe('400 invalid_request')
    if (permission !== 'keys') return
    expect(await as()).toBe('401 without a code')
    expect(await as('Basic YTpi')).toBe('401 without a code')
  })

  test('a 403 with another cause has a challenge without a code', async () => {
    const authorization = `Bearer ${cluster.token('ops', { admin: true })}`
    expect(await refusal('/kv/a', { authorization }, 'DELETE')).toBe('403 without a code')
    expect(await refusal('/kv/a', { origin: 'https://other.example' })).toBe('403 without a code')
  })

  test('a page of an allowed origin may read the challenge', async () => {
    const { headers } = await fetch(`http://${cluster.addresses[0]}/kv/a`, { headers: { origin: ORIGIN } })
    expect(headers.get('access-control-expose-headers')).toContain('www-authenticate')
  })
})

describe('WebSockets', () => {
  async function client(hello: object = HELLO): Promise<Stranger> {
    const stranger = await Stranger.connect(cluster.addresses[0]!, hello)
    onTestFinished(() => stranger.close())
    return stranger
  }
  const status = { kind: 'status', request: 2, cluster: 0 }
  const indexed = (count: number): object[] => new Array<object>(count).fill({ 1000: 0 })

  test('a request for a role is refused before it is validated', async () => {
    const stranger = await client()
    stranger.send(frame(CHANNELS.client, { kind: 'force', request: 1, cluster: 0, force: 'invalid' }))
    expect(await stranger.answer(1)).toMatchObject({ code: 'STORE_UNAUTHENTICATED' })
  })

  test('a small frame that would expand in memory closes the connection', async () => {
    const stranger = await client()
    stranger.send(frame(CHANNELS.client, { ...status, padding: indexed(6000) }))
    await expect(stranger.answer(2)).rejects.toThrow('closed the connection')
  })

  test('so does such a hello', async () => {
    const stranger = await client({ ...HELLO, padding: indexed(100) })
    stranger.send(frame(CHANNELS.client, status))
    await expect(stranger.answer(2)).rejects.toThrow('closed the connection')
  })

  test('the invalid requests of a connection are logged once', async () => {
    const [stranger, before] = [await client(), cluster.lines.length]
    stranger.send(frame(CHANNELS.client, 0, 0, 0, status))
    await stranger.answer(2)
    expect(cluster.lines.slice(before).filter(line => line.includes('invalid request'))).toHaveLength(1)
  })
})
