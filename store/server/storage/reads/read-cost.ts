/**
 * Decides whether to read on the event loop or on the thread pool.
 *
 * A cached read takes a few microseconds, and handing it to a thread costs ten times as much. A read that waits for
 * the device, however, would block the event loop. Reads therefore run on the event loop while they are fast on average.
 * Otherwise they move to the thread pool, and the event loop is retried periodically.
 *
 * Pure.
 */

/** Reads move to the thread pool when their mean duration exceeds this, which is roughly the cost of using a thread. */
export const FAST_MS = 0.05
/** Caps one read's contribution to the mean, because the process itself is sometimes preempted. */
const SAMPLE_MS_MAX = 0.5
/** The weight of the latest read in the moving average. */
const WEIGHT = 1 / 32
/** How long to use the thread pool before retrying the event loop. */
export const THREADS_MS = 100
/** A single read this slow suggests that the device has stalled. The thread pool is then used for `STALLED_MS`. */
export const STALL_MS = 20
export const STALLED_MS = 1000

export class ReadCost {
  readonly #stalledMs: number
  #meanMs = 0
  #threadsUntil = -Infinity

  /** @param stalledMs how long to use the thread pool after a stall */
  constructor(stalledMs = STALLED_MS) {
    this.#stalledMs = stalledMs
  }

  /** True if the next read is likely to be fast. */
  isFast(now: number): boolean {
    if (now < this.#threadsUntil) return false
    if (this.#meanMs <= FAST_MS) return true
    // Reset the mean to just under the limit, so that a few more slow reads exceed it again.
    this.#meanMs = FAST_MS / 2
    return true
  }

  /** Records a read on the event loop. For a list of keys, `ms` is the average per key. */
  record(now: number, ms: number): void {
    this.#meanMs += WEIGHT * (Math.min(ms, SAMPLE_MS_MAX) - this.#meanMs)
    if (ms >= STALL_MS) this.#threadsUntil = now + this.#stalledMs
    else if (this.#meanMs > FAST_MS) this.#threadsUntil = now + THREADS_MS
  }
}
