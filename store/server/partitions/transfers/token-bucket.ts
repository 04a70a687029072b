/**
 * A token bucket whose rate moves between two bounds. A charge may overdraw it, and nothing is available until the debt
 * is paid. Traffic that cannot wait runs up a separate *overdraft*, which takes at most half of the rate from charges.
 *
 * Pure.
 */

export interface TokenBucketOptions {
  /** The bounds of the rate, in tokens per second. The rate starts at the maximum. */
  readonly rateMin: number
  readonly rateMax: number
  /** The bucket holds what the rate adds in this time. */
  readonly burstMs: number
  /** Debt that the whole rate would not pay in this time is forgiven. */
  readonly debtMs: number
}

export class TokenBucket {
  readonly options: TokenBucketOptions
  #rate: number
  /** Negative while a `charge` is unpaid. */
  #tokens = 0
  /** The debt from `spend`. It is at most the burst. */
  #overdraft = 0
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
    this.#refill(now)
    return Math.max(0, this.#tokens)
  }

  /** The charged tokens that the rate has yet to pay for. */
  unpaid(now: number): number {
    this.#refill(now)
    return Math.max(0, -this.#tokens)
  }

  /** Milliseconds until tokens are available, if none are spent meanwhile. */
  availableInMs(now: number): number {
    if (this.available(now) > 0) return 0
    const debt = -this.#tokens
    return Math.floor(((debt + Math.min(debt, this.#overdraft)) * 1000) / this.#rate) + 1
  }

  /** Counts something that did not wait for tokens. However much that is, half of the rate is left for charges. */
  spend(now: number, tokens: number): void {
    this.#refill(now)
    this.#overdraft += tokens
  }

  /** Takes tokens, even if that overdraws the bucket. */
  charge(now: number, tokens: number): void {
    this.#refill(now)
    this.#tokens -= tokens
  }

  #refill(now: number): void {
    const perMs = this.#rate / 1000
    const burst = this.options.burstMs * perMs
    const added = (now - this.#filledAt) * perMs
    const tokens = Math.max(this.#tokens, -this.options.debtMs * perMs) + added
    const overdraft = Math.min(this.#overdraft, burst)
    // What a full bucket cannot hold pays for the overdraft too.
    const repaid = Math.min(overdraft, Math.max(added / 2, tokens - burst))
    this.#filledAt = now
    this.#overdraft = overdraft - repaid
    this.#tokens = Math.min(burst, tokens - repaid)
  }
}
