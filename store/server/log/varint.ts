/**
 * Encodes non-negative integers as varints: seven bits per byte, lowest first, with the high bit set if another byte
 * follows.
 *
 * Pure.
 */
const MORE = 0x80

/** The most bytes that a safe integer needs. */
export const VARINT_BYTES_MAX = 8
/** The place value of the last of them. */
const WEIGHT_MAX = MORE ** (VARINT_BYTES_MAX - 1)

export function varintBytes(number: number): number {
  let bytes = 1
  for (let limit = MORE; number >= limit; limit *= MORE) bytes++
  return bytes
}

/** Returns the offset after the number. */
export function writeVarint(bytes: Uint8Array, at: number, number: number): number {
  let rest = number
  for (; rest >= MORE; rest = Math.floor(rest / MORE)) bytes[at++] = rest | MORE
  bytes[at] = rest
  return at + 1
}

export class VarintReader {
  /** The offset of the next number. */
  position: number
  readonly #bytes: Uint8Array
  readonly #end: number
  readonly #fail: (problem: string) => never

  constructor(bytes: Uint8Array, start: number, end: number, fail: (problem: string) => never) {
    this.position = start
    this.#bytes = bytes
    this.#end = end
    this.#fail = fail
  }

  get ended(): boolean {
    return this.position >= this.#end
  }

  /** Fails if no number is left, or the number exceeds `maximum`. */
  next(what: string, maximum = Number.MAX_SAFE_INTEGER): number {
    const first = this.#bytes[this.position]!
    // Most numbers have one byte.
    if (!(first < MORE && first <= maximum && this.position < this.#end)) return this.#nextLong(what, maximum)
    this.position++
    return first
  }

  #nextLong(what: string, maximum: number): number {
    let number = 0
    for (let weight = 1; this.position < this.#end && weight <= WEIGHT_MAX; weight *= MORE) {
      const byte = this.#bytes[this.position++]!
      number += (byte & ~MORE) * weight
      if (byte < MORE) return number <= maximum ? number : this.#fail(`${what} is out of range`)
    }
    return this.#fail(`${what} is truncated or too long`)
  }
}
