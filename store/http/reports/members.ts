/** Fetches the status of cluster members for the HTTP routes. */
import { StoreError } from '../../base/errors.ts'
import type { NodeReport } from '../../health/cluster-health.ts'
import { STATUS_TIMEOUT_MS } from '../../health/cluster-report.ts'
import { type NodeStatus, RECENT_ONLY, statusRequest } from '../../health/status.ts'
import { INTERNALS } from '../../client/internals.ts'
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
