/**
 * What has happened to a cluster, epoch by epoch: who was absent since when, and which view changes were planned.
 *
 * Whether a view change was planned follows from its members and the operator's orders, never from the placement. The
 * placement only tells in which epoch a store got a slot.
 */
import type { ViewChange } from '../../../../membership/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { PartitionIndex, Placement } from '../../../../ring/index.ts'
import type { AgreedState } from '../../../../store/protocol/agreed-state.ts'
import { ownerPlacementOf } from '../../../../store/protocol/cluster/cluster-change.ts'
import { forgottenIn, storesAside } from '../../../../store/protocol/cluster/repair-controls.ts'

export type Cause = 'planned change'

export interface Epoch {
  readonly number: number
  /** When the first node saw it, in virtual time. */
  readonly atMs: number
  readonly state: AgreedState
  readonly placement: Placement
  readonly ownerPlacement: Placement
  /** Why slots may get other owners in this epoch. Undefined if stores have only left and returned. */
  readonly cause: Cause | undefined
  /** For each store that has been a member, its last weight and zone. */
  readonly metadata: ReadonlyMap<StoreId, string>
  /** For each absent store, the first epoch without it. */
  readonly absent: ReadonlyMap<StoreId, Pick<Epoch, 'number' | 'atMs'>>
  /** The absent stores that own no slots, for a cause: they were drained, replaced or forgotten. */
  readonly dismissed: ReadonlySet<StoreId>
  readonly aside: readonly StoreId[]
  readonly previous: Epoch | undefined
}

export const slotsOf = (placement: Placement, partition: number): readonly StoreId[] =>
  placement.seats(partition as PartitionIndex)

/** The epoch since which `holds` has been true without a break. */
export function since(epoch: Epoch, holds: (epoch: Epoch) => boolean): Epoch {
  while (epoch.previous !== undefined && holds(epoch.previous)) epoch = epoch.previous
  return epoch
}

export interface SeenChange extends Pick<ViewChange<AgreedState>, 'configuration' | 'state'> {
  readonly atMs: number
}

/** Returns the epochs that have a placement, by number. */
export function epochsOf(changes: Iterable<SeenChange>): Map<number, Epoch> {
  const epochs = new Map<number, Epoch>()
  let previous: Epoch | undefined
  for (const change of [...changes].sort((a, b) => a.configuration.epoch - b.configuration.epoch)) {
    if (change.state.placement === undefined) continue
    previous = nextEpoch(previous, change)
    epochs.set(previous.number, previous)
  }
  return epochs
}

function nextEpoch(previous: Epoch | undefined, change: SeenChange): Epoch {
  const { configuration, state, atMs } = change
  const { epoch: number, members } = configuration
  const present = new Map(members.map(({ storeId, metadata }) => [storeId, `${metadata.weight} ${metadata.zone}`]))
  const metadata = new Map([...(previous?.metadata ?? []), ...present])
  const gone = [...metadata.keys()].filter(store => !present.has(store))
  const absent = new Map(gone.map(store => [store, previous?.absent.get(store) ?? { number, atMs }]))
  const [ownerPlacement, cause] = [ownerPlacementOf(state)!, causeOf(previous, change, present)]
  const isDismissed = (store: StoreId): boolean =>
    previous!.dismissed.has(store) ||
    previous!.ownerPlacement.weightOf(store) === 0 ||
    (cause !== undefined && ownerPlacement.weightOf(store) === 0)
  const [dismissed, aside] = [new Set(gone.filter(isDismissed)), storesAside(state.controls)]
  return {
    number,
    atMs,
    state,
    placement: state.placement!,
    ownerPlacement,
    cause,
    metadata,
    absent,
    dismissed,
    aside,
    previous
  }
}

function causeOf(
  previous: Epoch | undefined,
  { configuration, state }: SeenChange,
  present: ReadonlyMap<StoreId, string>
): Cause | undefined {
  if (previous === undefined) return 'planned change'
  const [before, after] = [previous.state, state]
  const joinsOrDrains = [...present].some(
    ([store, metadata]) => previous.metadata.get(store) !== metadata || previous.dismissed.has(store)
  )
  const isOrdered =
    before.replicas !== after.replicas ||
    (before.controls.announcement !== undefined && after.controls.announcement === undefined) ||
    forgottenIn(after.controls, configuration.epoch).length > 0
  return joinsOrDrains || isOrdered ? 'planned change' : undefined
}
