/**
 * A token bucket whose rate moves between two bounds. Spending may overdraw it, and nothing is available until the debt
 * is paid.
 *
 * Pure.
 */

export interface TokenBucketOptions {
  /** The bounds of the rate, in tokens per second. The rate starts at the maximum. */
  readonly rateMin: number
  readonly rateMax: number
  /** The bucket holds what the rate adds in this time. */
  readonly burstMs: number
  /** The debt never takes longer than this to pay. */
  readonly debtMs: number
}

export class TokenBucket {
  readonly options: TokenBucketOptions
  #rate: number
  #tokens = 0
  #filledAt = -Infinity

  constructor(options: TokenBucketOptions) {
    this.options = options
    this.#rate = options.rateMax
  }

  /** Tokens per second. */
  get rate(): number {
    return this.#rate
  }

  get isAtMinimum(): boolean {
    return this.#rate === this.options.rateMin
  }

  /** Sets the rate as close to `rate` as the bounds allow. */
  setRate(rate: number): void {
    this.#rate = Math.max(this.options.rateMin, Math.min(this.options.rateMax, rate))
  }

  available(now: number): number {
    this.spend(now, 0)
    return Math.max(0, this.#tokens)
  }

  /** Milliseconds until tokens are available, if none are spent meanwhile. */
  availableInMs(now: number): number {
    return this.available(now) > 0 ? 0 : Math.floor((-this.#tokens * 1000) / this.#rate) + 1
  }

  spend(now: number, tokens: number): void {
    const { burstMs, debtMs } = this.options
    const perMs = this.#rate / 1000
    const least = -debtMs * perMs
    const filled = Math.min(burstMs * perMs, Math.max(this.#tokens, least) + (now - this.#filledAt) * perMs)
    this.#filledAt = now
    this.#tokens = Math.max(least, filled - tokens)
  }
}
