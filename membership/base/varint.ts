/**
 * Varints (unsigned LEB128): seven bits per byte, lowest first, with the high bit set if another byte follows.
 *
 * The path of a put has its own codecs, which are tuned for speed: frame-codec.ts and store/server/log/varint.ts.
 *
 * Pure.
 */
const MORE = 0x80

/** The most bytes that a safe integer needs. */
export const VARINT_BYTES_MAX = 8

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
