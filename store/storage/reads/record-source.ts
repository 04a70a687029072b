/**
 * The reads that a page needs from the database, either of its current state or of an engine snapshot.
 *
 * Owns nothing: the caller closes the snapshot.
 */
import type { AbstractSnapshot } from 'abstract-level'
import type { Database } from '../../../membership/environment/index.ts'
import { type DatabaseRecord, type KeyBounds, pagesOf, type ReadBounds } from '../database/batches.ts'
import { BINARY } from '../database/layout.ts'

export interface RecordSource {
  /** Like `pagesOf`. No page is empty. */
  pages(range: KeyBounds & ReadBounds, bytesMax: number): AsyncIterable<DatabaseRecord[]>
  getMany(keys: Uint8Array[]): Promise<(Uint8Array | undefined)[]>
  /** Undefined if the database cannot read synchronously. */
  readonly getSync: ((key: Uint8Array) => Uint8Array | undefined) | undefined
}

export function recordsOf(database: Database, snapshot?: AbstractSnapshot): RecordSource {
  const options = snapshot === undefined ? BINARY : { ...BINARY, snapshot }
  const hasGetSync = (database.supports as { getSync?: boolean }).getSync === true
  return {
    pages: (range, bytesMax) => pagesOf(database, snapshot === undefined ? range : { ...range, snapshot }, bytesMax),
    getMany: keys => database.getMany<Uint8Array, Uint8Array>(keys, options),
    getSync: hasGetSync ? key => database.getSync<Uint8Array, Uint8Array>(key, options) : undefined
  }
}
