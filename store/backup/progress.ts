/**
 * Reports the progress of a backup, a check or a restore, and estimates the time left.
 *
 * Pure: the clock is injected.
 */
import type { Clock } from '../../membership/environment/index.ts'
import { fromApplication } from '../base/caller-stack.ts'

/** How far a backup, a check or a restore has got. */
export interface BackupProgress {
  /** The current step. A restore verifies the whole backup before it writes. Each step counts from zero. */
  readonly phase: 'backup' | 'verify' | 'restore'
  /** The number of keys that this step has handled. */
  readonly keys: number
  /** The size of their keys and values. */
  readonly bytes: number
  /** The completed share of this step, from 0 to 1. A backup estimates it, once it has finished a partition. */
  readonly fraction: number | undefined
  /** The estimated time until this step ends, in milliseconds; undefined while there is no estimate. */
  readonly leftMs: number | undefined
}

export type ProgressListener = (progress: BackupProgress) => void

export class ProgressMeter {
  readonly #clock: Clock
  readonly #phase: BackupProgress['phase']
  readonly #listener: ProgressListener | undefined
  readonly #startedAt: number
  readonly #startFraction: number

  /** @param startFraction the share that an earlier run has completed, which says nothing about the speed */
  constructor(clock: Clock, phase: BackupProgress['phase'], listener: ProgressListener | undefined, startFraction = 0) {
    this.#clock = clock
    this.#phase = phase
    this.#listener = listener
    this.#startedAt = clock.now()
    this.#startFraction = startFraction
  }

  report(keys: number, bytes: number, fraction: number | undefined): void {
    const gained = (fraction ?? 0) - this.#startFraction
    const elapsedMs = this.#clock.now() - this.#startedAt
    const leftMs = gained > 0 ? Math.round((elapsedMs * (1 - fraction!)) / gained) : undefined
    try {
      this.#listener?.({ phase: this.#phase, keys, bytes, fraction, leftMs })
    } catch (error) {
      throw fromApplication(error)
    }
  }
}
