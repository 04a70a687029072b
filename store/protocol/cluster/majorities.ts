/**
 * Decides whether one side of a partial partition may be removed without making a key unavailable (rule M21).
 *
 * The agreed state does not say whether a repair has finished. So a partition must keep a majority both of its
 * placement, and of the stores that had it before others took the place of absent ones.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { PartitionIndex, PlacementTable } from '../../../ring/index.ts'
import type { ControlledState } from './cluster-change.ts'
import { storesAside } from './repair-controls.ts'

/** Guesses the stores of a partition before the latest repair: departed holders, in place of the newest. */
function beforeRepair(placement: PlacementTable, partition: PartitionIndex): StoreId[] {
  const epochs = placement.seatEpochs(partition)
  const oldestFirst = placement
    .seats(partition)
    .map((store, index) => ({ store, epoch: epochs[index]! }))
    .sort((a, b) => a.epoch - b.epoch)
  const departed = placement.formerHolders(partition).filter(store => placement.departures.has(store))
  return [...departed, ...oldestFirst.map(({ store }) => store)].slice(0, epochs.length)
}

/** False if a partition of these stores would have no majority without them. */
export function keepsMajorities(
  { placement, ownership, controls }: Pick<ControlledState, 'placement' | 'ownership' | 'controls'>,
  removed: ReadonlySet<StoreId>
): boolean {
  if (placement === undefined) return true
  const away = new Set([...placement.departures.keys(), ...storesAside(controls)])
  const survives = (stores: readonly StoreId[]): boolean => {
    const remaining = stores.filter(store => !away.has(store) && !removed.has(store))
    return 2 * remaining.length > stores.length || !stores.some(store => removed.has(store))
  }
  return Array.from({ length: placement.partitions }, (_, index) => index as PartitionIndex).every(
    partition =>
      survives(placement.seats(partition)) &&
      survives(ownership?.ownerPlacement.seats(partition) ?? beforeRepair(placement, partition))
  )
}
