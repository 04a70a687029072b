/**
 * Hashes database keys for the tables in memory (record-table.ts).
 *
 * Clients choose the keys. If they could predict the hash, they could put all their keys into one slot, and each write
 * would compare its key with all of them. A seed does not prevent that for xxHash or FNV, so this is HalfSipHash-1-3
 * with a secret (Aumasson and Bernstein, "SipHash: a fast short-input PRF", INDOCRYPT 2012).
 *
 * Pure. Hashes are never stored or sent, and decide no order.
 */
import { ByteWriter, copyBytes } from '../../log/byte-writer.ts'
import { USER_KEY_START, writeDataPrefix } from '../base/layout.ts'

/** The database key `bytes[keyStart..keyEnd)`, and its hash of 31 bits. */
export interface HashedKey {
  readonly bytes: Uint8Array
  readonly keyStart: number
  readonly keyEnd: number
  readonly hash: number
}

const FINAL_ROUNDS = 3

const rotate = (word: number, bits: number): number => (word << bits) | (word >>> (32 - bits))

/** The keys that it returns share one object and one buffer, so each is valid only until the next call. */
export class KeyHasher {
  readonly #secret: Int32Array
  readonly #key = new ByteWriter(256)
  readonly #result = { bytes: this.#key.bytes, keyStart: 0, keyEnd: 0, hash: 0 }

  /** @param secret at least 16 random hexadecimal digits, as from `Random.id` */
  constructor(secret: string) {
    this.#secret = Int32Array.from([secret.slice(0, 8), secret.slice(8, 16)], digits => Number.parseInt(digits, 16))
  }

  of(key: Uint8Array): HashedKey {
    copyBytes(this.#room(key.length), 0, key)
    return this.#hashed(key.length)
  }

  /** Returns the key of the data record for the user's key `source[start..end)`. */
  ofItem(partition: number, dataId: number, source: Uint8Array, start: number, end: number): HashedKey {
    const length = USER_KEY_START + end - start
    const bytes = this.#room(length)
    copyBytes(bytes, writeDataPrefix(bytes, 0, partition, dataId), source, start, end)
    return this.#hashed(length)
  }

  /** Returns a buffer for a key and the padding of its last word. */
  #room(length: number): Uint8Array {
    this.#key.length = 0
    this.#key.reserve(length + 4)
    return this.#key.bytes
  }

  #hashed(length: number): HashedKey {
    const { bytes } = this.#key
    // The input is padded with zeros, and its last word ends with the length.
    const end = (length | 3) + 1
    bytes[length] = bytes[length + 1] = bytes[length + 2] = 0
    bytes[end - 1] = length
    let v0 = this.#secret[0]!
    let v1 = this.#secret[1]!
    let v2 = v0 ^ 0x6c79_6765
    let v3 = v1 ^ 0x7465_6462
    for (let at = 0; at < end + 4 * FINAL_ROUNDS; at += 4) {
      const word = at < end ? bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24) : 0
      if (at === end) v2 ^= 0xff
      v3 ^= word
      v0 = (v0 + v1) | 0
      v1 = rotate(v1, 5) ^ v0
      v2 = (v2 + v3) | 0
      v3 = rotate(v3, 8) ^ v2
      v0 = (rotate(v0, 16) + v3) | 0
      v3 = rotate(v3, 7) ^ v0
      v2 = (v2 + v1) | 0
      v1 = rotate(v1, 13) ^ v2
      v2 = rotate(v2, 16)
      v0 ^= word
    }
    const result = this.#result
    result.bytes = bytes
    result.keyEnd = length
    result.hash = (v1 ^ v3) >>> 1
    return result
  }
}
