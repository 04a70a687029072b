/**
 * The keys under which the store keeps its own records for locks, elections, `oncePer` jobs, transactions, services,
 * queues and ephemeral keys.
 *
 * They share the key space with user data, so that replication, TTLs and versions work for them as for any key. Leaders
 * leave them out of scans and watches, which also keeps them out of `clear` and exports. Clients read them as absent
 * and refuse to write them. Only the exact forms below are internal: any other key belongs to the user, even if it
 * starts with `coterie.`.
 *
 * Pure.
 */
import { asBuffer } from '../../../membership/base/index.ts'
import { StoreError } from '../../base/errors.ts'

/**
 * The forms of internal keys, as the manual lists them. `.wanted` keys and the sessions of services are no longer
 * written, but existing data directories have them.
 */
export const INTERNAL_KEY_FORMS: readonly string[] = Object.freeze([
  ...['lock', 'elect'].flatMap(kind =>
    ['', '.queue', '.wake/ID', '.wanted'].map(suffix => `coterie.${kind}/{NAME}${suffix}`)
  ),
  'coterie.once/{NAME}',
  'coterie.transaction/slots',
  'coterie.transaction/NUMBER',
  ...['partitions', 'owner/NUMBER', 'state/NUMBER', 'session/ID'].map(suffix => `{coterie.service.SERVICE}${suffix}`)
])

const PLACEHOLDERS: Readonly<Record<string, RegExp>> = {
  NAME: /[^{}]+/,
  ID: /[^{}]+/,
  NUMBER: /\d+/,
  SERVICE: /[\w.-]{1,64}/
}

const patternOf = (form: string): string =>
  form.replace(/[A-Z]+|[.{}]/g, part => PLACEHOLDERS[part]?.source ?? `\\${part}`)

const INTERNAL_KEY = new RegExp(`^(?:${INTERNAL_KEY_FORMS.map(patternOf).join('|')})$`)

const PREFIX = Buffer.from('coterie.')
const OPEN_BRACE = 0x7b

export const isInternalKey = (key: Uint8Array): boolean => isInternalKeyAt(key, 0, key.length)

/** Like `isInternalKey`, for the `keyText` of a key. */
export const isInternalKeyText = (text: string): boolean => INTERNAL_KEY.test(text)

/** Like `isInternalKey`, for the key `bytes[start..end)`. */
export function isInternalKeyAt(bytes: Uint8Array, start: number, end: number): boolean {
  // This runs for every key of a scan, and nearly always returns at the first byte.
  const from = bytes[start] === OPEN_BRACE ? start + 1 : start
  for (let index = 0; index < PREFIX.length; index++) if (bytes[from + index] !== PREFIX[index]) return false
  return INTERNAL_KEY.test(asBuffer(bytes).toString('latin1', start, end))
}

/**
 * The prefix of a set of listed records, which are those of queues and ephemeral keys, and the catalog of indexes.
 * Unlike other internal keys, they can be read by range. They use the names of the services' former sessions, because
 * those are the only names with free text that no release has let a client write.
 * @param tag up to 64 letters, digits and `_.-`
 * @param path text without braces, as is everything after it
 */
export const listedPrefix = (tag: string, path: string): string => `{coterie.service.${tag}}session/${path}`

const LISTED_KEY = /^\{coterie\.service\.[^}]+\}session\/((?:queue|ephemeral)\/.*|catalog)$/s

/** Returns what follows `session/` in the key of a listed record, with one character per byte. */
export function listedPath(key: Uint8Array): string | undefined {
  if (key[0] !== OPEN_BRACE || !isInternalKey(key)) return undefined
  return LISTED_KEY.exec(Buffer.from(key.buffer, key.byteOffset, key.length).toString('latin1'))?.[1]
}

export const isListedKey = (key: Uint8Array): boolean => listedPath(key) !== undefined

/** @throws {StoreError} STORE_INVALID_KEY */
export function checkNotInternalKey(key: Uint8Array): void {
  if (!isInternalKey(key)) return
  const quoted = JSON.stringify(Buffer.from(key).toString().slice(0, 100))
  throw new StoreError(
    'STORE_INVALID_KEY',
    `the key ${quoted} is reserved for the records of locks, elections, jobs, transactions and services: choose another key`
  )
}
