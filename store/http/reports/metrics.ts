/**
 * A node's Prometheus metrics: partitions, requests, data, disk, connections and process, and the cluster's queues.
 *
 * Values are read at scrape time, so they cost nothing between scrapes.
 *
 * Owns: a registry, and the monitors of the process.
 */
import { collectDefaultMetrics, type Metric, Registry } from '#prometheus-client'
import type { Clock } from '../../../membership/environment/index.ts'
import { type WebSocketTransport, formatMetrics } from '../../../membership/index.ts'
import { BUCKET_BOUNDS_MS, type DurationTotals } from '../../base/histogram.ts'
import type { FaultTolerance } from '../../health/fault-tolerance.ts'
import { OPERATION_KINDS } from '../../protocol/cluster/status-parts.ts'
import type { NodeStatus } from '../../health/status.ts'
import type { QueueCounts } from '../../client/queue/job-info.ts'
import type { IndexStatus } from '../../protocol/cluster/index-status.ts'
import type { QueueReport } from '../../protocol/queue/queue-count.ts'
import { SLOW_CAUSES } from '../../protocol/cluster/slow-status.ts'
import { ProcessMonitors } from './process-monitors.ts'
import type { ViewChangeLog } from './view-change-log.ts'

/** The inputs of one scrape. */
export interface Sources {
  readonly status: NodeStatus
  /** The result of `/readyz`. */
  readonly ready: boolean
  /** As far as this node can tell. Undefined until the cluster has a placement. */
  readonly faultTolerance: FaultTolerance | undefined
  readonly transport: Pick<WebSocketTransport, 'connections' | 'traffic'>
  readonly changes: Pick<ViewChangeLog, 'durations'>
  readonly queues: QueueReport | undefined
  /** True if this node leads the partition. */
  readonly leads: (partition: number) => boolean
}

interface MetricSample {
  /** Appended to the metric name, such as `_bucket`. */
  readonly suffix?: string
  readonly labels?: Readonly<Record<string, string>>
  readonly value: number
}

interface Family {
  readonly name: string
  readonly help: string
  readonly type: 'gauge' | 'counter' | 'histogram'
  readonly read: (status: NodeStatus, sources: Sources) => readonly MetricSample[]
}

const one = (value: number): MetricSample[] => [{ value }]

const ifKnown = (value: number | undefined): MetricSample[] => (value === undefined ? [] : one(value))

/** One sample per entry, with the entry's key as the label value. */
const by = (label: string, values: Readonly<Record<string, number>>): MetricSample[] =>
  Object.entries(values).map(([name, value]) => ({ labels: { [label]: name }, value }))

const total =
  (field: keyof NodeStatus['rebalanceTotals']) =>
  ({ rebalanceTotals }: NodeStatus): MetricSample[] =>
    one(rebalanceTotals[field])

/** The samples of each queue that could be counted, with its name as a label. */
const byQueue =
  (read: (counts: QueueCounts) => MetricSample[]): Family['read'] =>
  (_status, { queues: report }) =>
    (report?.queues ?? []).flatMap(({ name, counts }) =>
      counts === undefined
        ? []
        : read(counts).map(({ labels, value }) => ({ labels: { queue: name, ...labels }, value }))
    )

/** The samples of each service, with its name as a label. */
const byService = <Service extends { readonly name: string }>(
  services: readonly Service[] | undefined,
  read: (service: Service) => MetricSample[]
): MetricSample[] =>
  (services ?? []).flatMap(service =>
    read(service).map(({ labels, value }) => ({ labels: { service: service.name, ...labels }, value }))
  )

/** The samples of each index on this node, with its name as a label. Each version of a declared index has its own. */
const byIndex =
  (read: (index: IndexStatus, sources: Sources) => MetricSample[]): Family['read'] =>
  ({ indexes = [] }, sources) =>
    indexes.flatMap(index => {
      const own = { index: index.name, ...(index.kind === 'declared' && { fingerprint: index.fingerprint! }) }
      return read(index, sources).map(({ labels, value }) => ({ labels: { ...own, ...labels }, value }))
    })

function invalidKeysLed({ rejectedByPartition = [] }: IndexStatus, { leads }: Sources): MetricSample[] {
  return one(rejectedByPartition.reduce((sum, [partition, keys]) => (leads(partition) ? sum + keys : sum), 0))
}

function histogram(own: Readonly<Record<string, string>>, { buckets, totalMs, count }: DurationTotals): MetricSample[] {
  let below = 0
  const bounded = BUCKET_BOUNDS_MS.map((bound, index): MetricSample => {
    below += buckets[index]!
    return { suffix: '_bucket', labels: { ...own, le: String(bound / 1000) }, value: below }
  })
  return [
    ...bounded,
    { suffix: '_bucket', labels: { ...own, le: '+Inf' }, value: count },
    { suffix: '_sum', labels: own, value: totalMs / 1000 },
    { suffix: '_count', labels: own, value: count }
  ]
}

/** The manual's table of metrics is generated from the names, types and help texts. */
export const FAMILIES: readonly Family[] = [
  {
    name: 'coterie_ready',
    type: 'gauge',
    help: '1 if /readyz returns 200, otherwise 0.',
    read: (_status, { ready }) => one(Number(ready))
  },
  {
    name: 'coterie_replication_factor',
    type: 'gauge',
    help: 'Configured number of replicas of each partition, or 0 before the node has joined.',
    read: status => one(status.replicationFactor)
  },
  {
    name: 'coterie_fault_tolerance_nodes',
    type: 'gauge',
    help: 'Nodes that can fail now while the voters and all partitions keep a majority, as far as this node knows. Aggregate nodes with min.',
    read: (_status, { faultTolerance }) => ifKnown(faultTolerance?.nodes)
  },
  {
    name: 'coterie_fault_tolerance_domain',
    type: 'gauge',
    help: '1 if any one machine or zone can fail now, otherwise 0, by domain (machine, zone). Absent for machines if there is only one, and for zones if none is set or all nodes share one zone and one machine. Aggregate nodes with min.',
    read: (_status, { faultTolerance }) =>
      (['machine', 'zone'] as const).flatMap(domain => {
        const survives = faultTolerance?.[domain]
        return survives === undefined ? [] : [{ labels: { domain }, value: Number(survives) }]
      })
  },
  {
    name: 'coterie_build_info',
    type: 'gauge',
    help: 'Always 1. The label version is the release that this node runs.',
    read: ({ version }) => by('version', { [version]: 1 })
  },
  {
    name: 'coterie_cluster_level',
    type: 'gauge',
    help: 'The level of the cluster, or 0 before the node has joined.',
    read: ({ level }) => one(level)
  },
  {
    name: 'coterie_slow',
    type: 'gauge',
    help: '1 if the node is much slower than its peers, otherwise 0.',
    read: ({ slow }) => one(Number(slow?.state === 'slow'))
  },
  {
    name: 'coterie_slow_cause',
    type: 'gauge',
    help: '1 for the cause of coterie_slow (cpu, pauses, disk, network or removals), otherwise 0.',
    read: ({ slow }) =>
      Object.keys(SLOW_CAUSES).map(cause => ({
        labels: { cause },
        value: Number(slow?.state === 'slow' && slow.cause === cause)
      }))
  },
  {
    name: 'coterie_partitions',
    type: 'gauge',
    help:
      'Partitions on this node, by state. seats: assigned to it. replica: complete replica. awaited: assigned on joining, not received ' +
      'yet. leading: led by it. settled: led by it, nothing left to move. under_replicated: led by it, too few complete replicas. ' +
      'leftover: obsolete replica awaiting deletion. unavailable: no quorum. incomplete: catching up, so restart no other node. busy: work in flight.',
    read: ({
      partitions: {
        seats,
        replicas,
        awaited,
        leading,
        settled,
        underReplicated,
        leftovers,
        unavailable,
        incomplete,
        busy
      }
    }) =>
      by('state', {
        seats,
        replica: replicas,
        awaited,
        leading,
        settled,
        under_replicated: underReplicated,
        leftover: leftovers,
        unavailable,
        incomplete,
        busy
      })
  },
  {
    name: 'coterie_operations_total',
    type: 'counter',
    help: 'Client requests completed by this node, by kind (read, write, scan) and result (ok, error).',
    read: ({ operations: { totals } }) =>
      OPERATION_KINDS.flatMap(kind => [
        { labels: { kind, result: 'ok' }, value: totals[kind].answered - totals[kind].failed },
        { labels: { kind, result: 'error' }, value: totals[kind].failed }
      ])
  },
  {
    name: 'coterie_operation_duration_seconds',
    type: 'histogram',
    help: 'Client request latency on this node, from arrival to response, by kind.',
    read: ({ operations: { totals } }) =>
      OPERATION_KINDS.flatMap(kind => histogram({ kind }, { ...totals[kind], count: totals[kind].answered }))
  },
  {
    name: 'coterie_operations_in_flight',
    type: 'gauge',
    help: 'Client requests in flight on this node.',
    read: status => one(status.operationsInFlight)
  },
  {
    name: 'coterie_scrub_partitions_total',
    type: 'counter',
    help: 'Comparisons of replicas that this node has completed as the leader.',
    read: ({ scrub }) => one(scrub.partitionsChecked)
  },
  {
    name: 'coterie_scrub_read_bytes_total',
    type: 'counter',
    help: 'Bytes that this node has read for scrubbing.',
    read: ({ scrub }) => one(scrub.bytesRead)
  },
  {
    name: 'coterie_scrub_damage_total',
    type: 'counter',
    help: 'Damage that this node has found in its files or in the partitions that it leads.',
    read: ({ scrub }) => one(scrub.damageFound)
  },
  {
    name: 'coterie_scrub_repairs_total',
    type: 'counter',
    help: 'Repairs of the replicas and files on this node.',
    read: ({ scrub }) => one(scrub.repairs)
  },
  {
    name: 'coterie_scrub_unrepaired',
    type: 'gauge',
    help: 'Damage that is known to this node and not repaired yet.',
    read: ({ scrub }) => one(scrub.unrepaired)
  },
  {
    name: 'coterie_access_refusals_total',
    type: 'counter',
    help: 'Connections and requests that were refused for lack of credentials or permissions.',
    read: ({ access }) => one(access?.refusals ?? 0)
  },
  {
    name: 'coterie_access_anonymous_connections',
    type: 'gauge',
    help: 'Open connections to nodes and clients that have proved no credentials, except HTTP.',
    read: ({ access }) => one(access?.anonymousConnections ?? 0)
  },
  {
    name: 'coterie_access_exposed',
    type: 'gauge',
    help: '1 if this node listens beyond loopback without access control, otherwise 0.',
    read: ({ access }) => one(access?.exposed === true ? 1 : 0)
  },
  {
    name: 'coterie_certificate_expiry_timestamp_seconds',
    type: 'gauge',
    help: "When this node's TLS certificate, the first of its intermediates and its authority expire, as a Unix time, by kind (certificate, intermediate, authority). Absent without TLS.",
    read: ({ certificates = [] }) => {
      const latestFirst = certificates.toSorted((a, b) => b.expiresAt - a.expiresAt)
      return by('kind', Object.fromEntries(latestFirst.map(({ kind, expiresAt }) => [kind, expiresAt / 1000])))
    }
  },
  {
    name: 'coterie_certificates',
    type: 'gauge',
    help: 'TLS certificates that this node depends on, by state (valid, expiring, expired). One is expiring in its last 30 days, or in the last quarter of its lifetime if that is shorter.',
    read: ({ certificates = [] }) =>
      ['valid', 'expiring', 'expired'].map(state => ({
        labels: { state },
        value: certificates.filter(certificate => certificate.state === state).length
      }))
  },
  {
    name: 'coterie_transaction_commits_total',
    type: 'counter',
    help: 'Transactions and atomic batches across partitions that this node has committed as their coordinator. A batch within one partition counts only if it has checks.',
    read: ({ transactions }) => one(transactions.commits)
  },
  {
    name: 'coterie_transaction_conflicts_total',
    type: 'counter',
    help: 'Commits, and validations of transactions and of getMany, that this node has rejected because of a conflict or a false condition.',
    read: ({ transactions }) => one(transactions.conflicts)
  },
  {
    name: 'coterie_transaction_locks',
    type: 'gauge',
    help: 'Locks that transactions hold in the partitions that this node leads, one per transaction and partition.',
    read: ({ transactions }) => one(transactions.locks)
  },
  {
    name: 'coterie_transaction_oldest_lock_seconds',
    type: 'gauge',
    help: 'Time for which the oldest lock of a transaction has been held, or 0.',
    read: ({ transactions }) => one((transactions.oldestLock?.heldMs ?? 0) / 1000)
  },
  {
    name: 'coterie_transaction_oldest_lock_home',
    type: 'gauge',
    help: 'Number of the partition that coordinates the transaction with the oldest lock, or -1 if there is no lock.',
    read: ({ transactions }) => one(transactions.oldestLock?.home ?? -1)
  },
  {
    name: 'coterie_queues',
    type: 'gauge',
    help:
      'Queues in the cluster, by state. reported: has metrics. unavailable: could not be counted. omitted: beyond the limit on ' +
      'reported queues.',
    read: (_status, { queues: report }) => {
      if (report === undefined) return []
      const reported = report.queues.filter(({ counts }) => counts !== undefined).length
      return by('state', { reported, unavailable: report.queues.length - reported, omitted: report.omitted })
    }
  },
  {
    name: 'coterie_queue_jobs',
    type: 'gauge',
    help: 'Jobs by queue and state (waiting, delayed, running, dead). Every node reports the whole queue, so aggregate nodes with max, not sum.',
    read: byQueue(({ waiting, delayed, running, dead }) => by('state', { waiting, delayed, running, dead }))
  },
  {
    name: 'coterie_queue_oldest_job_seconds',
    type: 'gauge',
    help: 'Time for which the oldest waiting job or overdue schedule of a queue has been due, or 0.',
    read: byQueue(({ oldestAgeMs }) => one(oldestAgeMs / 1000))
  },
  {
    name: 'coterie_index_failed',
    type: 'gauge',
    help: '1 if an index cannot be opened, or cannot be updated in some partition, otherwise 0.',
    read: byIndex(({ state }) => one(Number(state === 'failed')))
  },
  {
    name: 'coterie_index_partitions',
    type: 'gauge',
    help: 'Replicas on this node, by index and state (current, building, failed).',
    read: byIndex(({ partitions }) => by('state', partitions))
  },
  {
    name: 'coterie_index_lag_seconds',
    type: 'gauge',
    help: 'How long the oldest committed change has been waiting for an index, in the partitions that are current.',
    read: byIndex(({ lagMs }) => one(lagMs / 1000))
  },
  {
    name: 'coterie_index_changes_total',
    type: 'counter',
    help: 'Changes that an index has applied, including those of builds.',
    read: byIndex(({ changes }) => one(changes))
  },
  {
    name: 'coterie_index_rejected_keys_total',
    type: 'counter',
    help: 'Times that an index has found a key invalid, including those of builds.',
    read: byIndex(({ rejections }) => ifKnown(rejections))
  },
  {
    name: 'coterie_index_invalid_keys',
    type: 'gauge',
    help: 'Keys that are invalid for an index, in the partitions that this node leads. The sum over nodes counts each once.',
    read: byIndex(invalidKeysLed)
  },
  {
    name: 'coterie_index_builds_total',
    type: 'counter',
    help: 'Partitions that an index has begun to build from nothing.',
    read: byIndex(({ builds }) => one(builds))
  },
  {
    name: 'coterie_index_queries_total',
    type: 'counter',
    help: 'Queries that an index has run on this node.',
    read: byIndex(({ queries }) => one(queries))
  },
  {
    name: 'coterie_index_query_seconds_total',
    type: 'counter',
    help: 'Time that the finished queries of an index have taken on this node, without their wait for it to catch up.',
    read: byIndex(({ queryMs = 0 }) => one(queryMs / 1000))
  },
  {
    name: 'coterie_index_running_queries',
    type: 'gauge',
    help: 'Queries that an index is running on this node.',
    read: byIndex(({ running = [] }) => one(running.length))
  },
  {
    name: 'coterie_index_restarts_total',
    type: 'counter',
    help: 'Times that an index was opened again after a crash or a failure to open.',
    read: byIndex(({ restarts }) => one(restarts))
  },
  {
    name: 'coterie_service_partitions',
    type: 'gauge',
    help:
      'Partitions of a service on this node, by state. owned: served. loading: waiting for a lease, a handover or acquire. ' +
      'failing: acquire has failed. releasing: being handed over.',
    read: ({ services }) =>
      byService(services, ({ owned, loading, failing, releasing }) =>
        by('state', { owned, loading, failing, releasing })
      )
  },
  {
    name: 'coterie_service_partitions_configured',
    type: 'gauge',
    help: 'Partitions of a whole service. Every node reports it, even if it does not run the service, so aggregate nodes with max.',
    read: ({ announcedServices }) => byService(announcedServices, ({ partitions }) => one(partitions))
  },
  {
    name: 'coterie_service_nodes',
    type: 'gauge',
    help: 'Members that announce a service. Aggregate nodes with max.',
    read: ({ announcedServices }) => byService(announcedServices, ({ nodes }) => one(nodes))
  },
  {
    name: 'coterie_log_memory_bytes',
    type: 'gauge',
    help: 'Memory used by the replication logs of all partitions.',
    read: ({ memory }) => one(memory.logBytes)
  },
  {
    name: 'coterie_log_memory_limit_bytes',
    type: 'gauge',
    help: 'Memory limit for the replication logs. Older entries beyond it are kept only on disk.',
    read: ({ memory }) => one(memory.logBytesMax)
  },
  {
    name: 'coterie_unwritten_bytes',
    type: 'gauge',
    help: 'Bytes waiting to be written to disk.',
    read: ({ memory }) => one(memory.unwrittenBytes)
  },
  {
    name: 'coterie_live_data_bytes',
    type: 'gauge',
    help: 'Size of the keys and values in the replicas on this node.',
    read: ({ space }) => one(space.liveBytes)
  },
  {
    name: 'coterie_disk_used_bytes',
    type: 'gauge',
    help: 'Size of the data directory.',
    read: ({ space }) => ifKnown(space.usedBytes)
  },
  {
    name: 'coterie_disk_free_bytes',
    type: 'gauge',
    help: 'Bytes available on the file system of the data directory.',
    read: ({ space }) => ifKnown(space.freeBytes)
  },
  {
    name: 'coterie_disk_size_bytes',
    type: 'gauge',
    help: 'Size of the file system of the data directory.',
    read: ({ space }) => ifKnown(space.totalBytes)
  },
  {
    name: 'coterie_disk_reserve_bytes',
    type: 'gauge',
    help: 'Free space below which the node stops accepting new data.',
    read: ({ space }) => ifKnown(space.reserveBytes)
  },
  {
    name: 'coterie_disk_full',
    type: 'gauge',
    help: '1 if the node is rejecting new data because its disk is nearly full, otherwise 0.',
    read: ({ space }) => one(Number(space.full))
  },
  {
    name: 'coterie_replicas_refused',
    type: 'gauge',
    help: 'Replicas that are assigned to this node, but do not fit on its disk.',
    read: ({ space }) => one(space.refused?.partitions.length ?? 0)
  },
  {
    name: 'coterie_disk_missing_bytes',
    type: 'gauge',
    help: 'Estimated disk space that the node lacks for the replicas that it refuses.',
    read: ({ space }) => one(space.refused?.missingBytes ?? 0)
  },
  {
    name: 'coterie_disk_write_duration_seconds',
    type: 'histogram',
    help: 'Latency of log and data writes, in seconds. synced="true": with fsync. synced="false": without fsync.',
    read: ({ disk }) =>
      disk === undefined
        ? []
        : [...histogram({ synced: 'true' }, disk.synced), ...histogram({ synced: 'false' }, disk.unsynced)]
  },
  {
    name: 'coterie_membership_view_change_duration_seconds',
    type: 'histogram',
    help:
      'Time from the first alert seen by this node to the view change, in seconds. way="fast": decided on the fast path. way="recovery": in a recovery round. ' +
      'way="fetched": decided without this node.',
    read: (_status, { changes }) =>
      Object.entries(changes.durations).flatMap(([way, totals]) => histogram({ way }, totals))
  },
  {
    name: 'coterie_connections_open',
    type: 'gauge',
    help: 'Open inbound connections on the port of this node.',
    read: (_status, { transport }) => one(transport.connections.open)
  },
  {
    name: 'coterie_connections_limit',
    type: 'gauge',
    help: 'Maximum inbound connections: connectionsMax, or less if the open file limit is low. One fifth is reserved for members.',
    read: (_status, { transport }) => one(transport.connections.max)
  },
  {
    name: 'coterie_handovers_left',
    type: 'gauge',
    help: 'Partitions that this node still has to hand over.',
    read: ({ transfers }) => one(transfers.handoversLeft)
  },
  {
    name: 'coterie_handovers_stalled',
    type: 'gauge',
    help: 'Partitions that this node has to hand over, if none of them has made progress for 5 seconds. Forwarded writes and repeated chunks are not progress.',
    read: ({ transfers }) => one(transfers.standsStill === undefined ? 0 : transfers.handoversLeft)
  },
  {
    name: 'coterie_handovers_waiting',
    type: 'gauge',
    help: 'Pending handovers. The label for says what they are waiting for.',
    read: ({ transfers }) => by('for', { ...transfers.pending })
  },
  {
    name: 'coterie_copies_planned_total',
    type: 'counter',
    help: 'Replica transfers to this node planned by rebalances.',
    read: total('planned')
  },
  {
    name: 'coterie_copies_done_total',
    type: 'counter',
    help: 'Replica transfers to this node that have completed.',
    read: total('done')
  },
  {
    name: 'coterie_copies_duplicate_total',
    type: 'counter',
    help: 'Replica transfers to this node requested again after completing. Anything but 0 indicates a bug.',
    read: total('duplicates')
  },
  {
    name: 'coterie_copies_moved_on_total',
    type: 'counter',
    help: 'Replicas copied to this node that an overlapping view change then assigned to another node.',
    read: ({ movedOnTotal }) => one(movedOnTotal)
  },
  {
    name: 'coterie_burst_copies',
    type: 'gauge',
    help: 'Replica transfers to this node in the latest run of overlapping rebalances, by state (planned, done, superseded, moved_on).',
    read: ({ burst }) => {
      const { planned = 0, done = 0, superseded = 0, movedOn = 0 } = burst ?? {}
      return by('state', { planned, done, superseded, moved_on: movedOn })
    }
  },
  {
    name: 'coterie_change_announced',
    type: 'gauge',
    help: '1 while joins and drains wait for an announced change of nodes.',
    read: ({ announcement }) => one(announcement === undefined ? 0 : 1)
  },
  {
    name: 'coterie_rebalance_paused',
    type: 'gauge',
    help: '1 while an operator has paused rebalancing.',
    read: ({ rebalancePaused }) => one(rebalancePaused === true ? 1 : 0)
  },
  {
    name: 'coterie_copied_bytes_total',
    type: 'counter',
    help: 'Bytes received by this node in replica transfers.',
    read: total('bytes')
  },
  {
    name: 'coterie_resent_bytes_total',
    type: 'counter',
    help: 'Bytes of payload that this node sent to another node more than once: log entries, chunks, deltas and large parts of transactions. Excludes retries of clients, and repeats for a restarted receiver or by a new leader.',
    read: ({ bytesResent }) => one(bytesResent)
  },
  {
    name: 'coterie_stores_missing',
    type: 'gauge',
    help: 'Nodes that left without draining and have neither returned nor been replaced.',
    read: ({ missing }) => one(missing.length)
  },
  {
    name: 'coterie_repair_hold_seconds',
    type: 'gauge',
    help: 'Time until the hold of repairs ends, or 0 if repairs are not held.',
    read: ({ repairHold }) => one((repairHold?.leftMs ?? 0) / 1000)
  }
]

/**
 * Three default gauges have names that end in `_total`, which Prometheus reserves for counters. Dashboards rely on
 * these names, so the metrics are kept and only their TYPE lines are removed.
 */
const MISNAMED_GAUGE_TYPE = /^# TYPE nodejs_\w+_total gauge\n/gm

export class NodeMetrics {
  readonly #registry = new Registry()
  readonly #monitors: ProcessMonitors
  #sources: Sources | undefined

  constructor(clock: Clock) {
    for (const { name, help, type, read } of FAMILIES) {
      const get = (): object => ({
        name,
        help,
        type,
        values: read(this.#sources!.status, this.#sources!).map(({ suffix = '', labels = {}, value }) => ({
          metricName: name + suffix,
          labels,
          value
        }))
      })
      // The registry accepts any object with `name` and `get`.
      this.#registry.registerMetric({ name, get } as unknown as Metric)
    }
    collectDefaultMetrics({ register: this.#registry })
    this.#monitors = new ProcessMonitors(clock, this.#registry)
  }

  get contentType(): string {
    return this.#registry.contentType
  }

  /** Renders all metrics in the Prometheus text format. */
  async text(sources: Sources): Promise<string> {
    this.#sources = sources
    this.#monitors.sample()
    const own = (await this.#registry.metrics()).replace(MISNAMED_GAUGE_TYPE, '')
    const {
      status: { membershipMetrics },
      transport: { traffic }
    } = sources
    return membershipMetrics === undefined ? own : `${own}\n${formatMetrics(membershipMetrics, { traffic })}`
  }

  close(): void {
    this.#monitors.stop()
    this.#registry.clear()
  }
}
