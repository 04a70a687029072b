/** `coterie/keyv`: a storage adapter for Keyv 5 and 6. */
import { EventEmitter } from 'node:events'
import { type AnyClient, isOverdue, prefixOf, type PrefixOptions, succeeds, TEXT, toTtlMs } from './keyspace.ts'

export type { PrefixOptions } from './keyspace.ts'

/**
 * Stores the entries of a Keyv in a cluster: `new Keyv({ store: new CoterieKeyv(db) })`. Create one adapter for each
 * Keyv; they can share a client. The client stays open when Keyv disconnects.
 */
export class CoterieKeyv extends EventEmitter {
  /** Keyv 5 offers `iterator()` only for the dialects that it knows, and Coterie iterates like etcd. @internal */
  readonly opts = { dialect: 'etcd' }
  /** Set by Keyv. */
  namespace: string | undefined = undefined
  readonly #db: AnyClient
  readonly #prefix: string

  /** @throws {StoreError} STORE_INVALID_OPTIONS */
  constructor(db: AnyClient, options: PrefixOptions = {}) {
    super()
    this.#prefix = prefixOf(db, options, 'keyv/')
    this.#db = db
  }

  /** The prefix of the namespace. Escaping keeps the namespace `a` from containing the namespace `a/b`. */
  get #scope(): string {
    return `${this.#prefix}${encodeURIComponent(this.namespace ?? '')}/`
  }

  /** Returns a serialized value. Keyv checks its expiry. */
  async get(key: string): Promise<string | undefined> {
    return await this.#db.get<string, string>(this.#scope + key, TEXT)
  }

  /** Like `get`, for several keys. */
  async getMany(keys: string[]): Promise<(string | undefined)[]> {
    const stored = keys.map(key => this.#scope + key)
    return await this.#db.getMany<string, string>(stored, TEXT)
  }

  /** Whether a key exists and has not expired. */
  async has(key: string): Promise<boolean> {
    const entry = await this.#db.getEntry<string, string>(this.#scope + key, TEXT)
    return entry !== undefined && !isOverdue(entry)
  }

  /** Like `has`, for several keys. */
  async hasMany(keys: string[]): Promise<boolean[]> {
    return await Promise.all(keys.map(key => this.has(key)))
  }

  /** Stores a serialized value, with a TTL in milliseconds. */
  async set(key: string, value: unknown, ttl?: number): Promise<boolean> {
    await this.#db.put(this.#scope + key, value, { ...TEXT, ttlMs: ttl === undefined ? undefined : toTtlMs(ttl) })
    return true
  }

  /** Like `set`, for several entries. It is not atomic. */
  async setMany(entries: { key: string; value: unknown; ttl?: number }[]): Promise<boolean[]> {
    return await Promise.all(entries.map(({ key, value, ttl }) => this.set(key, value, ttl)))
  }

  /** Deletes a key. Of several concurrent calls, only one returns true, so a one-time token is used once. */
  async delete(key: string): Promise<boolean> {
    const stored = this.#scope + key
    // A further round means that another client has changed the key, so some client always makes progress.
    for (;;) {
      const entry = await this.#db.getEntry<string, string>(stored, TEXT)
      if (entry === undefined) return false
      if (await succeeds(this.#db.del(stored, { ...TEXT, ifVersion: entry.version }))) return !isOverdue(entry)
    }
  }

  /** Deletes several keys. Returns true if all of them existed. */
  async deleteMany(keys: string[]): Promise<boolean> {
    return (await Promise.all(keys.map(key => this.delete(key)))).every(Boolean)
  }

  /** Deletes the keys of the namespace. */
  async clear(): Promise<void> {
    await this.#db.clear({ keyEncoding: 'utf8', prefix: this.#scope })
  }

  /** Yields the keys and serialized values of the namespace, in key order. */
  async *iterator(): AsyncGenerator<[key: string, value: string], void> {
    const prefix = this.#scope
    for await (const [key, value] of this.#db.iterator<string, string>({ ...TEXT, prefix })) {
      yield [key.slice(prefix.length), value]
    }
  }
}
