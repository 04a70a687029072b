/**
 * Inspects the disks of running and stopped stores: their promises, entries and items, and what would survive a power
 * loss.
 *
 * Owns the contents that disks had before a power loss.
 */
import type { StoreId } from '../../../../membership/model/configuration.ts'
import type { DurableState } from '../../../../store/server/log/store-writes.ts'
import type { Ballot } from '../../../../store/protocol/records/log-position.ts'
import { compareBallots, type Entry } from '../../../../store/server/log/entries.ts'
import { isExpiring } from '../../../../store/protocol/records/ephemeral-records.ts'
import { replicaOf, decodeExpiring, expiryKey, ranges } from '../../../../store/server/storage/base/layout.ts'
import { contentOf, contentOfValue, hex } from '../oracles/committed-history.ts'
import { DiskReader } from '../oracles/disk-reader.ts'
import type { SortedMap } from '../../../../store/testing/world/sorted-map.ts'

export interface DiskContents {
  /** A store's disk contents, or undefined for an unknown store. */
  readonly disk: (store: StoreId) => SortedMap | undefined
  /** The contents that would survive a power loss. */
  readonly synced: (store: StoreId) => SortedMap | undefined
}

export class StoreDisks {
  /** The stores whose records a test has corrupted. Their counts of live bytes are no longer exact. */
  readonly corrupted = new Set<StoreId>()
  readonly #contents: DiskContents
  readonly #readers = { disk: new Map<StoreId, DiskReader>(), synced: new Map<StoreId, DiskReader>() }
  readonly #former = new Map<StoreId, DiskReader>()

  constructor(contents: DiskContents) {
    this.#contents = contents
  }

  /** Called when a store loses power. */
  losesPower(store: StoreId, content: SortedMap): void {
    this.#former.set(store, new DiskReader().at(content))
  }

  #read(store: StoreId, kind: keyof DiskContents = 'disk'): DiskReader | undefined {
    const content = this.#contents[kind](store)
    if (content === undefined) return undefined
    // While everything is synced, one reader serves both kinds, so that each frame is parsed once.
    const readers = this.#readers[content === this.#contents.disk(store) ? 'disk' : 'synced']
    if (!readers.has(store)) readers.set(store, new DiskReader())
    return readers.get(store)!.at(content)
  }

  state(partition: number, store: StoreId): DurableState | undefined {
    return this.#read(store)?.state(partition)
  }

  #holds(partition: number, seq: number, content: string | undefined, disk: DiskReader | undefined): boolean {
    const state = disk?.state(partition)
    if (state?.dataId === undefined) return false
    if (seq <= state.applied) return true
    const entry = disk!.entry(partition, state.dataId, seq)
    return entry !== undefined && (content === undefined || contentOf(entry) === content)
  }

  /** True if a store has applied an index or has it in its log, with the given `content` if there is one. */
  holds(partition: number, store: StoreId, seq: number, content?: string): boolean {
    return this.#holds(partition, seq, content, this.#read(store))
  }

  /** True if the store has the entry, or had it before a power loss. */
  held(partition: number, store: StoreId, seq: number, content: string): boolean {
    return this.holds(partition, store, seq, content) || this.#holds(partition, seq, content, this.#former.get(store))
  }

  /** True if a store has an index and would keep it through a power loss. */
  keeps(partition: number, store: StoreId, seq: number): boolean {
    return this.#holds(partition, seq, undefined, this.#read(store, 'synced'))
  }

  /**
   * True if a store's disk has promised at least `ballot`. A store in a later generation keeps no promise for this one.
   */
  hasPromised(partition: number, store: StoreId, generation: number, ballot: Ballot): boolean {
    const state = this.#read(store, 'synced')?.state(partition)
    if (state?.group === undefined || state.group.generation < generation) return false
    return state.group.generation > generation || compareBallots(state.promised, ballot) >= 0
  }

  /** The consecutive entries of a log from an index on. */
  *entriesFrom(partition: number, store: StoreId, from: number): Generator<Entry, void> {
    const copy = this.state(partition, store)?.dataId
    for (let seq = from; copy !== undefined; seq++) {
      const entry = this.#read(store)!.entry(partition, copy, seq)
      if (entry === undefined) return
      yield entry
    }
  }

  /** Returns an entry that must be in the log. */
  entry(partition: number, store: StoreId, copy: number, seq: number): Entry {
    const entry = this.#read(store)?.entry(partition, copy, seq)
    if (entry === undefined)
      throw new Error(
        `number ${seq} of copy ${copy} of partition ${partition} is neither in memory nor on the disk of ${store}`
      )
    return entry
  }

  /**
   * A replica's items, by hexadecimal key.
   * @throws if a value with a TTL is not in the expiry index (invariant 19)
   */
  data(partition: number, store: StoreId, copy: number): Map<string, string> {
    const disk = this.#read(store)!
    const miscount = this.corrupted.has(store) ? undefined : disk.miscount()
    if (miscount !== undefined) throw new Error(`the disk of ${store} has ${miscount}`)
    const found = new Map<string, string>()
    for (const { key, value, seq, expires } of disk.items(partition, copy)) {
      found.set(hex(key), contentOfValue(seq, value, expires))
      if (!isExpiring(expires)) continue
      const index = expiryKey(partition, copy, expires, key)
      const indexed = disk.get(index)
      if (indexed === undefined || decodeExpiring(index, indexed).seq !== seq) {
        throw new Error(
          `invariant 19: partition ${partition} at ${store} has a value of ${seq} that expires at ${expires}, which its index does not name`
        )
      }
    }
    return found
  }

  /** Describes the first entry, value or index record on a store's disk that belongs to no live replica, if any. */
  strayOn(store: StoreId): string | undefined {
    const disk = this.#read(store)
    if (disk === undefined) return undefined
    const live = new Map<number, number | undefined>()
    for (const kind of ['logs', 'data', 'expiries'] as const) {
      for (const key of disk.keys(ranges[kind])) {
        const { partition, dataId: copy } = replicaOf(key)
        if (!live.has(partition)) live.set(partition, disk.state(partition)?.dataId)
        if (live.get(partition) !== copy)
          return `${kind} of copy ${copy} of partition ${partition}, whose live copy is ${live.get(partition)}`
      }
    }
    return undefined
  }
}
