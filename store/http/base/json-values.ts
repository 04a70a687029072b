/**
 * Writes stored values and the results of commands and queries as JSON.
 *
 * Pure.
 */
import { isUtf8 } from 'node:buffer'
import { StringDecoder } from 'node:string_decoder'
import { objectWith } from '../../../membership/base/index.ts'
import type { QueryResult } from '../../client/query.ts'
import type { PartEntry } from '../../protocol/indexes/answers.ts'

/**
 * Values are encoded in slices of this size, since JSON can take six times the space. It is a multiple of 3, so that
 * base64 slices can be concatenated.
 */
const SLICE_BYTES = 48 * 1024
/** A result of 30 bytes can be an array with four billion holes. */
const HOLES_MAX = 1_000_000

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
 * becomes an array of pairs, a Set or typed array an array, a Date or bigint a string, and undefined becomes null. So
 * does a hole in an array, up to `HOLES_MAX` in all. An array with more becomes an object with its items and `length`.
 */
export function jsonResult(result: unknown): unknown {
  let holesLeft = HOLES_MAX
  const takeHoles = (list: readonly unknown[]): boolean => {
    const holes = list.includes(undefined) ? Math.max(0, list.length - Object.keys(list).length) : 0
    if (holes > holesLeft) return false
    holesLeft -= holes
    return true
  }
  const convertFields = (value: object, names: readonly string[]): unknown =>
    objectWith(names, name => convert((value as Record<string, unknown>)[name]))
  const convert = (value: unknown): unknown => {
    if (value instanceof Uint8Array) {
      const bytes = Buffer.from(value)
      return isUtf8(bytes) ? bytes.toString() : { base64: bytes.toString('base64') }
    }
    if (typeof value === 'bigint') return String(value)
    if (typeof value !== 'object' || value === null || value instanceof Date) return value ?? null
    if (value instanceof ArrayBuffer) return convert(new Uint8Array(value))
    if (Array.isArray(value) && !takeHoles(value)) return convertFields(value, [...Object.keys(value), 'length'])
    if (Symbol.iterator in value) return Array.from(value as Iterable<unknown>, convert)
    return convertFields(value, Object.keys(value))
  }
  return convert(result)
}

/** A record of a declared index, with its value as it is stored, so that no number is rounded. */
export const entryJson = ({ key, text }: PartEntry): string => `{"key":${JSON.stringify(key)},"value":${text}}`

export const jsonQueryResult = ({ parts, missing }: QueryResult): QueryResult => ({
  parts: parts.map(part => ({ ...part, value: jsonResult(part.value) })),
  missing
})
