/**
 * `coterie/express-rate-limit`: a store for express-rate-limit.
 *
 * Each client has one counter, whose TTL is its window. The window starts with the client's first request and is timed
 * by the cluster, so it does not depend on the clocks of the web servers.
 */
import { optionChecks } from '../base/validation.ts'
import type { AnyClient } from '../client/client.ts'
import { CallOrder } from './call-order.ts'
import { isOverdue, prefixOf, type PrefixOptions, succeeds, TEXT, toTtlMs } from './keyspace.ts'
import { nameCallers } from '../base/caller-stack.ts'

export type { PrefixOptions } from './keyspace.ts'

/** The state of one client's window. */
export interface RateLimitInfo {
  /** The number of requests in the window. */
  totalHits: number
  /** When the window ends. */
  resetTime: Date
}

interface Counter {
  readonly hits: number
  readonly version: number
  readonly ttlMs?: number
}

/** A call of `increment` or `decrement`. */
type Step = 'hit' | 'refund'

/** The outcome of a turn's steps, as if each had run alone. */
interface Tally {
  /** The count after each step. */
  readonly totals: readonly number[]
  /** The number of refunds that remain to be subtracted. */
  readonly refunds: number
}

/** The calls for one client that wait together. The hits share one write and one read, and so do the refunds. */
interface Turn {
  readonly steps: Step[]
  readonly counted: Promise<Tally>
  readonly refunded: Promise<void>
  /** When the window of the hits ends, in milliseconds since the Unix epoch. */
  resetAt?: Promise<number>
}

/** A counter is busy if this many conditional writes have failed because it had risen. */
const RISES_MAX = 3

/**
 * Counts requests in a cluster, so that all web servers share one limit:
 * `rateLimit({ store: new CoterieRateLimitStore(db) })`. Give each limiter its own store and prefix.
 */
export class CoterieRateLimitStore {
  /** The prefix of the counters' keys. */
  readonly prefix: string
  readonly #db: AnyClient
  readonly #order = new CallOrder()
  /** For each key, the turn that has not started yet. */
  readonly #waiting = new Map<string, Turn>()
  #windowMs = 60_000
  #hasLimiter = false

  /** @throws {StoreError} STORE_INVALID_OPTIONS */
  constructor(db: AnyClient, options: PrefixOptions = {}) {
    this.prefix = prefixOf(db, options, 'rate-limit/')
    this.#db = db
  }

  static {
    nameCallers(this.prototype, ['get', 'increment', 'decrement', 'resetKey', 'resetAll'])
  }

  /**
   * Called by express-rate-limit with the options of the limiter.
   * @throws {StoreError} STORE_INVALID_OPTIONS if a limiter with another window already uses this store
   */
  init({ windowMs }: { readonly windowMs: number }): void {
    if (this.#hasLimiter && toTtlMs(windowMs) !== this.#windowMs)
      optionChecks.fail(
        'limiters with different windows cannot share one CoterieRateLimitStore: give each its own store and prefix'
      )
    this.#hasLimiter = true
    this.#windowMs = toTtlMs(windowMs)
  }

  /** Returns the current window of a client, if it has one. */
  async get(key: string): Promise<RateLimitInfo | undefined> {
    const stored = this.prefix + key
    const counter = await this.#order.read([stored], () => this.#read(stored))
    return counter && { totalHits: counter.hits, resetTime: new Date(Date.now() + (counter.ttlMs ?? this.#windowMs)) }
  }

  /** Counts a request, exactly once even if a node fails meanwhile. */
  async increment(key: string): Promise<RateLimitInfo> {
    const stored = this.prefix + key
    const [turn, place] = this.#join(stored, 'hit')
    const { totals } = await turn.counted
    const resetAt = await (turn.resetAt ??= this.#endOfWindow(stored))
    return { totalHits: Math.max(1, totals[place]!), resetTime: new Date(resetAt) }
  }

  /** Takes back a request that should not count. It neither starts nor moves a window, and the count stops at zero. */
  async decrement(key: string): Promise<void> {
    const [turn] = this.#join(this.prefix + key, 'refund')
    await turn.refunded
  }

  /** Ends the window of a client. */
  async resetKey(key: string): Promise<void> {
    const stored = this.prefix + key
    this.#waiting.delete(stored)
    await this.#order.write([stored], () => this.#db.del(stored, TEXT))
  }

  /** Ends the windows of all clients. */
  async resetAll(): Promise<void> {
    this.#waiting.clear()
    await this.#order.settled()
    await this.#db.clear({ keyEncoding: 'utf8', prefix: this.prefix })
  }

  /** Adds a step to the waiting turn of a key, or else to a new turn, which starts at once if the key is idle. */
  #join(key: string, step: Step): [turn: Turn, place: number] {
    const waiting = this.#waiting.get(key)
    if (waiting !== undefined) return [waiting, waiting.steps.push(step) - 1]
    const steps = [step]
    let isOpen = true
    const close = (): void => {
      isOpen = false
      if (this.#waiting.get(key)?.steps === steps) this.#waiting.delete(key)
    }
    const counted = this.#order.update([key], () => {
      close()
      return this.#count(key, steps)
    })
    // In an outage, a turn fails without starting.
    counted.catch(close)
    const refunded = this.#order.update([key], async () => {
      const { refunds } = await counted
      if (refunds > 0) await this.#subtract(key, refunds)
    })
    const turn = { steps, counted, refunded }
    if (isOpen) this.#waiting.set(key, turn)
    return [turn, 0]
  }

  /** Adds all hits at once, and replays the steps in their order from the count before. */
  async #count(key: string, steps: readonly Step[]): Promise<Tally> {
    const hits = steps.filter(step => step === 'hit').length
    if (hits === 0) return { totals: [], refunds: steps.length }
    const stored = await this.#add(key, hits, this.#windowMs)
    let total = stored - hits
    const totals = steps.map(step => (step === 'hit' ? ++total : total > 0 ? --total : total))
    return { totals, refunds: stored - total }
  }

  async #endOfWindow(key: string): Promise<number> {
    // Even a count of 1 can belong to an old window, whose other requests were taken back.
    const counter = await this.#read(key)
    const leftMs = counter === undefined ? 0 : (counter.ttlMs ?? this.#windowMs)
    // A counter that has lost its TTL, for example in an import, would block its client forever.
    if (counter !== undefined && counter.ttlMs === undefined)
      await this.#db.touch(key, { keyEncoding: 'utf8', ttlMs: this.#windowMs })
    return Date.now() + leftMs
  }

  async #read(key: string): Promise<Counter | undefined> {
    const entry = await this.#db.getEntry<string, string>(key, TEXT)
    return entry === undefined || isOverdue(entry) ? undefined : { ...entry, hits: Math.max(0, Number(entry.value)) }
  }

  /** @param ttlMs applies only if the counter does not exist */
  #add(key: string, by: number, ttlMs: number): Promise<number> {
    return this.#db.increment(key, by, { keyEncoding: 'utf8', ttlMs, keepTtl: true })
  }

  /** Subtracts from the current window with a conditional write, and gives up when that window ends. */
  async #subtract(key: string, count: number): Promise<void> {
    let counter = await this.#read(key)
    const [startedAt, windowLeftMs] = [performance.now(), counter?.ttlMs ?? Infinity]
    let rises = 0
    while (counter !== undefined && counter.hits > 0) {
      const { hits, version } = counter
      const rest = String(Math.max(0, hits - count))
      if (await succeeds(this.#db.put(key, rest, { ...TEXT, ifVersion: version, keepTtl: true }))) return
      counter = await this.#read(key)
      const [elapsedMs, leftMs] = [performance.now() - startedAt, counter?.ttlMs ?? Infinity]
      if (counter === undefined || leftMs > windowLeftMs || elapsedMs >= windowLeftMs) return
      if (counter.hits > hits) rises++
      if (rises >= RISES_MAX && counter.hits > count && leftMs > elapsedMs) return await this.#subtractBusy(key, count)
    }
  }

  /**
   * Subtracts without a condition, which would never hold while other servers keep incrementing. Such a counter is far
   * from zero unless it is reset at this moment, and then the excess is returned.
   */
  async #subtractBusy(key: string, count: number): Promise<void> {
    const hits = await this.#add(key, -count, 1)
    if (hits < 0) await this.#add(key, Math.min(count, -hits), 1)
  }
}
