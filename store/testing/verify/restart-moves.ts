/**
 * Accounts for every replica that is copied during one step of a rolling upgrade.
 *
 * A restart copies nothing, with one exception below level 5. If the replica slots do not divide evenly among the nodes,
 * some nodes hold an extra slot. The placement leaves that slot with the node that took it over, so the replica is
 * copied there once the restarted node is back.
 *
 * Pure.
 */
import { count, plainCount } from '../../../membership/base/index.ts'
import type { NodeStatus } from '../../admin/status.ts'

export interface RestartMoves {
  /** The replicas that were copied to a node. */
  readonly moves: number
  /** The index of the node that has kept the restarted node's extra slot, if any. */
  readonly heir: number | undefined
  /** One sentence for each change that the extra slot does not explain. */
  readonly problems: readonly string[]
}

/**
 * Compares the statuses of a settled cluster of equal nodes before and after a step, by node index.
 * @param restarted the node that the step restarted, if any
 */
export function restartMoves(
  before: readonly NodeStatus[],
  after: readonly NodeStatus[],
  restarted?: number
): RestartMoves {
  const slots = before.map(({ partitions }) => partitions.seats)
  const gained = after.map(({ partitions }, index) => partitions.seats - slots[index]!)
  const lostExtra = restarted !== undefined && slots[restarted]! > Math.min(...slots) && gained[restarted] === -1
  const heir = lostExtra && gained.includes(1) ? gained.indexOf(1) : undefined
  let moves = 0
  const problems: string[] = []
  for (const [index, { rebalanceTotals, partitions }] of after.entries()) {
    // `snapshots` counts full transfers. `done` would include a returning node, which gets only the writes it missed.
    const copied = rebalanceTotals.snapshots - before[index]!.rebalanceTotals.snapshots
    const expected = index === heir ? 1 : 0
    moves += copied
    if (copied !== expected) problems.push(`node ${index} received ${count(copied, 'replica')} instead of ${expected}`)
    if (gained[index] !== 0 && (heir === undefined || (index !== heir && index !== restarted)))
      problems.push(`node ${index} went from ${slots[index]!} to ${plainCount(partitions.seats, 'replica')}`)
  }
  return { moves, heir, problems }
}
