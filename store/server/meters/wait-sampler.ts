/**
 * Finds out what slow requests wait for, in the manner of a sampling profiler, so that a fast request costs only two
 * comparisons.
 *
 * A timer *looks* at the requests that have been pending for half of the threshold, and then again after each quarter.
 * The time since a request's previous look counts for what it waits for now, and the largest sum is its cause. The time
 * by which the timer was late is a *stall*, and counts for the event loop.
 *
 * A request that arrives during a stall waits in its socket for an unknown time. The first request after a stall
 * represents all of them: its duration is measured from the start of the stall, as an upper bound.
 *
 * Owns the timer, which stops soon after the last request.
 */
import { type CancelTimer, type Clock, latenessBeyondResolution } from '../../../membership/environment/index.ts'
import type { Wait } from '../../protocol/slow-requests.ts'

/** The timer runs for this long after a request, because it can notice a stall only while it runs. */
export const LINGER_MS = 1000
/** Under overload, looks are at least 1 ms apart for this many requests, so that they do not add to it. */
const REQUESTS_PER_MS = 10

const EVENT_LOOP: Wait = Object.freeze({ cause: 'event-loop' })

/** What a request has been seen to wait for. */
class WaitTrace {
  /** Before the request was received, if it arrived during a stall. */
  readonly since: number
  /** What it waited for at its latest look. */
  latest: Wait | undefined
  /** The time before this has been counted. */
  #countedUntil: number
  /** One for each cause, with its latest wait. */
  readonly #sums: { wait: Wait; ms: number }[] = []

  constructor(since: number) {
    this.since = this.#countedUntil = since
  }

  /** Counts the time up to `until`. */
  count(wait: Wait, until: number): void {
    if (until <= this.#countedUntil) return
    let sum = this.#sums.find(other => other.wait.cause === wait.cause)
    if (sum === undefined) this.#sums.push((sum = { wait, ms: 0 }))
    sum.wait = wait
    sum.ms += until - this.#countedUntil
    this.#countedUntil = until
  }

  /** Some time must have been counted. */
  get longest(): Wait {
    return this.#sums.reduce((longest, sum) => (sum.ms > longest.ms ? sum : longest)).wait
  }
}

export interface SampledRequest {
  readonly receivedAt: number
  /** Only the sampler sets it. It is `over` for a request that is meant to wait, or has been reported. */
  trace: WaitTrace | 'over' | undefined
}

/** A request that has been pending for at least the threshold. */
export interface Verdict {
  readonly ms: number
  readonly isUpperBound: boolean
  readonly wait: Wait
}

export interface Inspection<Request> {
  waitOf(request: Request): Wait
  /** True if a stall that has just ended is probably due to the request's own code. */
  hasBlocked(request: Request): boolean
}

export interface WaitSamplerComponents<Request> {
  readonly clock: Clock
  readonly pending: { readonly size: number; filter(test: (request: Request) => boolean): Request[] }
  /** Called once for each look. */
  readonly inspect: () => Inspection<Request>
  /** When the node's next tick is due. Ticks reveal the longer stalls while the sampler's timer is off. */
  readonly tickDueAt: () => number
}

export class WaitSampler<Request extends SampledRequest> {
  readonly #components: WaitSamplerComponents<Request>
  readonly #thresholdMs: number
  #timer: { readonly dueAt: number; readonly cancel: CancelTimer } | undefined
  /** The arrival of a request before this time needs no work. */
  #quietUntil = -Infinity
  #lingersUntil = -Infinity
  /** The start of a stall that has just ended, until a request stands for it or the sockets have been read. */
  #stalledSince: number | undefined
  #isStopped = false

  constructor(components: WaitSamplerComponents<Request>, thresholdMs: number) {
    this.#components = components
    this.#thresholdMs = thresholdMs
  }

  /** @param isRoutine true for a request that an idle client sends too */
  arrived(request: Request, isRoutine: boolean): void {
    if (request.receivedAt >= this.#quietUntil) this.#attend(request, isRoutine)
  }

  #attend(request: Request, isRoutine: boolean): void {
    if (this.#isStopped) return
    const now = request.receivedAt
    if (this.#timer === undefined) {
      this.tickWasLate(now - this.#components.tickDueAt())
      this.#setTimer(now, now + this.#thresholdMs / 2)
    } else this.lookIfStalled()
    if (this.#stalledSince !== undefined) {
      request.trace = new WaitTrace(this.#stalledSince)
      request.trace.count(EVENT_LOOP, now)
      this.#stalledSince = undefined
    }
    if (isRoutine) return
    this.#lingersUntil = now + LINGER_MS
    this.#quietUntil = this.#timer?.dueAt ?? now
  }

  /** Reports a stall that the node's ticks have met. */
  tickWasLate(lateMs: number): void {
    if (this.#timer === undefined) this.#noteStall(lateMs)
  }

  #noteStall(ms: number): void {
    const { clock } = this.#components
    if (ms < this.#thresholdMs || clock.afterTurn === undefined) return
    const since = (this.#stalledSince = clock.now() - ms)
    // A client in this process needs one turn to send its request, and the node another to read it.
    clock.afterTurn(() =>
      clock.afterTurn!(() => {
        if (this.#stalledSince === since) this.#stalledSince = undefined
      })
    )
  }

  /** Looks at once if the timer is overdue, while the state of the requests still shows who has caused that. */
  lookIfStalled(): void {
    if (this.#timer !== undefined && this.#components.clock.now() - this.#timer.dueAt >= this.#thresholdMs / 4)
      this.#look()
  }

  readonly #look = (): void => {
    const { clock, pending, inspect } = this.#components
    const now = clock.now()
    const stalledSince = this.#stallStart(now)
    this.#timer!.cancel()
    this.#timer = undefined
    this.#quietUntil = -Infinity
    this.#noteStall(now - stalledSince)

    const receivedBy = now - this.#thresholdMs / 2
    const requests = pending.filter(({ receivedAt, trace }) => receivedAt <= receivedBy && trace !== 'over')
    const inspection = inspect()
    for (const request of requests) {
      const trace = (request.trace ??= new WaitTrace(request.receivedAt)) as WaitTrace
      trace.latest = inspection.waitOf(request)
      trace.count(trace.latest, stalledSince)
      if (stalledSince < now) trace.count(inspection.hasBlocked(request) ? trace.latest : EVENT_LOOP, now)
    }
    if (pending.size === 0 && now >= this.#lingersUntil) return
    const stepMs = this.#thresholdMs / (requests.length === 0 ? 2 : 4)
    this.#setTimer(now, now + Math.max(stepMs, requests.length / REQUESTS_PER_MS))
  }

  /** Returns `now` unless the timer is overdue. */
  #stallStart(now: number): number {
    const lateMs = now - (this.#timer?.dueAt ?? now)
    return now - Math.max(0, latenessBeyondResolution(this.#components.clock, lateMs))
  }

  #setTimer(now: number, dueAt: number): void {
    this.#timer = { dueAt, cancel: this.#components.clock.setTimer(dueAt - now, this.#look) }
  }

  /** False if `judge` would certainly return undefined. */
  mayBeSlow(request: Request, now: number): boolean {
    return request.trace !== undefined || now - request.receivedAt >= this.#thresholdMs
  }

  /** Returns undefined if the request is not slow so far, or if nothing is known about most of its time. */
  judge(request: Request, now: number): Verdict | undefined {
    if (request.trace === 'over') return undefined
    const since = request.trace?.since ?? request.receivedAt
    const ms = now - since
    if (ms < this.#thresholdMs) return undefined
    const stalledSince = this.#stallStart(now)
    if (request.trace === undefined && now - stalledSince < ms / 2) return undefined
    const trace = (request.trace ??= new WaitTrace(since)) as WaitTrace
    trace.count(trace.latest ?? EVENT_LOOP, stalledSince)
    trace.count(EVENT_LOOP, now)
    return { ms, isUpperBound: since < request.receivedAt, wait: trace.longest }
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
    this.#timer = undefined
  }
}
