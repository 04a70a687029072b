/**
 * The `Placement` implementation on top of `table-data.ts`.
 *
 * Pure and immutable. Derived values are computed lazily and cached.
 */
import { createHash } from 'node:crypto'
import { compareText } from '../membership/base/index.ts'
import type { StoreId } from '../membership/model/index.ts'
import { optionChecks, describeValue } from './validation.ts'
import type { PartitionIndex } from './partition.ts'
import type { Placement, Violation } from './placement.ts'
import { isActive, type StoreRecord, zoneIndexes } from './stores.ts'
import { EMPTY, type TableData } from './table-data.ts'
import { encodeTable } from './table-codec.ts'

/**
 * Returns the arrays of a caller-supplied placement.
 * @throws {RingError} RING_INVALID_OPTIONS if it is not a PlacementTable
 */
export function dataOf(placement: PlacementTable): TableData {
  const { data } = optionChecks.record(placement, 'the placement')
  if (!Array.isArray((data as TableData | undefined)?.records))
    optionChecks.fail('the placement must have been computed by a coterie/ring strategy')
  return data as TableData
}

/**
 * Mainly catches a key passed instead of a partition number, which would otherwise appear to have no replicas.
 * @throws {RingError} RING_INVALID_OPTIONS
 */
function checkIndex(partition: unknown): void {
  if (Number.isSafeInteger(partition) && (partition as number) >= 0) return
  optionChecks.fail(`partition must be a partition number, as returned by partitionOf, not ${describeValue(partition)}`)
}

/** The {@link Placement} that the built-in strategies and {@link choosingPlacement} produce. */
export class PlacementTable implements Placement {
  /** The underlying arrays, for strategies and encoding. Do not modify them. */
  readonly data: TableData
  #stores: readonly StoreId[] | undefined
  #digest: string | undefined
  #departures: ReadonlyMap<StoreId, number> | undefined
  #violations: readonly Violation[] | undefined
  #partitionsOf: PartitionIndex[][] | undefined
  readonly #rows: (readonly StoreId[] | undefined)[] = []

  /** Wraps table data, such as the result of {@link decodeTable}. */
  constructor(data: TableData) {
    this.data = data
  }

  /** See {@link Placement.epoch}. */
  get epoch(): number {
    return this.data.epoch
  }
  /** See {@link Placement.partitions}. */
  get partitions(): number {
    return this.data.partitions
  }
  /** See {@link Placement.replicas}. */
  get replicas(): number {
    return this.data.replicas
  }

  /** See {@link Placement.stores}. */
  get stores(): readonly StoreId[] {
    return (this.#stores ??= Object.freeze(
      this.data.records.filter(record => record.departedEpoch === 0).map(record => record.store)
    ))
  }

  /** See {@link Placement.seats}. */
  seats(partition: PartitionIndex): readonly StoreId[] {
    checkIndex(partition)
    return (this.#rows[partition] ??= Object.freeze(
      this.#names(this.data.seats, partition * this.replicas, this.#end(partition))
    ))
  }

  /** See {@link Placement.seatEpochs}. */
  seatEpochs(partition: PartitionIndex): readonly number[] {
    checkIndex(partition)
    return Array.from(this.data.seatEpochs.subarray(partition * this.replicas, this.#end(partition)))
  }

  /** See {@link Placement.formerHolders}. */
  formerHolders(partition: PartitionIndex): readonly StoreId[] {
    checkIndex(partition)
    const { offsets, slots } = this.data.former
    return this.#names(slots, offsets[partition]!, offsets[partition + 1]!)
  }

  /** See {@link Placement.partitionsOf}. */
  partitionsOf(store: StoreId): readonly PartitionIndex[] {
    const storeIndex = this.slotOf(store)
    return storeIndex === undefined ? [] : (this.#partitionsOf ??= this.#invert())[storeIndex]!
  }

  /** See {@link Placement.weightOf}. */
  weightOf(store: StoreId): number {
    const record = this.#record(store)
    return record?.departedEpoch === 0 ? record.weight : 0
  }

  /** See {@link Placement.zoneOf}. */
  zoneOf(store: StoreId): string {
    return this.#record(store)?.zone ?? ''
  }

  /** See {@link Placement.incarnationOf}. */
  incarnationOf(store: StoreId): number | undefined {
    return this.#record(store)?.incarnation
  }

  /** See {@link Placement.departures}. */
  get departures(): ReadonlyMap<StoreId, number> {
    const departed = (): StoreRecord[] => this.data.records.filter(record => record.departedEpoch > 0)
    return (this.#departures ??= new Map(departed().map(record => [record.store, record.departedEpoch])))
  }

  /** See {@link Placement.digest}. */
  get digest(): string {
    return (this.#digest ??= createHash('sha256').update(encodeTable(this.data)).digest('hex').slice(0, 32))
  }

  /** See {@link Placement.violations}. */
  get violations(): readonly Violation[] {
    return (this.#violations ??= Object.freeze(this.#findViolations()))
  }

  /**
   * Returns a store's index in `data.records` (not a slot, despite the public name), or undefined for an unknown store.
   */
  slotOf(store: StoreId): number | undefined {
    const { records } = this.data
    let low = 0
    let high = records.length - 1
    while (low <= high) {
      const middle = (low + high) >>> 1
      const order = compareText(records[middle]!.store, store)
      if (order === 0) return middle
      if (order < 0) low = middle + 1
      else high = middle - 1
    }
    return undefined
  }

  #record(store: StoreId): StoreRecord | undefined {
    const storeIndex = this.slotOf(store)
    return storeIndex === undefined ? undefined : this.data.records[storeIndex]
  }

  /** The index in `data.seats` just after the last slot of a partition. */
  #end(partition: number): number {
    const { seats, replicas } = this.data
    let end = partition * replicas
    while (end < (partition + 1) * replicas && seats[end] !== EMPTY) end++
    return end
  }

  #names(storeIndexes: Int32Array, from: number, to: number): StoreId[] {
    const names: StoreId[] = []
    for (let index = from; index < to; index++) names.push(this.data.records[storeIndexes[index]!]!.store)
    return names
  }

  /** For each store, the partitions that it holds. */
  #invert(): PartitionIndex[][] {
    const { records, seats, replicas } = this.data
    const lists = records.map((): PartitionIndex[] => [])
    for (let index = 0; index < seats.length; index++) {
      if (seats[index] !== EMPTY) lists[seats[index]!]!.push(Math.trunc(index / replicas) as PartitionIndex)
    }
    for (const list of lists) Object.freeze(list)
    return lists
  }

  #findViolations(): Violation[] {
    const { records, seats, partitions, replicas } = this.data
    const { zones } = zoneIndexes(records)
    const found: Violation[] = []
    for (let index = 0; index < partitions; index++) {
      const partition = index as PartitionIndex
      const row = seats.subarray(index * replicas, this.#end(index))
      const active = row.filter(storeIndex => isActive(records[storeIndex]!))
      if (new Set(active.map(storeIndex => zones[storeIndex]!)).size < active.length)
        found.push({ partition, kind: 'zone' })
      if (active.length < replicas) found.push({ partition, kind: 'replicas' })
      if (row.some(storeIndex => records[storeIndex]!.departedEpoch > 0)) found.push({ partition, kind: 'departed' })
    }
    return found
  }
}
