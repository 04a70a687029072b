/**
 * A pin: the committed state of some replicas at one instant, which stays readable while they change, move away or are
 * deleted (rule B3).
 *
 * It consists of the database as it was, and the committed changes that the database lacked: the memtable's, and those
 * of unapplied entries. The undo log preserves the database, and pins.ts keeps the segments that the records point to.
 *
 * Owns nothing: pins.ts opens and closes its view of the undo log.
 */
import type { Clock } from '../../../../membership/environment/index.ts'
import { KeyMap } from '../../../protocol/records/key-map.ts'
import { compareKeys } from '../../../protocol/records/key-range.ts'
import type { PageContents, PageSpec } from '../../../protocol/scan-messages.ts'
import type { DatabaseChange } from '../base/batches.ts'
import { KEYS_PER_REQUEST_MAX } from './key-reader.ts'
import {
  type DataRecord,
  dataKey,
  decodeValue,
  isDataKey,
  isIndexKey,
  replicaOf,
  replicaRange,
  userKeyOf
} from '../base/layout.ts'
import { type PageChange, PageReader, type PageSource } from './page-reader.ts'
import type { LoadedValue, SegmentReader } from './segment-reader.ts'
import type { StoreIndex } from '../database/store-index.ts'
import type { RecordSource } from './record-source.ts'

/** The approximate heap size of one captured change, without its key and record. */
const CHANGE_OVERHEAD_BYTES = 300

/** Keys per database request. If large values are in segments, every record is small. */
export const keysPerRequest = (hasPointers: boolean): number => (hasPointers ? 1024 : KEYS_PER_REQUEST_MAX)

/** A pinned database never changes, and the pin supplies the memtable's changes itself. */
const NO_MEMTABLE: ConstructorParameters<typeof PageReader>[1] = Object.freeze({
  readStable: <Result>(read: () => Promise<Result>) => read(),
  bufferedRange: () => [],
  version: 0
})

export interface PinComponents {
  readonly index: Pick<StoreIndex, 'bufferedChanges' | 'segments'>
  readonly segments: SegmentReader
  readonly clock: Clock
  /** False if the database has all values inline. */
  readonly hasPointers: boolean
}

export interface ReplicaToPin {
  readonly partition: number
  readonly dataId: number
  /** The changes of the committed entries that are not applied. */
  readonly unapplied: readonly PageChange[]
}

export interface PartitionKey {
  readonly partition: number
  readonly key: Uint8Array
}

type KeyedRecord = DataRecord & { readonly key: Uint8Array }

const exists = (change: PageChange): change is PageChange & KeyedRecord => change.value !== null

const changeOf = (fullKey: Uint8Array, record: Uint8Array | null): PageChange => ({
  key: userKeyOf(fullKey),
  ...(record === null ? { value: null, seq: 0 } : decodeValue(fullKey, record))
})

/** Consecutive items of one replica, and the key of the item that follows them. */
export interface ItemRun {
  readonly items: readonly (KeyedRecord & LoadedValue)[]
  readonly next: Uint8Array | null
}

export class Pin {
  /** The approximate memory of the captured changes. */
  readonly bytes: number
  /** The segments that pinned records may point to. */
  readonly segments: ReadonlySet<number>
  readonly #components: PinComponents
  readonly #records: RecordSource
  readonly #pages: PageReader
  readonly #dataIds = new Map<number, number>()
  /**
   * The captured changes, oldest first. They are indexed at the first read, because writes wait while a pin is taken.
   */
  #captured: { readonly buffered: DatabaseChange[]; readonly replicas: readonly ReplicaToPin[] } | undefined
  /** By partition and key, the latest change that the database may lack. */
  readonly #changes = new Map<number, KeyMap<PageChange>>()
  readonly #reads = new Set<Promise<unknown>>()

  /** Call this in the same turn in which `replicas` and `records` were captured. */
  constructor(components: PinComponents, replicas: readonly ReplicaToPin[], records: RecordSource) {
    const { index, segments, clock, hasPointers } = components
    this.#components = components
    for (const { partition, dataId } of replicas) this.#dataIds.set(partition, dataId)
    const buffered = index.bufferedChanges().filter(([key]) => this.#isPinnedData(key))
    this.#captured = { buffered, replicas }
    let bytes = 0
    for (const [key, record] of buffered) bytes += CHANGE_OVERHEAD_BYTES + key.length + (record?.length ?? 0)
    for (const { unapplied } of replicas)
      for (const { key, value } of unapplied) bytes += CHANGE_OVERHEAD_BYTES + key.length + (value?.length ?? 0)
    this.bytes = bytes
    this.segments = new Set(hasPointers ? Array.from(index.segments.all, ({ segment }) => segment) : [])
    this.#records = records
    this.#pages = new PageReader(this.#records, NO_MEMTABLE, segments, clock)
  }

  /** True if a read of this pin may need the database record with this key. A single replica needs no key index. */
  mayRead(key: Uint8Array): boolean {
    return isIndexKey(key) ? this.#dataIds.size > 1 : this.#isPinnedData(key)
  }

  #isPinnedData(key: Uint8Array): boolean {
    if (!isDataKey(key)) return false
    const { partition, dataId } = replicaOf(key)
    return this.#dataIds.get(partition) === dataId
  }

  #changesOf(partition: number): KeyMap<PageChange> | undefined {
    const captured = this.#captured
    if (captured !== undefined) {
      for (const [fullKey, record] of captured.buffered)
        this.#set(replicaOf(fullKey).partition, changeOf(fullKey, record))
      for (const replica of captured.replicas)
        for (const change of replica.unapplied) this.#set(replica.partition, change)
      this.#captured = undefined
    }
    return this.#changes.get(partition)
  }

  #set(partition: number, change: PageChange): void {
    const changes = this.#changes.get(partition) ?? new KeyMap<PageChange>()
    changes.set(change)
    this.#changes.set(partition, changes)
  }

  /** Changes a key of the pinned state. */
  override(partition: number, change: PageChange): void {
    this.#changesOf(partition)
    this.#set(partition, change)
  }

  /**
   * Reads the records of keys, without following their pointers.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  records(wanted: readonly PartitionKey[]): Promise<(DataRecord | null)[]> {
    return this.#track(this.#readRecords(wanted))
  }

  async #readRecords(wanted: readonly PartitionKey[]): Promise<(DataRecord | null)[]> {
    const keys = wanted.map(({ partition, key }) => dataKey(partition, this.#dataIds.get(partition)!, key))
    const found = await this.#records.getMany(keys)
    return wanted.map(({ partition, key }, index) => {
      const change = this.#changesOf(partition)?.get(key)
      if (change !== undefined) return change.value === null ? null : (change as DataRecord)
      const record = found[index]
      return record === undefined ? null : decodeValue(keys[index]!, record)
    })
  }

  /**
   * Reads the leading keys of a list, until their values reach `bytesMax`.
   * @param keysOnly returns an empty value for each key that exists
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  values(wanted: readonly PartitionKey[], bytesMax: number, keysOnly: boolean): Promise<(LoadedValue | null)[]> {
    const { segments, hasPointers } = this.#components
    const step = keysPerRequest(hasPointers)
    const read = async (): Promise<(LoadedValue | null)[]> => {
      const records: (DataRecord | null)[] = []
      for (let bytes = 0; records.length < wanted.length && bytes < bytesMax;) {
        for (const record of await this.#readRecords(wanted.slice(records.length, records.length + step))) {
          if (bytes >= bytesMax) break
          records.push(keysOnly && record !== null ? { ...record, value: new Uint8Array(0) } : record)
          bytes += records.at(-1)?.value.length ?? 0
        }
      }
      return await segments.load(records)
    }
    return this.#track(segments.protect(read))
  }

  /** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
  page(scan: PageSpec, partitions: readonly number[], remainingMs: PageSource['remainingMs']): Promise<PageContents> {
    const dataIds: (number | undefined)[] = []
    const unapplied: PageSource['unapplied'][number][] = []
    for (const partition of partitions) {
      dataIds[partition] = this.#dataIds.get(partition)
      const changes = this.#changesOf(partition)?.within(scan) ?? []
      if (changes.length > 0) unapplied.push({ partition, changes })
    }
    return this.#track(this.#pages.read(scan, { partitions, dataIds, unapplied, remainingMs }))
  }

  /**
   * Reads a replica's items in key order, including internal keys, until they reach one of the limits. Keys that
   * were added after the pin count toward `itemsMax` too, so a run may be empty although more follow.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  items(partition: number, from: Uint8Array, itemsMax: number, bytesMax: number): Promise<ItemRun> {
    const { segments } = this.#components
    const read = async (): Promise<ItemRun> => {
      const found: KeyedRecord[] = []
      let [examined, bytes] = [0, 0]
      for await (const records of this.#recordsFrom(partition, from, bytesMax)) {
        for (const record of records) {
          if (examined++ >= itemsMax || bytes >= bytesMax)
            return { items: await segments.load(found), next: record.key }
          if (!exists(record)) continue
          found.push(record)
          bytes += record.key.length + record.value.length
        }
      }
      return { items: await segments.load(found), next: null }
    }
    return this.#track(segments.protect(read))
  }

  /** Merges a replica's database records with its changes. */
  async *#recordsFrom(partition: number, from: Uint8Array, bytesMax: number): AsyncGenerator<PageChange[]> {
    const dataId = this.#dataIds.get(partition)!
    const range = { gte: dataKey(partition, dataId, from), lt: replicaRange('data', partition, dataId).lt }
    /** In descending order, so that the next change is the last element. */
    const changes = this.#changesOf(partition)?.within({ from, to: null }).reverse() ?? []
    for await (const page of this.#records.pages(range, bytesMax)) {
      const merged: PageChange[] = []
      for (const [fullKey, record] of page) {
        const key = userKeyOf(fullKey)
        let isReplaced = false
        while (changes.length > 0 && compareKeys(changes.at(-1)!.key, key) <= 0) {
          const change = changes.pop()!
          isReplaced = compareKeys(change.key, key) === 0
          merged.push(change)
        }
        if (!isReplaced) merged.push(changeOf(fullKey, record))
      }
      yield merged
    }
    yield changes.reverse()
  }

  async #track<Result>(read: Promise<Result>): Promise<Result> {
    this.#reads.add(read)
    try {
      return await read
    } finally {
      this.#reads.delete(read)
    }
  }

  /** Waits for the reads in progress, whose callers receive their errors. */
  async idle(): Promise<void> {
    await Promise.allSettled([...this.#reads])
  }
}
