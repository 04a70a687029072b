/**
 * A placement under construction. A strategy assigns the replicas, and `step.ts` turns the result into an immutable
 * table.
 *
 * A draft contains only stores that are present and have a positive weight. Each change takes O(R) time, regardless of
 * the number of stores and partitions. `table-data.ts` defines the terms *store index* and *slot*. Public names, such
 * as `Placement.seats` and `seatBefore`, call a slot a seat.
 *
 * Pure.
 */
import { RingError } from './errors.ts'
import type { Shares } from './shares.ts'
import { EMPTY } from './table-data.ts'

export interface DraftInput {
  readonly partitions: number
  /** R, the length of a row. */
  readonly replicas: number
  readonly shares: Shares
  /** The zone of each store. */
  readonly zones: Int32Array
  /** A tie-breaking hash for each store. */
  readonly seeds: Int32Array
  /** The previous placement's rows, renumbered to the current store indexes. */
  readonly before: Int32Array
  /** The epoch since which each slot of `before` has been held. */
  readonly beforeEpochs: Uint32Array
}

/**
 * A placement under construction, which a strategy fills with `add`. A *store index* is a store's index in
 * {@link Step.records}, and a *cell* is an index into `cells`.
 */
export class Draft {
  /** The number of partitions. */
  readonly partitions: number
  /** The requested number of replicas per partition, which is the length of a row. */
  readonly replicas: number
  /** Each store's fair share. `shares.replicas` is the number of stores to assign to each partition. */
  readonly shares: Shares
  /** The zone number of each store. */
  readonly zones: Int32Array
  /** A hash of each store's store ID, for breaking ties. */
  readonly seeds: Int32Array
  /** One row of R store indexes per partition. The first `held[p]` cells of row p are in use. */
  readonly cells: Int32Array
  /** The number of stores assigned to each partition so far. */
  readonly held: Uint8Array
  /** The number of replicas assigned to each store. */
  readonly counts: Int32Array
  readonly #before: Int32Array
  readonly #beforeEpochs: Uint32Array
  /**
   * Each store's cells as a doubly linked list, for O(1) insertion and removal. Invariant: the list has
   * `counts[storeIndex]` entries.
   */
  readonly #first: Int32Array
  readonly #next: Int32Array
  readonly #previous: Int32Array

  /** @internal */
  constructor({ partitions, replicas, shares, zones, seeds, before, beforeEpochs }: DraftInput) {
    this.partitions = partitions
    this.replicas = replicas
    this.shares = shares
    this.zones = zones
    this.seeds = seeds
    this.#before = before
    this.#beforeEpochs = beforeEpochs
    this.cells = new Int32Array(partitions * replicas).fill(EMPTY)
    this.held = new Uint8Array(partitions)
    this.counts = new Int32Array(zones.length)
    this.#first = new Int32Array(zones.length).fill(EMPTY)
    this.#next = new Int32Array(partitions * replicas)
    this.#previous = new Int32Array(partitions * replicas)
  }

  /** The partition that a cell belongs to. */
  partitionOfCell(cell: number): number {
    return Math.trunc(cell / this.replicas)
  }

  /** Whether a store is assigned to a partition. */
  holds(partition: number, storeIndex: number): boolean {
    const start = partition * this.replicas
    for (let cell = start; cell < start + this.held[partition]!; cell++)
      if (this.cells[cell] === storeIndex) return true
    return false
  }

  /** Counts a zone's replicas of a partition, ignoring the cell `except`. */
  zoneSeats(partition: number, zone: number, except = EMPTY): number {
    const start = partition * this.replicas
    let slots = 0
    for (let cell = start; cell < start + this.held[partition]!; cell++) {
      if (cell !== except && this.zones[this.cells[cell]!] === zone) slots++
    }
    return slots
  }

  /**
   * Whether `storeIndex` may take a free cell of `partition`, or the cell `instead`. It must not already hold the
   * partition, and its zone must be below the limit.
   */
  admits(partition: number, storeIndex: number, instead = EMPTY): boolean {
    return (
      !this.holds(partition, storeIndex) &&
      this.zoneSeats(partition, this.zones[storeIndex]!, instead) < this.shares.depth
    )
  }

  /** The index of the store's replica of a partition in the previous placement, or -1. */
  seatBefore(partition: number, storeIndex: number): number {
    const start = partition * this.replicas
    for (let index = start; index < start + this.replicas; index++) if (this.#before[index] === storeIndex) return index
    return EMPTY
  }

  /** The epoch since which a store has held a partition, or 0 if it did not hold it in the previous placement. */
  seatEpoch(partition: number, storeIndex: number): number {
    const slot = this.seatBefore(partition, storeIndex)
    return slot === EMPTY ? 0 : this.#beforeEpochs[slot]!
  }

  /** A partition's previous preferred leader, or -1. */
  firstBefore(partition: number): number {
    return this.#before[partition * this.replicas]!
  }

  /**
   * A partition's row in the previous placement. Creating the array view is slow, so avoid calling this for every
   * partition.
   */
  rowBefore(partition: number): Int32Array {
    return this.#before.subarray(partition * this.replicas, (partition + 1) * this.replicas)
  }

  /** The stores assigned to a partition. As slow as `rowBefore`. */
  row(partition: number): Int32Array {
    return this.cells.subarray(partition * this.replicas, partition * this.replicas + this.held[partition]!)
  }

  /** The cells assigned to a store index, in a deterministic order. */
  cellsOf(storeIndex: number): number[] {
    const cells: number[] = []
    for (let cell = this.#first[storeIndex]!; cell !== EMPTY; cell = this.#next[cell]!) cells.push(cell)
    return cells
  }

  /**
   * Assigns a store to a partition.
   * @throws {RingError} `RING_INVARIANT` if the partition already has `replicas` stores.
   */
  add(partition: number, storeIndex: number): void {
    const held = this.held[partition]!
    if (held >= this.replicas)
      throw new RingError('RING_INVARIANT', `partition ${partition} already has all its replicas`)
    this.held[partition] = held + 1
    this.#link(partition * this.replicas + held, storeIndex)
  }

  /** Assigns a different store to an occupied cell. */
  replace(cell: number, storeIndex: number): void {
    this.#unlink(cell)
    this.#link(cell, storeIndex)
  }

  /** Frees a cell. The last entry of its row moves into it. */
  remove(cell: number): void {
    const partition = this.partitionOfCell(cell)
    const last = partition * this.replicas + --this.held[partition]!
    this.#unlink(cell)
    if (last === cell) return
    const moved = this.cells[last]!
    this.#unlink(last)
    this.#link(cell, moved)
  }

  #link(cell: number, storeIndex: number): void {
    this.cells[cell] = storeIndex
    this.counts[storeIndex]!++
    const first = this.#first[storeIndex]!
    this.#next[cell] = first
    this.#previous[cell] = EMPTY
    if (first !== EMPTY) this.#previous[first] = cell
    this.#first[storeIndex] = cell
  }

  #unlink(cell: number): void {
    const storeIndex = this.cells[cell]!
    const [next, previous] = [this.#next[cell]!, this.#previous[cell]!]
    if (previous === EMPTY) this.#first[storeIndex] = next
    else this.#next[previous] = next
    if (next !== EMPTY) this.#previous[next] = previous
    this.cells[cell] = EMPTY
    this.counts[storeIndex]!--
  }
}
