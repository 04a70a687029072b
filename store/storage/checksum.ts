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
import { h32Raw } from '../../membership/base/index.ts'
import { StoreError } from '../errors.ts'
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

/**
 * The WebAssembly hash copies its input into memory that never shrinks, so large inputs are hashed in pieces of this
 * size.
 */
const PIECE_BYTES = 256 * 1024

/** Computes the checksum of data in a segment. */
export function checksumOf(bytes: Uint8Array, seed = 0): number {
  if (bytes.length <= PIECE_BYTES) return h32Raw(bytes, seed)
  let sum = seed
  for (let at = 0; at < bytes.length; at += PIECE_BYTES) sum = h32Raw(bytes.subarray(at, at + PIECE_BYTES), sum)
  return sum
}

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
    sum = (checksumOf(bytes.subarray(at, start), sum) ^ checksum) >>> 0
    at = end
  }
  return checksumOf(at === 0 ? bytes : bytes.subarray(at), sum)
}

function sumOf(key: Uint8Array, body: Uint8Array): number {
  let seed = 0x811c_9dc5
  for (let index = 0; index < key.length; index++) seed = Math.imul(seed ^ key[index]!, 0x0100_0193)
  return h32Raw(body, seed >>> 0)
}

/** Writes the checksum into the last `CHECKSUM_BYTES` of a record, and returns the record. */
export function writeChecksum(key: Uint8Array, record: Buffer): Uint8Array {
  const end = record.length - CHECKSUM_BYTES
  record.writeUInt32LE(sumOf(key, record.subarray(0, end)), end)
  return record
}

/**
 * Verifies a record's checksum, and returns the record without it.
 * @param what names the record in the error message, together with `partition` if given
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED if the checksum does not match
 */
export function verifyChecksum(key: Uint8Array, record: Uint8Array, what: string, partition?: number): Uint8Array {
  const end = record.length - CHECKSUM_BYTES
  const body = record.subarray(0, end)
  // Read byte by byte: creating a Buffer would cost as much as the checksum.
  const sum = record[end]! | (record[end + 1]! << 8) | (record[end + 2]! << 16) | (record[end + 3]! << 24)
  if (end >= 0 && sum >>> 0 === sumOf(key, body)) return body
  throw damaged(
    `${what}${partition === undefined ? '' : ` of partition ${partition}`} ${end < 0 ? 'is cut off' : 'does not match its checksum'}`
  )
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
