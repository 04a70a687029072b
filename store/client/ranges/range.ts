/**
 * Validates the range options of iterators, `count` and `clear`, and converts their keys to stored keys.
 *
 * Pure.
 */
import { optionChecks, refuseUnknownNames } from '../../base/validation.ts'
import { fenceOf } from '../locks/lock-fence.ts'
import { type CountOptions, refuseMisspeltRange } from '../options.ts'

/** A client or a sublevel. */
export interface KeyEncoder {
  keyEncoding(encoding?: never): unknown
  prefixKey(key: never, format: never): unknown
}

const NO_BYTES = new Uint8Array(0)

/**
 * Encodes a key and prepends the prefix of the sublevel, if `db` is one.
 *
 * @throws {Error} LEVEL_INVALID_KEY for null and undefined; LEVEL_ENCODING_NOT_FOUND
 */
export function storedKey(db: KeyEncoder, key: unknown, keyEncoding?: unknown): Uint8Array {
  // abstract-level provides this method to subclasses, but does not declare it.
  ;(db as KeyEncoder & { _assertValidKey(key: unknown): void })._assertValidKey(key)
  const encoding = db.keyEncoding(keyEncoding as never) as { format: never; encode(key: unknown): never }
  const stored = db.prefixKey(encoding.encode(key), encoding.format) as string | Uint8Array
  return typeof stored === 'string' ? Buffer.from(stored) : stored
}

/**
 * Validates the options of an iterator or of `clear`, and encodes their `prefix`. The options pass through here again
 * when a sublevel or abstract-level forwards them, and then stay as they are.
 *
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function withEncodedPrefix<Options extends object>(db: KeyEncoder, options: Options | undefined): Options {
  refuseMisspeltRange(options)
  const { prefix, encodedPrefix, keyEncoding } = (options ?? {}) as Record<string, unknown>
  if (encodedPrefix !== undefined) return options!
  if (prefix === undefined) {
    // abstract-level ends the range of the sublevel `!a!` with the key `!a"`, which a token for `!a!` does not cover.
    const own = storedKey(db, NO_BYTES, 'view')
    return own.length === 0 ? options! : { ...options!, encodedPrefix: own }
  }
  if (prefix === null) optionChecks.fail('prefix must not be null')
  return { ...options!, encodedPrefix: storedKey(db, prefix, keyEncoding) }
}

/**
 * Like `withEncodedPrefix`, but a `prefix` that is present must have a value: an unset variable would delete every key.
 *
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function clearOptions<Options extends object>(db: KeyEncoder, options: Options | undefined): Options {
  if (options != null && Object.hasOwn(options, 'prefix') && (options as { prefix?: unknown }).prefix === undefined)
    optionChecks.fail('prefix is undefined: leave it out to clear keys with any prefix')
  if (fenceOf((options as { lock?: unknown } | undefined)?.lock) !== undefined)
    optionChecks.fail('clear cannot be fenced by a lock: delete the keys in batches instead')
  refuseMisspeltRange(options)
  // Other options stay as they are, because the `clear` event reports them.
  return options != null && 'prefix' in options ? withEncodedPrefix(db, options) : options!
}

const COUNT_NAMES = Object.freeze([
  'gt',
  'gte',
  'lt',
  'lte',
  'prefix',
  'limit',
  'keyEncoding',
  'deadlineMs',
  'signal',
  'snapshot'
])

/**
 * Validates the options of `count`, and converts its bounds and prefix to stored keys. The result selects only keys of
 * the sublevel, if `db` is one.
 *
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function encodeCountOptions<K>(
  db: KeyEncoder,
  options: CountOptions<K> | null | undefined
): CountOptions<Uint8Array> {
  refuseUnknownNames(options ?? undefined, COUNT_NAMES)
  const { gt, gte, lt, lte, prefix, keyEncoding, limit = -1, ...call } = options ?? {}
  const encode = (name: string, key: unknown): Uint8Array | undefined => {
    if (key === null) optionChecks.fail(`${name} must not be null`)
    return key === undefined ? undefined : storedKey(db, key, keyEncoding)
  }
  return {
    ...call,
    gt: encode('gt', gt),
    gte: encode('gte', gte),
    lt: encode('lt', lt),
    lte: encode('lte', lte),
    prefix: encode('prefix', prefix) ?? storedKey(db, NO_BYTES, 'view'),
    limit:
      limit === -1 || limit === Infinity ? Infinity : optionChecks.integer(limit, 'limit', 0, Number.MAX_SAFE_INTEGER),
    keyEncoding: 'view'
  }
}
