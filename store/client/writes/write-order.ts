/**
 * Makes a client's writes to a key take effect in the order of their calls, even if the caller does not await them.
 *
 * A write is held back until the earlier writes to its keys have settled, however they end. The exception keeps a hot
 * key fast: small writes cannot overtake each other on a connection, so one follows another at once if that is on its
 * way to the leader. Only a retry, as after a failover, can reorder such writes. Under overload, a write also follows
 * an earlier one into the client's queue, which serves the calls that can still succeed. Holding it back here would
 * start every write just before its deadline.
 *
 * `clear` counts as a write to every key of its range. The keys of a user's command are unknown. It waits for the
 * earlier writes within its tag, but only the commands of that tag wait for it. The records of locks and services are
 * not ordered, because their leases must be renewed in time.
 *
 * Waiting behind writes that succeed is backpressure, not an outage, so the client's default deadline starts when it is
 * a write's turn. If the earlier write timed out, it counts from the call instead, so that a queue for an unavailable
 * partition fails all at once. A `deadlineMs` that was given to the call always counts from the call.
 *
 * Owns the timers and signal listeners of the writes that it holds back.
 */
import { Fifo, whenAborted } from '../../../membership/base/index.ts'
import type { Clock } from '../../../membership/environment/index.ts'
import { routingKey } from '../../../ring/index.ts'
import { callSignal } from '../../validation.ts'
import { StoreError, type StoreErrorCode } from '../../errors.ts'
import { BUILT_IN } from '../../protocol/built-in-inputs.ts'
import { isInternalKey } from '../../protocol/internal-keys.ts'
import { compareKeys, isWithin, type KeyRange, keyText } from '../../protocol/key-range.ts'
import { RESTORE_UNFINISHED } from '../../protocol/restore-state.ts'
import type { Call } from '../calls/call.ts'
import { type KeySlot, KeyTable } from './key-table.ts'
import { callDeadlineMs, type CallOptions, type FilledSessionOptions } from '../options.ts'
import { type Hold, WriteTurn } from './turn.ts'

type Limits = Pick<FilledSessionOptions, 'deadlineMs' | 'operationsInFlightMax' | 'operationsWaitingMax'>

export interface WriteOrderHost {
  readonly submit: (calls: readonly Call[]) => void
  /** Fails a call that has not been submitted. */
  readonly fail: (call: Call, error: StoreError) => void
  /** True if a small write that is sent to the call's partition now cannot arrive before the call. */
  readonly isUnderway: (call: Call) => boolean
  /** True if `call` is queued because calls miss their deadlines at a busy node, and `next` would be queued with it. */
  readonly isCongested: (call: Call, next: Call) => boolean
  /** True if the nodes are refusing this client's calls because of a restore. */
  readonly isRestoring: () => boolean
  /** Returns the error that a call would fail with if its deadline passed now. */
  readonly deadlineError: (call: Call) => StoreError
}

/** The errors of a write that has used up its deadline. */
const TIMEOUT_CODES: readonly StoreErrorCode[] = Object.freeze([
  'STORE_DEADLINE_EXCEEDED',
  'PARTITION_UNAVAILABLE',
  'STORE_RESTORING',
  'STORE_WRONG_CLUSTER',
  'STORE_UNAUTHENTICATED',
  'STORE_NOT_SUPPORTED'
])

const STILL_WAITING =
  'the write was still waiting for an earlier write of this client to the same key at its deadline. ' +
  'Await that write first, or set a longer deadline'

const overloaded = (): StoreError =>
  new StoreError('STORE_OVERLOADED', 'too many writes are waiting in this client: await some before starting more')

type OrderedCall = Call & { readonly payload: { readonly kind: 'write' | 'run' } }

function isOrdered(call: Call): call is OrderedCall {
  const { payload } = call
  if (payload.kind === 'run') return !isInternalKey(payload.tag)
  if (payload.kind !== 'write' || payload.isClear === true) return false
  return payload.operations.length > 0 && !isInternalKey(payload.operations[0]!.key)
}

export class WriteOrder {
  readonly #clock: Clock
  readonly #limits: Limits
  readonly #host: WriteOrderHost
  /** By key, the latest unfinished write. */
  readonly #latest = new KeyTable<WriteTurn<Call>>()
  readonly #clears = new Set<WriteTurn<Call>>()
  /** The writes that a command could overtake. They move to `#byTag` only when a command needs them. */
  readonly #slow = new Set<WriteTurn<Call>>()
  readonly #byTag = new Map<string, Set<WriteTurn<Call>>>()
  /** Writes whose successors have yet to be told that they have finished. A long queue must not become a recursion. */
  readonly #finished = new Fifo<WriteTurn<Call>>()
  #isAdvancing = false
  #held = 0

  constructor(clock: Clock, limits: Limits, host: WriteOrderHost) {
    this.#clock = clock
    this.#limits = limits
    this.#host = host
  }

  /** Submits calls with the same deadline: each write when it is its turn, and all others now. */
  pass(calls: readonly Call[], options: CallOptions | undefined): void {
    let areReady = true
    for (const call of calls) {
      if (!isOrdered(call)) continue
      if (this.#isFull) this.#host.fail(call, overloaded())
      else {
        const turn = this.#enter(call, options)
        if (turn.blockers === 0) continue
        this.#holdCall(turn, call, options)
      }
      areReady = false
    }
    const ready = areReady ? calls : calls.filter(({ turn, state }) => turn?.hold === undefined && state !== 'settled')
    if (ready.length > 0) this.#host.submit(ready)
    for (const { turn } of calls) if (turn !== undefined && !this.#isUnderway(turn)) this.#slow.add(turn)
  }

  /** Must be called when a call has settled. */
  settled(call: Call, error?: StoreError): void {
    const { turn } = call
    call.turn = undefined
    if (turn !== undefined) this.#settle(turn, error)
  }

  /**
   * Runs a write of several requests when it is its turn.
   * @param write receives the time at which its deadline starts
   * @throws {StoreError} STORE_DEADLINE_EXCEEDED; STORE_ABORTED; STORE_OVERLOADED; STORE_INVALID_OPTIONS
   */
  async run<T>(
    target: readonly Uint8Array[] | KeyRange,
    options: CallOptions | undefined,
    write: (since: number) => Promise<T>
  ): Promise<T> {
    const deadlineMs = callDeadlineMs(options, this.#limits.deadlineMs)
    const signal = callSignal(options)
    if (this.#isFull) throw overloaded()
    const turn = new WriteTurn<Call>(undefined, deadlineMs <= this.#limits.deadlineMs)
    if ('from' in target) this.#enterRange(turn, target)
    else {
      turn.slots = target.map(key => this.#enterKey(turn, key))
      this.#slow.add(turn)
    }
    let failure: unknown
    try {
      return await write(turn.blockers === 0 ? this.#clock.now() : await this.#wait(turn, options, signal))
    } catch (error) {
      failure = error instanceof StoreError ? this.#withCause(error) : error
      throw failure
    } finally {
      this.#settle(turn, failure)
    }
  }

  // Entering the order

  get #isFull(): boolean {
    return this.#held >= this.#limits.operationsInFlightMax + this.#limits.operationsWaitingMax
  }

  #enter(call: OrderedCall, options: CallOptions | undefined): WriteTurn<Call> {
    const { payload } = call
    const turn = (call.turn = new WriteTurn<Call>(call, (options?.deadlineMs ?? 0) <= this.#limits.deadlineMs))
    if (payload.kind === 'write') turn.slots = payload.operations.map(({ key }) => this.#enterKey(turn, key))
    else {
      turn.slots = [this.#enterKey(turn, payload.tag)]
      if (payload.command.startsWith(BUILT_IN)) return turn
      this.#enterTag(turn, payload.tag)
      if (!call.isSmall) this.#awaitTag(turn, payload.tag)
    }
    return turn
  }

  #enterKey(turn: WriteTurn<Call>, key: Uint8Array): KeySlot<WriteTurn<Call>> {
    const slot = this.#latest.ensure(key, turn)
    if (slot.item !== turn) {
      this.#link(slot.item, turn)
      slot.item = turn
      // The earlier caller may reuse its bytes once its write has settled.
      slot.key = key
    }
    if (this.#clears.size > 0)
      for (const clear of this.#clears) if (isWithin(key, clear.range!)) this.#link(clear, turn)
    return slot
  }

  #enterRange(turn: WriteTurn<Call>, range: KeyRange): void {
    turn.range = range
    for (const { key, item } of this.#latest.slots()) if (isWithin(key, range)) this.#link(item, turn)
    this.#clears.add(turn)
  }

  /** Makes a command wait for the slow writes within its tag. Later commands wait for it, and so for them too. */
  #enterTag(turn: WriteTurn<Call>, tag: Uint8Array): void {
    for (const slow of this.#slow) {
      slow.tags = [...new Set(slow.slots.map(({ key }) => keyText(routingKey(key))))]
      for (const name of slow.tags)
        this.#byTag.set(name, (this.#byTag.get(name) ?? new Set<WriteTurn<Call>>()).add(slow))
    }
    if (this.#slow.size > 0) this.#slow.clear()
    if (this.#byTag.size === 0) return
    const name = keyText(routingKey(tag))
    for (const earlier of this.#byTag.get(name) ?? []) this.#link(earlier, turn)
    this.#byTag.delete(name)
  }

  /** Makes a large command wait for all writes within its tag, because it can overtake even those that are underway. */
  #awaitTag(turn: WriteTurn<Call>, tag: Uint8Array): void {
    const routing = routingKey(tag)
    for (const { key, item } of this.#latest.slots())
      if (item !== turn && compareKeys(routingKey(key), routing) === 0) this.#link(item, turn)
  }

  #link(earlier: WriteTurn<Call>, later: WriteTurn<Call>): void {
    if (earlier.successors?.at(-1) === later) return
    ;(earlier.successors ??= []).push(later)
    later.unfinished++
    if (this.#mayFollow(earlier, later)) return
    ;(earlier.blocked ??= []).push(later)
    later.blockers++
    later.isBounded &&= earlier.isBounded
  }

  #isUnderway({ call }: WriteTurn<Call>): boolean {
    return call !== undefined && this.#host.isUnderway(call)
  }

  /** A leader logs writes as they arrive, and runs the commands of a tag in order. But a write overtakes a command. */
  #mayFollow(earlier: WriteTurn<Call>, { call }: WriteTurn<Call>): boolean {
    if (call === undefined || earlier.call === undefined) return false
    const staysBehind = call.isSmall && this.#host.isUnderway(earlier.call)
    if (!staysBehind && !this.#host.isCongested(earlier.call, call)) return false
    const { payload } = earlier.call
    if (payload.kind !== 'run') return true
    return call.payload.kind === 'run' && compareKeys(call.payload.tag, payload.tag) === 0
  }

  // Holding writes back

  #holdCall(turn: WriteTurn<Call>, call: Call, options: CallOptions | undefined): void {
    call.submittedAt = this.#clock.now()
    const start = (since: number): void => {
      if (options?.deadlineMs === undefined) call.deadline = since + this.#limits.deadlineMs
      this.#host.submit([call])
    }
    this.#hold(turn, options, start, error => this.#host.fail(call, error))
  }

  /** Resolves with the time at which the write's deadline starts. */
  async #wait(
    turn: WriteTurn<Call>,
    options: CallOptions | undefined,
    signal: AbortSignal | undefined
  ): Promise<number> {
    let unlisten: (() => void) | undefined
    try {
      return await new Promise<number>((resolve, reject) => {
        this.#hold(turn, options, resolve, reject)
        if (signal === undefined) return
        const abort = (): void => {
          const message = 'the write was aborted before it was sent'
          this.#unhold(turn)?.fail(new StoreError('STORE_ABORTED', message, { cause: signal.reason }))
        }
        if (signal.aborted) abort()
        else unlisten = whenAborted(signal, abort)
      })
    } finally {
      unlisten?.()
    }
  }

  #hold(turn: WriteTurn<Call>, options: CallOptions | undefined, start: Hold['start'], fail: Hold['fail']): void {
    this.#held++
    const isDefaultDeadline = options?.deadlineMs === undefined
    const deadlineMs = options?.deadlineMs ?? this.#limits.deadlineMs
    const cancelTimer =
      isDefaultDeadline && turn.isBounded
        ? undefined
        : this.#clock.setTimer(deadlineMs, () => this.#unhold(turn)?.fail(this.#deadlineError(turn)))
    turn.hold = { calledAt: this.#clock.now(), deadlineMs, isDefaultDeadline, start, fail, cancelTimer }
  }

  #unhold(turn: WriteTurn<Call>): Hold | undefined {
    const { hold } = turn
    if (hold === undefined) return undefined
    turn.hold = undefined
    hold.cancelTimer?.()
    this.#held--
    return hold
  }

  /** Names an outage of the partition if one is known, because the earlier write is waiting for it too. */
  #deadlineError({ call, timeout }: WriteTurn<Call>): StoreError {
    const cause = timeout?.error ?? (call === undefined ? undefined : this.#host.deadlineError(call))
    if (cause === undefined || (timeout === undefined && cause.code === 'STORE_DEADLINE_EXCEEDED'))
      return new StoreError('STORE_DEADLINE_EXCEEDED', STILL_WAITING)
    return new StoreError(cause.code, cause.message, { waitingFor: cause.waitingFor })
  }

  /** A batch or a `clear` may spend its deadline waiting in this client, where no response tells it of a restore. */
  #withCause(error: StoreError): StoreError {
    if (error.code !== 'STORE_DEADLINE_EXCEEDED' || !this.#host.isRestoring()) return error
    return new StoreError('STORE_RESTORING', RESTORE_UNFINISHED, { definite: error.definite, cause: error })
  }

  // Leaving the order

  #settle(turn: WriteTurn<Call>, error: unknown): void {
    this.#unhold(turn)
    const hasStarted = turn.blockers === 0
    if (hasStarted && error instanceof StoreError && TIMEOUT_CODES.includes(error.code))
      turn.timeout ??= { error, call: turn.call }
    else if (hasStarted) turn.timeout = undefined
    if (--turn.unfinished > 0) return
    if (turn.successors === undefined) return this.#remove(turn)
    this.#finished.push(turn)
    if (this.#isAdvancing) return
    this.#isAdvancing = true
    for (let next = this.#finished.shift(); next !== undefined; next = this.#finished.shift()) this.#finish(next)
    this.#isAdvancing = false
  }

  #remove(turn: WriteTurn<Call>): void {
    for (const slot of turn.slots) if (slot.item === turn) this.#latest.delete(slot)
    if (turn.range !== undefined) this.#clears.delete(turn)
    if (this.#slow.size > 0) this.#slow.delete(turn)
    if (turn.tags === undefined) return
    for (const name of turn.tags) {
      const turns = this.#byTag.get(name)
      if (turns?.delete(turn) === true && turns.size === 0) this.#byTag.delete(name)
    }
  }

  #finish(turn: WriteTurn<Call>): void {
    this.#remove(turn)
    for (const later of turn.successors ?? []) if (--later.unfinished === 0) this.#finished.push(later)
    const { blocked = [], timeout } = turn
    // `blocked` grows while this loop runs: the writes that wait for one that has just been sent may follow it.
    for (const later of blocked) {
      later.timeout ??= timeout
      if (--later.blockers > 0) continue
      this.#start(later)
      const waiting = later.blocked
      if (waiting === undefined) continue
      later.blocked = []
      for (const next of waiting) (this.#mayFollow(later, next) ? blocked : later.blocked).push(next)
    }
  }

  #start(turn: WriteTurn<Call>): void {
    const hold = this.#unhold(turn)
    if (hold === undefined) return
    const { call, timeout } = turn
    const now = this.#clock.now()
    // A batch may have timed out because of another partition, which says nothing about this call.
    const isStalled = timeout !== undefined && (call === undefined || timeout.call !== undefined)
    if (!isStalled) turn.timeout = undefined
    const since = hold.isDefaultDeadline && !isStalled ? now : hold.calledAt
    if (since + hold.deadlineMs <= now) return hold.fail(this.#deadlineError(turn))
    if (call !== undefined) call.lastError = timeout?.call?.lastError
    hold.start(since)
  }

  /** True if no write is in the order. For tests. */
  get isEmpty(): boolean {
    return this.#latest.size + this.#clears.size + this.#slow.size + this.#byTag.size + this.#held === 0
  }
}
