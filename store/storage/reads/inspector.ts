/**
 * The scrubber's reads of the storage engine: fingerprints of a replica's items, the frames of the segments, and the
 * key index. Unlike other reads, they report a wrong checksum instead of throwing.
 *
 * Owns: the iterators that it opens. None stays open while the caller's `pace` waits.
 */
import type { Database } from '../../../membership/environment/index.ts'
import { write32, write48 } from '../../log/big-endian.ts'
import { isExpiring } from '../../protocol/ephemeral-records.ts'
import { isInternalKey } from '../../protocol/internal-keys.ts'
import { FINGERPRINT_BYTES } from '../../protocol/scrub-messages.ts'
import { type DatabaseRecord, type KeyBounds, pagesOf } from '../database/batches.ts'
import { checksumOf, damageIn, unlessDamaged } from '../checksum.ts'
import { frameAt } from '../wal/frames.ts'
import { decodeIndexRecord, encodeIndexRecord, type IndexEntry, sizeClassOf } from '../database/key-index.ts'
import {
  BINARY,
  type DataRecord,
  dataKey,
  decodeValue,
  expiryKey,
  indexKey,
  isPointer,
  type RecordRange,
  ranges,
  replicaOf,
  replicaRange,
  userKeyOf,
  userKeyOfIndex
} from '../database/layout.ts'
import type { Pace, TableDamage, VerifiesTables } from '../leveldb/level-tables.ts'
import { readOf, type SegmentReader } from './segment-reader.ts'
import type { SegmentStore } from '../segments/segment-store.ts'
import type { StoreIndex } from '../database/store-index.ts'
import { readSegment } from '../wal/wal.ts'

/** The size of one step. A step takes a few milliseconds of the event loop. */
export const STEP = Object.freeze({ records: 1024, bytes: 1024 * 1024 })

export interface InspectorComponents {
  readonly database: Database
  readonly index: StoreIndex
  readonly store: SegmentStore
  readonly values: SegmentReader
  readonly salt: number
}

/** Selects a replica's items with keys above `after` and up to `upTo`. Null means no bound. */
export interface ItemRange {
  readonly after: Uint8Array | null
  readonly upTo: Uint8Array | null
}

export interface ItemFingerprints {
  /** In key order, for each item: `keyHashOf` its key, and a hash of its version, value and expiry. */
  readonly fingerprints: Uint8Array
  /** The last key that was read, if the range has more items than fit. Otherwise null. */
  readonly stoppedAt: Uint8Array | null
  /** Describes the first wrong checksum, if any. */
  readonly damage: string | undefined
  readonly bytes: number
}

export const keyHashOf = (key: Uint8Array): number => checksumOf(key)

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

  /**
   * Reads and verifies the first items of a range, including their values in segments. The result reflects at least the
   * entries that were applied before the call.
   * @param steps how many times `STEP` to read at most
   */
  async fingerprints(partition: number, dataId: number, range: ItemRange, steps: number): Promise<ItemFingerprints> {
    await this.#components.index.flushReplica(partition, dataId)
    return await this.#components.values.protect(() => this.#fingerprints(partition, dataId, range, steps))
  }

  async #fingerprints(
    partition: number,
    dataId: number,
    { after, upTo }: ItemRange,
    steps: number
  ): Promise<ItemFingerprints> {
    const { database, values } = this.#components
    const all = replicaRange('data', partition, dataId)
    const bounds = {
      ...(after === null ? { gte: all.gte } : { gt: dataKey(partition, dataId, after) }),
      lt: upTo === null ? all.lt : Buffer.concat([dataKey(partition, dataId, upTo), Buffer.alloc(1)])
    }
    const items: { readonly key: Uint8Array; readonly stored: DataRecord }[] = []
    let damage: string | undefined
    let last: Uint8Array | null = null
    let stoppedAt: Uint8Array | null = null
    let [records, bytes] = [0, 0]
    for await (const page of pagesOf(database, { ...bounds, fillCache: false })) {
      for (const [key, record] of page) {
        if (records >= steps * STEP.records || bytes >= steps * STEP.bytes) stoppedAt = last
        if (stoppedAt !== null) break
        last = userKeyOf(key)
        records++
        bytes += key.length + record.length
        try {
          const stored = decodeValue(key, record)
          items.push({ key: last, stored })
          if (isPointer(stored.value)) bytes += stored.value.length
        } catch (error) {
          damage ??= damageIn(error)
        }
      }
      if (stoppedAt !== null) break
    }
    try {
      await values.readAll(items.flatMap(({ stored: { value } }) => (isPointer(value) ? [readOf(value)] : [])))
    } catch (error) {
      damage ??= damageIn(error)
    }
    const expiryRecords = await this.#read(
      items.flatMap(({ key, stored: { expires } }) =>
        isExpiring(expires) ? [expiryKey(partition, dataId, expires, key)] : []
      )
    )
    const fingerprints = Buffer.allocUnsafe(FINGERPRINT_BYTES * items.length)
    const content = Buffer.alloc(20)
    let [at, expiring] = [0, 0]
    for (const { key, stored } of items) {
      const { value, seq, expires } = stored
      // A value whose record is missing from the expiry index would never expire while this replica leads.
      const expiryRecord = isExpiring(expires) ? expiryRecords[expiring++] : undefined
      let end = write48(content, write48(content, 0, seq), expires === undefined ? 0 : expires + 1)
      end = write32(content, end, isPointer(value) ? value.checksum : checksumOf(value))
      write32(content, end, expiryRecord === undefined ? 0 : checksumOf(expiryRecord.subarray(0, 6)))
      at = write32(fingerprints, write32(fingerprints, at, keyHashOf(key)), checksumOf(content))
    }
    return { fingerprints, stoppedAt, damage, bytes }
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
