/**
 * Benchmark: the YCSB core workloads, bulk load, large puts, write amplification, disk use and restarts, compared with
 * etcd and its Go client.
 *
 * Each size gets new clusters. The systems take turns, and each finishes its background work before the other is
 * measured.
 *
 * A to F run 64 operations at a time on Zipfian keys, and failures do not count as throughput. `load` writes batches of
 * 1,000, four at a time, which etcd gets as transactions. `restart` kills each node in turn, and takes the median time
 * until it is ready. A full run needs up to 20 GB of temporary space.
 *
 * `diskOverLive` counts allocated blocks after the puts, without compacting etcd's history. `writtenPerByte` includes
 * compactions. A short run understates it, so raise `--put-seconds` until `putMb` is several times the write buffer.
 */
import { Driver, ETCD_CLIENT } from '../peers/driver.ts'
import { ratio } from '../samples.ts'
import type { LoopOptions, Measurement } from '../store/closed-loop.ts'
import { BATCH_RECORDS, RECORD_BYTES } from './records.ts'
import { repeat, type Row } from './report.ts'
import { CoterieSubject, REPLICAS, startEtcdSubject, type Subject } from './subjects.ts'
import { diskBytes, sum, untilIdle, writtenBytes } from './usage.ts'
import type { Workload } from './workloads.ts'

export const PARTS = ['load', 'A', 'B', 'C', 'D', 'E', 'F', 'put', 'put-1mb', 'restart'] as const
export type Part = (typeof PARTS)[number]

export interface YcsbOptions {
  /** Numbers of records. @default 100,000 and 1,000,000 */
  readonly sizes?: readonly number[] | undefined
  /** @default all */
  readonly parts?: readonly Part[] | undefined
  /** The length of each of the three windows of a workload. @default 2000 */
  readonly windowMs?: number | undefined
  /** The duration of the uniform puts. It must span several compactions. @default 40,000 */
  readonly putMs?: number | undefined
  /** @default 1 */
  readonly runs?: number | undefined
  /** @default 256 */
  readonly partitions?: number
  readonly progress?: (text: string) => void
}

const CONCURRENCY = 64
const LARGE_CONCURRENCY = 8
const WINDOWS = 3
/** The longest wait for background work, in windows: after a workload, and after a bulk load or the uniform puts. */
const SHORT_REST_WINDOWS = 3
const LONG_REST_WINDOWS = 30

interface Pair<Value> {
  readonly coterie: Value
  readonly etcd: Value | undefined
}
interface Subjects extends Pair<Subject> {
  readonly coterie: CoterieSubject
}

/** Measures etcd first, so that an overloaded Coterie cluster cannot slow it down. */
async function inTurn<Value>(
  { coterie, etcd }: Subjects,
  measure: (subject: Subject) => Promise<Value>
): Promise<Pair<Value>> {
  return { etcd: etcd === undefined ? undefined : await measure(etcd), coterie: await measure(coterie) }
}

function throughputRow(workload: string, records: number, { coterie, etcd }: Pair<Measurement>): Row {
  const causes = ({ errors }: Measurement): string | undefined => Object.keys(errors).sort().join(', ') || undefined
  return {
    table: 'throughput',
    workload,
    records,
    opsPerSecond: coterie.opsPerSecond,
    etcdOpsPerSecond: etcd?.opsPerSecond,
    ratioToEtcd: ratio(coterie.opsPerSecond, etcd?.opsPerSecond),
    slowestRatioToEtcd: ratio(coterie.slowestOpsPerSecond, etcd?.opsPerSecond),
    p99Ms: coterie.operations === 0 ? undefined : coterie.p99Ms,
    etcdP99Ms: etcd?.operations === 0 ? undefined : etcd?.p99Ms,
    errors: sum(Object.values(coterie.errors)),
    etcdErrors: etcd && sum(Object.values(etcd.errors)),
    causes: causes(coterie),
    etcdCauses: etcd && causes(etcd)
  }
}

/** One run over all sizes. */
class Run {
  readonly #options: YcsbOptions
  readonly #driver: Driver | undefined
  readonly #report: (row: Row) => void
  readonly #loop: LoopOptions
  #emptyRestartMs: number | undefined
  #smallestPutsPerSecond: number | undefined

  constructor(options: YcsbOptions, driver: Driver | undefined, report: (row: Row) => void) {
    const { windowMs = 2000 } = options
    this.#options = options
    this.#driver = driver
    this.#report = report
    this.#loop = { concurrency: CONCURRENCY, warmUpMs: windowMs / 2, windowMs, windows: WINDOWS }
  }

  async measure(): Promise<void> {
    const { sizes = [100_000, 1_000_000], parts = PARTS } = this.#options
    if (this.#has('restart') || this.#has('put-1mb')) await this.#withSubjects(subjects => this.#measureEmpty(subjects))
    if (parts.every(part => part === 'put-1mb')) return
    for (const records of [...sizes].sort((a, b) => a - b))
      await this.#withSubjects(subjects => this.#measureSize(subjects, records))
  }

  #has(part: Part): boolean {
    return (this.#options.parts ?? PARTS).includes(part)
  }

  async #withSubjects(use: (subjects: Subjects) => Promise<void>): Promise<void> {
    const coterie = await CoterieSubject.start(this.#options.partitions)
    let etcd: Subject | undefined
    try {
      etcd = this.#driver && (await startEtcdSubject(this.#driver))
      await use({ coterie, etcd })
    } finally {
      await Promise.all([coterie.close(), etcd?.close()])
    }
  }

  /** One long window that counts every operation, for workloads whose operations are slow or come in bursts. */
  #longWindow(windowMs = WINDOWS * this.#loop.windowMs): LoopOptions {
    return { concurrency: CONCURRENCY, warmUpMs: 0, windowMs, windows: 1, drain: true }
  }

  #rest(subject: Subject, windows: number): Promise<boolean> {
    return untilIdle(subject.pids, windows * this.#loop.windowMs)
  }

  async #workload(subjects: Subjects, workload: Workload, loop = this.#loop): Promise<void> {
    this.#report(
      throughputRow(
        workload,
        subjects.coterie.data.records,
        await inTurn(subjects, async subject => {
          const measurement = await subject.run(workload, loop)
          await this.#rest(subject, SHORT_REST_WINDOWS)
          return measurement
        })
      )
    )
  }

  async #measureEmpty(subjects: Subjects): Promise<void> {
    if (this.#has('restart')) {
      this.#emptyRestartMs = await subjects.coterie.restartEach()
      this.#report({ table: 'restart', records: 0, restartMs: this.#emptyRestartMs })
      await this.#rest(subjects.coterie, SHORT_REST_WINDOWS)
    }
    // An operation is 1 MB, so operations per second are MB/s.
    if (this.#has('put-1mb'))
      await this.#workload(subjects, 'put-1mb', { ...this.#longWindow(), concurrency: LARGE_CONCURRENCY })
  }

  async #measureSize(subjects: Subjects, records: number): Promise<void> {
    await this.#load(subjects, records)
    for (const workload of ['A', 'B', 'C', 'D', 'F'] as const)
      if (this.#has(workload)) await this.#workload(subjects, workload)
    if (this.#has('put')) await this.#puts(subjects, records)
    this.#disk(subjects, records)
    if (this.#has('restart')) {
      const restartMs = await subjects.coterie.restartEach()
      this.#report({ table: 'restart', records, restartMs, ratioToEmpty: ratio(restartMs, this.#emptyRestartMs) })
      await this.#rest(subjects.coterie, LONG_REST_WINDOWS)
    }
    // Scans can overload the nodes long after the client has given up, so nothing follows them on these clusters.
    if (this.#has('E'))
      this.#report(throughputRow('E', records, await inTurn(subjects, subject => subject.run('E', this.#longWindow()))))
  }

  /** The bulk load, and workload A immediately after it, while the compactions that it caused are running. */
  async #load(subjects: Subjects, records: number): Promise<void> {
    // Warms up the JIT compilers of the nodes and the client. The load overwrites these records.
    await subjects.coterie.load(Math.min(records, BATCH_RECORDS))
    await subjects.coterie.run('A', { ...this.#loop, windows: 1 })
    await this.#rest(subjects.coterie, SHORT_REST_WINDOWS)
    const { coterie, etcd } = await inTurn(subjects, async subject => {
      const recordsPerSecond = (records / (await subject.load(records))) * 1000
      const after = this.#has('A') ? await subject.run('A', { ...this.#loop, warmUpMs: 0 }) : undefined
      await this.#rest(subject, LONG_REST_WINDOWS)
      return { recordsPerSecond, after }
    })
    this.#report({
      table: 'load',
      records,
      recordsPerSecond: coterie.recordsPerSecond,
      etcdRecordsPerSecond: etcd?.recordsPerSecond,
      ratioToEtcd: ratio(coterie.recordsPerSecond, etcd?.recordsPerSecond)
    })
    if (coterie.after !== undefined)
      this.#report(throughputRow('A after load', records, { coterie: coterie.after, etcd: etcd?.after }))
  }

  /**
   * Uniform puts in one long window, so that stalls count. Bytes written are counted from idle to idle, so that
   * compactions count.
   */
  async #puts(subjects: Subjects, records: number): Promise<void> {
    const { putMs = 40_000 } = this.#options
    const { coterie, etcd } = await inTurn(subjects, async subject => {
      // etcd has no background compaction to wait for.
      const windowMs = subject === subjects.coterie ? putMs : Math.min(putMs, WINDOWS * this.#loop.windowMs)
      const idleBefore = await this.#rest(subject, LONG_REST_WINDOWS)
      const before = writtenBytes(subject.pids)
      const measurement = await subject.run('put', this.#longWindow(windowMs))
      const idleAfter = await this.#rest(subject, LONG_REST_WINDOWS)
      const putBytes = measurement.operations * RECORD_BYTES
      const writtenPerByte =
        before === undefined ? undefined : ratio(writtenBytes(subject.pids)! - before, REPLICAS * putBytes)
      return { ...measurement, putBytes, writtenPerByte, idle: idleBefore && idleAfter }
    })
    this.#smallestPutsPerSecond ??= coterie.opsPerSecond
    this.#report(throughputRow('put', records, { coterie, etcd }))
    this.#report({
      table: 'puts',
      records,
      putsPerSecond: coterie.opsPerSecond,
      ratioToSmallest: ratio(coterie.opsPerSecond, this.#smallestPutsPerSecond),
      putMb: coterie.putBytes / 1e6,
      writtenPerByte: coterie.writtenPerByte,
      etcdWrittenPerByte: etcd?.writtenPerByte,
      warning: coterie.idle ? undefined : 'the nodes were not seen idle before and after the puts'
    })
  }

  #disk({ coterie, etcd }: Subjects, records: number): void {
    const liveBytes = ({ data }: Subject): number => (data.records + data.inserted) * RECORD_BYTES
    const usedBytes = ({ directories }: Subject): number => sum(directories.map(diskBytes)) / REPLICAS
    const used = usedBytes(coterie)
    this.#report({
      table: 'disk',
      records,
      liveMb: liveBytes(coterie) / 1e6,
      diskMb: used / 1e6,
      diskOverLive: ratio(used, liveBytes(coterie)),
      etcdDiskOverLive: etcd && ratio(usedBytes(etcd), liveBytes(etcd))
    })
  }
}

/** Takes about ten minutes per run. */
export async function ycsbBench(options: YcsbOptions = {}): Promise<Row[]> {
  const { runs = 1, progress = () => {} } = options
  const { driver, note } = await Driver.build('etcd', progress)
  const label = driver === undefined ? { note } : { etcdClient: ETCD_CLIENT }
  return await repeat(runs, progress, report =>
    new Run(options, driver, row => {
      report('ratioToEtcd' in row ? { ...row, ...label } : row)
    }).measure()
  )
}
