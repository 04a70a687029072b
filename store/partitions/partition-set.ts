/**
 * A set of partition numbers, in insertion order. Every message adds its partition to such a set, and a `Set` would
 * keep reallocating its table.
 *
 * Pure.
 */
import { PARTITIONS_MAX } from '../../ring/index.ts'

export class PartitionSet {
  #members: number[] = []
  /** Indexed by partition: 1 for a member. */
  readonly #flags = new Uint8Array(PARTITIONS_MAX)

  get size(): number {
    return this.#members.length
  }

  has(partition: number): boolean {
    return this.#flags[partition] === 1
  }

  add(partition: number): void {
    if (this.#flags[partition] === 1) return
    this.#flags[partition] = 1
    this.#members.push(partition)
  }

  /** Empties the set, and returns its members. */
  take(): readonly number[] {
    const members = this.#members
    this.#members = []
    for (const partition of members) this.#flags[partition] = 0
    return members
  }
}
