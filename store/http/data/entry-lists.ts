/**
 * The routes that return several keys with their values: `/scan` for a prefix, and `/values` for a list of keys.
 * keys.ts sends the responses, within the download budget.
 */
import type { Client } from '../../client/client.ts'
import { BYTES_MAX } from '../../client/requests/requests.ts'
import type { ScanItem } from '../../client/ranges/scan.ts'
import type { VersionedEntry } from '../../client/requests/versions.ts'
import { StoreError } from '../../base/errors.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import { objectWithValue } from '../base/json-values.ts'
import { cursorOf, jsonKey, type KeyQuery } from './key-browser.ts'
import { HttpError, percentDecoded, requireParameters } from '../base/responses.ts'

/** Maximum number of entries in a response. */
export const ENTRIES_MAX = 1000
/** A page of a scan ends with the entry that brings it to this size. */
export const PAGE_BYTES = 1024 * 1024
/** The values of one `/values` request may be as large as a single value. */
const VALUES_BYTES_MAX = WIRE_LIMITS.valueBytesMax
/** The memory of an entry besides its key and value. */
const ENTRY_BYTES = 256

interface Entry {
  readonly key: Buffer
  readonly value: Buffer
  /** A scan has no versions. */
  readonly version?: number
  readonly ttlMs?: number | undefined
}

export interface JsonEntryList {
  /** Null for a key that does not exist. */
  readonly entries: readonly (Entry | null)[]
  /** The `after` parameter for the next page. */
  readonly next?: string
}

const sizeOfEntry = (entry: Entry | null): number => (entry ? ENTRY_BYTES + entry.key.length + entry.value.length : 0)

export const sizeOfList = ({ entries }: JsonEntryList): number =>
  entries.reduce((bytes, entry) => bytes + sizeOfEntry(entry), 0)

/** Yields the JSON of a list in pieces. */
export function* listJson({ entries, next }: JsonEntryList): Generator<string> {
  yield '{"entries":['
  for (const [index, entry] of entries.entries()) {
    if (index > 0) yield ','
    if (entry === null) yield 'null'
    else yield* objectWithValue(jsonKey(entry.key), entry.value, { version: entry.version, ttlMs: entry.ttlMs })
  }
  yield next === undefined ? ']}\n' : `],"next":"${next}"}\n`
}

export async function scanPage(
  client: Client<Buffer, Buffer>,
  { prefix, after, limit }: KeyQuery,
  signal: AbortSignal
): Promise<JsonEntryList> {
  // One more key shows whether there is a next page. A page that is full of bytes does not pay for that.
  const options = { prefix, ...(after && { gt: after }), limit: limit + 1, withTtls: true, signal }
  const entries: Entry[] = []
  const unfinished = (): JsonEntryList => ({ entries, next: cursorOf(prefix, entries.at(-1)!.key) })
  let bytes = 0
  const iterator = client.iterator(options)
  try {
    // `next` would begin with a short round, as if the caller might stop early.
    for (let items; (items = await iterator.nextv(limit + 1)).length > 0;)
      for (const [key, value, ttlMs] of items as ScanItem[]) {
        if (entries.length === limit) return unfinished()
        entries.push({ key, value: value!, ttlMs })
        bytes += sizeOfEntry(entries.at(-1)!)
        if (bytes >= PAGE_BYTES) return unfinished()
      }
    return { entries }
  } finally {
    await iterator.close()
  }
}

/**
 * Parses the parameters of `/values`. `URLSearchParams` would replace bytes that are not UTF-8.
 * @throws {HttpError} 400
 */
export function valueKeysOf(query: URLSearchParams, url = ''): Buffer[] {
  requireParameters(query, [], { lists: ['key'], hint: '. Write %26 for an & that is part of a key.' })
  if (query.size > ENTRIES_MAX)
    throw new HttpError(400, 'STORE_INVALID_OPTIONS', `A request reads at most ${ENTRIES_MAX} keys.`)
  if (query.size === 0 || query.getAll('key').includes(''))
    throw new HttpError(400, 'STORE_INVALID_KEY', 'A key is missing. Use /values?key=<key>&key=<key>.')
  const parameters = url.slice(url.indexOf('?') + 1).split('&')
  return parameters
    .filter(parameter => parameter !== '')
    .map(parameter => percentDecoded(parameter.slice(parameter.indexOf('=') + 1).replaceAll('+', ' '), 'key'))
}

/** @throws {HttpError} 413 */
export async function readValues(
  client: Client<Buffer, Buffer>,
  keys: Buffer[],
  signal: AbortSignal
): Promise<JsonEntryList> {
  // The limit applies to each partition, and there are no more of those than keys.
  const limited = { [BYTES_MAX]: Math.floor(VALUES_BYTES_MAX / keys.length), signal }
  const found = await client.getEntries(keys, limited).catch((error: unknown) => {
    if (error instanceof StoreError && error.code === 'STORE_INVALID_VALUE') return readUneven(client, keys, signal)
    throw error
  })
  return { entries: found.map((entry, index) => (entry === undefined ? null : { key: keys[index]!, ...entry })) }
}

/** Reads values of uneven sizes. It measures them one at a time, so that at most one is loaded beyond the limit. */
async function readUneven(
  client: Client<Buffer, Buffer>,
  keys: Buffer[],
  signal: AbortSignal
): Promise<(VersionedEntry<Buffer> | undefined)[]> {
  let bytes = 0
  for (const key of keys) checkSize((bytes += (await client.get(key, { signal }))?.length ?? 0))
  // Those values were not from one moment, and may have grown since.
  const found = await client.getEntries(keys, { signal })
  checkSize(found.reduce((sum, entry) => sum + (entry?.value.length ?? 0), 0))
  return found
}

function checkSize(bytes: number): void {
  if (bytes > VALUES_BYTES_MAX)
    throw new HttpError(413, 'STORE_INVALID_VALUE', `The values exceed ${VALUES_BYTES_MAX} bytes. Read fewer keys.`)
}
