/**
 * Follows a *burst*: a run of view changes of which each arrived before the rebalance of the previous one had finished.
 * To an operator, a burst is one change.
 *
 * A node knows only its own work, so it starts a new burst whenever it has none left. The cluster's burst is the
 * longest that any node reports.
 *
 * Pure.
 */
import { count, number } from '../../membership/base/index.ts'
import type { RebalanceCounts } from '../protocol/cluster/status-parts.ts'

export type Progress = Pick<RebalanceCounts, 'planned' | 'done' | 'superseded' | 'duplicates' | 'bytes'>

/** One node's share of the latest run of overlapping rebalances. The counts are sums over their epochs. */
export interface BurstStatus extends Progress {
  /** The first and the last epoch that moved replicas. */
  readonly since: number
  readonly epoch: number
  /**
   * The fewest moves that one view change could have needed for the whole burst, across the cluster. Absent if the node
   * joined during the burst.
   */
  readonly lowerBound?: number
  /** Replicas that were copied to this node during the burst, and then assigned to another node. */
  readonly movedOn: number
}

/** The part of a node's status that describes its rebalances. */
interface NodeRebalances {
  readonly burst?: BurstStatus
  readonly rebalances: readonly (Progress & { readonly epoch: number })[]
}

export function sumOf(pages: readonly Progress[]): Progress {
  const sum = (field: keyof Progress): number => pages.reduce((total, page) => total + page[field], 0)
  return {
    planned: sum('planned'),
    done: sum('done'),
    superseded: sum('superseded'),
    duplicates: sum('duplicates'),
    bytes: sum('bytes')
  }
}

/** Sums up the cluster's latest burst. Returns undefined if the latest rebalance did not overlap an earlier one. */
export function burstOf(statuses: readonly NodeRebalances[]): Required<BurstStatus> | undefined {
  const bursts = statuses.flatMap(({ burst }) => burst ?? [])
  const epoch = Math.max(...bursts.map(burst => (burst.lowerBound === undefined ? 0 : burst.epoch)))
  const [longest] = bursts
    .filter(burst => burst.epoch === epoch && burst.lowerBound !== undefined)
    .sort((a, b) => a.since - b.since)
  if (longest === undefined || longest.since === epoch) return undefined
  const { since, lowerBound } = longest
  return {
    since,
    epoch,
    lowerBound: lowerBound!,
    movedOn: bursts.reduce((sum, burst) => sum + (burst.epoch >= since ? burst.movedOn : 0), 0),
    ...sumOf(statuses.flatMap(({ rebalances }) => rebalances.filter(page => page.epoch >= since)))
  }
}

export function describeBurst({
  since,
  epoch,
  lowerBound,
  planned,
  superseded,
  done,
  movedOn
}: Required<BurstStatus>): string {
  const waste = movedOn === 0 ? '' : `, ${number(movedOn)} copied and then moved on`
  return `epochs ${since} to ${epoch} have copied ${number(done)} of ${count(planned - superseded, 'replica')} (minimum ${number(lowerBound)}${waste})`
}
