/**
 * Changes the number of replicas per partition in a single step, with any strategy.
 *
 * The strategy gets a previous placement whose rows already have the new length, and computes an ordinary step from it.
 * Longer rows are padded, so the strategy only adds replicas. Shorter rows keep the holders that give every store its
 * new share within the zone limits, so the default strategy rarely has anything to move. Afterwards, slot epochs and
 * former holders are restored from the real previous placement (rule R2).
 *
 * Pure.
 */
import { plainCount } from '../membership/base/index.ts'
import { checkStrategy, optionChecks } from './validation.ts'
import { RingError } from './errors.ts'
import type { PartitionIndex } from './partition.ts'
import { type PlacementStrategy, REPLICAS_MAX, type Roster } from './placement.ts'
import { computeShares } from './shares.ts'
import { beginStep, FormerBuilder } from './step.ts'
import { isActive, zoneIndexes } from './stores.ts'
import { EMPTY, type TableData } from './table-data.ts'
import { dataOf, PlacementTable } from './table.ts'

/**
 * Like `strategy.next`, but the resulting placement has `replicas` replicas per partition.
 * @throws {RingError} `RING_INVALID_OPTIONS` if `replicas` is not from 1 to 16, or if the strategy does not take the
 * number of replicas from the previous placement; any error of the strategy's `next`.
 */
export function nextWithReplicas(
  strategy: PlacementStrategy<PlacementTable>,
  previous: PlacementTable,
  configuration: Roster,
  replicas: number
): PlacementTable {
  checkStrategy(strategy, 'strategy')
  optionChecks.integer(replicas, 'replicas', 1, REPLICAS_MAX)
  const data = dataOf(previous)
  if (replicas === data.replicas) return strategy.next(previous, configuration)
  const kept = replicas < data.replicas ? new SlotChoice(data, configuration, replicas).choose() : undefined
  const after = strategy.next(new PlacementTable(withRows(data, replicas, kept)), configuration)
  if (after.replicas !== replicas) {
    throw new RingError(
      'RING_INVALID_OPTIONS',
      `the placement ${strategy.name} keeps ${plainCount(after.replicas, 'replica')} instead of ${replicas}: it ` +
        `must take their number from the previous placement`
    )
  }
  return kept === undefined ? after : withHistory(previous, after)
}

/** Copies the slots into rows of another length. `kept` marks the slots to copy, if not all of them. */
function withRows(data: TableData, replicas: number, kept: Uint8Array | undefined): TableData {
  const seats = new Int32Array(data.partitions * replicas).fill(EMPTY)
  const seatEpochs = new Uint32Array(seats.length)
  for (let partition = 0; partition < data.partitions; partition++) {
    let target = partition * replicas
    for (let slot = partition * data.replicas; slot < (partition + 1) * data.replicas; slot++) {
      if (data.seats[slot] === EMPTY || kept?.[slot] === 0) continue
      seats[target] = data.seats[slot]!
      seatEpochs[target++] = data.seatEpochs[slot]!
    }
  }
  return { ...data, replicas, seats, seatEpochs }
}

/**
 * Accounts for the slots that the strategy did not see. A store that still holds its partition keeps its slot epoch,
 * and any other store becomes a former holder.
 */
function withHistory(previous: PlacementTable, after: PlacementTable): PlacementTable {
  const { data } = after
  const seatEpochs = data.seatEpochs.slice()
  const former = new FormerBuilder(data.partitions)
  for (let index = 0; index < data.partitions; index++) {
    const partition = index as PartitionIndex
    const [seats, known] = [after.seats(partition), after.formerHolders(partition)]
    const epochs = previous.seatEpochs(partition)
    for (const [position, store] of previous.seats(partition).entries()) {
      const storeIndex = after.slotOf(store)
      if (seats.includes(store)) seatEpochs[partition * data.replicas + seats.indexOf(store)] = epochs[position]!
      else if (storeIndex !== undefined && !known.includes(store)) former.add(storeIndex, data.epoch)
    }
    for (let entry = data.former.offsets[partition]!; entry < data.former.offsets[partition + 1]!; entry++)
      former.add(data.former.slots[entry]!, data.former.lostEpochs[entry]!)
    former.endPartition(partition)
  }
  return new PlacementTable({ ...data, seatEpochs, former: former.finish() })
}

/** Replaces the kept slot `out` of a row with its dropped slot `into`. */
interface Swap {
  readonly out: number
  readonly into: number
}

/**
 * Chooses the slots that stay when rows get shorter. A greedy pass comes close to every store's share, and chains of
 * swaps within rows correct the rest.
 */
class SlotChoice {
  readonly #partitions: number
  readonly #oldLength: number
  readonly #newLength: number
  /** The store index in each previous slot. */
  readonly #stores: Int32Array
  readonly #zones: Int32Array
  readonly #depth: number
  /** Each store's new share, rounded down and up. Both are 0 for a store that is absent or drained. */
  readonly #low: Int32Array
  readonly #high: Int32Array
  readonly #slotsOf: number[][]
  readonly #kept: Uint8Array
  readonly #counts: Int32Array

  constructor(previous: TableData, configuration: Roster, replicas: number) {
    const { records, before } = beginStep(previous, configuration)
    const { zones, zoneCount } = zoneIndexes(records)
    const weights = Int32Array.from(records, record => (isActive(record) ? record.weight : 0))
    const { floor, numerator, denominator, depth } = computeShares(
      weights,
      zones,
      zoneCount,
      previous.partitions,
      replicas
    )
    this.#partitions = previous.partitions
    this.#oldLength = previous.replicas
    this.#newLength = replicas
    this.#stores = before
    this.#zones = zones
    this.#depth = depth
    this.#low = floor
    this.#high = floor.map((low, store) => low + Number(numerator[store]! % denominator[store]! !== 0))
    this.#slotsOf = records.map(() => [])
    for (const [slot, store] of before.entries()) if (store !== EMPTY) this.#slotsOf[store]!.push(slot)
    this.#kept = new Uint8Array(before.length)
    this.#counts = new Int32Array(records.length)
  }

  /** Returns 1 for each previous slot that stays. */
  choose(): Uint8Array {
    const [counts, low, high] = [this.#counts, this.#low, this.#high]
    const unvisited = Int32Array.from(this.#slotsOf, slots => slots.length)
    for (let partition = 0; partition < this.#partitions; partition++) this.#chooseInRow(partition, unvisited)
    for (let store = 0; store < counts.length; store++)
      while (counts[store]! > high[store]! && this.#shift(store, 1, other => counts[other]! < high[other]!));
    for (let store = 0; store < counts.length; store++)
      while (counts[store]! < low[store]! && this.#shift(store, 0, other => counts[other]! > low[other]!));
    return this.#kept
  }

  /** The occupied slots of a partition. */
  #row(partition: number): number[] {
    const slots = Array.from({ length: this.#oldLength }, (_, index) => partition * this.#oldLength + index)
    return slots.filter(slot => this.#stores[slot] !== EMPTY)
  }

  /** True if the store in `slot` may hold replicas, and its zone has room in the row without the slot `instead`. */
  #fits(row: readonly number[], slot: number, instead = EMPTY): boolean {
    const zoneOf = (other: number): number => this.#zones[this.#stores[other]!]!
    const inZone = row.filter(other => other !== instead && this.#kept[other] === 1 && zoneOf(other) === zoneOf(slot))
    return this.#high[this.#stores[slot]!]! > 0 && inZone.length < this.#depth
  }

  #setKept(slot: number, kept: 0 | 1): void {
    this.#kept[slot] = kept
    this.#counts[this.#stores[slot]!]! += kept === 1 ? 1 : -1
  }

  /** Keeps the preferred leader, and then the stores that need the largest fraction of their unvisited slots. */
  #chooseInRow(partition: number, unvisited: Int32Array): void {
    const row = this.#row(partition)
    const need = (slot: number): number => this.#high[this.#stores[slot]!]! - this.#counts[this.#stores[slot]!]!
    const left = (slot: number): number => unvisited[this.#stores[slot]!]!
    const others = row.slice(1).sort((a, b) => need(b) * left(a) - need(a) * left(b) || a - b)
    const ranked = [...row.slice(0, 1), ...others]
    let missing = this.#newLength
    // If too few holders fit, the row is filled up in its old order, which has absent and drained stores last.
    for (const [position, slot] of [...ranked, ...row].entries()) {
      if (missing === 0 || this.#kept[slot] === 1 || (position < row.length && !this.#fits(row, slot))) continue
      this.#setKept(slot, 1)
      missing--
    }
    for (const slot of row) unvisited[this.#stores[slot]!]!--
  }

  /**
   * Moves one slot between `start` and a store that satisfies `isEnd`, along the shortest chain of swaps. Returns false
   * if there is no such chain.
   * @param gives 1 if `start` gives up a slot, and 0 if it gains a slot
   */
  #shift(start: number, gives: 0 | 1, isEnd: (store: number) => boolean): boolean {
    const paths = new Map<number, readonly Swap[]>([[start, []]])
    for (const [store, path] of paths) {
      for (const slot of this.#slotsOf[store]!) {
        if (this.#kept[slot] !== gives) continue
        const row = this.#row(Math.trunc(slot / this.#oldLength))
        // Two swaps in one row could exceed a zone's limit together.
        if (path.some(({ out }) => row.includes(out))) continue
        for (const other of row) {
          const swap = gives === 1 ? { out: slot, into: other } : { out: other, into: slot }
          const next = this.#stores[other]!
          if (this.#kept[other] === gives || paths.has(next) || !this.#fits(row, swap.into, swap.out)) continue
          paths.set(next, [...path, swap])
          if (!isEnd(next)) continue
          for (const { out, into } of paths.get(next)!) {
            this.#setKept(out, 0)
            this.#setKept(into, 1)
          }
          return true
        }
      }
    }
    return false
  }
}
