/**
 * The ring's hash functions: xxh64 for keys, which clients must compute identically, and an integer mixer for breaking
 * ties.
 *
 * Pure.
 */
import { h64, h64Raw } from '../membership/base/index.ts'

/** The top 16 bits of the xxh64 of bytes or a UTF-8 string. */
export function hash16(input: Uint8Array | string): number {
  const hash = typeof input === 'string' ? h64(input) : h64Raw(input)
  return Number(hash >> 48n)
}

/** Hashes a string to 32 bits, as input for `mix`. */
export const seedOf = (text: string): number => Number(h64(text) & 0xffff_ffffn)

/**
 * Mixes two 32-bit integers with the MurmurHash3 finalizer. Integer arithmetic guarantees that every process breaks
 * ties the same way.
 */
export function mix(a: number, b: number): number {
  let hash = (a ^ Math.imul(b + 0x7f4a_7c15, 0x9e37_79b1)) | 0
  hash = Math.imul(hash ^ (hash >>> 16), 0x85eb_ca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2_ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}
