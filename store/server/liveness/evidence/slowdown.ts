/**
 * Measures how overloaded this process is, by how late its ticks are. When its event loop is busy, responses are late
 * although nothing was lost, so timeouts are multiplied by the slowdown.
 *
 * Pure.
 */

/** The slowdown is capped, so that a real loss is eventually detected however late the ticks are. */
const SLOWDOWN_MAX = 8
/** Each punctual tick multiplies the slowdown by this. */
const DECAY = 0.8

/** How overloaded this process currently is. */
export interface Slowdown {
  /** From 1, when ticks are on time, to 8. */
  readonly factor: number
  /** True while ticks keep running late. @default false */
  readonly isSaturated?: boolean
}

/** For a replica that runs without regular ticks. */
export const NO_SLOWDOWN: Slowdown = Object.freeze({ factor: 1 })

export class SlowdownMeter implements Slowdown {
  readonly #tickMs: number
  #lastMs: number
  factor = 1
  isSaturated = false
  /** When the process was last saturated. */
  saturatedAt = -Infinity

  /** @param tickMs the intended interval between calls to `tick` */
  constructor(now: number, tickMs: number) {
    this.#lastMs = now
    this.#tickMs = tickMs
  }

  /** @param ticks the number of intervals that should have passed since the last call */
  tick(now: number, ticks = 1, isSaturated = false): void {
    const late = (now - this.#lastMs) / this.#tickMs - (ticks - 1)
    this.#lastMs = now
    this.isSaturated = isSaturated
    if (isSaturated) this.saturatedAt = now
    this.factor = Math.min(Math.max(1, late, this.factor * DECAY ** ticks), SLOWDOWN_MAX)
  }
}
