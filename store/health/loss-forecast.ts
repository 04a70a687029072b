/**
 * Predicts whether the other nodes have room to rebuild the replicas of a lost node or zone, for `coterie plan` and the
 * dashboard. Like space-forecast.ts, it assumes that every replica has the average size.
 *
 * Pure.
 */
import { binarySize } from '../../membership/base/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import type { PlacementStrategy, PlacementTable } from '../../ring/index.ts'
import { type NodeSpace, replicaBytesOf, roomOf } from './space-forecast.ts'
import { previewChange, type PreviewedState } from './preview.ts'

/** Each loss costs a placement, so only this many nodes and zones are tried: those with the most replicas. */
const LOSSES_MAX = 8

/** A loss whose repair would not fit. */
export interface LossShortage {
  readonly lost: 'node' | 'zone'
  /** The store ID of that node, or the name of that zone. */
  readonly name: string
  /** The store that would lack the most space. */
  readonly storeId: string
  /** The bytes by which its live data would grow, including the planned change. */
  readonly neededBytes: number
  readonly roomBytes: number
}

/**
 * Returns the worst loss of a node and the worst loss of a zone, if they would not fit.
 * @param state the state after the planned change
 * @param nodes the members that responded, before that change
 */
export function forecastLosses(
  state: PreviewedState,
  strategy: PlacementStrategy<PlacementTable>,
  nodes: readonly NodeSpace[]
): LossShortage[] {
  const placement = state.placement!
  const replicaBytes = replicaBytesOf(nodes) ?? 0
  const countOn = (store: StoreId): number => placement.partitionsOf(store).length
  const holders = placement.stores.filter(store => countOn(store) > 0)
  const zones = Map.groupBy(holders, store => placement.zoneOf(store))
  zones.delete('')

  /** The stores that lack room, if each has as many replicas as `countAfter` says. */
  const shortagesWith = (countAfter: (store: StoreId) => number): Omit<LossShortage, 'lost' | 'name'>[] =>
    nodes.flatMap(({ storeId, replicas, space }) => {
      const store = storeId as StoreId
      if (!holders.includes(store) || countAfter(store) <= countOn(store)) return []
      const [neededBytes, roomBytes] = [Math.round((countAfter(store) - replicas) * replicaBytes), roomOf(space)]
      return neededBytes > roomBytes ? [{ storeId, neededBytes, roomBytes }] : []
    })

  const worstOf = (lost: LossShortage['lost'], losses: readonly (readonly [string, StoreId[]])[]): LossShortage[] =>
    losses
      .map(([name, remove]) => ({ name, remove, slots: remove.reduce((sum, store) => sum + countOn(store), 0) }))
      .sort((a, b) => b.slots - a.slots)
      .slice(0, LOSSES_MAX)
      .flatMap(({ name, remove, slots }) => {
        // No placement is needed if any node could take all of the slots.
        if (remove.length === holders.length || shortagesWith(store => countOn(store) + slots).length === 0) return []
        const { after, withoutMajority } = previewChange(state, { remove }, strategy)
        // Without a majority, nothing is rebuilt. The fault tolerance reports that.
        if (withoutMajority.length > 0) return []
        return shortagesWith(store => after.partitionsOf(store).length).map(shortage => ({ lost, name, ...shortage }))
      })
      .sort((a, b) => b.neededBytes - b.roomBytes - (a.neededBytes - a.roomBytes))
      .slice(0, 1)

  return [
    ...worstOf(
      'node',
      holders.map(store => [store, [store]])
    ),
    ...worstOf(
      'zone',
      [...zones].filter(([, stores]) => stores.length > 1)
    )
  ]
}

export function describeLoss(
  { lost, name, storeId, neededBytes, roomBytes }: LossShortage,
  addresses: Readonly<Record<string, string>>
): string {
  const what = lost === 'zone' ? `zone ${name}` : (addresses[name] ?? 'a new node')
  return (
    `the loss of ${what} would not fit: ${addresses[storeId] ?? storeId} would need about ${binarySize(neededBytes)} ` +
    `but only has room for ${binarySize(roomBytes)}, so partitions would stay short of a replica`
  )
}
