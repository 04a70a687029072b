/**
 * Waits until a cluster is available, healthy or balanced, for `coterie status --wait` and `waitFor`. The caller
 * provides the connections.
 */
import { count, duration } from '../../membership/base/index.ts'
import { type Clock, delay } from '../../membership/environment/index.ts'
import { StoreError } from '../base/errors.ts'
import type { Finding, Health, NodeReport } from './cluster-health.ts'
import { startingIndex } from './index-health.ts'
import { statusesIn } from './member-states.ts'
import { countUnsettled } from './status.ts'

/**
 * A condition to wait for. Each implies those before it.
 *
 * - `available`: every partition has a leader and a majority, so every key can be read and written.
 * - `healthy`: every partition has all its replicas, and no node has a problem. Data may be moving.
 * - `balanced`: every replica is on its assigned node, and no change is announced.
 */
export type WaitGoal = 'available' | 'healthy' | 'balanced'

export const WAIT_GOALS: readonly WaitGoal[] = Object.freeze(['available', 'healthy', 'balanced'])

export const isWaitGoal = (value: unknown): value is WaitGoal => WAIT_GOALS.includes(value as WaitGoal)

/** The default deadline of a wait. */
export const WAIT_MS = 300_000
/** The delay between two inspections. */
const POLL_MS = 250

export interface Inspection {
  /** Reports from the nodes that the caller has named. They must have joined before a wait ends. */
  readonly named: readonly NodeReport[]
  /** Reports from all members. */
  readonly all: readonly NodeReport[]
  /** The epoch of the view that listed those members; 0 if there is none. */
  readonly epoch: number
  readonly health: Health
}

interface Waiter {
  readonly clock: Pick<Clock, 'setTimer'>
  readonly inspect: () => Promise<Inspection>
  /** Receives each inspection, with the reason why it misses the goal. It may throw to end the wait. */
  readonly inspected: (found: Inspection, obstacle: string | undefined) => void
}

/** Inspects the cluster until it meets `goal`. */
export async function waitForGoal(goal: WaitGoal, { clock, inspect, inspected }: Waiter): Promise<Inspection> {
  for (;;) {
    const found = await inspect()
    const obstacle = obstacleTo(goal, found)
    inspected(found, obstacle)
    if (obstacle === undefined) return found
    await delay(clock, POLL_MS)
  }
}

export const waitTimeout = (goal: WaitGoal, deadlineMs: number, obstacle: string): StoreError =>
  new StoreError('STORE_DEADLINE_EXCEEDED', `not ${goal} after ${duration(deadlineMs)}: ${obstacle}`)

/** Returns the first of these nodes that has not responded, or does not accept data yet. */
export const firstAbsent = (reports: readonly NodeReport[]): NodeReport | undefined =>
  reports.find(report => 'error' in report || report.status.state !== 'ready')

export const isAvailable = ({ state, findings }: Health): boolean =>
  (state === 'healthy' || state === 'degraded') && !findings.some(({ kind }) => kind === 'electing')

const isPendingMove = ({ kind, nodes }: Finding): boolean =>
  kind === 'moving' || kind === 'announced' || (kind === 'paused' && nodes.length > 0)

/** One sentence for the moves that are left; undefined if there are none. */
export const describeMoves = ({ findings }: Health): string | undefined => findings.find(isPendingMove)?.message

/** Returns why the cluster does not meet `goal`, or undefined if it does. */
export function obstacleTo(goal: WaitGoal, { named, all, epoch, health }: Inspection): string | undefined {
  const absent = firstAbsent(named)
  if (absent !== undefined && 'error' in absent) return absent.error.message
  if (goal === 'available' ? !isAvailable(health) : health.state !== 'healthy') return health.summary
  if (absent !== undefined) return `${absent.node} is not ready`
  if (goal === 'available') return undefined
  // Just after a join, the old view looks complete, and a leader that has not heard of the new one has nothing to move.
  // A hung disk keeps a node in an old view. The cluster is healthy, so that node is set aside.
  const epochs = statusesIn([...named, ...all]).flatMap(status => (status.hungDisk === undefined ? status.epoch : []))
  if (epochs.some(own => own > epoch || (own < epoch && goal === 'balanced')))
    return 'The latest view change has not reached every node yet'
  const index = startingIndex(statusesIn(all))
  if (goal === 'healthy' || index !== undefined) return index
  const moves = describeMoves(health)
  if (moves !== undefined) return moves
  // A partition that is between two leaders is in no node's list of handovers.
  const unsettled = countUnsettled(statusesIn(all))
  return unsettled > 0 ? `Waiting for ${count(unsettled, 'partition')} to settle` : undefined
}
