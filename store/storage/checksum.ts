/**
 * The checksum at the end of every record of a data directory. LevelDB keeps checksums too, but does not verify them when it reads.
 *
 * The checksum covers the record's key as well, so that a value found under another key is detected like a changed one. The key is hashed with
 * FNV-1a (Fowler, Noll, Vo), which costs less than a function call for keys of this size; the record with xxh32 (Y. Collet).
 *
 * This module also recognizes errors that mean damage.
 *
 * Pure.
 */
import { h32Raw } from '../../membership/environment/xxhash.ts'
import { StoreError } from '../errors.ts'
import { systemCodeOf } from './engine-errors.ts'

export const CHECKSUM_BYTES = 4

export const damaged = (what: string, cause?: unknown): StoreError =>
  new StoreError('STORE_DIRECTORY_DAMAGED', `this data directory is damaged: ${what}`, { cause })

/** True if the database reported that one of its files is corrupt, also as the cause of another error. */
export function isCorruption (error: unknown): boolean {
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    const code = systemCodeOf(cause)
    if (code === 'LEVEL_CORRUPTION' || code === 'CORRUPT') return true
  }
  return false
}

function sumOf (key: Uint8Array, body: Uint8Array): number {
  let seed = 0x811c_9dc5
  for (let index = 0; index < key.length; index++) seed = Math.imul(seed ^ key[index]!, 0x0100_0193)
  return h32Raw(body, seed >>> 0)
}

/** Writes the checksum into the last bytes of a record, which are reserved for it. */
export function seal (key: Uint8Array, record: Buffer): Uint8Array {
  const end = record.length - CHECKSUM_BYTES
  record.writeUInt32LE(sumOf(key, record.subarray(0, end)), end)
  return record
}

/**
 * Returns the record without its checksum.
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED when the checksum is wrong
 */
export function unseal (key: Uint8Array, record: Uint8Array, what: string): Uint8Array {
  const end = record.length - CHECKSUM_BYTES
  if (end < 0) throw damaged(`${what} is cut off`)
  const body = record.subarray(0, end)
  // Read byte by byte: creating a Buffer would cost as much as the checksum.
  const sum = record[end]! | record[end + 1]! << 8 | record[end + 2]! << 16 | record[end + 3]! << 24
  if (sum >>> 0 !== sumOf(key, body)) throw damaged(`${what} does not match its checksum`)
  return body
}
