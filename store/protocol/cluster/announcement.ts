/**
 * An operator's announcement of a change of nodes (rule C2). Until the change is complete, the placement keeps the
 * weight that each store had, and new stores have weight 0. All joins and drains then take effect in one configuration,
 * and so in one rebalance. Departures are never held back.
 *
 * The fold has no clock, so the timeout is a change that a node proposes (../../server/admin/announcement-timer.ts).
 *
 * Pure.
 */
import { wire } from '../../../membership/base/index.ts'
import type { Configuration, StoreId } from '../../../membership/model/index.ts'
import type { Placement, PlacementTable } from '../../../ring/index.ts'

export const ANNOUNCEMENT_LIMITS = Object.freeze({ timeoutMsMin: 1000, timeoutMsMax: 24 * 3600_000 })

/** What an operator announces. The change is complete when all given conditions hold. */
export const ANNOUNCED_FIELDS = {
  /** The cluster has at least this many members, including those that are about to leave. */
  nodes: wire.optional<number | undefined>(wire.integer(1)),
  /** At least this many members are draining or drained. */
  leaving: wire.optional<number | undefined>(wire.integer(1)),
  /** After this time, whatever has happened by then takes effect. From 1 second to 24 hours. */
  timeoutMs: wire.integer(ANNOUNCEMENT_LIMITS.timeoutMsMin, ANNOUNCEMENT_LIMITS.timeoutMsMax)
}

export const Announcement = wire.object({
  ...ANNOUNCED_FIELDS,
  /** The epoch in which the announcement was made. It identifies the announcement. */
  epoch: wire.natural()
})
/** A change of nodes that an operator has announced, and that is not complete yet. */
export type Announcement = wire.Infer<typeof Announcement>

const countDraining = ({ members }: Pick<Configuration, 'members'>): number =>
  members.filter(({ metadata }) => metadata.weight === 0).length

/** The members that will get replicas once the announcement has ended, and have no weight until then. */
export const waitingStores = (placement: Placement, { members }: Configuration): StoreId[] =>
  members
    .filter(({ storeId, metadata }) => metadata.weight > 0 && placement.weightOf(storeId) === 0)
    .map(({ storeId }) => storeId)

/** By store ID, the members' weights that the placement does not show yet. */
export const heldWeightsOf = (placement: Placement, { members }: Configuration): Record<string, number> =>
  Object.fromEntries(
    members.flatMap(({ storeId, metadata: { weight } }) =>
      weight === placement.weightOf(storeId) ? [] : [[storeId, weight]]
    )
  )

/** Returns the configuration with the weights of an earlier placement. */
export function withWeightsOf({ data }: PlacementTable, configuration: Configuration): Configuration {
  const weights = new Map(data.records.map(({ store, weight }) => [store, weight]))
  const members = configuration.members.map(member => ({
    ...member,
    metadata: { ...member.metadata, weight: weights.get(member.storeId) ?? 0 }
  }))
  return { ...configuration, members }
}

/**
 * True if the announced change is complete, or if partitions lack replicas that a waiting store could hold.
 * @param previous the placement of the previous configuration
 * @param aside the stores that have weight, but hold nothing
 */
export function endsAnnouncement(
  { nodes = 0, leaving = 0 }: Pick<Announcement, 'nodes' | 'leaving'>,
  previous: PlacementTable,
  replicas: number,
  configuration: Configuration,
  aside: readonly StoreId[] = []
): boolean {
  const { members } = configuration
  if (members.length >= nodes && countDraining(configuration) >= leaving) return true
  const held = withWeightsOf(previous, configuration).members
  const isWaiting = members.some(({ metadata }, index) => metadata.weight > 0 && held[index]!.metadata.weight === 0)
  const holders = held.filter(({ storeId, metadata }) => metadata.weight > 0 && !aside.includes(storeId))
  return isWaiting && holders.length < replicas
}
