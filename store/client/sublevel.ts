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
  type AbstractHasManyOptions,
  type AbstractHasOptions,
  type AbstractIterator,
  type AbstractIteratorOptions,
  type AbstractKeyIterator,
  type AbstractKeyIteratorOptions,
  type AbstractLevel,
  type AbstractPutOptions,
  AbstractSublevel,
  type AbstractSublevelOptions,
  type AbstractValueIterator,
  type AbstractValueIteratorOptions
} from '#abstract-level'
import { openDespiteFakeTimers } from '../../membership/environment/index.ts'
import { optionChecks } from '../checks.ts'
import { StoreError } from '../errors.ts'
import { batchWithChecks, hasChecks } from './batch-checks.ts'
import { batchOptions, ChainedBatch } from './chained-batch.ts'
import { ignoredOptionsOf } from './ignored-options.ts'
import { completeErrors, LEVEL_METHODS, rethrowFromListener, withCompleteErrors } from './level-errors.ts'
import type {
  BatchOptions,
  CallOptions,
  ClientBatchOperation,
  ClientChainedBatch,
  DelConditions,
  EncodingOptions,
  GivenEncoding,
  CountOptions,
  IncrementOptions,
  TouchOptions,
  PageOptions,
  PutOptions,
  ReadOptions,
  TypeOfEncoding,
  TypedOperation,
  TypedOperations
} from './options.ts'
import { clearOptions, encodeCountOptions, storedKey, withEncodedPrefix } from './range.ts'
import { type Snapshot, type SnapshotOptions, snapshotOptions } from './snapshot/snapshot.ts'
import { TransactionRun } from './transactions/run.ts'
import type { AnySublevel, Transaction, TransactionOptions } from './transactions/transaction.ts'
import { lengthOf, readEntries, readEntry, type VersionedEntry, writeEntries } from './versions.ts'
import type { SyncEvent, SyncWatchOptions, WatchOptions } from './watch/events.ts'
import type { Watcher } from './watch/watcher.ts'
import { isObjectText } from './object-warning.ts'
import type { WithEncoding, WithKeyEncoding, WithValueEncoding } from './typing.ts'

type Format = Buffer | Uint8Array

/** Starts a watch of stored keys. The client passes this function to its sublevels. */
export type WatchBytes = <K, V>(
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
  const stored = storedKey(db, prefix)
  const [keys, values] = [db.keyEncoding() as Coder<K>, db.valueEncoding() as Coder<V>]
  const own = storedKey(db, new Uint8Array(0), 'view').length
  const decodeKey = decodeWith(keys)
  if (typeof prefix === 'object' && !ArrayBuffer.isView(prefix) && isObjectText(stored))
    throw new StoreError('STORE_INVALID_KEY', 'the first argument of watch is the prefix; pass options as the second')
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
  touch: true,
  getEntry: true,
  getEntries: true,
  putEntry: true,
  delEntry: true,
  batchEntries: true,
  transaction: true
})

/**
 * The methods that a sublevel adds to abstract-level's, or extends with more options. Keys omit the sublevel's prefix,
 * and use its encodings.
 */
export interface SublevelMethods<K, V> {
  /**
   * Reads the value of a key in this sublevel, or undefined if it does not exist.
   * @throws as `Client.get`
   */
  get(key: K): Promise<V | undefined>
  get<K2 = K, V2 = V>(
    key: K2,
    options: AbstractGetOptions<K2, V2> & ReadOptions & WithEncoding
  ): Promise<V2 | undefined>
  get(key: K, options: AbstractGetOptions<K, V> & ReadOptions): Promise<V | undefined>
  get<K2 = K, V2 = V>(key: NoInfer<K2>, options: AbstractGetOptions<K2, V2> & ReadOptions): Promise<V2 | undefined>
  /**
   * Reads the values of several keys in this sublevel.
   * @throws as `Client.getMany`
   */
  getMany(keys: K[]): Promise<(V | undefined)[]>
  getMany<K2 = K, V2 = V>(
    keys: K2[],
    options: AbstractGetManyOptions<K2, V2> & ReadOptions & WithEncoding
  ): Promise<(V2 | undefined)[]>
  getMany(keys: K[], options: AbstractGetManyOptions<K, V> & ReadOptions): Promise<(V | undefined)[]>
  getMany<K2 = K, V2 = V>(
    keys: NoInfer<K2>[],
    options: AbstractGetManyOptions<K2, V2> & ReadOptions
  ): Promise<(V2 | undefined)[]>
  /**
   * Checks whether a key exists in this sublevel.
   * @throws as `Client.has`
   */
  has(key: K): Promise<boolean>
  has<K2 = K>(key: K2, options: AbstractHasOptions<K2> & ReadOptions & WithKeyEncoding): Promise<boolean>
  has<K2 = K>(key: NoInfer<K2>, options: AbstractHasOptions<K2> & ReadOptions): Promise<boolean>
  /**
   * Checks which keys exist in this sublevel.
   * @throws as `Client.hasMany`
   */
  hasMany(keys: K[]): Promise<boolean[]>
  hasMany<K2 = K>(keys: K2[], options: AbstractHasManyOptions<K2> & ReadOptions & WithKeyEncoding): Promise<boolean[]>
  hasMany<K2 = K>(keys: NoInfer<K2>[], options: AbstractHasManyOptions<K2> & ReadOptions): Promise<boolean[]>
  /**
   * Writes the value of a key in this sublevel, optionally with a condition or a TTL.
   * @throws as `Client.put`
   */
  put(key: K, value: V): Promise<void>
  put<K2 = K, V2 = V>(
    key: K2,
    value: V2,
    options: AbstractPutOptions<K2, V2> & PutOptions & CallOptions & WithValueEncoding
  ): Promise<void>
  put<K2 = K, V2 = V>(
    key: K2,
    value: NoInfer<V2>,
    options: AbstractPutOptions<K2, V2> & PutOptions & CallOptions & WithKeyEncoding
  ): Promise<void>
  put<K2 = K, V2 = V>(
    key: NoInfer<K2>,
    value: NoInfer<V2>,
    options: AbstractPutOptions<K2, V2> & PutOptions & CallOptions
  ): Promise<void>
  /**
   * Deletes a key of this sublevel.
   * @throws as `Client.del`
   */
  del(key: K): Promise<void>
  del<K2 = K>(key: K2, options: AbstractDelOptions<K2> & DelConditions & CallOptions & WithKeyEncoding): Promise<void>
  del<K2 = K>(key: NoInfer<K2>, options: AbstractDelOptions<K2> & DelConditions & CallOptions): Promise<void>
  /**
   * Applies a list of operations to this sublevel. Without arguments, returns a chained batch.
   * @throws as `Client.batch`
   */
  batch(): ClientChainedBatch<AbstractLevel<Format, K, V>, K, V>
  batch<K2 = K, V2 = V>(
    operations: Array<ClientBatchOperation<unknown, K2, V2>>,
    options: AbstractBatchOptions<K2, V2> & PutOptions & BatchOptions & WithEncoding
  ): Promise<void>
  batch<K2 = K, V2 = V>(
    operations: Array<TypedOperation<K2, V2>>,
    options?: AbstractBatchOptions<K2, V2> & PutOptions & BatchOptions
  ): Promise<void>
  batch<Sublevels extends [] | unknown[]>(
    operations: TypedOperations<K, V, Sublevels>,
    options?: AbstractBatchOptions<K, V> & PutOptions & BatchOptions
  ): Promise<void>
  /**
   * Like the client's `transaction`, with a `tx` for this sublevel.
   * @throws as `Client.transaction`
   */
  transaction<T>(body: (tx: Transaction<K, V>) => T | Promise<T>, options?: TransactionOptions): Promise<T>
  /**
   * Like the client's `snapshot`. Closing the sublevel closes the snapshot.
   * @throws as `Client.snapshot`
   */
  snapshot(options?: SnapshotOptions): Snapshot
  /** Iterates over a range of this sublevel in key order. */
  iterator(): AbstractIterator<AbstractLevel<Format, K, V>, K, V>
  iterator<K2 = K, V2 = V>(
    options: AbstractIteratorOptions<K2, V2> & PageOptions<K2>
  ): AbstractIterator<AbstractLevel<Format, K, V>, K2, V2>
  /** Like `iterator`, but returns only keys. */
  keys(): AbstractKeyIterator<AbstractLevel<Format, K, V>, K>
  keys<K2 = K>(
    options: AbstractKeyIteratorOptions<K2> & PageOptions<K2>
  ): AbstractKeyIterator<AbstractLevel<Format, K, V>, K2>
  /** Like `iterator`, but returns only values. */
  values(): AbstractValueIterator<AbstractLevel<Format, K, V>, K, V>
  values<K2 = K, V2 = V>(
    options: AbstractValueIteratorOptions<K2, V2> & PageOptions<K2>
  ): AbstractValueIterator<AbstractLevel<Format, K, V>, K2, V2>
  /**
   * Counts the keys of a range within this sublevel. Like iterators, it includes the keys of nested sublevels.
   *
   * @throws as `Client.count`
   */
  count<K2 = K>(options?: CountOptions<K2>): Promise<number>

  /**
   * Atomically adds `by` (1 by default) to the integer that a key of this sublevel holds as text, and returns the sum.
   *
   * @throws as `Client.increment`
   */
  increment(key: K, by?: number, options?: IncrementOptions<K>): Promise<number>

  /**
   * Restarts or removes the TTL of a key of this sublevel without changing its value. Returns false if the key is
   * absent.
   *
   * @throws as `Client.touch`
   */
  touch(key: K, options?: TouchOptions<K>): Promise<boolean>

  /**
   * Deletes a range of this sublevel, or all of it. This is not atomic.
   * @throws as `Client.clear`
   */
  clear(): Promise<void>
  clear<K2 = K>(options: AbstractClearOptions<K2> & PageOptions<K2>): Promise<void>
  /**
   * Like the client's `watch` with the `initial` option, for the keys of this sublevel.
   * @throws as `Client.watch`
   */
  watch(prefix: K, options: SyncWatchOptions): Watcher<K, V, SyncEvent<K, V>>
  /**
   * Like the client's `watch`, for keys of this sublevel only. `prefix` and the keys of events are without the
   * sublevel's own prefix, and its encodings apply. Closing the sublevel ends the watch, too.
   * @throws as `Client.watch`
   */
  watch(prefix: K, options?: WatchOptions | null): Watcher<K, V>
  /**
   * Reads the value of a key with its version and remaining TTL.
   * @throws as `Client.getEntry`
   */
  getEntry(key: K): Promise<VersionedEntry<V> | undefined>
  getEntry<K2 = K, V2 = V>(
    key: K2,
    options: AbstractGetOptions<K2, V2> & CallOptions & WithEncoding
  ): Promise<VersionedEntry<V2> | undefined>
  getEntry(key: K, options: AbstractGetOptions<K, V> & CallOptions): Promise<VersionedEntry<V> | undefined>
  getEntry<K2 = K, V2 = V>(
    key: NoInfer<K2>,
    options: AbstractGetOptions<K2, V2> & CallOptions
  ): Promise<VersionedEntry<V2> | undefined>
  /**
   * Like `getEntry`, for several keys.
   * @throws as `Client.getEntries`
   */
  getEntries(keys: K[]): Promise<(VersionedEntry<V> | undefined)[]>
  getEntries<K2 = K, V2 = V>(
    keys: K2[],
    options: AbstractGetManyOptions<K2, V2> & CallOptions & WithEncoding
  ): Promise<(VersionedEntry<V2> | undefined)[]>
  getEntries(keys: K[], options: AbstractGetManyOptions<K, V> & CallOptions): Promise<(VersionedEntry<V> | undefined)[]>
  getEntries<K2 = K, V2 = V>(
    keys: NoInfer<K2>[],
    options: AbstractGetManyOptions<K2, V2> & CallOptions
  ): Promise<(VersionedEntry<V2> | undefined)[]>
  /**
   * Like `put`, but returns the key's new version.
   * @throws as `Client.putEntry`
   */
  putEntry(key: K, value: V): Promise<number>
  putEntry<K2 = K, V2 = V>(
    key: K2,
    value: V2,
    options: AbstractPutOptions<K2, V2> & PutOptions & CallOptions & WithValueEncoding
  ): Promise<number>
  putEntry<K2 = K, V2 = V>(
    key: K2,
    value: NoInfer<V2>,
    options: AbstractPutOptions<K2, V2> & PutOptions & CallOptions & WithKeyEncoding
  ): Promise<number>
  putEntry<K2 = K, V2 = V>(
    key: NoInfer<K2>,
    value: NoInfer<V2>,
    options: AbstractPutOptions<K2, V2> & PutOptions & CallOptions
  ): Promise<number>
  /**
   * Like `del`, but returns the version of the deletion.
   * @throws as `Client.delEntry`
   */
  delEntry(key: K): Promise<number>
  delEntry<K2 = K>(
    key: K2,
    options: AbstractDelOptions<K2> & DelConditions & CallOptions & WithKeyEncoding
  ): Promise<number>
  delEntry<K2 = K>(key: NoInfer<K2>, options: AbstractDelOptions<K2> & DelConditions & CallOptions): Promise<number>
  /**
   * Like `batch`, but returns the version of each operation.
   * @throws as `Client.batchEntries`
   */
  batchEntries<K2 = K, V2 = V>(
    operations: Array<ClientBatchOperation<unknown, K2, V2>>,
    options: AbstractBatchOptions<K2, V2> & PutOptions & BatchOptions & WithEncoding
  ): Promise<number[]>
  batchEntries<K2 = K, V2 = V>(
    operations: Array<TypedOperation<K2, V2>>,
    options?: AbstractBatchOptions<K2, V2> & PutOptions & BatchOptions
  ): Promise<number[]>
  batchEntries<Sublevels extends [] | unknown[]>(
    operations: TypedOperations<K, V, Sublevels>,
    options?: AbstractBatchOptions<K, V> & PutOptions & BatchOptions
  ): Promise<number[]>
  /**
   * Creates a nested sublevel. The types of its keys and values are inferred from its encodings.
   * @throws {Error} LEVEL_INVALID_PREFIX
   */
  sublevel(name: string | string[]): ClientSublevel<AbstractLevel<Format, K, V>>
  sublevel<KeyEncoding extends GivenEncoding = 'utf8', ValueEncoding extends GivenEncoding = 'utf8'>(
    name: string | string[],
    options: SublevelEncodings<KeyEncoding, ValueEncoding>
  ): ClientSublevel<AbstractLevel<Format, K, V>, TypeOfEncoding<KeyEncoding>, TypeOfEncoding<ValueEncoding>>
  sublevel<K2 = string, V2 = string>(
    name: string | string[],
    options: AbstractSublevelOptions<K2, V2>
  ): ClientSublevel<AbstractLevel<Format, K, V>, K2, V2>
}

/** The options of a sublevel that set at least one encoding. */
export type SublevelEncodings<KeyEncoding, ValueEncoding> = Omit<
  AbstractSublevelOptions<unknown, unknown>,
  'keyEncoding' | 'valueEncoding'
> &
  EncodingOptions<KeyEncoding, ValueEncoding>

/**
 * A sublevel of a client, as returned by `sublevel`. It has the methods of abstract-level and {@link SublevelMethods}.
 */
export type ClientSublevel<Parent, K = string, V = string> = SublevelMethods<K, V> &
  AbstractSublevel<Parent, Format, K, V>

/** The class behind `ClientSublevel`, which is the type that users see. */
export class WatchableSublevel<Parent, K = string, V = string> extends AbstractSublevel<Parent, Format, K, V> {
  readonly #watchBytes: WatchBytes
  /** Aborted when the sublevel starts to close. */
  #closing = new AbortController()

  constructor(parent: Parent, name: string | string[], options: AbstractSublevelOptions<K, V>, watchBytes: WatchBytes) {
    // abstract-level accepts lists of names, and a manifest from subclasses, but declares neither.
    const extended = { ...options, manifest: { additionalMethods: { ...SUBLEVEL_METHODS } } }
    super(parent, name as string, extended)
    this.#watchBytes = watchBytes
    this.on('closing', () => {
      this.#closing.abort()
    })
    this.on('opening', () => {
      if (this.#closing.signal.aborted) this.#closing = new AbortController()
    })
    openDespiteFakeTimers(this)
  }

  watch(prefix: K, options?: WatchOptions | null): Watcher<K, V, SyncEvent<K, V>> {
    if (this.status === 'closing' || this.status === 'closed')
      throw new StoreError('STORE_CLOSED', 'the sublevel is not open')
    return this.#watchBytes({ ...bytesWatch<K, V>(this, prefix), closing: this.#closing.signal }, options)
  }

  static {
    completeErrors(this.prototype, LEVEL_METHODS)
  }

  override put(key: unknown, value: unknown, options?: object): Promise<void> {
    if (options !== undefined) ignoredOptionsOf(this).argument(options)
    return super.put(key, value, options!)
  }

  override del(key: unknown, options?: object): Promise<void> {
    if (options !== undefined) ignoredOptionsOf(this).argument(options)
    return super.del(key, options!)
  }

  // Validate here, because abstract-level would wait forever if the client rejected the options, and ignores an invalid
  // limit.

  override iterator<K2 = K, V2 = V>(options?: AbstractIteratorOptions<K2, V2>): AbstractIterator<this, K2, V2> {
    return withCompleteErrors(super.iterator(withEncodedPrefix(this, options)))
  }

  override keys<K2 = K>(options?: AbstractKeyIteratorOptions<K2>): AbstractKeyIterator<this, K2> {
    return withCompleteErrors(super.keys(withEncodedPrefix(this, options)))
  }

  override values<K2 = K, V2 = V>(options?: AbstractValueIteratorOptions<K2, V2>): AbstractValueIterator<this, K2, V2> {
    return withCompleteErrors(super.values(withEncodedPrefix(this, options)))
  }

  override async clear(options?: AbstractClearOptions<K>): Promise<void> {
    await super.clear(clearOptions(this, options))
  }

  /** @internal */
  async _clear(options: object): Promise<void> {
    // abstract-level implements this method, but does not declare it.
    const inherited = Object.getPrototypeOf(WatchableSublevel.prototype) as { _clear(options: object): Promise<void> }
    await inherited._clear.call(this, withEncodedPrefix(this, options))
  }

  override snapshot(options?: SnapshotOptions): Snapshot {
    return super.snapshot(snapshotOptions(options)) as Snapshot
  }

  async count(options?: CountOptions<K>): Promise<number> {
    return await this.#client().count(encodeCountOptions(this, options))
  }

  async increment(key: K, by?: number, options: IncrementOptions<K> = {}): Promise<number> {
    if (this.status === 'opening') return await this.deferAsync(() => this.increment(key, by, options))
    return await this.#client().increment(this.#storedKey(key, options), by, { ...options, keyEncoding: 'view' })
  }

  async touch(key: K, options: TouchOptions<K> = {}): Promise<boolean> {
    if (this.status === 'opening') return await this.deferAsync(() => this.touch(key, options))
    return await this.#client().touch(this.#storedKey(key, options), { ...options, keyEncoding: 'view' })
  }

  #storedKey(key: K, options: TouchOptions<K>): Uint8Array {
    return storedKey(this, key, optionChecks.record(options, 'options').keyEncoding)
  }

  /** The client, for calls with stored keys. */
  #client(): Pick<SublevelMethods<Uint8Array, never>, 'count' | 'increment' | 'touch'> {
    if (this.status === 'closing' || this.status === 'closed')
      throw (
        (this.db as { readonly openError?: Error }).openError ??
        new StoreError('STORE_CLOSED', 'the sublevel is not open')
      )
    return this.db as SublevelMethods<Uint8Array, never>
  }

  override batch(...args: [] | [unknown] | [unknown, unknown]): ChainedBatch<this, K, V> & Promise<void> {
    const batch = super.batch.bind(this) as (...args: unknown[]) => ChainedBatch<this, K, V> & Promise<void>
    const [operations, options] = args
    ignoredOptionsOf(this).argument(options)
    if (!hasChecks(operations, options)) return batch(...args)
    return batchWithChecks(this, operations, options ?? undefined, batch) as ReturnType<typeof batch>
  }

  async transaction<T>(body: (tx: Transaction<K, V>) => T | Promise<T>, options?: TransactionOptions): Promise<T> {
    const client = this.db as unknown as Pick<SublevelMethods<unknown, unknown>, 'transaction'>
    // The client rejects anything but a function.
    return await client.transaction(
      typeof body === 'function' ? tx => body(tx.sublevel(this as object as AnySublevel<K, V>)) : body,
      options
    )
  }

  /** @internal Holds back the `write` events of a transaction until it has committed. */
  override emit(event: string | symbol, ...args: unknown[]): boolean {
    try {
      return TransactionRun.holdsBack(this, event, args[0]) || super.emit(event, ...args)
    } catch (error) {
      return rethrowFromListener(error)
    }
  }

  async getEntry(key: K, options?: AbstractGetOptions<K, V>): Promise<VersionedEntry<V> | undefined> {
    return await readEntry(given => this.get(key, given), options)
  }

  async getEntries(keys: K[], options?: AbstractGetManyOptions<K, V>): Promise<(VersionedEntry<V> | undefined)[]> {
    return await readEntries(given => this.getMany(keys, given), options)
  }

  async putEntry(key: K, value: V, options?: AbstractPutOptions<K, V>): Promise<number> {
    const [version] = await writeEntries(this, given => this.put(key, value, given), 1, options)
    return version!
  }

  async delEntry(key: K, options?: AbstractDelOptions<K>): Promise<number> {
    const [version] = await writeEntries(this, given => this.del(key, given), 1, options)
    return version!
  }

  async batchEntries(
    operations: Array<ClientBatchOperation<this, K, V>>,
    options?: AbstractBatchOptions<K, V>
  ): Promise<number[]> {
    return await writeEntries(this, given => this.batch(operations as never[], given), lengthOf(operations), options)
  }

  /** The parent would copy the options into every operation, including those that a hook of this sublevel added. */
  async _batch(operations: readonly object[], options: object): Promise<void> {
    await (this.parent as { batch(operations: readonly object[], options: object): Promise<void> }).batch(
      operations,
      batchOptions(options)
    )
  }

  _chainedBatch(): ChainedBatch<this, K, V> {
    return new ChainedBatch(this)
  }

  /** Called by abstract-level to create a sublevel. */
  _sublevel(name: string | string[], options: AbstractSublevelOptions<K, V>): WatchableSublevel<this, K, V> {
    return new WatchableSublevel(this, name, options, this.#watchBytes)
  }
}
