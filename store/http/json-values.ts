/**
 * Writes stored values and the results of commands as JSON.
 *
 * Pure.
 */
import { isUtf8 } from 'node:buffer'
import { StringDecoder } from 'node:string_decoder'

/**
 * Values are encoded in slices of this size, since JSON can take six times the space. It is a multiple of 3, so that
 * base64 slices can be concatenated.
 */
const SLICE_BYTES = 48 * 1024

/** Yields a JSON object in pieces: the fields of `head` (at least one), the value, and the fields of `tail`. */
export function* objectWithValue(head: object, value: Buffer, tail: object): Generator<string> {
  const decoder = isUtf8(value) ? new StringDecoder('utf8') : undefined
  yield `${JSON.stringify(head).slice(0, -1)},"value":"`
  for (let offset = 0; offset < value.length; offset += SLICE_BYTES) {
    const slice = value.subarray(offset, offset + SLICE_BYTES)
    yield decoder === undefined ? slice.toString('base64') : JSON.stringify(decoder.write(slice)).slice(1, -1)
  }
  const rest = JSON.stringify({ valueEncoding: decoder === undefined ? 'base64' : undefined, ...tail })
  yield rest === '{}' ? '"}' : `",${rest.slice(1)}`
}

/**
 * Converts a result for JSON output. Bytes become a string if they are valid UTF-8 and `{ base64 }` otherwise. A Map
 * becomes an array of pairs, a Set or typed array an array, a Date or bigint a string, and undefined becomes null.
 */
export function jsonResult(value: unknown): unknown {
  if (value instanceof Uint8Array) {
    const bytes = Buffer.from(value)
    return isUtf8(bytes) ? bytes.toString() : { base64: bytes.toString('base64') }
  }
  if (typeof value === 'bigint') return String(value)
  if (typeof value !== 'object' || value === null || value instanceof Date) return value ?? null
  if (value instanceof ArrayBuffer) return jsonResult(new Uint8Array(value))
  if (Symbol.iterator in value) return Array.from(value as Iterable<unknown>, jsonResult)
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, jsonResult(field)]))
}
