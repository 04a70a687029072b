/**
 * Samples what the processes of a cluster use, including processes that start or exit meanwhile. Linux only.
 *
 * Owns its timer, until `stop`.
 */
import { readdirSync } from 'node:fs'
import { cpuTimeMs } from '../store/cpu-time.ts'
import { memoryOf } from '../store/process-memory.ts'
import { sum } from './usage.ts'

const SAMPLE_MS = 250

export interface Usage {
  /** Of all processes. */
  readonly cpuMs: number
  /** The peaks of the largest process. Allocated memory excludes the files that LevelDB has mapped. */
  readonly allocatedMib: number
  readonly residentMib: number
  readonly openFiles: number
}

export class UsageMeter {
  readonly #pids: () => readonly number[]
  readonly #timer: NodeJS.Timeout
  readonly #cpuMsByPid = new Map<number, number>()
  readonly #cpuMsBefore: number
  readonly #peaks = { allocatedMib: 0, residentMib: 0, openFiles: 0 }

  /** @param pids returns the processes that are running */
  constructor(pids: () => readonly number[]) {
    this.#pids = pids
    this.#sample()
    this.#cpuMsBefore = sum([...this.#cpuMsByPid.values()])
    this.#timer = setInterval(() => this.#sample(), SAMPLE_MS)
  }

  #sample(): void {
    const peaks = this.#peaks
    for (const pid of this.#pids()) {
      try {
        const { allocated, resident } = memoryOf(pid)
        this.#cpuMsByPid.set(pid, cpuTimeMs(pid)!)
        peaks.allocatedMib = Math.max(peaks.allocatedMib, allocated)
        peaks.residentMib = Math.max(peaks.residentMib, resident)
        peaks.openFiles = Math.max(peaks.openFiles, readdirSync(`/proc/${pid}/fd`).length)
      } catch (error) {
        // The process has just exited.
        if (!['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code ?? '')) throw error
      }
    }
  }

  stop(): Usage {
    clearInterval(this.#timer)
    this.#sample()
    return { cpuMs: sum([...this.#cpuMsByPid.values()]) - this.#cpuMsBefore, ...this.#peaks }
  }
}
