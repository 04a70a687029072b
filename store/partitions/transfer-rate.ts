/**
 * Limits how fast a node moves data, and lowers the limits while client latency is high.
 *
 * There are two limits. The *byte limit* protects the network and the disks, and applies to everything that the node
 * sends. The *work limit* protects the event loop, whose cost is mostly per record and per replica. It applies to the
 * full transfers that the node sends or receives, to comparing replicas, and to deleting old ones. Repairs count
 * towards it, but do not wait for it. Deltas and catch-up entries wait for neither limit, because a receiver that falls
 * behind on them would never catch up.
 *
 * Both limits follow the mean latency of client writes. Unlike a high percentile, the mean can be estimated from the
 * few writes that a saturated node completes in a second. The normal latency is learned while no data moves. When
 * latency exceeds `LATENCY_FACTOR` times the normal value, a limit drops to half of the *achieved* rate: the CPU or the
 * disk often caps a transfer far below its limit, and halving an unused limit would change nothing. Otherwise the
 * limits grow.
 *
 * On a machine that its clients nearly fill, any transfer exceeds that latency. So up to its *progress rate*, a limit
 * gives way only to *overload*, which is a higher latency. A minimum at that rate would starve the clients of a slow
 * machine.
 *
 * Where clients only read, the limits follow the latency of reads instead. A read spends most of its time waiting for
 * the event loop before the node sees it, so the mean delay of the node's ticks is added.
 *
 * Pure.
 */
import type { Workload } from '../replication/state/replica-state.ts'
import { TokenBucket } from './token-bucket.ts'

const LATENCY_FACTOR = 1.5
const OVERLOAD_FACTOR = 2.2
/** The lower bounds for the normal latency, so that jitter on a fast node does not slow a transfer. */
const LATENCY_FLOOR_MS = Object.freeze({ write: 7, read: 2 })
const WINDOW_MS = 1000
/** A window with fewer requests gives no latency estimate, unless they took as long in total as this many slow ones. */
const SAMPLES_MIN = 4
/** The lowest byte limit and its progress rate, as shares of the maximum. */
const BYTE_SHARES = Object.freeze({ min: 1 / 28, progress: 1 / 19 })
/** The factor by which the limits grow per window: while there are clients, and while there are none. */
const GROWTH = Object.freeze({ observed: 1.25, unobserved: 2 })
/**
 * The normal latency falls immediately but rises by at most this factor per window, so that a bulk load or a view
 * change does not become the norm.
 */
const NORMAL_GROWTH = 1.1

/** The CPU time that a move takes on one node, in milliseconds. Only the proportions need to hold on other machines. */
const WORK_MS = Object.freeze({ byte: 0.008 / 1024, record: 0.01, replica: 4 })
/** Comparing data takes this share of the time that moving it takes. */
const COMPARISON_SHARE = 0.4
/**
 * The work limit, in milliseconds per second. The maximum is out of reach. Bursts are short because they delay every
 * request. A receiver's debt is what all its senders have sent ahead, so it may be long.
 */
const WORK_LIMIT = Object.freeze({ rateMin: 100, rateMax: 100_000, burstMs: 5, debtMs: 10_000 })
const WORK_PROGRESS_RATE = 160

export interface TransferRateStatus {
  /** Bytes sent in the last full second, and the current limit per second. */
  readonly bytesPerSecond: number
  readonly bytesPerSecondMax: number
  /** Bytes sent since the process started. */
  readonly bytesSent: number
}

export const workOf = ({ bytes, records, replicas }: Workload): number =>
  bytes * WORK_MS.byte + records * WORK_MS.record + replicas * WORK_MS.replica

const byteLimit = (rateMax: number): TokenBucket =>
  new TokenBucket({ rateMin: BYTE_SHARES.min * rateMax, rateMax, burstMs: 1000, debtMs: Infinity })

type Strain = 'none' | 'slow' | 'overloaded'

/** The latency of one kind of request: in the current window, and while no data moves. */
class Latency {
  readonly #floorMs: number
  /** Infinite until it has been measured. */
  #normalMs = Infinity
  #count = 0
  #totalMs = 0

  constructor(floorMs: number) {
    this.#floorMs = floorMs
  }

  get isUnknown(): boolean {
    return this.#normalMs === Infinity
  }

  add(ms: number): void {
    this.#count++
    this.#totalMs += ms
  }

  /** Ends the window, and returns its mean latency if that can be estimated. */
  takeMean(): number | undefined {
    const [count, totalMs] = [this.#count, this.#totalMs]
    this.#count = this.#totalMs = 0
    return count >= SAMPLES_MIN || totalMs > SAMPLES_MIN * LATENCY_FACTOR * this.#normalMs ? totalMs / count : undefined
  }

  learn(meanMs: number): void {
    this.#normalMs = Math.max(this.#floorMs, Math.min(meanMs, NORMAL_GROWTH * this.#normalMs))
  }

  /** While the normal latency is unknown, anything well above the floor may be overload. */
  strainAt(meanMs: number): Strain {
    if (this.isUnknown) return meanMs > LATENCY_FACTOR * this.#floorMs ? 'overloaded' : 'none'
    if (meanMs > OVERLOAD_FACTOR * this.#normalMs) return 'overloaded'
    return meanMs > LATENCY_FACTOR * this.#normalMs ? 'slow' : 'none'
  }
}

export class TransferRate {
  #bytes: TokenBucket
  readonly #work = new TokenBucket(WORK_LIMIT)
  readonly #writes = new Latency(LATENCY_FLOOR_MS.write)
  readonly #reads = new Latency(LATENCY_FLOOR_MS.read)
  #window = { start: -Infinity, bytes: 0, workMs: 0, ticks: 0, lateMs: 0 }
  #last = { bytes: 0, workMs: 0 }
  #sent = 0

  constructor(bytesPerSecondMax: number) {
    this.#bytes = byteLimit(bytesPerSecondMax)
  }

  get bytes(): Pick<TokenBucket, 'available' | 'availableInMs' | 'unpaid'> {
    return this.#bytes
  }

  get work(): Pick<TokenBucket, 'available' | 'availableInMs'> {
    return this.#work
  }

  /** Changes the maximum of the byte limit, which starts again from there. */
  setMaximum(bytesPerSecondMax: number): void {
    if (bytesPerSecondMax !== this.#bytes.options.rateMax) this.#bytes = byteLimit(bytesPerSecondMax)
  }

  /** Counts a delta or catch-up entries. However many were sent, chunks keep half of the rate (rule S25). */
  sent(now: number, bytes: number): void {
    this.#count(now, bytes)
    this.#bytes.spend(now, bytes)
  }

  /** Counts a chunk. No other is sent until the rate has paid for it. */
  sentChunk(now: number, bytes: number): void {
    this.#count(now, bytes)
    this.#bytes.charge(now, bytes)
  }

  #count(now: number, bytes: number): void {
    this.adjust(now)
    this.#window.bytes += bytes
    this.#sent += bytes
  }

  /** Counts data that was read for a full transfer, written from one, or deleted. */
  worked(now: number, workload: Workload): void {
    this.#spendWork(now, workOf(workload))
  }

  /** Counts data that was read for a comparison. */
  compared(now: number, bytes: number, records: number): void {
    this.#spendWork(now, COMPARISON_SHARE * workOf({ bytes, records, replicas: 0 }))
  }

  #spendWork(now: number, workMs: number): void {
    this.adjust(now)
    this.#work.charge(now, workMs)
    this.#window.workMs += workMs
  }

  /** Records the latency of a client's write. */
  answered(now: number, tookMs: number): void {
    this.adjust(now)
    this.#writes.add(tookMs)
  }

  /** Records the latency of a client's read, from when this node saw it. */
  answeredRead(now: number, tookMs: number): void {
    this.adjust(now)
    this.#reads.add(tookMs)
  }

  /** Records how late a tick of the node was. */
  ticked(now: number, lateMs: number): void {
    this.adjust(now)
    this.#window.ticks++
    this.#window.lateMs += lateMs
  }

  status(now: number): TransferRateStatus {
    this.adjust(now)
    return { bytesPerSecond: this.#last.bytes, bytesPerSecondMax: Math.round(this.#bytes.rate), bytesSent: this.#sent }
  }

  /** Ends the current window if it is over, and adjusts the limits. */
  adjust(now: number): void {
    const { start, bytes, workMs, ticks, lateMs } = this.#window
    if (now - start < WINDOW_MS) return
    const isSending = bytes + this.#last.bytes > 0
    const isWorking = workMs + this.#last.workMs > 0
    this.#last = now - start < 2 * WINDOW_MS ? { bytes, workMs } : { bytes: 0, workMs: 0 }
    this.#window = { start: now, bytes: 0, workMs: 0, ticks: 0, lateMs: 0 }
    const [writeMs, readMs] = [this.#writes.takeMean(), this.#reads.takeMean()]
    const meanMs = writeMs ?? (readMs === undefined ? undefined : readMs + lateMs / Math.max(1, ticks))
    if (meanMs === undefined) {
      for (const limit of [this.#bytes, this.#work]) limit.setRate(limit.rate * GROWTH.unobserved)
      return
    }
    const latency = writeMs === undefined ? this.#reads : this.#writes
    // A joiner has never served clients at rest. It lowers the work limit to find out what latency it can reach.
    if (!(isSending || isWorking) || (latency.isUnknown && this.#work.isAtMinimum)) latency.learn(meanMs)
    const strain = latency.strainAt(meanMs)
    const progressRate = BYTE_SHARES.progress * this.#bytes.options.rateMax
    follow(this.#bytes, progressRate, bytes, isSending && !latency.isUnknown ? strain : 'none')
    follow(this.#work, WORK_PROGRESS_RATE, workMs, isWorking ? strain : 'none')
  }
}

function follow(limit: TokenBucket, progressRate: number, achieved: number, strain: Strain): void {
  const raised = limit.rate * GROWTH.observed
  const lowered = Math.min(limit.rate, achieved) / 2
  const tolerated = Math.min(raised, progressRate)
  limit.setRate({ none: raised, slow: Math.max(lowered, tolerated), overloaded: lowered }[strain])
}
