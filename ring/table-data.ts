/**
 * The state of a placement as integer arrays.
 *
 * A *store index* is a store's position in `records`; `PlacementTable` translates it into a store ID. A *slot* is a
 * store's place in a partition. A *cell* is a slot's position in a flat array.
 *
 * Pure.
 */
import type { StoreRecord } from './stores.ts'

/**
 * Number of epochs for which a store that lost a partition is remembered as a former holder.
 * @internal
 */
export const FORMER_EPOCHS_MAX = 256

/**
 * Maximum number of former holders remembered per partition.
 * @internal
 */
export const FORMER_HOLDERS_MAX = 8

/** Marks a free slot in `seats`, and a missing value elsewhere. */
export const EMPTY = -1

/**
 * The former holders of all partitions. Partition p has the entries in [offsets[p], offsets[p + 1]), most recent first.
 */
export interface FormerHolders {
  readonly offsets: Uint32Array
  /** Store indexes, despite the public name. */
  readonly slots: Int32Array
  /** The first epoch in which the store no longer held the partition. */
  readonly lostEpochs: Uint32Array
}

/** The state of a {@link PlacementTable} as integer arrays. */
export interface TableData {
  /** The name of the strategy that computed the placement. */
  readonly strategy: string
  /** The version of that strategy. */
  readonly version: number
  /** The epoch of the placement. */
  readonly epoch: number
  /** The number of partitions. */
  readonly partitions: number
  /** The requested number of replicas per partition. */
  readonly replicas: number
  /** The known stores, sorted by store ID. Other arrays refer to a store by its index here. */
  readonly records: readonly StoreRecord[]
  /**
   * One row of `replicas` store indexes per partition, preferred leader first, padded with `EMPTY` (-1). The entries of
   * a row are distinct.
   */
  readonly seats: Int32Array
  /** For each entry of `seats`, the epoch since which the store has continuously held the partition. */
  readonly seatEpochs: Uint32Array
  /** The stores that recently lost each partition. */
  readonly former: FormerHolders
}
