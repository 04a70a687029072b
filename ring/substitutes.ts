/**
 * Lends the slots of absent stores to substitutes (rule R4). The result is the owner placement, with a substitute on
 * each slot whose owner is absent or set aside. Nothing else differs.
 *
 * Pure. All arithmetic is on integers (rule R1).
 */
import { compareText } from '../membership/base/index.ts'
import type { StoreId } from '../membership/model/index.ts'
import type { Draft } from './draft.ts'
import { mix } from './hash.ts'
import type { PartitionIndex } from './partition.ts'
import type { Placement } from './placement.ts'
import type { Step } from './step.ts'
import { isActive, type StoreRecord } from './stores.ts'
import { EMPTY } from './table-data.ts'

/** A slot whose owner cannot use it. */
export interface Loan {
  readonly partition: number
  /**
   * The owner, and then the substitutes in the order of their appointment. The first of them to return takes the slot.
   * Invariant: only the last can be active. It is not if too few stores remain.
   */
  readonly chain: readonly StoreId[]
}

export interface LendingInput {
  readonly ownerPlacement: Placement
  /** The loans of the previous placement. */
  readonly loans: readonly Loan[]
  /** What the default strategy would do. It decides among substitutes that are equally good. */
  readonly suggestion: Placement
  /** The stores to which a planned change has just given slots. They also relieve the substitutes. */
  readonly growing: ReadonlySet<StoreId>
}

/** As multiples of a store's own slots. Up to `forZones`, separate zones matter more than load. */
const GROWTH_MAX = Object.freeze({ forZones: 2, whileOthersHaveRoom: 3 })

interface LentSlot {
  readonly partition: number
  /** The part of the chain that is absent, starting with the owner. */
  readonly absent: readonly StoreId[]
  /** The store index of the substitute, or EMPTY. */
  holder: number
}

/** Fills the step's draft with the active owners and with substitutes. Returns the loans, in partition order. */
export function lend(step: Step, input: LendingInput): Loan[] {
  return new Lender(step, input).run()
}

class Lender {
  readonly #draft: Draft
  readonly #records: readonly StoreRecord[]
  readonly #input: LendingInput
  /** The store indexes of the active stores. */
  readonly #active: ReadonlyMap<StoreId, number>
  readonly #totalWeight: number
  /** By store index, the number of slots in the owner placement, but at least 1. */
  readonly #owned: readonly number[]

  constructor({ draft, records }: Step, input: LendingInput) {
    this.#draft = draft
    this.#records = records
    this.#input = input
    this.#active = new Map(records.flatMap((record, index) => (isActive(record) ? [[record.store, index]] : [])))
    this.#totalWeight = records.filter(isActive).reduce((sum, { weight }) => sum + weight, 0)
    this.#owned = records.map(({ store }) => Math.max(1, input.ownerPlacement.partitionsOf(store).length))
  }

  run(): Loan[] {
    const slots = this.#placeKnownStores()
    const [draft, active] = [this.#draft, [...this.#active.values()]]
    for (const slot of slots) {
      if (slot.holder === EMPTY && draft.held[slot.partition]! < draft.shares.replicas)
        draft.add(slot.partition, (slot.holder = this.#best(slot.partition, active)))
    }
    const filled = slots.filter(({ holder }) => holder !== EMPTY)
    this.#shareWithGrowing(filled)
    // Each exchange lowers an overload, or else a zone conflict. A later step must find nothing left to exchange.
    while (this.#relieveOverloaded(filled) || this.#separateZones(slots));
    return slots.map(({ partition, absent, holder }) => ({
      partition,
      chain: holder === EMPTY ? absent : [...absent, this.#records[holder]!.store]
    }))
  }

  /** Gives each slot to its owner, or else to the first active store of its chain. */
  #placeKnownStores(): LentSlot[] {
    const [draft, active, { ownerPlacement, loans }] = [this.#draft, this.#active, this.#input]
    const chains = new Map(loans.map(({ partition, chain }) => [`${partition} ${chain[0]}`, chain]))
    const isOwner = (store: StoreId): boolean => ownerPlacement.weightOf(store) > 0
    const slots: LentSlot[] = []
    for (let partition = 0; partition < draft.partitions; partition++) {
      const owners = ownerPlacement.seats(partition as PartitionIndex).filter(isOwner)
      for (const owner of owners) if (active.has(owner)) draft.add(partition, active.get(owner)!)
      for (const owner of owners.filter(store => !active.has(store)).sort(compareText)) {
        const chain = (chains.get(`${partition} ${owner}`) ?? [owner]).filter(
          store => store === owner || (isOwner(store) && !owners.includes(store))
        )
        const at = chain.findIndex(store => active.has(store) && !draft.holds(partition, active.get(store)!))
        const holder = at === -1 ? EMPTY : active.get(chain[at]!)!
        if (holder !== EMPTY) draft.add(partition, holder)
        const absent = (at === -1 ? chain : chain.slice(0, at)).filter(store => !active.has(store))
        slots.push({ partition, absent, holder })
      }
    }
    return slots
  }

  /** Ranks a store as a substitute by its overload, and then by the replicas that its zone already has. */
  #harm(partition: number, store: number): number {
    const { counts, cells, replicas, zones } = this.#draft
    const [count, owned] = [counts[store]!, this.#owned[store]!]
    // If most stores are absent, twice a store's own slots can be less than its share. It may then have 1.5 shares.
    const hasRoom =
      count < GROWTH_MAX.forZones * owned ||
      2 * count * this.#totalWeight < 3 * cells.length * this.#records[store]!.weight
    const overload = this.#excess(store) >= 0 ? 2 : Number(!hasRoom)
    return overload * replicas + this.#draft.zoneSeats(partition, zones[store]!)
  }

  #excess(store: number): number {
    return this.#draft.counts[store]! - GROWTH_MAX.whileOthersHaveRoom * this.#owned[store]!
  }

  /** Negative if `a` would have less load than `b` with one more slot. */
  #compareLoad(a: number, b: number): number {
    const { counts } = this.#draft
    return (counts[a]! + 1) * this.#records[b]!.weight - (counts[b]! + 1) * this.#records[a]!.weight
  }

  /** The best substitute among the candidates that do not hold the partition yet, or EMPTY. */
  #best(partition: number, candidates: readonly number[]): number {
    const draft = this.#draft
    const suggested = this.#input.suggestion.seats(partition as PartitionIndex)
    const cost = (store: number): number =>
      draft.seatBefore(partition, store) !== EMPTY ? 0 : suggested.includes(this.#records[store]!.store) ? 1 : 2
    const compare = (a: number, b: number): number =>
      this.#harm(partition, a) - this.#harm(partition, b) ||
      cost(a) - cost(b) ||
      this.#compareLoad(a, b) ||
      mix(draft.seeds[a]!, partition) - mix(draft.seeds[b]!, partition)
    let best = EMPTY
    for (const store of candidates)
      if (!draft.holds(partition, store) && (best === EMPTY || compare(store, best) < 0)) best = store
    return best
  }

  /** Gives a slot to the best candidate, if that `isBetter`. It is judged while the slot is empty. */
  #exchange(slot: LentSlot, candidates: readonly number[], isBetter: (other: number) => boolean): boolean {
    const [draft, { partition, holder }] = [this.#draft, slot]
    const others = candidates.filter(store => store !== holder)
    if (others.length === 0) return false
    draft.remove(partition * draft.replicas + draft.row(partition).indexOf(holder))
    const other = this.#best(partition, others)
    if (other !== EMPTY && isBetter(other)) slot.holder = other
    draft.add(partition, slot.holder)
    return slot.holder !== holder
  }

  #shareWithGrowing(slots: readonly LentSlot[]): void {
    const growing = [...this.#input.growing].flatMap(store => this.#active.get(store) ?? [])
    for (const slot of slots) {
      const { partition, holder } = slot
      this.#exchange(
        slot,
        growing,
        other => (this.#harm(partition, other) - this.#harm(partition, holder) || this.#compareLoad(other, holder)) < 0
      )
    }
  }

  /** Takes back what a store was lent while too few others remained. It keeps its older loans, whose data it may have. */
  #relieveOverloaded(slots: readonly LentSlot[]): boolean {
    const active = [...this.#active.values()]
    const departures = new Map(this.#records.map(({ store, departedEpoch }) => [store, departedEpoch]))
    const sinceOf = ({ absent }: LentSlot): number => Math.max(...absent.map(store => departures.get(store) ?? 0))
    let hasChanged = false
    for (const store of active.filter(store => this.#excess(store) > 0)) {
      const latestFirst = slots.filter(({ holder }) => holder === store).sort((a, b) => sinceOf(b) - sinceOf(a))
      const since = sinceOf(latestFirst[this.#excess(store) - 1]!)
      for (const slot of latestFirst) {
        if (this.#excess(store) <= 0 || sinceOf(slot) < since) break
        if (this.#exchange(slot, active, other => this.#excess(other) < 0)) hasChanged = true
      }
    }
    return hasChanged
  }

  /** Moves slots back to their owner's zone, once at least half of that zone is present. */
  #separateZones(slots: readonly LentSlot[]): boolean {
    const [draft, { ownerPlacement }] = [this.#draft, this.#input]
    const mates = new Map<string, number[]>()
    for (const zone of new Set(slots.map(({ absent }) => ownerPlacement.zoneOf(absent[0]!)))) {
      const all = ownerPlacement.stores.filter(
        store => zone !== '' && ownerPlacement.zoneOf(store) === zone && ownerPlacement.weightOf(store) > 0
      )
      const present = all.flatMap(store => this.#active.get(store) ?? [])
      mates.set(zone, 2 * present.length >= all.length ? present : [])
    }
    let hasChanged = false
    for (const [position, slot] of slots.entries()) {
      const { partition, absent, holder } = slot
      const zoneSlots = (store: number): number => draft.zoneSeats(partition, draft.zones[store]!)
      // With two loans, the conflict may be due to the other one, whose owner can be back in a moment.
      const isOnly = slots[position - 1]?.partition !== partition && slots[position + 1]?.partition !== partition
      if (holder === EMPTY || !isOnly || zoneSlots(holder) === 1) continue
      const candidates = mates
        .get(ownerPlacement.zoneOf(absent[0]!))!
        .filter(store => draft.counts[store]! < GROWTH_MAX.forZones * this.#owned[store]!)
      if (this.#exchange(slot, candidates, other => zoneSlots(other) === 0)) hasChanged = true
    }
    return hasChanged
  }
}
