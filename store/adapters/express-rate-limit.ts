/**
 * `coterie/express-rate-limit`: a store for express-rate-limit.
 *
 * Each client has one counter, whose TTL is its window. The window starts with the client's first request and is timed
 * by the cluster, so it does not depend on the clocks of the web servers.
 */
import { type AnyClient, isOverdue, prefixOf, type PrefixOptions, TEXT, toTtlMs } from './keyspace.ts'

export type { PrefixOptions } from './keyspace.ts'

/** The state of one client's window. */
export interface RateLimitInfo {
  /** The number of requests in the window. */
  totalHits: number
  /** When the window ends. */
  resetTime: Date
}

/**
 * Counts requests in a cluster, so that all web servers share one limit:
 * `rateLimit({ store: new CoterieRateLimitStore(db) })`. Give each limiter its own store and prefix.
 */
export class CoterieRateLimitStore {
  /** The prefix of the counters' keys. */
  readonly prefix: string
  readonly #db: AnyClient
  #windowMs = 60_000

  /** @throws {StoreError} STORE_INVALID_OPTIONS */
  constructor(db: AnyClient, options: PrefixOptions = {}) {
    this.prefix = prefixOf(db, options, 'rate-limit/')
    this.#db = db
  }

  /** Called by express-rate-limit with the options of the limiter. */
  init({ windowMs }: { readonly windowMs: number }): void {
    this.#windowMs = toTtlMs(windowMs)
  }

  /** Returns the current window of a client, if it has one. */
  async get(key: string): Promise<RateLimitInfo | undefined> {
    const entry = await this.#db.getEntry<string, string>(this.prefix + key, TEXT)
    if (entry === undefined || isOverdue(entry)) return undefined
    return { totalHits: Number(entry.value), resetTime: new Date(Date.now() + (entry.ttlMs ?? this.#windowMs)) }
  }

  /** Counts a request, exactly once even if a node fails meanwhile. */
  async increment(key: string): Promise<RateLimitInfo> {
    const hits = await this.#add(key, 1)
    if (hits === 1) return { totalHits: 1, resetTime: new Date(Date.now() + this.#windowMs) }
    return { totalHits: Math.max(1, hits), resetTime: (await this.get(key))?.resetTime ?? new Date() }
  }

  /** Takes back a request that should not count. */
  async decrement(key: string): Promise<void> {
    // The request may belong to a window that has ended or was reset. The next window must not start with a credit.
    if ((await this.#add(key, -1)) < 0) await this.#add(key, 1)
  }

  /** Ends the window of a client. */
  async resetKey(key: string): Promise<void> {
    await this.#db.del(this.prefix + key, TEXT)
  }

  /** Ends the windows of all clients. */
  async resetAll(): Promise<void> {
    await this.#db.clear({ keyEncoding: 'utf8', prefix: this.prefix })
  }

  #add(key: string, by: number): Promise<number> {
    return this.#db.increment(this.prefix + key, by, { keyEncoding: 'utf8', ttlMs: this.#windowMs, keepTtl: true })
  }
}
