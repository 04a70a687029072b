/**
 * Holds the records that are in the write-ahead log but not yet in the database. Only the latest change to each key is
 * kept.
 *
 * Data and expiry records are grouped by replica. A checkpoint therefore reads and writes neighboring keys together.
 *
 * Pure.
 */
import { read16, read32 } from '../log/big-endian.ts'
import { asBuffer } from '../log/byte-writer.ts'
import type { DatabaseChange } from './batches.ts'
import {
  dataKey,
  encodeExpiring,
  encodeValue,
  expiresIn,
  expiryKey,
  isDataKey,
  isExpiryKey,
  type Pointer,
  replicaKey
} from './layout.ts'

/** Converts a key to a string for use in maps, with one character per byte. */
export const mapKeyOf = (key: Uint8Array): string => asBuffer(key).toString('latin1')

/** The group of the records that belong to no replica's data. */
const OTHERS = -1

const groupOf = (key: Uint8Array): number =>
  isDataKey(key) || isExpiryKey(key) ? replicaKey(read16(key, 1), read32(key, 3)) : OTHERS

export class Memtable {
  readonly #groups = new Map<number, Map<string, DatabaseChange>>()
  /** The number of keys. */
  size = 0
  /** The size of the keys and their latest records. */
  bytes = 0
  /** The number of changes added, including changes that were later replaced. */
  added = 0

  /** Takes ownership of `key` and `record`, which must not be modified afterwards. A null record deletes the key. */
  set(key: Uint8Array, record: Uint8Array | null): void {
    this.#set(key, record)
  }

  /** Copies an item into a data record and, if it expires, into a record of the expiry index. Null deletes the item. */
  setItem(
    partition: number,
    dataId: number,
    userKey: Uint8Array,
    seq: number,
    value: Uint8Array | Pointer | null,
    expires?: number
  ): void {
    const key = dataKey(partition, dataId, userKey)
    const before = this.#set(key, value === null ? null : encodeValue(key, seq, value, expires))
    // Readers would ignore the index record of the replaced value, so the database need not get it.
    const expiredBefore = before == null ? undefined : expiresIn(before)
    if (expiredBefore !== undefined) this.#forget(expiryKey(partition, dataId, expiredBefore, userKey))
    if (expires === undefined) return
    const expiring = expiryKey(partition, dataId, expires, userKey)
    this.#set(expiring, encodeExpiring(expiring, seq))
  }

  /** Returns the record that this change replaces in the memtable. */
  #set(key: Uint8Array, record: Uint8Array | null): Uint8Array | null | undefined {
    let group = this.#groups.get(groupOf(key))
    if (group === undefined) this.#groups.set(groupOf(key), (group = new Map<string, DatabaseChange>()))
    const name = mapKeyOf(key)
    const before = group.get(name)
    // Keeping the earlier key lets the new one die young, which spares the garbage collector a copy.
    group.set(name, [before?.[0] ?? key, record])
    if (before === undefined) this.size++
    this.bytes += (record?.length ?? 0) + (before === undefined ? key.length : -(before[1]?.length ?? 0))
    this.added++
    return before?.[1]
  }

  #forget(key: Uint8Array): void {
    const change = this.get(key)
    if (change === undefined) return
    this.#groups.get(groupOf(key))!.delete(mapKeyOf(key))
    this.size--
    this.bytes -= key.length + (change[1]?.length ?? 0)
  }

  get(key: Uint8Array): DatabaseChange | undefined {
    return this.#groups.get(groupOf(key))?.get(mapKeyOf(key))
  }

  hasChangesOf(partition: number, dataId: number): boolean {
    return this.#groups.has(replicaKey(partition, dataId))
  }

  /** Appends all changes to `changes`, and returns that array. */
  copyTo(changes: DatabaseChange[]): DatabaseChange[] {
    for (const group of this.#groups.values()) for (const change of group.values()) changes.push(change)
    return changes
  }
}
