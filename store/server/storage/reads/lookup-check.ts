/**
 * Finds the records for which a lookup in LevelDB disagrees with an iterator, and writes the iterator's version again
 * (rule D8). A lookup stops at the first table that has the key, whereas an iterator merges all tables, and so is right
 * even if they are out of order. All other reads of scrubbing use iterators.
 *
 * No iterator lists a deleted key, so those keys are taken from the deletions in the table files.
 *
 * Owns: the iterators that it opens. None stays open while the caller's `pace` waits.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import type { DatabaseRecord } from '../base/batches.ts'
import { BINARY, isDataKey, isExpiryKey, isIndexKey, ranges } from '../base/layout.ts'
import { type LevelDb, levelDbOf } from '../leveldb/closed-database.ts'
import { type Pace, tablesOf, unlessDeleted } from '../leveldb/level-tables.ts'
import { chunksOfTable } from '../leveldb/level-versions.ts'
import { type KeyIndexCheckComponents, stepsOf } from './key-index-check.ts'

/** A deleted key may have a large value again, so only this many are looked up at once. */
const DELETED_KEYS_AT_ONCE = 16

/** A key, and the record that a lookup should find unless the key has been written since. */
type Expected = readonly [key: Uint8Array, record: Uint8Array | undefined]

const isSame = (a: Uint8Array | undefined, b: Uint8Array | undefined): boolean =>
  a === undefined || b === undefined ? a === b : Buffer.compare(a, b) === 0

async function* deletionsIn({ root, prefix }: LevelDb, pace: Pace): AsyncGenerator<Expected[]> {
  for (const table of tablesOf(root)) {
    const chunks = chunksOfTable(root.location, table)
    for (;;) {
      const next = await unlessDeleted(chunks.next())
      if (next === undefined || next.done === true) break
      const deleted = next.value.versions
        .filter(({ key, isDeletion }) => isDeletion && key.startsWith(prefix))
        .map(({ key }): Expected => [Buffer.from(key.slice(prefix.length), 'latin1'), undefined])
        .filter(([key]) => isDataKey(key) || isExpiryKey(key) || isIndexKey(key))
      while (deleted.length > 0) yield deleted.splice(0, DELETED_KEYS_AT_ONCE)
      await pace(next.value.bytes)
    }
  }
}

/** The steps of all data records and index records. */
export type IndexedRecords = AsyncIterable<readonly DatabaseRecord[]>

async function* indexedRecords(database: Database, pace: Pace): IndexedRecords {
  for (const range of [ranges.data, ranges.index]) yield* stepsOf(database, range, pace)
}

async function* expectations(
  database: Database,
  level: LevelDb,
  pace: Pace,
  records: IndexedRecords
): AsyncGenerator<readonly Expected[]> {
  yield* records
  yield* stepsOf(database, ranges.expiries, pace)
  yield* deletionsIn(level, pace)
}

const byIterator = async (database: Database, key: Uint8Array): Promise<Uint8Array | undefined> =>
  (await database.values<Uint8Array, Uint8Array>({ gte: key, lte: key, limit: 1, ...BINARY }).all())[0]

/** Returns the number of records that a lookup got wrong. Other engines than LevelDB are not checked. */
export async function repairLookups(
  { database, index }: KeyIndexCheckComponents,
  pace: Pace,
  records: IndexedRecords = indexedRecords(database, pace)
): Promise<number> {
  const level = levelDbOf(database)
  if (level === undefined) return 0
  const options = { ...BINARY, fillCache: false }
  let repaired = 0
  for await (const expected of expectations(database, level, pace, records)) {
    const found = await database.getMany<Uint8Array, Uint8Array>(
      expected.map(([key]) => key),
      options
    )
    for (const [position, [key, record]] of expected.entries()) {
      if (isSame(record, found[position]) || isSame(await byIterator(database, key), found[position])) continue
      // The reads above race with checkpoints. The reads here do not.
      await index.update(async update => {
        const [[wrong], right] = [await update.read([key]), await byIterator(database, key)]
        if (isSame(wrong, right)) return
        update.rewrite(key, right ?? null)
        repaired++
      })
    }
  }
  return repaired
}
