/**
 * The sublevels of a client: abstract-level's sublevels, with the client's additional methods.
 *
 * Keys and prefixes omit the sublevel's own prefix, and use its encodings. Watch cursors refer to stored keys, so a
 * watch on the client can resume from a sublevel's cursor for the same stored prefix, and vice versa.
 *
 * Owns the signal that ends a sublevel's watches when it closes.
 */
import {
  type AbstractBatchOptions,
  type AbstractClearOptions,
  type AbstractDelOptions,
  type AbstractGetManyOptions,
  type AbstractGetOptions,
  type AbstractIterator,
  type AbstractIteratorOptions,
  type AbstractKeyIterator,
  type AbstractKeyIteratorOptions,
  type AbstractPutOptions,
  AbstractSublevel,
  type AbstractSublevelOptions,
  type AbstractValueIterator,
  type AbstractValueIteratorOptions
} from '#abstract-level'
import { whenAborted } from '../../membership/base/index.ts'
import { openDespiteFakeTimers } from '../../membership/environment/index.ts'
import { StoreError } from '../base/errors.ts'
import { batchWithExtras, hasExtras } from './writes/batch-extras.ts'
import { batchOptions, ChainedBatch } from './writes/chained-batch.ts'
import { forParent, namesSublevel } from './requests/call-arguments.ts'
import { isBuiltIn } from './base/encodings.ts'
import { OPTIONS, refuseCallOptions } from './requests/method-options.ts'
import { BaseSublevel } from './base-classes.ts'
import { levelCall, passOn, syncLevelCall } from './requests/level-call.ts'
import { withCompleteErrors } from './base/level-errors.ts'
import type { ClientBatchOperation, CountOptions, IncrementOptions, TouchOptions } from './base/options.ts'
import type { CounterEntry } from './writes/increments.ts'
import {
  clearOptions,
  encodeCountOptions,
  iteratorOptions,
  storedKey,
  storedPrefix,
  withEncodedPrefix
} from './ranges/range.ts'
import { type Resource, RESOURCES, type Resources } from './resources.ts'
import { type Snapshot, type SnapshotOptions, snapshotOptions } from './snapshot/snapshot.ts'
import type { AnySublevel, Transaction, TransactionOptions } from './transactions/transaction.ts'
import { lengthOf, readEntries, type VersionedEntry, writeEntries } from './requests/versions.ts'
import type { SyncEvent, WatchOptions } from './watch/events.ts'
import type { Watcher } from './watch/watcher.ts'

export type Format = Buffer | Uint8Array

/** Starts a watch of stored keys. The client passes this function to its sublevels. */
type WatchBytes = <K, V>(
  watch: BytesWatch<K, V>,
  options: WatchOptions | null | undefined
) => Watcher<K, V, SyncEvent<K, V>>

export interface BytesWatch<K, V> {
  readonly prefix: Uint8Array
  readonly decodeKey: (key: Buffer) => K
  readonly decodeValue: (value: Buffer) => V
  /** Ends the watch with STORE_CLOSED, as closing the client does. */
  readonly closing?: AbortSignal
}

/** An abstract-level encoding. It encodes to a string if its format is `utf8`, and otherwise to bytes. */
interface Coder<T> {
  readonly format: 'buffer' | 'view' | 'utf8'
  readonly encode: (value: T) => unknown
  readonly decode: (stored: never) => T
}

/** The methods of a database that convert its keys to stored keys. */
interface KeySpace {
  keyEncoding(): unknown
  valueEncoding(): unknown
  prefixKey(key: never, format: never): unknown
}

const decodeWith =
  <T>({ format, decode }: Coder<T>) =>
  (stored: Buffer): T =>
    decode((format === 'utf8' ? stored.toString() : stored) as never)

/**
 * Converts a watch of a database's own keys to a watch of stored keys.
 * @throws {Error} LEVEL_INVALID_KEY for null and undefined
 */
export function bytesWatch<K, V>(db: KeySpace, prefix: K): BytesWatch<K, V> {
  if (isBuiltIn(db.keyEncoding()) && typeof prefix === 'object' && prefix?.toString === Object.prototype.toString)
    throw new StoreError('STORE_INVALID_KEY', 'the first argument of watch is the prefix; pass options as the second')
  const stored = storedPrefix(db, prefix)
  const [keys, values] = [db.keyEncoding() as Coder<K>, db.valueEncoding() as Coder<V>]
  const own = storedKey(db, new Uint8Array(0), 'view').length
  const decodeKey = decodeWith(keys)
  return {
    prefix: stored,
    decodeKey: key => decodeKey(key.subarray(own)),
    decodeValue: decodeWith(values)
  }
}

/** Names of the additional methods that clients and sublevels have, for abstract-level's manifest. */
export const SUBLEVEL_METHODS = Object.freeze({
  watch: true,
  count: true,
  increment: true,
  incrementEntry: true,
  touch: true,
  getEntry: true,
  getEntries: true,
  putEntry: true,
  delEntry: true,
  batchEntries: true,
  transaction: true
})

/** The client's methods that a sublevel calls with stored keys. Importing `Client` would make a cycle. */
interface Root {
  count(options: CountOptions<Uint8Array>): Promise<number>
  increment(key: Uint8Array, by: number | undefined, options: IncrementOptions<Uint8Array>): Promise<number>
  incrementEntry(key: Uint8Array, by: number | undefined, options: IncrementOptions<Uint8Array>): Promise<CounterEntry>
  touch(key: Uint8Array, options: TouchOptions<Uint8Array>): Promise<boolean>
  transaction<T>(body: (tx: Transaction<unknown, unknown>) => T | Promise<T>, options?: TransactionOptions): Promise<T>
}

/** abstract-level implements these methods, but does not declare them. */
const inherited = AbstractSublevel.prototype as object as Record<
  '_open' | '_clear' | '_put' | '_del',
  (...args: unknown[]) => Promise<void>
>

/** The class behind `ClientSublevel` (client.ts), which is the type that users see. */
export class WatchableSublevel<Parent, K = string, V = string> extends BaseSublevel<Parent, Format, K, V> {
  readonly [RESOURCES]: Resources
  readonly #watchBytes: WatchBytes
  /** Aborted when the sublevel starts to close. */
  #closing = new AbortController()

  constructor(parent: Parent, name: string | string[], options: AbstractSublevelOptions<K, V>, watchBytes: WatchBytes) {
    // abstract-level accepts lists of names, and a manifest from subclasses, but declares neither.
    const extended = { ...options, manifest: { additionalMethods: { ...SUBLEVEL_METHODS } } }
    super(parent, name as string, extended)
    this.#watchBytes = watchBytes
    this[RESOURCES] = (parent as Pick<this, typeof RESOURCES>)[RESOURCES].ofSublevel(this)
    this.on('closing', () => {
      this.#closing.abort()
    })
    this.on('opening', () => {
      if (this.#closing.signal.aborted) this.#closing = new AbortController()
    })
    this.on('newListener', (event: unknown) => {
      if (event === 'closing' || event === 'closed') this[RESOURCES].keepFor('listeners')
    })
    openDespiteFakeTimers(this)
  }

  override attachResource(resource: Resource): void {
    this[RESOURCES].attach(resource)
  }

  override detachResource(resource: Resource): void {
    this[RESOURCES].detach(resource)
  }

  watch(prefix: K, options?: WatchOptions | null): Watcher<K, V, SyncEvent<K, V>> {
    return syncLevelCall(() => {
      if (this.status === 'closing' || this.status === 'closed')
        throw new StoreError('STORE_CLOSED', 'the sublevel is not open')
      const watcher = this.#watchBytes({ ...bytesWatch<K, V>(this, prefix), closing: this.#closing.signal }, options)
      if (!watcher.ended.aborted) whenAborted(watcher.ended, this[RESOURCES].keepFor(watcher))
      return watcher
    })
  }

  override get<V2 = V>(key: unknown, options?: object): Promise<V2 | undefined> {
    return levelCall(this, 'get', OPTIONS.get, [key, options], (key, options) => super.get(key, options!))
  }

  override getMany<V2 = V>(keys: unknown[], options?: object): Promise<(V2 | undefined)[]> {
    return levelCall(this, 'getMany', OPTIONS.getMany, [keys, options], (keys, options) =>
      super.getMany(keys, options!)
    )
  }

  override has(key: unknown, options?: object): Promise<boolean> {
    return levelCall(this, 'has', OPTIONS.has, [key, options], (key, options) => super.has(key, options!))
  }

  override hasMany(keys: unknown[], options?: object): Promise<boolean[]> {
    return levelCall(this, 'hasMany', OPTIONS.hasMany, [keys, options], (keys, options) =>
      super.hasMany(keys, options!)
    )
  }

  override put(key: unknown, value: unknown, options?: object): Promise<void> {
    return levelCall(this, 'put', OPTIONS.put, [key, value, options], (key, value, options) => {
      if (namesSublevel(options)) return this.batch([{ type: 'put', key, value }], options)
      return super.put(key, value, options!)
    })
  }

  override del(key: unknown, options?: object): Promise<void> {
    return levelCall(this, 'del', OPTIONS.del, [key, options], (key, options) => {
      if (namesSublevel(options)) return this.batch([{ type: 'del', key }], options)
      return super.del(key, options!)
    })
  }

  // Validate here, because abstract-level would wait forever if the client rejected the options, and ignores an invalid
  // limit.

  override iterator<K2 = K, V2 = V>(options?: AbstractIteratorOptions<K2, V2>): AbstractIterator<this, K2, V2> {
    return syncLevelCall(() => withCompleteErrors(super.iterator(iteratorOptions(this, 'iterator', options))))
  }

  override keys<K2 = K>(options?: AbstractKeyIteratorOptions<K2>): AbstractKeyIterator<this, K2> {
    return syncLevelCall(() => withCompleteErrors(super.keys(iteratorOptions(this, 'keys', options))))
  }

  override values<K2 = K, V2 = V>(options?: AbstractValueIteratorOptions<K2, V2>): AbstractValueIterator<this, K2, V2> {
    return syncLevelCall(() => withCompleteErrors(super.values(iteratorOptions(this, 'values', options))))
  }

  override clear(options?: AbstractClearOptions<K>): Promise<void> {
    return levelCall(this, 'clear', undefined, [options], options => super.clear(clearOptions(this, options)))
  }

  /** @internal */
  async _open(options: object): Promise<void> {
    // abstract-level would add a handler to the parent's opening, which hides the caller of a failed `open` from V8.
    const parent = this.parent as Pick<this, 'status' | 'deferAsync'>
    if (parent.status === 'opening') await parent.deferAsync(() => Promise.resolve())
    await inherited._open.call(this, options)
  }

  /** @internal */
  async _clear(options: object): Promise<void> {
    await inherited._clear.call(this, withEncodedPrefix(this, options))
  }

  override snapshot(options?: SnapshotOptions): Snapshot {
    return syncLevelCall(() => super.snapshot(snapshotOptions(options)) as Snapshot)
  }

  count(options?: CountOptions<K>): Promise<number> {
    return levelCall(this, 'count', undefined, [options], options =>
      this.#client().count(encodeCountOptions(this, options))
    )
  }

  increment(key: K, by?: number, options?: IncrementOptions<K>): Promise<number> {
    return levelCall(this, 'increment', OPTIONS.increment, [key, by, options], async (key, by, options) => {
      if (this.status === 'opening') return await this.deferAsync(() => this.increment(key, by, options))
      return await this.#client().increment(this.#storedKey(key, options), by, { ...options, keyEncoding: 'view' })
    })
  }

  incrementEntry(key: K, by?: number, options?: IncrementOptions<K>): Promise<CounterEntry> {
    return levelCall(this, 'incrementEntry', OPTIONS.increment, [key, by, options], async (key, by, options) => {
      if (this.status === 'opening') return await this.deferAsync(() => this.incrementEntry(key, by, options))
      return await this.#client().incrementEntry(this.#storedKey(key, options), by, { ...options, keyEncoding: 'view' })
    })
  }

  touch(key: K, options: TouchOptions<K>): Promise<boolean> {
    return levelCall(this, 'touch', OPTIONS.touch, [key, options], async (key, options) => {
      if (this.status === 'opening') return await this.deferAsync(() => this.touch(key, options))
      return await this.#client().touch(this.#storedKey(key, options), { ...options, keyEncoding: 'view' })
    })
  }

  #storedKey(key: K, options: IncrementOptions<K> | undefined): Uint8Array {
    return storedKey(this, key, options?.keyEncoding)
  }

  #client(): Root {
    if (this.status === 'closing' || this.status === 'closed')
      throw (
        (this.db as { readonly openError?: Error }).openError ??
        new StoreError('STORE_CLOSED', 'the sublevel is not open')
      )
    return this.db as Root
  }

  override batch(...args: [] | [unknown] | [unknown, unknown]): ChainedBatch<this, K, V> & Promise<void> {
    const batch = super.batch.bind(this) as (...args: unknown[]) => ChainedBatch<this, K, V> & Promise<void>
    // abstract-level creates a chained batch only if there are no arguments.
    if (args.length === 0) return syncLevelCall(batch)
    return levelCall(this, 'batch', OPTIONS.batch, [args[0], args[1]], (operations, options) =>
      hasExtras(operations, options)
        ? batchWithExtras(this, operations, options ?? undefined, batch)
        : batch(operations, options)
    ) as ReturnType<typeof batch>
  }

  async transaction<T>(body: (tx: Transaction<K, V>) => T | Promise<T>, options?: TransactionOptions): Promise<T> {
    const client = this.db as Root
    // The client rejects anything but a function.
    return await client.transaction(
      typeof body === 'function' ? tx => body(tx.sublevel(this as object as AnySublevel<K, V>)) : body,
      options
    )
  }

  getEntry(key: K, options?: AbstractGetOptions<K, V>): Promise<VersionedEntry<V> | undefined> {
    return levelCall(
      this,
      'getEntry',
      OPTIONS.get,
      [key, options],
      async (key, options) => (await readEntries<V>(this, [key], options))[0]
    )
  }

  getEntries(keys: K[], options?: AbstractGetManyOptions<K, V>): Promise<(VersionedEntry<V> | undefined)[]> {
    return levelCall(this, 'getEntries', OPTIONS.getMany, [keys, options], (keys, options) =>
      readEntries<V>(this, keys, options)
    )
  }

  putEntry(key: K, value: V, options?: AbstractPutOptions<K, V>): Promise<number> {
    return levelCall(this, 'putEntry', OPTIONS.put, [key, value, options], async (key, value, options) => {
      const [version] = await writeEntries(given => this.put(key, value, given), 1, options)
      return version!
    })
  }

  delEntry(key: K, options?: AbstractDelOptions<K>): Promise<number> {
    return levelCall(this, 'delEntry', OPTIONS.del, [key, options], async (key, options) => {
      const [version] = await writeEntries(given => this.del(key, given), 1, options)
      return version!
    })
  }

  batchEntries(
    operations: Array<ClientBatchOperation<this, K, V>>,
    options?: AbstractBatchOptions<K, V>
  ): Promise<number[]> {
    return levelCall(this, 'batchEntries', OPTIONS.batch, [operations, options], (operations, options) =>
      writeEntries(given => this.batch(operations as never[], given), lengthOf(operations), options)
    )
  }

  _put(key: unknown, value: unknown, options: object): Promise<void> {
    return inherited._put.call(this, key, value, forParent(this, options))
  }

  _del(key: unknown, options: object): Promise<void> {
    return inherited._del.call(this, key, forParent(this, options))
  }

  /** The parent would copy the options into every operation, including those that a hook of this sublevel added. */
  async _batch(operations: readonly object[], options: object): Promise<void> {
    const parent = this.parent as { batch(operations: readonly object[], options: object): Promise<void> }
    await passOn(() => parent.batch(operations, batchOptions(forParent(this, options))))
  }

  override sublevel(name: string | string[], options?: AbstractSublevelOptions<unknown, unknown>): never {
    return syncLevelCall(() => {
      refuseCallOptions(options, 'a sublevel')
      return super.sublevel(name, options!) as never
    })
  }

  _chainedBatch(): ChainedBatch<this, K, V> {
    return new ChainedBatch(this)
  }

  /** Called by abstract-level to create a sublevel. */
  _sublevel(name: string | string[], options: AbstractSublevelOptions<K, V>): WatchableSublevel<this, K, V> {
    return new WatchableSublevel(this, name, options, this.#watchBytes)
  }
}
