/** Tests the routes and the metrics of declared indexes, on a real node with a secret. */
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { indexOf, listIndexVersions } from '../../../../store/client/index-versions.ts'
import { IndexHandle } from '../../../../store/client/indexes/handle.ts'
import { type Client, connect } from '../../../../store/index.ts'
import { NodeIndexes } from '../../../../store/server/indexes/node-indexes.ts'
import { SecuredCluster } from '../server/access/cluster.ts'

const ISSUES = { prefix: 'issue/{*}/', fields: { status: 'string', size: 'number' } }
const WRITE = { 'coterie-write': '1' }

const cluster = new SecuredCluster()
let admin: string
let db: Client

interface Sending {
  readonly token?: string
  readonly headers?: Record<string, string>
  readonly signal?: AbortSignal
}

function send(request: string, body?: object, { token = admin, headers, signal }: Sending = {}): Promise<Response> {
  const [method, path] = request.split(' ') as [string, string]
  return fetch(`http://${cluster.addresses[0]!}${path}`, {
    method,
    headers: { authorization: `Bearer ${token}`, ...headers },
    body: body === undefined ? null : JSON.stringify(body),
    signal: signal ?? null
  })
}

const json = async (...args: Parameters<typeof send>): Promise<Record<string, unknown>> =>
  (await (await send(...args)).json()) as Record<string, unknown>

async function statusOf(...args: Parameters<typeof send>): Promise<number> {
  const response = await send(...args)
  await response.arrayBuffer()
  return response.status
}

beforeAll(async () => {
  await cluster.form(1)
  admin = cluster.token('admin', { admin: true })
  db = await connect(cluster.addresses, { token: admin })
  await db.put('issue/{acme}/1', '{"status":"open","size":8,"id":9007199254740993}')
  await db.put('issue/{acme}/2', '{"status":"open","size":5}')
  await db.put('issue/{zeta}/1', '{"status":"done","size":"2"}')
  expect(await statusOf('PUT /index/issues', ISSUES, { headers: WRITE })).toBe(200)
})

afterAll(async () => {
  await db.close()
  await cluster.close()
})

test('find pages through the values as they are stored', async () => {
  const query = { tag: 'acme', where: { 'size >=': 5 }, orderBy: '-size', limit: 1 }
  const text = await (await send('POST /index/issues/find', query)).text()
  expect(text).toContain('{"key":"issue/{acme}/1","value":{"status":"open","size":8,"id":9007199254740993}}')
  const { cursor } = JSON.parse(text) as { cursor: string }
  expect(await json('POST /index/issues/find', { ...query, after: cursor })).toEqual({
    entries: [{ key: 'issue/{acme}/2', value: { status: 'open', size: 5 } }],
    examined: expect.any(Number)
  })
})

test('count, aggregate and GET', async () => {
  expect(await json('POST /index/issues/count', { allTags: true, where: { size: null } })).toEqual({ count: 1 })
  expect(await json('POST /index/issues/aggregate', { tag: 'acme', groupBy: ['status'], sum: 'size' })).toEqual({
    groups: [{ group: { status: 'open' }, count: 2, sum: { size: 13 } }]
  })
  expect(await json('GET /index/issues')).toMatchObject({
    name: 'issues',
    declaration: ISSUES,
    keys: 3,
    invalid: 1,
    examples: [{ key: 'issue/{zeta}/1' }]
  })
})

test('a page of large values ends early, with a cursor', async () => {
  for (const key of ['a', 'b', 'c']) await db.put(`large/${key}`, JSON.stringify({ text: 'x'.repeat(600_000) }))
  await db.createIndex('large', { prefix: 'large/' })
  const first = await json('POST /index/large/find', { limit: 10 })
  const second = await json('POST /index/large/find', { limit: 10, after: first.cursor })
  expect([first, second].map(({ entries }) => (entries as unknown[]).length)).toEqual([2, 1])
  await db.dropIndex('large')
})

test.each([
  ['POST /index/issues/find', { tag: 'acme' }, 400],
  ['POST /index/issues/count', {}, 400],
  ['POST /index/issues/count', { tag: 7 }, 400],
  ['POST /index/issues/count', { tag: 'acme', limit: 1 }, 400],
  ['POST /index/issues/count', { tag: 'acme', signal: null }, 400],
  ['POST /index/issues/count', { tag: 'acme', where: { size: { $gt: 1 } } }, 400],
  ['POST /index/issues/count?tag=acme', { allTags: true }, 400],
  ['POST /index/issues/list', {}, 404],
  ['POST /index/absent/count', {}, 404],
  ['POST /index/issues', {}, 405],
  ['GET /index/issues/find', undefined, 405],
  ['GET /index/', undefined, 400],
  ['PUT /index/other', { prefix: 7 }, 400],
  ['PUT /index/other', { prefix: 'issue/', fields: { status: 'number' } }, 422],
  ['DELETE /index/issues?fingerprint=', undefined, 400],
  ['DELETE /index/issues?version=1', undefined, 400]
])('%s with %j has the status %i', async (request, body, status) => {
  expect(await statusOf(request, body, { headers: WRITE })).toBe(status)
})

test('changes need the write header, and pages of other sites cannot query', async () => {
  expect(await json('PUT /index/other', ISSUES)).toMatchObject({ code: 'WRITE_HEADER_MISSING' })
  expect(await json('DELETE /index/issues')).toMatchObject({ code: 'WRITE_HEADER_MISSING' })
  for (const origin of ['https://other.example', 'null'])
    expect(await statusOf('POST /index/issues/count', { allTags: true }, { headers: { origin } })).toBe(403)
})

test('a token needs what it needs in a client', async () => {
  const statuses = async (permissions: Parameters<SecuredCluster['token']>[1]): Promise<number[]> => {
    const sending = { token: cluster.token('app', permissions), headers: WRITE }
    return [
      await statusOf('POST /index/issues/count', { tag: 'acme' }, sending),
      await statusOf('POST /index/issues/find', { tag: 'zeta', limit: 1 }, sending),
      await statusOf('POST /index/issues/aggregate', { allTags: true }, sending),
      await statusOf('GET /index/issues', undefined, sending),
      await statusOf('PUT /index/issues', ISSUES, sending),
      await statusOf('PUT /index/mine', ISSUES, sending),
      await statusOf('DELETE /index/mine', undefined, sending)
    ]
  }
  expect(await statuses({ read: ['issue/{acme}/'] })).toEqual([200, 403, 403, 403, 200, 403, 403])
  expect(await statuses({ read: ['issue/'] })).toEqual([200, 200, 200, 200, 200, 403, 403])
  expect(await statuses({ read: ['issue/'], index: ['mine'] })).toEqual([200, 200, 200, 200, 200, 200, 204])
  expect(await statuses({ read: ['other/'], index: ['mine'] })).toEqual([404, 404, 404, 404, 403, 403, 204])
  expect(await statuses({ monitor: true, run: ['*'] })).toEqual([403, 403, 403, 403, 403, 403, 403])
})

test('a tenant that forgets its tag is told so, and not that it lacks a permission', async () => {
  const token = cluster.token('app', { read: ['issue/{acme}/'] })
  expect(await statusOf('POST /index/issues/count', {}, { token })).toBe(400)
})

test("a query is reported under its caller's token, which only a node can name", async () => {
  const queries = vi.spyOn(NodeIndexes.prototype, 'query')
  onTestFinished(() => queries.mockRestore())
  const reportedTokens = (): Set<unknown> => new Set(queries.mock.calls.splice(0).map(([, caller]) => caller.token))
  const token = cluster.token('acme-app', { read: ['issue/{acme}/'] })
  expect(await json('POST /index/issues/count', { tag: 'acme' }, { token })).toEqual({ count: 2 })
  expect(reportedTokens()).toEqual(new Set(['acme-app']))

  const [version] = await listIndexVersions(db)
  expect(await indexOf(db, version!, 'acme-app').count({ tag: 'acme' })).toBe(2)
  expect(reportedTokens()).toEqual(new Set(['admin']))
})

test('a caller that hangs up aborts its query', async () => {
  const started = Promise.withResolvers<AbortSignal>()
  const count = vi.spyOn(IndexHandle.prototype, 'count').mockImplementation(async options => {
    const signal = options!.signal as AbortSignal
    started.resolve(signal)
    return await new Promise(resolve => signal.addEventListener('abort', () => resolve(0)))
  })
  onTestFinished(() => count.mockRestore())
  const caller = new AbortController()
  const response = send('POST /index/issues/count', { allTags: true }, { signal: caller.signal })
  const signal = await started.promise
  expect(signal.aborted).toBe(false)
  caller.abort()
  await expect(response).rejects.toThrow()
  await expect.poll(() => signal.aborted).toBe(true)
})

test('each version has its own metrics, and the counter of invalid keys does not fall with the gauge', async () => {
  const { fingerprint } = await json('PUT /index/issues', { ...ISSUES, by: [['size']] }, { headers: WRITE })
  const values = async (name: string): Promise<number[]> => {
    const lines = (await (await send('GET /metrics')).text()).split('\n')
    return lines
      .filter(line => line.startsWith(`${name}{index="issues",fingerprint=`))
      .map(line => Number(line.split(' ')[1]))
  }
  expect(await values('coterie_index_invalid_keys')).toEqual([1, 1])
  await db.put('issue/{zeta}/1', '{"status":"done","size":2}')
  await expect.poll(() => values('coterie_index_invalid_keys')).toEqual([0, 0])
  expect(await values('coterie_index_rejected_keys_total')).toEqual([1, 1])

  expect(
    await statusOf(`DELETE /index/issues?fingerprint=${fingerprint as string}`, undefined, { headers: WRITE })
  ).toBe(204)
  await expect.poll(() => values('coterie_index_running_queries')).toEqual([0])
  expect((await values('coterie_index_query_seconds_total'))[0]).toBeGreaterThan(0)
})
