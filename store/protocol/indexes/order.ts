/**
 * The one order of declared indexes. JavaScript and SQLite order strings differently, so values are turned into bytes
 * that both compare alike. The same bytes are the keys of the store, the content of a cursor and the key of the client's
 * merge, so their format must never change.
 *
 * Pure.
 */

/** Bytes, as a string with one character from U+0000 to U+00FF for each. `<` compares them without a native call. */
export type Bytes = string

/** A value as an index compares it: null if it is missing, 0 or 1 for a boolean, and the UTF-8 bytes of a string. */
export type Cell = null | number | Bytes

/** A value as users write it. */
export type Scalar = null | boolean | number | string

const MISSING = '\x01'
const NUMBER = '\x02'
const STRING = '\x03'
const STRING_END = '\x00'
/** Takes the place of the bytes 0 and 1 in a string, and is followed by that byte plus 1. */
const ESCAPE = '\x01'

const NUMBER_LENGTH = 9
/** The arguments of a call must fit on the stack. */
const INVERTED_MAX = 16_384
const NOT_ASCII = /[^\0-\x7f]/

const float = new DataView(new ArrayBuffer(8))

/** Half a surrogate pair becomes U+FFFD. */
export const bytesOf = (text: string): Bytes => (NOT_ASCII.test(text) ? Buffer.from(text).toString('latin1') : text)

export const textOf = (bytes: Bytes): string =>
  NOT_ASCII.test(bytes) ? Buffer.from(bytes, 'latin1').toString() : bytes

export function cellOf(value: Scalar): Cell {
  if (typeof value === 'string') return bytesOf(value)
  // The addition turns -0 into 0.
  return value === null ? null : Number(value) + 0
}

/** No result is a prefix of another, so the results for several fields can be joined. */
export function encodeCell(cell: Cell, isDescending = false): Bytes {
  if (typeof cell === 'number') return encodeNumber(cell, isDescending)
  const bytes = cell === null ? MISSING : encodePrefix(cell) + STRING_END
  return isDescending ? invert(bytes) : bytes
}

/** The bytes with which the ascending form of a string begins if, and only if, the string begins with `prefix`. */
export function encodePrefix(prefix: Bytes): Bytes {
  if (!prefix.includes(ESCAPE) && !prefix.includes(STRING_END)) return STRING + prefix
  return STRING + prefix.replaceAll(ESCAPE, `${ESCAPE}\x02`).replaceAll(STRING_END, `${ESCAPE}\x01`)
}

/** IEEE 754 numbers sort as bytes once the sign bit is flipped, and all other bits of a negative number. */
function encodeNumber(number: number, isDescending: boolean): Bytes {
  float.setFloat64(0, number)
  const direction = isDescending ? -1 : 0
  const high = float.getInt32(0) ^ (number < 0 ? -1 : 1 << 31) ^ direction
  const low = float.getInt32(4) ^ (number < 0 ? -1 : 0) ^ direction
  return String.fromCharCode(
    (NUMBER.charCodeAt(0) ^ direction) & 255,
    high >>> 24,
    (high >>> 16) & 255,
    (high >>> 8) & 255,
    high & 255,
    low >>> 24,
    (low >>> 16) & 255,
    (low >>> 8) & 255,
    low & 255
  )
}

/** Turns an ascending form into the descending one, and back. */
export function invert(bytes: Bytes): Bytes {
  if (bytes.length > INVERTED_MAX) return invert(bytes.slice(0, INVERTED_MAX)) + invert(bytes.slice(INVERTED_MAX))
  const codes = new Array<number>(bytes.length)
  for (let at = 0; at < codes.length; at++) codes[at] = bytes.charCodeAt(at) ^ 255
  return String.fromCharCode(...codes)
}

/** Returns a bound that is above all bytes that begin with `prefix`, and below all others that are greater. */
export const beyond = (prefix: Bytes): string => `${prefix}\u0100`

/**
 * Splits a place in an order into the ascending forms of its fields.
 * @returns undefined unless the bytes consist of exactly one form for each term
 */
export function splitPlace(place: Bytes, order: readonly { readonly isDescending: boolean }[]): Bytes[] | undefined {
  if (/[^\0-\xff]/.test(place)) return undefined
  const inverted = invert(place)
  const forms: Bytes[] = []
  let start = 0
  for (const { isDescending } of order) {
    const bytes = isDescending ? inverted : place
    const end = endOfForm(bytes, start)
    if (end <= start) return undefined
    forms.push(bytes.slice(start, end))
    start = end
  }
  return start === place.length ? forms : undefined
}

/** Returns 0 if no form begins at `start`. */
function endOfForm(bytes: Bytes, start: number): number {
  switch (bytes[start]) {
    case MISSING:
      return start + 1
    case NUMBER:
      return start + NUMBER_LENGTH
    case STRING:
      return bytes.indexOf(STRING_END, start) + 1
    default:
      return 0
  }
}
