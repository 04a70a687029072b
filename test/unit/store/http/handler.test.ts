/** Tests the HTTP routes of a real node, with requests as programs and browsers send them. */
import { type IncomingMessage, request as send } from 'node:http'
import { type AddressInfo, createServer, connect as dial, type Socket } from 'node:net'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { silentLog } from '../../../../membership/environment/system.ts'
import { readiness } from '../../../../store/http/reports/health.ts'
import type { Overview } from '../../../../store/http/reports/overview.ts'
import { createNode, type CoterieNode, startNode } from '../../../../store/launch/start.ts'
import { WIRE_LIMITS } from '../../../../store/protocol/client-messages.ts'
import { freePort } from '../../../real-io.ts'

/** The client's connect timeout. */
const CONNECT_MS = 10_000

let directory: string
let node: CoterieNode
let port: number

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'coterie-http-'))
  node = await startNode(
    { directory, listen: '127.0.0.1:0', found: true, expect: 1, partitions: 8 },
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
  readonly headers: IncomingMessage['headers']
  readonly body: Buffer
}

function call(
  method: string,
  path: string,
  headers: Record<string, string> = {},
  body?: string | Buffer,
  at = port
): Promise<Reply> {
  return new Promise((resolve, reject) => {
    const request = send({ port: at, method, path, headers }, async response => {
      const chunks: Buffer[] = []
      for await (const chunk of response as AsyncIterable<Buffer>) chunks.push(chunk)
      resolve({ status: response.statusCode!, headers: response.headers, body: Buffer.concat(chunks) })
    })
    request.on('error', reject)
    request.end(body)
  })
}

const write = { 'coterie-write': '1' }
const errorOf = ({ status, body }: Reply): unknown => ({ status, ...(JSON.parse(body.toString()) as object) })

describe('probes and reports', () => {
  test('a running node reports that it is alive and ready', async () => {
    expect(await call('GET', '/healthz')).toMatchObject({ status: 200 })
    const ready = await call('GET', '/readyz')
    expect(ready.status).toBe(200)
    expect(ready.body.toString()).toBe('The node is ready. The cluster has 1 node.\n')
  })

  test('/status reports the cluster and each member', async () => {
    const { status, body } = await call('GET', '/status')
    expect(status).toBe(200)
    expect(JSON.parse(body.toString())).toMatchObject({
      ok: true,
      health: { nodes: { present: 1, total: 1 } },
      nodes: [{ node: node.address, state: 'ready' }]
    })
  })

  test('metrics have help, type and values', async () => {
    const { status, headers, body } = await call('GET', '/metrics')
    expect(status).toBe(200)
    expect(headers['content-type']).toMatch(/^text\/plain; version=0\.0\.4/)
    const text = body.toString()
    expect(text).toMatch(/^# HELP coterie_partitions .+\n# TYPE coterie_partitions gauge\n/m)
    expect(text).toMatch(/^coterie_partitions\{state="leading"\} 8$/m)
    expect(text).toMatch(/^coterie_operation_duration_seconds_bucket\{kind="write",le="\+Inf"\} \d+$/m)
    expect(text).toMatch(/^nodejs_eventloop_lag_seconds /m)
    expect(text).toMatch(/^coterie_membership_members 1$/m)
    // The node has synced at least once, and this request counts as a connection.
    const valueOf = (sample: string): number => Number(new RegExp(`^${sample} (\\S+)$`, 'm').exec(text)?.[1])
    expect(valueOf('coterie_disk_write_duration_seconds_count\\{synced="true"\\}')).toBeGreaterThan(0)
    expect(valueOf('coterie_disk_write_duration_seconds_sum\\{synced="true"\\}')).toBeGreaterThan(0)
    expect(valueOf('coterie_connections_open')).toBeGreaterThan(0)
    expect(valueOf('coterie_connections_limit')).toBeGreaterThan(valueOf('coterie_connections_open'))
    expect(valueOf('coterie_transport_messages_total\\{direction="received"\\}')).toBeGreaterThan(0)
  })

  test('a node that cannot reach a majority of the voters is not ready', () => {
    expect(['member', 'isolated'].map(membership => readiness({ ...node.status(), membership }).ok)).toEqual([
      true,
      false
    ])
  })

  test('a new node that is waiting for replicas is not ready, and /metrics, /status and /overview agree', async () => {
    // The rate limit lets the first node send one replica and then stalls it for longer than the test runs.
    const replication = { transferBytesPerSecondMax: 1, transfersMax: 1 }
    const first = await startNode(
      { directory: join(directory, 'first'), found: true, partitions: 4, replicas: 2, replication },
      { log: silentLog }
    )
    const at = (to: CoterieNode, path: string, body?: string): Promise<Reply> =>
      call(body === undefined ? 'GET' : 'PUT', path, write, body, Number(to.address.split(':')[1]))
    for (let key = 0; key < 16; key++)
      expect((await at(first, `/kv/${key}`, 'x'.repeat(10_000))).status).toBeLessThan(300)
    const second = await startNode({ directory: join(directory, 'second'), seeds: [first.address] }, { log: silentLog })
    try {
      expect([(await at(first, '/readyz')).status, (await at(second, '/readyz')).status]).toEqual([200, 503])
      expect(String((await at(second, '/metrics')).body)).toMatch(
        /^coterie_ready 0$[^]*^coterie_partitions\{state="awaited"\} [1-4]$/m
      )
      expect(String((await at(first, '/metrics')).body)).toMatch(
        /^coterie_ready 1$[^]*^coterie_partitions\{state="under_replicated"\} [1-4]$/m
      )
      const health = {
        state: 'degraded',
        findings: expect.arrayContaining([expect.objectContaining({ kind: 'under-replicated' })]) as unknown
      }
      for (const path of ['/status', '/overview'])
        expect(JSON.parse(String((await at(second, path)).body)), path).toMatchObject({ health })
      // The headline and the dashboard count the same partitions, whether they are still moving or have stalled.
      const overview = JSON.parse(String((await at(first, '/overview')).body)) as Overview
      const inHeadline = (kind: string): number =>
        Number(
          /^(\d+) partition/.exec(overview.health.findings.find(found => found.kind === kind)?.message ?? '')?.[1] ?? 0
        )
      expect([inHeadline('moving'), inHeadline('standstill')]).toEqual([
        overview.moving.length,
        overview.stalled.length
      ])
      expect(Object.keys(overview.targets).length).toBeGreaterThan(0)
      expect(overview.underReplicated).toHaveLength(overview.health.partitions.underReplicated)
    } finally {
      await Promise.all([first.close(), second.close()])
    }
  })

  test('every metric has help text', async () => {
    const text = (await call('GET', '/metrics')).body.toString()
    const typed = [...text.matchAll(/^# TYPE (\S+) /gm)].map(([, name]) => name!)
    const helped = [...text.matchAll(/^# HELP (\S+) \S/gm)].map(([, name]) => name!)
    expect(helped.filter(name => !/^nodejs_active_\w+_total$/.test(name))).toEqual(typed)
  })

  test('unknown paths and methods are rejected with the valid alternatives', async () => {
    expect(errorOf(await call('GET', '/nothing'))).toMatchObject({
      status: 404,
      code: 'NOT_FOUND',
      message: expect.stringContaining('/readyz') as string
    })
    for (const path of ['/', '/status'])
      expect(errorOf(await call('POST', path))).toMatchObject({ status: 405, code: 'METHOD_NOT_ALLOWED' })
    expect(errorOf(await call('GET', '/__proto__'))).toMatchObject({ status: 404 })
    const proxied = await new Promise<IncomingMessage>((resolve, reject) => {
      send({ port, method: 'CONNECT', path: 'example.test:443' })
        .on('connect', (response, socket) => {
          socket.destroy()
          resolve(response)
        })
        .on('error', reject)
        .end()
    })
    expect(proxied.statusCode).toBe(405)
  })
})

describe('keys', () => {
  test('are written, read and deleted, with versions as entity tags', async () => {
    const put = await call('PUT', '/kv/users/42', write, 'Ada')
    expect(put.status).toBe(204)
    const got = await call('GET', '/kv/users/42')
    expect(got).toMatchObject({ status: 200, body: Buffer.from('Ada') })
    expect(got.headers).toMatchObject({
      etag: put.headers.etag,
      'content-type': 'application/octet-stream',
      'x-content-type-options': 'nosniff'
    })
    expect(await call('GET', '/kv/users/42', { 'if-none-match': got.headers.etag! })).toMatchObject({ status: 304 })
    expect(await call('GET', '/kv/users/42', { 'if-none-match': `"0", W/${got.headers.etag!}` })).toMatchObject({
      status: 304
    })
    expect(await call('GET', '/kv/users/42', { 'if-none-match': '"0", "other"' })).toMatchObject({ status: 200 })
    const head = await call('HEAD', '/kv/users/42')
    expect(head).toMatchObject({ status: 200, body: Buffer.alloc(0) })
    expect(head.headers['content-length']).toBe('3')
    expect(await call('DELETE', '/kv/users/42', write)).toMatchObject({ status: 204 })
    expect(errorOf(await call('GET', '/kv/users/42'))).toMatchObject({ status: 404, code: 'NOT_FOUND' })
  })

  test('may be any bytes', async () => {
    const value = Buffer.from([0, 255, 10, 13])
    expect(await call('PUT', '/kv/%00%ff%2f%25', write, value)).toMatchObject({ status: 204 })
    expect(await call('GET', '/kv/%00%FF/%25')).toMatchObject({ status: 200, body: value })
    expect(errorOf(await call('GET', '/kv/%zz'))).toMatchObject({ status: 400, code: 'STORE_INVALID_KEY' })
    expect(errorOf(await call('GET', '/kv/'))).toMatchObject({ status: 400, code: 'STORE_INVALID_KEY' })
  })

  test('are not truncated at a question mark, and misspelt parameters are rejected', async () => {
    const question = await call('PUT', '/kv/who?me', write, 'x')
    expect(errorOf(question)).toMatchObject({
      status: 400,
      code: 'STORE_INVALID_OPTIONS',
      message: expect.stringMatching(/'me'.*%3F/) as string
    })
    expect(await call('GET', '/kv/who')).toMatchObject({ status: 404 })
    expect(await call('PUT', '/kv/who%3Fme', write, 'x')).toMatchObject({ status: 204 })
    expect(errorOf(await call('PUT', '/kv/tea?TTL=5', write, 'x'))).toMatchObject({
      status: 400,
      message: expect.stringContaining("did you mean 'ttl'") as string
    })
    for (const path of ['/kv/tea?ttl=5&ttl=9', '/changes?Prefix=a', '/changes?prefix=a&b', '/forecast?Join=1']) {
      expect(errorOf(await call(path.startsWith('/kv') ? 'PUT' : 'GET', path, write)), path).toMatchObject({
        status: 400,
        code: 'STORE_INVALID_OPTIONS'
      })
    }
    expect(errorOf(await call('DELETE', '/kv/who%3Fme?ttl=30s', write))).toMatchObject({ status: 400 })
    expect(await call('GET', '/kv/who%3Fme')).toMatchObject({ status: 200 })
  })

  test('are written conditionally only if the condition holds', async () => {
    const first = await call('PUT', '/kv/a', { ...write, 'if-none-match': '*' }, '1')
    expect(first.status).toBe(204)
    const refused = await call('PUT', '/kv/a', { ...write, 'if-none-match': '*' }, '2')
    expect(errorOf(refused)).toMatchObject({ status: 412, code: 'CONDITION_FAILED', definite: true })
    expect(refused.headers.etag).toBe(first.headers.etag)
    const second = await call('PUT', '/kv/a', { ...write, 'if-match': first.headers.etag! }, '3')
    expect(second.status).toBe(204)
    expect(errorOf(await call('DELETE', '/kv/a', { ...write, 'if-match': first.headers.etag! }))).toMatchObject({
      status: 412
    })
    expect((await call('GET', '/kv/a')).body.toString()).toBe('3')
    expect(errorOf(await call('PUT', '/kv/a', { ...write, 'if-match': '7' }, '4'))).toMatchObject({
      status: 400,
      code: 'STORE_INVALID_OPTIONS'
    })
  })

  test('can be written concurrently without a Node.js warning', async () => {
    const warnings: Error[] = []
    const warned = (warning: Error): void => {
      warnings.push(warning)
    }
    process.on('warning', warned)
    // All request bodies are in flight at the same time.
    const sockets = Array.from({ length: 20 }, () => dial(port, '127.0.0.1'))
    try {
      const head =
        'PUT /kv/many HTTP/1.1\r\nhost: localhost\r\ncoterie-write: 1\r\nexpect: 100-continue\r\ncontent-length: 1\r\n\r\n'
      const heard = (socket: Socket): Promise<Buffer> =>
        new Promise(resolve => {
          socket.once('data', resolve)
        })
      await Promise.all(
        sockets.map(async socket => {
          socket.write(head)
          await heard(socket)
        })
      )
      const answers = await Promise.all(
        sockets.map(async socket => {
          socket.write('x')
          return (await heard(socket)).toString().slice(0, 12)
        })
      )
      expect(answers).toEqual(sockets.map(() => 'HTTP/1.1 204'))
      expect(warnings).toEqual([])
    } finally {
      process.off('warning', warned)
      for (const socket of sockets) socket.destroy()
    }
  })

  test('expire after their TTL', async () => {
    expect(await call('PUT', '/kv/soon?ttl=50ms', write, 'x')).toMatchObject({ status: 204 })
    await expect.poll(async () => (await call('GET', '/kv/soon')).status).toBe(404)
    expect(errorOf(await call('PUT', '/kv/soon?ttl=later', write, 'x'))).toMatchObject({
      status: 400,
      code: 'STORE_INVALID_OPTIONS'
    })
  })

  test('cannot be changed without the coterie-write header', async () => {
    expect(errorOf(await call('PUT', '/kv/form', {}, 'x'))).toMatchObject({ status: 403, code: 'WRITE_HEADER_MISSING' })
    expect(errorOf(await call('DELETE', '/kv/form'))).toMatchObject({ status: 403 })
    expect(errorOf(await call('POST', '/kv/form', write, 'x'))).toMatchObject({ status: 405 })
    expect(await call('GET', '/kv/form')).toMatchObject({ status: 404 })
  })

  test('reject an oversized chunked value, and the node keeps serving', async () => {
    const large = Buffer.alloc(WIRE_LIMITS.valueBytesMax + 1)
    const refused = await call('PUT', '/kv/large', { ...write, 'transfer-encoding': 'chunked' }, large).catch(
      (error: NodeJS.ErrnoException) => error.code
    )
    if (typeof refused === 'object')
      expect(errorOf(refused)).toMatchObject({ status: 413, code: 'STORE_INVALID_VALUE' })
    else expect(['ECONNRESET', 'EPIPE']).toContain(refused)
    expect(await call('GET', '/kv/large')).toMatchObject({ status: 404 })
  })
})

test('streams changes as events, and resumes from Last-Event-ID without gaps', async () => {
  const read = async (path: string, headers: Record<string, string>, count: number, then?: () => Promise<unknown>) => {
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      send({ port, path, headers }, resolve).on('error', reject).end()
    })
    expect(response.headers['content-type']).toMatch(/^text\/event-stream/)
    let text = ''
    const done = then?.()
    for await (const chunk of response as AsyncIterable<Buffer>) {
      text += chunk.toString()
      if ((text.match(/^data: .*\n\n/gm) ?? []).length >= count) break
    }
    await done
    return {
      id: /^id: (.+)$/m.exec(text)![1]!,
      events: [...text.matchAll(/^data: (.+)$/gm)].map(([, data]) => JSON.parse(data!) as unknown)
    }
  }
  const first = await read('/changes?prefix=%7Bc%7D', {}, 1, () => call('PUT', '/kv/{c}1', write, 'one'))
  expect(first.events).toEqual([{ type: 'put', key: '{c}1', value: 'one', version: expect.any(Number) as number }])
  await call('DELETE', '/kv/{c}1', write)
  const second = await read('/changes?prefix=%7Bc%7D', { 'last-event-id': first.id }, 2)
  expect(second.events).toMatchObject([
    { type: 'put', key: '{c}1' },
    { type: 'del', key: '{c}1', reason: 'deleted' }
  ])
})

test('streams the changes of a binary prefix', async () => {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    send({ port, path: '/changes?since=&prefix=%ff+%2b' }, resolve).on('error', reject).end()
  })
  let text = ''
  response.setEncoding('utf8').on('data', (chunk: string) => {
    text += chunk
  })
  await call('PUT', '/kv/%ef%bf%bd%20%2b', write, 'not this')
  await call('PUT', '/kv/%ff%20%2b', write, 'this')
  await expect.poll(() => text).toMatch(/^data: /m)
  response.destroy()
  expect([...text.matchAll(/^data: (.+)$/gm)].map(([, data]) => JSON.parse(data!) as unknown)).toMatchObject([
    { keyEncoding: 'base64', value: 'this' }
  ])
  expect(errorOf(await call('GET', '/changes?prefix=%f'))).toMatchObject({ status: 400, code: 'STORE_INVALID_KEY' })
})

describe('other origins', () => {
  test('can neither read nor write', async () => {
    const foreign = { origin: 'https://elsewhere.example' }
    for (const path of ['/', '/kv/a', '/status', '/metrics', '/changes'])
      expect(await call('GET', path, foreign)).toMatchObject({ status: 403 })
    expect(await call('PUT', '/kv/a', { ...foreign, ...write }, 'x')).toMatchObject({ status: 403 })
    expect(await call('OPTIONS', '/kv/a', { ...foreign, 'access-control-request-method': 'PUT' })).toMatchObject({
      status: 403
    })
    expect(await call('GET', '/status', { host: 'rebound.example', 'accept-language': 'en' })).toMatchObject({
      status: 403
    })
  })

  test('cannot make a browser execute a stored value', async () => {
    await call('PUT', '/kv/page', write, '<script>alert(1)</script>')
    const { headers } = await call('GET', '/kv/page')
    expect(headers).toMatchObject({ 'content-type': 'application/octet-stream', 'x-content-type-options': 'nosniff' })
    expect(headers['content-security-policy']).toContain('sandbox')
  })
})

test('a joining node reports what it is waiting for, and closes promptly despite pending requests', async () => {
  const server = createServer()
  await new Promise<void>(resolve => {
    server.listen(0, '127.0.0.1', resolve)
  })
  const seeds = [`127.0.0.1:${(server.address() as AddressInfo).port}`]
  const joining = createNode({ directory: `${directory}-joining`, seeds, listen: '127.0.0.1:0' }, { log: silentLog })
  const started = joining.start().catch((error: unknown) => error)
  try {
    await expect.poll(() => Number(joining.address.split(':')[1])).toBeGreaterThan(0)
    const at = Number(joining.address.split(':')[1])
    const [status, overview] = await Promise.all(
      ['/status', '/overview'].map(
        async path => JSON.parse((await call('GET', path, {}, undefined, at)).body.toString()) as object
      )
    )
    const health = {
      state: 'waiting',
      summary: expect.stringContaining(`${joining.address} is not a member yet`) as string
    }
    expect(status).toMatchObject({ ok: true, health, nodes: [{ node: joining.address, state: 'joining' }] })
    expect(overview).toMatchObject({ health, nodes: [], leaders: [] })
    // These routes need a cluster, so they would wait until their deadline.
    const answers = Promise.allSettled(
      ['/forecast', '/changes', '/kv/a'].map(path => call('GET', path, {}, undefined, at))
    )
    await expect.poll(async () => (await call('GET', '/healthz', {}, undefined, at)).status).toBe(200)
    const begunAt = performance.now()
    await joining.close()
    expect(performance.now() - begunAt).toBeLessThan(CONNECT_MS / 2)
    for (const answer of await answers) if (answer.status === 'fulfilled') expect(answer.value.status).toBe(503)
    expect(await started).toBeInstanceOf(Error)
  } finally {
    server.close()
    await rm(`${directory}-joining`, { recursive: true, force: true })
  }
})

test('a node closes promptly and logs no error despite open streams, idle connections and a partial request', async () => {
  const faults: string[] = []
  const log = {
    ...silentLog,
    error: (_fields: object, message: string) => {
      faults.push(message)
    }
  }
  const directories = [`${directory}-closing`, `${directory}-unused`] as const
  const start = (directory: string): Promise<CoterieNode> =>
    startNode({ directory, found: true, expect: 1, partitions: 8, listen: '127.0.0.1:0' }, { log })
  // The second node has no connections. It is the baseline for how long closing takes on this machine.
  const [closing, unused] = await Promise.all([start(directories[0]), start(directories[1])])
  const requests = ['GET /changes', 'GET /healthz', 'PUT /kv/a'].map(
    line =>
      `${line} HTTP/1.1\r\nhost: localhost\r\ncoterie-write: 1\r\nexpect: 100-continue\r\n${line.startsWith('PUT') ? 'content-length: 9\r\n' : ''}\r\n`
  )
  const sockets = requests.map(text => {
    const socket = dial(Number(closing.address.split(':')[1]), '127.0.0.1')
    socket.on('error', () => {}).write(text)
    return socket
  })
  try {
    // Wait for each first response: the stream's headers, the health text, and 100 Continue.
    await Promise.all(
      sockets.map(
        socket =>
          new Promise(resolve => {
            socket.once('data', resolve)
          })
      )
    )
    const begunAt = performance.now()
    const closeMs = async (node: CoterieNode): Promise<number> => {
      await node.close()
      return performance.now() - begunAt
    }
    const [closedMs, usualMs] = await Promise.all([closeMs(closing), closeMs(unused)])
    // Responses in flight would get a one-second grace period.
    expect(closedMs - usualMs).toBeLessThan(900)
    expect(faults).toEqual([])
  } finally {
    for (const socket of sockets) socket.destroy()
    await Promise.all([closing.close(), unused.close()])
    for (const directory of directories) await rm(directory, { recursive: true })
  }
})

describe('HTTP is served', () => {
  test.each([
    ['nowhere', false],
    ['on a port of its own', true]
  ])('%s', async (_name, isElsewhere) => {
    const own = await freePort()
    const other = `${directory}-${String(isElsewhere)}`
    const http = isElsewhere ? `127.0.0.1:${own}` : false
    const second = await startNode(
      { directory: other, found: true, partitions: 8, clusterName: 'other', http },
      { log: silentLog }
    )
    try {
      expect(await call('GET', '/healthz', {}, undefined, Number(second.address.split(':')[1]))).toMatchObject({
        status: 404
      })
      if (isElsewhere) expect(await call('GET', '/readyz', {}, undefined, own)).toMatchObject({ status: 200 })
    } finally {
      await second.close()
      await rm(other, { recursive: true })
    }
    await expect(call('GET', '/healthz', {}, undefined, own)).rejects.toMatchObject({ code: 'ECONNREFUSED' })
  })

  test('nowhere after a failed start', async () => {
    const own = await freePort()
    const other = `${directory}-failed`
    await writeFile(other, 'no directory')
    await expect(
      startNode({ directory: other, found: true, http: `127.0.0.1:${own}` }, { log: silentLog })
    ).rejects.toThrow()
    await expect(call('GET', '/healthz', {}, undefined, own)).rejects.toMatchObject({ code: 'ECONNREFUSED' })
    await rm(other)
  })
})
