/** What a node reports about each of its indexes. Pure. */

/**
 * - `opening`: the index is being opened, or its process is being restarted.
 * - `building`: some partitions are being built, or are catching up after a start.
 * - `current`: every partition on the node follows its log.
 * - `failed`: the index cannot be opened, or cannot be updated in some partitions. The node keeps trying.
 */
export type IndexState = 'opening' | 'building' | 'current' | 'failed'

/** The counters start at zero when the node starts. */
export interface IndexCounters {
  /** Partitions whose build was started from nothing. */
  readonly builds: number
  /** Partitions that were dropped, because they had left the node or had to be built again. */
  readonly drops: number
  /** Changes that `apply` has accepted, including those of builds. */
  readonly changes: number
  /** How often a key was left out, because `parse` threw or the key is not UTF-8. The node's log names such keys. */
  readonly rejected: number
  /** Calls of `query`. */
  readonly queries: number
  /** How often the index was opened again after a crash or a failure to open. */
  readonly restarts: number
}

/** One index on one node. */
export interface IndexStatus extends IndexCounters {
  /** The index's name in the plugin `indexes`. */
  readonly name: string
  /** The `version` of its definition. Absent until the index has been opened. */
  readonly version?: number
  /** What the index is doing. */
  readonly state: IndexState
  /** True until the index has caught up for the first time since the node's start. The node is not ready until then. */
  readonly starting: boolean
  /** The node's replicas, by the state of their part of the index. */
  readonly partitions: { readonly current: number; readonly building: number; readonly failed: number }
  /** The committed log entries that the current partitions have yet to apply. */
  readonly lagEntries: number
  /** For how long the oldest of these entries has been waiting. */
  readonly lagMs: number
  /** Why the index has failed. The node's log also names the key. */
  readonly problem?: string
  /** The ID of the index's process, while it has one. */
  readonly pid?: number
}
