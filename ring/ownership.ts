/**
 * Lets absent stores keep their slots (rule R4).
 *
 * The *owner* placement is what the default strategy computes if absent stores count as present, so no removal or
 * return changes it. A store *owns* its slots there until it is drained, replaced by a new store, or released. The
 * placement that everyone uses has substitutes on the slots of absent owners (substitutes.ts).
 *
 * Pure.
 */
import type { StoreId } from '../membership/model/index.ts'
import { foldPlacement, orderOf } from './fold-placement.ts'
import { matchOwners, withoutReleased, withReplacements } from './heirs.ts'
import { chooseLeaders } from './leaders.ts'
import type { AddressedRoster, Ownership, OwnershipOptions } from './ownership-data.ts'
import type { PartitionIndex } from './partition.ts'
import type { Roster } from './placement.ts'
import { plan } from './plan.ts'
import { nextWithReplicas } from './resize.ts'
import { beginStep, finishStep, type Step } from './step.ts'
import { isActive } from './stores.ts'
import { lend, type Loan } from './substitutes.ts'
import type { PlacementTable } from './table.ts'

/** The ownership of a placement that has lent nothing. */
export const initialOwnership = (placement: PlacementTable, members: AddressedRoster['members'] = []): Ownership => ({
  placement,
  ownerPlacement: placement,
  loans: [],
  addresses: addressesOf(placement, members)
})

/** The owners that are not members, starting with the earliest to leave. */
export const absentOwners = ({
  placement,
  ownerPlacement
}: Pick<Ownership, 'placement' | 'ownerPlacement'>): StoreId[] =>
  [...placement.departures]
    .filter(([store]) => ownerPlacement.weightOf(store) > 0)
    .sort(([, a], [, b]) => a - b)
    .map(([store]) => store)

/** Like `nextWithReplicas` for the default strategy, except that absent stores keep their slots. */
export function nextOwnership(previous: Ownership, roster: AddressedRoster, options: OwnershipOptions): Ownership {
  const { replicas, released = [], aside = [] } = options
  const { epoch, members } = roster
  const present = new Set(members.map(({ storeId }) => storeId))
  const before = withoutReleased(previous, new Set(released.filter(store => !present.has(store))))
  const { remaining, replacements } = matchOwners(previous, roster, options)
  const absent = remaining.map(({ store, incarnation, zone, weight }) => ({
    storeId: store,
    incarnation,
    metadata: { zone, weight }
  }))
  const owners = { epoch, members: [...members, ...absent] }
  const inherited = withReplacements(before.ownerPlacement, owners, replacements)
  const ownerPlacement = nextWithReplicas(foldPlacement, inherited, owners, replicas)
  const isAside = (store: StoreId): boolean => aside.includes(store) && ownerPlacement.weightOf(store) > 0
  const lends = absent.length > 0 || aside.some(isAside)
  const addresses = addressesOf(ownerPlacement, members, previous.addresses)
  if (!lends && inherited === previous.placement)
    return { placement: ownerPlacement, ownerPlacement, loans: [], addresses }

  const growing = new Set(plan(before.ownerPlacement, ownerPlacement).moves.map(({ to }) => to))
  let loans: readonly Loan[] = []
  const next = (table: PlacementTable, acting: Roster): PlacementTable => {
    const step = beginStep(table.data, acting)
    const suggestion = lends ? foldPlacement.next(table, acting) : ownerPlacement
    loans = lend(step, { ownerPlacement, loans: before.loans, suggestion, growing })
    // With all owners back, the stores also have the order of the owner placement.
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
  return { placement, ownerPlacement: lends ? ownerPlacement : placement, loans, addresses }
}

function addressesOf(
  ownerPlacement: PlacementTable,
  members: AddressedRoster['members'],
  known: Ownership['addresses'] = new Map()
): Map<StoreId, string> {
  const current = new Map(members.map(({ storeId, address }) => [storeId, address]))
  return new Map(
    ownerPlacement.data.records.filter(isActive).flatMap(({ store }) => {
      const address = current.get(store) ?? known.get(store)
      return address === undefined ? [] : [[store, address]]
    })
  )
}

function hasSameStores({ draft, records }: Step, placement: PlacementTable): boolean {
  for (let partition = 0; partition < draft.partitions; partition++) {
    const slots = placement.seats(partition as PartitionIndex)
    if (!draft.row(partition).every(index => slots.includes(records[index]!.store))) return false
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
