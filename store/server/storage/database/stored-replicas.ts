/**
 * Tracks which replicas have data records in the database, so that an update can skip reads whose result is known.
 *
 * - A key above all keys that a replica has ever stored has no record. The chunks of a full transfer arrive in key
 *   order.
 * - The slot of a transaction's record is empty if its last change in the database was a deletion. Most records are
 *   erased before the next checkpoint, which therefore deletes the same few slots each time.
 * - An indexed key belongs to one partition: nodes refuse it in any other, and the partition count never changes. If
 *   the database has only one replica of that partition, the key index lists no other. The records of transactions have
 *   the same keys in all partitions, but are not indexed.
 *
 * Nothing is stored. Until `restore` is called, as during recovery, every record must be read.
 *
 * Pure.
 */
import { isRecordKeyText } from '../../../protocol/transaction-records.ts'

/** Sorts after every key name, whose characters are bytes. */
const UNKNOWN = '\u0100'

interface StoredKeys {
  /** An upper bound for the names of the replica's keys. */
  highest: string
  /** The names of slots that have no record. */
  emptySlots: Set<string> | undefined
}

export class StoredReplicas {
  /** By partition and data ID. */
  readonly #replicas = new Map<number, Map<number, StoredKeys>>()
  #isRestored = false

  /** @param states name every replica that has data records */
  restore(states: ReadonlyMap<number, { readonly dataId: number | undefined }>): void {
    for (const [partition, { dataId }] of states)
      if (dataId !== undefined)
        this.#replicas.set(partition, new Map([[dataId, { highest: UNKNOWN, emptySlots: undefined }]]))
    this.#isRestored = true
  }

  /** Notes that a replica is about to get records. Call it for all replicas of a batch before the first record. */
  register(partition: number, dataId: number): void {
    if (!this.#isRestored) return
    let replicas = this.#replicas.get(partition)
    if (replicas === undefined) this.#replicas.set(partition, (replicas = new Map<number, StoredKeys>()))
    if (!replicas.has(dataId)) replicas.set(dataId, { highest: '', emptySlots: undefined })
  }

  /**
   * Notes that a key of a registered replica is about to be written. Returns true if it certainly has no record yet.
   * @param name the user's key, with one character per byte
   */
  add(partition: number, dataId: number, name: string, isDeletion: boolean): boolean {
    const keys = this.#replicas.get(partition)?.get(dataId)
    if (keys === undefined) return false
    const wasEmpty = isRecordKeyText(name) && changeSlot((keys.emptySlots ??= new Set()), name, isDeletion)
    if (name <= keys.highest) return wasEmpty
    keys.highest = name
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

/** Returns true if the slot was known to be empty before the change. */
function changeSlot(emptySlots: Set<string>, name: string, isDeletion: boolean): boolean {
  if (!isDeletion) return emptySlots.delete(name)
  if (emptySlots.has(name)) return true
  emptySlots.add(name)
  return false
}
