/**
 * Decides how many jobs a worker claims beyond its free slots. With short handlers, a round per job would cost more than
 * the job, and the worker would be idle during each. With long handlers, a job that waits here could be running
 * elsewhere. So a worker claims ahead only what it expects to start within `LOOKAHEAD_MS`.
 *
 * Pure.
 */
export const LOOKAHEAD_MS = 100

const JOBS_MAX = 128
/** The weight of the latest handler in the mean. */
const WEIGHT = 1 / 8
const PAUSE_MS = 1000

export class Lookahead {
  readonly #concurrency: number
  #meanMs: number | undefined
  #pausedUntil = -Infinity

  constructor(concurrency: number) {
    this.#concurrency = concurrency
  }

  /** Records how long a handler took. */
  record(ms: number): void {
    this.#meanMs = this.#meanMs === undefined ? ms : this.#meanMs + WEIGHT * (ms - this.#meanMs)
  }

  /** Call it when claiming ahead has not paid off. It resumes once more handlers have finished. */
  pause(now: number): void {
    this.#meanMs = undefined
    this.#pausedUntil = now + PAUSE_MS
  }

  /** @param used the jobs that the worker holds or is claiming */
  jobs(used: number, now: number): number {
    if (this.#meanMs === undefined || this.#meanMs > LOOKAHEAD_MS || now < this.#pausedUntil) return 0
    const wanted = Math.min(JOBS_MAX, Math.floor((this.#concurrency * LOOKAHEAD_MS) / this.#meanMs))
    const spare = Math.max(0, used - this.#concurrency)
    // Waiting until most have started keeps the claims large.
    return spare <= wanted / 4 ? wanted - spare : 0
  }
}
