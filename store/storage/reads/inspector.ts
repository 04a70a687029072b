/**
 * The scrubber's reads of the storage engine: fingerprints of a replica's items, the frames of the segments, and the
 * key index. Unlike other reads, they report a wrong checksum instead of throwing.
 *
 * Owns: the iterators that it opens. None stays open while the caller's `pace` waits.
 */
import type { Database } from '../../../membership/environment/index.ts'
import { isInternalKey } from '../../protocol/internal-keys.ts'
import { type DatabaseRecord, type KeyBounds, pagesOf } from '../database/batches.ts'
import { unlessDamaged } from '../checksum.ts'
import { frameAt } from '../wal/frames.ts'
import { decodeIndexRecord, encodeIndexRecord, type IndexEntry, sizeClassOf } from '../database/key-index.ts'
import {
  BINARY,
  dataKey,
  indexKey,
  type RecordRange,
  ranges,
  replicaOf,
  userKeyOf,
  userKeyOfIndex
} from '../database/layout.ts'
import type { Pace, TableDamage, VerifiesTables } from '../leveldb/level-tables.ts'
import { type FingerprintSpec, type ItemFingerprints, readFingerprints } from './fingerprints.ts'
import type { SegmentReader } from './segment-reader.ts'
import type { SegmentStore } from '../segments/segment-store.ts'
import type { StoreIndex } from '../database/store-index.ts'
import { readSegment } from '../wal/wal.ts'

/** The size of one step. A step takes a few milliseconds of the event loop. */
const STEP = Object.freeze({ records: 1024, bytes: 1024 * 1024 })

export interface InspectorComponents {
  readonly database: Database
  readonly index: StoreIndex
  readonly store: SegmentStore
  readonly values: SegmentReader
  readonly salt: number
}

/** Returns undefined for a record that does not match its checksum. */
const entriesOf = (key: Uint8Array, record: Uint8Array | undefined): IndexEntry[] | undefined =>
  record === undefined ? [] : unlessDamaged(() => decodeIndexRecord(key, record))

const isSameEntry = (a: IndexEntry, b: IndexEntry): boolean =>
  a.partition === b.partition && a.dataId === b.dataId && a.sizeClass === b.sizeClass

export class Inspector {
  readonly #components: InspectorComponents

  constructor(components: InspectorComponents) {
    this.#components = components
  }

  get correctedAtOpen(): readonly string[] {
    return (this.#components.database as Partial<VerifiesTables>).correctedAtOpen ?? []
  }

  /** Verifies the files of the database, if it supports that. */
  async verifyTables(pace: Pace): Promise<TableDamage[]> {
    return (await (this.#components.database as Partial<VerifiesTables>).verifyTables?.(pace)) ?? []
  }

  /** See `readFingerprints`. The result reflects at least the entries that were applied before the call. */
  async fingerprints(partition: number, dataId: number, spec: FingerprintSpec): Promise<ItemFingerprints> {
    await this.#components.index.flushReplica(partition, dataId)
    return await this.#components.values.protect(() => readFingerprints(this.#components, partition, dataId, spec))
  }

  async #read(keys: Uint8Array[]): Promise<(Uint8Array | undefined)[]> {
    const options = { ...BINARY, fillCache: false }
    return keys.length === 0 ? [] : await this.#components.database.getMany<Uint8Array, Uint8Array>(keys, options)
  }

  /** Verifies every frame of every segment, and yields the first invalid frame of each. */
  async *invalidFrames(pace: Pace): AsyncGenerator<{ readonly segment: number; readonly offset: number }> {
    const { index, store, values, salt } = this.#components
    for (const { segment } of [...index.segments.all]) {
      const size = index.segments.get(segment)?.size
      if (size === undefined) continue
      const bytes = await values.protect(() => readSegment(store, segment, size))
      let [offset, paced] = [0, 0]
      for (let frame; offset < size && (frame = frameAt(bytes, { salt, segment, offset })) !== undefined; ) {
        offset += frame.length
        if (offset - paced < STEP.bytes && offset < size) continue
        await pace(offset - paced)
        paced = offset
      }
      if (offset < size) yield { segment, offset }
    }
  }

  /**
   * Compares the key index with the data records in both directions, and rewrites the records that are wrong.
   * @returns the number of keys whose record was wrong
   */
  async repairKeyIndex(pace: Pace): Promise<number> {
    let repaired = 0
    for await (const page of this.#steps(ranges.data, pace)) {
      const records = page.filter(([key]) => !isInternalKey(userKeyOf(key)))
      const keys = records.map(([key]) => indexKey(userKeyOf(key)))
      const indexed = await this.#read(keys)
      for (const [position, [key, record]] of records.entries()) {
        const entry = { ...replicaOf(key), sizeClass: sizeClassOf(record)! }
        const isListed = entriesOf(keys[position]!, indexed[position])?.some(other => isSameEntry(other, entry))
        if (isListed !== true && (await this.#repairKey(keys[position]!, [entry]))) repaired++
      }
    }
    for await (const page of this.#steps(ranges.index, pace)) {
      const listed = page.map(([key, record]) => ({ key, entries: entriesOf(key, record) }))
      const found = await this.#read(listed.flatMap(({ key, entries = [] }) => dataKeysOf(key, entries)))
      let position = 0
      for (const { key, entries } of listed) {
        const missing = entries?.filter(() => found[position++] === undefined)
        if (missing?.length !== 0 && (await this.#repairKey(key, []))) repaired++
      }
    }
    return repaired
  }

  /**
   * Derives one index record from the data of the replicas that it lists and of `others`. Returns false if the record
   * was right, which is common, because the caller's reads race with checkpoints. The reads here do not.
   */
  async #repairKey(key: Uint8Array, others: readonly IndexEntry[]): Promise<boolean> {
    let wasWrong = false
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
      wasWrong = listed?.length !== entries.length || entries.some((entry, at) => !isSameEntry(entry, listed[at]!))
      if (wasWrong) update.replace(key, record, entries.length === 0 ? null : encodeIndexRecord(key, entries))
    })
    return wasWrong
  }

  /** Yields the records of a range in steps. Each step has its own iterator. */
  async *#steps({ gte, lt }: RecordRange, pace: Pace): AsyncGenerator<DatabaseRecord[]> {
    for (let rest: KeyBounds = { gte, lt }; ; ) {
      const records: DatabaseRecord[] = []
      let bytes = 0
      for await (const page of pagesOf(this.#components.database, { ...rest, limit: STEP.records, fillCache: false })) {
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
}

const dataKeysOf = (key: Uint8Array, entries: readonly IndexEntry[]): Uint8Array[] =>
  entries.map(({ partition, dataId }) => dataKey(partition, dataId, userKeyOfIndex(key)))
