/** Reads and changes the controls of a cluster (../protocol/cluster-change.ts), for the commands that do so. */
import { STATUS_TIMEOUT_MS } from '../admin/cluster-report.ts'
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
