/**
 * `/slow`: the slowest recent requests of the cluster. The node's own client gets all keys, so the response is filtered
 * for each caller.
 *
 * Owns: the cached report.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import { INTERNALS } from '../../client/internals.ts'
import { STATUS_TIMEOUT_MS } from '../../health/cluster-report.ts'
import { listedRequest, reportSlowRequests, SLOW_REQUESTS_QUERY, type SlowReport } from '../../health/slow-report.ts'
import type { Grants } from '../../server/access/grants.ts'
import { visibleSlowRequest } from '../../server/access/slow-view.ts'
import { cached } from '../base/cached.ts'
import type { ByteClient } from '../data/keys.ts'

const FRESH_MS = 1000

export type SlowReportSource = (grants: Grants) => Promise<SlowReport>

export function slowReportSource(connect: () => Promise<ByteClient>, clock: Clock): SlowReportSource {
  const collect = cached(clock, FRESH_MS, async () => {
    const client = await connect()
    return await reportSlowRequests(Object.values(client.view!.addresses), node =>
      client[INTERNALS]().runner.ask(node, SLOW_REQUESTS_QUERY, { deadlineMs: STATUS_TIMEOUT_MS })
    )
  })
  return async grants => {
    const report = await collect()
    return { ...report, requests: report.requests.map(request => listedRequest(visibleSlowRequest(grants, request))) }
  }
}
