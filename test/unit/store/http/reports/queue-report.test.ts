/** The counts of queues behind the metrics and the dashboard: their cost, their limits, and outages. */
import { setImmediate as settled } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { silentLog } from '../../../../../membership/environment/index.ts'
import { StoreError } from '../../../../../store/base/errors.ts'
import { QueueCounter } from '../../../../../store/http/reports/queue-report.ts'
import { SharedQueueReport } from '../../../../../store/http/reports/queue-sharing.ts'

const COUNTS = { waiting: 1, delayed: 2, running: 3, dead: 4, oldestAgeMs: 5 }
const UNAVAILABLE = new StoreError('PARTITION_UNAVAILABLE', 'no quorum')

function setUp(names: string[]) {
  let now = 0
  const counts = vi.fn((_name: string) => Promise.resolve(COUNTS))
  const queues = vi.fn(() => Promise.resolve(names))
  const client = { queues, queue: (name: string) => ({ counts: () => counts(name) }) }
  const connect = vi.fn(() => Promise.resolve(client as never))
  const probe = vi.fn((_client: unknown, some: readonly string[]) => Promise.resolve(new Set(some)))
  const clock = { now: () => now, setTimer: vi.fn() }
  const reporter = new SharedQueueReport({
    counter: new QueueCounter({
      connect,
      probe,
      listSchedules: () => Promise.resolve(undefined),
      clock,
      log: silentLog
    }),
    members: () => [],
    ownAddress: () => 'own:1',
    ask: vi.fn(),
    clock,
    closing: new AbortController().signal,
    log: silentLog
  })
  /** Advances the clock, reads the report, and lets any count that this has started finish. */
  const readAfter = async (ms: number) => {
    now += ms
    const report = reporter.latest()
    await settled()
    return report
  }
  return { connect, probe, queues, counts, readAfter }
}

test('without queues, only lists the names, at most every 5 seconds', async () => {
  const { queues, counts, readAfter } = setUp([])
  await readAfter(0)
  expect(await readAfter(4999)).toEqual({ queues: [], omitted: 0 })
  expect(queues).toHaveBeenCalledTimes(1)
  await readAfter(1)
  expect([queues.mock.calls.length, counts.mock.calls.length]).toEqual([2, 0])
})

test('counts at most 100 queues, and then pauses for longer', async () => {
  const { counts, readAfter } = setUp(Array.from({ length: 130 }, (_, index) => `q${index}`))
  await readAfter(0)
  expect(await readAfter(14_999)).toMatchObject({ queues: { length: 100 }, omitted: 30 })
  expect(counts).toHaveBeenCalledTimes(100)
})

test('returns the previous report while a count hangs, starts no second one, and drops an old report', async () => {
  const { counts, readAfter } = setUp(['a'])
  await readAfter(0)
  counts.mockReturnValue(new Promise(() => {}))
  for (const ms of [5000, 5000]) expect((await readAfter(ms))?.queues).toEqual([{ name: 'a', counts: COUNTS }])
  expect(await readAfter(300_000)).toBeUndefined()
  expect(counts).toHaveBeenCalledTimes(2)
})

test('counts the other queues while one, and the list of names, are unavailable', async () => {
  const { queues, counts, readAfter } = setUp(['a', 'b'])
  await readAfter(0)
  queues.mockRejectedValue(UNAVAILABLE)
  counts.mockImplementation(name => (name === 'a' ? Promise.reject(UNAVAILABLE) : Promise.resolve(COUNTS)))
  await readAfter(5000)
  expect((await readAfter(0))?.queues).toEqual([{ name: 'a' }, { name: 'b', counts: COUNTS }])
})

test('tries again after it could not connect', async () => {
  const { connect, readAfter } = setUp(['a'])
  connect.mockRejectedValueOnce(UNAVAILABLE)
  expect([await readAfter(0), await readAfter(5000)]).toEqual([undefined, undefined])
  expect((await readAfter(0))?.queues).toHaveLength(1)
})

test.each([
  { queues: 101, isProbed: true, reports: 1 },
  { queues: 12_000, isProbed: true, reports: 3 },
  { queues: 160, isProbed: false, reports: 3 }
])('finds and keeps the only queue with jobs, until it is empty: %o', async ({ queues, isProbed, reports }) => {
  const names = Array.from({ length: queues }, (_, index) => `q${index}`)
  const { counts, probe, readAfter } = setUp(names)
  let busy = names.at(-1)
  const empty = { waiting: 0, delayed: 0, running: 0, dead: 0, oldestAgeMs: 0 }
  counts.mockImplementation(name => Promise.resolve(name === busy ? COUNTS : empty))
  probe.mockImplementation((_, some) => Promise.resolve(new Set(some.filter(name => isProbed && name === busy))))
  for (let report = 0; report < reports; report++) await readAfter(15_000)
  expect(counts.mock.calls.length).toBeLessThanOrEqual(120 * reports)
  probe.mockRejectedValue(UNAVAILABLE)
  for (let report = 0; report < 4; report++) {
    const shown = [...names.slice(0, 99).map(name => ({ name, counts: empty })), { name: busy, counts: COUNTS }]
    expect(await readAfter(15_000)).toEqual({ queues: shown, omitted: queues - 100 })
  }
  busy = undefined
  for (const ms of [15_000, 15_000]) await readAfter(ms)
  expect((await readAfter(0))?.queues.map(({ name }) => name)).toEqual(names.slice(0, 100))
})
