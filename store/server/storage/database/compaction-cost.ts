/**
 * What a call of LevelDB's `compactRange` writes in addition to its range, however small that is:
 *
 * 1. It flushes the memtable. Every checkpoint writes the first and the last kinds of records, so the new table spans
 *    nearly all keys.
 * 2. It merges that table with all that it overlaps in level 1, which is the whole level.
 * 3. Level by level, it merges the tables that overlap the range with all that they overlap in the next level. The
 *    tables at the two ends reach beyond the range, on average by half of their width each.
 *
 * Pure.
 */

/** LevelDB's limits: the size of level 1, and the factor by which each further level is larger. */
const LEVEL_1_BYTES = 10 * 1024 * 1024
const LEVEL_GROWTH = 10
/** LevelDB ends a table when it overlaps this much of the next level. */
const TABLE_OVERLAP_BYTES = 20 * 1024 * 1024
/** The unit of `leveldb.stats`. */
const STATS_BYTES = 1024 * 1024

export interface DatabaseSize {
  readonly tableBytes: number
  readonly memtableBytes: number
}

/** Predicts the bytes written by the compaction of a range whose tables have `rangeBytes`. */
export function priceOf(rangeBytes: number, { tableBytes, memtableBytes }: DatabaseSize): number {
  let outside = LEVEL_1_BYTES
  for (let level = LEVEL_1_BYTES; level < tableBytes; level *= LEVEL_GROWTH) outside += TABLE_OVERLAP_BYTES
  return 2 * memtableBytes + Math.max(rangeBytes, Math.min(tableBytes, rangeBytes + outside))
}

/**
 * Returns the most that flushes and compactions can have written between two readings of the property `leveldb.stats`,
 * or undefined if they are not in LevelDB's format. Its last column has each level's total, rounded to MiB.
 */
export function writtenBetween(before: unknown, after: unknown): number | undefined {
  if (typeof before !== 'string' || typeof after !== 'string' || !after.includes('Write(MB)')) return undefined
  const totalsIn = (stats: string): number[] =>
    [...stats.matchAll(/^(?: +\d+){5} +(\d+)$/gm)].map(([, total]) => Number(total))
  const sum = (totals: number[]): number => totals.reduce((a, b) => a + b, 0)
  const totals = totalsIn(after)
  return (sum(totals) + totals.length - sum(totalsIn(before))) * STATS_BYTES
}
