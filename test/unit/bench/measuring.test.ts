/** The arithmetic of the benchmarks: what counts as throughput, how runs are merged, and how keys are drawn. */
import { setTimeout as delay } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { Window } from '../../bench/compare/contender.ts'
import { timingRows } from '../../bench/compare/rows.ts'
import { KEY_BYTES, keyOf, zipfian } from '../../bench/large/records.ts'
import { medianRows, ratio } from '../../bench/samples.ts'
import { closedLoop, summarize } from '../../bench/store/closed-loop.ts'

const LOOP = { concurrency: 2, warmUpMs: 0, windowMs: 100, windows: 1 }

test('runs are merged into medians, but an error in any run is kept', () => {
  const runs: object[][] = [
    [{ name: 'A', rate: 9, errors: 0 }],
    [{ name: 'A', rate: 1, errors: 4, causes: 'TIMEOUT' }],
    [{ name: 'A', rate: 2, errors: 0 }]
  ]
  expect(medianRows(runs)).toEqual([{ name: 'A', rate: 2, errors: 4, causes: 'TIMEOUT' }])
  expect(medianRows([0, 0, 1].map(healthyRemovals => [{ healthyRemovals }]))).toEqual([{ healthyRemovals: 1 }])
})

test('there is no ratio without a divisor', () => {
  expect([ratio(1, 3), ratio(0, 3), ratio(1, 0), ratio(1, undefined)]).toEqual([0.333, 0, undefined, undefined])
})

test('a summary has the median window and the slowest one', () => {
  expect(summarize([[1, 2, 3], [5], [1, 2]], 500)).toMatchObject({
    opsPerSecond: 4,
    slowestOpsPerSecond: 2,
    operations: 6
  })
})

test('failed operations are not throughput', async () => {
  const failure = new Error('refused')
  const errors: unknown[] = []
  const result = await closedLoop(() => Promise.reject(failure), {
    ...LOOP,
    onError: error => {
      errors.push(error)
    }
  })
  expect([result.operations, errors[0]]).toEqual([0, failure])
  await expect(closedLoop(() => Promise.reject(failure), LOOP)).rejects.toBe(failure)
})

test('operations that outlast the window count only if it is drained', async () => {
  const slow = (): Promise<void> => delay(2 * LOOP.windowMs)
  expect((await closedLoop(slow, LOOP)).operations).toBe(0)
  expect((await closedLoop(slow, { ...LOOP, drain: true })).operations).toBe(LOOP.concurrency)
})

test('keys are distinct and of one length', () => {
  const keys = Array.from({ length: 200_000 }, (_, index) => keyOf(index))
  expect(new Set(keys).size).toBe(keys.length)
  expect(keys.every(({ length }) => length === KEY_BYTES)).toBe(true)
})

test('ranks follow the Zipfian distribution', () => {
  const draws = 200_000
  const rank = zipfian(3)
  const counts = [0, 0, 0]
  for (let draw = 0; draw < draws; draw++) counts[rank()]!++
  // 1, 2 ^ -0.99 and 3 ^ -0.99, over their sum. The tolerance is nine standard deviations.
  for (const [index, share] of [0.5433, 0.2736, 0.1831].entries())
    expect(Math.abs(counts[index]! / draws - share)).toBeLessThan(0.01)
})

const windowOf = (opsPerSecond: number, changes: Partial<Window> = {}): Window => ({
  opsPerSecond,
  operations: opsPerSecond,
  p50Ms: 1,
  p99Ms: 1000 / opsPerSecond,
  serverCpuMs: 10,
  clientCpuMs: 1,
  errors: {},
  ...changes
})

test('a comparison divides windows of the same round, so that a change in speed cancels out', () => {
  const ours = [200, 400, 100].map(rate => windowOf(rate))
  const theirs = [windowOf(100), windowOf(200), windowOf(400, { errors: { TIMEOUT: 2 } })]
  expect(timingRows('put', new Map(Object.entries({ ours, theirs })))).toMatchObject([
    { system: 'ours', opsPerSecond: 200, rateRatio: 1, serverCpuUs: 50, clientCpuUs: 5, errors: 0 },
    { system: 'theirs', opsPerSecond: 200, rateRatio: 2, p99Ratio: 0.5, errors: 2, causes: 'TIMEOUT' }
  ])
})

test('a comparison reports null for what it could not measure', () => {
  const windows = { ours: [windowOf(100, { serverCpuMs: NaN })], stalled: [windowOf(0, { p50Ms: 0, p99Ms: 0 })] }
  expect(timingRows('put', new Map(Object.entries(windows)))).toMatchObject([
    { serverCpuUs: null, clientCpuUs: 10 },
    { opsPerSecond: 0, rateRatio: null, p99Ms: null, p99Ratio: null, clientCpuUs: null }
  ])
})
