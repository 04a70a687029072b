/**
 * Key ranges and their pages, shared by clients and nodes. A range is read in pages, and the remainder after a page is
 * again a range.
 *
 * Keys are byte strings, so every range can be written as half-open, `[from, to)`: `gt k` and `lte k` are bounds at the
 * successor of k, which is k followed by a zero byte.
 *
 * Pure.
 */
import { routingKey } from '../../../ring/index.ts'
import { StoreError } from '../../base/errors.ts'
import { countBelow } from '../../base/sorted.ts'
import { WIRE_LIMITS } from './wire-limits.ts'

/** The keys k with `from <= k < to`. An empty `from` begins at the first key; a `to` of null has no end. */
export interface KeyRange {
  readonly from: Uint8Array
  readonly to: Uint8Array | null
}

export const EVERYTHING: KeyRange = Object.freeze({ from: new Uint8Array(0), to: null })

/** The `next` of a page that ended before `key`. */
export const before = (key: Uint8Array, reverse: boolean): Uint8Array => (reverse ? successor(key) : key)

/** The smallest key above `key`. */
export function successor(key: Uint8Array): Uint8Array {
  const next = new Uint8Array(key.length + 1)
  next.set(key)
  return next
}

/** The smallest key above all keys that begin with `prefix`, or null if there is none. */
export function prefixEnd(prefix: Uint8Array): Uint8Array | null {
  let length = prefix.length
  while (length > 0 && prefix[length - 1] === 0xff) length--
  if (length === 0) return null
  const end = Uint8Array.prototype.slice.call(prefix, 0, length)
  end[length - 1]!++
  return end
}

/** Up to this length, comparing in JavaScript is faster than the call to `Buffer.compare`. */
const LOOP_BYTES_MAX = 48

/** Orders keys by their bytes, like `Buffer.compare`. Only the sign of the result has a meaning. */
export function compareKeys(a: Uint8Array, b: Uint8Array): number {
  const length = Math.min(a.length, b.length)
  if (length > LOOP_BYTES_MAX) return Buffer.compare(a, b)
  for (let index = 0; index < length; index++) if (a[index] !== b[index]) return a[index]! - b[index]!
  return a.length - b.length
}

export const isBelow = (key: Uint8Array, to: Uint8Array | null): boolean => to === null || compareKeys(key, to) < 0

export const isWithin = (key: Uint8Array, { from, to }: KeyRange): boolean =>
  compareKeys(key, from) >= 0 && isBelow(key, to)

/** Returns the items within a range, from an array in key order. */
export function sliceWithin<Item extends { readonly key: Uint8Array }>(
  sorted: readonly Item[],
  range: KeyRange
): Item[] {
  const countBefore = (bound: Uint8Array): number => countBelow(sorted, ({ key }) => compareKeys(key, bound) < 0)
  return sorted.slice(countBefore(range.from), range.to === null ? undefined : countBefore(range.to))
}

export const isEmpty = ({ from, to }: KeyRange): boolean => to !== null && Buffer.compare(from, to) >= 0

/** The part of a range that a page with this `next` covers. */
export const upTo = ({ from, to }: KeyRange, reverse: boolean, next: Uint8Array | null): KeyRange =>
  reverse ? { from: next ?? from, to } : { from, to: next ?? to }

/** The part of a range that remains after a page with this `next`. */
export const rest = ({ from, to }: KeyRange, reverse: boolean, next: Uint8Array): KeyRange =>
  reverse ? { from, to: next } : { from: next, to }

/** The `next` of a page whose last key is `key`. */
export const after = (key: Uint8Array, reverse: boolean): Uint8Array => (reverse ? key : successor(key))

/** True if `next` shrinks the range, so that a scan that follows it terminates. */
export const advances = ({ from, to }: KeyRange, reverse: boolean, next: Uint8Array): boolean =>
  reverse ? isBelow(next, to) : Buffer.compare(next, from) > 0

/** The longest prefix that all keys in a range must have in common, judged by its bounds. */
export function commonPrefix({ from, to }: KeyRange): Uint8Array {
  if (to === null || to.length === 0) return new Uint8Array(0)
  let length = 0
  while (length < from.length && length < to.length && from[length] === to[length]) length++
  // The range of all keys with the prefix P ends at the next prefix: its bounds differ only by one in the last byte of
  // P.
  const last = to.length - 1
  const touches = length === last && from.length > last && from[last] === to[last]! - 1
  return from.subarray(0, touches ? length + 1 : length)
}

/** The tag that all keys of a range have, if its bounds fix one. */
export function tagOfRange(range: KeyRange): Uint8Array | undefined {
  const prefix = commonPrefix(range)
  const tag = routingKey(prefix)
  return tag.length < prefix.length ? tag : undefined
}

/** The bounds and the prefix of a range, as stored keys. */
export interface RangeBounds {
  readonly gt?: Uint8Array | undefined
  readonly gte?: Uint8Array | undefined
  readonly lt?: Uint8Array | undefined
  readonly lte?: Uint8Array | undefined
  /** abstract-level passes `prefix` on without encoding it, so the client adds this. */
  readonly encodedPrefix?: Uint8Array | undefined
}

/** @throws {StoreError} STORE_INVALID_KEY for a bound that is longer than any key */
function checked(bound: Uint8Array): Uint8Array {
  if (bound.length <= WIRE_LIMITS.keyBytesMax) return bound
  throw new StoreError(
    'STORE_INVALID_KEY',
    `a bound of a range has at most ${WIRE_LIMITS.keyBytesMax} bytes, but this one has ${bound.length}`
  )
}

/**
 * The keys that are within the bounds and start with the prefix. An inclusive bound takes precedence over an exclusive
 * one, as in LevelDB.
 *
 * @throws {StoreError} STORE_INVALID_KEY
 */
export function rangeOf({ gt, gte, lt, lte, encodedPrefix: prefix = EVERYTHING.from }: RangeBounds): KeyRange {
  const from = gte !== undefined ? checked(gte) : gt !== undefined ? successor(checked(gt)) : EVERYTHING.from
  const to = lte !== undefined ? successor(checked(lte)) : lt !== undefined ? checked(lt) : null
  const end = prefixEnd(checked(prefix))
  return { from: compareKeys(prefix, from) > 0 ? prefix : from, to: end !== null && isBelow(end, to) ? end : to }
}

/** True if the keys are equal, or both null. */
export const sameKey = (a: Uint8Array | null, b: Uint8Array | null): boolean =>
  a === b || (a !== null && b !== null && Buffer.compare(a, b) === 0)

/** V8 stores typed arrays up to this size on the heap. Accessing their `buffer` moves them off it, which is slow. */
const SHORT_KEY_BYTES = 64

const TEXT = Symbol('text')
type Key = Uint8Array & { [TEXT]?: string }

/** The inverse of `keyText`. The key keeps its text, so its bytes must not change. */
export function keyOfText(text: string): Uint8Array {
  const key: Key = Buffer.from(text, 'latin1')
  key[TEXT] = text
  return key
}

/** Converts a key to a string with one character per byte, for use in a `Map`. */
export const keyText = (key: Key): string =>
  key[TEXT] ??
  (key.length <= SHORT_KEY_BYTES
    ? String.fromCharCode.apply(undefined, key as unknown as number[])
    : Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1'))
