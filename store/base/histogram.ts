/**
 * A latency histogram with logarithmic buckets.
 *
 * Each bucket's bound is a third or a half above the previous bound, which limits the precision of percentiles.
 * Recording a duration costs a few additions.
 *
 * Pure.
 */

/** The first bucket ends at 64 microseconds. */
const FIRST_EXPONENT = 6
/** The last bounded bucket ends at about 25 seconds. One extra bucket holds all longer durations. */
const BUCKETS = 38

/** Upper bounds of the buckets, in milliseconds: 64 us, 96 us, 128 us, 192 us and so on. */
export const BUCKET_BOUNDS_MS: readonly number[] = Object.freeze(
  Array.from(
    { length: BUCKETS },
    (_, index) => (2 ** (FIRST_EXPONENT + (index >> 1)) * (index % 2 === 0 ? 1 : 1.5)) / 1000
  )
)

/** The index of the bucket for a duration; `BUCKETS` if it exceeds all bounds. */
export function bucketOf(ms: number): number {
  const us = Math.min(2 ** 31 - 1, Math.ceil(ms * 1000))
  if (us <= 1 << FIRST_EXPONENT) return 0
  const exponent = 31 - Math.clz32(us - 1)
  const isUpperHalf = us > 3 << (exponent - 1)
  return Math.min(BUCKETS, 2 * (exponent - FIRST_EXPONENT) + (isUpperHalf ? 2 : 1))
}

/**
 * Estimates a percentile by interpolating within its bucket. Returns 0 for an empty histogram.
 * @param share for example 0.99 for p99
 */
export function percentile(counts: ArrayLike<number>, share: number): number {
  let total = 0
  for (let index = 0; index < counts.length; index++) total += counts[index]!
  if (total === 0) return 0
  let left = share * total
  for (let index = 0; index < BUCKETS; index++) {
    const count = counts[index]!
    if (left <= count && count > 0) {
      const from = index === 0 ? 0 : BUCKET_BOUNDS_MS[index - 1]!
      return from + ((BUCKET_BOUNDS_MS[index]! - from) * left) / count
    }
    left -= count
  }
  return BUCKET_BOUNDS_MS[BUCKETS - 1]!
}

/** A histogram as plain data. */
export interface DurationTotals {
  readonly count: number
  readonly totalMs: number
  /** The count in each bucket of `BUCKET_BOUNDS_MS`, followed by the count of longer durations. */
  readonly buckets: readonly number[]
}

export class Histogram {
  #count = 0
  #totalMs = 0
  readonly #buckets = new Float64Array(BUCKETS + 1)

  /** @returns the index of the duration's bucket */
  add(ms: number): number {
    const bucket = bucketOf(ms)
    this.#count++
    this.#totalMs += ms
    this.#buckets[bucket]!++
    return bucket
  }

  totals(): DurationTotals {
    return { count: this.#count, totalMs: Math.round(this.#totalMs * 100) / 100, buckets: [...this.#buckets] }
  }
}
