/**
 * Benchmark: how long writes wait while snapshots are taken.
 *
 * Eight writers keep one put each in flight. Windows with one snapshot alternate with windows without, and each window
 * yields its slowest put, so the difference between the two kinds is the cost of a snapshot. Small clusters are
 * processes. Large clusters run in this process, so their nodes take turns on one CPU, which makes holds longer.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { type Client, connect } from '../../../store/index.ts'
import { TestCluster } from '../../../store/testing/test-cluster.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { median, rounded } from '../samples.ts'
import { LARGE_PARTITIONS, PARTITIONS } from '../partition-count.ts'

export interface SnapshotRow {
  readonly nodes: number
  readonly partitions: number
  readonly snapshots: number
  readonly takeP50Ms: number
  /** The slowest put of a window with a snapshot: the median and the maximum over the windows. */
  readonly waitP50Ms: number
  readonly waitMaxMs: number
  /** The same for the windows without a snapshot. */
  readonly baselineP50Ms: number
  readonly baselineMaxMs: number
}

const KEYS = 1024
const WRITERS = 8
const PROCESSES_MAX = 5

const CLIENT_OPTIONS = Object.freeze({ deadlineMs: 60_000, attemptTimeoutMs: 10_000 })

const partitionsFor = (nodes: number): number => (nodes <= PROCESSES_MAX ? PARTITIONS : LARGE_PARTITIONS)

async function startCluster(nodes: number): Promise<{ connect(): Promise<Client>; close(): Promise<unknown> }> {
  if (nodes <= PROCESSES_MAX) {
    const processes = await ProcessCluster.form({ nodes, partitions: partitionsFor(nodes) })
    return { connect: () => connect(processes.addresses, CLIENT_OPTIONS), close: () => processes.close() }
  }
  const cluster = new TestCluster({})
  // All nodes share one CPU, so the test preset would mistake slow nodes for crashed nodes.
  const options = { membership: { preset: 'wan' } } as const
  const founder = cluster.startNode({ ...options, found: true, expect: nodes, partitions: partitionsFor(nodes) })
  const others = Array.from({ length: nodes - 1 }, () => cluster.startNode({ ...options, seeds: ['node-1:7000'] }))
  await Promise.all([founder, ...others])
  return {
    connect: () => cluster.connect(CLIENT_OPTIONS),
    close: () => Promise.all(cluster.nodes.map(node => node.kill()))
  }
}

async function measure(writer: Client, reader: Client, nodes: number, snapshots: number): Promise<SnapshotRow> {
  const windowMs = nodes <= PROCESSES_MAX ? 200 : 1000
  await Promise.all(Array.from({ length: KEYS }, (_, key) => writer.put(`key ${key}`, 'value')))
  let [slowestMs, keys, isRunning] = [0, 0, true]
  const writers = Array.from({ length: WRITERS }, async () => {
    while (isRunning) {
      const startedAt = performance.now()
      await writer.put(`key ${keys++ % KEYS}`, 'value')
      slowestMs = Math.max(slowestMs, performance.now() - startedAt)
      await delay(nodes <= PROCESSES_MAX ? 5 : 50)
    }
  })
  const [takes, waits, baselines]: [number[], number[], number[]] = [[], [], []]
  // The first rounds open connections and warm up the code.
  for (let round = -2; round < snapshots; round++) {
    slowestMs = 0
    await delay(windowMs)
    const [baselineMs, startedAt] = [slowestMs, performance.now()]
    slowestMs = 0
    const snapshot = reader.snapshot()
    await snapshot.ready()
    const takeMs = performance.now() - startedAt
    await snapshot.close()
    await delay(Math.max(windowMs / 4, windowMs - takeMs))
    if (round < 0) continue
    takes.push(takeMs)
    waits.push(slowestMs)
    baselines.push(baselineMs)
  }
  isRunning = false
  await Promise.all(writers)
  return {
    nodes,
    partitions: partitionsFor(nodes),
    snapshots,
    takeP50Ms: rounded(median(takes)),
    waitP50Ms: rounded(median(waits)),
    waitMaxMs: rounded(Math.max(...waits)),
    baselineP50Ms: rounded(median(baselines)),
    baselineMaxMs: rounded(Math.max(...baselines))
  }
}

export async function snapshotBench(sizes = [3, 100], snapshots?: number): Promise<SnapshotRow[]> {
  const rows: SnapshotRow[] = []
  for (const nodes of sizes) {
    const cluster = await startCluster(nodes)
    const [writer, reader] = await Promise.all([cluster.connect(), cluster.connect()])
    try {
      rows.push(await measure(writer, reader, nodes, snapshots ?? (nodes <= PROCESSES_MAX ? 20 : 6)))
    } finally {
      await Promise.all([writer.close(), reader.close()])
      await cluster.close()
    }
  }
  return rows
}
