/**
 * The key index: the keys of all replicas on a node in one order, so that a scan finds the next keys without reading
 * each partition.
 *
 *     k <key>   ->   { <partition:2> <replica:4> <size class:1> } <checksum:4>
 *
 * The record lists the replicas that have the key. That is usually one, and more while a full transfer is being
 * received or an old replica is being deleted. The list cannot be part of the database key, because a suffix would
 * change the order of keys of different lengths.
 *
 * Invariant: the index lists a replica under a key exactly when the database has that data record. The index is not in
 * the write-ahead log. update-builder.ts derives it from each change to the data and writes both in one batch.
 * Overwriting a key leaves the index alone unless the size class changes.
 *
 * Internal keys are not indexed. Scans hide them, and the records of locks and transactions come and go quickly.
 *
 * Pure.
 */
import { read16, read32, write16, write32 } from '../../log/big-endian.ts'
import { copyBytes } from '../../log/byte-writer.ts'
import { isInternalKey } from '../../../protocol/records/internal-keys.ts'
import { keyText } from '../../../protocol/records/key-range.ts'
import { type DatabaseChange, SLICE_RECORDS } from '../base/batches.ts'
import { CHECKSUM_BYTES, damaged, verifyChecksum, writeChecksum, writeChecksumAt } from '../base/checksum.ts'
import { indexKey, replicaOf, TAG, USER_KEY_START, userKeyOf } from '../base/layout.ts'
import { DELETION, type PackedBatch } from '../base/packed-batch.ts'

const ENTRY_BYTES = 7

/**
 * The largest data record of each size class, in bytes. Storage plugins keep values of any size in the data records, so
 * a scan needs this bound to decide how many records it can request at once.
 */
const SIZE_CLASSES = Object.freeze([4 * 1024, 64 * 1024, 1024 * 1024, 16 * 1024 * 1024])

/** A replica that has a key. */
export interface IndexEntry {
  readonly partition: number
  readonly dataId: number
  readonly sizeClass: number
}

/** A change to a data record that the index must reflect. `sizeClass` is undefined if the record is deleted. */
export interface IndexEdit {
  readonly dataKey: Uint8Array
  readonly sizeClass: number | undefined
}

export function sizeClassOfLength(recordLength: number): number {
  let sizeClass = 0
  while (sizeClass < SIZE_CLASSES.length - 1 && recordLength > SIZE_CLASSES[sizeClass]!) sizeClass++
  return sizeClass
}

/** Undefined if there is no record. */
export const sizeClassOf = (record: Uint8Array | null | undefined): number | undefined =>
  record == null ? undefined : sizeClassOfLength(record.length)

export const recordBytesMax = (sizeClass: number): number => SIZE_CLASSES[sizeClass]!

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
export function decodeIndexRecord(key: Uint8Array, record: Uint8Array): IndexEntry[] {
  const body = verifyChecksum(key, record, 'a record of the key index')
  if (body.length % ENTRY_BYTES !== 0) throw damaged('a record of the key index has the wrong length')
  const entries: IndexEntry[] = []
  for (let at = 0; at < body.length; at += ENTRY_BYTES)
    entries.push({ partition: read16(body, at), dataId: read32(body, at + 2), sizeClass: body[at + 6]! })
  return entries
}

export function encodeIndexRecord(key: Uint8Array, entries: readonly IndexEntry[]): Uint8Array {
  const record = Buffer.allocUnsafe(entries.length * ENTRY_BYTES + CHECKSUM_BYTES)
  let at = 0
  for (const { partition, dataId, sizeClass } of entries) {
    at = write32(record, write16(record, at, partition), dataId)
    record[at++] = sizeClass
  }
  return writeChecksum(key, record)
}

/**
 * Adds the index record of a key that no other replica has, so that its previous record needs no read. Returns the
 * offset of the index key in the batch.
 * @param bytes holds the key of the data record between `start` and `end`
 * @param sizeClass undefined if the data record is deleted
 */
export function addSoleEntry(
  batch: PackedBatch,
  bytes: Uint8Array,
  start: number,
  end: number,
  sizeClass: number | undefined
): number {
  const userKeyStart = start + USER_KEY_START
  const at = batch.reserve(1 + end - userKeyStart, sizeClass === undefined ? DELETION : ENTRY_BYTES + CHECKSUM_BYTES)
  const target = batch.bytes
  target[at] = TAG.index
  const recordStart = copyBytes(target, at + 1, bytes, userKeyStart, end)
  if (sizeClass === undefined) return at
  // An entry starts with the partition and the data ID, which follow the tag in the data key.
  target[copyBytes(target, recordStart, bytes, start + 1, userKeyStart)] = sizeClass
  writeChecksumAt(target, at, recordStart, recordStart + ENTRY_BYTES + CHECKSUM_BYTES)
  return at
}

/**
 * Returns the changes to the index that correspond to `dataEdits`.
 *
 * @param read reads records as they are before the edits
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
export async function indexChanges(
  dataEdits: readonly IndexEdit[],
  read: (keys: Uint8Array[]) => Promise<(Uint8Array | undefined)[]>
): Promise<DatabaseChange[]> {
  const changes: DatabaseChange[] = []
  /** The position of each key in `changes`. Several replicas may change the same key in one batch. */
  const positions = new Map<string, number>()
  for (let from = 0; from < dataEdits.length; from += SLICE_RECORDS) {
    const edits = dataEdits.slice(from, from + SLICE_RECORDS).filter(edit => !isInternalKey(userKeyOf(edit.dataKey)))
    const keys = edits.map(edit => indexKey(userKeyOf(edit.dataKey)))
    const stored = await read(keys)
    keys.forEach((key, index) => {
      const name = keyText(key)
      const position = positions.get(name) ?? changes.length
      const before = position < changes.length ? changes[position]![1] : stored[index]
      positions.set(name, position)
      changes[position] = [key, editedRecord(key, before, edits[index]!)]
    })
  }
  return changes
}

/** Returns an index record after an edit, or null if no replica has the key any more. */
function editedRecord(
  key: Uint8Array,
  record: Uint8Array | null | undefined,
  { dataKey, sizeClass }: IndexEdit
): Uint8Array | null {
  const { partition, dataId } = replicaOf(dataKey)
  const entries =
    record == null
      ? []
      : decodeIndexRecord(key, record).filter(entry => entry.partition !== partition || entry.dataId !== dataId)
  if (sizeClass !== undefined) entries.push({ partition, dataId, sizeClass })
  return entries.length === 0 ? null : encodeIndexRecord(key, entries)
}
