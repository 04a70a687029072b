/**
 * Builds the cluster report for `coterie status` and the dashboard: queries all members for their status, and assesses
 * the results together. The caller provides the connections.
 */
import { type Clock, delay } from '../../membership/environment/index.ts'
import { decodeAgreedState } from '../protocol/agreed-state.ts'
import type { ClusterView } from '../protocol/client-messages.ts'
import { storesAside } from '../protocol/cluster/repair-controls.ts'
import { burstOf } from './burst.ts'
import { statusesIn } from './member-states.ts'
import { isInTransition, type PartitionState, withoutHandovers } from './partition-states.ts'
import { partitionStatesOf, disagreement, type Health, assessHealth, type NodeReport } from './cluster-health.ts'
import { awaitedAddresses } from './quorum-loss.ts'
import type { NodeStatus } from './status.ts'

/** The timeout for a member's status response. */
export const STATUS_TIMEOUT_MS = 3000

/**
 * The queries of one report share that timeout, because a silent member and a silent former member are found one after
 * the other. Each query still gets this long.
 */
const QUERY_MS_MIN = 1000

/** If partitions were changing their leader or group, the members are queried a second time after this delay. */
const REQUERY_MS = 500

export interface ClusterReport {
  /** All members, sorted by address. Without a cluster view: the named nodes and their former peers. */
  readonly nodes: readonly NodeReport[]
  readonly health: Health
  /** The state of each partition. Empty before the first placement. */
  readonly partitionStates: readonly PartitionState[]
}

/** @param rebalancesSince an epoch whose rebalances are needed, even if the caller fetches only the recent ones */
type QueryNodes = (nodes: readonly string[], rebalancesSince?: number) => Promise<readonly NodeReport[]>
type TimedQuery = (
  nodes: readonly string[],
  rebalancesSince: number | undefined,
  timeoutMs: number
) => ReturnType<QueryNodes>

/**
 * @param view undefined if none of the named nodes is a member
 * @param named the reports of the nodes that the caller has already queried, members or not
 * @param timedQuery requests the status of other nodes, concurrently
 */
export async function reportCluster(
  view: ClusterView | undefined,
  named: readonly NodeReport[],
  timedQuery: TimedQuery,
  clock: Pick<Clock, 'now' | 'setTimer'>
): Promise<ClusterReport> {
  const endsAt = clock.now() + STATUS_TIMEOUT_MS
  const query: QueryNodes = (nodes, since) =>
    timedQuery(nodes, since, Math.max(QUERY_MS_MIN, Math.ceil(endsAt - clock.now())))
  const report = await reportOnce(view, named, query)
  // Do not query twice if a node failed to respond. It would double the wait, and the cluster is unhealthy either way.
  if (!report.partitionStates.some(isInTransition) || report.nodes.some(node => 'error' in node)) return report
  await delay(clock, REQUERY_MS)
  return await reportOnce(
    view,
    named.length === 0 ? [] : await query(named.map(({ node }) => node)),
    query,
    report.partitionStates
  )
}

async function reportOnce(
  view: ClusterView | undefined,
  named: readonly NodeReport[],
  query: QueryNodes,
  earlier: readonly PartitionState[] = []
): Promise<ClusterReport> {
  // The caller may have named a node by a different address than the one that it advertises.
  const answered = new Map(named.map(report => ['status' in report ? report.status.address : report.node, report]))
  if (view === undefined) {
    const nodes = [...answered].map(([node, report]) => ({ ...report, node }))
    nodes.push(...(await queryAwaited(nodes, query)))
    return { nodes, health: assessHealth(nodes, undefined), partitionStates: [] }
  }
  const members = Object.values(view.addresses).sort()
  const others = members.filter(address => !answered.has(address))
  const queried = others.length === 0 ? [] : await query(others)
  const byAddress = new Map([...queried.map(report => [report.node, report] as const), ...answered])
  const nodes = await withWholeBurst(
    members.map(node => ({ ...byAddress.get(node)!, node })),
    query
  )
  const nonMembers = named.filter(report => 'status' in report && !members.includes(report.status.address))
  const { placement, expect, abandoned, forced, ownership, controls } = decodeAgreedState(view.state)
  const [{ addresses, agents }, aside] = [view, storesAside(controls)]
  const cluster = { addresses, agents, placement, expect, abandoned, forced, ownership, aside }
  const partitionStates = withoutHandovers(earlier, partitionStatesOf(nodes, cluster))
  const all = [...nodes, ...nonMembers]
  all.push(...(await queryAwaited(all, query)))
  const mayNeedForce =
    partitionStates.some(({ state }) => state === 'unavailable') ||
    all.some(report => 'status' in report && report.status.awaitsQuorum !== undefined)
  if (mayNeedForce) all.push(...(await queryMissing(all, query)))
  return { nodes, health: assessHealth(all, cluster, partitionStates), partitionStates }
}

/** A node that had no work during part of a long burst does not know that its older rebalances belong to it. */
async function withWholeBurst(reports: readonly NodeReport[], query: QueryNodes): Promise<readonly NodeReport[]> {
  const since = burstOf(statusesIn(reports))?.since ?? Infinity
  const short = reports.filter(report => 'status' in report && (report.status.rebalancesSince ?? 0) > since)
  if (short.length === 0) return reports
  const again = await query(
    short.map(({ node }) => node),
    since
  )
  return reports.map(report => again.find(other => other.node === report.node && 'status' in other) ?? report)
}

/** Finds the removed nodes that are running, so that the advice does not name them as lost. */
async function queryMissing(reports: readonly NodeReport[], query: QueryNodes): Promise<NodeReport[]> {
  const missing = reports.flatMap(report => ('status' in report ? report.status.missing : []))
  const queried = new Set(reports.map(report => ('status' in report ? report.status.address : report.node)))
  const others = [...new Set(missing.map(({ address }) => address))].filter(address => !queried.has(address))
  if (others.length === 0) return []
  const stores = new Set<string>(missing.map(({ storeId }) => storeId))
  return (await query(others)).filter(report => 'status' in report && stores.has(report.status.storeId))
}

/** Queries the other members that nodes without a quorum know of. Only they can show whether the quorum is lost. */
async function queryAwaited(reports: readonly NodeReport[], query: QueryNodes): Promise<readonly NodeReport[]> {
  const statuses = reports.flatMap(report => ('status' in report ? [report.status] : []))
  const queried = new Set([...reports.map(({ node }) => node), ...statuses.map(({ address }) => address)])
  const others = [...new Set(statuses.flatMap(awaitedAddresses))].filter(address => !queried.has(address))
  if (others.length === 0) return []
  const found = await query(others)
  return [...found, ...(await queryAwaited([...reports, ...found], query))]
}

/**
 * The report of a node that has not joined yet. It knows no other nodes, so the report only says what it is waiting
 * for.
 */
export function reportJoiningNode(status: NodeStatus): ClusterReport {
  const nodes = [{ node: status.address, status }]
  return { nodes, health: assessHealth(nodes, undefined), partitionStates: [] }
}

function plain(report: NodeReport): object {
  if ('error' in report) return { node: report.node, error: { code: report.error.code, message: report.error.message } }
  const { inventory: _, ...status } = report.status
  return { node: report.node, ...status }
}

/** Formats a report for `--json` and HTTP. `ok` is true if all nodes responded and agree with each other. */
export function plainReport(
  nodes: readonly NodeReport[],
  health: Health
): { readonly ok: boolean } & Readonly<Record<string, unknown>> {
  const conflict = disagreement(nodes)
  const silent = nodes.find(report => 'error' in report)
  const ok = conflict === undefined && silent === undefined
  const code = conflict !== undefined ? 'MEMBERSHIP_CONFLICT' : silent?.error.code
  const message = conflict ?? (silent === undefined ? undefined : `${silent.node}: ${silent.error.message}`)
  const next = health.findings.find(({ severity }) => severity === 'problem')?.next
  return { ok, ...(ok ? {} : { code, message, next }), health, nodes: nodes.map(plain) }
}
