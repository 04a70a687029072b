/**
 * Describes each node for the dashboard: the members, and the dead nodes that the cluster has removed.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { Placement } from '../../../ring/index.ts'
import { nameOf } from '../../health/absent-stores.ts'
import type { Finding, Health } from '../../health/cluster-health.ts'
import type { MemberStates } from '../../health/member-states.ts'
import type { OperationStatus } from '../../protocol/cluster/status-parts.ts'
import type { PartitionState } from '../../health/partition-states.ts'
import { isCatchingUp, type NodeStatus, type SpaceStatus } from '../../health/status.ts'
import { loadOf, type TrafficHistory, type TrafficSample } from './traffic-history.ts'

/** A member's most notable condition. It agrees with what the cluster's health reports about the member. */
export type NodeCondition =
  | 'unreachable'
  | 'failed'
  | 'rejoining'
  | 'isolated'
  | 'stalled'
  | 'disk full'
  | 'slow'
  | 'set aside'
  | 'leaving'
  | 'draining'
  | 'drained'
  | 'catching up'
  | 'waiting'
  | 'ready'

export interface NodeOverview {
  readonly storeId: string
  readonly address: string
  readonly zone: string
  readonly weight: number
  readonly condition: NodeCondition
  /** Number of complete replicas on the node. */
  readonly copies: number
  /** Number of replicas that the placement assigns to the node. */
  readonly assigned: number
  readonly leads: number
  /** Absent if the node did not respond. */
  readonly status?: Pick<NodeStatus, 'state' | 'membership' | 'version' | 'level' | 'role' | 'uptimeMs'> & {
    readonly draining: boolean
    readonly catchingUp: boolean
    readonly slow: boolean
    readonly handoversLeft: number
    readonly bytesPerSecond: number
    readonly logBytes: number
    readonly unwrittenBytes: number
    readonly space: SpaceStatus
    readonly operationsInFlight: number
    readonly operations: OperationStatus
    readonly load: TrafficSample
  }
}

/** A node that was removed before it was fully drained. */
export interface DeadNode {
  readonly storeId: string
  readonly address: string
  readonly zone: string
  /** The time since it was removed. Unknown for an absent owner that no member remembers leaving. */
  readonly forMs?: number
  /** True if the cluster no longer needs it. The cluster's health counts it only while this is false. */
  readonly isReplaced: boolean
  /** The partitions whose groups still include it. */
  readonly partitions: readonly number[]
}

/** What has already been derived about the whole cluster. */
export interface ClusterFacts {
  readonly states: MemberStates
  readonly health: Health
  readonly placement: Placement | undefined
  readonly traffic: TrafficHistory
}

function conditionOf(store: StoreId, status: NodeStatus | undefined, { states, health }: ClusterFacts): NodeCondition {
  if (status === undefined || states.silent.includes(store)) return 'unreachable'
  if (states.failed.includes(store)) return 'failed'
  if (states.rejoining.includes(store)) return 'rejoining'
  if (status.membership === 'isolated') return 'isolated'
  // A leader can see that a follower is behind or stalled before the follower does.
  const isNamedBy = (kind: Finding['kind']): boolean =>
    health.findings.some(finding => finding.kind === kind && finding.nodes.includes(status.address))
  if (isNamedBy('stalled')) return 'stalled'
  if (status.space.full) return 'disk full'
  if (health.aside?.some(({ storeId }) => storeId === store) === true) return 'set aside'
  if (status.slow?.state === 'slow') return 'slow'
  if (status.leaving !== undefined && status.leaving.state !== 'failed') return 'leaving'
  if (status.drain !== undefined && status.drain.state !== 'none')
    return status.drain.state === 'drained' ? 'drained' : 'draining'
  if (isCatchingUp(status) || isNamedBy('incomplete')) return 'catching up'
  return status.state === 'ready' ? 'ready' : 'waiting'
}

/** @param status undefined if the member did not respond */
export function nodeOverview(
  member: { readonly storeId: StoreId; readonly address: string; readonly leads: number },
  status: NodeStatus | undefined,
  cluster: ClusterFacts
): NodeOverview {
  const { placement, traffic } = cluster
  const { storeId } = member
  const known = {
    ...member,
    zone: placement?.zoneOf(storeId) ?? '',
    weight: placement?.weightOf(storeId) ?? 0,
    condition: conditionOf(storeId, status, cluster),
    copies: status?.partitions.replicas ?? 0,
    assigned: placement?.partitionsOf(storeId).length ?? 0
  }
  if (status === undefined) return known
  const { state, membership, version, level, role, uptimeMs, drain, transfers, memory, space, operations } = status
  return {
    ...known,
    status: {
      state,
      membership,
      version,
      level,
      ...(role === undefined ? {} : { role }),
      uptimeMs,
      draining: drain !== undefined && drain.state !== 'none',
      catchingUp: isCatchingUp(status),
      slow: status.slow?.state === 'slow',
      handoversLeft: transfers.handoversLeft,
      bytesPerSecond: transfers.bytesPerSecond,
      logBytes: memory.logBytes,
      unwrittenBytes: memory.unwrittenBytes,
      space,
      operationsInFlight: status.operationsInFlight,
      operations,
      load: loadOf(operations.recent, traffic)
    }
  }
}

/** Lists each node that any member remembers as dead, most recent first, and then the other absent owners. */
export function deadNodes(
  statuses: readonly Pick<NodeStatus, 'dead'>[],
  addresses: Readonly<Record<string, string>>,
  placement: Placement | undefined,
  partitions: readonly PartitionState[],
  { findings, absent: owners = [] }: Health
): DeadNode[] {
  const inUse = new Set(Object.values(addresses))
  const missing = new Set(findings.flatMap(({ kind, nodes }) => (kind === 'missing' ? nodes : [])))
  const byStore = new Map<StoreId, NodeStatus['dead'][number]>()
  for (const dead of statuses.flatMap(status => status.dead)) {
    // A member with an older view may still list a node that is back.
    if (Object.hasOwn(addresses, dead.storeId) || inUse.has(dead.address)) continue
    if (dead.forMs > (byStore.get(dead.storeId)?.forMs ?? -1)) byStore.set(dead.storeId, dead)
  }
  const withAbsent = partitions.filter(({ absent }) => absent.length > 0)
  const partitionsOf = (store: string): number[] =>
    withAbsent.filter(({ absent }) => absent.includes(store as StoreId)).map(({ partition }) => partition)
  const remembered = [...byStore.values()]
    .sort((a, b) => a.forMs - b.forMs)
    .map(dead => ({
      ...dead,
      zone: placement?.zoneOf(dead.storeId) ?? '',
      isReplaced: !missing.has(dead.address),
      partitions: partitionsOf(dead.storeId)
    }))
  const others = owners
    .filter(({ storeId }) => !byStore.has(storeId as StoreId))
    .map(owner => ({
      storeId: owner.storeId,
      address: nameOf(owner),
      zone: owner.zone,
      isReplaced: owner.lacking === 0,
      partitions: partitionsOf(owner.storeId)
    }))
  return [...remembered, ...others]
}
