/** What the `compare` benchmark needs from each system: a cluster with its client. */
import { sum } from '../large/usage.ts'
import type { LoopOptions, Measurement } from '../store/closed-loop.ts'
import { cpuTimeMs } from '../store/cpu-time.ts'
import type { LoopName } from './workloads.ts'

/** One measured window. CPU times are NaN where the operating system does not report them. */
export interface Window extends Pick<Measurement, 'opsPerSecond' | 'operations' | 'errors'> {
  readonly p50Ms?: number
  readonly p99Ms?: number
  readonly serverCpuMs: number
  readonly clientCpuMs: number
}

export interface Contender {
  readonly name: string
  /** The servers' processes. */
  readonly pids: readonly number[]
  /** Selects the workload that `run` runs, and writes the keys that it reads. */
  prepare(workload: LoopName): Promise<void>
  run(options: LoopOptions): Promise<Window>
  /** Ends the workload. @throws {Error} if its operations did not have their effect */
  finish(): Promise<void>
  /** Writes records in batches. @throws {Error} if a batch fails */
  load(records: number): Promise<Window>
  close(): Promise<void>
}

/** Measures the CPU time of some processes between the last two calls of `mark`. */
export class CpuMeter {
  readonly #pids: readonly number[]
  #totalMs = NaN
  elapsedMs = NaN

  constructor(pids: readonly number[]) {
    this.#pids = pids
  }

  readonly mark = (): void => {
    const totalMs = sum(this.#pids.map(pid => cpuTimeMs(pid) ?? NaN))
    this.elapsedMs = totalMs - this.#totalMs
    this.#totalMs = totalMs
  }
}

export const loadResult = (records: number, tookMs: number): Omit<Window, 'serverCpuMs' | 'clientCpuMs'> => ({
  opsPerSecond: (records / tookMs) * 1000,
  operations: records,
  errors: {}
})
