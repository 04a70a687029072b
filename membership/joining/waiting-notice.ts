/**
 * Decides when a waiting process logs what it is waiting for, and at which level. Processes never start at the same
 * moment, so the first notice is only information. Warnings follow, with exponential backoff, once no more processes
 * arrive.
 *
 * Pure: time is an argument.
 */

/** The delay before the first notice. Most starts finish sooner and log nothing. */
const FIRST_MS = 3000
/** The delay from the first notice or the latest arrival to a warning. It doubles with each warning. */
const AGAIN_MS = 10_000
const PAUSE_MS_MAX = 300_000

export class WaitingNotice {
  #pauseMs = AGAIN_MS
  #nextMs: number
  #isFirst = true
  #mostPresent = 0

  /** @param now when the wait started */
  constructor(now: number) {
    this.#nextMs = now + FIRST_MS
  }

  /**
   * Returns the level of the notice that is due, if any. Each notice is returned once.
   * @param present how many of the awaited processes are present. Only a new maximum is progress, so a process that
   * keeps crashing cannot suppress the warning.
   */
  due(now: number, present = 0): 'info' | 'warn' | undefined {
    if (present > this.#mostPresent) {
      this.#mostPresent = present
      if (!this.#isFirst) this.#nextMs = Math.max(this.#nextMs, now + AGAIN_MS)
    }
    if (now < this.#nextMs) return undefined
    const level = this.#isFirst ? 'info' : 'warn'
    this.#isFirst = false
    this.#nextMs = now + this.#pauseMs
    this.#pauseMs = Math.min(this.#pauseMs * 2, PAUSE_MS_MAX)
    return level
  }
}
