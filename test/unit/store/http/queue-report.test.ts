/** The counts of queues behind the metrics and the dashboard: their cost, their limits, and outages. */
import { setImmediate as settled } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { silentLog } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../../store/errors.ts'
import { QueueReporter } from '../../../../store/http/queue-report.ts'

const COUNTS = { waiting: 1, delayed: 2, running: 3, dead: 4, oldestAgeMs: 5 }
const UNAVAILABLE = new StoreError('PARTITION_UNAVAILABLE', 'no quorum')

function setUp(names: string[]) {
  let now = 0
  const counts = vi.fn((_name: string) => Promise.resolve(COUNTS))
  const queues = vi.fn(() => Promise.resolve(names))
  const client = { queues, queue: (name: string) => ({ counts: () => counts(name) }) }
  const connect = vi.fn(() => Promise.resolve(client as never))
  const reporter = new QueueReporter({ connect, clock: { now: () => now }, log: silentLog })
  /** Advances the clock, reads the report, and lets any count that this has started finish. */
  const readAfter = async (ms: number, level = 2) => {
    now += ms
    const report = reporter.latest(level)
    await settled()
    return report
  }
  return { connect, queues, counts, readAfter }
}

test('does not even connect below level 2', async () => {
  const { connect, readAfter } = setUp([])
  expect([await readAfter(0, 0), await readAfter(0, 1), connect.mock.calls]).toEqual([undefined, undefined, []])
})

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
