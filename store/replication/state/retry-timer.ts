/**
 * Computes how long to wait for a response before retrying a request.
 *
 * The delay is twice the observed response time, and doubles after each timeout. This is a simple form of TCP's
 * retransmission timer (Jacobson, "Congestion Avoidance and Control", SIGCOMM 1988; Karn and Partridge, SIGCOMM 1987).
 * A fixed delay shorter than a busy machine's response time would repeat every request and make the machine busier
 * still. Where only the response to the latest request counts, none would ever arrive in time.
 *
 * When this process's own event loop is busy, responses are late although nothing was lost. So every delay is
 * multiplied by the process's current slowdown, which is measured by how late its ticks are.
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

/** Measures the slowdown of this process from the lateness of its ticks. */
export class SlowdownMeter implements Slowdown {
  readonly #tickMs: number
  #lastMs: number
  #factor = 1
  isSaturated = false

  /** @param tickMs the intended interval between calls to `tick` */
  constructor(now: number, tickMs: number) {
    this.#lastMs = now
    this.#tickMs = tickMs
  }

  get factor(): number {
    return this.#factor
  }

  /** @param ticks the number of intervals that should have passed since the last call */
  tick(now: number, ticks = 1): void {
    const late = (now - this.#lastMs) / this.#tickMs - (ticks - 1)
    this.#lastMs = now
    this.#factor = Math.min(Math.max(1, late, this.#factor * DECAY ** ticks), SLOWDOWN_MAX)
  }
}

export class RetryTimer {
  readonly #delayMsMin: number
  readonly #delayMsMax: number
  readonly #slowdown: Slowdown
  /** Invariant: delayMsMin <= delayMs <= delayMsMax. */
  #delayMs: number
  /** True if the next response may belong to an earlier request, so that its latency is unknown. */
  #ambiguous = false

  /**
   * @param factorMax the longest delay as a multiple of the shortest. It bounds how long a loss goes undetected after a
   * slow period.
   */
  constructor(delayMsMin: number, factorMax: number, slowdown: Slowdown = NO_SLOWDOWN) {
    this.#slowdown = slowdown
    this.#delayMsMin = delayMsMin
    this.#delayMsMax = factorMax * delayMsMin
    this.#delayMs = delayMsMin
  }

  /** Milliseconds without a response after which to retry. */
  get delayMs(): number {
    return this.#delayMs * this.#slowdown.factor
  }

  /** Records a response that arrived `tookMs` after the latest request. */
  answered(tookMs: number): void {
    if (!this.#ambiguous)
      this.#delayMs = Math.min(Math.max(this.#delayMsMin, this.#delayMs / 2, 2 * tookMs), this.#delayMsMax)
    this.#ambiguous = false
  }

  /** Resets the delay, for a request that is unrelated to earlier requests. */
  reset(): void {
    this.#delayMs = this.#delayMsMin
    this.#ambiguous = false
  }

  /** Records a timeout, before the request is retried. */
  missed(): void {
    this.#delayMs = Math.min(2 * this.#delayMs, this.#delayMsMax)
    this.#ambiguous = true
  }
}
