/** Reads and changes the controls of a cluster (../protocol/cluster-change.ts), for the commands that do so. */
import { STATUS_TIMEOUT_MS } from '../admin/cluster-report.ts'
import { heldWeightsIn } from '../admin/announcement-timer.ts'
import { tooFewHolders } from '../admin/drain.ts'
import type { ClusterView } from '../protocol/client-messages.ts'
import { StoreError } from '../errors.ts'
import { type AgreedState, decodeAgreedState } from '../protocol/agreed-state.ts'
import { type ClusterChange, levelRefusal, PLANNED_CHANGE_LEVEL } from '../protocol/cluster-change.ts'
import type { Terminal } from './command.ts'
import { type ClusterTarget, fetchStatuses, requireStatuses, withClient } from './connection.ts'
import type { NodeStatus } from '../admin/status.ts'
import { announcedChange } from '../admin/findings.ts'

/** How long the cluster waits for the drains that one command requests. They normally arrive within a second. */
const DRAINS_TIMEOUT_MS = 30_000

export async function fetchState(target: ClusterTarget): Promise<AgreedState> {
  return decodeAgreedState((await withClient(target, async client => client.view!)).state)
}

/** Narrows a target to one node that responds. The others may not have seen a change yet when that node has. */
export async function oneNodeOf(target: ClusterTarget): Promise<ClusterTarget> {
  const results = await fetchStatuses(target.nodes, { ...target, deadlineMs: STATUS_TIMEOUT_MS })
  return { ...target, nodes: [(results.find(result => 'status' in result) ?? results[0]!).node] }
}

/**
 * Makes a change through a single node, and returns that node's status afterwards.
 * @throws {StoreError} STORE_UPGRADE_REQUIRED, which a node of an older release could not explain
 */
export async function configure(node: ClusterTarget, change: ClusterChange): Promise<NodeStatus> {
  const refusal = levelRefusal(change, (await fetchState(node)).controls)
  if (refusal !== undefined) throw new StoreError(refusal.code, refusal.message)
  return (await requireStatuses(node, { configure: change }))[0]!
}

/** Fetches the status of each member. Skips those that do not respond, since changes are often made for a lost node. */
export async function respondingMembers({ addresses }: ClusterView, target: ClusterTarget): Promise<NodeStatus[]> {
  const deadlineMs = Math.min(target.deadlineMs, STATUS_TIMEOUT_MS)
  const answers = await fetchStatuses(Object.values(addresses), { ...target, deadlineMs })
  return answers.flatMap(answer => ('status' in answer ? [answer.status] : []))
}

/**
 * Checks that several nodes can be drained together. Each node knows only the drains that have been agreed, so all of
 * them would accept.
 * @param statuses those of the nodes
 * @throws {StoreError} STORE_TOO_FEW_STORES
 */
export async function checkDrains(statuses: readonly NodeStatus[], target: ClusterTarget): Promise<void> {
  const leaving = new Set(statuses.map(({ storeId }) => storeId))
  if (leaving.size < 2 || statuses.every(({ partitions }) => partitions.seats === 0)) return
  const { placement, controls } = await fetchState(target)
  if (placement === undefined) return
  const held = heldWeightsIn(statuses, placement)
  const others =
    Math.max(0, (controls.announcement?.nodes ?? 0) - placement.stores.length) +
    placement.stores.filter(store => !leaving.has(store) && (held.get(store) ?? placement.weightOf(store)) > 0).length
  if (others >= placement.replicas) return
  const reason = tooFewHolders(others, placement.replicas)
  throw new StoreError('STORE_TOO_FEW_STORES', `these ${leaving.size} nodes cannot be drained: ${reason}`)
}

/**
 * Call this before draining the nodes of `target`. It announces the drains, so that they cause one rebalance. It does
 * nothing if an operator has announced a change already, or if some of the drains would be refused.
 */
export async function announceDrains(
  target: ClusterTarget,
  terminal: Pick<Terminal, 'error'> | undefined
): Promise<void> {
  const results = await fetchStatuses(target.nodes, { ...target, deadlineMs: STATUS_TIMEOUT_MS })
  const statuses = results.flatMap(result => ('status' in result ? [result.status] : []))
  const [announced] = announcedChange(statuses)
  if (announced !== undefined) return terminal?.error(announced.message)
  const added = new Set(statuses.filter(({ drain }) => drain?.state === 'none').map(({ storeId }) => storeId)).size
  const ready = statuses.filter(({ level, state }) => level >= PLANNED_CHANGE_LEVEL && state === 'ready')
  if (added < 2 || ready.length < target.nodes.length) return
  const node = { ...target, nodes: target.nodes.slice(0, 1) }
  const placement = (await fetchState(node)).placement!
  const leaving = added + placement.stores.filter(store => placement.weightOf(store) === 0).length
  if (placement.stores.length - leaving >= placement.replicas)
    await configure(node, { kind: 'announce', leaving, timeoutMs: DRAINS_TIMEOUT_MS })
}
