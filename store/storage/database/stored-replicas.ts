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

/** Sorts after every key name, whose characters are bytes. */
const UNKNOWN = '\u0100'

export class StoredReplicas {
  /** By partition and data ID, an upper bound for the names of the replica's keys. */
  readonly #highest = new Map<number, Map<number, string>>()
  #isRestored = false

  /** @param states name every replica that has data records */
  restore(states: ReadonlyMap<number, { readonly dataId: number | undefined }>): void {
    for (const [partition, { dataId }] of states)
      if (dataId !== undefined) this.#highest.set(partition, new Map([[dataId, UNKNOWN]]))
    this.#isRestored = true
  }

  /** Notes that a replica is about to get records. Call it for all replicas of a batch before the first record. */
  register(partition: number, dataId: number): void {
    if (!this.#isRestored) return
    let replicas = this.#highest.get(partition)
    if (replicas === undefined) this.#highest.set(partition, (replicas = new Map<number, string>()))
    if (!replicas.has(dataId)) replicas.set(dataId, '')
  }

  /**
   * Notes that a key of a registered replica is about to be written. Returns true if it certainly has no record yet.
   * @param name the user's key, with one character per byte
   */
  add(partition: number, dataId: number, name: string): boolean {
    const replicas = this.#highest.get(partition)
    if (name <= (replicas?.get(dataId) ?? UNKNOWN)) return false
    replicas!.set(dataId, name)
    return true
  }

  /** False if the database certainly has no data record of the replica. */
  mayHave(partition: number, dataId: number): boolean {
    return !this.#isRestored || this.#highest.get(partition)?.has(dataId) === true
  }

  /** Call it once the database has no record of the replica left. */
  remove(partition: number, dataId: number): void {
    this.#highest.get(partition)?.delete(dataId)
  }

  hasOneReplica(partition: number): boolean {
    return this.#highest.get(partition)?.size === 1
  }
}
