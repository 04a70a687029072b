/** The cluster's traffic history, summed over nodes that come and go. */
import { expect, test } from 'vitest'
import type { RecentOperations } from '../../../../../store/protocol/cluster/status-parts.ts'
import { keepPeaks, loadOf, sumTraffic } from '../../../../../store/http/reports/traffic-history.ts'

const recent = (firstWindow: number, reads: number[]): RecentOperations => ({
  fromMs: firstWindow * 5000,
  windowMs: 5000,
  reads,
  writes: reads.map(() => 0),
  failed: reads.map(() => 0),
  p50Ms: reads,
  p99Ms: reads
})

test('sums counts and takes the highest latency, in complete windows only', () => {
  const own = recent(10, [1, 2, 3, 99])
  const sum = sumTraffic(own, [own, recent(11, [20, 30, 40, 99]), recent(9, [100, 200, 300, 99])])
  expect(sum).toMatchObject({ fromMs: 50_000, reads: [201, 322, 33], p99Ms: [200, 300, 30] })
})

test('keeps a past peak after the node that served it has stopped', () => {
  const before = sumTraffic(recent(10, [1, 1, 1, 0]), [recent(10, [1, 1, 1, 0]), recent(10, [0, 500, 0, 0])])
  const after = sumTraffic(recent(11, [1, 1, 2, 0]), [recent(11, [1, 1, 2, 0])])
  expect(keepPeaks(before, after)).toMatchObject({ fromMs: 55_000, reads: [501, 1, 2], p99Ms: [500, 1, 2] })
})

test("a node's load is its share of the history's last point, even if it responded a window later", () => {
  const history = sumTraffic(recent(100, [0, 0, 0]), [])
  const load = { requestsPerSecond: 0.4, errorsPerSecond: 0, p50Ms: 2, p99Ms: 2 }
  expect(loadOf(recent(100, [50, 2, 99]), history)).toEqual(load)
  expect(loadOf(recent(101, [2, 50, 99]), history)).toEqual(load)
  expect(loadOf(recent(0, [50, 2, 99]), history), 'with a wrong clock').toEqual(load)
})
