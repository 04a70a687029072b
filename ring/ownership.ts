/**
 * Lets absent stores keep their slots (rule R4).
 *
 * The *home* placement is what the default strategy computes if absent stores count as present, so no removal or return
 * changes it. A store *owns* its slots there until it is drained, replaced by a new store, or released. The placement
 * that everyone uses has substitutes on the slots of absent owners (substitutes.ts).
 *
 * Pure.
 */
import { compareText } from '../membership/base/index.ts'
import type { StoreId } from '../membership/model/index.ts'
import { foldPlacement, orderOf } from './fold-placement.ts'
import { chooseLeaders } from './leaders.ts'
import type { PartitionIndex } from './partition.ts'
import type { Roster, RosterEntry } from './placement.ts'
import { plan } from './plan.ts'
import { nextWithReplicas } from './resize.ts'
import { beginStep, finishStep, type Step } from './step.ts'
import { isActive, type StoreRecord, zoneIndexes } from './stores.ts'
import { lend, type Loan } from './substitutes.ts'
import { EMPTY } from './table-data.ts'
import { PlacementTable } from './table.ts'

export interface Ownership {
  readonly placement: PlacementTable
  /** Invariant: it is `placement` itself unless an owner is absent or set aside. */
  readonly home: PlacementTable
  /** In partition order. */
  readonly loans: readonly Loan[]
  /** The last known address of each owner. */
  readonly addresses: ReadonlyMap<StoreId, string>
}

export interface AddressedRoster extends Roster {
  readonly members: readonly (RosterEntry & { readonly address?: string })[]
}

export interface OwnershipOptions {
  readonly replicas: number
  /** The absent stores that will never return. Their substitutes become the owners. */
  readonly released?: readonly StoreId[] | undefined
  /** The stores whose slots are lent even while they are present. */
  readonly aside?: readonly StoreId[] | undefined
}

/** The ownership of a placement that has lent nothing. */
export const initialOwnership = (placement: PlacementTable, members: AddressedRoster['members'] = []): Ownership => ({
  placement,
  home: placement,
  loans: [],
  addresses: addressesOf(placement, members)
})

/** The owners that are not members, starting with the earliest to leave. */
export const absentOwners = ({ placement, home }: Pick<Ownership, 'placement' | 'home'>): StoreId[] =>
  [...placement.departures]
    .filter(([store]) => home.weightOf(store) > 0)
    .sort(([, a], [, b]) => a - b)
    .map(([store]) => store)

/** Like `nextWithReplicas` for the default strategy, except that absent stores keep their slots. */
export function nextOwnership(previous: Ownership, roster: AddressedRoster, options: OwnershipOptions): Ownership {
  const { replicas, released = [], aside = [] } = options
  const { epoch, members } = roster
  const present = new Set(members.map(({ storeId }) => storeId))
  const before = withoutReleased(previous, new Set(released.filter(store => !present.has(store))))
  const absent = remainingOwners(previous, roster, options).map(({ store, incarnation, zone, weight }) => ({
    storeId: store,
    incarnation,
    metadata: { zone, weight }
  }))
  const home = nextWithReplicas(foldPlacement, before.home, { epoch, members: [...members, ...absent] }, replicas)
  const isAside = (store: StoreId): boolean => aside.includes(store) && home.weightOf(store) > 0
  const lends = absent.length > 0 || aside.some(isAside)
  const addresses = addressesOf(home, members, previous.addresses)
  if (!lends && previous.home === previous.placement) return { placement: home, home, loans: [], addresses }

  const growing = new Set(plan(before.home, home).moves.map(({ to }) => to))
  let loans: readonly Loan[] = []
  const next = (table: PlacementTable, acting: Roster): PlacementTable => {
    const step = beginStep(table.data, acting)
    const suggestion = lends ? foldPlacement.next(table, acting) : home
    loans = lend(step, { home, loans: before.loans, suggestion, growing })
    // With all owners back, the stores also have the order of the home placement.
    if (!lends) return finishStep(step, (partition, row) => row.set(step.draft.row(partition)))
    return hasSameStores(step, suggestion) ? suggestion : withBalancedLeaders(step)
  }
  const acting = members.map(member =>
    isAside(member.storeId) ? { ...member, metadata: { ...member.metadata, weight: 0 } } : member
  )
  const placement = nextWithReplicas(
    { ...foldPlacement, next },
    previous.placement,
    { epoch, members: acting },
    replicas
  )
  return { placement, home: lends ? home : placement, loans, addresses }
}

function addressesOf(
  home: PlacementTable,
  members: AddressedRoster['members'],
  known: Ownership['addresses'] = new Map()
): Map<StoreId, string> {
  const current = new Map(members.map(({ storeId, address }) => [storeId, address]))
  return new Map(
    home.data.records.filter(isActive).flatMap(({ store }) => {
      const address = current.get(store) ?? known.get(store)
      return address === undefined ? [] : [[store, address]]
    })
  )
}

/**
 * The absent stores that still own their slots. Each new store replaces at most one: that with its address, or else the
 * longest absent of its zone, or else of any zone if the partitions do not need every zone.
 */
function remainingOwners(
  { placement, home, addresses }: Ownership,
  { epoch, members }: AddressedRoster,
  { replicas, released = [] }: OwnershipOptions
): StoreRecord[] {
  const present = new Set(members.map(({ storeId }) => storeId))
  const leftIn = ({ store }: StoreRecord): number => placement.departures.get(store) ?? epoch
  const absent = home.data.records
    .filter(record => isActive(record) && !present.has(record.store) && !released.includes(record.store))
    .sort((a, b) => leftIn(a) - leftIn(b) || compareText(a.store, b.store))
  if (absent.length === 0) return absent
  // A store that an announcement has held back is known, but has never had a slot.
  const hasHeld = new Set([...home.data.seats, ...home.data.former.slots].filter(index => index !== EMPTY))
  const isNew = (store: StoreId): boolean =>
    home.weightOf(store) === 0 && !home.departures.has(store) && !hasHeld.has(home.slotOf(store) ?? EMPTY)
  const weighted = members.filter(({ metadata }) => metadata.weight > 0)
  const { zoneCount } = zoneIndexes([...weighted.map(({ metadata }) => metadata), ...absent])
  const replaces = (matches: (owner: StoreRecord) => boolean): boolean => {
    const index = absent.findIndex(matches)
    if (index !== -1) absent.splice(index, 1)
    return index !== -1
  }
  const unmatched = weighted
    .filter(({ storeId }) => isNew(storeId))
    .sort((a, b) => compareText(a.storeId, b.storeId))
    .filter(({ address }) => address === undefined || !replaces(({ store }) => addresses.get(store) === address))
    .filter(({ metadata }) => !replaces(({ zone }) => zone === metadata.zone))
  return zoneCount > replicas ? absent.slice(unmatched.length) : absent
}

/** Passes the slots of released owners to their first substitutes, which probably have the data. */
function withoutReleased(
  { home, loans }: Ownership,
  released: ReadonlySet<StoreId>
): Pick<Ownership, 'home' | 'loans'> {
  if (!loans.some(({ chain }) => released.has(chain[0]!))) return { home, loans }
  const seats = home.data.seats.slice()
  const passed = loans.map(loan => {
    const { partition } = loan
    const chain = loan.chain.filter(store => !released.has(store))
    if (!released.has(loan.chain[0]!) || chain.length === 0) return loan
    const row = seats.subarray(partition * home.replicas, (partition + 1) * home.replicas)
    const heir = home.slotOf(chain[0]!)!
    if (!row.includes(heir)) row[row.indexOf(home.slotOf(loan.chain[0]!)!)] = heir
    return { partition, chain }
  })
  return { home: new PlacementTable({ ...home.data, seats }), loans: passed }
}

function hasSameStores({ draft, records }: Step, placement: PlacementTable): boolean {
  for (let partition = 0; partition < draft.partitions; partition++) {
    const seats = placement.seats(partition as PartitionIndex)
    if (!draft.row(partition).every(index => seats.includes(records[index]!.store))) return false
  }
  return true
}

/** The stores do not have their exact shares, so each leads in proportion to what it holds. */
function withBalancedLeaders(step: Step): PlacementTable {
  const { draft } = step
  const numerator = Float64Array.from(draft.counts)
  const held = { ...draft.shares, numerator, denominator: numerator.map(() => 1) }
  return finishStep(step, orderOf(draft, chooseLeaders(draft, held)))
}
