/**
 * Decides how many jobs a worker claims beyond its free slots. With short handlers, a round per job would cost more than
 * the job, and the worker would be idle during each. With long handlers, a job that waits here could be running
 * elsewhere. So a worker claims ahead only what it expects to start within `LOOKAHEAD_MS` of its arrival.
 *
 * Pure.
 */
import { QUEUE_LIMITS } from '../../protocol/queue/queue-records.ts'

export const LOOKAHEAD_MS = 100

/**
 * The limit on the jobs that are claimed ahead grows with the concurrency. At the most it allows four full claims, so
 * that several leaders can work for the worker while it runs the jobs of another. Beyond `min`, the values must fit
 * into `bytes`, or a worker on a thin link would keep many jobs from the others.
 */
const JOBS_LIMIT = Object.freeze({ min: 128, perSlot: 16, max: 4 * QUEUE_LIMITS.batchMax, bytes: 1024 * 1024 })
/** The weight of the latest sample in a mean. */
const WEIGHT = 1 / 8
const PAUSE_MS = 1000
/** A worker with free slots forgets the mean this long after its last job, so that idle workers share a burst. */
const IDLE_MS = 2 * LOOKAHEAD_MS

export class Lookahead {
  readonly #concurrency: number
  #meanMs: number | undefined
  #meanBytes = 0
  /** The mean time from sending a claim until its jobs can start. Invariant: at most `LOOKAHEAD_MS`. */
  #claimMs = 0
  #pausedUntil = -Infinity
  #finishedAt = -Infinity

  constructor(concurrency: number) {
    this.#concurrency = concurrency
  }

  /** Records how long a handler took, and the size of its job's value. */
  record(ms: number, bytes: number, now: number): void {
    this.#finishedAt = now
    this.#meanBytes = this.#meanMs === undefined ? bytes : this.#meanBytes + WEIGHT * (bytes - this.#meanBytes)
    this.#meanMs = this.#meanMs === undefined ? ms : this.#meanMs + WEIGHT * (ms - this.#meanMs)
  }

  /** Records how long a claim took, including the read of its values. */
  recordClaim(ms: number): void {
    this.#claimMs += WEIGHT * (Math.min(ms, LOOKAHEAD_MS) - this.#claimMs)
  }

  /** Call it when claiming ahead has not paid off. It resumes once more handlers have finished. */
  pause(now: number): void {
    this.#meanMs = undefined
    this.#pausedUntil = now + PAUSE_MS
  }

  get #jobsMax(): number {
    const { min, perSlot, max, bytes } = JOBS_LIMIT
    return Math.max(min, Math.min(max, perSlot * this.#concurrency, Math.floor(bytes / this.#meanBytes)))
  }

  /** @param used the jobs that the worker holds or is claiming, including those that are `running` */
  jobs(used: number, running: number, now: number): number {
    if (now - this.#finishedAt > IDLE_MS) {
      if (used < this.#concurrency) this.#meanMs = undefined
      // The running handlers may be much slower than the mean.
      if (running === this.#concurrency) return 0
    }
    if (this.#meanMs === undefined || this.#meanMs > LOOKAHEAD_MS || now < this.#pausedUntil) return 0
    const horizonMs = this.#claimMs + LOOKAHEAD_MS
    const wanted = Math.min(this.#jobsMax, Math.floor((this.#concurrency * horizonMs) / this.#meanMs))
    const spare = Math.max(0, used - this.#concurrency)
    // Waiting until most have started keeps the claims large, but the rest must last until the next ones arrive.
    return spare <= wanted * Math.max(1 / 4, this.#claimMs / horizonMs) ? wanted - spare : 0
  }
}
