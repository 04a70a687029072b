/**
 * Benchmark: the life of a cluster with a given amount of data, one row per phase. Comparing two sizes shows what grows
 * faster than the data. The nodes have default options, and a heap of 512 MB. Linux only.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../../store/index.ts'
import { type NodeProcess, runCli } from '../../../store/testing/verify/node-process.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { UsageError } from '../../program.ts'
import { Traffic } from '../store/traffic.ts'
import { CLIENT_INTERVAL_MS, CLIENTS, JOINERS, untilBalanced } from './growth.ts'
import { type Db, INDEX_BYTES, KnownRecords } from './known-records.ts'
import { KEY_BYTES, keyOf, LARGE_VALUE_BYTES, randomBelow } from './records.ts'
import { repeat, type Row } from './report.ts'
import { diskBytes, sum, untilIdle } from './usage.ts'
import { UsageMeter } from './usage-meter.ts'
import { mix, writeBatches } from './workloads.ts'

export interface ScaleOptions {
  readonly records: number
  readonly valueBytes: number
  /** @default 1024 */
  readonly partitions?: number
  /** The duration of the random reads, and of the clients' baseline. @default 10,000 */
  readonly windowMs?: number | undefined
  /** How long the nodes must be idle after a phase that leaves garbage. They keep its last 30 s. @default 35,000 */
  readonly quietMs?: number
  readonly progress?: (text: string) => void
}

const NODES = 3
const RECORDS_MIN = 10
const HEAP_MB = 512
const READERS = 64
/** The clients that measure the latency in the phases that are not about clients. */
const PROBES = Object.freeze({ workers: 2, intervalMs: 50 })
const SHORT_QUIET_MS = 2000
const TIMEOUT_MS = 6 * 3_600_000

type Reporter = (row: Row) => void

interface Phase {
  /** The number of records that the time and the CPU are divided by. */
  readonly records?: number
  /** By default, `PROBES` run. */
  readonly clients?: (() => Traffic) | 'none'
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
  readonly #report: Reporter

  private constructor(cluster: ProcessCluster, db: Db, data: KnownRecords, options: ScaleOptions, report: Reporter) {
    this.cluster = cluster
    this.db = db
    this.#data = data
    this.#options = options
    this.#report = report
  }

  static async withCluster(
    data: KnownRecords,
    options: ScaleOptions,
    report: Reporter,
    work: (run: Run) => Promise<void>
  ): Promise<void> {
    const { partitions = 1024 } = options
    const nodeArgs = [`--max-old-space-size=${HEAP_MB}`]
    const cluster = await ProcessCluster.form({ nodes: NODES, partitions, nodeArgs, waitsForMissingNodes: true })
    try {
      const db = await connect<string, Uint8Array>(cluster.addresses, { valueEncoding: 'view' })
      try {
        await cluster.settled(db)
        await work(new Run(cluster, db, data, options, report))
      } finally {
        await db.close()
      }
    } finally {
      await cluster.close()
    }
  }

  readonly #pids = (): number[] =>
    Array.from({ length: NODES + JOINERS }, (_, index) => this.cluster.node(index) as NodeProcess | undefined).flatMap(
      node => (node === undefined || node.exited ? [] : node.pid)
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

  /** Runs a phase, waits until the nodes are idle, and reports its row. */
  async measure(phase: string, { records, clients, leavesGarbage = false, run }: Phase): Promise<void> {
    const { cluster, db } = this
    const { quietMs = 35_000 } = this.#options
    const epochBefore = (await cluster.statuses(db))[0]!.epoch
    const traffic = clients === 'none' ? undefined : (clients?.() ?? this.traffic(PROBES.workers, PROBES.intervalMs))
    const meter = new UsageMeter(this.#pids)
    const beganMs = performance.now()
    let figures: Pick<Row, string>
    try {
      const timedMs = await run()
      const ms = typeof timedMs === 'number' ? timedMs : performance.now() - beganMs
      const { opsPerSecond, p99Ms, failed } = traffic?.take() ?? {}
      figures = { ms, usPerRecord: records && (1000 * ms) / records, opsPerSecond, p99Ms, failed }
    } finally {
      await traffic?.stop()
    }
    await cluster.settled(db, undefined, TIMEOUT_MS)
    await untilIdle(this.#pids(), TIMEOUT_MS, leavesGarbage ? quietMs : Math.min(quietMs, SHORT_QUIET_MS))
    const { cpuMs, ...peaks } = meter.stop()
    const statuses = await cluster.statuses(db)
    const diskUsed = sum(cluster.addresses.map((_, index) => diskBytes(cluster.directory(index))))
    this.#report({
      table: 'scale',
      phase,
      ...figures,
      cpuMs,
      cpuUsPerRecord: records && (1000 * cpuMs) / records,
      ...peaks,
      diskOverLive: diskUsed / sum(statuses.map(({ space }) => space.liveBytes)),
      viewChanges: statuses[0]!.epoch - epochBefore
    })
  }
}

async function operate(run: Run, data: KnownRecords, backup: string, windowMs: number): Promise<void> {
  const { cluster, db } = run
  const half = Math.floor(data.count / 2)
  const load = (from: number, records: number): Phase => ({
    records,
    run: () => writeBatches(db, records, index => data.first(from + index), data.batchRecords)
  })
  await run.measure('load, first half', load(0, half))
  await run.measure('load, second half', load(half, data.count - half))
  await run.measure('overwrite', {
    records: data.overwrittenCount,
    leavesGarbage: true,
    run: () => writeBatches(db, data.overwrittenCount, position => data.second(position), data.batchRecords)
  })
  const read = async (): Promise<void> => {
    const key = keyOf(randomBelow(data.count))
    data.verify(key, await db.get(key))
  }
  await run.measure('read', { clients: () => new Traffic(read, READERS), run: () => delay(windowMs) })
  await run.measure('restart', {
    run: async () => {
      cluster.node(1).signal('SIGTERM')
      await cluster.node(1).exit(TIMEOUT_MS)
      return await run.restart(1)
    }
  })
  const clients = (): Traffic => run.traffic(CLIENTS, CLIENT_INTERVAL_MS)
  await run.measure('kill', {
    clients,
    run: async () => {
      // The clients leave the node a log to replay.
      await delay(windowMs / 4)
      await cluster.node(2).kill()
      return await run.restart(2)
    }
  })
  await run.measure('clients', { clients, run: () => delay(windowMs) })
  await run.measure('grow', {
    records: Math.round((data.count * NODES * JOINERS) / (NODES + JOINERS)),
    clients,
    leavesGarbage: true,
    run: async () => {
      await cluster.grow(JOINERS)
      await untilBalanced(cluster, db, undefined, TIMEOUT_MS)
    }
  })
  await run.measure('backup', { records: data.count, run: () => run.coterie('backup', backup) })
}

/** @throws {Error} if a node exits, a command fails, or a record is wrong */
export async function scaleBench(options: ScaleOptions): Promise<Row[]> {
  const { records, valueBytes, windowMs = 10_000, progress = () => {} } = options
  if (process.platform !== 'linux') throw new UsageError('this benchmark needs the proc file system of Linux')
  if (records < RECORDS_MIN || records >= 2 ** 31 || valueBytes < INDEX_BYTES || valueBytes > LARGE_VALUE_BYTES)
    throw new UsageError(`this benchmark needs ${RECORDS_MIN} to 2^31 records of ${INDEX_BYTES} bytes to 1 MB`)
  const data = new KnownRecords(records, valueBytes)
  const directory = await mkdtemp(join(tmpdir(), 'coterie-scale-'))
  const backup = join(directory, 'backup')
  progress(`${records} records, ${(records * (KEY_BYTES + valueBytes)) / 1e9} GB`)
  return await repeat(1, progress, async report => {
    await Run.withCluster(data, options, report, run => operate(run, data, backup, windowMs))
    await Run.withCluster(data, options, report, async run => {
      // A cluster serves no clients while it is restored.
      await run.measure('restore', { records, clients: 'none', run: () => run.coterie('restore', backup) })
      await run.measure('check', { records, run: () => run.coterie('check') })
      await run.measure('verify', { records, run: () => data.verifyAll(run.db) })
    })
  }).finally(() => rm(directory, { recursive: true }))
}
