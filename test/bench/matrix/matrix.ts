/**
 * Benchmark: the cost of every feature through every interface, in a small store and in one ten times as large
 * (../README.md#matrix). Each checkout and size has its own process, and the processes take turns.
 *
 * A row's job, such as the keys of a batch, grows with the store. One process holds three nodes, their client and a
 * `level` database, and makes one call at a time. Slow rows run once. Figures are medians per call:
 * - `n` is the size of the job: keys, jobs, watchers or bytes.
 * - `cpuUs` covers the nodes, the client and child processes, less the idle cluster and V8's background compiler.
 * - `sends` and `bytes` count writes to sockets, including heartbeats, and `reads` the records that LevelDB reads.
 * - `baseline` is the same job on `level` or on etcd, or a simpler call.
 *
 * Work that nodes defer, such as a checkpoint, can fall into a later turn or row.
 */
import { rmSync } from 'node:fs'
import { UsageError } from '../../program.ts'
import { findCheckout, THIS_CHECKOUT } from '../compare/checkout.ts'
import { EtcdCluster } from '../peers/etcd-cluster.ts'
import { isInstalled } from '../peers/server.ts'
import { median, ratio } from '../samples.ts'
import type { KeyShape } from './keys.ts'
import { type Cost, FIGURES } from './meter.ts'
import { ALL_RECORDS, type Row } from './row.ts'
import { ROWS } from './rows/all.ts'
import type { Side } from './runner-process.ts'
import { Runner } from './runner.ts'
import { newDirectory } from './systems.ts'

export interface MatrixOptions {
  readonly against?: readonly string[] | undefined
  /** Names of rows. A final `*` matches any ending. @default all */
  readonly only?: readonly string[] | undefined
  /** The records in the small store. @default 5000 */
  readonly records?: number | undefined
  /** @default 'sequential' */
  readonly keyShape?: KeyShape | undefined
  /** @default 100 */
  readonly valueBytes?: number | undefined
  /** @default 3 */
  readonly turns?: number | undefined
  /** @default 60 */
  readonly turnMs?: number | undefined
  /** How long the nodes need for their deferred work. With 0, CPU times include the idle cluster's. @default 8000 */
  readonly restMs?: number
  readonly progress?: (text: string) => void
}

/** The figures are null if the release lacks the feature, or the row has failed. */
export interface MatrixRow extends Record<keyof Cost, number | null> {
  readonly table: Size
  readonly row: string
  readonly checkout: string
  readonly n: number
  readonly baseline: string
  /** The CPU time divided by the baseline's. */
  readonly ratio: number | null
  /** In the large table: the CPU time per unit of `n`, divided by that in the small table. */
  readonly growth?: number | null
  /** For another checkout: this checkout's CPU time divided by the row's. */
  readonly cpuRatio?: number | null
  readonly failure?: string
}

const SCALES = { small: 1, large: 10 } as const
type Size = keyof typeof SCALES

interface Contender {
  readonly checkout: string
  readonly size: Size
  readonly runner: Runner
}

/** One contender's turns at one row. */
interface Trial extends Contender, Record<Side, Cost[]> {
  readonly n: number
  failure?: string
}

const RECORDS_MIN = 100
/** The length of the warm-up, in turns. */
const WARM_UP_TURNS = 2

function rowNames(only: readonly string[] = ['*']): string[] {
  const names = Object.keys(ROWS)
  const matches = (name: string, word: string): boolean =>
    word.endsWith('*') ? name.startsWith(word.slice(0, -1)) : name === word
  const unknown = only.find(word => !names.some(name => matches(name, word)))
  if (unknown !== undefined) throw new UsageError(`--only must be a list of ${names.join(', ')}, not '${unknown}'`)
  return names.filter(name => only.some(word => matches(name, word)))
}

function jobSize({ size, sizeMax = Infinity }: Row, records: number, scale: number): number {
  if (size === undefined) return 1
  return scale * Math.ceil(Math.min((size * records) / ALL_RECORDS, sizeMax / SCALES.large))
}

async function runTrials(name: string, trials: readonly Trial[], turns: number, turnMs: number): Promise<void> {
  const attempt = (trial: Trial, step: Promise<unknown>): Promise<unknown> =>
    step.catch((error: Error) => (trial.failure ??= error.message))
  const round = async (durationMs: number, isKept: boolean): Promise<void> => {
    for (const side of ['use', 'baseline'] as const)
      for (const trial of trials.filter(({ failure }) => failure === undefined)) {
        const turn = trial.runner.call('turn', side, durationMs)
        await attempt(
          trial,
          turn.then(cost => isKept && cost !== undefined && trial[side].push(cost))
        )
      }
  }
  const { isSlow = false } = ROWS[name]!
  await Promise.all(trials.map(trial => attempt(trial, trial.runner.call('open', name, trial.n))))
  if (!isSlow) await round(WARM_UP_TURNS * turnMs, false)
  for (let left = isSlow ? 1 : turns; left > 0; left--) await round(isSlow ? 0 : turnMs, true)
  await Promise.all(trials.map(trial => attempt(trial, trial.runner.call('close'))))
}

function rowsOf(name: string, trials: readonly Trial[]): MatrixRow[] {
  const figure = (trial: Trial, which: keyof Cost, side: Side = 'use'): number | undefined =>
    trial.failure !== undefined || trial[side].length === 0 ? undefined : median(trial[side].map(cost => cost[which]))
  const cpuPerUnit = (trial: Trial): number | undefined => ratio(figure(trial, 'cpuUs'), trial.n / 1e6)
  const shown = (value: number | undefined): number | null =>
    value === undefined ? null : value >= 100 ? Math.round(value) : Number(value.toPrecision(3))
  return trials.map(trial => {
    const { size, checkout, n, failure } = trial
    const small = trials.find(other => other.checkout === checkout)!
    const ours = trials.find(other => other.size === size)!
    return {
      table: size,
      row: name,
      checkout,
      n,
      ...(Object.fromEntries(FIGURES.map(which => [which, shown(figure(trial, which))])) as Pick<
        MatrixRow,
        keyof Cost
      >),
      baseline: ROWS[name]!.baseline[0],
      ratio: shown(ratio(figure(trial, 'cpuUs'), figure(trial, 'cpuUs', 'baseline'))),
      ...(trial !== small && { growth: shown(ratio(cpuPerUnit(trial), cpuPerUnit(small))) }),
      ...(trial !== ours && { cpuRatio: shown(ratio(figure(ours, 'cpuUs'), figure(trial, 'cpuUs'))) }),
      ...(failure !== undefined && { failure })
    }
  })
}

/** @throws {UsageError} outside Linux, and for an unknown row, a checkout that is not built, or too few records */
export async function matrixBench(options: MatrixOptions = {}): Promise<MatrixRow[]> {
  const { against = [], records = ALL_RECORDS, keyShape = 'sequential', valueBytes = 100 } = options
  const { turns = 3, turnMs = 60, restMs = 8000, progress } = options
  const names = rowNames(options.only)
  if (records < RECORDS_MIN) throw new UsageError(`--n must be at least ${RECORDS_MIN}, not ${records}`)
  if (process.platform !== 'linux') throw new UsageError('matrix needs Linux: it reads CPU times from /proc')
  const roots = new Map([['this', THIS_CHECKOUT], ...against.map(path => [path, findCheckout(path)] as const)])
  const needsEtcd = names.some(name => ROWS[name]!.baseline[0] === 'etcd')
  const servers = needsEtcd && isInstalled('etcd') ? await EtcdCluster.start() : undefined
  const etcd = servers && { url: servers.leaderUrl, pids: servers.pids }
  const directory = newDirectory()
  const contenders = [...roots.keys()].flatMap(checkout =>
    (['small', 'large'] as const).map((size): Contender => ({ checkout, size, runner: new Runner(directory) }))
  )
  try {
    const shared = { keyShape, valueBytes, restMs, etcd }
    await Promise.all(
      contenders.map(({ checkout, size, runner }) =>
        runner.call('start', { ...shared, root: roots.get(checkout)!, records: records * SCALES[size] })
      )
    )
    const rows: MatrixRow[] = []
    for (const name of names) {
      const trials = contenders.map(
        (one): Trial => ({ ...one, n: jobSize(ROWS[name]!, records, SCALES[one.size]), use: [], baseline: [] })
      )
      await runTrials(name, trials, turns, turnMs)
      for (const row of rowsOf(name, trials)) {
        rows.push(row)
        progress?.(JSON.stringify(row))
      }
    }
    return rows
  } finally {
    await Promise.all([servers?.close(), ...contenders.map(({ runner }) => runner.close())])
    rmSync(directory, { recursive: true, force: true, maxRetries: 10 })
  }
}
