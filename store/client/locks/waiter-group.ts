/**
 * The calls of one client that wait for one lock. The group tells each of them when to send `take` again (see
 * ../../server/commands/built-in/lock.ts).
 *
 * It watches the lock's partition for its own wake keys, so a handoff wakes one waiter in one client. When the lock's
 * record expires, all groups are told. Each then reads the records, which costs no log entry, and gives the groups
 * ahead of it time to act first. It also reads them after INSPECT_EVERY_MS without a change, in case its waiters
 * were lost together with the end of the log.
 *
 * Owns: a change feed, and one read or timer, while any waiter sleeps.
 */
import { delay, unlessAborted } from '../../../membership/environment/index.ts'
import {
  decodeLock,
  decodeQueue,
  groupOf,
  groupWakeKey,
  queueKey,
  waiterId,
  wakeKey
} from '../../protocol/records/lock-records.ts'
import { FROM_NOW } from '../../protocol/watch-messages.ts'
import { isPositionLost, isTransient, RETRY_MS } from '../base/outages.ts'
import { BACKGROUND } from '../calls/call.ts'
import type { CoordinationComponents } from './coordination.ts'
import type { ChangeFeed } from '../watch/feed.ts'

/** Maximum number of a group's waiters in the lock's queue. Further ones wait in the client, in order. */
const ADMITTED_MAX = 1000
/**
 * A group waits this long for each doubling of the number of groups ahead of it. The longest wait must be well below
 * that of a roll call.
 */
const YIELD_MS = 50
const INSPECT_EVERY_MS = 5000
/** 64 random bits. */
const GROUP_ID_LENGTH = 16

interface Sleeper {
  /** The log position of the waiter's last `take`. */
  readonly version: number
  readonly wake: () => void
  readonly fail: (error: unknown) => void
}

export class WaiterGroup {
  readonly #components: CoordinationComponents
  readonly #key: string
  readonly #id: string
  #count = 0
  /**
   * The admitted waiters, each with the log position of the last entry that woke it. Invariant: size <= ADMITTED_MAX.
   */
  readonly #admitted = new Map<string, number>()
  /** The other waiters, each with the function that admits it. */
  readonly #held = new Map<string, () => void>()
  readonly #sleepers = new Map<string, Sleeper>()
  /** Ends the current wait or inspection. Defined while the group listens. */
  #step: AbortController | undefined
  /** Defined while the group listens, except after the feed has failed. */
  #feed: ChangeFeed | undefined
  /** True from a failure until a new feed has its first position. Changes in between are lost. */
  #hasGap = false
  #onFeedNews: (() => void) | undefined
  /** A waiter whose `take` was logged before this position, but answered later, may have missed an event. */
  #eventPosition = 0
  #mustInspect = false

  constructor(components: CoordinationComponents, key: string) {
    this.#components = components
    this.#key = key
    this.#id = components.random.id().slice(0, GROUP_ID_LENGTH)
  }

  /** Adds a waiter, which must `leave` in the end. @returns its id */
  enter(): string {
    const id = waiterId(this.#id, this.#count++)
    if (this.#admitted.size < ADMITTED_MAX) this.#admitted.set(id, 0)
    else this.#held.set(id, () => {})
    return id
  }

  isAdmitted(id: string): boolean {
    return this.#admitted.has(id)
  }

  /** For a waiter that is not admitted: resolves when it is, or when the signal is aborted. */
  async admission(id: string, signal: AbortSignal): Promise<void> {
    await unlessAborted(new Promise<void>(admit => this.#held.set(id, admit)), { signal, onAbort: () => {} })
  }

  /** @returns true if that was the last waiter */
  leave(id: string): boolean {
    this.#held.delete(id)
    const [next] = this.#held
    if (this.#admitted.delete(id) && next !== undefined) {
      const [nextId, admit] = next
      this.#held.delete(nextId)
      this.#admitted.set(nextId, 0)
      admit()
    }
    return this.#admitted.size === 0
  }

  /**
   * Resolves when a queued waiter should send `take` again, or when the signal is aborted.
   * @param version the log position of its last `take`
   * @throws {StoreError} that the feed or a read failed with, unless it is transient
   */
  async sleep(id: string, version: number, signal: AbortSignal): Promise<void> {
    if (signal.aborted || this.#admitted.get(id)! > version) return
    const woken = new Promise<void>((wake, fail) => {
      this.#sleepers.set(id, { version, wake, fail })
      if (this.#step === undefined) void this.#listen(version)
      else if (version < this.#eventPosition) this.#inspectNow()
    })
    await unlessAborted(woken, { signal, onAbort: () => {} })
    // If the signal has ended the sleep, the waiter is still listed.
    this.#wake(id)
  }

  #wake(id: string): void {
    this.#sleepers.get(id)?.wake()
    if (this.#sleepers.delete(id) && this.#sleepers.size === 0) this.#step?.abort()
  }

  #inspectNow(): void {
    this.#mustInspect = true
    this.#step!.abort()
  }

  async #listen(version: number): Promise<void> {
    this.#eventPosition = version
    this.#mustInspect = false
    this.#hasGap = false
    while (this.#sleepers.size > 0) {
      const { signal } = (this.#step = new AbortController())
      try {
        await (this.#mustInspect ? this.#inspect(signal) : this.#readFeed(version, signal))
      } catch (error) {
        if (signal.aborted) continue
        this.#hasGap = true
        this.#closeFeed()
        await this.#recover(error, signal)
      }
    }
    this.#closeFeed()
    this.#step = undefined
  }

  async #recover(error: unknown, signal: AbortSignal): Promise<void> {
    if (isPositionLost(error) || isTransient(error)) {
      await delay(this.#components.clock, RETRY_MS, signal)
      return
    }
    for (const { fail } of this.#sleepers.values()) fail(error)
    this.#sleepers.clear()
  }

  #closeFeed(): void {
    this.#feed?.discard()
    this.#feed = undefined
  }

  /** Handles the next changes of the wake keys. @param after where to start if there is no feed yet */
  async #readFeed(after: number, signal: AbortSignal): Promise<void> {
    const prefix = Buffer.from(groupWakeKey(this.#key, this.#id))
    const feed = (this.#feed ??= this.#components.watch(prefix, this.#hasGap ? FROM_NOW : after, () =>
      this.#onFeedNews?.()
    ))
    const hasGapEnded = (): boolean => this.#hasGap && feed.positions[0] !== FROM_NOW
    const hasNews = (): boolean => feed.hasNext || hasGapEnded()
    if (!hasNews()) await this.#waitFor(hasNews, signal)
    let hasEvent = hasGapEnded() || (!signal.aborted && !feed.hasNext)
    if (hasGapEnded()) this.#hasGap = false
    const idStart = Buffer.byteLength(wakeKey(this.#key, ''))
    for (let change = feed.peek(); change !== undefined; change = feed.peek()) {
      feed.consume()
      // The lock's own key and the group's key are no longer than the prefix.
      if (change.key.length > prefix.length) this.#called(change.key.toString('utf8', idStart), change.seq)
      else hasEvent = true
    }
    if (!hasEvent) return
    this.#eventPosition = Math.max(this.#eventPosition, feed.positions[0]!)
    this.#mustInspect = true
  }

  /** Resolves when the feed has news, when the signal is aborted, or after INSPECT_EVERY_MS. */
  async #waitFor(hasNews: () => boolean, signal: AbortSignal): Promise<void> {
    const news = new Promise<void>(resolve => {
      this.#onFeedNews = () => {
        if (hasNews()) resolve()
      }
    })
    const deadline = { clock: this.#components.clock, ms: INSPECT_EVERY_MS, onTimeout: () => {} }
    await unlessAborted(news, { signal, onAbort: () => {}, deadline })
    this.#onFeedNews = undefined
  }

  /** The entry at `seq` wakes a waiter, which may still be waiting for the answer to an earlier `take`. */
  #called(id: string, seq: number): void {
    if (this.#admitted.has(id)) this.#admitted.set(id, seq)
    if (seq > (this.#sleepers.get(id)?.version ?? Infinity)) this.#wake(id)
  }

  async #inspect(signal: AbortSignal): Promise<void> {
    this.#mustInspect = false
    const due = await this.#findDue(signal)
    if (due === undefined) return
    if (due.groupsAhead > 0)
      await delay(this.#components.clock, YIELD_MS * (1 + Math.log2(1 + due.groupsAhead)), signal)
    const still = due.groupsAhead > 0 ? await this.#findDue(signal) : due
    if (still !== undefined) this.#wake(still.id)
  }

  /**
   * Reads the records, and wakes the waiters that are missing from the queue. @returns the first waiter, if it has
   * reason to send `take`
   */
  async #findDue(signal: AbortSignal): Promise<{ readonly id: string; readonly groupsAhead: number } | undefined> {
    // Waiters that fall asleep during the read may be missing from its result.
    const sleepers = new Set(this.#sleepers.keys())
    const keys = [this.#key, queueKey(this.#key)]
    const [recordText, queueText] = await this.#components.read(keys, { signal, ...BACKGROUND })
    const [record, queue] = [decodeLock(recordText), decodeQueue(queueText)]
    const queued = new Set(queue.map(({ id }) => id))
    for (const id of sleepers) if (!queued.has(id)) this.#wake(id)

    const first = queue.find(({ id }) => sleepers.has(id))
    if (first === undefined) return undefined
    if (record !== undefined && record.holder !== first.id && !first.isSuspect) return undefined
    // Once a roll call has expired, the next `take` drops the suspects.
    const ahead = queue.slice(0, queue.indexOf(first)).filter(({ isSuspect }) => record !== undefined || !isSuspect)
    return { id: first.id, groupsAhead: new Set(ahead.map(({ id }) => groupOf(id))).size }
  }
}
