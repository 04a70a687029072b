/**
 * Detects duplicate keys by keeping their 64-bit hashes in an open-addressing table.
 *
 * With 6 million keys the chance of any collision is one in a million. A collision makes a key count as a duplicate, so
 * it never hides one.
 *
 * Pure.
 */

/** The number of distinct keys to track if duplicates are only counted. The table then takes 64 MiB. */
export const SEEN_KEYS_MAX = 6_000_000
const LOAD_MAX = 0.75

export class SeenKeys {
  readonly #keysMax: number
  /** The length is a power of two. 0 marks a free slot. */
  #slots = new BigUint64Array(1024)
  #size = 0
  #isComplete = true

  constructor(keysMax = SEEN_KEYS_MAX) {
    this.#keysMax = keysMax
  }

  /** False once the table has overflowed. Duplicates of keys that did not fit go undetected. */
  get isComplete(): boolean {
    return this.#isComplete
  }

  /** Records a hash, and returns whether it had been seen before. */
  checkAndAdd(keyHash: bigint): boolean {
    const hash = keyHash === 0n ? 1n : keyHash
    const slot = this.#slotOf(hash)
    if (this.#slots[slot] === hash) return true
    if (this.#size === this.#keysMax) {
      this.#isComplete = false
      return false
    }
    this.#slots[slot] = hash
    if (++this.#size > LOAD_MAX * this.#slots.length) this.#grow()
    return false
  }

  #slotOf(hash: bigint): number {
    const mask = this.#slots.length - 1
    let slot = Number(BigInt.asUintN(31, hash)) & mask
    while (this.#slots[slot] !== 0n && this.#slots[slot] !== hash) slot = (slot + 1) & mask
    return slot
  }

  #grow(): void {
    const old = this.#slots
    this.#slots = new BigUint64Array(2 * old.length)
    for (const hash of old) if (hash !== 0n) this.#slots[this.#slotOf(hash)] = hash
  }
}
