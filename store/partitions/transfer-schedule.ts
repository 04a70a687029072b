/**
 * Decides which copies a store sends, and how fast: few at a time, the most urgent first, and no faster than its clients can bear.
 *
 * *Places.* At most `transfersMax` snapshots are sent at a time. A free place goes to the partition with the fewest live replicas, so that lost
 * redundancy is restored before anything is balanced.
 *
 * *Rate.* Chunks of snapshots are limited by a token bucket, with one token per byte; a single chunk may overdraw it. Deltas and the tail of
 * committed entries are counted but never wait, since a receiver that falls behind the tail would never be complete. They may overdraw the bucket
 * by a second at most, so that chunks always make progress. The fill rate follows the writes of clients at this store: additive increase,
 * multiplicative decrease (Chiu and Jain, "Analysis of the increase and decrease algorithms for congestion avoidance", Computer Networks 1989).
 * While nothing is copied, the normal latency of writes is measured. While something is, each second whose 99th percentile is more than
 * `LATENCY_FACTOR` times the normal one halves the rate, and every other second raises it.
 *
 * Pure: no clock, no I/O.
 */

/** The rate is lowered if the 99th percentile of write latency is more than this many times the normal one. */
const LATENCY_FACTOR = 2
/** Milliseconds. A normal latency below this counts as this much: the precision of a timer. */
const LATENCY_FLOOR_MS = 10
const WINDOW_MS = 1000
/** Minimum number of writes in a window from which a 99th percentile is calculated. */
const SAMPLES_MIN = 20
const SAMPLES_MAX = 4096
/** The lowest rate, as a part of the maximum: a transfer always makes progress. */
const RATE_PART_MIN = 1 / 64
/** Each second without a reason to slow down raises the rate by this part of the maximum. */
const RATE_PART_STEP = 1 / 16
/** Weight of the latest undisturbed window in the moving average of the normal latency. */
const LEARNING = 0.2

export interface TransferScheduleOptions {
  /** Maximum number of snapshots that this store sends at a time. */
  readonly transfersMax: number
  /** Maximum bytes of snapshots that this store sends per second. */
  readonly transferBytesPerSecondMax: number
}

export interface TransferStatus {
  /** Number of snapshots that are being sent from here, and of those that wait for a place. */
  readonly running: number
  readonly waiting: number
  /** Bytes sent within the last whole second, and the present limit per second. */
  readonly bytesPerSecond: number
  readonly bytesPerSecondMax: number
  /** Bytes sent since the process started. */
  readonly bytesSent: number
}

export class TransferSchedule {
  readonly #options: TransferScheduleOptions
  readonly #running = new Set<object>()
  /** For each number of live replicas, the holders that wait for a place and their partitions, in the order in which they asked. */
  readonly #queues: Map<object, number>[] = []
  #rate: number
  /** Invariant: between the bytes of one second, and minus as many. */
  #tokens: number
  #filledAt = -Infinity
  #windowStart = -Infinity
  #samples: number[] = []
  #bytes = 0
  #lastBytes = 0
  #sent = 0
  /** The normal 99th percentile of write latency; undefined until one has been measured. */
  #undisturbedMs: number | undefined

  constructor (options: TransferScheduleOptions) {
    this.#options = options
    this.#rate = this.#tokens = options.transferBytesPerSecondMax
  }

  /** Number of holders that wait for a place. */
  get waiting (): number { return this.#queues.reduce((sum, { size }) => sum + size, 0) }

  /** Asks for a place. A holder that gets none is remembered. It can ask again at any time, and must when `next` names its partition. */
  acquire (holder: object, partition: number, liveReplicas: number): boolean {
    if (this.#running.has(holder)) return true
    const queues = this.#queues
    while (queues.length <= liveReplicas) queues.push(new Map())
    let ahead = 0
    queues.forEach((queue, replicas) => {
      if (replicas !== liveReplicas) queue.delete(holder)
      if (replicas < liveReplicas) ahead += queue.size
    })
    if (this.#running.size + ahead >= this.#options.transfersMax) {
      queues[liveReplicas]!.set(holder, partition)
      return false
    }
    queues[liveReplicas]!.delete(holder)
    this.#running.add(holder)
    return true
  }

  /** Gives back a place, or withdraws the request for one. Returns false if the holder had neither. */
  release (holder: object): boolean {
    return this.#running.delete(holder) || this.#queues.some(queue => queue.delete(holder))
  }

  /** The partition that a free place should go to; undefined if no place is free or nobody waits. */
  next (): number | undefined {
    if (this.#running.size >= this.#options.transfersMax) return undefined
    return this.#queues.find(({ size }) => size > 0)?.values().next().value
  }

  /** True if the next chunk may be sent. */
  ready (now: number): boolean {
    this.#fill(now)
    return this.#tokens > 0
  }

  /** Milliseconds until the next chunk may be sent, if nothing else is sent meanwhile. */
  readyInMs (now: number): number {
    return this.ready(now) ? 0 : Math.floor(-this.#tokens * 1000 / this.#rate) + 1
  }

  /** Counts bytes that were sent. */
  spend (now: number, bytes: number): void {
    this.#turn(now)
    this.#fill(now)
    this.#tokens = Math.max(this.#tokens - bytes, -this.#rate)
    this.#bytes += bytes
    this.#sent += bytes
  }

  /** Records the latency of a client's write. */
  answered (now: number, tookMs: number): void {
    this.#turn(now)
    if (this.#samples.length < SAMPLES_MAX) this.#samples.push(tookMs)
  }

  status (now: number): TransferStatus {
    this.#turn(now)
    return {
      running: this.#running.size,
      waiting: this.waiting,
      bytesPerSecond: this.#lastBytes,
      bytesPerSecondMax: Math.round(this.#rate),
      bytesSent: this.#sent
    }
  }

  #fill (now: number): void {
    const elapsed = now - this.#filledAt
    this.#filledAt = now
    this.#tokens = Math.min(this.#rate, Math.max(this.#tokens, -this.#rate) + this.#rate * Math.min(elapsed, WINDOW_MS) / 1000)
  }

  /** Ends the present window if it is over, and adjusts the rate. */
  #turn (now: number): void {
    if (now - this.#windowStart < WINDOW_MS) return
    const samples = this.#samples
    const [bytes, disturbed] = [this.#bytes, this.#bytes + this.#lastBytes > 0]
    this.#lastBytes = now - this.#windowStart < 2 * WINDOW_MS ? bytes : 0
    this.#windowStart = now
    this.#samples = []
    this.#bytes = 0
    const { transferBytesPerSecondMax: greatest } = this.#options
    const latencyMs = samples.length < SAMPLES_MIN ? undefined : samples.sort((a, b) => a - b)[Math.ceil(samples.length * 0.99) - 1]!
    if (!disturbed) {
      if (latencyMs === undefined) return
      this.#undisturbedMs = this.#undisturbedMs === undefined ? latencyMs : (1 - LEARNING) * this.#undisturbedMs + LEARNING * latencyMs
    } else if (latencyMs !== undefined && this.#undisturbedMs !== undefined &&
      latencyMs > LATENCY_FACTOR * Math.max(this.#undisturbedMs, LATENCY_FLOOR_MS)) {
      this.#rate = Math.max(greatest * RATE_PART_MIN, this.#rate / 2)
    } else this.#rate = Math.min(greatest, this.#rate + greatest * RATE_PART_STEP)
  }
}
