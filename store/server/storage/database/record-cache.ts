/**
 * Copies of the data records that were recently read from the database or written to it, and of the absence of such
 * records. Point reads and checkpoints look here before they ask the database. Scans, snapshots, transfers and scrubbing
 * never do.
 *
 * Invariant: a copy equals the database's record, unless a memtable has a change to its key. store-index.ts keeps that.
 *
 * A full cache starts again empty. That needs no bookkeeping per read, and costs each key in use one more lookup.
 *
 * Pure.
 */
import { copyBytes } from '../../log/byte-writer.ts'
import type { HashedKey } from './key-hasher.ts'
import { NO_ROW, type PackedRecord, RecordTable } from './record-table.ts'

/** The rows and slots of this many records take another 1.75 MiB. */
export const CACHE_LIMITS = Object.freeze({ records: 64 * 1024, bytes: 4 * 1024 * 1024, recordBytes: 4 * 1024 })

/** The length of the placeholder for a record that is too large. No data record is so short. */
const UNKNOWN_BYTES = 1

export class RecordCache {
  readonly #table = new RecordTable()

  /** Returns undefined if the record is unknown, and an empty record if the database has none. */
  find(key: HashedKey): PackedRecord | undefined {
    const row = this.#table.find(key)
    const found = row === NO_ROW ? undefined : this.#table.at(row)
    return found !== undefined && found.end - found.keyEnd === UNKNOWN_BYTES ? undefined : found
  }

  /** Notes that the database has the valid record `source[start..end)`, or none if that is empty. */
  set(key: HashedKey, source: Uint8Array, start: number, end: number): void {
    const table = this.#table
    const fits = end - start <= CACHE_LIMITS.recordBytes
    const length = fits ? end - start : UNKNOWN_BYTES
    const bytes = table.usedBytes + key.keyEnd - key.keyStart + length
    if (table.size === CACHE_LIMITS.records || bytes > CACHE_LIMITS.bytes) table.clear()
    const row = table.reserve(key, length)
    if (fits) copyBytes(table.bytes, table.recordStart(row), source, start, end)
  }

  clear(): void {
    this.#table.clear()
  }
}
