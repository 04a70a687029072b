/**
 * The checksum at the end of every record in a data directory, and the errors that signal damage. LevelDB has checksums
 * too, but does not verify them on reads.
 *
 * The checksum also covers the record's key, so a value under the wrong key is detected just like a corrupt value. The
 * key is hashed with FNV-1a (Fowler, Noll, Vo), which for short keys is cheaper than a call into WebAssembly. The
 * record is hashed with xxh32 (Y. Collet).
 *
 * Pure.
 */
import { h32Range } from '../../../../membership/base/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { checksumOfRange } from '../../log/item-hashes.ts'
import { systemCodeOf } from './engine-errors.ts'

export const CHECKSUM_BYTES = 4

class DirectoryDamage extends StoreError {
  /** Private, so that it is neither logged nor printed with the error. */
  readonly #what: string

  constructor(what: string, cause: unknown) {
    super('STORE_DIRECTORY_DAMAGED', `this data directory is damaged: ${what}`, { cause })
    this.#what = what
  }

  get what(): string {
    return this.#what
  }
}

export const damaged = (what: string, cause?: unknown): StoreError => new DirectoryDamage(what, cause)

/** True if the error, or any of its causes, reports a corrupt database file. */
export function isCorruption(error: unknown): boolean {
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    const code = systemCodeOf(cause)
    if (code === 'LEVEL_CORRUPTION' || code === 'CORRUPT' || code === 'SQLITE_CORRUPT') return true
  }
  return false
}

/** True if the error reports damaged data, whether the store or its engine has found it. */
export const isDamage = (error: unknown): boolean =>
  (error instanceof StoreError && error.code === 'STORE_DIRECTORY_DAMAGED') || isCorruption(error)

/** Computes the checksum of data in a segment. */
export const checksumOf = (bytes: Uint8Array, seed = 0): number => checksumOfRange(bytes, 0, bytes.length, seed)

/** A large value within some bytes, and its `checksumOf`. */
export interface HashedValue {
  readonly start: number
  readonly end: number
  readonly checksum: number
}

/**
 * Computes a checksum of the bytes from `from` on, in which each of `values` counts through its own checksum instead of
 * being hashed again. Without values, it equals `checksumOf`.
 * @param values in order, and not overlapping
 */
export function checksumAround(bytes: Uint8Array, from: number, values: readonly HashedValue[], seed = 0): number {
  let [at, sum] = [from, seed]
  for (const { start, end, checksum } of values) {
    sum = (checksumOfRange(bytes, at, start, sum) ^ checksum) >>> 0
    at = end
  }
  return checksumOfRange(bytes, at, bytes.length, sum)
}

function seedOf(bytes: Uint8Array, keyStart: number, keyEnd: number): number {
  let seed = 0x811c_9dc5 | 0
  for (let at = keyStart; at < keyEnd; at++) seed = Math.imul(seed ^ bytes[at]!, 0x0100_0193)
  return seed
}

function seal(seed: number, bytes: Uint8Array, start: number, end: number): void {
  const at = end - CHECKSUM_BYTES
  const sum = h32Range(bytes, start, at, seed)
  for (let byte = 0; byte < CHECKSUM_BYTES; byte++) bytes[at + byte] = sum >>> (8 * byte)
}

/** Writes the checksum into the last `CHECKSUM_BYTES` of a record, and returns the record. */
export function writeChecksum(key: Uint8Array, record: Buffer): Uint8Array {
  seal(seedOf(key, 0, key.length), record, 0, record.length)
  return record
}

/** Like `writeChecksum`, for the record `bytes[start..end)`, whose key directly precedes it. */
export function writeChecksumAt(bytes: Uint8Array, keyStart: number, start: number, end: number): void {
  seal(seedOf(bytes, keyStart, start), bytes, start, end)
}

export function matchesChecksum(key: Uint8Array, record: Uint8Array): boolean {
  const end = record.length - CHECKSUM_BYTES
  // Read byte by byte: creating a Buffer would cost as much as the checksum.
  const sum = record[end]! | (record[end + 1]! << 8) | (record[end + 2]! << 16) | (record[end + 3]! << 24)
  return end >= 0 && sum >>> 0 === h32Range(record, 0, end, seedOf(key, 0, key.length))
}

/** Describes a record that does not match its checksum. `what` names it, together with `partition` if given. */
export function checksumError(record: Uint8Array, what: string, partition?: number): StoreError {
  const problem = record.length < CHECKSUM_BYTES ? 'is cut off' : 'does not match its checksum'
  return damaged(`${what}${partition === undefined ? '' : ` of partition ${partition}`} ${problem}`)
}

/**
 * Verifies a record's checksum, and returns the record without it.
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED if the checksum does not match; see `checksumError`
 */
export function verifyChecksum(key: Uint8Array, record: Uint8Array, what: string, partition?: number): Uint8Array {
  if (!matchesChecksum(key, record)) throw checksumError(record, what, partition)
  return record.subarray(0, record.length - CHECKSUM_BYTES)
}

/** Returns what a STORE_DIRECTORY_DAMAGED error says is damaged, and rethrows any other error. */
export function damageIn(error: unknown): string {
  if (!(error instanceof StoreError) || error.code !== 'STORE_DIRECTORY_DAMAGED') throw error
  return error instanceof DirectoryDamage ? error.what : error.message
}

/** Returns the result of `decode`, or undefined if the record is damaged. */
export function unlessDamaged<Result>(decode: () => Result): Result | undefined {
  try {
    return decode()
  } catch (error) {
    damageIn(error)
    return undefined
  }
}
