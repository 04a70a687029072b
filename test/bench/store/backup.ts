/**
 * Benchmark: backup and restore on three node processes with 256 partitions. In one run it compares:
 * - a backup with a full scan, and a restore into a new cluster with a bulk load;
 * - the latency of a client during a backup with its latency before;
 * - an incremental backup, after 1% of the keys were changed or deleted, with a full backup.
 *
 * The backup and the restore run as `coterie` commands, so that they do not share an event loop with the client.
 */
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { type BackupResult, type Client, connect, Importer, type InputRecord } from '../../../store/index.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { quantile, rounded } from '../samples.ts'
import { WARM_UP_MS } from './traffic.ts'
import { PARTITIONS } from '../partition-count.ts'

export interface BackupBenchOptions {
  /** The size of all keys and values. @default 100 MB */
  readonly bytes?: number | undefined
  /** @default 1000 */
  readonly valueBytes?: number | undefined
  readonly progress: (text: string) => void
}

const CLI = fileURLToPath(new URL('../../../store/cli/main.js', import.meta.url))
const NODES = 3
const KEY_BYTES = 14
/** The number of operations that the measured client has in flight. Half are puts. */
const CONCURRENCY = 4
const BASELINE_MS = 3000

type Db = Client<string, Buffer>

const keyOf = (index: number): string => `key-${String(index).padStart(KEY_BYTES - 4, '0')}`

async function coterie(cluster: ProcessCluster, ...args: string[]): Promise<BackupResult & { elapsedMs: number }> {
  const { stdout } = await promisify(execFile)(process.execPath, [
    CLI,
    ...args,
    '--json',
    `--node=${cluster.address(0)}`
  ])
  return JSON.parse(stdout) as BackupResult & { elapsedMs: number }
}

async function withCluster<Result>(work: (cluster: ProcessCluster, db: Db) => Promise<Result>): Promise<Result> {
  const cluster = await ProcessCluster.form({ nodes: NODES, partitions: PARTITIONS })
  try {
    const db = await connect<string, Buffer>(cluster.addresses, { valueEncoding: 'buffer', deadlineMs: 60_000 })
    return await work(cluster, db).finally(() => db.close())
  } finally {
    await cluster.close()
  }
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const before = performance.now()
  await work()
  return performance.now() - before
}

async function* records(keys: number, valueBytes: number): AsyncGenerator<InputRecord> {
  for (let from = 0; from < keys; from += 1000) {
    const bytes = randomBytes(1000 * valueBytes)
    for (let index = 0; index < Math.min(1000, keys - from); index++) {
      const value = bytes.subarray(index * valueBytes, (index + 1) * valueBytes)
      yield { key: Buffer.from(keyOf(from + index)), value, ttlMs: undefined, line: from + index + 1 }
    }
  }
}

async function scan(db: Db, expected: number): Promise<void> {
  let found = 0
  const iterator = db.iterator()
  for (let items = await iterator.nextv(1000); items.length > 0; items = await iterator.nextv(1000))
    found += items.length
  await iterator.close()
  if (found !== expected) throw new Error(`a scan found ${found} keys instead of ${expected}`)
}

/** Returns the p99 latency of gets and puts of existing keys until `work` has settled. */
async function p99During(db: Db, keys: number, value: Buffer, work: Promise<unknown>): Promise<number> {
  const latencies: number[] = []
  let isDone = false
  const loop = async (): Promise<void> => {
    while (!isDone) {
      const key = keyOf(Math.floor(Math.random() * keys))
      latencies.push(await timed(() => (Math.random() < 0.5 ? db.get(key) : db.put(key, value))))
    }
  }
  await Promise.all([work.finally(() => (isDone = true)), ...Array.from({ length: CONCURRENCY }, loop)])
  return quantile(Float64Array.from(latencies).sort(), 0.99)
}

export async function backupBench({ bytes = 1e8, valueBytes = 1000, progress }: BackupBenchOptions): Promise<object[]> {
  const keys = Math.ceil(bytes / (KEY_BYTES + valueBytes))
  const value = randomBytes(valueBytes)
  const [first, second, third] = ['full', 'incremental', 'loaded'].map(name => join(tmpdir(), name)) as [
    string,
    string,
    string
  ]
  const rate = (measure: string, ms: number): object => ({
    measure,
    keys,
    ms: Math.round(ms),
    megabytesPerSecond: rounded(bytes / 1000 / ms)
  })
  const { loadMs, rows } = await withCluster(async (cluster, db) => {
    progress(`loading ${keys} keys`)
    const loadMs = await timed(() => new Importer(db).run(records(keys, valueBytes)))
    progress('scanning and backing up')
    // The first scan warms the caches for both.
    await scan(db, keys)
    const scanMs = await timed(() => scan(db, keys))
    const full = await coterie(cluster, 'backup', first)
    const changes = Array.from({ length: Math.ceil(keys / 100) }, (_, index) => keyOf(100 * index))
    await db.batch(
      changes.map((key, index) => (index % 10 === 0 ? { type: 'del', key } : { type: 'put', key, value })),
      { atomic: false }
    )
    const incremental = await coterie(cluster, 'backup', second, `--from=${first}`)
    progress('measuring the latency of a client')
    await p99During(db, keys, value, delay(WARM_UP_MS))
    const p99BeforeMs = await p99During(db, keys, value, delay(BASELINE_MS))
    const loaded = coterie(cluster, 'backup', third)
    const p99DuringMs = await p99During(db, keys, value, loaded)
    const sizes = ({ transferredBytes, writtenBytes }: BackupResult): object => ({ transferredBytes, writtenBytes })
    const rows = [
      rate('scan', scanMs),
      { ...rate('backup', full.elapsedMs), ratioToScan: rounded(scanMs / full.elapsedMs), ...sizes(full) },
      {
        ...rate('backup beside a client', (await loaded).elapsedMs),
        p99BeforeMs: rounded(p99BeforeMs),
        p99DuringMs: rounded(p99DuringMs)
      },
      {
        ...rate('incremental backup', incremental.elapsedMs),
        ...sizes(incremental),
        timePercent: rounded((100 * incremental.elapsedMs) / full.elapsedMs),
        transferredPercent: rounded((100 * incremental.transferredBytes) / full.transferredBytes),
        writtenPercent: rounded((100 * incremental.writtenBytes) / full.writtenBytes)
      }
    ]
    return { loadMs, rows }
  })
  for (const directory of [second, third]) rmSync(directory, { recursive: true })
  const restoreMs = await withCluster(async (cluster, db) => {
    progress('restoring')
    const { elapsedMs } = await coterie(cluster, 'restore', first)
    const found = await db.count()
    if (found !== keys) throw new Error(`the restored cluster has ${found} keys instead of ${keys}`)
    return elapsedMs
  })
  return [
    ...rows,
    rate('bulk load', loadMs),
    { ...rate('restore', restoreMs), ratioToLoad: rounded(loadMs / restoreMs) }
  ]
}
