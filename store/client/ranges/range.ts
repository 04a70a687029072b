/**
 * Validates the range options of iterators, `count` and `clear`, and converts their keys to stored keys.
 *
 * Pure.
 */
import { bound } from '../../base/option-table.ts'
import { optionChecks } from '../../base/validation.ts'
import { isBuiltIn } from '../base/encodings.ts'
import { OPTIONS } from '../requests/method-options.ts'
import type { CountOptions } from '../base/options.ts'

/** A client or a sublevel. */
export interface KeyEncoder {
  keyEncoding(encoding?: never): unknown
  prefixKey(key: never, format: never): unknown
}

const NO_BYTES = new Uint8Array(0)
const BOUNDS = Object.freeze(['gt', 'gte', 'lt', 'lte'] as const)

type Fields = Readonly<Record<string, unknown>>

/**
 * Encodes a key and prepends the prefix of the sublevel, if `db` is one.
 *
 * @throws {Error} LEVEL_INVALID_KEY for null and undefined; LEVEL_ENCODING_NOT_FOUND
 */
export function storedKey(db: KeyEncoder, key: unknown, keyEncoding?: unknown): Uint8Array {
  // abstract-level provides this method to subclasses, but does not declare it.
  ;(db as KeyEncoder & { _assertValidKey(key: unknown): void })._assertValidKey(key)
  return storedBound(db, key, keyEncoding)
}

function storedBound(db: KeyEncoder, key: unknown, keyEncoding: unknown): Uint8Array {
  const encoding = db.keyEncoding(keyEncoding as never) as { format: never; encode(key: unknown): never }
  const stored = db.prefixKey(encoding.encode(key), encoding.format) as string | Uint8Array
  return typeof stored === 'string' ? Buffer.from(stored) : stored
}

/**
 * Like `storedKey`, for a prefix.
 *
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function storedPrefix(db: KeyEncoder, prefix: unknown, keyEncoding?: unknown): Uint8Array {
  const { commonName } = db.keyEncoding(keyEncoding as never) as { readonly commonName: string }
  if (commonName !== 'json') return storedKey(db, prefix, keyEncoding)
  if (prefix === '') return storedKey(db, NO_BYTES, 'view')
  return optionChecks.fail(
    "a prefix cannot be encoded as JSON, which closes its quotes and brackets: use '' for all keys, bounds, or the keyEncoding 'utf8'"
  )
}

/** The encoding of an application may give null and undefined a meaning, as charwise does. */
function checkBounds(db: KeyEncoder, options: Fields): void {
  for (const name of BOUNDS)
    if (Object.hasOwn(options, name) && isBuiltIn(db.keyEncoding(options.keyEncoding as never)))
      bound(options[name], name, options)
}

/**
 * Encodes the `prefix` of a range. The options pass through here again when a sublevel or abstract-level forwards them,
 * and then stay as they are.
 */
export function withEncodedPrefix<Options extends object>(db: KeyEncoder, options: Options | undefined): Options {
  const { prefix, encodedPrefix, keyEncoding } = (options ?? {}) as Fields
  if (encodedPrefix !== undefined) return options!
  if (prefix !== undefined) return { ...options!, encodedPrefix: storedPrefix(db, prefix, keyEncoding) }
  // abstract-level ends the range of the sublevel `!a!` with the key `!a"`, which a token for `!a!` does not cover.
  const own = storedKey(db, NO_BYTES, 'view')
  return own.length === 0 ? options! : { ...options!, encodedPrefix: own }
}

/** True for options that have been checked, and that a sublevel or abstract-level forwards. */
const isForwarded = (options: unknown): boolean => (options as Fields | null | undefined)?.encodedPrefix !== undefined

/**
 * Validates the options of an iterator, and encodes their `prefix`.
 *
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function iteratorOptions<Options extends object>(
  db: KeyEncoder,
  method: 'iterator' | 'keys' | 'values',
  options: Options | undefined
): Options {
  if (options != null && !isForwarded(options)) {
    OPTIONS[method].check(options)
    checkBounds(db, options as Fields)
  }
  return withEncodedPrefix(db, options)
}

/**
 * Like `iteratorOptions`, for `clear`. A listener may read an unknown option, but if the range has no bound, that option
 * is more likely meant to be one.
 *
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function clearOptions<Options extends object>(
  db: KeyEncoder & { listenerCount(event: string): number },
  options: Options | undefined
): Options {
  if (options == null || isForwarded(options)) return options!
  const isBounded = [...BOUNDS, 'prefix'].some(name => ((options as Fields)[name] ?? '') !== '')
  OPTIONS.clear.check(options, isBounded && db.listenerCount('clear') > 0)
  checkBounds(db, options as Fields)
  // Other options stay as they are, because the `clear` event reports them.
  return 'prefix' in options ? withEncodedPrefix(db, options) : options
}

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
  OPTIONS.count.check(options)
  const { prefix, keyEncoding, limit = -1, ...rest } = options ?? {}
  checkBounds(db, { ...options })
  const bounds = BOUNDS.filter(name => name in rest).map(name => [name, storedBound(db, rest[name], keyEncoding)])
  return {
    ...rest,
    ...Object.fromEntries(bounds),
    prefix: prefix === undefined ? storedKey(db, NO_BYTES, 'view') : storedPrefix(db, prefix, keyEncoding),
    limit: limit === -1 ? Infinity : limit,
    keyEncoding: 'view'
  } as CountOptions<Uint8Array>
}
