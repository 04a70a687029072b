/**
 * Decides how much weight of batches may be in flight beyond a fixed limit.
 *
 * A fixed limit protects a slow cluster or link, but leaves a distant one idle. So more is allowed if a deadline needs
 * it, and only as far as it does not make responses much slower, because then it would merely wait in a queue. TCP Vegas
 * (Brakmo and Peterson, 1995) sizes its window in the same way.
 *
 * Pure.
 */

/** Longer than a commit takes at any distance, but short enough that a busy node's requests are rarely retried. */
const ROUND_MS = 2000
/** The tolerated latency, as a multiple of the lowest. It is also the most that the weight can grow in one round. */
const GAIN = 3

export class BatchPace {
  readonly #initialWeight: number
  #fastestMs = Infinity
  #latest: { readonly weight: number; readonly ms: number } | undefined
  /** The weight that the latest response shows to be harmless. */
  #provenWeight: number

  /** @param initialWeight what is allowed before the first response */
  constructor(initialWeight: number) {
    this.#provenWeight = this.#initialWeight = initialWeight
  }

  /** The weight in flight that clears a backlog in time, in rounds of `ROUND_MS`. */
  static needed(backlog: number, remainingMs: number): number {
    return backlog / Math.max(1, Math.floor(remainingMs / ROUND_MS))
  }

  /** How long a request may take with this weight in flight, with the fastest response as a reserve. 0 if unknown. */
  marginMs(weight: number): number {
    if (this.#latest === undefined) return 0
    const expectedMs = this.#latest.ms * Math.min(1, weight / this.#latest.weight)
    return this.#fastestMs + Math.max(this.#fastestMs, expectedMs)
  }

  get provenWeight(): number {
    return this.#provenWeight
  }

  /** @param weight what was in flight once the request had been sent */
  succeeded(weight: number, tookMs: number): void {
    const ms = Math.max(1, tookMs)
    this.#latest = { weight, ms }
    this.#fastestMs = Math.min(this.#fastestMs, ms)
    this.#provenWeight = (weight * Math.min(GAIN * this.#fastestMs, ROUND_MS)) / ms
  }

  timedOut(): void {
    this.#provenWeight = 0
  }

  /** Call it when there is no backlog, because the next one may meet other conditions. */
  reset(): void {
    this.#latest = undefined
    this.#fastestMs = Infinity
    this.#provenWeight = this.#initialWeight
  }
}
