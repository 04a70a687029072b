/**
 * Tests which segments are collected, and how aggressively. Sizes are in megabytes, and the log's configured budget is
 * 16.
 */
import { describe, expect, test } from 'vitest'
import {
  type CollectionPlan,
  planCollection,
  segmentBytesFor,
  type CollectionContext
} from '../../../../../../store/server/storage/segments/retention.ts'
import { VALUE_SEGMENTS } from '../../../../../../store/server/storage/segments/segment-store.ts'
import type { SegmentUsage } from '../../../../../../store/server/storage/segments/segment-table.ts'

const MB = 1024 * 1024
const NOW = 1_000_000

/** Segments of 10 MB, numbered after `before`, with these live sizes. */
const segmentsOf = (live: readonly number[], ageMs = 60_000, before = 0): SegmentUsage[] =>
  live.map((size, index) => ({
    segment: before + index + 1,
    size: 10 * MB,
    live: size * MB,
    overhead: 0,
    writtenAt: NOW - ageMs
  }))

const valuesOf = (live: readonly number[]): SegmentUsage[] => segmentsOf(live, 0, VALUE_SEGMENTS)

const dead = (count: number): number[] => new Array<number>(count).fill(0)

/** The last log segment is the active segment. */
function plan(
  log: readonly SegmentUsage[],
  situation: Partial<CollectionContext> = {},
  values: readonly SegmentUsage[] = []
): CollectionPlan {
  const usual: CollectionContext = {
    now: NOW,
    active: log.length,
    liveBytes: 0,
    logDiskBytes: 16 * MB,
    isBusy: false,
    isUrgent: false
  }
  return planCollection([...log, ...values], { ...usual, ...situation })
}

describe('the log', () => {
  test('is retained until its garbage reaches the budget', () => {
    expect(plan(segmentsOf(dead(5))).victims).toEqual([1, 2, 3])
  })

  test('does not count live values against the budget', () => {
    expect(plan(segmentsOf([0, 0, 0, 10, 10, 10])).victims).toEqual([1])
  })

  test('has a budget of a tenth of the live data, if that is more', () => {
    expect(plan(segmentsOf(dead(7)), { liveBytes: 450 * MB }).victims).toEqual([1, 2])
  })

  test('keeps the last 30 seconds beyond the budget, up to 32 times that', () => {
    expect(plan(segmentsOf(dead(10), 29_000)).victims).toEqual([])
    expect(plan(segmentsOf(dead(10), 30_000)).victims).toHaveLength(8)
    expect(plan(segmentsOf(dead(54), 0)).victims).toEqual([1, 2])
  })

  test('keeps only the last 2 seconds and the active segment when disk space is low', () => {
    expect(plan(segmentsOf(dead(3), 1000), { isUrgent: true }).victims).toEqual([])
    expect(plan(segmentsOf(dead(3), 2000), { isUrgent: true }).victims).toEqual([1, 2])
  })
})

describe('value segments', () => {
  const victims = (live: readonly number[], situation: Partial<CollectionContext>): number[] =>
    plan([], situation, valuesOf(live)).victims.map(segment => segment - VALUE_SEGMENTS)

  test('are collected regardless of age, emptiest first', () => {
    expect(victims([4, 0, 2], { liveBytes: 6 * MB })).toEqual([2, 3, 1])
  })

  test('are collected at 50% garbage, or 90% on a busy node, while total garbage is low', () => {
    expect(victims([6, 5, 1], { liveBytes: 1000 * MB })).toEqual([3, 2])
    expect(victims([6, 5, 1], { liveBytes: 1000 * MB, isBusy: true })).toEqual([3])
    expect(victims([6, 5, 1], { liveBytes: 20 * MB, isBusy: true })).toEqual([3, 2, 1])
    expect(victims([6, 5, 1], { liveBytes: 20 * MB, isSending: true })).toEqual([3])
  })

  test('are collected at 5% garbage once the total exceeds a tenth of the live data, or half on a busy node', () => {
    expect(victims([9.75, 9, 7], { liveBytes: 26 * MB })).toEqual([3, 2])
    expect(victims([9.75, 9, 7], { liveBytes: 26 * MB, isBusy: true })).toEqual([])
    expect(victims([9.75, 9, 7], { liveBytes: 1000 * MB, isUrgent: true })).toEqual([3, 2])
  })

  test('are not rewritten for the headers that a rewrite would add again', () => {
    const [usage] = valuesOf([6])
    expect(plan([], { isUrgent: true }, [{ ...usage!, overhead: 4 * MB }]).victims).toEqual([])
    expect(plan([], {}, [{ ...usage!, live: 0, overhead: 10 * MB }]).victims).toHaveLength(1)
  })
})

test('throttles the collector more on a busy node, and not at all if garbage exceeds the live data or disk space is low', () => {
  const pause = (situation: Partial<CollectionContext>): number =>
    plan([], { liveBytes: 100 * MB, ...situation }, valuesOf([5])).pauseFactor
  expect([
    pause({}),
    pause({ isBusy: true }),
    pause({ isBusy: true, liveBytes: 4 * MB }),
    pause({ isUrgent: true })
  ]).toEqual([0.5, 3, 0, 0])
})

test('sizes a segment at half the budget or 1/32 of the live data, and at most 32 MB', () => {
  expect([0, 512, 10_000].map(live => segmentBytesFor(16 * MB, live * MB) / MB)).toEqual([8, 16, 32])
})

test('grows segments with the rate of writes, but not beyond the budget', () => {
  expect([0.5, 1.5, 100].map(perSecond => segmentBytesFor(16 * MB, 0, perSecond * MB) / MB)).toEqual([8, 12, 16])
  expect(segmentBytesFor(MB, 0, 100 * MB)).toBe(MB)
})
