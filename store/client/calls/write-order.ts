/**
 * Makes a client's writes to a key take effect in the order of their calls, even if the caller does not await them
 * (rule S19).
 *
 * A write is held back until the earlier writes to its keys have settled, however they end. The exception keeps a hot
 * key fast: small writes cannot overtake each other on a connection, and the leader's node keeps their order
 * (../../server/commands/client-order.ts). So one follows another at once if that is on its way to the leader. Under
 * overload, a write also follows an earlier one into the client's queue, which serves the calls that can still succeed.
 * Holding it back here would start every write just before its deadline.
 *
 * Batches that increment the same counter commute, so they run together. They form a *pool*, which has their place in
 * the order.
 *
 * A `clear` waits for the earlier writes in its range. Later writes claim their keys from it, and wait only for those
 * to be cleared. The keys of a user's command are unknown. It waits for the earlier writes within its tag, but only the
 * commands of that tag wait for it. The records of locks and services are not ordered, because their leases must be
 * renewed in time.
 *
 * Owns nothing: `HeldWrites` has the timers.
 */
import { Fifo } from '../../../membership/base/index.ts'
import type { Clock } from '../../../membership/environment/index.ts'
import { routingKey } from '../../../ring/index.ts'
import { callSignal } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import { isBelow, isWithin, type KeyRange, keyText, sameKey, tagOfRange } from '../../protocol/records/key-range.ts'
import { RESTORE_UNFINISHED } from '../../protocol/cluster/restore-state.ts'
import type { Call } from './call.ts'
import { HeldWrites, type HeldWritesCallbacks, type WaitLimits } from './held-writes.ts'
import { type KeySlot, KeyTable } from './key-table.ts'
import { callDeadlineMs, type CallOptions } from '../base/options.ts'
import { WriteTurn } from './turn.ts'

export interface WriteOrderCallbacks extends HeldWritesCallbacks {
  /** True if a small write that is sent to the call's partition now cannot arrive before the call. */
  readonly isUnderway: (call: Call) => boolean
  /** True if `call` is queued because calls miss their deadlines at a busy node, and `next` would be queued with it. */
  readonly isCongested: (call: Call, next: Call) => boolean
  /** True if the nodes are refusing this client's calls because of a restore. */
  readonly isRestoring: () => boolean
}

/** A `clear`. */
export interface RangeWrite {
  readonly range: KeyRange
  /** True if it has a limit, so that the keys which it deletes depend on all others in the range. */
  readonly isLimited: boolean
  /** Called before a later write to these keys enters the order. It may call `runClaim` for them. */
  claim(keys: readonly Uint8Array[]): void
}

/**
 * How many clears from the same key may take claims at a time. A claim costs a read, so later writes wait for any
 * further ones instead.
 */
const EQUAL_CLEARS_MAX = 16

type Turn = WriteTurn<Call>
/** A write of several requests. `since` is the time at which its deadline starts. */
type Write<T> = (since: number) => Promise<T>
type OrderedCall = Call & { readonly payload: { readonly kind: 'write' | 'run' } }

const isOrdered = (call: Call): call is OrderedCall =>
  (call.payload.kind === 'write' || call.payload.kind === 'run') && call.traits.waitsFor === 'writes'

const keysOf = ({ payload }: OrderedCall): Uint8Array[] =>
  payload.kind === 'run' ? [payload.tag] : payload.operations.map(({ key }) => key)

const overloaded = (): StoreError =>
  new StoreError('STORE_OVERLOADED', 'too many writes are waiting in this client: await some before starting more')

export class WriteOrder {
  readonly #clock: Clock
  readonly #limits: WaitLimits
  readonly #callbacks: WriteOrderCallbacks
  readonly #held: HeldWrites
  /** By key, the latest unfinished write. */
  readonly #latest = new KeyTable<Turn>()
  /** In the order of their calls. */
  readonly #clears = new Map<Turn, RangeWrite>()
  /** Those of `#clears` that have a limit, and those that take no claims. */
  readonly #limited = new Set<Turn>()
  readonly #surplus = new Set<Turn>()
  /** By the start of their ranges, the number of unsettled clears. */
  readonly #equalClears = new Map<string, number>()
  /** The unfinished writes since the last command, which moves them to `#byTag`. Undefined before the first command. */
  #unlisted: Set<Turn> | undefined
  readonly #byTag = new Map<string, Set<Turn>>()
  /** The unfinished pools, each with the write that precedes it. A pool is a turn that only its members keep open. */
  readonly #pools = new Map<Turn, Turn | undefined>()
  /** Writes whose successors have yet to be told that they have finished. A long queue must not become a recursion. */
  readonly #finished = new Fifo<Turn>()
  /** By key text, the functions that send deferred writes. */
  readonly #deferred = new Map<string, () => void>()
  #isAdvancing = false

  constructor(clock: Clock, limits: WaitLimits, callbacks: WriteOrderCallbacks) {
    this.#clock = clock
    this.#limits = limits
    this.#callbacks = callbacks
    this.#held = new HeldWrites(clock, limits, callbacks)
  }

  /** True if no write is in the order. For tests. */
  get isEmpty(): boolean {
    const unlisted = this.#unlisted?.size ?? 0
    return (
      this.#latest.size + this.#clears.size + this.#pools.size + unlisted + this.#byTag.size + this.#held.size === 0
    )
  }

  /** Submits calls with the same deadline: each write when it is its turn, and all others now. */
  pass(calls: readonly Call[], options: CallOptions | undefined): void {
    let areReady = true
    for (const call of calls) {
      if (!isOrdered(call)) continue
      if (this.#deferred.size > 0) this.#sendDeferred(call.purpose === 'userCode' ? undefined : keysOf(call))
      if (this.#held.isFull) this.#callbacks.fail(call, overloaded())
      else {
        const turn = this.#enter(call, options)
        if (turn.blockers === 0) continue
        this.#held.holdCall(turn, call, options)
      }
      areReady = false
    }
    const ready = areReady ? calls : calls.filter(({ turn, state }) => turn?.wait === undefined && state !== 'settled')
    if (ready.length > 0) this.#callbacks.submit(ready)
  }

  /**
   * Keeps the place of a write that its caller has yet to send. `send` is called once: before a later write of the key
   * enters the order, or else by the returned function.
   * @param name the key, as `keyText` returns it
   */
  defer(name: string, send: () => void): () => void {
    const sendOnce = (): void => {
      if (this.#deferred.get(name) !== sendOnce) return
      this.#deferred.delete(name)
      send()
    }
    this.#deferred.get(name)?.()
    this.#deferred.set(name, sendOnce)
    return sendOnce
  }

  /** @param keys undefined for all */
  #sendDeferred(keys?: readonly Uint8Array[]): void {
    if (this.#deferred.size === 0) return
    for (const name of keys?.map(key => keyText(key)) ?? [...this.#deferred.keys()]) this.#deferred.get(name)?.()
  }

  /** Must be called when a call has settled. */
  settled(call: Call, error?: StoreError): void {
    const { turn } = call
    call.turn = undefined
    if (turn !== undefined) this.#settle(turn, error)
  }

  /**
   * Runs a write of several requests when it is its turn.
   * @param counters further keys, which it only increments
   * @throws {StoreError} STORE_DEADLINE_EXCEEDED; STORE_ABORTED; STORE_OVERLOADED; STORE_INVALID_OPTIONS
   */
  run<T>(
    keys: readonly Uint8Array[],
    options: CallOptions | undefined,
    write: Write<T>,
    counters: readonly Uint8Array[] = []
  ): Promise<T> {
    const all = counters.length === 0 ? keys : keys.concat(counters)
    this.#sendDeferred(all)
    return this.#run(options, write, turn => {
      this.#claim(turn, all)
      this.#enterKeys(turn, keys)
      for (const key of counters) this.#enterPool(turn, key)
      for (const pool of turn.successors ?? []) pool.isBounded &&= turn.isBounded
    })
  }

  /** Like `run`, for the part of a `clear` that a later write has claimed. */
  runClaim(keys: readonly Uint8Array[], options: CallOptions, write: Write<void>): Promise<void> {
    return this.#run(options, write, turn => this.#enterKeys(turn, keys))
  }

  /** Like `run`, for a `clear`. */
  async runClear(clear: RangeWrite, options: CallOptions, write: Write<void>): Promise<void> {
    this.#sendDeferred()
    const from = keyText(clear.range.from)
    const equal = this.#equalClears.get(from) ?? 0
    this.#equalClears.set(from, equal + 1)
    try {
      await this.#run(options, write, turn => this.#enterClear(turn, clear, equal))
    } finally {
      const left = this.#equalClears.get(from)! - 1
      if (left === 0) this.#equalClears.delete(from)
      else this.#equalClears.set(from, left)
    }
  }

  async #run<T>(options: CallOptions | undefined, write: Write<T>, enter: (turn: Turn) => void): Promise<T> {
    const deadlineMs = callDeadlineMs(options, this.#limits.deadlineMs)
    const signal = callSignal(options)
    if (this.#held.isFull) throw overloaded()
    const turn = new WriteTurn<Call>(undefined, deadlineMs <= this.#limits.deadlineMs)
    enter(turn)
    this.#unlisted?.add(turn)
    let failure: unknown
    try {
      return await write(turn.blockers === 0 ? this.#clock.now() : await this.#held.wait(turn, options, signal))
    } catch (error) {
      failure = error instanceof StoreError ? this.#withCause(error) : error
      throw failure
    } finally {
      this.#settle(turn, failure)
    }
  }

  /** A batch or a `clear` may spend its deadline waiting in this client, where no response tells it of a restore. */
  #withCause(error: StoreError): StoreError {
    if (error.code !== 'STORE_DEADLINE_EXCEEDED' || !this.#callbacks.isRestoring()) return error
    return new StoreError('STORE_RESTORING', RESTORE_UNFINISHED, { definite: error.definite, cause: error })
  }

  // Entering the order

  #enter(call: OrderedCall, options: CallOptions | undefined): Turn {
    const { payload } = call
    const turn = (call.turn = new WriteTurn<Call>(call, (options?.deadlineMs ?? 0) <= this.#limits.deadlineMs))
    if (this.#clears.size > 0) this.#claim(turn, keysOf(call))
    if (payload.kind === 'write') turn.slots = payload.operations.map(({ key }) => this.#enterKey(turn, key))
    else {
      this.#enterKeys(turn, [payload.tag])
      if (call.purpose === 'userCode') this.#enterTag(turn, payload.tag)
    }
    this.#unlisted?.add(turn)
    return turn
  }

  #enterClear(turn: Turn, clear: RangeWrite, equal: number): void {
    const { range, isLimited } = clear
    for (const { key, item } of this.#latest.slots()) if (isWithin(key, range)) this.#link(item, turn)
    for (const earlier of isLimited ? this.#clears.keys() : this.#limited) {
      const other = this.#clears.get(earlier)!.range
      if (isBelow(range.from, other.to) && isBelow(other.from, range.to)) this.#link(earlier, turn)
    }
    this.#clears.set(turn, clear)
    // A clear with a limit must take claims. Otherwise a later clear could delete a key before this one has counted it.
    if (isLimited) this.#limited.add(turn)
    else if (equal >= EQUAL_CLEARS_MAX) this.#surplus.add(turn)
  }

  #claim(turn: Turn, keys: readonly Uint8Array[]): void {
    this.#clears.forEach((clear, earlier) => {
      const isCleared = (key: Uint8Array): boolean => isWithin(key, clear.range)
      if (!keys.some(isCleared)) return
      if (this.#surplus.has(earlier)) this.#link(earlier, turn)
      else clear.claim(keys.filter(isCleared))
    })
  }

  #enterKeys(turn: Turn, keys: readonly Uint8Array[]): void {
    turn.slots = keys.map(key => this.#enterKey(turn, key))
  }

  #enterKey(turn: Turn, key: Uint8Array): KeySlot<Turn> {
    const slot = this.#latest.ensure(key, turn)
    if (slot.item !== turn) {
      this.#link(slot.item, turn)
      slot.item = turn
      // The earlier caller may reuse its bytes once its write has settled.
      slot.key = key
    }
    return slot
  }

  /** A pool takes no members once anything waits for it, because a new member may have to wait for that. */
  #enterPool(turn: Turn, key: Uint8Array): void {
    const fresh = new WriteTurn<Call>(undefined, true)
    const slot = this.#latest.ensure(key, fresh)
    const latest = slot.item
    if (latest === turn) return
    if (!this.#pools.has(latest) || latest.successors !== undefined) {
      this.#pools.set(fresh, latest === fresh ? undefined : latest)
      this.#unlisted?.add(fresh)
      fresh.unfinished = 0
      fresh.slots = [slot]
      slot.item = fresh
      slot.key = key
    }
    const pool = slot.item
    const earlier = this.#pools.get(pool)
    if (earlier !== undefined && earlier.unfinished > 0) this.#link(earlier, turn)
    ;(turn.successors ??= []).push(pool)
    pool.unfinished++
  }

  /** Makes a command wait for the writes within its tag. Later commands wait for it, and so for them too. */
  #enterTag(turn: Turn, tag: Uint8Array): void {
    const routing = routingKey(tag)
    for (const [clear, { range }] of this.#clears)
      if (isWithin(tag, range) || sameKey(tagOfRange(range) ?? null, routing)) this.#link(clear, turn)
    this.#unlisted ??= new Set(this.#latest.slots().flatMap(({ item }) => (item === turn ? [] : item)))
    for (const write of this.#unlisted) {
      write.tags = [...new Set(write.slots.map(({ key }) => keyText(routingKey(key))))]
      for (const name of write.tags) this.#byTag.set(name, (this.#byTag.get(name) ?? new Set<Turn>()).add(write))
    }
    if (this.#unlisted.size > 0) this.#unlisted.clear()
    const name = keyText(routing)
    for (const earlier of this.#byTag.get(name) ?? []) this.#link(earlier, turn)
    this.#byTag.delete(name)
  }

  #link(earlier: Turn, later: Turn): void {
    if (earlier.successors?.at(-1) === later) return
    ;(earlier.successors ??= []).push(later)
    later.unfinished++
    if (this.#follow(earlier, later)) return
    ;(earlier.blocked ??= []).push(later)
    later.blockers++
    later.isBounded &&= earlier.isBounded
  }

  /** Returns true if `later` need not wait for `earlier`. */
  #follow(earlier: Turn, later: Turn): boolean {
    if (!this.#mayFollow(earlier, later)) return false
    ;(later.followed ??= []).push(earlier)
    return true
  }

  /** A node keeps the order of writes, and of the commands of one tag. But a write overtakes a command. */
  #mayFollow(earlier: Turn, { call }: Turn): boolean {
    if (call === undefined || earlier.call === undefined) return false
    const staysBehind = call.isSmall && this.#callbacks.isUnderway(earlier.call)
    if (!staysBehind && !this.#callbacks.isCongested(earlier.call, call)) return false
    const { payload } = earlier.call
    return payload.kind !== 'run' || (call.payload.kind === 'run' && sameKey(call.payload.tag, payload.tag))
  }

  // Leaving the order

  #settle(turn: Turn, error: unknown): void {
    this.#held.settled(turn, error)
    if (--turn.unfinished > 0) return
    if (turn.successors === undefined) return this.#remove(turn)
    this.#finished.push(turn)
    if (this.#isAdvancing) return
    this.#isAdvancing = true
    for (let next = this.#finished.shift(); next !== undefined; next = this.#finished.shift()) this.#finish(next)
    this.#isAdvancing = false
  }

  #remove(turn: Turn): void {
    turn.followed = undefined
    for (const slot of turn.slots) if (slot.item === turn) this.#latest.delete(slot)
    if (this.#clears.size > 0 && this.#clears.delete(turn) && !this.#limited.delete(turn)) this.#surplus.delete(turn)
    if (this.#pools.size > 0) this.#pools.delete(turn)
    this.#unlisted?.delete(turn)
    if (turn.tags === undefined) return
    for (const name of turn.tags) {
      const turns = this.#byTag.get(name)
      if (turns?.delete(turn) === true && turns.size === 0) this.#byTag.delete(name)
    }
  }

  #finish(turn: Turn): void {
    this.#remove(turn)
    for (const later of turn.successors ?? []) if (--later.unfinished === 0) this.#finished.push(later)
    const { blocked = [], timeout } = turn
    // `blocked` grows while this loop runs: the writes that wait for one that has just been sent may follow it.
    for (const later of blocked) {
      later.timeout ??= timeout
      if (--later.blockers > 0) continue
      this.#held.start(later)
      const waiting = later.blocked
      if (waiting === undefined) continue
      later.blocked = []
      for (const next of waiting) (this.#follow(later, next) ? blocked : later.blocked).push(next)
    }
  }
}
