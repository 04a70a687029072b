/**
 * Varints (unsigned LEB128): seven bits per byte, lowest first, with the high bit set if another byte follows.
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

/** Writes a non-negative integer, and returns the offset after it. */
export function writeVarint(bytes: Uint8Array | number[], at: number, value: number): number {
  for (; value >= MORE; value = Math.floor(value / MORE)) bytes[at++] = MORE + (value % MORE)
  bytes[at] = value
  return at + 1
}

function throwRangeError(problem: string): never {
  throw new RangeError(`the input ${problem}`)
}

/** Reads varints and byte strings in sequence. */
export class ByteReader {
  /** The offset of the next byte. */
  position = 0
  readonly #bytes: Uint8Array
  readonly #fail: (problem: string) => never

  /** @param fail receives the rest of a sentence, such as 'is truncated'. By default, it throws a `RangeError`. */
  constructor(bytes: Uint8Array, fail: (problem: string) => never = throwRangeError) {
    this.#bytes = bytes
    this.#fail = fail
  }

  /** The number of unread bytes. */
  get left(): number {
    return this.#bytes.length - this.position
  }

  byte(): number {
    return this.#bytes[this.position++] ?? this.#fail('is truncated')
  }

  /** Returns a view, not a copy. */
  bytes(length: number): Uint8Array {
    if (length > this.left) return this.#fail('is truncated')
    return this.#bytes.subarray(this.position, (this.position += length))
  }

  /** The caller must check the range: even 8 bytes can hold more than a safe integer. */
  varint(bytesMax: number = VARINT_BYTES_MAX): number {
    for (let value = 0, weight = 1, count = 0; count < bytesMax; weight *= MORE, count++) {
      const byte = this.byte()
      value += (byte & ~MORE) * weight
      if (byte < MORE) return value
    }
    return this.#fail(`has a number of more than ${bytesMax} bytes`)
  }
}

/** Reads a range of bytes that holds named numbers, and checks the bound of each. */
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
    let number = 0
    for (let weight = 1; this.position < this.#end && weight <= WEIGHT_MAX; weight *= MORE) {
      const byte = this.#bytes[this.position++]!
      number += (byte & ~MORE) * weight
      if (byte < MORE) return number <= maximum ? number : this.#fail(`${what} is out of range`)
    }
    return this.#fail(`${what} is truncated or too long`)
  }
}
