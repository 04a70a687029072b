/**
 * Computes how long to wait for a response before retrying a request.
 *
 * The delay is twice the observed response time, and doubles after each timeout. This is a simple form of TCP's
 * retransmission timer (Jacobson, "Congestion Avoidance and Control", SIGCOMM 1988; Karn and Partridge, SIGCOMM 1987).
 * A fixed delay shorter than a busy machine's response time would repeat every request and make the machine busier
 * still. Where only the response to the latest request counts, none would ever arrive in time.
 *
 * Pure.
 */
import { NO_SLOWDOWN, type Slowdown } from '../liveness/evidence/slowdown.ts'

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
      this.#delayMs = Math.min(Math.max(this.#delayMsMin, Math.ceil(this.#delayMs / 2), 2 * tookMs), this.#delayMsMax)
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
