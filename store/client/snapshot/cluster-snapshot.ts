/**
 * The interface through which a backup reads one moment of the whole cluster (../../docs/internals/snapshots.md).
 *
 * Pure: types.
 */

/** One key of a snapshot. `key` and `value` are views of a response, so copy them to keep only a few. */
export interface SnapshotItem {
  readonly key: Buffer
  /** Empty if values were not requested. */
  readonly value: Buffer
  /** In snapshots of one cluster, the same key with the same version has the same value and expiry time. */
  readonly version: number
  /** The TTL that remained at `ClusterSnapshot.takenAt`, at least 1. It is 0 if the key does not expire. */
  readonly ttlMs: number
  /** True for the records of locks, jobs and services. The records of transactions are never returned. */
  readonly isInternal: boolean
}

export interface PartitionReadOptions {
  /** @default true */
  readonly values?: boolean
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
   * versions and values in both. Positions are opaque, and stay valid through restarts and power losses.
   */
  readonly positions: readonly string[]
  /** No key has had a higher version up to the snapshot, including keys that have been deleted. */
  readonly highestVersion: number
  /** The partitions, grouped by the node that serves them. Read from all groups at once for the best throughput. */
  readonly groups: readonly (readonly number[])[]
  /**
   * Reads a partition in key order, in pages of up to about 1 MiB. No page is empty.
   * @throws {StoreError} SNAPSHOT_LOST; STORE_DEADLINE_EXCEEDED; STORE_ABORTED; STORE_CLOSED
   */
  readPartition(partition: number, options?: PartitionReadOptions): AsyncIterable<SnapshotItem[]>
  /**
   * Reads keys of one partition, in the given order and in pages of up to about 1 MiB. Missing keys are left out.
   * @throws as `readPartition`
   */
  readKeys(partition: number, keys: readonly Uint8Array[]): AsyncIterable<SnapshotItem[]>
  /** Releases the snapshot on the nodes. It never rejects, because a node releases an unused snapshot by itself. */
  close(): Promise<void>
}
