/**
 * A set of partition numbers, in insertion order. Every message adds its partition to such a set, and a `Set` would
 * keep reallocating its table.
 *
 * Pure.
 */
export class PartitionSet {
  #members: number[] = []
  /** Indexed by partition: 1 for a member. */
  #flags = new Uint8Array(0)

  get size(): number {
    return this.#members.length
  }

  has(partition: number): boolean {
    return partition < this.#flags.length && this.#flags[partition] === 1
  }

  add(partition: number): void {
    if (partition >= this.#flags.length) this.#grow(partition)
    if (this.#flags[partition] === 1) return
    this.#flags[partition] = 1
    this.#members.push(partition)
  }

  #grow(partition: number): void {
    const flags = new Uint8Array(2 * (partition + 1))
    flags.set(this.#flags)
    this.#flags = flags
  }

  /** Empties the set, and returns its members. */
  take(): readonly number[] {
    const members = this.#members
    this.#members = []
    for (const partition of members) this.#flags[partition] = 0
    return members
  }
}
