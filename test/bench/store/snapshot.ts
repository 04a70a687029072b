/**
 * Benchmark: how long writes wait while snapshots are taken.
 *
 * Eight writers keep one put each in flight. Windows with one snapshot alternate with windows without, and each window
 * yields its slowest put, so the difference between the two kinds is the cost of a snapshot. Small clusters are
 * processes. Large clusters run in this process, so their nodes take turns on one CPU, which makes holds longer.
 */
import { join } from 'node:path'
import { tmpdir } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import { MemoryLevel } from 'memory-level'
import { type Database, silentLog } from '../../../membership/environment/index.ts'
import { type Client, connect, startNode } from '../../../store/index.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { median, rounded } from '../samples.ts'

export interface SnapshotRow {
  readonly nodes: number
  readonly snapshots: number
  readonly takeP50Ms: number
  /** The slowest put of a window with a snapshot: the median and the maximum over the windows. */
  readonly waitP50Ms: number
  readonly waitMaxMs: number
  /** The same for the windows without a snapshot. */
  readonly baselineP50Ms: number
  readonly baselineMaxMs: number
}

const PARTITIONS = 1024
const WRITERS = 8
const PROCESSES_MAX = 5

async function startCluster(nodes: number): Promise<{ addresses: string[]; close(): Promise<unknown> }> {
  if (nodes <= PROCESSES_MAX) {
    const cluster = await ProcessCluster.form({ nodes, partitions: PARTITIONS })
    return { addresses: [...cluster.addresses], close: () => cluster.close() }
  }
  const storage = (): Database => new MemoryLevel({ storeEncoding: 'view' }) as unknown as Database
  const start = (index: number, options: object) =>
    startNode({ directory: join(tmpdir(), `node-${index}`), ...options }, { storage, log: silentLog })
  const founder = await start(0, { found: true, expect: nodes, partitions: PARTITIONS })
  const others = Array.from({ length: nodes - 1 }, (_, index) => start(index + 1, { seeds: [founder.address] }))
  const all = [founder, ...(await Promise.all(others))]
  return { addresses: [founder.address], close: () => Promise.all(all.map(node => node.kill())) }
}

async function measure(writer: Client, reader: Client, nodes: number, snapshots: number): Promise<SnapshotRow> {
  const windowMs = nodes <= PROCESSES_MAX ? 200 : 1000
  for (let index = 0; index < 4; index++)
    await Promise.all(Array.from({ length: 1024 }, (_, key) => writer.put(`key ${index * 1024 + key}`, 'value')))
  let [slowestMs, keys, isRunning] = [0, 0, true]
  const writers = Array.from({ length: WRITERS }, async () => {
    while (isRunning) {
      const startedAt = performance.now()
      await writer.put(`key ${keys++ % 4096}`, 'value')
      slowestMs = Math.max(slowestMs, performance.now() - startedAt)
      await delay(nodes <= PROCESSES_MAX ? 5 : 20)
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
    const options = { deadlineMs: 60_000 }
    const [writer, reader] = await Promise.all([
      connect(cluster.addresses, options),
      connect(cluster.addresses, options)
    ])
    try {
      rows.push(await measure(writer, reader, nodes, snapshots ?? (nodes <= PROCESSES_MAX ? 20 : 6)))
    } finally {
      await Promise.all([writer.close(), reader.close()])
      await cluster.close()
    }
  }
  return rows
}
