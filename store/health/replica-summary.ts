/**
 * A summary of the replicas that a node actually has, and of their condition. partition-states.ts combines the
 * summaries of all nodes. In the node's status, the summary is the field `inventory`.
 *
 * Partitions with identical descriptions share an entry, which keeps a summary to a few kilobytes.
 *
 * Pure. The summary is plain data, and is sent unchanged.
 */
import type { StoreId } from '../../membership/model/index.ts'

/**
 * - `leading`: the replica is complete and is the elected leader.
 * - `complete`: it has the partition's data and follows the log.
 * - `behind`: it is catching up, or has not heard from a leader since a restart.
 * - `doubted`: it may have lost acknowledged entries in a power failure (see
 *   ../server/replication/leader/candidacy.ts).
 * - `empty`: it is a member of the group, but has no usable data yet.
 * - `none`: it knows of the group, but is not a member.
 */
export type ReplicaCondition = 'leading' | 'complete' | 'behind' | 'doubted' | 'empty' | 'none'

/** Stores are given as indexes into `ReplicaSummary.stores`. */
export interface ReplicaSummaryEntry {
  readonly partitions: readonly number[]
  /** The latest group that this node knows: the epoch of its last forced recovery, its generation and its members. */
  readonly forced: number
  readonly generation: number
  readonly members: readonly number[]
  readonly condition: ReplicaCondition
  /**
   * On the leader: the followers that have not caught up, and the followers that have stopped acknowledging entries.
   */
  readonly behind: readonly number[]
  readonly stalled: readonly number[]
}

export interface ReplicaSummary {
  readonly stores: readonly StoreId[]
  readonly entries: readonly ReplicaSummaryEntry[]
}

/** True if the replica counts toward the redundancy of its partition. */
export const isComplete = (condition: ReplicaCondition | undefined): boolean =>
  condition === 'leading' || condition === 'complete'

/** A node of a trie of descriptions. A lookup allocates nothing, which matters with a thousand replicas per status. */
export interface Description {
  longer?: Map<number | string, Description>
  partitions?: number[]
}

export function extend(description: Description, part: number | string): Description {
  const longer = (description.longer ??= new Map<number | string, Description>())
  let next = longer.get(part)
  if (next === undefined) longer.set(part, (next = {}))
  return next
}

type GroupAge = Pick<ReplicaSummaryEntry, 'forced' | 'generation'>

/** Orders the groups of a partition by their last forced recovery, then by generation. */
export const compareGroups = (a: GroupAge, b: GroupAge): number => a.forced - b.forced || a.generation - b.generation
