/**
 * Builds one update of the database: the changes to its records, and all that follows from a change to a data record.
 * That is the key index (key-index.ts), the totals, the live bytes of the segments, and the compactor's counts. A
 * memtable's items also get their records in the expiry index, in place of those of the items that they replace.
 *
 * These depend on the record that a change replaces. The builder looks for it in the cache, which it keeps up to date
 * with a memtable's items. It lists the keys whose records it does not know, and its caller reads them.
 */
import { read16, read32 } from '../../log/big-endian.ts'
import { copyBytes } from '../../log/byte-writer.ts'
import { EXACT_EXPIRY_LEVEL } from '../../../protocol/cluster/levels.ts'
import { isExpiring } from '../../../protocol/records/ephemeral-records.ts'
import { isInternalKeyAt } from '../../../protocol/records/internal-keys.ts'
import { writeChecksumAt } from '../base/checksum.ts'
import { type SegmentTable, weightOf } from '../segments/segment-table.ts'
import type { DatabaseChange, DatabaseRecord } from '../base/batches.ts'
import type { Compactor } from './compactor.ts'
import { addSoleEntry, type IndexEdit, sizeClassOfLength } from './key-index.ts'
import {
  damageOfValue,
  expiresIn,
  EXPIRING_BYTES,
  expiryKey,
  hasPointer,
  isDataKey,
  replicaOf,
  segmentIn,
  USER_KEY_START,
  userKeyOf,
  valueLengthIn,
  writeExpiring
} from '../base/layout.ts'
import type { ChangeVisitor } from './memtable.ts'
import { DELETION, PackedBatch } from '../base/packed-batch.ts'
import type { RecordCache } from './record-cache.ts'
import type { PackedRecord } from './record-table.ts'
import type { StoredReplicas } from './stored-replicas.ts'

/** See `Checkpoint` in store-index.ts. */
export interface DataTotals {
  liveBytes: number
  recordBytes: number
}

export interface UpdateBuilderComponents {
  readonly stored: StoredReplicas
  readonly cache: RecordCache
  readonly segments: SegmentTable
  readonly compactor: Compactor
  /** Updated with each change. */
  readonly totals: DataTotals
  /** The time at which the update began. */
  readonly now: number
  readonly level: number
}

/** An item from a memtable, as far as it matters to the record which it replaces. */
interface ItemChange {
  readonly key: Uint8Array
  /** The length of the new record, or `DELETION`. */
  readonly length: number
  readonly expires: number | undefined
}

/** True for two keys of the same kind of record and the same replica. */
const haveSamePrefix = (a: Uint8Array, b: Uint8Array): boolean =>
  read32(a, 0) === read32(b, 0) && read32(a, USER_KEY_START - 4) === read32(b, USER_KEY_START - 4)

const sizeClassAfter = (length: number): number | undefined =>
  length === DELETION ? undefined : sizeClassOfLength(length)

export class UpdateBuilder implements ChangeVisitor {
  readonly batch: PackedBatch
  /** The changes to the key index that need its current records. */
  readonly indexEdits: IndexEdit[] = []
  readonly #components: UpdateBuilderComponents
  /** True if a data record changes in another way than through `item`, so that its copy in the cache is outdated. */
  outdatesCache = false
  #unread: ItemChange[] = []

  constructor(components: UpdateBuilderComponents, capacityBytes?: number) {
    this.#components = components
    this.batch = new PackedBatch(capacityBytes)
  }

  /** See `DatabaseUpdate.replace`. */
  replace(key: Uint8Array, before: Uint8Array | undefined, after: Uint8Array | null): void {
    this.outdatesCache ||= isDataKey(key)
    if (after !== null) this.#put(key, after)
    this.#supersede(key, before?.length ?? DELETION, after?.length ?? DELETION)
    this.#uncount(key, before)
  }

  /** See `DatabaseUpdate.rewrite`. */
  rewrite(key: Uint8Array, record: Uint8Array | null): void {
    this.outdatesCache ||= isDataKey(key)
    this.batch.add(key, record)
  }

  /** See `DatabaseUpdate.remove`. */
  remove(records: readonly DatabaseRecord[]): void {
    const { compactor, now } = this.#components
    let [first, bytes] = [0, 0]
    for (let index = 0; index < records.length; index++) {
      const key = records[index]![0]
      const record = records[index]![1]
      this.batch.add(key, null)
      this.outdatesCache ||= isDataKey(key)
      if (isDataKey(key)) this.#resize(key, record.length, DELETION)
      this.#uncount(key, record)
      bytes += key.length + record.length
      if (index + 1 < records.length && haveSamePrefix(key, records[index + 1]![0])) continue
      compactor.deleted(now, records[first]![0], key, index + 1 - first, bytes)
      first = index + 1
      bytes = 0
    }
  }

  item(item: PackedRecord): void {
    const { stored, cache } = this.#components
    const { bytes, keyStart, keyEnd, end } = item
    const isNew = stored.add(item)
    const cached = cache.find(item)
    const length = end === keyEnd ? DELETION : end - keyEnd
    if (length !== DELETION) this.#putItem(item)
    if (isNew || (cached !== undefined && cached.end === cached.keyEnd)) {
      if (length !== DELETION) this.#editIndex(bytes, keyStart, keyEnd, sizeClassOfLength(length))
    } else {
      const expires = length === DELETION ? undefined : expiresIn(bytes, keyEnd)
      const change: ItemChange = { key: bytes.subarray(keyStart, keyEnd), length, expires }
      if (cached === undefined) this.#unread.push(change)
      else this.#replaceCached(change, cached)
    }
    // New keys in ascending order come from a transfer or a load, and would only displace the keys that are in use.
    if (!isNew || cached !== undefined) cache.set(item, bytes, keyEnd, end)
  }

  /** Adds a data record, and its record in the expiry index if it has a TTL. */
  #putItem({ bytes: source, keyStart, keyEnd, end }: PackedRecord): void {
    const { batch } = this
    const keyLength = keyEnd - keyStart
    const at = batch.reserve(keyLength, end - keyEnd)
    writeChecksumAt(batch.bytes, at, at + keyLength, copyBytes(batch.bytes, at, source, keyStart, end))
    this.#count(keyLength, source, keyEnd, end, 1)
    if (!isExpiring(expiresIn(source, keyEnd))) return
    const expiringAt = batch.reserve(keyLength + EXPIRING_BYTES.extraKey, EXPIRING_BYTES.record)
    writeExpiring(batch.bytes, expiringAt, source, keyStart, keyEnd)
  }

  #replaceCached(change: ItemChange, { bytes, keyEnd, end }: PackedRecord): void {
    this.#supersede(change.key, end - keyEnd, change.length)
    this.#count(change.key.length, bytes, keyEnd, end, -1)
    this.#unindexExpiry(change, expiresIn(bytes, keyEnd))
  }

  otherRecord([key, record]: DatabaseChange): void {
    this.batch.add(key, record)
  }

  /** The keys whose current records the changes from a memtable need. Pass these records to `wereRead`. */
  get unreadKeys(): Uint8Array[] {
    return this.#unread.map(({ key }) => key)
  }

  wereRead(records: readonly (Uint8Array | undefined)[]): void {
    const changes = this.#unread
    this.#unread = []
    for (let index = 0; index < changes.length; index++) {
      const change = changes[index]!
      const before = records[index]
      this.#supersede(change.key, before?.length ?? DELETION, change.length)
      this.#uncount(change.key, before)
      if (before !== undefined) this.#unindexExpiry(change, expiresIn(before))
    }
  }

  /**
   * Deletes the record that a replaced item has in the expiry index (rule S41). Below that rule's level, the record must
   * stay: a leader that finds none logs no sweep, and the indexes of older nodes would never be trimmed.
   */
  #unindexExpiry({ key, length, expires }: ItemChange, before: number | undefined): void {
    const { level, compactor, now } = this.#components
    if (!isExpiring(before) || before === expires || level < EXACT_EXPIRY_LEVEL) return
    const { partition, dataId } = replicaOf(key)
    const indexed = expiryKey(partition, dataId, before, userKeyOf(key))
    this.batch.add(indexed, null)
    // A renewal earns no credit, which would be several times what it writes. Later writes compact its tombstone.
    if (length === DELETION) compactor.deleted(now, indexed)
  }

  #put(key: Uint8Array, record: Uint8Array): void {
    this.batch.add(key, record)
    if (isDataKey(key)) this.#count(key.length, record, 0, record.length, 1)
  }

  /**
   * Accounts for the record that a change replaces, except in the totals. A new record is already in the batch, but a deletion is added only
   * if there is something to delete.
   * @param lengthBefore the length of the replaced record, or `DELETION` if there is none
   * @param length the same for the new record
   */
  #supersede(key: Uint8Array, lengthBefore: number, length: number): void {
    if (length === DELETION && lengthBefore === DELETION) return
    if (length === DELETION) this.batch.add(key, null)
    if (isDataKey(key)) this.#resize(key, lengthBefore, length)
    // A record that shrinks a lot counts as a deletion, since its small successors would not trigger a compaction.
    if (lengthBefore > 4 * length)
      this.#components.compactor.deleted(this.#components.now, key, key, 1, key.length + lengthBefore)
  }

  /** Updates the key index if a data record appears, disappears or changes its size class. */
  #resize(key: Uint8Array, lengthBefore: number, length: number): void {
    const sizeClass = sizeClassAfter(length)
    if (sizeClass !== sizeClassAfter(lengthBefore)) this.#editIndex(key, 0, key.length, sizeClass)
  }

  /** Subtracts a replaced record that was read from the database from the totals. */
  #uncount(key: Uint8Array, before: Uint8Array | undefined): void {
    // A damaged record must stay deletable, or its replica could not be rebuilt. Its bytes then remain counted as live.
    if (before !== undefined && isDataKey(key) && damageOfValue(key, before) === undefined)
      this.#count(key.length, before, 0, before.length, -1)
  }

  /** @param bytes holds the key of the data record between `start` and `end` */
  #editIndex(bytes: Uint8Array, start: number, end: number, sizeClass: number | undefined): void {
    const { stored, compactor, now } = this.#components
    if (isInternalKeyAt(bytes, start + USER_KEY_START, end)) return
    if (!stored.hasOneReplica(read16(bytes, start + 1))) {
      this.indexEdits.push({ dataKey: bytes.subarray(start, end), sizeClass })
      return
    }
    const at = addSoleEntry(this.batch, bytes, start, end, sizeClass)
    if (sizeClass === undefined)
      compactor.deletedFromIndex(now, this.batch.bytes, at, at + 1 + end - start - USER_KEY_START)
  }

  /** Counts the data record `bytes[start..end)` as added or as removed. */
  #count(keyLength: number, bytes: Uint8Array, start: number, end: number, sign: 1 | -1): void {
    const { totals, segments } = this.#components
    const valueLength = valueLengthIn(bytes, start, end)
    totals.liveBytes += sign * (keyLength - USER_KEY_START + valueLength)
    totals.recordBytes += sign * (keyLength + end - start)
    if (hasPointer(bytes, start))
      segments.count(segmentIn(bytes, start), sign * weightOf(keyLength - USER_KEY_START, valueLength))
  }
}
