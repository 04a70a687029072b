/**
 * The routes of the dashboard's key browser: `/keys` lists the keys with a prefix, and `/entry` describes one key.
 *
 * Both take keys as query parameters, because a browser removes the keys `.` and `..` from a path. Responses are
 * bounded whatever the data: a list has no values, and an entry has only the start of its value.
 */
import { jsonField } from '../../../membership/base/index.ts'
import { partitionOf } from '../../../ring/index.ts'
import type { Client } from '../../client/client.ts'
import { KEYS_ONLY, PER_KEY } from '../../client/requests/requests.ts'
import { decodeAgreedState } from '../../protocol/agreed-state.ts'
import { bytesParameter, HttpError, requireParameters } from '../base/responses.ts'

const LIMIT_DEFAULT = 50
const LIMIT_MAX = 200
/** The number of bytes of a value that `/entry` returns. */
export const PREVIEW_BYTES = 64 * 1024

/** A key as text, or as base64 if it is not UTF-8. */
export interface JsonKey {
  readonly key: string
  readonly keyEncoding?: 'base64'
}

export interface ListedKey extends JsonKey {
  readonly version: number
  /** The remaining TTL. Absent if the key does not expire. */
  readonly ttlMs?: number
}

export interface KeyPage {
  readonly keys: readonly ListedKey[]
  /** The `after` parameter for the next page. Absent on the last page. */
  readonly next?: string
}

export interface KeyEntry extends ListedKey {
  readonly partition: number
  /** The size of the whole value. */
  readonly bytes: number
  /** The first `PREVIEW_BYTES` of the value, as base64. */
  readonly preview: string
}

export interface KeyQuery {
  readonly prefix: Buffer
  /** The last key of the previous page. */
  readonly after: Buffer | undefined
  readonly limit: number
}

const invalid = (message: string): HttpError => new HttpError(400, 'STORE_INVALID_OPTIONS', message)

export const jsonKey = (key: Buffer): JsonKey => jsonField('key', key) as unknown as JsonKey

const listed = (key: Buffer, { version, ttlMs }: Omit<ListedKey, keyof JsonKey>): ListedKey => ({
  ...jsonKey(key),
  version,
  ...(ttlMs === undefined ? {} : { ttlMs })
})

/**
 * Parses the parameters of `/keys` and `/scan`. A cursor omits the prefix, so that the URL stays within the limit on
 * headers, and so that a cursor cannot lead outside the prefix.
 * @throws {HttpError} 400
 */
export function keyQueryOf(query: URLSearchParams, url: string | undefined, limitMax = LIMIT_MAX): KeyQuery {
  requireParameters(query, ['prefix', 'after', 'limit'], { hint: '. Write %26 for an & that is part of the prefix.' })
  const prefix = bytesParameter(url, 'prefix')
  const limit = Number(query.get('limit') ?? LIMIT_DEFAULT)
  if (!Number.isInteger(limit) || limit < 1 || limit > limitMax)
    throw invalid(`limit must be a number from 1 to ${limitMax}.`)
  const cursor = query.get('after')
  if (cursor === null) return { prefix, limit, after: undefined }
  if (!/^k[\w-]*$/.test(cursor)) throw invalid('after must be the next field of an earlier response.')
  return { prefix, limit, after: Buffer.concat([prefix, Buffer.from(cursor.slice(1), 'base64url')]) }
}

/** The letter keeps the cursor from being empty when the last key equals the prefix. */
export const cursorOf = (prefix: Buffer, last: Buffer): string =>
  `k${last.subarray(prefix.length).toString('base64url')}`

/** Parses the parameter of `/entry`. @throws {HttpError} 400 */
export function entryKeyOf(query: URLSearchParams, url: string | undefined): Buffer {
  requireParameters(query, ['key'], { hint: '. Write %26 for an & that is part of the key.' })
  if (!query.has('key')) throw new HttpError(400, 'STORE_INVALID_KEY', 'The key is missing. Use /entry?key=<key>.')
  return bytesParameter(url, 'key')
}

export async function listKeys(client: Client<Buffer, Buffer>, query: KeyQuery, signal: AbortSignal): Promise<KeyPage> {
  const { prefix, after, limit } = query
  // One more key shows whether there is a next page.
  const found = await client.keys({ prefix, ...(after && { gt: after }), limit: limit + 1, signal }).all()
  const keys = found.slice(0, limit)
  const withoutValues = { [KEYS_ONLY]: true, [PER_KEY]: true, signal }
  const entries = await client.getEntries(keys, withoutValues)
  return {
    // A key may have been deleted since the scan.
    keys: entries.flatMap((entry, index) => (entry === undefined ? [] : [listed(keys[index]!, entry)])),
    ...(found.length > limit ? { next: cursorOf(prefix, keys.at(-1)!) } : {})
  }
}

/** @throws {HttpError} 404 */
export async function describeKey(client: Client<Buffer, Buffer>, key: Buffer, signal: AbortSignal): Promise<KeyEntry> {
  const entry = await client.getEntry(key, { signal })
  if (entry === undefined) throw new HttpError(404, 'NOT_FOUND', 'The key does not exist.')
  return {
    ...listed(key, entry),
    partition: partitionOf(key, decodeAgreedState(client.view!.state).partitions),
    bytes: entry.value.length,
    preview: entry.value.subarray(0, PREVIEW_BYTES).toString('base64')
  }
}
