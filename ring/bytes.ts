/** Writes and reads unsigned LEB128 integers and length-prefixed UTF-8 strings. Pure. */
import { ByteReader, VARINT_BYTES_MAX, writeVarint } from '../membership/base/index.ts'
import { RingError } from './errors.ts'

const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true })

export class StateWriter {
  #bytes = new Uint8Array(4096)
  #length = 0

  /** Writes an integer from 0 to 2^53 - 1. */
  integer(value: number): void {
    this.#reserve(VARINT_BYTES_MAX)
    this.#length = writeVarint(this.#bytes, this.#length, value)
  }

  text(value: string): void {
    const bytes = encoder.encode(value)
    this.integer(bytes.length)
    this.#reserve(bytes.length)
    this.#bytes.set(bytes, this.#length)
    this.#length += bytes.length
  }

  finish(): Uint8Array {
    return this.#bytes.slice(0, this.#length)
  }

  #reserve(more: number): void {
    if (this.#length + more <= this.#bytes.length) return
    const grown = new Uint8Array(Math.max(this.#bytes.length * 2, this.#length + more))
    grown.set(this.#bytes)
    this.#bytes = grown
  }
}

function fail(problem: string, options?: { readonly cause: unknown }): never {
  throw new RingError('RING_INVALID_STATE', `the encoded placement ${problem}`, options)
}

export class StateReader extends ByteReader {
  constructor(bytes: Uint8Array) {
    super(bytes, fail)
  }

  /** @throws {RingError} RING_INVALID_STATE if the input is truncated or the value exceeds `max`. */
  integer(max: number): number {
    const value = this.varint()
    return value > max ? fail(`has a number above its limit of ${max}`) : value
  }

  /** @throws {RingError} RING_INVALID_STATE if the string is truncated, exceeds `bytesMax`, or is not UTF-8. */
  text(bytesMax: number): string {
    const bytes = this.bytes(this.integer(bytesMax))
    try {
      return decoder.decode(bytes)
    } catch (cause) {
      return fail('contains a string that is not valid UTF-8', { cause })
    }
  }
}
