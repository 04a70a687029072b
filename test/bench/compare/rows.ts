/** Turns the windows of one workload into the rows of the `compare` benchmark. Pure. */
import { sum } from '../large/usage.ts'
import { median, rounded } from '../samples.ts'
import type { Window } from './contender.ts'

/** Each figure is the median over the windows, or null if it could not be measured. */
export interface TimingRow {
  readonly workload: string
  readonly system: string
  readonly opsPerSecond: number | null
  /** This checkout's rate over this system's, in windows of the same round. */
  readonly rateRatio: number | null
  readonly p50Ms: number | null
  readonly p99Ms: number | null
  /** This checkout's p99 over this system's. */
  readonly p99Ratio: number | null
  /** CPU time per operation, of all servers together. */
  readonly serverCpuUs: number | null
  readonly clientCpuUs: number | null
  /** The rate of each window, which shows how noisy the machine was. */
  readonly rates: string
  /** Failed operations in all windows and their lead-ins. */
  readonly errors: number
  readonly causes?: string
}

/** @param windows the windows of each system, one per round. The first system is this checkout */
export function timingRows(workload: string, windows: ReadonlyMap<string, readonly Window[]>): TimingRow[] {
  const [ours] = windows.values()
  return [...windows].map(([system, own]) => {
    const over = (figure: (window: Window, round: number) => number | undefined): number | null => {
      const values = own.map(figure).filter((value): value is number => Number.isFinite(value))
      return values.length === own.length ? rounded(median(values)) : null
    }
    // A window in which nothing completed has no latency.
    const latency = (window: Window, name: 'p50Ms' | 'p99Ms'): number => window[name] || NaN
    const causes = [...new Set(own.flatMap(({ errors }) => Object.keys(errors)))].join(', ')
    return {
      workload,
      system,
      opsPerSecond: over(window => Math.round(window.opsPerSecond)),
      rateRatio: over((window, round) => ours![round]!.opsPerSecond / window.opsPerSecond),
      p50Ms: over(window => latency(window, 'p50Ms')),
      p99Ms: over(window => latency(window, 'p99Ms')),
      p99Ratio: over((window, round) => latency(ours![round]!, 'p99Ms') / latency(window, 'p99Ms')),
      serverCpuUs: over(window => Math.round((window.serverCpuMs * 1000) / window.operations)),
      clientCpuUs: over(window => Math.round((window.clientCpuMs * 1000) / window.operations)),
      rates: own.map(window => Math.round(window.opsPerSecond)).join(' '),
      errors: sum(own.flatMap(({ errors }) => Object.values(errors))),
      ...(causes !== '' && { causes })
    }
  })
}
