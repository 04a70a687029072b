/** Fetches the status of cluster members for the HTTP routes. */
import type { Clock } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { NodeReport } from '../../health/cluster-health.ts'
import { type ClusterReport, reportCluster, STATUS_TIMEOUT_MS } from '../../health/cluster-report.ts'
import { statusesIn } from '../../health/member-states.ts'
import { type NodeStatus, RECENT_ONLY, statusRequest } from '../../health/status.ts'
import { REPORTING } from '../../client/calls/call.ts'
import { INTERNALS } from '../../client/internals.ts'
import type { ClusterView } from '../../protocol/client-messages.ts'
import type { ByteClient } from '../data/keys.ts'

/**
 * Queries the nodes in parallel. The report of a node that fails or times out holds the error.
 * @param since as for `statusRequest`
 */
export async function fetchReports(
  client: ByteClient,
  nodes: readonly string[],
  since = RECENT_ONLY,
  deadlineMs = STATUS_TIMEOUT_MS
): Promise<NodeReport[]> {
  return await Promise.all(
    nodes.map(async (node): Promise<NodeReport> => {
      try {
        return {
          node,
          status: (await client[INTERNALS]().runner.ask(node, statusRequest(since), { deadlineMs })) as NodeStatus
        }
      } catch (error) {
        if (!(error instanceof StoreError)) throw error
        return { node, error }
      }
    })
  )
}

/**
 * Reports on the cluster, and returns the view that the report is based on. If the view changes while the nodes are
 * queried, their statuses do not fit the old members and placement, so the report is repeated.
 * @param since as for `statusRequest`
 */
export async function fetchClusterReport(
  client: ByteClient,
  clock: Clock,
  since = RECENT_ONLY
): Promise<ClusterReport & { readonly view: ClusterView }> {
  const reportOn = async (view: ClusterView): Promise<ClusterReport & { readonly view: ClusterView }> => ({
    ...(await reportCluster(view, [], (nodes, from = since, ms) => fetchReports(client, nodes, from, ms), clock)),
    view
  })
  const report = await reportOn(client.view!)
  if (statusesIn(report.nodes).every(({ epoch }) => epoch <= report.view.epoch)) return report
  const view = await client.refresh({ deadlineMs: STATUS_TIMEOUT_MS, ...REPORTING }).catch((error: unknown) => {
    // The nodes have stopped responding since, which the next report will show.
    if (error instanceof StoreError && error.code === 'STORE_DEADLINE_EXCEEDED') return report.view
    throw error
  })
  return view.epoch > report.view.epoch ? await reportOn(view) : report
}
