/**
 * Computes the state of every partition from the nodes' replica summaries: whether it can serve requests, and which of
 * its replicas are complete.
 *
 * The placement only says where replicas should be. The actual state depends on the partition's latest replica group,
 * and on what the members of that group report under their own store IDs. `coterie status`, `/status`, `/readyz` and
 * the dashboard all use this result.
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../membership/model/index.ts'
import type { PartitionIndex, Placement } from '../../ring/index.ts'
import { isQuorum } from '../protocol/cluster/promise-quorum.ts'
import {
  compareGroups,
  type ReplicaSummary,
  type ReplicaSummaryEntry,
  isComplete,
  type ReplicaCondition
} from './replica-summary.ts'

export interface PartitionState {
  readonly partition: number
  /**
   * - `serving`: the partition has a leader and a majority of complete replicas.
   * - `recovering`: a majority is running. Requests wait until it has elected a leader or caught up.
   * - `unavailable`: the partition cannot serve until absent stores return.
   */
  readonly state: 'serving' | 'recovering' | 'unavailable'
  /** The generation of its latest known group; -1 if no running store knows of a group. */
  readonly generation: number
  /** The members of that group. If no group is known: the absent stores that have, or recently had, a replica slot. */
  readonly members: readonly StoreId[]
  readonly leader: StoreId | undefined
  /**
   * Each member is in exactly one of these four lists. A `stalled` member is running but does not acknowledge entries.
   */
  readonly complete: readonly StoreId[]
  readonly behind: readonly StoreId[]
  readonly stalled: readonly StoreId[]
  readonly absent: readonly StoreId[]
  /**
   * True if fewer group members are in the cluster than the placement calls for, so replicas still have to be built.
   */
  readonly rebuilding: boolean
}

export interface CollectedSummaries {
  /** The replica summary of each working member. */
  readonly summaries: ReadonlyMap<StoreId, ReplicaSummary>
  /**
   * Members that were not queried. They are assumed to work. Partitions with no queried member are omitted from the
   * result.
   */
  readonly notQueried: ReadonlySet<StoreId>
  /** The members whose disks hang, with the operation that does. @default none */
  readonly hung?: ReadonlyMap<StoreId, 'read' | 'write'>
}

export type PlacementSlots = Pick<Placement, 'partitions' | 'stores' | 'seats' | 'formerHolders'>

interface GroupReport {
  readonly store: StoreId
  readonly entry: ReplicaSummaryEntry
  readonly stores: readonly StoreId[]
}

/** For each partition, the entries of the stores that know its latest group. */
function latestGroupReports(summaries: CollectedSummaries['summaries']): Map<number, GroupReport[]> {
  const latest = new Map<number, GroupReport[]>()
  for (const [store, { stores, entries }] of summaries) {
    for (const entry of entries) {
      const report = { store, entry, stores }
      for (const partition of entry.partitions) {
        const reports = latest.get(partition)
        const order = reports === undefined ? 1 : compareGroups(entry, reports[0]!.entry)
        if (order > 0) latest.set(partition, [report])
        else if (order === 0) reports!.push(report)
      }
    }
  }
  return latest
}

/** The state of a partition for which at least one store knows a group. */
function groupState(
  reports: readonly GroupReport[],
  { summaries, notQueried, hung }: CollectedSummaries
): Omit<PartitionState, 'partition' | 'rebuilding'> {
  const {
    entry: { generation, members: indexes },
    stores
  } = reports[0]!
  const members = indexes.map(index => stores[index]!)
  // A deposed leader may not know that it was deposed, but its followers look stalled. Prefer the leader with the
  // fewest.
  const [leader] = reports
    .filter(({ entry }) => entry.condition === 'leading')
    .sort((a, b) => a.entry.stalled.length - b.entry.stalled.length)
  const leaderReports = (health: 'behind' | 'stalled', member: StoreId): boolean =>
    leader?.entry[health].some(index => leader.stores[index] === member) === true
  // A member that has not heard of this generation may still have the data, so it counts as behind and not as empty.
  const conditionOf = (member: StoreId): ReplicaCondition =>
    notQueried.has(member) ? 'complete' : (reports.find(({ store }) => store === member)?.entry.condition ?? 'behind')
  const [complete, behind, stalled, absent]: [StoreId[], StoreId[], StoreId[], StoreId[]] = [[], [], [], []]
  for (const member of members) {
    if (!summaries.has(member) && !notQueried.has(member)) absent.push(member)
    else if (leaderReports('stalled', member) || hung?.get(member) === 'write') stalled.push(member)
    else if (isComplete(conditionOf(member)) && !leaderReports('behind', member)) complete.push(member)
    else behind.push(member)
  }
  const majority = majorityOf(members.length)
  const voters = [...complete, ...behind].map(conditionOf)
  const canElect =
    voters.some(condition => condition !== 'empty') &&
    isQuorum(
      voters.map(condition => (condition === 'doubted' ? ({ doubted: true } as const) : {})),
      members.length
    )
  const isLed = leader === undefined ? members.some(member => notQueried.has(member)) : hung?.has(leader.store) !== true
  const state =
    voters.length < majority || (leader === undefined && !canElect)
      ? 'unavailable'
      : isLed && complete.length >= majority
        ? 'serving'
        : 'recovering'
  return {
    state,
    generation,
    members,
    leader: state === 'unavailable' ? undefined : leader?.store,
    complete,
    behind,
    stalled,
    absent
  }
}

export function computePartitionStates(placement: PlacementSlots, collected: CollectedSummaries): PartitionState[] {
  const { summaries, notQueried } = collected
  const latest = latestGroupReports(summaries)
  const inCluster = new Set(placement.stores)
  const present = (stores: readonly StoreId[]): number => stores.filter(store => inCluster.has(store)).length
  const partitionStates: PartitionState[] = []
  for (let partition = 0; partition < placement.partitions; partition++) {
    const reports = latest.get(partition) ?? []
    if (notQueried.size > 0 && reports.every(({ entry }) => entry.condition === 'none')) continue
    const slots = placement.seats(partition as PartitionIndex)
    if (reports.length > 0) {
      const group = groupState(reports, collected)
      partitionStates.push({
        partition,
        ...group,
        rebuilding: group.state !== 'unavailable' && present(group.members) < present(slots)
      })
      continue
    }
    const absent = [...new Set([...slots, ...placement.formerHolders(partition as PartitionIndex)])].filter(
      store => !summaries.has(store)
    )
    // If all of these stores are running, the partition has just been created or force-recovered.
    const state = absent.length === 0 ? 'recovering' : 'unavailable'
    partitionStates.push({
      partition,
      state,
      generation: -1,
      members: absent,
      leader: undefined,
      complete: [],
      behind: [],
      stalled: [],
      absent,
      rebuilding: false
    })
  }
  return partitionStates
}

/** True if the partition has a quorum, but fewer than `replicas` complete replicas. */
export const isUnderReplicated = ({ state, complete }: PartitionState, replicas: number): boolean =>
  state !== 'unavailable' && complete.length < replicas

/** True if the partition's state is one that also occurs briefly during a leader change or a handover. */
export const isInTransition = ({ state, behind }: PartitionState): boolean =>
  state === 'recovering' || (state === 'serving' && behind.length > 0)

/**
 * Merges two results that were computed shortly after each other, to hide handovers. Nodes are not queried at the same
 * instant, so during a rebalance every result catches some partitions in mid-handover. Such a partition keeps its
 * earlier state, provided that the earlier state was healthy and no member is absent or stalled.
 */
export function withoutHandovers(
  earlier: readonly PartitionState[],
  later: readonly PartitionState[]
): PartitionState[] {
  const before = new Map(earlier.map(state => [state.partition, state]))
  return later.map(now => {
    const then = before.get(now.partition)
    if (
      then?.state !== 'serving' ||
      isInTransition(then) ||
      !isInTransition(now) ||
      now.absent.length + now.stalled.length > 0
    )
      return now
    return now.generation > then.generation || now.behind.length === 0 ? then : now
  })
}
