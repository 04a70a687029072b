/**
 * Checks the body of a call (calls.ts) while its JSON arrives. Unlike a batch, it may have any structure, so the
 * scanner counts its values to bound the memory that `JSON.parse` needs. It also refuses integers that `JSON.parse`
 * would round, such as the 64-bit IDs of other languages.
 *
 * Pure.
 */
import { HttpError } from '../base/responses.ts'

const [QUOTE, BACKSLASH, COMMA, OPEN_LIST, OPEN_OBJECT, ZERO, NINE] = Buffer.from('"\\,[{09')
/** The bytes besides digits that occur in a number with a fraction or an exponent. */
const FLOAT_MARKS = new Set(Buffer.from('.eE'))

export const JSON_VALUES_MAX = 100_000

export class CallScanner {
  #values = 1
  #isInString = false
  #isEscaped = false
  /** The magnitude of the integer that is being read; NaN within a fraction. */
  #integer = 0

  /** An upper bound for the number of values so far. */
  get values(): number {
    return this.#values
  }

  /** Checks the next bytes of the body. A chunk may end anywhere. @throws {HttpError} 400; 413 */
  scan(chunk: Uint8Array): void {
    for (let index = 0; index < chunk.length; index++) {
      const byte = chunk[index]!
      if (this.#isEscaped) this.#isEscaped = false
      else if (byte === QUOTE) this.#isInString = !this.#isInString
      else if (this.#isInString) this.#isEscaped = byte === BACKSLASH
      else if (byte >= ZERO! && byte <= NINE!) this.#integer = 10 * this.#integer + (byte - ZERO!)
      else if (FLOAT_MARKS.has(byte)) this.#integer = NaN
      else this.#delimit(byte)
    }
  }

  #delimit(byte: number): void {
    if (this.#integer > Number.MAX_SAFE_INTEGER)
      throw new HttpError(
        400,
        'STORE_INVALID_OPTIONS',
        'The body has an integer of 2^53 or more, which would be rounded. Send it as a string.'
      )
    this.#integer = 0
    if ((byte === COMMA || byte === OPEN_LIST || byte === OPEN_OBJECT) && ++this.#values > JSON_VALUES_MAX)
      throw new HttpError(413, 'STORE_INVALID_VALUE', `The body has more than ${JSON_VALUES_MAX} JSON values.`)
  }
}
