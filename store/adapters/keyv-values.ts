/** The serialized values that Keyv passes to its adapter: which of them can be stored, and when they expire. */
import { isUtf8 } from 'node:buffer'
import type { VersionedEntry } from '../client/requests/versions.ts'
import { StoreError } from '../base/errors.ts'
import { isOverdue } from './keyspace.ts'

/** The start and the end of `{"value":…,"expires":…}`, which Keyv's default serializers write. */
const ENVELOPE_START = /^\{"(?:value|expires)":/
const ENVELOPE_END = /[{,]"expires":(\d+(?:\.\d+)?)\}$/
const ENVELOPE_END_LENGTH_MAX = 40

const LONE_SURROGATE = /\p{Surrogate}/u

/**
 * Converts a serialized value to text. Keyv deserializes only strings, so other bytes could never be read back.
 * @throws {StoreError} STORE_INVALID_VALUE if the conversion would change the value
 */
export function textOf(value: unknown): string {
  if (ArrayBuffer.isView(value)) {
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.byteLength)
    if (isUtf8(bytes)) return bytes.toString()
  } else if (typeof value === 'object' || value === undefined) {
    throw new StoreError('STORE_INVALID_VALUE', 'the value is not serialized: do not turn off the serializer of Keyv')
  } else {
    const text = String(value as string | number | boolean)
    if (!LONE_SURROGATE.test(text)) return text
  }
  throw new StoreError('STORE_INVALID_VALUE', 'the serialized value is binary, but Keyv reads only text: use base64')
}

/** Returns the expiry time that Keyv has written into a value, unless a custom serializer or encryption hides it. */
export function expiresAt(text: string): number | undefined {
  const match = ENVELOPE_START.test(text) ? ENVELOPE_END.exec(text.slice(-ENVELOPE_END_LENGTH_MAX)) : null
  return match === null ? undefined : Number(match[1])
}

/** True for an entry that has not expired. The cluster removes a key some time after its TTL has passed. */
export const isLive = (entry: Omit<VersionedEntry<string>, 'version'>): boolean =>
  !isOverdue(entry) && Date.now() <= (expiresAt(entry.value) ?? Infinity)
