/**
 * The reads that a page needs from the database, either of its current state or of an earlier one (undo-log.ts).
 *
 * Owns nothing.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import { type DatabaseChange, type KeyBounds, pagesOf, type ReadBounds } from '../base/batches.ts'
import { BINARY } from '../base/layout.ts'

export interface RecordSource {
  /** Like `pagesOf`. No page is empty. An earlier state also lists the keys that were added since, with null. */
  pages(range: KeyBounds & ReadBounds, bytesMax: number): AsyncIterable<DatabaseChange[]>
  getMany(keys: Uint8Array[]): Promise<(Uint8Array | undefined)[]>
  /** Undefined if the database cannot read synchronously. */
  readonly getSync: ((key: Uint8Array) => Uint8Array | undefined) | undefined
}

export function recordsOf(database: Database): RecordSource {
  const hasGetSync = (database.supports as { getSync?: boolean }).getSync === true
  return {
    pages: (range, bytesMax) => pagesOf(database, range, bytesMax),
    getMany: keys => database.getMany<Uint8Array, Uint8Array>(keys, BINARY),
    getSync: hasGetSync ? key => database.getSync<Uint8Array, Uint8Array>(key, BINARY) : undefined
  }
}
