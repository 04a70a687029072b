/**
 * Classifies the members of a cluster by their status reports: working, not responding, failed, rejoining or cut off.
 *
 * A report counts for the store that sent it and not for its address, because another store may have taken over the
 * address.
 *
 * Pure.
 */
import type { StoreId } from '../../membership/model/index.ts'
import type { Placement } from '../../ring/index.ts'
import type { Ownership } from '../../ring/internal.ts'
import type { Members } from './fault-tolerance.ts'
import { type PlacementSlots, type PartitionState, computePartitionStates } from './partition-states.ts'
import type { ReplicaSummary } from './replica-summary.ts'
import type { NodeStatus } from './status.ts'

export interface StatusReport {
  readonly node: string
  readonly status: NodeStatus
}

/** A node's status, or the error if it did not respond. */
export type NodeReport =
  StatusReport | { readonly node: string; readonly error: { readonly code: string; readonly message: string } }

/** The statuses of the nodes that have responded. */
export const statusesIn = (reports: readonly NodeReport[]): NodeStatus[] =>
  reports.flatMap(report => ('status' in report ? [report.status] : []))

/** The cluster according to the latest known configuration. */
export interface KnownCluster extends Members {
  /** The number of members that the first placement needs. */
  readonly expect: number
  /** Undefined until the cluster has reached its expected size. */
  readonly placement: KnownPlacement | undefined
  /** The stores that an operator has given up on. */
  readonly abandoned?: readonly StoreId[]
  /** Who owns the slots. Absent with a custom placement strategy. */
  readonly ownership?: Ownership | undefined
  /** The stores that are set aside. */
  readonly aside?: readonly StoreId[]
  /** The last forced recovery of each partition. */
  readonly forced?: ReadonlyMap<number, { readonly epoch: number; readonly store: string }>
}

export type KnownPlacement = PlacementSlots &
  Pick<Placement, 'replicas' | 'partitionsOf' | 'weightOf' | 'zoneOf' | 'violations'>

/** Each member that was queried is in exactly one of these collections. */
export interface MemberStates {
  /** There is no response from the address, the response is from another store, or the node is closing. */
  readonly silent: StoreId[]
  readonly failed: StoreId[]
  /** The node was restarted or removed, and has not rejoined yet. */
  readonly rejoining: StoreId[]
  /** The node cannot reach a majority although a majority of the voters is running, which means a network partition. */
  readonly cutOff: StoreId[]
  readonly working: Map<StoreId, NodeStatus>
}

export interface MissingNode {
  readonly storeId: string
  readonly address: string
  readonly forMs: number
}

export function classifyMembers(reports: readonly NodeReport[], { addresses }: KnownCluster): MemberStates {
  const byAddress = new Map(reports.map(report => [report.node, report]))
  const members = Object.entries(addresses) as [StoreId, string][]
  const states: MemberStates = { silent: [], failed: [], rejoining: [], cutOff: [], working: new Map() }
  const { silent, failed, rejoining, cutOff, working } = states
  for (const [store, address] of members) {
    const report = byAddress.get(address)
    if (report === undefined) continue
    if ('error' in report || report.status.storeId !== store || report.status.state === 'closed') silent.push(store)
    else if (report.status.state === 'failed') failed.push(store)
    else if (['member', 'isolated', 'leaving'].includes(report.status.membership)) working.set(store, report.status)
    else rejoining.push(store)
  }
  const down = new Set([...silent, ...failed, ...rejoining])
  for (const [store, { membership, awaitsQuorum }] of working) {
    if (membership !== 'isolated') continue
    const voters = awaitsQuorum?.members.filter(({ votes }) => votes).map(({ storeId }) => storeId)
    const counted = voters ?? members.map(([member]) => member)
    const absent = awaitsQuorum?.absent?.length ?? 0
    if (2 * (counted.filter(voter => down.has(voter)).length + absent) < counted.length + absent) cutOff.push(store)
  }
  for (const store of cutOff) working.delete(store)
  return states
}

/** The state of every partition that the reports cover. Empty before the first placement. */
export function partitionStatesOf(reports: readonly NodeReport[], cluster: KnownCluster): PartitionState[] {
  if (cluster.placement === undefined) return []
  const { silent, failed, rejoining, cutOff, working } = classifyMembers(reports, cluster)
  const summaries = new Map<StoreId, ReplicaSummary>()
  for (const [store, { inventory }] of working) if (inventory !== undefined) summaries.set(store, inventory)
  const known = new Set([...silent, ...failed, ...rejoining, ...cutOff, ...summaries.keys()])
  const notQueried = new Set((Object.keys(cluster.addresses) as StoreId[]).filter(store => !known.has(store)))
  const hung = new Map([...working].flatMap(([store, { hungDisk }]) => (hungDisk ? [[store, hungDisk.operation]] : [])))
  return computePartitionStates(cluster.placement, { summaries, notQueried, hung })
}

/**
 * The nodes that left without being drained and are still needed: a replica group still includes them, or they have a
 * replica slot that no other node can take.
 */
export function missingNodes(
  statuses: readonly StatusReport[],
  { addresses, placement }: KnownCluster,
  partitions: readonly PartitionState[]
): MissingNode[] {
  const needed = new Set(partitions.flatMap(({ absent }) => absent))
  const addressesInUse = new Set(Object.values(addresses))
  const missing = new Map<string, MissingNode>()
  for (const { status } of statuses) {
    for (const store of status.missing ?? []) {
      if (!needed.has(store.storeId) && (placement?.partitionsOf(store.storeId).length ?? 0) === 0) continue
      // If a node with a new directory runs at the same address, the node is not missing. Only its replicas are.
      if (Object.hasOwn(addresses, store.storeId) || addressesInUse.has(store.address)) continue
      if (store.forMs > (missing.get(store.storeId)?.forMs ?? -1)) missing.set(store.storeId, store)
    }
  }
  return [...missing.values()]
}
