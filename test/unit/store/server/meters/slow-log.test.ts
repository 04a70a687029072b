/** Which slow requests a node keeps and logs, and which of their keys a caller sees. */
import { describe, expect, test, vi } from 'vitest'
import { silentLog } from '../../../../../membership/index.ts'
import { type ListedRequest, listedRequest, reportSlowRequests } from '../../../../../store/health/slow-report.ts'
import { slowNotes } from '../../../../../store/health/slow-words.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import { KEPT_PER_CAUSE, type SlowRequest } from '../../../../../store/protocol/slow-requests.ts'
import { listedPrefix } from '../../../../../store/protocol/records/internal-keys.ts'
import { shardPrefix } from '../../../../../store/protocol/queue/queue-records.ts'
import { grantsOf } from '../../../../../store/server/access/grants.ts'
import { visibleSlowRequest } from '../../../../../store/server/access/slow-view.ts'
import { SlowLog } from '../../../../../store/server/meters/slow-log.ts'

const slow = (fields: Partial<SlowRequest>): SlowRequest =>
  Object.assign({ agoMs: 0, ms: 200, kind: 'write', waitedFor: 'disk' }, fields)

function createLog(): { log: SlowLog; info: ReturnType<typeof vi.fn> } {
  const info = vi.fn()
  return { log: new SlowLog({ clock: { now: () => 0 }, log: { ...silentLog, info } }), info }
}

test('a flood of one cause is kept and logged within limits, and hides no other cause', () => {
  const { log, info } = createLog()
  for (let count = 0; count < 5000; count++) log.add(0, slow({ ms: 1000 + ((count * 7) % 5000) }))
  log.add(0, slow({ ms: 100, waitedFor: 'lock' }))
  const slowest = Array.from({ length: KEPT_PER_CAUSE }, (_, index) => 5999 - index)
  expect(log.list(0).map(({ ms }) => ms)).toEqual([...slowest, 100])
  expect(info).toHaveBeenCalledTimes(11)
  expect(info).toHaveBeenLastCalledWith(expect.objectContaining({ waitedFor: 'lock' }), 'a request was slow')
})

test('an old incident does not hide a new one', () => {
  const { log } = createLog()
  for (let count = 0; count < KEPT_PER_CAUSE; count++) log.add(0, slow({ ms: 3000 }))
  log.add(300_000, slow({ ms: 150 }))
  expect(log.list(301_000)).toContainEqual(slow({ ms: 150, agoMs: 1000 }))
})

test('a kept key does not keep the message that it was part of', () => {
  const { log } = createLog()
  log.add(0, slow({ key: Buffer.alloc(2 ** 20).subarray(0, 10) }))
  expect(log.list(0)[0]!.key!.buffer.byteLength).toBe(10)
})

test('a line has the advice for a query, but neither its tag nor a key', () => {
  const { log, info } = createLog()
  const ada = Buffer.from('ada')
  log.add(0, slow({ waitedFor: 'index', index: 'issues', by: ['status'], tag: ada, key: ada }))
  expect(JSON.parse(JSON.stringify(info.mock.lastCall![0]))).toEqual({
    kind: 'write',
    index: 'issues',
    ms: 200,
    waitedFor: 'index',
    next: `add ["status"] to the declaration's by`
  })
})

describe('a caller who may write the prefixes a, {b} and coterie. sees', () => {
  const grants = grantsOf({ kind: 'token', name: 'some', permissions: { write: ['a', '{b}', 'coterie.'] } } as never)
  test.each([
    ['key', 'a/1', { key: 'a/1' }],
    ['key', 'b/1', {}],
    ['tag', 'b', { tag: 'b' }],
    ['tag', 'a', {}],
    ['key', 'coterie.lock/{a/1}', { key: 'coterie.lock/{a/1}' }],
    ['key', 'coterie.lock/{b/1}', {}],
    ['key', shardPrefix('a/mail', 1), { queue: 'a/mail' }],
    ['key', shardPrefix('b/mail', 1), {}],
    ['key', listedPrefix('e', 'ephemeral/s/17/state'), {}]
  ])('of the %s %j: %j', (field, text, shown) => {
    const request = { node: 'n', ...slow({}) }
    const visible = visibleSlowRequest(grants, { ...request, [field]: Buffer.from(text) })
    expect(listedRequest(visible)).toEqual({ ...request, ...shown })
  })
})

test('a report advises a by once, and only if the query itself was slow', () => {
  const query = (waitedFor: string, by: string[]): ListedRequest =>
    listedRequest({ node: 'n', ...slow({ waitedFor, index: 'issues', by }) })
  const requests = [query('index', ['status']), query('index', ['status']), query('followers', ['owner'])]
  expect(slowNotes({ requests, unreachable: [], olderNodes: [] })).toEqual([
    `Add ["status"] to the by of the index 'issues'.`
  ])
})

test('a report names the nodes that are silent, that respond with nonsense, or that run 0.8.0', async () => {
  const responses: Record<string, unknown> = {
    current: { slowRequests: [slow({ waitedFor: 'a cause of a later release' })] },
    older: { address: 'older', epoch: 3 },
    broken: { slowRequests: [{}] }
  }
  const report = await reportSlowRequests(['current', 'older', 'broken', 'silent'], async node => {
    if (node in responses) return responses[node]
    throw new StoreError('STORE_DEADLINE_EXCEEDED', 'no response')
  })
  expect(report.requests).toMatchObject([{ node: 'current' }])
  expect(slowNotes({ ...report, requests: [] })).toEqual([
    'No response from broken and silent.',
    'The older release on older keeps no slow requests.'
  ])
})
