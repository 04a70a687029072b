/**
 * Limits the calls that a client has in flight, and queues the rest (../../docs/internals/liveness.md).
 *
 * Each kind of call has its own lane. A free slot goes to the lane with the fewest calls in flight, so that a flood of
 * one kind cannot starve the others. Each lane also has a congestion window, which shrinks while its calls miss their
 * deadlines at a busy node. That moves the backlog from the node's sockets into the lane, where dropping it is free.
 *
 * A call that is backing off holds no slot, so that an unavailable partition does not block the others. Three kinds of
 * call are exempt from all limits. The leader lookups of watches have no deadline, and there is at most one per
 * partition. Renewals must never wait, and their holders bound their number. A read under read locks must not wait for
 * the writes that it holds back.
 *
 * Pure.
 */
import { DeadlineQueue } from '../../../membership/base/index.ts'
import { CallSet } from './call-set.ts'
import type { Call } from './call.ts'
import { BatchPace } from './batch-pace.ts'
import type { FilledCoreOptions } from '../base/options.ts'

type Limits = Pick<FilledCoreOptions, 'operationsInFlightMax' | 'bytesInFlightMax' | 'operationsWaitingMax'>

/** More scans would exceed the number that a node queues. */
const SCANS_IN_FLIGHT_MAX = 512
/**
 * More batch writes would add no throughput, and would delay the small requests behind them on the connection. They
 * count by weight, because fewer partitions make fewer and larger writes.
 */
const BATCH_WRITES_IN_FLIGHT_MAX = 2048
/** More transactions would mostly wait for each other's locks, and delay the messages that release them. */
const TRANSACTIONS_IN_FLIGHT_MAX = 512
const WINDOW_MIN = 16
/** A window grows by this much per success, and shrinks by 1 per missed deadline. At most one call in 17 is wasted. */
const WINDOW_GROWTH = 1 / 16

const isExempt = (call: Call): boolean =>
  call.isRenewal || call.payload.kind === 'lookup' || call.purpose === 'readLocked'

const callWeight = ({ payload }: Call): number => (payload.kind === 'write' ? (payload.weight ?? 1) : 1)

class Lane {
  readonly waiting = new DeadlineQueue<Call>()
  readonly windowMax: number
  /** The calls in flight that this lane may have. */
  window: number
  inFlight = 0
  /** The total weight of the calls in flight. */
  weight = 0
  waitingWeight = 0
  /** Only the lanes of batch writes use it. */
  readonly pace = new BatchPace(0)
  #weightMax: number

  constructor(windowMax = Infinity) {
    this.window = this.windowMax = this.#weightMax = windowMax
  }

  get isFull(): boolean {
    return this.inFlight >= this.window || this.weight >= this.#weightMax
  }

  /** Returns the call to start next, and sets the weight that may be in flight for its deadline. */
  head(now: number): Call | undefined {
    const call = this.waiting.peek(now)
    const needed = call === undefined ? 0 : BatchPace.needed(this.weight + this.waitingWeight, call.deadline - now)
    this.#weightMax = Math.max(this.windowMax, Math.min(needed, this.pace.provenWeight))
    return call
  }
}

export class CallLimiter {
  readonly #limits: Limits
  /** The calls that have started and are not settled. Invariant: without exempt calls, at most twice the limit. */
  readonly #running = new CallSet()
  /** The running calls that are backing off, without exempt calls. */
  readonly #inBackoff = new Set<Call>()
  /** The number of exempt calls among the running calls. */
  #exempt = 0
  readonly #reads = new Lane()
  readonly #writes = new Lane()
  readonly #batches = new Lane(BATCH_WRITES_IN_FLIGHT_MAX)
  readonly #wideBatches = new Lane(BATCH_WRITES_IN_FLIGHT_MAX)
  readonly #scans = new Lane(SCANS_IN_FLIGHT_MAX)
  readonly #commands = new Lane()
  readonly #transactions = new Lane(TRANSACTIONS_IN_FLIGHT_MAX)
  readonly #lanes = [
    this.#reads,
    this.#writes,
    this.#commands,
    this.#transactions,
    this.#scans,
    this.#batches,
    this.#wideBatches
  ]
  /**
   * The writes that wait for a slot after a backoff, and that later writes depend on. They go first, because those
   * writes back off until these are resent, and could take all the room (rule S19).
   */
  readonly #resends = new Set<Call>()
  /** For the batch writes in flight: when each started, and the weight of their lane at that time. */
  readonly #starts = new Map<Call, { readonly at: number; readonly weight: number }>()
  #waiting = 0
  /** The bytes of the calls in flight. Invariant: at most `bytesInFlightMax`, unless there is only one such call. */
  #bytes = 0

  constructor(limits: Limits) {
    this.#limits = limits
  }

  /** The calls that have started and are not settled, including exempt calls and calls that are backing off. */
  get running(): Iterable<Call> {
    return this.#running
  }

  /** The number of calls that hold a slot. */
  get inFlight(): number {
    return this.#running.size - this.#exempt - this.#inBackoff.size
  }

  /** Returns the waiting and the running calls. */
  all(): Call[] {
    const calls: Call[] = []
    for (const { waiting } of this.#lanes) for (const call of waiting) calls.push(call)
    for (const call of this.#running) calls.push(call)
    return calls
  }

  #laneOf({ payload }: Call): Lane {
    switch (payload.kind) {
      case 'write':
        if (payload.isBatch !== true) return this.#writes
        return payload.isWide === true ? this.#wideBatches : this.#batches
      case 'scan':
      case 'query':
        return this.#scans
      case 'run':
        return this.#commands
      case 'transaction':
      case 'validate':
        return this.#transactions
      default:
        return this.#reads
    }
  }

  /** Accepts a new call, and returns whether it runs, waits, or is refused because too many calls are waiting. */
  offer(now: number, call: Call): 'running' | 'waiting' | 'refused' {
    if (isExempt(call)) {
      this.#exempt++
      this.#running.add(call)
      return 'running'
    }
    const lane = this.#laneOf(call)
    if (lane.waiting.size === 0 && this.#fits(lane, call) && (this.#waiting === 0 || this.#mayOvertake(lane))) {
      this.#start(now, lane, call)
      return 'running'
    }
    if (this.#waiting >= this.#limits.operationsWaitingMax) return 'refused'
    this.#enqueue(now, lane, call)
    return 'waiting'
  }

  /** Starts and returns the next waiting call, if there is room for it. */
  next(now: number): Call | undefined {
    if (this.#waiting === 0) return undefined
    const resend = this.#resends.size > 0 ? this.#resends.values().next().value : undefined
    if (resend !== undefined && this.#fits(this.#laneOf(resend), resend)) return this.#dequeue(now, resend)
    for (const lane of this.#lanes) {
      const call = lane.head(now)
      if (call !== undefined && this.#fits(lane, call) && this.#mayOvertake(lane)) return this.#dequeue(now, call)
    }
    return undefined
  }

  /**
   * False if a lane with fewer calls in flight is waiting for a slot or for bytes. Reads overtake a lane that waits
   * only for bytes, since they take almost none.
   */
  #mayOvertake(lane: Lane): boolean {
    if (lane === this.#reads && this.inFlight + 1 < this.#limits.operationsInFlightMax) return true
    return !this.#lanes.some(({ waiting, inFlight, isFull }) => waiting.size > 0 && !isFull && inFlight < lane.inFlight)
  }

  /** Call it before `end` if a call has succeeded. */
  answered(now: number, call: Call): void {
    const start = this.#starts.size > 0 ? this.#starts.get(call) : undefined
    if (start !== undefined) this.#laneOf(call).pace.succeeded(start.weight, now - start.at)
  }

  /** Frees the slot of a running call that is backing off. */
  backOff(call: Call): void {
    if (isExempt(call) || this.#inBackoff.has(call)) return
    this.#inBackoff.add(call)
    this.#release(this.#laneOf(call), call)
  }

  /** Ends a call's backoff. Returns false if the call has to wait for a slot. */
  resume(now: number, call: Call): boolean {
    if (!this.#inBackoff.delete(call)) return true
    this.#running.delete(call)
    const lane = this.#laneOf(call)
    if (this.#fits(lane, call)) this.#start(now, lane, call)
    else {
      this.#enqueue(now, lane, call)
      if (call.turn?.successors !== undefined) this.#resends.add(call)
    }
    return this.#running.has(call)
  }

  /** Shrinks the window of a call's lane, because the call is about to miss its deadline at a busy node. */
  congested(call: Call): void {
    if (isExempt(call)) return
    const lane = this.#laneOf(call)
    lane.window = Math.max(WINDOW_MIN, Math.min(lane.window, lane.inFlight) - 1)
  }

  /** True if `call` is waiting in a lane whose window has shrunk, and `next` belongs to the same lane. */
  isCongested(call: Call, next: Call): boolean {
    const lane = this.#laneOf(call)
    return call.state === 'waiting' && lane.window < lane.windowMax && lane === this.#laneOf(next)
  }

  /** Removes a settled call. */
  end(call: Call, succeeded: boolean): void {
    const lane = this.#laneOf(call)
    if (!this.#running.delete(call)) this.#stopWaiting(lane, call)
    else if (isExempt(call)) this.#exempt--
    else if (!this.#inBackoff.delete(call)) this.#release(lane, call)
    if (!succeeded || lane.window === lane.windowMax || call.isRenewal) return
    const isIdle = lane.inFlight + lane.waiting.size === 0
    lane.window = isIdle ? lane.windowMax : Math.min(lane.windowMax, lane.window + WINDOW_GROWTH)
  }

  #fits(lane: Lane, call: Call): boolean {
    const { operationsInFlightMax, bytesInFlightMax } = this.#limits
    if (lane.isFull || this.#running.size - this.#exempt >= 2 * operationsInFlightMax) return false
    const { inFlight } = this
    return inFlight === 0 || (inFlight < operationsInFlightMax && this.#bytes + call.bytes <= bytesInFlightMax)
  }

  #enqueue(now: number, lane: Lane, call: Call): void {
    lane.waiting.add(call, now, call.deadline)
    lane.waitingWeight += callWeight(call)
    this.#waiting++
  }

  #stopWaiting(lane: Lane, call: Call): void {
    if (!lane.waiting.delete(call)) return
    lane.waitingWeight -= callWeight(call)
    this.#waiting--
    if (this.#resends.size > 0) this.#resends.delete(call)
  }

  #dequeue(now: number, call: Call): Call {
    const lane = this.#laneOf(call)
    this.#stopWaiting(lane, call)
    this.#start(now, lane, call)
    return call
  }

  #start(now: number, lane: Lane, call: Call): void {
    this.#running.add(call)
    lane.inFlight++
    lane.weight += callWeight(call)
    this.#bytes += call.bytes
    if (lane === this.#batches || lane === this.#wideBatches) this.#starts.set(call, { at: now, weight: lane.weight })
  }

  #release(lane: Lane, call: Call): void {
    lane.inFlight--
    lane.weight -= callWeight(call)
    this.#bytes -= call.bytes
    if (this.#starts.size > 0 && this.#starts.delete(call) && lane.weight + lane.waitingWeight === 0) lane.pace.reset()
  }

  /** Throws if an invariant is broken. */
  checkInvariants(): void {
    const check = (holds: boolean, what: string): void => {
      if (!holds) throw new Error(`client core: ${what}`)
    }
    const all = [...this.#running].filter(call => !isExempt(call))
    check(this.#running.size - this.#exempt === all.length, 'exempt calls miscounted')
    check(all.length <= 2 * this.#limits.operationsInFlightMax, 'more calls started than allowed')
    for (const call of all)
      check(
        (call.state === 'backoff') === this.#inBackoff.has(call),
        `a call in state ${call.state} that ${this.#inBackoff.has(call) ? 'counts' : 'does not count'} as backing off`
      )
    const calls = all.filter(call => !this.#inBackoff.has(call))
    check(calls.length + this.#inBackoff.size === all.length, 'a call in backoff is not running')
    check(calls.length <= this.#limits.operationsInFlightMax, 'more calls in flight than allowed')
    check(this.#waiting <= this.#limits.operationsWaitingMax, 'more calls waiting than allowed')
    check(this.#waiting === this.#lanes.reduce((sum, { waiting }) => sum + waiting.size, 0), 'waiting calls miscounted')
    check(calls.length === this.#lanes.reduce((sum, { inFlight }) => sum + inFlight, 0), 'lanes miscounted')
    let bytes = 0
    for (const call of calls) bytes += call.bytes
    check(bytes === this.#bytes, 'bytes in flight miscounted')
    check(calls.length <= 1 || bytes <= this.#limits.bytesInFlightMax, 'more bytes in flight than allowed')
  }
}
