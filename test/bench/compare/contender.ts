/** What the `compare` benchmark needs from each system: a cluster with its client. */
import type { LoopOptions, Measurement } from '../store/closed-loop.ts'
import type { Inputs, LoopName } from './workloads.ts'

/** One measured window. CPU times are NaN where the operating system does not report them. */
export interface Window extends Pick<Measurement, 'opsPerSecond' | 'operations' | 'errors'> {
  readonly p50Ms?: number
  readonly p99Ms?: number
  /** The CPU time of each server. */
  readonly serverCpuMs: readonly number[]
  readonly clientCpuMs: number
}

export interface Contender {
  readonly name: string
  /** The servers' processes that do background work. */
  readonly pids: readonly number[]
  /** Selects the workload that `run` runs, and writes the keys that it reads. */
  prepare(workload: LoopName, inputs: Inputs): Promise<void>
  run(options: LoopOptions): Promise<Window>
  /** Ends the workload. @throws {Error} if its operations did not have their effect */
  finish(): Promise<void>
  /** Writes records in batches. @throws {Error} if a batch fails */
  load(records: number): Promise<Window>
  close(): Promise<void>
}

/** Measures the CPU time of each of some servers or clients between the last two calls of `mark`. */
export class CpuMeter {
  readonly #read: () => readonly number[]
  #totalsMs: readonly number[] = []
  elapsedMs: readonly number[] = []

  /** @param read returns their CPU times so far */
  constructor(read: () => readonly number[]) {
    this.#read = read
  }

  readonly mark = (): void => {
    const totalsMs = this.#read()
    this.elapsedMs = totalsMs.map((totalMs, index) => totalMs - (this.#totalsMs[index] ?? NaN))
    this.#totalsMs = totalsMs
  }
}

export const loadResult = (records: number, tookMs: number): Omit<Window, 'serverCpuMs' | 'clientCpuMs'> => ({
  opsPerSecond: (records / tookMs) * 1000,
  operations: records,
  errors: {}
})
