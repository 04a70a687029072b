/**
 * Benchmark: what three nodes pay for 256 and for 1,024 partitions. The counts take turns, each on new clusters.
 * Linux only.
 *
 * Two nodes join a cluster with 1,000 records (`emptyMoveMs`). Another cluster gets a bulk load of records of 1 KB.
 * Each of its nodes is killed and restarted in turn (`restartMs` is the median time until it is ready), and then two
 * nodes join under the eight clients of growth.ts. CPU times are sums over the nodes, until they are idle.
 */
import { UsageError } from '../../program.ts'
import { LARGE_PARTITIONS, PARTITIONS } from '../partition-count.ts'
import { ratio } from '../samples.ts'
import { cpuTimeMs } from '../store/cpu-time.ts'
import { CLIENTS } from './growth.ts'
import { IDLE_TIMEOUT_MS, measureMove, type MovesOptions } from './moves.ts'
import { VALUE_BYTES } from './records.ts'
import { repeat, type Row } from './report.ts'
import { CoterieSubject } from './subjects.ts'
import { sum, untilIdle } from './usage.ts'

export interface PartitionsOptions extends Pick<MovesOptions, 'runs' | 'warmUpMs' | 'baselineMs' | 'progress'> {
  /** The records of the bulk load, which the restarts and the move under clients then use. @default 100,000 */
  readonly records?: number | undefined
  /** @default 256 and 1024 */
  readonly counts?: readonly [number, number]
}

type Figures = Record<string, number | undefined>

const NEARLY_EMPTY = Object.freeze({ records: 1000, valueBytes: VALUE_BYTES })

async function nearlyEmpty(subject: CoterieSubject): Promise<Figures> {
  await subject.load(NEARLY_EMPTY.records)
  const move = await measureMove(subject.cluster, subject.client, NEARLY_EMPTY, 0, { retentionMs: 0 })
  return { emptyMoveMs: move.ms, emptyMoveCpuMs: move.cpuUntilIdleMs }
}

async function loaded(subject: CoterieSubject, options: PartitionsOptions): Promise<Figures> {
  const { records = 100_000 } = options
  const cpuMsWhenIdle = async (): Promise<number> => {
    await untilIdle(subject.pids, IDLE_TIMEOUT_MS)
    return sum(subject.pids.map(pid => cpuTimeMs(pid)!))
  }
  const cpuBeforeMs = await cpuMsWhenIdle()
  const loadMs = await subject.load(records)
  const loadCpuMs = (await cpuMsWhenIdle()) - cpuBeforeMs
  const restartMs = await subject.restartEach()
  const data = { records, valueBytes: VALUE_BYTES }
  const move = await measureMove(subject.cluster, subject.client, data, CLIENTS, options)
  return {
    loadMs,
    loadCpuUsPerRecord: (1000 * loadCpuMs) / records,
    restartMs,
    moveMs: move.ms,
    clientRateRatio: move.clientRateRatio,
    errors: move.errors
  }
}

/** The table `ratios` divides the figures of the first count by those of the second in the same run. */
export async function partitionsBench(options: PartitionsOptions = {}): Promise<Row[]> {
  if (process.platform !== 'linux') throw new UsageError('partitions needs Linux: it reads CPU times from /proc')
  const { counts = [PARTITIONS, LARGE_PARTITIONS], runs = 3, progress = () => {} } = options
  return await repeat(runs, progress, async report => {
    const figures: [Figures, Figures] = [{}, {}]
    for (const measure of [nearlyEmpty, loaded]) {
      for (const [index, partitions] of counts.entries()) {
        progress(`${measure.name} with ${partitions} partitions`)
        const subject = await CoterieSubject.start(partitions)
        Object.assign(figures[index]!, await measure(subject, options).finally(() => subject.close()))
      }
    }
    for (const [index, partitions] of counts.entries()) report({ table: 'costs', partitions, ...figures[index] })
    const [{ errors: _, ...first }, second] = figures
    const ratios = Object.keys(first).map(name => [name, ratio(first[name], second[name])] as const)
    report({ table: 'ratios', ...Object.fromEntries(ratios) })
  })
}
