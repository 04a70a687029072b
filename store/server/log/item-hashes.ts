/**
 * The hashes of items: the checksum of a value, and the *fingerprint* by which replicas are compared. A fingerprint is
 * a 32-bit hash of the key, followed by a 32-bit hash of the item's version, expiry time, value and expiry record. Both
 * are stored or sent, so they must never change.
 *
 * Pure.
 */
import { h32Range } from '../../../membership/base/index.ts'
import { FINGERPRINT_BYTES } from '../../protocol/scrub-messages.ts'
import { read32, write32, write48 } from './big-endian.ts'
import { ByteWriter } from './byte-writer.ts'

/**
 * The WebAssembly hash copies its input into memory that never shrinks, so large inputs are hashed in pieces of this
 * size.
 */
const PIECE_BYTES = 256 * 1024
const SEQ_BYTES = 6
const CONTENT_BYTES = 20

/** Computes the checksum of `bytes[start..end)`. */
export function checksumOfRange(bytes: Uint8Array, start: number, end: number, seed = 0): number {
  let [at, sum] = [start, seed]
  for (; end - at > PIECE_BYTES; at += PIECE_BYTES) sum = h32Range(bytes, at, at + PIECE_BYTES, sum)
  return h32Range(bytes, at, end, sum)
}

/** The hash of the key `bytes[start..end)`. */
export const keyHashOf = (bytes: Uint8Array, start = 0, end = bytes.length): number =>
  checksumOfRange(bytes, start, end)

/** Collects the fingerprints of items. */
export class FingerprintWriter {
  readonly #out: ByteWriter
  readonly #content = new Uint8Array(CONTENT_BYTES)

  constructor(expectedCount = 0) {
    this.#out = new ByteWriter(FINGERPRINT_BYTES * expectedCount)
  }

  get count(): number {
    return this.#out.length / FINGERPRINT_BYTES
  }

  get written(): Uint8Array {
    return this.#out.written
  }

  /** @param indexedSeq the version in the item's record of the expiry index, if it has one */
  add(keyHash: number, seq: number, expires: number | undefined, valueChecksum: number, indexedSeq?: number): void {
    const content = this.#content
    if (indexedSeq !== undefined) write48(content, 0, indexedSeq)
    write32(content, CONTENT_BYTES - 4, indexedSeq === undefined ? 0 : h32Range(content, 0, SEQ_BYTES, 0))
    write32(content, write48(content, write48(content, 0, seq), expires === undefined ? 0 : expires + 1), valueChecksum)
    const at = this.#out.reserve(FINGERPRINT_BYTES)
    const { bytes } = this.#out
    write32(bytes, write32(bytes, at, keyHash), h32Range(content, 0, CONTENT_BYTES, 0))
  }
}

/** Returns the fingerprints of the keys whose hashes are not in any of the sets. */
export function withoutKeys(fingerprints: Uint8Array, ...changed: readonly ReadonlySet<number>[]): Buffer {
  const kept = Buffer.from(fingerprints)
  const sets = changed.filter(({ size }) => size > 0)
  if (sets.length === 0) return kept
  let end = 0
  for (let at = 0; at < kept.length; at += FINGERPRINT_BYTES) {
    const keyHash = read32(kept, at)
    if (sets.some(set => set.has(keyHash))) continue
    if (at !== end) write32(kept, write32(kept, end, keyHash), read32(kept, at + 4))
    end += FINGERPRINT_BYTES
  }
  return kept.subarray(0, end)
}
