/**
 * The interface through which a backup reads one moment of the whole cluster (../../docs/internals/transactions.md).
 *
 * Pure: types.
 */
import type { BackupFilter, BackupPage } from '../../protocol/backup-page.ts'

/** The items of one partition from a requested key up to `next`. */
export interface SnapshotPage {
  readonly page: BackupPage
  /** The `from` of the next page. Null at the end of the partition. */
  readonly next: Uint8Array | null
}

export interface ClusterSnapshotOptions {
  /** The deadline for taking the snapshot, with all retries, and for each later request. */
  readonly deadlineMs: number
  /** Aborts the taking of the snapshot and all its reads. */
  readonly signal?: AbortSignal | undefined
}

/**
 * The state of all partitions at one moment, with whole transactions. It renews itself until it is closed.
 *
 * Reads throw SNAPSHOT_LOST if a node that has a part of the snapshot has stopped or restarted. The caller must then
 * close the snapshot and take another. Any number of reads may run at once, and nodes serve them at low priority.
 */
export interface ClusterSnapshot {
  readonly clusterId: string
  readonly partitions: number
  /** The moment of the snapshot by this process's wall clock, in milliseconds since the Unix epoch. */
  readonly takenAt: number
  /**
   * Indexed by partition. If two snapshots of one cluster have equal positions for a partition, it has the same keys,
   * versions and values in both. Positions are opaque, and hold through power losses and rollbacks of nodes.
   */
  readonly positions: readonly string[]
  /** No key has had a higher version up to the snapshot, including keys that have been deleted. */
  readonly highestVersion: number
  /** The partitions, grouped by the node that serves them. Read from all groups at once for the best throughput. */
  readonly groups: readonly (readonly number[])[]
  /** Indexed by partition: the partition time at the snapshot, to which the expiry times of its items refer. */
  readonly times: readonly number[]
  /**
   * Reads about 1 MiB of a partition, in key order and starting at `from`. Items that the filter leaves out count too.
   * @throws {StoreError} SNAPSHOT_LOST; STORE_DEADLINE_EXCEEDED; STORE_ABORTED; STORE_CLOSED
   */
  readPage(partition: number, from: Uint8Array, filter: BackupFilter): Promise<SnapshotPage>
  /** Releases the snapshot on the nodes. It never rejects, because a node releases an unused snapshot by itself. */
  close(): Promise<void>
}
