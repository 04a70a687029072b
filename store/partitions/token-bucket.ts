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
  /** The debt from `spend` never takes longer than this to pay. */
  readonly debtMs: number
}

export class TokenBucket {
  readonly options: TokenBucketOptions
  #rate: number
  /** Negative while a `charge` is unpaid. */
  #tokens = 0
  /** The debt from `spend`, which is paid first. Invariant: tokens <= 0 while it is positive. */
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
    return this.available(now) > 0 ? 0 : Math.floor(((this.#overdraft - this.#tokens) * 1000) / this.#rate) + 1
  }

  /** Takes tokens for something that did not wait for them. Debt beyond `debtMs` is forgiven. */
  spend(now: number, tokens: number): void {
    const covered = Math.min(tokens, this.available(now))
    this.#tokens -= covered
    this.#overdraft = Math.min(this.#overdraft + tokens - covered, this.#overdraftMax)
  }

  /** Takes tokens that are paid in full, however long that takes. */
  charge(now: number, tokens: number): void {
    this.#refill(now)
    this.#tokens -= tokens
  }

  get #overdraftMax(): number {
    return (this.options.debtMs * this.#rate) / 1000
  }

  #refill(now: number): void {
    const perMs = this.#rate / 1000
    const overdraft = Math.min(this.#overdraft, this.#overdraftMax)
    const added = (now - this.#filledAt) * perMs
    this.#filledAt = now
    this.#overdraft = Math.max(0, overdraft - added)
    this.#tokens = Math.min(this.options.burstMs * perMs, this.#tokens + Math.max(0, added - overdraft))
  }
}
