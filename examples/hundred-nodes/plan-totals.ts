/**
 * Totals the planned and completed moves of a rebalance. All nodes have the same plan, and each counts its incoming
 * moves.
 */
import { type Placement, plan as planBetween } from 'coterie/ring'
import type { Cluster } from './cluster.ts'
import type { SeenPlan } from './node-handle.ts'

export interface PlanTotals {
  /** Number of planned replica moves. */
  readonly moves: number
  /** The minimum number of moves for any plan. */
  readonly lowerBound: number
  readonly done: number
  /** Number of replicas that nodes began to copy, including those that a later plan assigned to another node. */
  readonly copies: number
  /** The minimum number of moves for the whole change, if it had been one view change. */
  readonly minimum: number
  /** Number of moves that became unnecessary, because of a later plan or because their target crashed. */
  readonly superseded: number
  /** Number of moves that had to be restarted. */
  readonly restarted: number
  /** Number of moves that were done twice. */
  readonly duplicates: number
  readonly bytes: number
  /** Number of plans. */
  readonly rebalances: number
}

/** The plans after `epoch`. @throws {Error} if two nodes have different plans for the same configuration */
function agreedPlans(cluster: Cluster, epoch: number): SeenPlan[] {
  const plans = new Map<number, SeenPlan>()
  for (const { history, spec } of cluster.nodes) {
    for (const plan of history.plans) {
      if (plan.epoch <= epoch) continue
      const known = plans.get(plan.epoch)
      if (known === undefined) plans.set(plan.epoch, plan)
      else if (known.moves !== plan.moves || known.lowerBound !== plan.lowerBound) {
        throw new Error(
          `${spec.name} has a different plan for epoch ${plan.epoch}: ${plan.moves} moves, where others have ${known.moves}`
        )
      }
    }
  }
  return [...plans.values()].sort((a, b) => a.epoch - b.epoch)
}

/** Adds up all moves between two placements. */
export async function planTotals(cluster: Cluster, before: Placement, after: Placement): Promise<PlanTotals> {
  const { epoch } = before
  const plans = agreedPlans(cluster, epoch)
  const statuses = await cluster.statuses()
  const stats = statuses.flatMap(status => status.rebalances.filter(rebalance => rebalance.epoch > epoch))
  const sum = (field: 'done' | 'snapshots' | 'superseded' | 'restarted' | 'duplicates' | 'bytes'): number =>
    stats.reduce((total, entry) => total + entry[field], 0)
  const live = new Set(statuses.map(({ storeId }) => storeId))
  // A dead node cannot report its statistics and will never finish its moves, so count them all as superseded.
  const toDeadNodes = plans
    .flatMap(plan => Object.entries(plan.targets))
    .filter(([store]) => !live.has(store))
    .reduce((total, [, moves]) => total + moves, 0)
  return {
    moves: plans.reduce((total, plan) => total + plan.moves, 0),
    lowerBound: plans.reduce((total, plan) => total + plan.lowerBound, 0),
    done: sum('done'),
    copies: sum('snapshots'),
    minimum: planBetween(before, after).lowerBound,
    superseded: sum('superseded') + toDeadNodes,
    restarted: sum('restarted'),
    duplicates: sum('duplicates'),
    bytes: sum('bytes'),
    rebalances: plans.length
  }
}
