/**
 * Tracks which replicas have data records in the database, so that an update can skip reads whose result is known.
 *
 * - A key above all keys that a replica has ever stored has no record. The chunks of a full transfer arrive in key
 *   order.
 * - An indexed key belongs to one partition: nodes refuse it in any other, and the partition count never changes. If
 *   the database has only one replica of that partition, the key index lists no other. The records of transactions have
 *   the same keys in all partitions, but are not indexed.
 *
 * Nothing is stored. Until `restore` is called, as during recovery, every record must be read.
 *
 * Pure.
 */
import { read16, read32 } from '../../log/big-endian.ts'
import { copyBytes } from '../../log/byte-writer.ts'
import type { HashedKey } from './key-hasher.ts'
import { compareAt } from './record-table.ts'

/**
 * The highest data key that a replica has ever stored, `bytes[0..length)`, which is empty at first. Undefined if it is
 * unknown. It lives as long as its replica, so it must not come from Node's buffer pool, whose slab it would keep alive.
 */
type HighestKey = { bytes: Uint8Array; length: number } | undefined

export class StoredReplicas {
  /** By partition and data ID. */
  readonly #replicas = new Map<number, Map<number, HighestKey>>()
  #isRestored = false

  /** @param states name every replica that has data records */
  restore(states: ReadonlyMap<number, { readonly dataId: number | undefined }>): void {
    for (const [partition, { dataId }] of states)
      if (dataId !== undefined) this.#replicas.set(partition, new Map([[dataId, undefined]]))
    this.#isRestored = true
  }

  /** Notes that a replica is about to get records. Call it for all replicas of a batch before the first record. */
  register(partition: number, dataId: number): void {
    if (!this.#isRestored) return
    let replicas = this.#replicas.get(partition)
    if (replicas === undefined) this.#replicas.set(partition, (replicas = new Map<number, HighestKey>()))
    if (!replicas.has(dataId)) replicas.set(dataId, { bytes: new Uint8Array(0), length: 0 })
  }

  /** Notes that a data record of a registered replica is about to be written. Returns true if it is certainly new. */
  add({ bytes, keyStart, keyEnd }: HashedKey): boolean {
    const highest = this.#replicas.get(read16(bytes, keyStart + 1))?.get(read32(bytes, keyStart + 3))
    if (highest === undefined || compareAt(bytes, keyStart, keyEnd, highest.bytes, 0, highest.length) <= 0) return false
    if (keyEnd - keyStart > highest.bytes.length) highest.bytes = new Uint8Array(keyEnd - keyStart)
    highest.length = copyBytes(highest.bytes, 0, bytes, keyStart, keyEnd)
    return true
  }

  /** False if the database certainly has no data record of the replica. */
  mayHave(partition: number, dataId: number): boolean {
    return !this.#isRestored || this.#replicas.get(partition)?.has(dataId) === true
  }

  /** Call it once the database has no record of the replica left. */
  remove(partition: number, dataId: number): void {
    this.#replicas.get(partition)?.delete(dataId)
  }

  hasOneReplica(partition: number): boolean {
    return this.#replicas.get(partition)?.size === 1
  }
}
