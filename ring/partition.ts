/**
 * Maps a key to its partition: the top log2(Q) bits of the xxh64 of its routing key.
 *
 * A partition is one of Q arcs of the hash circle (Karger et al., "Consistent Hashing and Random Trees", STOC '97). The
 * arcs have equal length, as in Dynamo (SOSP '07, section 6.2, strategy 3). Keys with the same `{tag}` share a
 * partition, as in Redis Cluster.
 *
 * Pure.
 */
import { optionChecks, describeValue } from './validation.ts'
import { hash16 } from './hash.ts'

declare const brand: unique symbol
/** A partition number, from 0 to `partitions - 1`. */
export type PartitionIndex = number & { readonly [brand]: 'PartitionIndex' }

/** The maximum number of partitions. */
export const PARTITIONS_MAX = 65_536

/** `{` and `}` as bytes. */
const OPEN = 0x7b
const CLOSE = 0x7d

/** A Buffer's own `indexOf` calls into C++, which takes longer than searching a key. */
const indexOfByte = (bytes: Uint8Array, byte: number, from: number): number =>
  Uint8Array.prototype.indexOf.call(bytes, byte, from)

/** Whether a number is a valid partition count: a power of two from 1 to 65,536. */
export function isPartitionCount(partitions: number): boolean {
  return (
    Number.isInteger(partitions) &&
    partitions >= 1 &&
    partitions <= PARTITIONS_MAX &&
    (partitions & (partitions - 1)) === 0
  )
}

/** @throws {RingError} RING_INVALID_OPTIONS */
export function checkPartitionCount(partitions: number): void {
  if (!isPartitionCount(partitions))
    optionChecks.fail(`partitions must be a power of two from 1 to ${PARTITIONS_MAX}, not ${describeValue(partitions)}`)
}

/**
 * Returns the part of a key that determines its partition: the text between the first `{` and the next `}`, or the
 * whole key if that text is missing or empty.
 * @throws {RingError} `RING_INVALID_OPTIONS` unless the key is a string or a Uint8Array.
 */
export function routingKey<Key extends Uint8Array | string>(key: Key): Key
export function routingKey(key: Uint8Array | string): Uint8Array | string {
  const isText = typeof key === 'string'
  if (!isText && !((key as unknown) instanceof Uint8Array))
    return optionChecks.fail(`key must be a string or bytes, not ${describeValue(key)}`)
  const open = isText ? key.indexOf('{') : indexOfByte(key, OPEN, 0)
  if (open === -1) return key
  const close = isText ? key.indexOf('}', open + 1) : indexOfByte(key, CLOSE, open + 1)
  if (close <= open + 1) return key
  return isText ? key.slice(open + 1, close) : key.subarray(open + 1, close)
}

/**
 * Returns the partition of a key. A string and its UTF-8 bytes map to the same partition, and so do keys with the same
 * `{tag}`.
 * @param partitions The number of partitions.
 * @throws {RingError} `RING_INVALID_OPTIONS` unless the key is a string or a Uint8Array and `partitions` is a power of
 * two from 1 to 65,536.
 */
export function partitionOf(key: Uint8Array | string, partitions: number): PartitionIndex {
  checkPartitionCount(partitions)
  const bits = 31 - Math.clz32(partitions)
  return (hash16(routingKey(key)) >>> (16 - bits)) as PartitionIndex
}
