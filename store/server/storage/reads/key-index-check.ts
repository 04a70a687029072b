/**
 * Compares the key index with the data records in both directions, and rewrites the index records that are wrong.
 *
 * The two are in different orders, so looking up each key of one in the other would take two random reads per key.
 * Instead, each is read once in its own order, and summed into buckets by the hash of the key. Only the keys of buckets
 * whose sums differ are looked up. A key that is added or deleted meanwhile can make its bucket differ too.
 *
 * Owns: the iterators that it opens. None stays open while the caller's `pace` waits.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import { keyHashOf } from '../../log/item-hashes.ts'
import { isInternalKeyAt } from '../../../protocol/records/internal-keys.ts'
import { unlessDamaged } from '../base/checksum.ts'
import { type DatabaseRecord, type KeyBounds, pagesOf } from '../base/batches.ts'
import { decodeIndexRecord, encodeIndexRecord, type IndexEntry, sizeClassOf } from '../database/key-index.ts'
import {
  BINARY,
  dataKey,
  indexKey,
  type RecordRange,
  ranges,
  replicaOf,
  USER_KEY_START,
  userKeyOf,
  userKeyOfIndex
} from '../base/layout.ts'
import type { StoreIndex } from '../database/store-index.ts'
import type { Pace } from '../leveldb/level-tables.ts'

/** The size of one step. A step takes a few milliseconds of the event loop. */
const STEP = Object.freeze({ records: 1024, bytes: 1024 * 1024 })
/** There is one bucket per `recordBytes` of data records, up to `max`. A bucket takes four bytes. */
const BUCKETS = Object.freeze({ recordBytes: 256, max: 2 ** 22 })

export interface KeyIndexCheckComponents {
  readonly database: Database
  readonly index: StoreIndex
}

/** Gets the keys of data records that the index lacks. Their entries are added once it resolves. */
export type Unindexed = (dataKeys: readonly Uint8Array[]) => Promise<void>

export class KeyIndexCheck {
  readonly #components: KeyIndexCheckComponents
  readonly #pace: Pace
  readonly #unindexed: Unindexed | undefined
  /** By bucket, the digests of the data records minus those of the index entries. */
  readonly #sums: Int32Array
  #repaired = 0
  /**
   * The first pass: the steps of the data records and of the index records. Another check may consume them before `run`,
   * so that both share one read.
   */
  readonly records: AsyncGenerator<DatabaseRecord[]> = this.#sum()

  constructor(components: KeyIndexCheckComponents, pace: Pace, unindexed?: Unindexed) {
    this.#unindexed = unindexed
    this.#components = components
    this.#pace = pace
    const buckets = 1 + Math.floor(components.index.recordBytes / BUCKETS.recordBytes)
    this.#sums = new Int32Array(Math.min(BUCKETS.max, buckets))
  }

  /** Returns the number of keys whose index record was wrong. A key in two replicas may count twice. */
  async run(): Promise<number> {
    while (!(await this.records.next()).done);
    if (this.#sums.every(sum => sum === 0)) return 0
    for await (const page of this.#steps(ranges.data))
      await this.#lookUpData(page.filter(([key]) => isIndexed(key) && this.#differs(hashOfData(key))))
    for await (const page of this.#steps(ranges.index))
      await this.#lookUpIndex(page.filter(([key]) => this.#differs(hashOfIndex(key))))
    return this.#repaired
  }

  async *#sum(): AsyncGenerator<DatabaseRecord[]> {
    for await (const page of this.#steps(ranges.data)) {
      this.#addData(page)
      yield page
    }
    for await (const page of this.#steps(ranges.index)) {
      this.#subtractIndex(page)
      yield page
    }
  }

  #addData(records: readonly DatabaseRecord[]): void {
    for (const [key, record] of records) {
      if (!isIndexed(key)) continue
      const hash = hashOfData(key)
      this.#add(hash, digestOf(hash, entryOf(key, record)))
    }
  }

  #subtractIndex(records: readonly DatabaseRecord[]): void {
    for (const [key, record] of records) {
      const hash = hashOfIndex(key)
      const entries = entriesOf(key, record)
      if (entries === undefined) this.#add(hash, 1)
      else for (const entry of entries) this.#add(hash, -digestOf(hash, entry))
    }
  }

  #add(keyHash: number, digest: number): void {
    this.#sums[keyHash % this.#sums.length]! += digest
  }

  #differs(keyHash: number): boolean {
    return this.#sums[keyHash % this.#sums.length] !== 0
  }

  async #lookUpData(records: readonly DatabaseRecord[]): Promise<void> {
    const keys = records.map(([key]) => indexKey(userKeyOf(key)))
    const indexed = await this.#read(keys)
    const listed = keys.map((key, position) => entriesOf(key, indexed[position]))
    const unindexed = records.filter(([key], position) => listed[position]?.some(isEntryOf(key)) === false)
    if (unindexed.length > 0) await this.#unindexed?.(unindexed.map(([key]) => key))
    for (const [position, [key, record]] of records.entries()) {
      const entry = entryOf(key, record)
      const isListed = listed[position]?.some(other => isSameEntry(other, entry))
      if (isListed !== true) await this.#repair(keys[position]!, [entry])
    }
  }

  async #lookUpIndex(records: readonly DatabaseRecord[]): Promise<void> {
    const listed = records.map(([key, record]) => ({ key, entries: entriesOf(key, record) }))
    const found = await this.#read(listed.flatMap(({ key, entries = [] }) => dataKeysOf(key, entries)))
    let position = 0
    for (const { key, entries } of listed) {
      const missing = entries?.filter(() => found[position++] === undefined)
      if (missing?.length !== 0) await this.#repair(key, [])
    }
  }

  async #read(keys: Uint8Array[]): Promise<(Uint8Array | undefined)[]> {
    const options = { ...BINARY, fillCache: false }
    return keys.length === 0 ? [] : await this.#components.database.getMany<Uint8Array, Uint8Array>(keys, options)
  }

  /**
   * Derives one index record from the data of the replicas that it lists and of `others`. The record is often right,
   * because the caller's reads race with checkpoints. The reads here do not.
   */
  async #repair(key: Uint8Array, others: readonly IndexEntry[]): Promise<void> {
    await this.#components.index.update(async update => {
      const [record] = await update.read([key])
      const listed = entriesOf(key, record)
      const byReplica = new Map(
        [...(listed ?? []), ...others].map(entry => [`${entry.partition}/${entry.dataId}`, entry])
      )
      const replicas = [...byReplica.values()]
      const found = await update.read(dataKeysOf(key, replicas))
      const entries = replicas.flatMap((entry, position) => {
        const sizeClass = sizeClassOf(found[position])
        return sizeClass === undefined ? [] : [{ ...entry, sizeClass }]
      })
      if (listed?.length === entries.length && entries.every((entry, at) => isSameEntry(entry, listed[at]!))) return
      update.replace(key, record, entries.length === 0 ? null : encodeIndexRecord(key, entries))
      this.#repaired++
    })
  }

  #steps(range: RecordRange): AsyncGenerator<DatabaseRecord[]> {
    return stepsOf(this.#components.database, range, this.#pace)
  }
}

/** Yields the records of a range in steps. Each step has its own iterator. */
export async function* stepsOf(
  database: Database,
  { gte, lt }: RecordRange,
  pace: Pace
): AsyncGenerator<DatabaseRecord[]> {
  for (let rest: KeyBounds = { gte, lt }; ;) {
    const records: DatabaseRecord[] = []
    let bytes = 0
    for await (const page of pagesOf(database, { ...rest, limit: STEP.records, fillCache: false })) {
      records.push(...page)
      for (const [key, record] of page) bytes += key.length + record.length
      if (bytes >= STEP.bytes) break
    }
    if (records.length === 0) return
    yield records
    await pace(bytes)
    rest = { gt: records.at(-1)![0], lt }
  }
}

const isIndexed = (key: Uint8Array): boolean => !isInternalKeyAt(key, USER_KEY_START, key.length)

/** The hash of the user's key in the key of a data record, and in that of an index record. */
const hashOfData = (key: Uint8Array): number => keyHashOf(key, USER_KEY_START)
const hashOfIndex = (key: Uint8Array): number => keyHashOf(key, 1)

/** Changes whenever exactly one of the four numbers does. */
function digestOf(keyHash: number, { partition, dataId, sizeClass }: IndexEntry): number {
  const first = Math.imul(keyHash ^ (partition << 8) ^ sizeClass, 0x9e37_79b1)
  const second = Math.imul((first ^ (first >>> 15)) + dataId, 0x85eb_ca6b)
  return second ^ (second >>> 13)
}

/** The entry that the index must have for a data record. */
function entryOf(key: Uint8Array, record: Uint8Array): IndexEntry {
  const { partition, dataId } = replicaOf(key)
  return { partition, dataId, sizeClass: sizeClassOf(record)! }
}

/** Returns undefined for a record that does not match its checksum. */
export const entriesOf = (key: Uint8Array, record: Uint8Array | undefined): IndexEntry[] | undefined =>
  record === undefined ? [] : unlessDamaged(() => decodeIndexRecord(key, record))

export function isEntryOf(dataKey: Uint8Array): (entry: IndexEntry) => boolean {
  const { partition, dataId } = replicaOf(dataKey)
  return entry => entry.partition === partition && entry.dataId === dataId
}

const isSameEntry = (a: IndexEntry, b: IndexEntry): boolean =>
  a.partition === b.partition && a.dataId === b.dataId && a.sizeClass === b.sizeClass

const dataKeysOf = (key: Uint8Array, entries: readonly IndexEntry[]): Uint8Array[] =>
  entries.map(({ partition, dataId }) => dataKey(partition, dataId, userKeyOfIndex(key)))
