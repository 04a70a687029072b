/**
 * An activation is one run of the user's code for one partition under one token: `acquire`, then the calls, then
 * `release`.
 *
 * Each of the three stages may throw or never return. If a stage takes too long, the activation aborts the signal. If
 * the code still does not return, the activation abandons it so that the partition can move on.
 *
 * Owns the signal, the running and queued calls, and their timers.
 */
import { backoff, plainCount, TIMER_MS_MAX } from '../../membership/base/index.ts'
import { BoundAbortController, type CancelTimer, type Clock, delay } from '../../membership/environment/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import { StoreError } from '../base/errors.ts'
import { SERVICE_LIMITS } from '../protocol/service/service-limits.ts'
import type { CallResult } from '../protocol/service/service-messages.ts'
import { decodeUserValue, encodeUserValue } from '../protocol/records/user-values.ts'
import { isSliced } from '../protocol/service/state-format.ts'
import { guardedSignal } from '../base/watchful-signal.ts'
import { failure, failureOf, isLibraryError } from './call-failure.ts'
import type { CallPacer } from './call-pacer.ts'
import type { ResolvedServiceOptions, OwnershipContext } from './options.ts'
import { isKept, type KeptState, type PartitionState, type StateCodec } from './state-codec.ts'

interface ActivationComponents<Held> {
  readonly clock: Clock
  readonly pacer: CallPacer
  readonly codec: StateCodec
  readonly user: ResolvedServiceOptions<Held>
  /** Returns the cluster's level, if the service runs on a node. */
  readonly level: (() => number) | undefined
  /** True if this process may act as the owner right now. */
  readonly mayAct: () => boolean
  /** True while the node is being drained or is leaving, and nothing has asked it to hurry. */
  readonly isDraining: () => boolean
  /** Called when `release` exceeds its usual time limit, and gets up to `ms` more because of a drain. */
  readonly releaseIsSlow: (ms: number) => void
  /** Called repeatedly while `acquire` or a call keeps the partition from being released during a drain. */
  readonly holdsUpDrain: (code: 'acquire' | 'call') => void
  /** Called when the activation is ready for calls. */
  readonly acquired: () => void
  /** Called when an attempt of `acquire` has thrown or timed out. */
  readonly acquireFailed: (error: unknown) => void
  /** Logs an error in the user's code, or the loss of a state. */
  readonly failed: (error: unknown, message: string) => void
}

interface ActivationOptions {
  readonly partition: number
  readonly token: number
  readonly self: StoreId
  readonly from: StoreId | undefined
  /** The state that the previous owner released. */
  readonly state: PartitionState
  /** The number of consecutive `acquire` timeouts for this partition. Each timeout doubles the time limit. */
  readonly timeouts: number
}

interface IncomingCall {
  readonly key: string
  readonly message: Uint8Array
  /** The caller's deadline. */
  readonly untilMs: number
  /** True once the caller has given up. */
  readonly isCancelled: () => boolean
}

/** The calls for one key, when the option `serial` is set. */
interface KeyQueue {
  /** The time at which the running call counts as stuck. */
  stuckMs: number
  cancelStuck: CancelTimer | undefined
  /** Resumes each waiting call: with true when it is the call's turn, with false if the activation is ending. */
  readonly waiting: ((mayStart: boolean) => void)[]
}

/**
 * Code that is still running this many leases after its signal was aborted is abandoned. This is also the minimum time
 * limit for `acquire`.
 */
const ABANDON_AFTER_LEASES = 30
/** During a drain, `release` may run this long before any other limit applies. A drain must not lose a slow state. */
const DRAIN_RELEASE_MS = 600_000
/** How long `acquire` or a call may hold up a drain before that is reported. It may be awaiting that very drain. */
const DRAIN_WARNING_MS = 2000
const RETRY_FIRST_MS = 50
const RETRY_MAX_MS = 2000
/** After this many failures, which take about five seconds, `acquire` is also tried without the state. */
const FAILURES_WITH_STATE = 8
/** If `acquire` takes longer than this to fail, the likely cause is an outage of a dependency and not a bad state. */
const QUICK_FAILURE_MS = 100
const ABANDONED = Symbol('abandoned')

export class Activation<Held> {
  readonly #components: ActivationComponents<Held>
  readonly #options: Omit<ActivationOptions, 'state'>
  /** The previous owner's state, until `acquire` has succeeded. */
  #state: PartitionState
  readonly #controller: AbortController
  /** Cuts the backoff between `acquire` attempts short when the activation ends. */
  readonly #retries = new AbortController()
  readonly #context: OwnershipContext
  #held: { readonly value: Held } | undefined
  readonly #running = new Set<IncomingCall>()
  readonly #queues = new Map<string, KeyQueue>()
  #ending: { to: StoreId | undefined } | undefined
  #isStopped = false
  /** When `release` was called. Anything that a call does after that is missing from the released state. */
  #releasedAtMs: number | undefined
  #isFinished = false
  /** Wakes `#serve`, which waits for `end` and for the last call. */
  #wake = (): void => {}
  /** Stops waiting for the user's code in the current stage. */
  #abandonStage = (): void => {}
  #cancelTimeout: CancelTimer = () => {}
  #cancelDrainWatch: CancelTimer = () => {}
  #abandonAfterLeases = ABANDON_AFTER_LEASES
  /** True if `acquire` exceeded its time limit. */
  hasTimedOut = false

  constructor(components: ActivationComponents<Held>, { state, ...options }: ActivationOptions) {
    this.#state = state
    this.#components = components
    this.#options = options
    this.#controller = new BoundAbortController(components.user.inContext)
    const signal = guardedSignal(
      this.#controller.signal,
      () => {
        if (!components.mayAct()) this.stop()
      },
      error => {
        components.failed(error, `a listener of the signal of partition ${options.partition} failed`)
      }
    )
    this.#context = { token: options.token, signal }
  }

  /** True until `acquire` has succeeded. */
  get isAcquiring(): boolean {
    return this.#held === undefined
  }

  /** True while new calls may start. */
  get isServing(): boolean {
    return this.#held !== undefined && this.#ending === undefined && !this.#isStopped
  }

  /** Aborts the signal, because the user's code may no longer act as the owner. */
  stop(): void {
    if (this.#isStopped) return
    this.#isStopped = true
    this.#controller.abort(
      new StoreError('STORE_ABORTED', `this process no longer owns partition ${this.#options.partition} of the service`)
    )
    if (this.#ending === undefined) this.end(undefined)
    else this.#scheduleTimeout()
  }

  /** Ends the activation gracefully: waits for the running calls, then calls `release`. */
  end(to: StoreId | undefined): void {
    if (this.#ending !== undefined) {
      this.#ending.to = to ?? this.#ending.to
      return
    }
    this.#ending = { to }
    this.#retries.abort()
    for (const { waiting, cancelStuck } of this.#queues.values()) {
      cancelStuck?.()
      for (const resume of waiting.splice(0)) resume(false)
    }
    this.#wake()
    this.#scheduleTimeout()
    this.#watchDrain()
  }

  /** Keeps checking until `release` is called, because a drain can also begin after the activation has begun to end. */
  #watchDrain(): void {
    const { clock, isDraining, holdsUpDrain } = this.#components
    if (this.#isFinished || (!this.isAcquiring && this.#running.size === 0)) return
    this.#cancelDrainWatch = clock.setTimer(DRAIN_WARNING_MS, () => {
      if (this.#releasedAtMs !== undefined) return
      if (isDraining()) holdsUpDrain(this.isAcquiring ? 'acquire' : 'call')
      this.#watchDrain()
    })
  }

  /**
   * Aborts the signal. From now on, waits at most `leases` leases for the calls, and as long again for `release`. A
   * drain postpones both for `release`.
   */
  abort(leases: number): void {
    this.#abandonAfterLeases = Math.min(leases, this.#abandonAfterLeases)
    const leftMs = this.#drainLeftMs()
    if (leftMs <= 0) this.stop()
    else this.#components.releaseIsSlow(leftMs)
    this.#scheduleTimeout()
  }

  /** Ends this activation so that a new one starts in this process. Its higher token fences off the stuck code. */
  #restart(why: string): void {
    this.#components.failed(undefined, `${why}: partition ${this.#options.partition} is restarted`)
    this.end(this.#options.self)
    this.abort(1)
  }

  /** Schedules the next escalation against code that does not return: first abort the signal, then abandon the code. */
  #scheduleTimeout(): void {
    const {
      clock,
      user: { leaseMs, deadlineMs }
    } = this.#components
    this.#cancelTimeout()
    if (this.#isFinished) return
    if (this.#isStopped) {
      this.#escalateAfter(leaseMs * this.#abandonAfterLeases, () => {
        this.#abandonStage()
      })
      return
    }
    const now = clock.now()
    let untilMs = now + deadlineMs
    for (const call of this.#running) untilMs = Math.max(untilMs, call.untilMs)
    this.#escalateAfter(Math.min(untilMs - now, TIMER_MS_MAX), () => {
      this.stop()
    })
  }

  #escalateAfter(ms: number, escalate: () => void): void {
    const { clock, releaseIsSlow } = this.#components
    this.#cancelTimeout = clock.setTimer(ms, () => {
      const leftMs = this.#drainLeftMs()
      if (leftMs <= 0) return escalate()
      releaseIsSlow(leftMs)
      this.#cancelTimeout = clock.setTimer(leftMs, escalate)
    })
  }

  /** How much longer a drain exempts the running `release` from the time limits. */
  #drainLeftMs(): number {
    const { clock, isDraining } = this.#components
    return this.#releasedAtMs !== undefined && isDraining() ? this.#releasedAtMs + DRAIN_RELEASE_MS - clock.now() : 0
  }

  async #unlessAbandoned<Result>(stage: Promise<Result>): Promise<Result | typeof ABANDONED> {
    return await Promise.race([
      stage,
      new Promise<typeof ABANDONED>(resolve => {
        this.#abandonStage = () => {
          resolve(ABANDONED)
        }
      })
    ])
  }

  /**
   * Runs the user's code. Resolves with the state for the next owner when the code has finished or been abandoned.
   * Never rejects.
   */
  async run(): Promise<PartitionState> {
    try {
      return await this.#run()
    } finally {
      this.#isFinished = true
      this.#cancelTimeout()
      this.#cancelDrainWatch()
      this.stop()
    }
  }

  async #run(): Promise<PartitionState> {
    const { failed, acquired } = this.#components
    const { partition } = this.#options
    const acquiring = this.#acquire()
    if ((await this.#unlessAbandoned(acquiring)) === ABANDONED) {
      failed(
        undefined,
        `acquire for partition ${partition} did not return after its signal was aborted, and is abandoned`
      )
      // Every successful `acquire` is matched by a `release`, however late it returns.
      void acquiring.then(async () => {
        if (this.#held !== undefined) await this.#release(this.#held.value)
      })
      return this.#state
    }
    if (this.#held === undefined) return this.#state
    this.#state = undefined
    if (this.isServing) acquired()
    if ((await this.#unlessAbandoned(this.#serve())) === ABANDONED) {
      failed(
        undefined,
        this.#running.size === 1
          ? `1 call of partition ${partition} did not return after its signal was aborted, and is abandoned`
          : `${this.#running.size} calls of partition ${partition} did not return after their signal was aborted, and are abandoned`
      )
    }
    // `release` gets the full time limit, however long the calls took.
    if (this.#isStopped) this.#scheduleTimeout()
    const released = await this.#unlessAbandoned(this.#release(this.#held.value))
    // Encoding has no time limit, because it does not wait for the user's code.
    if (released !== ABANDONED) return await released.state
    failed(
      undefined,
      `the state of partition ${partition} is lost: release did not return after its signal was aborted`
    )
    return undefined
  }

  async #acquire(): Promise<void> {
    const {
      clock,
      failed,
      acquireFailed,
      user: { leaseMs, deadlineMs }
    } = this.#components
    const { partition, timeouts } = this.#options
    const state = isKept(this.#state) ? this.#state.content : this.#state
    const limitMs = Math.min(Math.max(deadlineMs, leaseMs * ABANDON_AFTER_LEASES) * 2 ** timeouts, TIMER_MS_MAX)
    for (let failures = 1; this.#ending === undefined; failures++) {
      const startedMs = clock.now()
      const thrown = await this.#tryAcquire(state, limitMs)
      if (thrown === undefined) return
      const { error } = thrown
      // After the end, the error is probably only the reaction to the signal.
      if (this.#ending === undefined) acquireFailed(error)
      failed(error, `acquire failed for partition ${partition}${this.#ending === undefined ? '; retrying' : ''}`)
      const isOutage = clock.now() - startedMs >= QUICK_FAILURE_MS || isLibraryError(error)
      const blamesState = state !== undefined && failures >= FAILURES_WITH_STATE && !isOutage
      if (blamesState && this.#ending === undefined && (await this.#tryAcquire(undefined, limitMs)) === undefined) {
        failed(
          error,
          `the state of partition ${partition} is lost: acquire failed ${plainCount(failures, 'time')} with it, ` +
            `and succeeded without it`
        )
        return
      }
      await delay(clock, backoff(failures - 1, RETRY_FIRST_MS, RETRY_MAX_MS), this.#retries.signal)
    }
  }

  async #tryAcquire(
    state: KeptState['content'] | undefined,
    limitMs: number
  ): Promise<{ readonly error: unknown } | undefined> {
    const { clock, codec, user, acquireFailed } = this.#components
    const { partition, from } = this.#options
    // This timer is not otherwise in use until the activation ends.
    this.#cancelTimeout = clock.setTimer(limitMs, () => {
      this.hasTimedOut = true
      const why = `acquire did not return within ${limitMs} ms`
      acquireFailed(new Error(why))
      this.#restart(why)
    })
    try {
      let given: unknown
      if (state === undefined || 'value' in state) given = state?.value
      else if (!isSliced(state)) given = decodeUserValue(state)
      else {
        given = await codec.decodeSliced(state)
        if (this.#ending !== undefined) return undefined
      }
      this.#held = { value: await user.acquire(partition, { ...this.#context, from, state: given }) }
      return undefined
    } catch (error) {
      return { error }
    } finally {
      if (this.#ending === undefined) this.#cancelTimeout()
    }
  }

  async #serve(): Promise<void> {
    while (this.#ending === undefined || this.#running.size > 0) {
      await new Promise<void>(resolve => {
        this.#wake = resolve
      })
    }
  }

  async #release(held: Held): Promise<{ readonly state: PartitionState | Promise<PartitionState> }> {
    const { clock, codec, user, failed } = this.#components
    const { partition } = this.#options
    this.#releasedAtMs = clock.now()
    try {
      const state = await user.release?.(partition, { ...this.#context, held, to: this.#ending?.to })
      return { state: codec.encode(state) }
    } catch (error) {
      failed(error, `the state of partition ${partition} is lost: release failed`)
      return { state: undefined }
    }
  }

  // Calls

  /**
   * Runs a call. Requires `isServing`. Never rejects.
   * @returns undefined if the call was not started
   */
  async call(call: IncomingCall): Promise<CallResult | undefined> {
    const {
      clock,
      user: { serial, leaseMs, deadlineMs }
    } = this.#components
    if (!serial) return await this.#pacedCall(call)
    let queue = this.#queues.get(call.key)
    const isQueued = queue !== undefined
    if (queue === undefined)
      this.#queues.set(call.key, (queue = { stuckMs: Infinity, cancelStuck: undefined, waiting: [] }))
    else if (!(await this.#awaitTurn(queue))) return undefined
    try {
      if (isQueued && this.#isStale(call)) return undefined
      queue.stuckMs = Math.max(call.untilMs, clock.now() + deadlineMs) + leaseMs
      this.#watchQueue(queue)
      return await this.#pacedCall(call)
    } finally {
      queue.cancelStuck?.()
      queue.cancelStuck = undefined
      queue.stuckMs = Infinity
      const next = queue.waiting.shift()
      if (next === undefined) this.#queues.delete(call.key)
      else next(true)
    }
  }

  /** True if a call that has waited must not start any more. */
  #isStale(call: IncomingCall): boolean {
    const { clock, mayAct } = this.#components
    return !this.isServing || !mayAct() || clock.now() >= call.untilMs || call.isCancelled()
  }

  #pacedCall(call: IncomingCall): Promise<CallResult | undefined> {
    const { pacer } = this.#components
    return pacer.mayStart() ? this.#call(call) : pacer.wait(() => (this.#isStale(call) ? undefined : this.#call(call)))
  }

  async #awaitTurn(queue: KeyQueue): Promise<boolean> {
    return await new Promise(resolve => {
      queue.waiting.push(resolve)
      this.#watchQueue(queue)
    })
  }

  /** Restarts the activation if a call that never returns blocks other calls for its key. */
  #watchQueue(queue: KeyQueue): void {
    if (queue.waiting.length === 0 || queue.stuckMs === Infinity) return
    const { clock } = this.#components
    queue.cancelStuck ??= clock.setTimer(Math.min(Math.max(0, queue.stuckMs - clock.now()), TIMER_MS_MAX), () => {
      this.#restart('a call that blocks other calls of its key is still running one lease after its deadline')
    })
  }

  async #call(call: IncomingCall): Promise<CallResult> {
    const { user, level, mayAct } = this.#components
    let message: unknown
    try {
      message = decodeUserValue(call.message)
    } catch (error) {
      return failure(`the message cannot be read: ${(error as Error).message}`, true)
    }
    this.#running.add(call)
    try {
      const { token, signal } = this.#context
      const answer = await user.call!(message, {
        token,
        signal,
        key: call.key,
        partition: this.#options.partition,
        held: this.#held!.value
      })
      // The next owner may have started without the effects of this call.
      if (this.#releasedAtMs !== undefined || !mayAct())
        return failure(
          'the owner lost the partition during the call; if it pauses or is overloaded, raise leaseMs',
          false
        )
      // Encode the result now, because the next call may modify the objects that it refers to.
      return {
        kind: 'done',
        answer: encodeUserValue(answer ?? null, 'the answer', SERVICE_LIMITS.callBytesMax, level?.())
      }
    } catch (error) {
      return failureOf(error)
    } finally {
      this.#running.delete(call)
      if (this.#running.size === 0 && this.#ending !== undefined) this.#wake()
    }
  }
}
