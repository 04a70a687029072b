/**
 * Benchmark: grows a cluster with a large data set from three nodes to five. It measures the rebalance throughput
 * against the machine's limit, the effect on clients, and whether disk space is reclaimed after the rebalance and after
 * half of the records are deleted.
 *
 * The move is timed from the start of the new processes to the last handover. Meanwhile eight clients do half gets and
 * half puts. They warm up for 10 s, because cold nodes are slow, and the next 5 s give their normal rate.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { countUnsettled, type NodeStatus } from '../../../store/health/status.ts'
import type { Client } from '../../../store/index.ts'
import type { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { measureLevelCopy } from '../limits/level-copy.ts'
import { ratio } from '../samples.ts'
import { Traffic, WARM_UP_MS } from '../store/traffic.ts'
import { keyOf, randomBelow, randomValue, RECORD_BYTES } from './records.ts'
import { repeat, type Row } from './report.ts'
import { CoterieSubject, REPLICAS } from './subjects.ts'
import { diskBytes, sum, untilIdle } from './usage.ts'
import { mix, readRecord } from './workloads.ts'

export interface GrowthOptions {
  /** Live data on each of the first three nodes. */
  readonly bytes: number
  /** The wait before disk use is measured. It also bounds the other waits. @default 60,000 */
  readonly waitMs?: number | undefined
  /** @default 1 */
  readonly runs?: number | undefined
  /** @default 256 */
  readonly partitions?: number
  readonly progress?: (text: string) => void
}

export const JOINERS = 2
const NODES = REPLICAS + JOINERS
/** The joiners' share of all replicas, as a multiple of the data set. */
const MOVED_SHARE = (REPLICAS * JOINERS) / NODES
const LIMIT_RECORDS_MAX = 300_000
/** Eight clients that each start an operation at most every 8 ms: a service with about 1,000 operations per second. */
export const CLIENTS = 8
export const CLIENT_INTERVAL_MS = 8
export const BASELINE_MS = 5000
const POLL_MS = Object.freeze({ min: 250, max: 2000 })
const POLLS_UNTIL_END = 8
const MOVE_TIMEOUT_MS = 3_600_000

/**
 * Waits until every partition is on its final nodes. Unlike `ProcessCluster.settled`, it does not wait until the old
 * replicas are deleted.
 *
 * A status request takes milliseconds of CPU time, which distorts the measurement. So while a node has handovers left,
 * only that node is polled, at an interval that follows its estimated time to completion.
 */
export async function untilBalanced(
  cluster: ProcessCluster,
  client: Pick<Client, 'nodeStatus'>,
  nodes: readonly number[] = cluster.addresses.map((_, index) => index),
  timeoutMs = MOVE_TIMEOUT_MS
): Promise<NodeStatus[]> {
  let state: unknown
  let busy: NodeStatus | undefined
  for (const deadlineMs = performance.now() + timeoutMs; performance.now() < deadlineMs;) {
    await delay(Math.max(POLL_MS.min, Math.min(POLL_MS.max, (busy?.transfers.leftMs ?? 0) / POLLS_UNTIL_END)))
    const ended = nodes.map(index => cluster.node(index)).find(node => node.exited)
    if (ended !== undefined) throw new Error(`a node exited during the rebalance: ${ended.errors}`)
    try {
      if (busy !== undefined) busy = await client.nodeStatus(busy.address)
      if (busy !== undefined && busy.transfers.handoversLeft > 0) continue
      const statuses = await cluster.statuses(client, nodes)
      if (statuses.every(({ members }) => members === NODES) && countUnsettled(statuses) === 0) return statuses
      busy = statuses.find(({ transfers }) => transfers.handoversLeft > 0)
      state = `${countUnsettled(statuses)} partitions are not settled`
    } catch (error) {
      // A busy node may time out.
      state = error
    }
  }
  throw new Error(`the move did not finish within ${timeoutMs} ms`, { cause: state })
}

async function move(subject: CoterieSubject, limitMbPerSecond: number, waitMs: number): Promise<Row[]> {
  const { cluster, client, data } = subject
  const [{ epoch }] = (await cluster.settled(client)) as [NodeStatus]
  const read = (): Promise<void> => readRecord(client, data, randomBelow(data.records))
  const traffic = new Traffic(
    mix(0.5, read, () => client.put(keyOf(randomBelow(data.records)), randomValue())),
    CLIENTS,
    CLIENT_INTERVAL_MS
  )
  try {
    await delay(Math.min(WARM_UP_MS, waitMs))
    const warmUp = traffic.take()
    await delay(Math.min(BASELINE_MS, waitMs))
    const before = traffic.take()
    const beganMs = performance.now()
    await cluster.grow(JOINERS)
    const statuses = await untilBalanced(cluster, client)
    const ms = performance.now() - beganMs
    await traffic.stop()
    const during = traffic.take()
    const rebalances = statuses.flatMap(status => status.rebalances).filter(rebalance => rebalance.epoch > epoch)
    const viewChanges = new Set(rebalances.map(rebalance => rebalance.epoch)).size
    const bytes = sum(rebalances.map(rebalance => rebalance.bytes))
    // The rate counts the live data that has to move, so that sending more than that does not raise it.
    const movedMb = (MOVED_SHARE * data.records * RECORD_BYTES) / 1e6
    const mbPerSecond = (movedMb / ms) * 1000
    return [
      {
        table: 'move',
        records: data.records,
        viewChanges,
        ms,
        movedMb,
        sentMb: bytes / 1e6,
        mbPerSecond,
        limitMbPerSecond,
        ratioToLimit: ratio(mbPerSecond, limitMbPerSecond)
      },
      {
        table: 'clients',
        opsPerSecondBefore: before.opsPerSecond,
        opsPerSecondDuring: during.opsPerSecond,
        throughputRatio: ratio(during.opsPerSecond, before.opsPerSecond),
        p99BeforeMs: before.p99Ms,
        p99DuringMs: during.p99Ms,
        p99Ratio: ratio(during.p99Ms, before.p99Ms),
        errors: warmUp.failed + before.failed + during.failed
      }
    ]
  } finally {
    await traffic.stop()
  }
}

/** Sizes are per node. The fullest node is compared with an even share of the live data. */
function diskRow({ directories }: CoterieSubject, after: string, records: number): Row {
  const used = directories.map(diskBytes)
  const liveBytes = (REPLICAS * records * RECORD_BYTES) / used.length
  const meanBytes = sum(used) / used.length
  return {
    table: 'disk',
    after,
    liveMb: liveBytes / 1e6,
    diskMb: meanBytes / 1e6,
    diskOverLive: ratio(meanBytes, liveBytes),
    fullestDiskOverLive: ratio(Math.max(...used), liveBytes)
  }
}

export async function growthBench({
  bytes,
  waitMs = 60_000,
  runs = 1,
  partitions,
  progress = () => {}
}: GrowthOptions): Promise<Row[]> {
  const records = Math.ceil(bytes / RECORD_BYTES)
  return await repeat(runs, progress, async report => {
    const limitMbPerSecond = await measureLevelCopy(Math.min(LIMIT_RECORDS_MAX, Math.round(MOVED_SHARE * records)))
    progress(`level into level: ${limitMbPerSecond.toFixed(1)} MB/s; loading ${records} records`)
    const subject = await CoterieSubject.start(partitions)
    try {
      await subject.load(records)
      await untilIdle(subject.pids, waitMs)
      report(diskRow(subject, 'load', records))
      for (const row of await move(subject, limitMbPerSecond, waitMs)) report(row)
      await delay(waitMs)
      report(diskRow(subject, 'move', records))
      const deleted = Math.floor(records / 2)
      await subject.writeBatches(deleted, index => ({ type: 'del', key: keyOf(2 * index) }))
      await delay(waitMs)
      report(diskRow(subject, 'delete', records - deleted))
    } finally {
      await subject.close()
    }
  })
}
