/**
 * Selects the rebalances in a node's status. A node remembers up to 1,024, which make its status 35 times as large. So
 * callers that poll ask only for the recent ones.
 *
 * Pure.
 */
import type { RebalanceCounts } from '../../protocol/cluster/status-parts.ts'
import type { RebalanceStats } from '../partitions/transfers/rebalance-stats.ts'
import type { NodeStatus, PlanSize, RebalanceStatus } from '../../health/status.ts'

/** The number of rebalances that count as recent. View changes that move nothing are not counted. */
const RECENT_MAX = 4

const isUnfinished = ({ planned, done, superseded }: RebalanceCounts): boolean => planned > done + superseded

/**
 * @param since 0 for all rebalances. Otherwise those since this epoch, the recent ones, those of the latest
 * burst, the latest that is unfinished, and the latest that has copied a replica to this node.
 */
export function listRebalances(
  stats: RebalanceStats,
  plans: ReadonlyMap<number, PlanSize>,
  since: number,
  burst: NodeStatus['burst']
): Pick<NodeStatus, 'rebalances' | 'rebalancesSince'> {
  const counted = new Set(stats.epochs())
  const epochs = [...new Set([...plans.keys(), ...counted])].sort((a, b) => a - b)
  const entryOf = (epoch: number): RebalanceStatus => {
    const tookMs = stats.tookMs(epoch)
    return {
      epoch,
      moves: 0,
      lowerBound: 0,
      ...plans.get(epoch),
      ...stats.page(epoch),
      ...(tookMs !== undefined && { tookMs })
    }
  }
  if (since === 0) return { rebalances: epochs.map(entryOf) }
  const moving = epochs.filter(epoch => counted.has(epoch) || plans.get(epoch)!.moves > 0)
  const recent = moving.length > RECENT_MAX ? moving.slice(-RECENT_MAX) : [0]
  const latestStart = plans.get(moving.at(-1) ?? 0)?.since ?? Infinity
  const burstStart = burst !== undefined && burst.since < burst.epoch ? burst.since : Infinity
  const from = Math.min(since, recent[0]!, latestStart, burstStart)
  const unfinished = moving.findLast(epoch => isUnfinished(stats.page(epoch)))
  const copying = moving.findLast(epoch => stats.page(epoch).snapshots > 0)
  const listed = moving.filter(epoch => epoch >= from || epoch === unfinished || epoch === copying)
  // The current view change is listed even if it moves nothing.
  return { rebalances: [...new Set([...listed, ...epochs.slice(-1)])].map(entryOf), rebalancesSince: from }
}
