/**
 * What the encodings `utf8`, `buffer` and `view` store for a key or a value: a copy of bytes, and the text of anything
 * else. Whatever would lose its content in that text is refused.
 *
 * Pure.
 */
import { describeValue } from '../../membership/base/index.ts'
import { StoreError } from './errors.ts'

export type Role = 'key' | 'value'

/** What `String()` returns for an object that has no text form. */
const PLACEHOLDER = /\[object [^\]]*\]/

export function refuseData(role: Role, problem: string): never {
  throw new StoreError(role === 'key' ? 'STORE_INVALID_KEY' : 'STORE_INVALID_VALUE', `the ${role} ${problem}`)
}

export function copyOfBytes(view: ArrayBufferView): Buffer {
  return Buffer.from(view instanceof Uint8Array ? view : new Uint8Array(view.buffer, view.byteOffset, view.byteLength))
}

/** JSON would store a promise as `{}`. @throws {StoreError} STORE_INVALID_KEY or STORE_INVALID_VALUE */
export function refusePromise(data: unknown, role: Role): void {
  if (typeof (data as { readonly then?: unknown } | null | undefined)?.then === 'function')
    refuseData(role, 'is a promise: await it first')
}

/** @throws {StoreError} STORE_INVALID_KEY or STORE_INVALID_VALUE */
export function textForm(data: unknown, role: Role): string {
  const text = typeof data === 'string' ? data : convert(data, role)
  // UTF-8 has the same bytes for all unpaired surrogates.
  if (text.isWellFormed()) return text
  return refuseData(role, 'has an unpaired surrogate, which UTF-8 cannot store: call toWellFormed() on it first')
}

function convert(data: unknown, role: Role): string {
  if (data === undefined || data === null) refuseData(role, `cannot be ${String(data)}`)
  refusePromise(data, role)
  if (hasText(data, new Set())) return String(data)
  const what = Array.isArray(data) ? 'a list with an item' : describeValue(data)
  return refuseData(role, `is ${what} that has no text form: set ${role}Encoding to 'json', or pass a string or bytes`)
}

function hasText(data: unknown, seen: Set<unknown>): boolean {
  if (typeof data === 'function' || typeof data === 'symbol') return false
  if (typeof data !== 'object' || data === null || seen.has(data)) return true
  seen.add(data)
  if (Array.isArray(data)) return data.every(item => hasText(item, seen))
  if (!(Symbol.toPrimitive in data) && typeof data.toString !== 'function') return false
  return !PLACEHOLDER.test(String(data))
}
