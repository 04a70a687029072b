/**
 * Checks that one step of a rolling upgrade has copied no replica. A restarted node keeps its slots (rule R4).
 *
 * Pure.
 */
import { count, plainCount } from '../../../membership/base/index.ts'
import type { NodeStatus } from '../../health/status.ts'

export interface RestartMoves {
  /** The replicas that were copied to a node. */
  readonly moves: number
  /** One sentence for each node that has received replicas, and for each whose number of slots has changed. */
  readonly problems: readonly string[]
}

/** Compares the statuses of a settled cluster before and after a step, by node index. */
export function restartMoves(before: readonly NodeStatus[], after: readonly NodeStatus[]): RestartMoves {
  let moves = 0
  const problems: string[] = []
  for (const [index, { rebalanceTotals, partitions }] of after.entries()) {
    const earlier = before[index]!
    // `snapshots` counts full transfers. `done` would include a returning node, which gets only the writes it missed.
    const copied = rebalanceTotals.snapshots - earlier.rebalanceTotals.snapshots
    moves += copied
    if (copied !== 0) problems.push(`node ${index} received ${count(copied, 'replica')} instead of 0`)
    if (partitions.seats !== earlier.partitions.seats)
      problems.push(`node ${index} went from ${earlier.partitions.seats} to ${plainCount(partitions.seats, 'replica')}`)
  }
  return { moves, problems }
}
