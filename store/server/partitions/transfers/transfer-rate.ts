/**
 * Limits how fast a node moves data. Restoring redundancy comes first, then clients, and then planned moves.
 *
 * The *byte limit* is the operator's, and applies to all chunks that the node sends. The *work limit* protects clients.
 * It applies to the full transfers that the node sends or receives, to comparing replicas, and to deleting old ones.
 * Repairs count towards it, but do not wait for it. Deltas and catch-up entries wait for neither limit, because a
 * receiver that falls behind on them would never catch up.
 *
 * The work limit has two budgets, which shrink while the node has clients and they queue. The budget for *CPU time*
 * gives way to any queue in the event loop. The budget for *data* has a far lower minimum, so it gives way only to what
 * a move adds to the normal delay of the event loop or the disk. All delays are measured within the node, so the
 * distance to a peer has no effect.
 *
 * Pure.
 */
import type { Workload } from '../../replication/state/replica-state.ts'
import { TokenBucket } from './token-bucket.ts'
import type { TransferRateStatus } from '../../../protocol/cluster/status-parts.ts'

const WINDOW_MS = 1000
/** The mean wait in a queue that clients are expected to tolerate. */
const QUEUE_MS_MAX = 5
/** Delays vary widely even on an idle node, so a move is blamed only for what exceeds this many normal delays. */
const DELAY_SPREAD = 3
/** A normal delay weighs as much as this many new samples. */
const NORMAL_SAMPLES = 8
/** The factor by which a budget grows per window: while there are clients, and while there are none. */
const GROWTH = Object.freeze({ shared: 1.25, alone: 2 })

/** The CPU time that a move takes on one node, in milliseconds. Only the proportions need to hold on other machines. */
const WORK_MS = Object.freeze({ byte: 0.008 / 1024, record: 0.01, replica: 4 })
/** Comparing data takes this share of the time that moving it takes. */
const COMPARISON_SHARE = 0.4
/**
 * A budget, in milliseconds of work per second. The maximum is out of reach. Bursts are short because they delay every
 * request. A receiver's debt is what all its senders have sent ahead, so it may be long.
 */
const BUDGET = Object.freeze({ rateMax: 100_000, burstMs: 5, debtMs: 10_000 })
/** What a move gets however busy the node is (rule S25). Its data gets the lower of the last two. */
const BUDGET_MIN = Object.freeze({ cpuMs: 100, bytes: 2 ** 20, shareOfByteLimit: 1 / 16 })

export const workOf = ({ bytes, records, replicas }: Workload): number =>
  bytes * WORK_MS.byte + records * WORK_MS.record + replicas * WORK_MS.replica

const byteLimit = (rate: number): TokenBucket =>
  new TokenBucket({ rateMin: rate, rateMax: rate, burstMs: 1000, debtMs: Infinity })

/** The part of one resource that moves may use. */
class Budget extends TokenBucket {
  #used = 0
  #usedBefore = 0

  /** True if moves use as little of the resource as they ever will. */
  get isQuiet(): boolean {
    return this.#used + this.#usedBefore === 0 || this.isAtMinimum
  }

  override charge(now: number, workMs: number): void {
    super.charge(now, workMs)
    this.#used += workMs
  }

  /** Halves the *achieved* rate, because a saturated resource caps a move far below its budget. */
  endWindow(hasClients: boolean, queueMs: number): void {
    const achieved = Math.max(this.#used, this.#usedBefore)
    if (hasClients && achieved > 0 && queueMs > QUEUE_MS_MAX) this.setRate(Math.min(this.rate, achieved) / 2)
    else this.setRate(this.rate * (hasClients ? GROWTH.shared : GROWTH.alone))
    this.#usedBefore = this.#used
    this.#used = 0
  }
}

const dataBudget = (byteRate: number): Budget =>
  new Budget({ ...BUDGET, rateMin: WORK_MS.byte * Math.min(BUDGET_MIN.bytes, BUDGET_MIN.shareOfByteLimit * byteRate) })

/** The delay of the event loop or the disk. */
class Delay {
  #normalMs: number | undefined
  #count = 0
  #totalMs = 0

  get meanMs(): number {
    return this.#totalMs / Math.max(1, this.#count)
  }

  add(ms: number): void {
    this.#normalMs ??= ms
    this.#count++
    this.#totalMs += ms
  }

  /**
   * Returns the delay that moves have added in this window.
   * @param isQuiet whether moves could not be slower. A delay that lasts even then is not their fault.
   */
  endWindow(isQuiet: boolean): number {
    const [meanMs, count, normalMs] = [this.meanMs, this.#count, this.#normalMs]
    if (normalMs === undefined) return 0
    this.#count = this.#totalMs = 0
    // The cap keeps one backlog from becoming the norm.
    const sampleMs = Math.min(meanMs, isQuiet ? DELAY_SPREAD * normalMs + QUEUE_MS_MAX : normalMs)
    this.#normalMs = (NORMAL_SAMPLES * normalMs + count * sampleMs) / (NORMAL_SAMPLES + count)
    return meanMs - DELAY_SPREAD * normalMs
  }
}

export class TransferRate {
  #bytes: TokenBucket
  #data: Budget
  readonly #cpu = new Budget({ ...BUDGET, rateMin: BUDGET_MIN.cpuMs })
  readonly #ticks = new Delay()
  readonly #commits = new Delay()
  #window = { start: -Infinity, bytes: 0, hasClients: false }
  #bytesPerSecond = 0
  #sent = 0

  constructor(bytesPerSecondMax: number) {
    this.#bytes = byteLimit(bytesPerSecondMax)
    this.#data = dataBudget(bytesPerSecondMax)
  }

  get bytes(): Pick<TokenBucket, 'available' | 'availableInMs' | 'unpaid' | 'rate'> {
    return this.#bytes
  }

  get work(): Pick<TokenBucket, 'available' | 'availableInMs'> {
    return {
      available: now => Math.min(this.#cpu.available(now), this.#data.available(now)),
      availableInMs: now => Math.max(this.#cpu.availableInMs(now), this.#data.availableInMs(now))
    }
  }

  /** Changes the byte limit. */
  setMaximum(bytesPerSecondMax: number): void {
    if (bytesPerSecondMax === this.#bytes.rate) return
    this.#bytes = byteLimit(bytesPerSecondMax)
    this.#data = dataBudget(bytesPerSecondMax)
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
    this.#adjust(now)
    this.#window.bytes += bytes
    this.#sent += bytes
  }

  /** Counts data that was read for a full transfer, written from one, or deleted. */
  worked(now: number, workload: Workload): void {
    this.#cpu.charge(now, workOf(workload))
    this.usedDisk(now, workload.bytes)
  }

  /** Counts the CPU time of any comparison. */
  compared(now: number, bytes: number, records: number): void {
    this.#cpu.charge(now, COMPARISON_SHARE * workOf({ bytes, records, replicas: 0 }))
  }

  /** Counts bytes that a move has read or written. Background scrubbing would use up the smallest budget by itself. */
  usedDisk(now: number, bytes: number): void {
    this.#data.charge(now, bytes * WORK_MS.byte)
  }

  /** Records that a client has waited for this node, as a leader or as a follower. */
  served(): void {
    this.#window.hasClients = true
  }

  /** Records how long a commit to the write-ahead log took. */
  committed(tookMs: number): void {
    this.#commits.add(tookMs)
  }

  /** Records how late a tick of the node was. */
  ticked(now: number, lateMs: number): void {
    this.#ticks.add(lateMs)
    this.#adjust(now)
  }

  status(now: number): TransferRateStatus {
    this.#adjust(now)
    const limit = Math.min(this.#bytes.rate, Math.min(this.#cpu.rate, this.#data.rate) / WORK_MS.byte)
    return { bytesPerSecond: this.#bytesPerSecond, bytesPerSecondMax: Math.round(limit), bytesSent: this.#sent }
  }

  /** Ends the current window if it is over, and adjusts the budgets. */
  #adjust(now: number): void {
    const { start, bytes, hasClients } = this.#window
    if (now - start < WINDOW_MS) return
    this.#bytesPerSecond = now - start < 2 * WINDOW_MS ? bytes : 0
    this.#window = { start: now, bytes: 0, hasClients: false }
    const { isQuiet } = this.#data
    this.#cpu.endWindow(hasClients, this.#ticks.meanMs)
    this.#data.endWindow(hasClients, Math.max(this.#ticks.endWindow(isQuiet), this.#commits.endWindow(isQuiet)))
  }
}
