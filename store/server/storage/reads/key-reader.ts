/**
 * Point reads of replica data, either on the event loop or on the thread pool (read-cost.ts).
 *
 * Thread pool reads from one turn of the event loop are batched. Long key lists are read in parts, and only a few
 * requests run at a time, so that neither a list of large values nor many single reads can load all their values into
 * memory at once.
 */
import { Semaphore } from '../../../../membership/base/index.ts'
import type { Database } from '../../../../membership/environment/index.ts'
import type { StoredValues } from '../../log/item-block.ts'
import { BINARY, copyOfValue, dataKey, type DataRecord, decodeValue, isPointer, withValue } from '../base/layout.ts'
import type { SegmentReader } from './segment-reader.ts'
import { CACHE_LIMITS } from '../database/record-cache.ts'
import type { StoreIndex } from '../database/store-index.ts'

/** Keys to read from one replica. With `bytesMax`, the read may stop once the values reach that size. */
export interface KeyReadRequest {
  readonly partition: number
  readonly dataId: number
  readonly keys: readonly Uint8Array[]
  readonly bytesMax?: number | undefined
  /** Returns every value as empty, with its version and its expiry time. */
  readonly skipsValues?: true | undefined
  /** If this returns true when the list's turn comes, the rest of the list is not read, and its values are omitted. */
  readonly isCancelled?: (() => boolean) | undefined
}

/** Short lists are combined up to this many keys. Longer lists with `bytesMax` are split into parts of this size. */
export const KEYS_PER_REQUEST_MAX = 16
/** The limit on concurrent disk requests. Further requests queue. */
export const REQUESTS_AT_ONCE_MAX = 4
/** A request takes no more lists once it has this many bytes to load from segments. */
export const REQUEST_BYTES = 4 * 1024 * 1024

/** True for a list that is read in parts. */
export const isLongRead = ({ keys, bytesMax }: KeyReadRequest): boolean =>
  keys.length > KEYS_PER_REQUEST_MAX && bytesMax !== undefined

/** Combines short lists into requests of up to `KEYS_PER_REQUEST_MAX` keys. A longer list gets its own request. */
export function requestsOf<List extends KeyReadRequest>(lists: readonly List[]): List[][] {
  const requests: List[][] = []
  let room = 0
  for (const list of lists) {
    const { length } = list.keys
    if (requests.length === 0 || length > room) {
      requests.push([])
      room = KEYS_PER_REQUEST_MAX
    }
    requests.at(-1)!.push(list)
    room -= length
  }
  return requests
}

/** A key to look up in the database. */
interface Lookup {
  readonly list: KeyReadRequest
  readonly key: Uint8Array
  readonly dataKey: Uint8Array
  /** The version of the database when the lookup began. */
  readonly version: number
}

type ItemsInMemory = Pick<StoreIndex, 'findItem' | 'keepItem' | 'version'>

export class KeyReader {
  readonly #database: Database
  readonly #index: ItemsInMemory
  readonly #segments: SegmentReader
  readonly #requests = new Semaphore(REQUESTS_AT_ONCE_MAX)
  /** The short requests that have left the queue, oldest first. */
  readonly #running = new Set<object>()

  constructor(database: Database, index: ItemsInMemory, segments: SegmentReader) {
    this.#database = database
    this.#index = index
    this.#segments = segments
  }

  /** Identifies the oldest short request that is waiting for the disk, and not merely for its turn. */
  get oldest(): object | undefined {
    return this.#running.values().next().value
  }

  /** True if the database and the segments can be read synchronously. */
  get readsSynchronously(): boolean {
    return (this.#database.supports as { getSync?: boolean }).getSync === true && this.#segments.readsSynchronously
  }

  /** Returns the values of a short list, unless one of them is large or needs the disk. */
  readFromMemory(list: KeyReadRequest): StoredValues | undefined {
    const { keys } = list
    const values = new Array<StoredValues[number]>(keys.length)
    for (let index = 0; index < keys.length; index++) {
      const record = this.#fromMemory(list, keys[index]!, CACHE_LIMITS.recordBytes)
      if (record === undefined || (record !== null && isPointer(record.value))) return undefined
      values[index] = record as StoredValues[number]
    }
    return values
  }

  /** Reads the values of a list synchronously, until they reach `bytesMax`. Requires `readsSynchronously`. */
  readSync(list: KeyReadRequest): StoredValues {
    const { keys, bytesMax = Infinity } = list
    const values = new Array<StoredValues[number]>(keys.length)
    let count = 0
    let bytes = 0
    for (const key of keys) {
      let record = this.#fromMemory(list, key)
      if (record === undefined) {
        const lookup = this.#lookupOf(list, key)
        record = this.#fromDatabase(lookup, this.#database.getSync<Uint8Array, Uint8Array>(lookup.dataKey, BINARY))
      }
      const item = record === null ? null : this.#segments.loadSync(record)
      values[count++] = item
      bytes += item?.value.length ?? 0
      if (bytes >= bytesMax) return values.slice(0, count)
    }
    return values
  }

  /**
   * Reads several lists in one request. Stops after the list that brings the large values up to `REQUEST_BYTES`, and
   * the caller requests the remaining lists again.
   * @returns the values of the leading lists, always including the first
   * @throws {Error} if `stop` has been called
   */
  read(lists: readonly KeyReadRequest[]): Promise<StoredValues[]> {
    return this.#requests.use(async () => {
      if (lists.every(({ keys }) => keys.length <= KEYS_PER_REQUEST_MAX)) this.#running.add(lists)
      try {
        return await this.#segments.protect(() => this.#read(lists))
      } finally {
        this.#running.delete(lists)
      }
    })
  }

  async #read(given: readonly KeyReadRequest[]): Promise<StoredValues[]> {
    const lists = given.map(list => (list.isCancelled?.() === true ? { ...list, keys: [] } : list))
    if (lists.every(({ keys }) => keys.length === 0)) return lists.map(() => [])
    const known: (DataRecord | null | undefined)[] = []
    const lookups: Lookup[] = []
    for (const list of lists)
      for (const key of list.keys) {
        known.push(this.#fromMemory(list, key))
        if (known.at(-1) === undefined) lookups.push(this.#lookupOf(list, key))
      }
    const missing = lookups.map(lookup => lookup.dataKey)
    const found = missing.length === 0 ? [] : await this.#database.getMany<Uint8Array, Uint8Array>(missing, BINARY)
    let next = 0
    const stored = known.map(record =>
      record === undefined ? this.#fromDatabase(lookups[next]!, found[next++]) : record
    )
    const chosen = withinLimits(lists, stored)
    const loaded = await this.#segments.load(chosen.flat())
    let from = 0
    return chosen.map(({ length }) => loaded.slice(from, (from += length)))
  }

  /**
   * Returns null if the key does not exist. Returns undefined if only the database can tell, or if the record is larger
   * than `bytesMax`.
   */
  #fromMemory(
    { partition, dataId, skipsValues }: KeyReadRequest,
    key: Uint8Array,
    bytesMax = Infinity
  ): DataRecord | null | undefined {
    const item = this.#index.findItem(partition, dataId, key)
    if (item === undefined || item.end - item.keyEnd > bytesMax) return undefined
    const { bytes, keyEnd: start, end } = item
    return start === end ? null : withValue(bytes, start, skipsValues ? NO_VALUE : copyOfValue(bytes, start, end))
  }

  #lookupOf(list: KeyReadRequest, key: Uint8Array): Lookup {
    return { list, key, dataKey: dataKey(list.partition, list.dataId, key), version: this.#index.version }
  }

  /** Verifies the result of a lookup, and keeps it for later reads. */
  #fromDatabase({ list, key, dataKey, version }: Lookup, found: Uint8Array | undefined): DataRecord | null {
    const record = found === undefined ? null : decodeValue(dataKey, found)
    this.#index.keepItem(version, list.partition, list.dataId, key, found)
    return record !== null && list.skipsValues ? { ...record, value: NO_VALUE } : record
  }

  /** Reads the values of a list's leading keys, until they reach `bytesMax`. */
  async readInParts({
    partition,
    dataId,
    keys,
    bytesMax = Infinity,
    isCancelled
  }: KeyReadRequest): Promise<StoredValues> {
    const values: StoredValues[number][] = []
    for (let bytes = 0; values.length < keys.length && bytes < bytesMax;) {
      const part = keys.slice(values.length, values.length + KEYS_PER_REQUEST_MAX)
      const [found] = await this.read([{ partition, dataId, keys: part, bytesMax: bytesMax - bytes, isCancelled }])
      if (found!.length === 0) break
      values.push(...found!)
      for (const item of found!) bytes += item?.value.length ?? 0
    }
    return values
  }

  /** Starts no more reads. Queued and partly read lists fail. */
  stop(): void {
    this.#requests.stop()
  }
}

const NO_VALUE = new Uint8Array(0)

/**
 * Splits a request's records back into lists, dropping the records beyond the byte limit of their list or of the
 * request.
 */
function withinLimits(
  lists: readonly KeyReadRequest[],
  records: readonly (DataRecord | null)[]
): (DataRecord | null)[][] {
  const chosen: (DataRecord | null)[][] = []
  let [from, requestBytes] = [0, 0]
  for (const { keys, bytesMax = Infinity } of lists) {
    if (requestBytes >= REQUEST_BYTES) break
    let [count, bytes] = [0, 0]
    while (count < keys.length && (count === 0 || bytes < bytesMax)) {
      const record = records[from + count++]
      // Only pointers count. Inline values are already in memory.
      if (record != null && isPointer(record.value)) bytes += record.value.length
    }
    chosen.push(records.slice(from, from + count))
    from += keys.length
    requestBytes += bytes
  }
  return chosen
}
