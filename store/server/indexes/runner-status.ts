/** Describes one index on this node, for status and metrics. */
import type { IndexStatus } from '../../protocol/cluster/index-status.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { IndexRunner } from './index-runner.ts'
import { usableData } from './partition-feed.ts'

type Identity = Pick<IndexStatus, 'name' | 'kind' | 'fingerprint' | 'starting'>

export function statusOf(identity: Identity, runner: IndexRunner, host: PartitionHost, now: number): IndexStatus {
  const { feed: index, pid, counters } = runner
  const partitions = { current: 0, building: 0, failed: 0 }
  const rejectedByPartition: [number, number][] = []
  const hasFailed = runner.problem !== undefined
  let { problem } = runner
  let [lagEntries, lagMs] = [0, 0]
  for (const partition of host.replicas.keys()) {
    if (usableData(host, partition) === undefined) continue
    const feed = index?.partition(partition)
    if (feed !== undefined && feed.rejected > 0) rejectedByPartition.push([partition, feed.rejected])
    if (hasFailed || feed?.failure !== undefined) {
      partitions.failed++
      problem ??= `it cannot be updated in partition ${partition}: ${feed!.failure!.message}`
    } else if (feed?.state === 'current') {
      partitions.current++
      lagEntries += feed.lag
      lagMs = Math.max(lagMs, Math.round(now - (feed.behindSince ?? now)))
    } else partitions.building++
  }
  const working = index === undefined ? 'opening' : partitions.building > 0 ? 'building' : 'current'
  const { version, fingerprint } = index?.description ?? {}
  return {
    ...identity,
    ...(version === undefined ? {} : { version }),
    ...(fingerprint === undefined ? {} : { fingerprint }),
    state: problem === undefined ? working : 'failed',
    partitions,
    lagEntries,
    lagMs,
    ...counters,
    queryMs: Math.round(counters.queryMs),
    rejected: rejectedByPartition.reduce((sum, [, count]) => sum + count, 0),
    rejectedByPartition,
    running: runner.runningQueries(),
    ...(problem === undefined ? {} : { problem }),
    ...(pid === undefined ? {} : { pid })
  }
}
