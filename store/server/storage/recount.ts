/**
 * Derives the live bytes of the segments, and the totals, from the data records (rule D7). A checkpoint that has read
 * an old version of a record has subtracted the wrong value, and the collector trusts the counts.
 */
import type { Database } from '../../../membership/environment/index.ts'
import { pagesOf } from './base/batches.ts'
import { damageOfValue, hasPointer, ranges, segmentIn, userKeyLength, valueLengthIn } from './base/layout.ts'
import type { DataTotals } from './database/update-builder.ts'
import type { Pace } from './leveldb/level-tables.ts'
import { type SegmentTable, weightOf } from './segments/segment-table.ts'

/** Corrects `table`, and returns the totals. Nothing may write to the database meanwhile. */
export async function recount(database: Database, table: SegmentTable, pace: Pace): Promise<DataTotals> {
  const totals = { liveBytes: 0, recordBytes: 0 }
  const weights = new Map<number, number>()
  for await (const page of pagesOf(database, { ...ranges.data, fillCache: false })) {
    const before = totals.recordBytes
    for (const [key, record] of page) {
      totals.recordBytes += key.length + record.length
      // Scrubbing reports such a record, and its removal subtracts nothing.
      if (damageOfValue(key, record) !== undefined) continue
      const length = valueLengthIn(record)
      totals.liveBytes += userKeyLength(key) + length
      if (!hasPointer(record)) continue
      const segment = segmentIn(record, 0)
      weights.set(segment, (weights.get(segment) ?? 0) + weightOf(userKeyLength(key), length))
    }
    await pace(totals.recordBytes - before)
  }
  table.recount(weights)
  return totals
}
