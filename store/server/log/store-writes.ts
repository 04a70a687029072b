/**
 * The writes that a replica hands to the storage engine: its state record, log entries and items.
 *
 * Pure: types.
 */
import type { Ballot } from '../../protocol/records/log-position.ts'
import type { Entry, EntryBody, Group, KeylessRange } from './entries.ts'

/**
 * A replica's state record. It is synced whenever a field other than `compactedIndex`, `time`, `writers`, `keyless` or
 * `applied` changes. Some fields have other names on disk (see `stateRecord`).
 */
export interface DurableState {
  /**
   * The group of the latest generation that this store knows. It is kept even after the data is deleted, or the store
   * could start the partition a second time (rule S1).
   */
  readonly group: Group | undefined
  /** The highest ballot promised in that generation. */
  readonly promised: Ballot
  /** The id of the live `ReplicaData`, or undefined if this store has none. */
  readonly dataId: number | undefined
  /** The next data ID. IDs are never reused. */
  readonly nextDataId: number
  /** The live log starts after this index. */
  readonly compactedIndex: number
  /**
   * The latest partition time in the entries up to `compactedIndex`, or 0 (see ../replication/leader/guards/expiry.ts).
   */
  readonly time: number
  /** Who wrote the entries up to `compactedIndex` (past-writers.ts). A hint, which stored data may lack. */
  readonly writers?: Uint8Array | undefined
  /** The last entries up to `compactedIndex`, if they change no key. A hint, which stored data may lack. */
  readonly keyless?: KeylessRange | undefined
  /** The entries up to this index are applied. */
  readonly applied: number
  /**
   * The epoch in which the placement gave this store its slot, and whether the transfer that fills the slot is
   * complete.
   */
  readonly slot: { readonly epoch: number; readonly completed: boolean } | undefined
  /**
   * Set if a power loss may have cost this store entries that it acknowledged (see ../replication/leader/candidacy.ts).
   */
  readonly mayLackEntries?: true
  /** Set if scrubbing has found the live items to be wrong. The log is unaffected. */
  readonly isDamaged?: true
}

export type StoreWrite =
  | { readonly kind: 'state'; readonly state: DurableState }
  /** Appends an entry. If the log already has that index, it is truncated there first. */
  | { readonly kind: 'entry'; readonly dataId: number; readonly entry: Entry }
  /**
   * Writes the changes of the committed entries from `first` on to the items. The entries must already have been handed
   * to the disk, because recovery may read them from the log.
   */
  | {
      readonly kind: 'apply'
      readonly dataId: number
      readonly first: number
      readonly bodies: readonly EntryBody[]
      /** The number of their puts and deletions. */
      readonly changes: number
    }
  /** Removes the oldest entries, up to and including `to`. */
  | { readonly kind: 'dropEntries'; readonly dataId: number; readonly to: number }
  /** Removes the newest entries, starting at `from`. */
  | { readonly kind: 'truncate'; readonly dataId: number; readonly from: number }
  /**
   * Starts a new log at index `first` with the dedup records of a full transfer, which are a block of summaries
   * (entry-summary.ts).
   */
  | { readonly kind: 'summaries'; readonly dataId: number; readonly first: number; readonly block: Uint8Array }
  /** Writes a block of items (item-block.ts). */
  | { readonly kind: 'items'; readonly dataId: number; readonly block: Uint8Array }
  /** Writes one item. A null value deletes the key. A value with a TTL is also added to the expiry index. */
  | {
      readonly kind: 'item'
      readonly dataId: number
      readonly key: Uint8Array
      readonly value: Uint8Array | null
      readonly seq: number
      readonly expires?: number
    }
