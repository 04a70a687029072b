/**
 * Ends the ownership of absent stores (rule R4). Their slots in the owner placement go to the stores that need the
 * fewest copies: a new store that replaces the owner, or the substitutes of an owner that is released.
 *
 * Pure.
 */
import { compareText } from '../membership/base/index.ts'
import type { StoreId } from '../membership/model/index.ts'
import type { AddressedRoster, Ownership, OwnershipOptions } from './ownership-data.ts'
import type { Roster } from './placement.ts'
import { beginStep, FormerBuilder } from './step.ts'
import { isActive, type StoreRecord, zoneIndexes } from './stores.ts'
import { EMPTY } from './table-data.ts'
import { PlacementTable } from './table.ts'

/**
 * Lets each new store replace at most one absent owner: that with its address, or else the longest absent of its zone,
 * or else of any zone if the partitions do not need every zone.
 * @returns the absent stores that still own their slots, and by replaced owner, the new store
 */
export function matchOwners(
  { placement, ownerPlacement, addresses }: Ownership,
  { epoch, members }: AddressedRoster,
  { replicas, released = [] }: OwnershipOptions
): { readonly remaining: readonly StoreRecord[]; readonly replacements: ReadonlyMap<StoreId, StoreId> } {
  const present = new Set(members.map(({ storeId }) => storeId))
  const leftIn = ({ store }: StoreRecord): number => placement.departures.get(store) ?? epoch
  const remaining = ownerPlacement.data.records
    .filter(record => isActive(record) && !present.has(record.store) && !released.includes(record.store))
    .sort((a, b) => leftIn(a) - leftIn(b) || compareText(a.store, b.store))
  const replacements = new Map<StoreId, StoreId>()
  if (remaining.length === 0) return { remaining, replacements }
  // A store that an announcement has held back is known, but has never had a slot.
  const hasHeld = new Set(
    [...ownerPlacement.data.seats, ...ownerPlacement.data.former.slots].filter(index => index !== EMPTY)
  )
  const isNew = (store: StoreId): boolean =>
    ownerPlacement.weightOf(store) === 0 &&
    !ownerPlacement.departures.has(store) &&
    !hasHeld.has(ownerPlacement.slotOf(store) ?? EMPTY)
  const weighted = members.filter(({ metadata }) => metadata.weight > 0)
  const { zoneCount } = zoneIndexes([...weighted.map(({ metadata }) => metadata), ...remaining])
  const unmatched = new Set(
    weighted.filter(({ storeId }) => isNew(storeId)).sort((a, b) => compareText(a.storeId, b.storeId))
  )
  const match = (fits: (owner: StoreRecord, joiner: AddressedRoster['members'][number]) => boolean): void => {
    for (const joiner of unmatched) {
      const index = remaining.findIndex(owner => fits(owner, joiner))
      if (index === -1) continue
      replacements.set(remaining.splice(index, 1)[0]!.store, joiner.storeId)
      unmatched.delete(joiner)
    }
  }
  match(({ store }, { address }) => address !== undefined && addresses.get(store) === address)
  match(({ zone }, { metadata }) => zone === metadata.zone)
  match(() => zoneCount > replicas)
  return { remaining, replacements }
}

/** Passes the slots of replaced owners to the new stores. The strategy alone could give some of them to other stores. */
export function withReplacements(
  ownerPlacement: PlacementTable,
  roster: Roster,
  replacements: ReadonlyMap<StoreId, StoreId>
): PlacementTable {
  if (replacements.size === 0) return ownerPlacement
  const { records, before, former } = beginStep(ownerPlacement.data, roster)
  const indexes = new Map(records.map(({ store }, index) => [store, index]))
  const heirs = records.map(({ store }) => indexes.get(replacements.get(store) ?? store)!)
  const seats = before.map(index => (index === EMPTY ? EMPTY : heirs[index]!))
  return new PlacementTable({ ...ownerPlacement.data, records, seats, former })
}

/** Passes the slots of released owners to their first substitutes, which probably have the data. */
export function withoutReleased(
  { ownerPlacement, loans }: Ownership,
  released: ReadonlySet<StoreId>
): Pick<Ownership, 'ownerPlacement' | 'loans'> {
  if (!loans.some(({ chain }) => released.has(chain[0]!))) return { ownerPlacement, loans }
  const seats = ownerPlacement.data.seats.slice()
  const rowOf = (partition: number): Int32Array =>
    seats.subarray(partition * ownerPlacement.replicas, (partition + 1) * ownerPlacement.replicas)
  const passed = loans.map(loan => {
    const { partition } = loan
    const chain = loan.chain.filter(store => !released.has(store))
    if (!released.has(loan.chain[0]!) || chain.length === 0) return loan
    const row = rowOf(partition)
    const heir = ownerPlacement.slotOf(chain[0]!)!
    if (!row.includes(heir)) row[row.indexOf(ownerPlacement.slotOf(loan.chain[0]!)!)] = heir
    return { partition, chain }
  })
  // An heir may be a former holder, which a store with a slot must not be.
  const former = new FormerBuilder(ownerPlacement.partitions)
  const { offsets, slots, lostEpochs } = ownerPlacement.data.former
  for (let partition = 0; partition < ownerPlacement.partitions; partition++) {
    for (let entry = offsets[partition]!; entry < offsets[partition + 1]!; entry++)
      if (!rowOf(partition).includes(slots[entry]!)) former.add(slots[entry]!, lostEpochs[entry]!)
    former.endPartition(partition)
  }
  return {
    ownerPlacement: new PlacementTable({ ...ownerPlacement.data, seats, former: former.finish() }),
    loans: passed
  }
}
