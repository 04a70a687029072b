/**
 * Batched reads and writes on a node's database.
 *
 * Owns: the iterators that it opens, each of which is closed when its read finishes.
 */
import type { Clock, Database } from '../../../../membership/environment/index.ts'
import { isBusy, retryTransient } from './disk-errors.ts'
import { BINARY } from './layout.ts'

/** A record to write. A value of null deletes the key. */
export type DatabaseChange = readonly [key: Uint8Array, value: Uint8Array | null]
export interface ReadBounds {
  readonly reverse?: boolean
  readonly limit?: number
  /** If false, only keys are read. */
  readonly values?: boolean
  /** Whether to keep the blocks that are read in LevelDB's cache. */
  readonly fillCache?: boolean
}
export type DatabaseRecord = [key: Uint8Array, value: Uint8Array]

export type KeyBounds = ({ readonly gte: Uint8Array } | { readonly gt: Uint8Array }) & { readonly lt: Uint8Array }

/**
 * Records per database call. The count adapts to the record sizes seen so far, because an engine may ignore
 * `highWaterMarkBytes`.
 */
const RECORDS_PER_CALL = Object.freeze({ first: 128 as number, max: 1024 })

/** The most records that a large update handles in one turn of the event loop. That takes about a millisecond. */
export const SLICE_RECORDS = 1024

/**
 * Wraps a write error in an error without a code, because open.ts treats an unexplained database I/O error as a sign of
 * damaged data.
 */
export const writeError = (cause: unknown): Error =>
  new Error(cause instanceof Error ? cause.message : String(cause), { cause })

const NONE = Object.freeze({})

export const nextTurn = (clock: Clock): Promise<void> =>
  new Promise(resolve => {
    if (clock.afterTurn === undefined) resolve()
    else clock.afterTurn(resolve)
  })

/** Writes changes atomically. Retries while the database is locked, since such a failed write has no effect. */
export async function writeBatch(
  database: Database,
  clock: Clock,
  changes: Iterable<DatabaseChange>,
  sync: boolean
): Promise<void> {
  // A chained batch takes a third of the time of an array batch, because each operation goes straight to the database.
  const write = async (): Promise<void> => {
    const batch = database.batch()
    // Options double the cost of an operation.
    const options = database.keyEncoding().name === 'view' && database.valueEncoding().name === 'view' ? NONE : BINARY
    // A database in memory keeps what it is given, and one view would keep the buffer of a whole batch alive.
    const keepsViews = database.supports.permanence !== true
    const rest = changes[Symbol.iterator]()
    const addSlice = (): boolean => {
      for (let count = 0; count < SLICE_RECORDS; count++) {
        const next = rest.next()
        if (next.done === true) return false
        const key = next.value[0]
        const value = next.value[1]
        if (value === null) batch.del(key, options)
        else if (keepsViews) batch.put(Buffer.from(key), Buffer.from(value), options)
        else batch.put(key, value, options)
      }
      return true
    }
    while (addSlice()) await nextTurn(clock)
    await batch.write({ sync } as object)
  }
  try {
    await write()
  } catch (error) {
    if (!isBusy(error)) throw writeError(error)
    await retryTransient(clock, write)
  }
}

/** Yields the records of a range in pages of up to about `bytesMax` bytes, all from one database snapshot. */
export async function* pagesOf(
  database: Database,
  range: KeyBounds & ReadBounds,
  bytesMax = 1024 * 1024
): AsyncGenerator<DatabaseRecord[]> {
  let count = RECORDS_PER_CALL.first
  const iterator = database.iterator<Uint8Array, Uint8Array>({
    ...range,
    ...BINARY,
    highWaterMarkBytes: bytesMax
  } as object)
  try {
    for (let page; (page = await iterator.nextv(count)).length > 0;) {
      const bytes = page.reduce(
        (sum, [key, value]) => sum + key.length + (range.values === false ? 0 : value.length),
        0
      )
      count = Math.max(1, Math.min(RECORDS_PER_CALL.max, 2 * count, Math.floor((bytesMax / bytes) * page.length)))
      yield page
    }
  } finally {
    await iterator.close()
  }
}

/** Reads the first `limit` records of a range, or about `bytesMax` bytes. `isCut` is true if the range may have more. */
export async function firstPage(
  database: Database,
  range: KeyBounds & ReadBounds & { readonly limit: number },
  bytesMax: number
): Promise<{ records: DatabaseRecord[]; isCut: boolean }> {
  const records: DatabaseRecord[] = []
  let bytes = 0
  for await (const page of pagesOf(database, range, bytesMax)) {
    records.push(...page)
    for (const [key, value] of page) bytes += key.length + (range.values === false ? 0 : value.length)
    if (bytes >= bytesMax) return { records, isCut: true }
  }
  return { records, isCut: records.length === range.limit }
}

/** Deletes a range durably. `clear` does not sync. */
export async function deleteRange(database: Database, clock: Clock, range: KeyBounds): Promise<void> {
  for (let rest = range; ;) {
    const keys = await database.keys<Uint8Array>({ ...rest, limit: 10_000, keyEncoding: 'view' }).all()
    if (keys.length === 0) return
    // Starting over would step through all tombstones written so far, which takes quadratic time.
    rest = { gt: keys.at(-1)!, lt: range.lt }
    await writeBatch(
      database,
      clock,
      keys.map(key => [key, null]),
      true
    )
  }
}

export const hasRecords = async (database: Database, range: KeyBounds): Promise<boolean> =>
  (await database.keys<Uint8Array>({ ...range, limit: 1, keyEncoding: 'view' }).all()).length > 0
