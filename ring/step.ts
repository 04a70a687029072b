/**
 * The work that all strategies share in going from one placement to the next. `beginStep` prepares a draft, the
 * strategy fills it, and `finishStep` turns it into a table.
 *
 * This file enforces rule R2: a store that has left or has weight 0 keeps its replicas until other stores replace it.
 * It also tracks since when each replica has been assigned, and each partition's former holders.
 *
 * Pure.
 */
import { configurationChecks, optionChecks } from './validation.ts'
import { RingError } from './errors.ts'
import { Draft } from './draft.ts'
import { checkPartitionCount } from './partition.ts'
import { REPLICAS_MAX, type Roster } from './placement.ts'
import { computeShares } from './shares.ts'
import { isActive, mergeStores, type StoreRecord, zoneIndexes } from './stores.ts'
import { EMPTY, FORMER_EPOCHS_MAX, FORMER_HOLDERS_MAX, type FormerHolders, type TableData } from './table-data.ts'
import { PlacementTable } from './table.ts'

const NONE: readonly number[] = []

/** One step of a strategy: the previous state, renumbered for the new list of stores, and the draft to fill. */
export interface Step {
  /** The state of the previous placement. */
  readonly previous: TableData
  /** The epoch of the placement being computed. */
  readonly epoch: number
  /** The known stores, sorted by store ID. A store's index here is its store index in the draft. */
  readonly records: readonly StoreRecord[]
  /** The previous `TableData.seats`, as indexes into `records`. */
  readonly before: Int32Array
  /** The epoch since which each entry of `before` has been assigned. */
  readonly beforeEpochs: Uint32Array
  /** The former holders of each partition, without the stores that have been forgotten. */
  readonly former: FormerHolders
  /** The empty draft for the strategy to fill. */
  readonly draft: Draft
}

/**
 * A placement without stores, from which the first placement is computed like any other.
 * @throws {RingError} RING_INVALID_OPTIONS
 */
export function emptyTable(strategy: string, version: number, partitions: number, replicas: number): TableData {
  checkPartitionCount(partitions)
  optionChecks.integer(replicas, 'replicas', 1, REPLICAS_MAX)
  return {
    strategy,
    version,
    epoch: 0,
    partitions,
    replicas,
    records: [],
    seats: new Int32Array(partitions * replicas).fill(EMPTY),
    seatEpochs: new Uint32Array(partitions * replicas),
    former: { offsets: new Uint32Array(partitions + 1), slots: new Int32Array(0), lostEpochs: new Uint32Array(0) }
  }
}

/**
 * Starts computing the placement of the next configuration, for a strategy written from scratch. Fill the step's draft,
 * then call {@link finishStep}.
 * @throws {RingError} `RING_OUT_OF_ORDER` or `RING_INVALID_CONFIGURATION`.
 */
export function beginStep(previous: TableData, roster: Roster): Step {
  configurationChecks.record(roster, 'the configuration')
  if (previous.epoch > 0 && roster.epoch !== previous.epoch + 1) {
    throw new RingError(
      'RING_OUT_OF_ORDER',
      `the configuration of epoch ${roster.epoch} does not follow the placement of epoch ${previous.epoch}`
    )
  }
  const { partitions, replicas } = previous
  const hasSlot = new Uint8Array(previous.records.length)
  for (const storeIndex of previous.seats) if (storeIndex !== EMPTY) hasSlot[storeIndex] = 1
  const records = mergeStores(previous.records, storeIndex => hasSlot[storeIndex] === 1, roster)
  const storeIndexes = new Map(records.map((record, storeIndex) => [record.store, storeIndex]))
  const moved = Int32Array.from(previous.records, record => storeIndexes.get(record.store) ?? EMPTY)
  const before = previous.seats.map(storeIndex => (storeIndex === EMPTY ? EMPTY : moved[storeIndex]!))
  const { zones, zoneCount } = zoneIndexes(records)
  const weights = Int32Array.from(records, record => (isActive(record) ? record.weight : 0))
  const shares = computeShares(weights, zones, zoneCount, partitions, replicas)
  const seeds = Int32Array.from(records, record => record.seed)
  const beforeEpochs = previous.seatEpochs
  const draft = new Draft({ partitions, replicas, shares, zones, seeds, before, beforeEpochs })
  return { previous, epoch: roster.epoch, records, before, beforeEpochs, former: remapFormer(previous, moved), draft }
}

/** Renumbers the former holders for the new list of stores. */
function remapFormer({ former, partitions }: TableData, moved: Int32Array): FormerHolders {
  const carried = new FormerBuilder(partitions)
  for (let partition = 0; partition < partitions; partition++) {
    for (let entry = former.offsets[partition]!; entry < former.offsets[partition + 1]!; entry++) {
      const storeIndex = moved[former.slots[entry]!]!
      if (storeIndex !== EMPTY) carried.add(storeIndex, former.lostEpochs[entry]!)
    }
    carried.endPartition(partition)
  }
  return carried.finish()
}

/** Writes the draft's stores for `partition` into `row`, preferred leader first. */
export type Order = (partition: number, row: Int32Array) => void

/**
 * Turns a filled draft into a placement. Departed or drained stores that have not been replaced are appended after the
 * draft's stores.
 */
export function finishStep(step: Step, order: Order): PlacementTable {
  const { previous, epoch, records, before, beforeEpochs, former: known, draft } = step
  const { strategy, version, partitions, replicas } = previous
  const seats = new Int32Array(partitions * replicas).fill(EMPTY)
  const seatEpochs = new Uint32Array(partitions * replicas)
  const active = records.map(isActive)
  const former = new FormerBuilder(partitions)
  const row = new Int32Array(replicas)
  for (let partition = 0; partition < partitions; partition++) {
    const start = partition * replicas
    const held = draft.held[partition]!
    order(partition, row)
    let gained = 0
    for (let index = 0; index < held; index++) {
      const slot = draft.seatBefore(partition, row[index]!)
      if (slot === EMPTY) gained++
      seats[start + index] = row[index]!
      seatEpochs[start + index] = slot === EMPTY ? epoch : beforeEpochs[slot]!
    }
    let end = start + held
    for (const storeIndex of keptSlots(step, active, partition, gained)) {
      seats[end] = storeIndex
      seatEpochs[end++] = beforeEpochs[draft.seatBefore(partition, storeIndex)]!
    }
    const hasSlotHere = (storeIndex: number): boolean => {
      for (let index = start; index < end; index++) if (seats[index] === storeIndex) return true
      return false
    }
    for (let index = start; index < start + replicas; index++) {
      if (before[index] !== EMPTY && !hasSlotHere(before[index]!)) former.add(before[index]!, epoch)
    }
    for (let entry = known.offsets[partition]!; entry < known.offsets[partition + 1]!; entry++) {
      const lostEpoch = known.lostEpochs[entry]!
      if (epoch - lostEpoch < FORMER_EPOCHS_MAX && !hasSlotHere(known.slots[entry]!))
        former.add(known.slots[entry]!, lostEpoch)
    }
    former.endPartition(partition)
  }
  return new PlacementTable({
    strategy,
    version,
    epoch,
    partitions,
    replicas,
    records,
    seats,
    seatEpochs,
    former: former.finish()
  })
}

/** Collects former holders per partition, most recent first, up to FORMER_HOLDERS_MAX. */
export class FormerBuilder {
  readonly #offsets: Uint32Array
  readonly #storeIndexes: number[] = []
  readonly #lostEpochs: number[] = []
  #start = 0

  constructor(partitions: number) {
    this.#offsets = new Uint32Array(partitions + 1)
  }

  add(storeIndex: number, lostEpoch: number): void {
    if (this.#storeIndexes.length - this.#start >= FORMER_HOLDERS_MAX) return
    this.#storeIndexes.push(storeIndex)
    this.#lostEpochs.push(lostEpoch)
  }

  endPartition(partition: number): void {
    this.#start = this.#offsets[partition + 1] = this.#storeIndexes.length
  }

  finish(): FormerHolders {
    return {
      offsets: this.#offsets,
      slots: Int32Array.from(this.#storeIndexes),
      lostEpochs: Uint32Array.from(this.#lostEpochs)
    }
  }
}

/**
 * The departed or drained stores that keep their replica of a partition. Each new store replaces one of them, starting
 * with the earliest to depart. Drained stores are replaced last.
 * @param gained the number of new stores in the partition
 */
function keptSlots(
  { before, records, draft }: Step,
  active: readonly boolean[],
  partition: number,
  gained: number
): readonly number[] {
  let kept = NONE
  for (let slot = partition * draft.replicas; slot < (partition + 1) * draft.replicas; slot++) {
    const storeIndex = before[slot]!
    if (storeIndex !== EMPTY && !active[storeIndex]!) kept = [...kept, storeIndex]
  }
  if (kept.length === 0) return kept
  const since = (storeIndex: number): number =>
    records[storeIndex]!.departedEpoch === 0 ? Infinity : records[storeIndex]!.departedEpoch
  const latestFirst = kept.toSorted((a, b) => (since(a) === since(b) ? a - b : since(b) - since(a)))
  return latestFirst.slice(0, Math.max(0, latestFirst.length - gained))
}
