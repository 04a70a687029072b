/**
 * A node follows HTTP semantics (RFC 9110), HTTP/1.1 (RFC 9112) and the CORS protocol of the Fetch Standard. Each test
 * names its section.
 */
import { execFile, spawnSync } from 'node:child_process'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { type IncomingHttpHeaders, request } from 'node:http'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { silentLog } from '../../../../membership/environment/system.ts'
import { PIPELINED_MAX } from '../../../../membership/transport/websocket/http-requests.ts'
import { WIRE_LIMITS } from '../../../../store/protocol/client-messages.ts'
import { type CoterieNode, startNode } from '../../../../store/launch/start.ts'
import { findProgram } from '../../../programs.ts'

const ORIGIN = 'https://app.example'
const WRITE = { 'coterie-write': '1' }

let directory: string
let node: CoterieNode
let port: number

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'coterie-semantics-'))
  node = await startNode(
    { directory: join(directory, 'data'), found: true, partitions: 4, allowedOrigins: [ORIGIN] },
    { log: silentLog }
  )
  port = Number(node.address.split(':')[1])
})

afterAll(async () => {
  await node.close()
  await rm(directory, { recursive: true })
})

interface Reply {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly text: string
}

function call(
  method: string,
  path: string,
  headers: Record<string, string> = {},
  body?: string | Buffer
): Promise<Reply> {
  return new Promise((resolve, reject) => {
    request({ host: '127.0.0.1', port, method, path, headers }, response => {
      let text = ''
      response
        .setEncoding('latin1')
        .on('data', (part: string) => {
          text += part
        })
        .on('error', reject)
      response.on('end', () => {
        resolve({ status: response.statusCode!, headers: response.headers, text })
      })
    })
      .on('error', reject)
      .end(body)
  })
}

/** Sends raw bytes, and returns everything the node sends until it closes the connection. */
function exchange(bytes: string): Promise<string> {
  return new Promise(resolve => {
    let text = ''
    connect(port, '127.0.0.1')
      .setEncoding('latin1')
      .on('data', (part: string) => {
        text += part
      })
      .on('error', () => {})
      .on('close', () => {
        resolve(text)
      })
      .write(bytes)
  })
}

const put = async (key: string, value: string): Promise<string> =>
  (await call('PUT', `/kv/${key}`, WRITE, value)).headers.etag!

describe('POST /batch', () => {
  const post = async (
    body: unknown,
    headers: Record<string, string> = WRITE,
    path = '/batch'
  ): Promise<{ status: number; body: Record<string, unknown> }> => {
    const { status, text } = await call(
      'POST',
      path,
      headers,
      typeof body === 'string' || Buffer.isBuffer(body) ? body : JSON.stringify(body)
    )
    return { status, body: JSON.parse(text) as Record<string, unknown> }
  }
  const puts = [...'abcdef'].map(name => ({ type: 'put', key: `batch/${name}`, value: name }))

  test('writes all keys or none, and returns their versions', async () => {
    const version = Number(JSON.parse(await put('guard', 'x')))
    expect(await post({ operations: [...puts, { type: 'check', key: 'guard', ifAbsent: true }] })).toMatchObject({
      status: 412,
      body: { code: 'CONDITION_FAILED', definite: true, operation: 6, version }
    })
    expect(await call('GET', '/kv/batch/a')).toMatchObject({ status: 404 })
    const binary = {
      type: 'put',
      key: '/w==',
      keyEncoding: 'base64',
      value: '/gA',
      valueEncoding: 'base64',
      ttlMs: 60_000
    }
    const { status, body } = await post({
      operations: [binary, ...puts, { type: 'del', key: 'guard', ifVersion: version }]
    })
    const versions = body.versions as number[]
    expect([status, versions.length]).toEqual([200, 8])
    expect(await call('GET', '/kv/%ff')).toMatchObject({ text: '\xfe\0', headers: { etag: `"${versions[0]}"` } })
    expect(await call('GET', '/kv/batch/f')).toMatchObject({ text: 'f', headers: { etag: `"${versions[6]}"` } })
    expect(await post({ operations: [] })).toEqual({ status: 200, body: { versions: [] } })
    const { text } = await call('GET', '/metrics')
    for (const sample of ['commits_total 1', 'conflicts_total 1', 'locks 0'])
      expect(text).toContain(`\ncoterie_transaction_${sample}\n`)
  })

  test('increments counters, by 1 unless it says otherwise', async () => {
    const increment = { type: 'increment', key: 'batch-counter' }
    expect(await post({ operations: [increment, { ...increment, by: 41 }] })).toMatchObject({ status: 200 })
    for (const by of ['1', 0.5])
      expect(await post({ operations: [{ ...increment, by }] })).toMatchObject({ status: 400 })
    const onText = [increment, { type: 'put', key: 'batch-text', value: 'x' }, { ...increment, key: 'batch-text' }]
    expect(await post({ operations: onText })).toMatchObject({ status: 422, body: { operation: 2, definite: true } })
    expect(await call('GET', '/kv/batch-counter')).toMatchObject({ status: 200, text: '42' })
  })

  test('rejects malformed batches', async () => {
    const valid = { type: 'put', key: 'never', value: 'v' }
    const operations = [
      null,
      { ...valid, type: 'constructor' },
      { ...valid, key: '' },
      { ...valid, key: '\ud800' },
      { ...valid, key: 'coterie.once/{job}' },
      { ...valid, value: 1 },
      { ...valid, value: '!', valueEncoding: 'base64' },
      { ...valid, valueEncoding: 'json' },
      { ...valid, sublevel: {} },
      { ...valid, ifVersion: null },
      { ...valid, ttlMs: 0 },
      { type: 'check', key: 'k' }
    ]
    const bodies = ['', '{', Buffer.from([0xff]), [valid], { operations: [valid], atomic: false }]
    for (const body of [...bodies, ...operations.map(operation => ({ operations: [valid, operation] }))])
      expect(await post(body), JSON.stringify(body)).toMatchObject({ status: 400, body: { definite: true } })
    expect(await call('GET', '/kv/never')).toMatchObject({ status: 404 })
  })

  test('has the guards and limits of other writes', async () => {
    const batch = { operations: puts }
    const replies = [
      await post(batch, {}),
      await post(batch, { ...WRITE, 'if-match': '"1"' }),
      await post(batch, WRITE, '/batch?ttl=1s'),
      await post({ operations: new Array(WIRE_LIMITS.transactionStepsMax + 1).fill(0) }),
      await post(Buffer.alloc(WIRE_LIMITS.valueBytesMax + 1)),
      await call('POST', '/batch', { ...WRITE, origin: 'https://other.example' }, JSON.stringify(batch)),
      await call('GET', '/batch')
    ]
    expect(replies.map(({ status }) => status)).toEqual([403, 400, 400, 413, 413, 403, 405])
  })
})

describe('§7.8 upgrades', () => {
  test.each([
    ['h2c', { connection: 'Upgrade, HTTP2-Settings', upgrade: 'h2c', 'http2-settings': 'AAMAAABk' }],
    ['websocket', { connection: 'Upgrade', upgrade: 'websocket' }]
  ])('an offer of %s is ignored, and the body is read', async (name, offer) => {
    const value = name.repeat(50_000)
    expect(await call('PUT', '/kv/upgrade', { ...offer, ...WRITE }, value)).toMatchObject({ status: 204 })
    expect(await call('GET', '/kv/upgrade', offer)).toMatchObject({ status: 200, text: value })
  })

  test('the WebSocket path names the required upgrade and version', async () => {
    expect(await call('GET', '/transport')).toMatchObject({ status: 426, headers: { upgrade: 'websocket' } })
    const handshake = {
      connection: 'Upgrade',
      upgrade: 'websocket',
      'sec-websocket-key': Buffer.alloc(16).toString('base64'),
      'sec-websocket-version': '99'
    }
    expect(await call('GET', '/transport', handshake)).toMatchObject({
      status: 400,
      headers: { 'sec-websocket-version': '13' }
    })
  })
})

describe('§9 methods', () => {
  test.each([
    ['/kv/a', 'GET, HEAD, PUT, DELETE, OPTIONS'],
    ['/', 'GET, HEAD, OPTIONS'],
    ['/changes', 'GET, HEAD, OPTIONS'],
    ['/metrics', 'GET, HEAD, OPTIONS']
  ])('OPTIONS and 405 list the methods of %s', async (path, allow) => {
    expect(await call('OPTIONS', path)).toMatchObject({ status: 204, headers: { allow } })
    expect(await call('PATCH', path, WRITE)).toMatchObject({ status: 405, headers: { allow } })
  })

  test('OPTIONS * is answered', async () => {
    expect(await call('OPTIONS', '*')).toMatchObject({ status: 204 })
  })

  test.each(['/', '/status', '/changes', '/healthz'])('HEAD %s has no body', async path => {
    expect(await exchange(`HEAD ${path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n`)).toMatch(
      /^HTTP\/1.1 200 OK\r\n(.+\r\n)+\r\n$/
    )
  })

  test('a partial or encoded body does not replace the value', async () => {
    await put('whole', 'abcdef')
    expect(await call('PUT', '/kv/whole', { ...WRITE, 'content-range': 'bytes 0-1/6' }, 'xy')).toMatchObject({
      status: 400
    })
    expect(await call('PUT', '/kv/whole', { ...WRITE, 'transfer-encoding': 'gzip, chunked' }, 'xy')).toMatchObject({
      status: 501
    })
    expect(await call('GET', '/kv/whole')).toMatchObject({ text: 'abcdef' })
  })

  test.each([0, 1, 65_536, 300_001])('a chunked body of %i bytes is stored as it is', async length => {
    const value = '0123456789'.repeat(30_001).slice(0, length)
    expect(await call('PUT', '/kv/chunked', { ...WRITE, 'transfer-encoding': 'chunked' }, value)).toMatchObject({
      status: 204
    })
    expect((await call('GET', '/kv/chunked')).text === value).toBe(true)
  })
})

describe('§13 conditional requests', () => {
  // TAG stands for the current entity tag.
  const rows: [
    match: string | undefined,
    noneMatch: string | undefined,
    read: number,
    write: number,
    writeIfAbsent: number
  ][] = [
    ['TAG', undefined, 200, 204, 412],
    ['*', undefined, 200, 204, 412],
    ['"x,y", TAG', undefined, 200, 204, 412],
    ['"999999", TAG', undefined, 200, 204, 412],
    ['W/TAG', undefined, 412, 412, 412],
    ['"other"', undefined, 412, 412, 412],
    ['"0"', undefined, 412, 412, 412],
    [undefined, '*', 304, 412, 204],
    [undefined, '"x", W/TAG', 304, 412, 204],
    [undefined, '"other"', 200, 204, 204],
    ['TAG', '"other"', 200, 204, 412],
    ['TAG', 'TAG', 304, 412, 412],
    ['"other"', 'TAG', 412, 412, 412]
  ]

  test.each(rows)('if-match: %s, if-none-match: %s', async (match, noneMatch, read, write, writeIfAbsent) => {
    const conditions = (tag: string): Record<string, string> => ({
      ...WRITE,
      ...(match === undefined ? {} : { 'if-match': match.replace('TAG', tag) }),
      ...(noneMatch === undefined ? {} : { 'if-none-match': noneMatch.replace('TAG', tag) })
    })
    let tag = await put('condition', 'old')
    for (const method of ['GET', 'HEAD'])
      expect(await call(method, '/kv/condition', conditions(tag))).toMatchObject({
        status: read,
        headers: { etag: tag }
      })
    expect(await call('PUT', '/kv/condition', conditions(tag), 'new')).toMatchObject({ status: write })
    expect(await call('GET', '/kv/condition')).toMatchObject({ text: write === 204 ? 'new' : 'old' })
    tag = await put('condition', 'old')
    expect(await call('DELETE', '/kv/condition', conditions(tag))).toMatchObject({ status: write })
    expect(await call('GET', '/kv/condition')).toMatchObject({ status: write === 204 ? 404 : 200 })
    await call('DELETE', '/kv/condition', WRITE)
    expect(await call('GET', '/kv/condition', conditions(tag))).toMatchObject({ status: 404 })
    expect(await call('DELETE', '/kv/condition', conditions(tag))).toMatchObject({ status: writeIfAbsent })
    expect(await call('PUT', '/kv/condition', conditions(tag), 'new')).toMatchObject({ status: writeIfAbsent })
  })

  test('conditions are atomic with their writes', async () => {
    const race = async (match: string): Promise<number[]> =>
      (
        await Promise.all(
          Array.from({ length: 8 }, () => call('PUT', '/kv/race', { ...WRITE, 'if-match': match }, 'x'))
        )
      )
        .map(({ status }) => status)
        .sort()
    expect(await race(`"999999", ${await put('race', 'x')}`)).toEqual([204, ...new Array<number>(7).fill(412)])
    expect(await race('*')).toEqual(new Array<number>(8).fill(204))
  })
})

describe('§14 ranges', () => {
  test.each([
    ['bytes=2-4', 206, '234', 'bytes 2-4/10'],
    ['bytes=7-', 206, '789', 'bytes 7-9/10'],
    ['bytes=-2', 206, '89', 'bytes 8-9/10'],
    ['BYTES=8-99999999999999999999', 206, '89', 'bytes 8-9/10'],
    ['bytes=-99', 206, '0123456789', 'bytes 0-9/10'],
    ['bytes=10-', 416, expect.any(String) as string, 'bytes */10'],
    ['bytes=-0', 416, expect.any(String) as string, 'bytes */10'],
    ['bytes=4-2', 200, '0123456789', undefined],
    ['bytes=0-1,4-5', 200, '0123456789', undefined],
    ['lines=0-1', 200, '0123456789', undefined]
  ])('%s', async (range, status, text, contentRange) => {
    await put('range', '0123456789')
    const reply = await call('GET', '/kv/range', { range })
    expect([reply.status, reply.text, reply.headers['content-range']]).toEqual([status, text, contentRange])
  })

  test('If-Range needs the current strong tag, and HEAD ignores ranges', async () => {
    const tag = await put('range', '0123456789')
    const statuses = await Promise.all(
      [tag, `W/${tag}`, '"999999"'].map(
        async given => (await call('GET', '/kv/range', { range: 'bytes=0-1', 'if-range': given })).status
      )
    )
    expect(statuses).toEqual([206, 200, 200])
    expect(await call('HEAD', '/kv/range', { range: 'bytes=0-1' })).toMatchObject({
      status: 200,
      headers: { 'accept-ranges': 'bytes', 'content-length': '10' }
    })
  })
})

describe('RFC 9112', () => {
  const head = (line: string, ...headers: string[]): string =>
    [`${line} HTTP/1.1`, 'host: localhost', ...headers, '', ''].join('\r\n')

  test('§3.2: a target may be in absolute form, and two Host headers are refused', async () => {
    await put('a/../b', 'dots')
    expect(await call('GET', `http://${node.address}/kv/a/../b`)).toMatchObject({ status: 200, text: 'dots' })
    expect(await exchange(head('GET /healthz', 'Host: other'))).toMatch(/^HTTP\/1.1 400 /)
  })

  test('§9.3.2: pipelined requests take effect in order', async () => {
    const pair = (value: number): string =>
      `${head('PUT /kv/piped', 'coterie-write: 1', 'content-length: 3')}<${value}>${head('GET /kv/piped')}`
    const text = await exchange([1, 2, 3].map(pair).join('') + head('GET /healthz', 'connection: close'))
    expect(text.match(/<\d>/g)).toEqual(['<1>', '<2>', '<3>'])
  })

  test('§9.3.2: an unbounded pipeline is closed, which frees its share', async () => {
    await exchange(head('GET /changes') + head('GET /status').repeat(PIPELINED_MAX + 1))
    await expect
      .poll(async () =>
        (await exchange(head('GET /healthz').repeat(9) + head('GET /healthz', 'connection: close'))).match(/200 OK/g)
      )
      .toHaveLength(10)
  })

  test.each([
    ['announced', {}],
    ['chunked', { 'transfer-encoding': 'chunked' }]
  ])('§9.6: a client that is still sending gets its 413: %s', async (_name, headers) => {
    const length = 2 * WIRE_LIMITS.valueBytesMax
    const isChunked = 'transfer-encoding' in headers
    const body = isChunked ? `${length.toString(16)}\r\n${'x'.repeat(length)}\r\n0\r\n\r\n` : 'x'.repeat(length)
    const start = head(
      'PUT /kv/large',
      'coterie-write: 1',
      isChunked ? 'transfer-encoding: chunked' : `content-length: ${length}`
    )
    expect((await exchange(start + body + head('GET /kv/large', 'connection: close'))).match(/HTTP\/1.1 \d+/g)).toEqual(
      ['HTTP/1.1 413', 'HTTP/1.1 404']
    )
  })
})

describe('CORS', () => {
  test('an allowed origin may read every response, errors included, and the entity tag', async () => {
    await put('cors', 'x')
    for (const path of ['/kv/cors', '/kv/none', '/status', '/changes?since=bad']) {
      expect((await call('GET', path, { origin: ORIGIN })).headers, path).toMatchObject({
        'access-control-allow-origin': ORIGIN,
        vary: 'origin',
        'access-control-expose-headers': expect.stringContaining('etag') as string
      })
    }
    expect((await call('GET', '/')).headers).toMatchObject({ vary: 'origin' })
  })

  test('a preflight is granted to allowed origins only', async () => {
    const preflight = {
      'access-control-request-method': 'PUT',
      'access-control-request-headers': 'coterie-write,if-match'
    }
    expect(await call('OPTIONS', '/kv/cors', { ...preflight, origin: ORIGIN })).toMatchObject({
      status: 204,
      headers: {
        'access-control-allow-origin': ORIGIN,
        'access-control-allow-methods': expect.stringContaining('PUT') as string,
        'access-control-allow-headers': 'coterie-write,if-match'
      }
    })
    const refused = await call('OPTIONS', '/kv/cors', { ...preflight, origin: 'https://other.example' })
    expect([refused.status, refused.headers['access-control-allow-origin']]).toEqual([403, undefined])
  })
})

describe('behind a proxy', () => {
  test('a program may use any host name, and a browser only known ones', async () => {
    expect(
      await call('GET', '/metrics', { host: 'coterie.default.svc:7000', 'user-agent': 'Prometheus/2.42.0' })
    ).toMatchObject({ status: 200 })
    expect(await call('GET', '/status', { host: 'app.example', 'accept-language': 'en' })).toMatchObject({
      status: 200
    })
    expect(await call('GET', '/status', { host: 'rebound.example', 'user-agent': 'Mozilla/5.0' })).toMatchObject({
      status: 403
    })
  })

  test('a page served through the proxy may write if Sec-Fetch-Site says same-origin', async () => {
    const headers = { ...WRITE, origin: 'https://proxy.example' }
    expect(await call('PUT', '/kv/proxied', { ...headers, 'sec-fetch-site': 'same-origin' }, 'x')).toMatchObject({
      status: 204
    })
    expect(await call('PUT', '/kv/proxied', { ...headers, 'sec-fetch-site': 'same-site' }, 'x')).toMatchObject({
      status: 403
    })
    expect(await call('PUT', '/kv/proxied', headers, 'x')).toMatchObject({ status: 403 })
  })
})

describe('real clients', () => {
  const [CURL, JAVA, PROMTOOL] = [
    findProgram('curl'),
    // Without a JDK, macOS has a `javac` that only says so.
    spawnSync('javac', ['-version']).status === 0 ? findProgram('java') : undefined,
    findProgram('promtool')
  ]
  const run = async (program: string, ...args: string[]): Promise<string> =>
    (await promisify(execFile)(program, args)).stdout

  test.skipIf(CURL === undefined)('curl offers HTTP/2, and resumes a download', async () => {
    const curl = (...args: string[]): Promise<string> =>
      run(CURL!, '-q', '-sSf', '--noproxy', '*', '--http2', ...args, `http://${node.address}/kv/curl`)
    await curl('-X', 'PUT', '-H', 'coterie-write: 1', '--data', '0123456789')
    expect([await curl(), await curl('--continue-at', '6')]).toEqual(['0123456789', '6789'])
  })

  test.runIf(JAVA !== undefined)("Java's HttpClient writes and reads with its defaults", async () => {
    const source = join(directory, 'Main.java')
    await writeFile(
      source,
      `
      import java.net.URI;
      import java.net.http.*;
      public class Main {
        public static void main(String[] args) throws Exception {
          var client = HttpClient.newHttpClient();
          var key = HttpRequest.newBuilder(URI.create(args[0])).header("coterie-write", "1");
          for (var request : new HttpRequest[] {
            key.copy().PUT(HttpRequest.BodyPublishers.ofString("value")).build(),
            key.copy().PUT(HttpRequest.BodyPublishers.ofByteArray(new byte[20_000_000])).build(),
            key.copy().GET().build()
          }) {
            var response = client.send(request, HttpResponse.BodyHandlers.ofString());
            System.out.print(response.statusCode() == 200 ? response.body() : response.statusCode() + " ");
          }
        }
      }`
    )
    expect(await run(JAVA!, '-XX:TieredStopAtLevel=1', source, `http://${node.address}/kv/java`)).toBe('204 413 value')
  })

  test('only counters are declared with a name that ends in _total, and the gauges with such names remain', async () => {
    const { text } = await call('GET', '/metrics')
    expect(text).not.toMatch(/^# TYPE \w+_total (?!counter)/m)
    for (const name of ['handles', 'requests', 'resources'])
      expect(text).toMatch(new RegExp(`^nodejs_active_${name}_total \\d+$`, 'm'))
  })

  test.skipIf(PROMTOOL === undefined)('promtool accepts the metrics', async () => {
    const { status, stderr } = spawnSync(PROMTOOL!, ['check', 'metrics'], {
      input: (await call('GET', '/metrics')).text,
      encoding: 'utf8'
    })
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' })
  })
})
