/**
 * The options of a client and of its operations, with their defaults and validation.
 *
 * Pure.
 */
import type {
  AbstractBatchOperation,
  AbstractChainedBatch,
  AbstractChainedBatchDelOptions,
  AbstractChainedBatchPutOptions,
  AbstractSnapshot,
  Transcoder,
  AbstractKeyIteratorOptions
} from 'abstract-level'
import { seedsProblem, type Seeds } from '../../../membership/environment/index.ts'
import { optionChecks, refuseUnknownNames } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import type { Lock } from './lock-types.ts'
import type { Holding, TypedBy, WithKeyEncoding, WithValueEncoding } from './typing.ts'

/** The options that every operation accepts. */
export interface CallOptions {
  /**
   * The time limit for the operation in milliseconds, including queueing and retries. From 1 to 2^31-1.
   *
   * If a write waits for earlier writes to its key, the default starts only when its turn comes. A value that you pass
   * always counts from the call.
   * @default the client's `deadlineMs`
   */
  readonly deadlineMs?: number | undefined
  /**
   * Aborts the operation. Nodes drop it if it is still queued, but a write that has been sent may still take effect.
   */
  readonly signal?: AbortSignal | null | undefined
}

/**
 * The consistency level of a read.
 *
 * - `linearizable`: returns the latest value, as if there were only one replica.
 * - `session`: any replica that has everything this client has read or written in the partition may serve the read. The
 *   value may be stale, but never older than a value that this client has seen.
 * - `stale`: any replica may serve the read. The value is committed, but may be older than one that this client has
 *   seen.
 */
export type Consistency = 'linearizable' | 'session' | 'stale'

/** The options of a read. */
export interface ReadOptions extends CallOptions {
  /**
   * Lets followers serve the read, at the cost of freshness.
   * @default 'linearizable'
   */
  readonly consistency?: Consistency | undefined
}

/** The option of a fenced write. */
export interface FenceOptions {
  /**
   * A lock, a leadership, or a copy of one. The write takes effect only while it is still held, whatever the clocks and
   * pauses. Otherwise it fails with LOCK_LOST. Any other value is refused, including undefined.
   */
  readonly lock?: Lock
}

/** The conditions of a deletion. */
export interface DelConditions extends FenceOptions {
  /**
   * Applies the operation only if the key has this version, as returned by `getEntry` or `putEntry`. Otherwise it fails
   * with CONDITION_FAILED. Undefined is refused: for a key that was absent, use `ifAbsent`.
   */
  readonly ifVersion?: number
}

/** The conditions of a put. Set at most one of `ifVersion` and `ifAbsent`. */
export interface PutConditions extends DelConditions {
  /**
   * Writes only if the key does not exist. Otherwise the operation fails with CONDITION_FAILED.
   * @default false
   */
  readonly ifAbsent?: boolean | undefined
}

/** The options of a write within a batch or a transaction. */
export interface WriteOptions extends PutConditions {
  /**
   * The time to live in milliseconds, from 1 ms to ten years. The key is deleted after this time unless it is written
   * again. The time starts when the leader receives the write. A key never expires early, and at most a second
   * late. Stale, session and snapshot reads see it until it is deleted.
   * @default the key does not expire
   */
  readonly ttlMs?: number | undefined
  /**
   * An existing key keeps its lifetime: its remaining TTL, its tie to a client, or none. `ttlMs` then applies only if the
   * write creates the key. So that an expired key cannot return as a permanent one, this requires `ttlMs` or
   * `ifVersion`, unless a transaction has read the key and found it.
   * @default false
   */
  readonly keepTtl?: boolean | undefined
  /**
   * Ties the key to this client. It is deleted when the client closes, or about 10 seconds after the client dies, unless
   * it has been written again. It cannot have a TTL.
   *
   * If `close` cannot delete the keys within the client's `deadlineMs`, it warns and leaves them to the cluster. If the
   * nodes refuse a token that is a fixed string, the client emits `ephemeralLost` at once, and again if they accept it
   * later.
   * @default false
   */
  readonly ephemeral?: boolean | undefined
}

/** The options of a put. `keepTtl` requires `ttlMs` or `ifVersion`. */
export type PutOptions = WriteOptions &
  ({ readonly keepTtl?: false | undefined } | { readonly ttlMs: number } | { readonly ifVersion: number })

/** Options of a batch as a whole. */
export interface BatchOptions extends CallOptions {
  /**
   * Whether the batch is all or nothing across partitions. Such a batch fails with TRANSACTION_TOO_LARGE if it has more
   * than 20,000 operations or 12 MiB. `false` writes each partition separately, which is faster and meant for bulk
   * loading.
   * @default true
   */
  readonly atomic?: boolean | undefined
}

/** The condition of a check-only operation, and where its key is. */
export type CheckOptions<DB, K> = AbstractChainedBatchDelOptions<DB, K> & CheckCondition

/** The condition of a check-only operation. */
type CheckCondition = FenceOptions &
  (
    | { readonly ifVersion: number; readonly ifAbsent?: false | undefined }
    | { readonly ifAbsent: true; readonly ifVersion?: undefined }
  )

/**
 * An operation of a batch: a put or a delete with the options of `put`, an increment, or a check, which tests a
 * condition on a key without writing it.
 */
export type ClientBatchOperation<DB, K, V> =
  | (AbstractBatchOperation<DB, K, V> & WriteOptions)
  | (IncrementOperation & { readonly key: K } & AbstractChainedBatchDelOptions<DB, K>)
  | ({ readonly type: 'check'; readonly key: K } & CheckOptions<DB, K>)

/** Adds `by`, or 1, to a counter. */
type IncrementOperation = { readonly type: 'increment'; readonly by?: number | undefined } & FenceOptions

/** An operation whose key and value have the types of the database, or of its own `sublevel`. */
export type TypedOperation<K, V> = OperationOn<NoInfer<K>, NoInfer<V>> & TypedBy<K, V>

/** The operations of a batch, each checked against its own element of `Sublevels`, or else against `K` and `V`. */
export type TypedOperations<K, V, Sublevels> = {
  [Index in keyof Sublevels]: { readonly sublevel?: Sublevels[Index] } & (
    | OperationOn<KeyIn<Sublevels[Index], K>, ValueIn<Sublevels[Index], V>>
    | (OperationOn<unknown, ValueIn<Sublevels[Index], V>> & WithKeyEncoding)
    | (OperationOn<unknown, unknown> & WithValueEncoding)
  )
}

type KeyTypedBy<K> = Omit<TypedBy<K, unknown>, 'valueEncoding'>
type KeyIn<Sublevel, Default> = Sublevel extends Holding<infer K, unknown> ? K : Default
type ValueIn<Sublevel, Default> = Sublevel extends Holding<unknown, infer V> ? V : Default

type OperationOn<K, V> = { readonly key: K } & Partial<WithKeyEncoding> &
  (
    | ({ readonly type: 'put'; readonly value: V } & WriteOptions)
    | ({ readonly type: 'del' } & WriteOptions)
    | IncrementOperation
    | ({ readonly type: 'check' } & CheckCondition)
  )

/** A chained batch of a client: abstract-level's, with the options of `put`, `del` and `batch`. */
export interface ClientChainedBatch<DB, K, V> extends AbstractChainedBatch<DB, K, V> {
  put(key: K, value: V): this
  put<K2 = K, V2 = V>(
    key: K2,
    value: V2,
    options: AbstractChainedBatchPutOptions<DB, K2, V2> & WriteOptions & WithValueEncoding
  ): this
  put<K2 = K, V2 = V>(key: K2, value: NoInfer<V2>, options: TypedBy<K2, V2> & WriteOptions & WithKeyEncoding): this
  put<K2 = K, V2 = V>(key: NoInfer<K2>, value: NoInfer<V2>, options: TypedBy<K2, V2> & WriteOptions): this
  del(key: K): this
  del<K2 = K>(key: K2, options: AbstractChainedBatchDelOptions<DB, K2> & DelConditions & WithKeyEncoding): this
  del<K2 = K>(key: NoInfer<K2>, options: KeyTypedBy<K2> & DelConditions): this
  /** Adds `by`, or 1, to a counter, as `Transaction.increment` does. */
  increment(key: K, by?: number): this
  increment<K2 = K>(
    key: K2,
    by: number | undefined,
    options: AbstractChainedBatchDelOptions<DB, K2> & FenceOptions & WithKeyEncoding
  ): this
  increment<K2 = K>(key: NoInfer<K2>, by: number | undefined, options: KeyTypedBy<K2> & FenceOptions): this
  /** Adds a condition on a key without writing the key. */
  check<K2 = K>(key: K2, options: CheckOptions<DB, K2> & WithKeyEncoding): this
  check<K2 = K>(key: NoInfer<K2>, options: KeyTypedBy<K2> & CheckCondition): this
  write(options?: WriteOptions & BatchOptions): Promise<void>
}

/** The options that iterators and `clear` have in addition to those of abstract-level. */
export interface PageOptions<K = unknown> {
  /**
   * Selects the keys that start with this prefix. It is encoded like a key, and can be combined with `gt`, `gte`, `lt`
   * and `lte`. If it contains a whole `{tag}`, only one partition is read. It cannot be used with the encoding `json`.
   */
  readonly prefix?: K
  /**
   * The time in milliseconds after which a page fails if it has not been read. From 1 to 2^31-1.
   *
   * @default the client's `deadlineMs`
   */
  readonly deadlineMs?: number | undefined
  /** Aborts the operation. */
  readonly signal?: AbortSignal | null | undefined
}

/** The options of `count`. Without bounds and a prefix, all keys are counted. */
export interface CountOptions<K = string> extends PageOptions<K> {
  /** Counts only keys greater than this. */
  readonly gt?: K
  /** Counts only keys greater than or equal to this. It takes precedence over `gt`. */
  readonly gte?: K
  /** Counts only keys less than this. */
  readonly lt?: K
  /** Counts only keys less than or equal to this. It takes precedence over `lt`. */
  readonly lte?: K
  /**
   * Stops counting at this number, which bounds the cost. -1 and `Infinity` mean no limit.
   *
   * @default Infinity
   */
  readonly limit?: number | undefined
  /**
   * The encoding of the bounds and the prefix.
   *
   * @default the database's `keyEncoding`
   */
  readonly keyEncoding?: AbstractKeyIteratorOptions<K>['keyEncoding']
  /** Counts the keys in this snapshot. */
  readonly snapshot?: AbstractSnapshot | undefined
}

/** The options of `touch`. */
export interface TouchOptions<K = string> extends CallOptions {
  /** The new time to live in milliseconds, as for `put`. `Infinity` makes the key permanent. */
  readonly ttlMs: number
  /**
   * The encoding of the key.
   *
   * @default the database's `keyEncoding`
   */
  readonly keyEncoding?: AbstractKeyIteratorOptions<K>['keyEncoding']
}

/** The options of `increment` and `incrementEntry`. */
export interface IncrementOptions<K = string> extends Omit<TouchOptions<K>, 'ttlMs'> {
  /**
   * The lowest value to store, an integer. A lower sum is raised to it. A decrement that stops at 0 does not create a
   * missing key.
   * @default no floor
   */
  readonly floor?: number | undefined
  /**
   * Gives the counter this time to live in milliseconds, as for `put`.
   * @default an existing counter keeps its lifetime, and a new one does not expire
   */
  readonly ttlMs?: number | undefined
  /**
   * With `true`, `ttlMs` applies only if the call creates the counter. With `false` and without `ttlMs`, the counter
   * becomes permanent.
   * @default true without `ttlMs`, and false with it
   */
  readonly keepTtl?: boolean | undefined
}

/** The options of a client. */
export interface CoreOptions {
  /**
   * The nodes to contact first, from 1 to 1,000 of them. One reachable node is enough. Each is `host:port`,
   * `dns:host:port` for all addresses of a name, or `file:path` for a file with one seed per line. It can also be a
   * function that returns such a list. Names, files and functions are resolved again when a node is lost.
   */
  readonly seeds: Seeds
  /**
   * The default time limit for an operation in milliseconds, including queueing and retries. From 1 to 2^31-1. For a
   * write that waits behind this client's earlier writes to the same key, it starts when it is that write's turn.
   * @default 10000
   */
  readonly deadlineMs?: number | undefined
  /**
   * How long a request waits at a node that shows no progress before it moves to the next node, in milliseconds, plus 1
   * ms per 4 KiB of a write. A request that is only queued at a working leader or on a slow link is not resent, so
   * neither needs a higher value. A lower value detects a hung node sooner. From 1 to 2^31-1.
   * @default 1000
   */
  readonly attemptTimeoutMs?: number | undefined
  /**
   * The first delay before a retry, in milliseconds. It doubles with each retry, with jitter. From 1 to 60,000.
   * @default 10
   */
  readonly backoffStartMs?: number | undefined
  /**
   * The longest delay before a retry, in milliseconds. From `backoffStartMs` to 60,000.
   * @default 250
   */
  readonly backoffMaxMs?: number | undefined
  /**
   * The maximum number of requests in flight. Further requests are queued, with a fair share for each kind. A request
   * that has been queued for half of its deadline gives way to newer requests. From 1 to 1,000,000.
   * @default 10000
   */
  readonly operationsInFlightMax?: number | undefined
  /**
   * The maximum size of the keys and values in flight, in bytes. Further requests are queued. From 1 to 2^31-1.
   * @default 33554432
   */
  readonly bytesInFlightMax?: number | undefined
  /**
   * The maximum number of queued requests. Further requests fail with STORE_OVERLOADED. From 0 to 10,000,000.
   * @default 1000000
   */
  readonly operationsWaitingMax?: number | undefined
  /**
   * `false` lets the client write a batch that is too large to be atomic partition by partition, instead of failing
   * with TRANSACTION_TOO_LARGE. Smaller batches stay atomic. It is meant for libraries that load data in one batch.
   * @default true
   */
  readonly atomic?: boolean | undefined
  /**
   * If the nodes were started with `awaitRestore`, the client opens only after the restore, whatever its deadline. Pass
   * `false` for the client that runs the restore.
   * @default true
   */
  readonly awaitRestore?: boolean | undefined
}

export type FilledCoreOptions = {
  readonly [Name in keyof Required<CoreOptions>]: NonNullable<CoreOptions[Name]>
}

export const CLIENT_DEFAULTS = Object.freeze({
  deadlineMs: 10_000,
  attemptTimeoutMs: 1000,
  backoffStartMs: 10,
  backoffMaxMs: 250,
  operationsInFlightMax: 10_000,
  bytesInFlightMax: 32 * 1024 * 1024,
  operationsWaitingMax: 1_000_000,
  atomic: true,
  awaitRestore: true
})

/** Limits that are not options. */
export const CLIENT_LIMITS = Object.freeze({
  seedsMax: 1000,
  /** The longest delay that a timer supports. */
  deadlineMaxMs: 2 ** 31 - 1,
  /** Maximum number of keys in one read request. Larger reads are split. */
  keysPerRequestMax: 1024
})

/** An encoding: the name of an abstract-level encoding, or a custom encoding. */
export type GivenEncoding = Transcoder.KnownEncodingName | Transcoder.PartialEncoding<never, unknown>

/** True only for `any`, which extends every type. */
type IsAny<T> = 0 extends 1 & T ? true : false

/**
 * The type of the keys or values that an encoding decodes. For JSON it is `any`, as for `JSON.parse`; use
 * `connect<string, User>(...)` to specify a type.
 */
export type TypeOfEncoding<Encoding> =
  IsAny<Encoding> extends true
    ? Encoding
    : Encoding extends Transcoder.KnownEncodingName
      ? Transcoder.KnownEncodingOutput<Encoding>
      : Encoding extends { decode: (data: never) => infer Out }
        ? Out
        : string

/** Options that set at least one encoding, from which the types of keys and values are inferred. */
export type EncodingOptions<KeyEncoding, ValueEncoding> =
  | { readonly keyEncoding: KeyEncoding; readonly valueEncoding?: ValueEncoding | undefined }
  | { readonly keyEncoding?: KeyEncoding | undefined; readonly valueEncoding: ValueEncoding }

const { fail, integer } = optionChecks

/**
 * Fills in the defaults and validates all values.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function fillCoreOptions(options: CoreOptions): FilledCoreOptions {
  const { seeds } = options
  const seedFault = seedsProblem(seeds, CLIENT_LIMITS.seedsMax)
  if (seedFault !== undefined) return fail(seedFault)
  if (typeof seeds !== 'function' && seeds.length === 0)
    return fail('seeds is empty: name at least one node of the cluster')
  const given = (
    name: Exclude<keyof typeof CLIENT_DEFAULTS, 'atomic' | 'awaitRestore'>,
    minimum: number,
    maximum: number
  ): number => integer(options[name] ?? CLIENT_DEFAULTS[name], name, minimum, maximum)
  const filled = {
    seeds: typeof seeds === 'function' ? seeds : [...new Set(seeds)],
    deadlineMs: given('deadlineMs', 1, CLIENT_LIMITS.deadlineMaxMs),
    attemptTimeoutMs: given('attemptTimeoutMs', 1, CLIENT_LIMITS.deadlineMaxMs),
    backoffStartMs: given('backoffStartMs', 1, 60_000),
    backoffMaxMs: given('backoffMaxMs', 1, 60_000),
    operationsInFlightMax: given('operationsInFlightMax', 1, 1_000_000),
    bytesInFlightMax: given('bytesInFlightMax', 1, 2 ** 31 - 1),
    operationsWaitingMax: given('operationsWaitingMax', 0, 10_000_000),
    atomic: optionChecks.boolean(options.atomic ?? CLIENT_DEFAULTS.atomic, 'atomic'),
    awaitRestore: optionChecks.boolean(options.awaitRestore ?? CLIENT_DEFAULTS.awaitRestore, 'awaitRestore')
  }
  if (filled.backoffMaxMs < filled.backoffStartMs) return fail('backoffMaxMs must not be below backoffStartMs')
  return filled
}

/** @throws {StoreError} STORE_INVALID_OPTIONS */
export function callConsistency(options: ReadOptions | undefined): Consistency {
  const { consistency = 'linearizable' } = options ?? {}
  if (consistency === 'linearizable' || consistency === 'session' || consistency === 'stale') return consistency
  return fail(`consistency must be 'linearizable', 'session' or 'stale', not ${String(consistency)}`)
}

/** Returns the options that the client does not know. They are passed on to abstract-level and its hooks. */
export function foreignOptions(options: object): Record<string, unknown> {
  return Object.fromEntries(Object.entries(options).filter(([name]) => name !== 'seeds' && !(name in CLIENT_DEFAULTS)))
}

/** All options of `connect`: the client's own, those for its log and transport, and those of abstract-level. */
export const CONNECT_NAMES = Object.freeze([
  ...Object.keys(CLIENT_DEFAULTS),
  'log',
  'tls',
  'token',
  'transport',
  'signal',
  'keyEncoding',
  'valueEncoding',
  'createIfMissing',
  'errorIfExists',
  'passive'
])

/**
 * Rejects unknown options, because a misspelt option would be ignored silently.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function refuseUnknownOptions(options: object): void {
  refuseUnknownNames(options, CONNECT_NAMES)
}

/**
 * Converts an operation's condition to its wire form.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function conditionOf(kind: 'put' | 'del', { ifVersion, ifAbsent }: PutConditions = {}): { ifVersion?: number } {
  if (ifAbsent === true && kind === 'del')
    return fail('ifAbsent is for puts: there is nothing to delete where a key has no value')
  if (ifAbsent === true && ifVersion !== undefined)
    return fail('give either ifVersion or ifAbsent: a key that has a version is not absent')
  if (ifAbsent === true) return { ifVersion: 0 }
  return ifVersion === undefined ? {} : { ifVersion }
}

/**
 * Converts an operation's TTL options to their wire form.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function ttlOf(
  kind: 'put' | 'del',
  { ttlMs, keepTtl = false }: Pick<WriteOptions, 'ttlMs' | 'keepTtl'> = {}
): { ttlMs?: number; keepTtl?: true } {
  const keep = keepTtl ? ({ keepTtl: true } as const) : {}
  if (kind === 'del' && (ttlMs !== undefined || keepTtl)) {
    return fail(
      `${ttlMs === undefined ? 'keepTtl' : 'ttlMs'} is for puts: there is nothing to expire where a key has no value`
    )
  }
  return ttlMs === undefined ? keep : { ttlMs, ...keep }
}

/** The deadline of a call, in milliseconds from now. @throws {StoreError} STORE_INVALID_OPTIONS */
export function callDeadlineMs(options: CallOptions | undefined, defaultMs: number): number {
  const given = options?.deadlineMs
  return given === undefined ? defaultMs : integer(given, 'deadlineMs', 1, CLIENT_LIMITS.deadlineMaxMs)
}

export const notSupported = (what: string): never => {
  throw new StoreError('STORE_NOT_SUPPORTED', `this client does not offer ${what}`)
}
