/**
 * Converts rows to keys and values, using either a key template or the native format that `coterie export` writes.
 *
 * Pure.
 */
import { WIRE_LIMITS } from '../protocol/client-messages.ts'
import { jsonField, number } from '../../membership/base/index.ts'
import { InputError, quoted, quotedList } from './input-error.ts'
import { memberText } from './json-rows.ts'
import { fieldText, wrapperHint } from './key-template.ts'
import type { Row } from './row.ts'

/** One record to import, as produced by {@link readRecords}. */
export interface InputRecord {
  /** The key, including any prefix. */
  readonly key: Buffer
  /** The value to store. */
  readonly value: Buffer
  /** The time to live in milliseconds when the record was read, or undefined if the key does not expire. */
  readonly ttlMs: number | undefined
  /** The 1-based line of the input on which the record starts. */
  readonly line: number
  /** True for a CSV or TSV row that omits its last cells, which were read as empty. */
  readonly isShort?: boolean
}

const NATIVE_FIELDS: readonly string[] = ['key', 'keyEncoding', 'value', 'valueEncoding', 'ttlMs', 'expiresAt']
/** The clock that wrote an export of the longest TTL may be this far ahead. */
const SKEW_MS_MAX = 24 * 3_600_000
const ISO_TIME = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)$/

/** The fields of a line in the native format. `expiresAt` is in Unix milliseconds. */
export const nativeFields = (key: Buffer, value: Buffer, expiresAt: number | undefined): object => ({
  ...jsonField('key', key),
  ...jsonField('value', value),
  expiresAt: expiresAt === undefined ? undefined : new Date(Math.ceil(expiresAt)).toISOString()
})

export const isNative = ({ fields }: Row): boolean =>
  fields.key !== undefined &&
  fields.value !== undefined &&
  Object.keys(fields).every(name => NATIVE_FIELDS.includes(name))

/** Renames fields such as "Key" and "VALUE", if that puts the row in the native format. */
export function withNativeNames(row: Row): Row {
  if (isNative(row)) return row
  const given = Object.keys(row.fields)
  const names = given.map(name => NATIVE_FIELDS.find(native => native.toLowerCase() === name.toLowerCase()))
  if (names.includes(undefined) || new Set(names).size < names.length) return row
  const json = `{${given.map((name, index) => `"${names[index]!}":${memberText(row.json, name)!}`).join(',')}}`
  const renamed = { ...row, json, fields: JSON.parse(json) as Row['fields'] }
  return isNative(renamed) ? renamed : row
}

/**
 * Converts a row in the native format. If the first row is not native, the error suggests a key template.
 * @param wallNow the time from which `expiresAt` is counted. If that has passed, `ttlMs` is not positive.
 * @throws {InputError}
 */
export function nativeRecord(row: Row, isFirst: boolean, wallNow: number): InputRecord {
  const { line, json, fields } = row
  if (!isNative(row)) throw notNative(row, isFirst)
  // A value that is not a string is stored as JSON.
  if (typeof fields.value !== 'string' && fields.valueEncoding === 'base64')
    throw new InputError(line, 'a value in base64 must be a string')
  const value = typeof fields.value === 'string' ? fields.value : memberText(json, 'value')!
  return {
    key: bytesOf(row, 'key', fieldText(row, 'key')),
    value: bytesOf(row, 'value', value),
    ttlMs: remainingMsOf(row, wallNow) ?? ttlOf(row),
    line
  }
}

/** Stores the whole row as a JSON value under `key`. @throws {InputError} */
export function keyedRecord({ line, json }: Row, key: string): InputRecord {
  return { key: utf8Of(line, 'key', key), value: Buffer.from(json), ttlMs: undefined, line }
}

/** @throws {InputError} */
export function checkSize({ key, value, line }: InputRecord): void {
  for (const [name, { length }, bytesMax] of [
    ['key', key, WIRE_LIMITS.keyBytesMax],
    ['value', value, WIRE_LIMITS.valueBytesMax]
  ] as const) {
    if (length > bytesMax)
      throw new InputError(line, `the ${name} has ${number(length)} bytes; the limit is ${number(bytesMax)}`)
  }
}

function notNative(row: Row, isFirst: boolean): InputError {
  const { line, fields } = row
  const names = Object.keys(fields)
  const missing = ['key', 'value'].find(name => !names.includes(name))
  const problem =
    missing === undefined
      ? `the record has the unknown field ${quoted(names.find(name => !NATIVE_FIELDS.includes(name))!)}`
      : `the record has no ${quoted(missing)}; it has ${quotedList(names) || 'no fields'}`
  if (missing === undefined && names.some(name => /^(ttl|expir)/i.test(name) && !NATIVE_FIELDS.includes(name))) {
    return new InputError(line, `${problem}; a TTL belongs in "ttlMs", in milliseconds, or its end in "expiresAt"`)
  }
  if (!isFirst) return new InputError(line, problem)
  const example =
    names.find(name => /^(key|_?id)$/i.test(name)) ?? names.find(name => /^[\w ]{1,40}$/.test(name)) ?? '#'
  return new InputError(
    line,
    `${problem}. To store each record as a JSON value, give a key template, such as --key '\${${example}}'${wrapperHint(row)}`
  )
}

function bytesOf({ line, fields }: Row, name: 'key' | 'value', text: string): Buffer {
  const encoding = fields[`${name}Encoding`] ?? ''
  if (encoding === '' || encoding === 'utf8') return utf8Of(line, name, text)
  if (encoding !== 'base64') throw new InputError(line, `${name}Encoding must be "base64" or "utf8"`)
  // `Buffer.from` skips invalid characters, so check with a round trip.
  const bytes = Buffer.from(text, 'base64')
  const canonical = bytes.toString('base64')
  if (canonical !== text.padEnd(canonical.length, '=')) throw new InputError(line, `the ${name} is not valid base64`)
  return bytes
}

function utf8Of(line: number, name: string, text: string): Buffer {
  if (/\p{Surrogate}/u.test(text))
    throw new InputError(line, `the ${name} contains an unpaired surrogate, which UTF-8 cannot represent`)
  return Buffer.from(text)
}

function remainingMsOf(row: Row, wallNow: number): number | undefined {
  const {
    line,
    fields: { expiresAt }
  } = row
  if (expiresAt === undefined || expiresAt === null || expiresAt === '') return undefined
  if (ttlOf(row) !== undefined) throw new InputError(line, 'the record has both ttlMs and expiresAt: remove one')
  const [text, day] = (typeof expiresAt === 'string' ? ISO_TIME.exec(expiresAt) : null) ?? []
  const time = Date.parse(text ?? '')
  // `Date.parse` takes February 30 for a day in March.
  if (Number.isNaN(time) || !new Date(day!).toISOString().startsWith(day!))
    throw new InputError(line, 'expiresAt must be a time with a zone, such as "2030-01-31T12:00:00Z"')
  if (time - wallNow > WIRE_LIMITS.ttlMsMax + SKEW_MS_MAX)
    throw new InputError(line, 'expiresAt must be within ten years')
  return Math.min(WIRE_LIMITS.ttlMsMax, Math.ceil(time - wallNow))
}

function ttlOf({ line, fields: { ttlMs: given } }: Row): number | undefined {
  if (given === undefined || given === null || given === '') return undefined
  const ttlMs = typeof given === 'string' && /^\d+$/.test(given) ? Number(given) : given
  if (typeof ttlMs === 'number' && Number.isInteger(ttlMs) && ttlMs >= 1 && ttlMs <= WIRE_LIMITS.ttlMsMax) return ttlMs
  throw new InputError(line, `ttlMs must be an integer from 1 to ${number(WIRE_LIMITS.ttlMsMax)} (ten years)`)
}
