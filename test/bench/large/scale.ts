/**
 * Benchmark: the life of a cluster with a given amount of data, one row per phase. Comparing two sizes shows what grows
 * faster than the data. The nodes have 256 partitions and a heap of 512 MB. Linux only.
 *
 * Loads write batches of 2 MB or 8,000 records, four at a time, and `read` has 64 clients. `restart` and `kill` are
 * timed from the new process's start until it is ready, and `grow` until the last handover. `kill` and `grow` run under
 * the eight clients of growth.ts.
 *
 * A phase's CPU time and peaks include the time until the nodes are idle. Memory and open files are those of the
 * largest node, and `allocatedMib` excludes the tables that LevelDB has mapped. A view change outside `restart`,
 * `kill`, `grow` and `restore` means that a node was suspected. A continued run starts cold, and one that was
 * interrupted within a phase cannot continue.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../../store/index.ts'
import { type NodeProcess, runCli } from '../../../store/testing/verify/node-process.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { UsageError } from '../../program.ts'
import { medianRows, ratio } from '../samples.ts'
import { Traffic } from '../store/traffic.ts'
import { CLIENT_INTERVAL_MS, CLIENTS, JOINERS, untilBalanced } from './growth.ts'
import { type Db, INDEX_BYTES, KnownRecords } from './known-records.ts'
import { KEY_BYTES, keyOf, LARGE_VALUE_BYTES, randomBelow } from './records.ts'
import type { Row } from './report.ts'
import { ScaleProgress } from './scale-progress.ts'
import { diskBytes, sum, untilIdle } from './usage.ts'
import { UsageMeter } from './usage-meter.ts'
import { mix, writeBatches } from './workloads.ts'
import { PARTITIONS } from '../partition-count.ts'

/** The phases of each cluster, in order. */
const CLUSTERS = {
  source: ['load-1', 'load-2', 'overwrite', 'read', 'restart', 'kill', 'clients', 'grow', 'backup'],
  restored: ['restore', 'check', 'verify']
} as const
export const SCALE_PHASES = Object.values(CLUSTERS).flat()
type PhaseName = (typeof SCALE_PHASES)[number]

export interface ScaleOptions {
  readonly records: number
  readonly valueBytes: number
  /** Where the data and the results are kept. An unfinished run there is resumed. @default a temporary directory */
  readonly directory?: string | undefined
  /** The last phase to run. @default 'verify' */
  readonly until?: PhaseName | undefined
  /** @default 256 */
  readonly partitions?: number
  /** The duration of the random reads, and of the clients' baseline. @default 10,000 */
  readonly windowMs?: number | undefined
  /** How long the nodes must be idle after a phase that leaves garbage. They keep its last 30 s. @default 35,000 */
  readonly quietMs?: number
  readonly progress?: (text: string) => void
}

const NODES = 3
const INDEXES = Array.from({ length: NODES + JOINERS }, (_, index) => index)
const RECORDS_MIN = 10
const HEAP_MB = 512
const READERS = 64
/** The clients that measure the latency in the phases that are not about clients. */
const PROBES = Object.freeze({ workers: 2, intervalMs: 50 })
const SHORT_QUIET_MS = 2000
const TIMEOUT_MS = 6 * 3_600_000

interface Phase {
  /** The number of records that the time and the CPU are divided by. */
  readonly records?: number
  /** By default, `PROBES` run. */
  readonly clients?: (() => Traffic) | 'none'
  /** How long the clients run before the phase is measured. */
  readonly warmUpMs?: number
  readonly leavesGarbage?: boolean
  /** Returns a duration if only a part of the work is timed. */
  readonly run: () => Promise<unknown>
}

/** Owns: one cluster and its client. */
class Run {
  readonly cluster: ProcessCluster
  readonly db: Db
  readonly #data: KnownRecords
  readonly #options: ScaleOptions

  private constructor(cluster: ProcessCluster, db: Db, data: KnownRecords, options: ScaleOptions) {
    this.cluster = cluster
    this.db = db
    this.#data = data
    this.#options = options
  }

  /** @param addresses those of the nodes in `directory`, or none for a new cluster */
  static async withCluster(
    data: KnownRecords,
    options: ScaleOptions,
    { directory, addresses }: { readonly directory: string; readonly addresses: readonly string[] },
    work: (run: Run) => Promise<void>
  ): Promise<void> {
    const { partitions = PARTITIONS } = options
    const nodeArgs = [`--max-old-space-size=${HEAP_MB}`]
    const directories = new Map(INDEXES.map(index => [index, join(directory, `node-${index}`)]))
    const settings = { nodes: NODES, partitions, nodeArgs, directories, waitsForMissingNodes: true }
    const cluster = await (addresses.length === 0
      ? ProcessCluster.form(settings)
      : ProcessCluster.reopen(addresses, settings))
    try {
      const db = await connect<string, Uint8Array>(cluster.addresses, { valueEncoding: 'view' })
      try {
        await cluster.settled(db)
        const run = new Run(cluster, db, data, options)
        await untilIdle(run.#pids(), TIMEOUT_MS)
        await work(run)
      } finally {
        await db.close()
      }
    } finally {
      await cluster.close()
    }
  }

  readonly #pids = (): number[] =>
    INDEXES.map(index => this.cluster.node(index) as NodeProcess | undefined).flatMap(node =>
      node === undefined || node.exited ? [] : node.pid
    )

  /** Clients that write records which never change, and read them. */
  traffic(workers: number, intervalMs: number): Traffic {
    const write = async (): Promise<void> => {
      const { key, value } = this.#data.randomConstant()
      await this.db.put(key, value)
    }
    const read = async (): Promise<void> => {
      const { key } = this.#data.randomConstant()
      const value = await this.db.get(key)
      if (value !== undefined) this.#data.verify(key, value)
    }
    return new Traffic(mix(0.5, read, write), workers, intervalMs)
  }

  async coterie(...args: string[]): Promise<void> {
    const { code, stdout, stderr } = await runCli([...args, '--node', this.cluster.address(0)], {
      timeoutMs: TIMEOUT_MS
    })
    if (code !== 0) throw new Error(`coterie ${args[0]} exited with code ${code}: ${stdout}${stderr}`)
  }

  /** Starts a node that has exited. Returns the milliseconds until it is ready. */
  async restart(index: number): Promise<number> {
    const beganMs = performance.now()
    await this.cluster.restart(index).event('ready', TIMEOUT_MS)
    return performance.now() - beganMs
  }

  /** Runs a phase, waits until the nodes are idle, and returns its row. */
  async measure(phase: string, { records, clients, warmUpMs = 0, leavesGarbage = false, run }: Phase): Promise<Row> {
    const { cluster, db } = this
    const { quietMs = 35_000 } = this.#options
    const epochBefore = (await cluster.statuses(db))[0]!.epoch
    const traffic = clients === 'none' ? undefined : (clients?.() ?? this.traffic(PROBES.workers, PROBES.intervalMs))
    if (warmUpMs > 0) await delay(warmUpMs)
    const failedBefore = traffic?.take().failed ?? 0
    const meter = new UsageMeter(this.#pids)
    const beganMs = performance.now()
    let figures: Pick<Row, string>
    try {
      const timedMs = await run()
      const ms = typeof timedMs === 'number' ? timedMs : performance.now() - beganMs
      const sample = traffic?.take()
      const { opsPerSecond, p99Ms } = sample ?? {}
      const failed = sample && failedBefore + sample.failed
      figures = { ms, usPerRecord: records && (1000 * ms) / records, opsPerSecond, p99Ms, failed }
    } finally {
      await traffic?.stop()
    }
    await cluster.settled(db, undefined, TIMEOUT_MS)
    await untilIdle(this.#pids(), TIMEOUT_MS, leavesGarbage ? quietMs : Math.min(quietMs, SHORT_QUIET_MS))
    const { cpuMs, ...peaks } = meter.stop()
    const statuses = await cluster.statuses(db)
    const diskUsed = sum(cluster.addresses.map((_, index) => diskBytes(cluster.directory(index))))
    return {
      table: 'scale',
      phase,
      ...figures,
      cpuMs,
      cpuUsPerRecord: records && (1000 * cpuMs) / records,
      ...peaks,
      diskOverLive: ratio(diskUsed, sum(statuses.map(({ space }) => space.liveBytes))),
      viewChanges: statuses[0]!.epoch - epochBefore
    }
  }
}

function phasesOf(run: Run, data: KnownRecords, backup: string, windowMs: number): Record<PhaseName, Phase> {
  const { cluster, db } = run
  const half = Math.floor(data.count / 2)
  const load = (from: number, records: number): Phase => ({
    records,
    run: () => writeBatches(db, records, index => data.first(from + index), data.batchRecords)
  })
  const read = async (): Promise<void> => {
    const key = keyOf(randomBelow(data.count))
    data.verify(key, await db.get(key))
  }
  const clients = (): Traffic => run.traffic(CLIENTS, CLIENT_INTERVAL_MS)
  return {
    'load-1': load(0, half),
    'load-2': load(half, data.count - half),
    overwrite: {
      records: data.overwrittenCount,
      leavesGarbage: true,
      run: () => writeBatches(db, data.overwrittenCount, position => data.second(position), data.batchRecords)
    },
    read: { clients: () => new Traffic(read, READERS), run: () => delay(windowMs) },
    restart: {
      run: async () => {
        cluster.node(1).signal('SIGTERM')
        await cluster.node(1).exit(TIMEOUT_MS)
        return await run.restart(1)
      }
    },
    kill: {
      clients,
      run: async () => {
        // The clients leave the node a log to replay.
        await delay(windowMs / 4)
        await cluster.node(2).kill()
        return await run.restart(2)
      }
    },
    // This is the baseline of `grow`, and two nodes have just restarted.
    clients: { clients, warmUpMs: windowMs, run: () => delay(windowMs) },
    grow: {
      records: Math.round((data.count * NODES * JOINERS) / (NODES + JOINERS)),
      clients,
      leavesGarbage: true,
      run: async () => {
        await cluster.grow(JOINERS)
        await untilBalanced(cluster, db, undefined, TIMEOUT_MS)
      }
    },
    backup: { records: data.count, run: () => run.coterie('backup', backup) },
    // A cluster serves no clients while it is restored.
    restore: { records: data.count, clients: 'none', run: () => run.coterie('restore', backup) },
    check: { records: data.count, run: () => run.coterie('check') },
    verify: { records: data.count, run: () => data.verifyAll(db) }
  }
}

async function runIn(root: string, options: ScaleOptions): Promise<Row[]> {
  const { records, valueBytes, until = 'verify', windowMs = 10_000, progress = () => {} } = options
  const data = new KnownRecords(records, valueBytes)
  const saved = new ScaleProgress(
    root,
    `${records} records of ${valueBytes} bytes in ${options.partitions ?? PARTITIONS} partitions`
  )
  const due = SCALE_PHASES.slice(saved.rows.length, SCALE_PHASES.indexOf(until) + 1)
  const backup = join(root, 'restored', 'backup')
  for (const [name, all] of Object.entries<readonly PhaseName[]>(CLUSTERS)) {
    const phases = all.filter(phase => due.includes(phase))
    if (phases.length === 0) continue
    const directory = join(root, name)
    await Run.withCluster(data, options, { directory, addresses: saved.addresses }, async run => {
      for (const phase of phases) {
        saved.begin(phase)
        const row = await run.measure(phase, phasesOf(run, data, backup, windowMs)[phase])
        saved.end(row, phase === all.at(-1) ? [] : run.cluster.addresses)
        progress(JSON.stringify(medianRows([[row]])[0]))
      }
    })
    if (saved.addresses.length === 0) await rm(directory, { recursive: true })
  }
  return medianRows([saved.rows])
}

/** @throws {Error} if a node exits, a command fails, or a record is wrong */
export async function scaleBench(options: ScaleOptions): Promise<Row[]> {
  const { records, valueBytes, directory, progress = () => {} } = options
  if (process.platform !== 'linux') throw new UsageError('this benchmark needs the proc file system of Linux')
  if (records < RECORDS_MIN || records >= 2 ** 31 || valueBytes < INDEX_BYTES || valueBytes > LARGE_VALUE_BYTES)
    throw new UsageError(`this benchmark needs ${RECORDS_MIN} to 2^31 records of ${INDEX_BYTES} bytes to 1 MB`)
  progress(`${records} records, ${(records * (KEY_BYTES + valueBytes)) / 1e9} GB`)
  if (directory !== undefined) return await runIn(directory, options)
  const temporary = await mkdtemp(join(tmpdir(), 'coterie-scale-'))
  return await runIn(temporary, options).finally(() => rm(temporary, { recursive: true }))
}
