/** The arithmetic of the benchmarks: what counts as throughput, how runs are merged, and how keys are drawn. */
import { setTimeout as delay } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { Window } from '../../bench/compare/contender.ts'
import { type Series, timingRows } from '../../bench/compare/rows.ts'
import { WarmUp } from '../../bench/compare/warm-up.ts'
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
  serverCpuMs: [2, 6, 2],
  clientCpuMs: 1,
  errors: {},
  ...changes
})

const seriesOf = (system: string, windows: Window[]): Series => ({ system, windows, warmUps: [] })

test('a comparison divides windows of the same round, so that a change in speed cancels out', () => {
  const ours = [200, 400, 100].map(rate => windowOf(rate))
  const theirs = [100, 200, 400].map(rate => windowOf(rate, { serverCpuMs: [4, 3, 3], errors: { TIMEOUT: 2 } }))
  expect(timingRows('put', [seriesOf('ours', ours), seriesOf('theirs', theirs)])).toMatchObject([
    { system: 'ours', opsPerSecond: 200, serverCpuUs: 50, busiestCpuUs: 30, clientCpuUs: 5, errors: 0 },
    { system: 'theirs', opsPerSecond: 200, errors: 6, causes: 'TIMEOUT' },
    {
      system: 'theirs',
      rateRatio: 2,
      rateRange: '0.25 to 2.00',
      p99Ratio: 0.5,
      serverCpuRatio: 0.5,
      busiestCpuRatio: 0.75
    }
  ])
})

test('a comparison reports null for what it could not measure', () => {
  const ours = seriesOf('ours', [windowOf(100, { serverCpuMs: [NaN] })])
  const stalled = seriesOf('stalled', [windowOf(0, { p50Ms: 0, p99Ms: 0 })])
  expect(timingRows('put', [ours, stalled])).toMatchObject([
    { serverCpuUs: null, clientCpuUs: 10 },
    { opsPerSecond: 0, p99Ms: null, clientCpuUs: null },
    { rateRatio: null, rateRange: null, p99Ratio: null, serverCpuRatio: null }
  ])
})

test.each([
  { when: 'the rate is flat', rates: [9, 9, 9, 9, 9, 9], operationsMin: 0, state: 'warm' },
  { when: 'the rate stops rising', rates: [1, 2, 9, 9, 9, 9, 9], operationsMin: 0, state: 'warm' },
  { when: 'the count is reached', rates: [9, 9, 9, 9, 9, 9, 9, 9], operationsMin: 70, state: 'warm' },
  { when: 'the rate still rises', rates: [1, 2, 3, 4, 5, 6, 7, 8, 9], operationsMin: 0, state: 'limit reached' },
  { when: 'nothing completes', rates: [0, 0, 0, 0, 0, 0, 0, 0, 0], operationsMin: 0, state: 'limit reached' }
])('a warm-up ends as $state when $when', ({ rates, operationsMin, state }) => {
  const warmUp = new WarmUp(operationsMin, 9000)
  for (const rate of rates) {
    expect(warmUp.state).toBe('warming')
    warmUp.record(windowOf(rate), 1000)
  }
  expect(warmUp.state).toBe(state)
})
