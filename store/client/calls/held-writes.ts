/**
 * Holds back the writes that must wait for earlier ones (write-order.ts), and applies their deadlines.
 *
 * Waiting behind writes that succeed is backpressure, not an outage, so the client's default deadline starts when it is
 * a write's turn. If the earlier write timed out, it counts from the call instead, so that a queue for an unavailable
 * partition fails all at once. A `deadlineMs` that was given to the call always counts from the call.
 *
 * Owns the timers and signal listeners of these writes.
 */
import { whenAborted } from '../../../membership/base/index.ts'
import type { Clock } from '../../../membership/environment/index.ts'
import { hasTrait } from '../../base/error-traits.ts'
import { StoreError } from '../../base/errors.ts'
import type { Call } from './call.ts'
import type { CallOptions, FilledCoreOptions } from '../base/options.ts'
import type { Wait, WriteTurn } from './turn.ts'

export type WaitLimits = Pick<FilledCoreOptions, 'deadlineMs' | 'operationsInFlightMax' | 'operationsWaitingMax'>

export interface HeldWritesCallbacks {
  readonly submit: (calls: readonly Call[]) => void
  /** Fails a call that has not been submitted. */
  readonly fail: (call: Call, error: StoreError) => void
  /** Returns the error that a call would fail with if its deadline passed now. */
  readonly deadlineError: (call: Call) => StoreError
}

const STILL_WAITING =
  'the write was still waiting for an earlier write of this client to the same key at its deadline. ' +
  'Await that write first, or set a longer deadline'

export class HeldWrites {
  readonly #clock: Clock
  readonly #limits: WaitLimits
  readonly #callbacks: HeldWritesCallbacks
  #size = 0

  constructor(clock: Clock, limits: WaitLimits, callbacks: HeldWritesCallbacks) {
    this.#clock = clock
    this.#limits = limits
    this.#callbacks = callbacks
  }

  get size(): number {
    return this.#size
  }

  get isFull(): boolean {
    return this.#size >= this.#limits.operationsInFlightMax + this.#limits.operationsWaitingMax
  }

  /** Submits a call when its turn is started. */
  holdCall(turn: WriteTurn<Call>, call: Call, options: CallOptions | undefined): void {
    call.submittedAt = this.#clock.now()
    const start = (since: number): void => {
      if (options?.deadlineMs === undefined) call.deadline = since + this.#limits.deadlineMs
      this.#callbacks.submit([call])
    }
    this.#startWait(turn, options, start, error => this.#callbacks.fail(call, error))
  }

  /** Resolves when a turn is started, with the time at which its deadline starts. */
  async wait(
    turn: WriteTurn<Call>,
    options: CallOptions | undefined,
    signal: AbortSignal | undefined
  ): Promise<number> {
    let unlisten: (() => void) | undefined
    try {
      return await new Promise<number>((resolve, reject) => {
        this.#startWait(turn, options, resolve, reject)
        if (signal === undefined) return
        const abort = (): void => {
          const message = 'the write was aborted before it was sent'
          this.#endWait(turn)?.fail(new StoreError('STORE_ABORTED', message, { cause: signal.reason }))
        }
        if (signal.aborted) abort()
        else unlisten = whenAborted(signal, abort)
      })
    } finally {
      unlisten?.()
    }
  }

  /** Lets a write proceed, or fails it if its deadline has passed. */
  start(turn: WriteTurn<Call>): void {
    const wait = this.#endWait(turn)
    if (wait === undefined) return
    const { call, timeout } = turn
    const now = this.#clock.now()
    // A batch may have timed out because of another partition, which says nothing about this call.
    const isStalled = timeout !== undefined && (call === undefined || timeout.call !== undefined)
    if (!isStalled) turn.timeout = undefined
    const since = wait.isDefaultDeadline && !isStalled ? now : wait.calledAt
    if (since + wait.deadlineMs <= now) return wait.fail(this.#deadlineError(turn))
    if (call !== undefined) call.lastError = timeout?.call?.lastError
    wait.start(since)
  }

  /** Records whether a write has timed out, for those that wait for it. */
  settled(turn: WriteTurn<Call>, error: unknown): void {
    this.#endWait(turn)
    if (turn.blockers > 0) return
    if (error instanceof StoreError && hasTrait(error, 'timeout')) turn.timeout ??= { error, call: turn.call }
    else turn.timeout = undefined
  }

  #startWait(turn: WriteTurn<Call>, options: CallOptions | undefined, start: Wait['start'], fail: Wait['fail']): void {
    this.#size++
    const isDefaultDeadline = options?.deadlineMs === undefined
    const deadlineMs = options?.deadlineMs ?? this.#limits.deadlineMs
    const cancelTimer =
      isDefaultDeadline && turn.isBounded
        ? undefined
        : this.#clock.setTimer(deadlineMs, () => this.#endWait(turn)?.fail(this.#deadlineError(turn)))
    turn.wait = { calledAt: this.#clock.now(), deadlineMs, isDefaultDeadline, start, fail, cancelTimer }
  }

  #endWait(turn: WriteTurn<Call>): Wait | undefined {
    const { wait } = turn
    if (wait === undefined) return undefined
    turn.wait = undefined
    wait.cancelTimer?.()
    this.#size--
    return wait
  }

  /** Names an outage of the partition if one is known, because the earlier write is waiting for it too. */
  #deadlineError({ call, timeout }: WriteTurn<Call>): StoreError {
    const cause = timeout?.error ?? (call === undefined ? undefined : this.#callbacks.deadlineError(call))
    if (cause === undefined || (timeout === undefined && cause.code === 'STORE_DEADLINE_EXCEEDED'))
      return new StoreError('STORE_DEADLINE_EXCEEDED', STILL_WAITING)
    return new StoreError(cause.code, cause.message, { cause, waitingFor: cause.waitingFor })
  }
}
