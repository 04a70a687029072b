/**
 * Limits the rate at which a node sends snapshots, and lowers the limit while client latency is high.
 *
 * Chunks pass through a token bucket with one token per byte, which a single chunk may overdraw. Deltas and catch-up
 * entries are counted but never wait, because a receiver that falls behind on them would never catch up. They overdraw
 * the bucket by at most one second's worth, so chunks still make progress.
 *
 * The limit follows the mean latency of client writes. Unlike a high percentile, the mean can be estimated from the few
 * writes that a saturated node completes in a second. The normal latency is learned while no transfer runs. When
 * latency exceeds `LATENCY_FACTOR` times the normal value, the limit drops to half of the *achieved* rate: the CPU or
 * the disk often caps a transfer far below its limit, and halving an unused limit would change nothing. Otherwise the
 * limit grows.
 *
 * Pure.
 */

const LATENCY_FACTOR = 2
/** The lower bound for the normal latency, so that jitter on a fast node does not slow a transfer. */
const LATENCY_FLOOR_MS = 5
const WINDOW_MS = 1000
/** A window with fewer writes gives no latency estimate. */
const SAMPLES_MIN = 4
/** The lowest limit, as a share of the maximum. */
const SHARE_MIN = 1 / 32
/** The factor by which the limit grows per window: while clients write, and while they do not. */
const GROWTH = Object.freeze({ observed: 1.25, unobserved: 2 })
/**
 * The normal latency falls immediately but rises by at most this factor per window, so that a bulk load or a view
 * change does not become the norm.
 */
const NORMAL_GROWTH = 1.1

export interface TransferRateStatus {
  /** Bytes sent in the last full second, and the current limit per second. */
  readonly bytesPerSecond: number
  readonly bytesPerSecondMax: number
  /** Bytes sent since the process started. */
  readonly bytesSent: number
}

export class TransferRate {
  #maximum: number
  #limit: number
  /** Invariant: `-#maximum <= #tokens <= #maximum`. */
  #tokens: number
  #filledAt = -Infinity
  #window = { start: -Infinity, bytes: 0, writes: 0, latencyMs: 0 }
  #lastBytes = 0
  #sent = 0
  /** Infinite until it has been measured. */
  #normalMs = Infinity

  constructor(bytesPerSecondMax: number) {
    this.#maximum = this.#limit = this.#tokens = bytesPerSecondMax
  }

  /** Changes the maximum. The limit starts again from there. */
  setMaximum(bytesPerSecondMax: number): void {
    if (bytesPerSecondMax !== this.#maximum) this.#maximum = this.#limit = bytesPerSecondMax
  }

  /** True if the next chunk may be sent. */
  ready(now: number): boolean {
    return this.availableBytes(now) > 0
  }

  /** Bytes that may be sent now. */
  availableBytes(now: number): number {
    this.#fill(now)
    return Math.max(0, this.#tokens)
  }

  /** Milliseconds until the next chunk may be sent, if nothing else is sent meanwhile. */
  readyInMs(now: number): number {
    return this.ready(now) ? 0 : Math.floor((-this.#tokens * 1000) / this.#limit) + 1
  }

  /** Counts bytes that were sent. */
  spend(now: number, bytes: number): void {
    this.#adjust(now)
    this.#fill(now)
    this.#tokens = Math.max(this.#tokens - bytes, -this.#limit)
    this.#window.bytes += bytes
    this.#sent += bytes
  }

  /** Records the latency of a client's write. */
  answered(now: number, tookMs: number): void {
    this.#adjust(now)
    this.#window.writes++
    this.#window.latencyMs += tookMs
  }

  status(now: number): TransferRateStatus {
    this.#adjust(now)
    return { bytesPerSecond: this.#lastBytes, bytesPerSecondMax: Math.round(this.#limit), bytesSent: this.#sent }
  }

  #fill(now: number): void {
    const elapsed = now - this.#filledAt
    this.#filledAt = now
    this.#tokens = Math.min(
      this.#limit,
      Math.max(this.#tokens, -this.#limit) + (this.#limit * Math.min(elapsed, WINDOW_MS)) / 1000
    )
  }

  /** Ends the current window if it is over, and adjusts the limit. */
  #adjust(now: number): void {
    const { start, bytes, writes, latencyMs } = this.#window
    if (now - start < WINDOW_MS) return
    const isDisturbed = bytes + this.#lastBytes > 0
    this.#lastBytes = now - start < 2 * WINDOW_MS ? bytes : 0
    this.#window = { start: now, bytes: 0, writes: 0, latencyMs: 0 }
    const meanMs = writes < SAMPLES_MIN ? undefined : latencyMs / writes
    if (!isDisturbed && meanMs !== undefined)
      this.#normalMs = Math.max(LATENCY_FLOOR_MS, Math.min(meanMs, NORMAL_GROWTH * this.#normalMs))
    if (isDisturbed && meanMs !== undefined && meanMs > LATENCY_FACTOR * this.#normalMs) {
      this.#limit = Math.max(SHARE_MIN * this.#maximum, Math.min(this.#limit, bytes) / 2)
    } else this.#limit = Math.min(this.#maximum, this.#limit * GROWTH[meanMs === undefined ? 'unobserved' : 'observed'])
  }
}
