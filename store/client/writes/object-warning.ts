/**
 * Warns once if an object is stored with a text encoding. abstract-level stores the `String()` of any value, which
 * is readable for numbers and dates, but loses the contents of most objects.
 */
import type { Bytes } from '../requests.ts'

/** The result of `String()` for most objects. */
const OBJECT_TEXT = Buffer.from('[object Object]')

/** Tests only the end of the bytes, because a sublevel or the caller may have added a prefix. */
export const isObjectText = (bytes: Bytes): boolean =>
  bytes.length >= OBJECT_TEXT.length &&
  bytes[bytes.length - 1] === OBJECT_TEXT[OBJECT_TEXT.length - 1] &&
  OBJECT_TEXT.equals(bytes.subarray(-OBJECT_TEXT.length))

export class ObjectWarning {
  readonly #warn: (message: string) => void
  #hasWarned = false

  constructor(warn: (message: string) => void) {
    this.#warn = warn
  }

  check(key: Bytes, value: Bytes): void {
    if (this.#hasWarned || !(isObjectText(value) || isObjectText(key))) return
    this.#hasWarned = true
    this.#warn(
      `an object was stored as the text '${OBJECT_TEXT.toString()}', without its content: set the encoding 'json' on the client or the call`
    )
  }
}
