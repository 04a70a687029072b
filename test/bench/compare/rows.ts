/** Turns the windows of one workload into the rows of the `compare` benchmark. Pure. */
import { sum } from '../large/usage.ts'
import { median, rounded } from '../samples.ts'
import type { Window } from './contender.ts'
import type { WarmUp, WarmUpState } from './warm-up.ts'

/** What was measured of one system. */
export interface Series {
  readonly system: string
  /** One for each round. */
  readonly windows: Window[]
  /** The stages of its warm-up. A bulk load has none. */
  readonly warmUps: WarmUp[]
}

/** Each figure is the median over the windows, or null if it could not be measured. */
export interface FigureRow {
  readonly table: 'figures'
  readonly workload: string
  readonly system: string
  readonly opsPerSecond: number | null
  readonly p50Ms: number | null
  readonly p99Ms: number | null
  /** CPU time per operation, of all servers together. */
  readonly serverCpuUs: number | null
  /** CPU time per operation of the server that used most, which limits the rate if each has its own machine. */
  readonly busiestCpuUs: number | null
  readonly clientCpuUs: number | null
  /** The rate of each window, which shows how noisy the machine was. */
  readonly rates: string
  /** Failed operations in all windows and their lead-ins. */
  readonly errors: number
  readonly causes?: string
  readonly warmUp?: WarmUpState
  readonly warmUpSeconds?: number
  readonly warmUpOperations?: number
}

/**
 * A ratio is this checkout's figure over the system's, in windows of the same round. The row has the median over the
 * rounds, and the range from the lowest to the highest.
 */
export interface RatioRow {
  readonly table: 'ratios'
  readonly workload: string
  readonly system: string
  readonly rateRatio: number | null
  readonly rateRange: string | null
  readonly serverCpuRatio: number | null
  readonly serverCpuRange: string | null
  readonly busiestCpuRatio: number | null
  readonly busiestCpuRange: string | null
  readonly p99Ratio: number | null
  readonly p99Range: string | null
}

export type TimingRow = FigureRow | RatioRow

type Figure = (window: Window) => number

const rate: Figure = window => window.opsPerSecond
// A window in which nothing completed has no latency.
const p50Ms: Figure = window => window.p50Ms || NaN
const p99Ms: Figure = window => window.p99Ms || NaN
const usPerOperation = (cpuMs: number, window: Window): number => (cpuMs * 1000) / (window.operations || NaN)
const serverCpuUs: Figure = window => usPerOperation(sum(window.serverCpuMs), window)
const busiestCpuUs: Figure = window => usPerOperation(Math.max(...window.serverCpuMs), window)
const clientCpuUs: Figure = window => usPerOperation(window.clientCpuMs, window)

const medianOf = (values: readonly number[]): number | null =>
  values.every(Number.isFinite) ? rounded(median(values)) : null

const rangeOf = (values: readonly number[]): string | null =>
  values.every(Number.isFinite) ? `${Math.min(...values).toFixed(2)} to ${Math.max(...values).toFixed(2)}` : null

/** @param series the first is this checkout's */
export function timingRows(workload: string, series: readonly Series[]): TimingRow[] {
  const [ours, ...others] = series
  return [...series.map(own => figureRow(workload, own)), ...others.map(theirs => ratioRow(workload, ours!, theirs))]
}

function figureRow(workload: string, { system, windows, warmUps }: Series): FigureRow {
  const whole = (figure: Figure): number[] => windows.map(window => Math.round(figure(window)))
  const causes = [...new Set(windows.flatMap(({ errors }) => Object.keys(errors)))].join(', ')
  return {
    table: 'figures',
    workload,
    system,
    opsPerSecond: medianOf(whole(rate)),
    p50Ms: medianOf(windows.map(p50Ms)),
    p99Ms: medianOf(windows.map(p99Ms)),
    serverCpuUs: medianOf(whole(serverCpuUs)),
    busiestCpuUs: medianOf(whole(busiestCpuUs)),
    clientCpuUs: medianOf(whole(clientCpuUs)),
    rates: whole(rate).join(' '),
    errors: sum(windows.flatMap(({ errors }) => Object.values(errors))),
    ...(causes !== '' && { causes }),
    ...(warmUps.length > 0 && {
      warmUp: warmUps.find(({ state }) => state !== 'warm')?.state ?? 'warm',
      warmUpSeconds: rounded(sum(warmUps.map(({ elapsedMs }) => elapsedMs)) / 1000),
      warmUpOperations: sum(warmUps.map(({ operations }) => operations))
    })
  }
}

function ratioRow(workload: string, ours: Series, theirs: Series): RatioRow {
  const ratios = (figure: Figure): number[] =>
    theirs.windows.map((window, round) => figure(ours.windows[round]!) / figure(window))
  return {
    table: 'ratios',
    workload,
    system: theirs.system,
    rateRatio: medianOf(ratios(rate)),
    rateRange: rangeOf(ratios(rate)),
    serverCpuRatio: medianOf(ratios(serverCpuUs)),
    serverCpuRange: rangeOf(ratios(serverCpuUs)),
    busiestCpuRatio: medianOf(ratios(busiestCpuUs)),
    busiestCpuRange: rangeOf(ratios(busiestCpuUs)),
    p99Ratio: medianOf(ratios(p99Ms)),
    p99Range: rangeOf(ratios(p99Ms))
  }
}
