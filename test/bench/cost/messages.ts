/** What the benchmark and the process that measures one workload tell each other. */
import type { FunctionCount } from './coverage.ts'
import type { Tally } from './tally.ts'
import type { WorkloadName } from './workloads.ts'

/** The process's only argument, as JSON. */
export interface Assignment {
  readonly mode: 'counts' | 'cpu'
  /** The root of a built checkout. */
  readonly root: string
  readonly workload: WorkloadName
  readonly size: number
  readonly partitions: number
  /** An empty directory for the data. */
  readonly directory: string
}

/** The totals of a window. */
export interface Counts {
  readonly kind: 'counts'
  readonly operations: number
  readonly totals: Tally & { readonly blocks: number; readonly calls: number }
  readonly functions: readonly FunctionCount[]
}

export interface CpuTimes {
  readonly kind: 'cpu'
  readonly operations: number
  /** Of all threads, including LevelDB's and the optimizing compiler's. */
  readonly cpuUs: number
  readonly mainThreadUs: number
}

/** The process pauses until it receives any message. */
export interface Pause {
  readonly kind: 'pause'
  /** The virtual time since its window began. */
  readonly elapsedMs: number
}

export type Report = Counts | CpuTimes | Pause
