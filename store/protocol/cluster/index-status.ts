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
  /** The sum of the increases of `rejected`. */
  readonly rejections: number
  /** Calls of `query`. */
  readonly queries: number
  /** The time that these calls have taken. */
  readonly queryMs: number
  /** How often the index was opened again after a crash or a failure to open. */
  readonly restarts: number
}

/** A node of 0.8.0 does not report these. */
type NewCounter = 'rejections' | 'queryMs'

/** A query that an index is answering. */
export interface RunningQuery {
  /** The time since it began. */
  readonly ms: number
  /** The name of the caller's token. */
  readonly token?: string
  /** For a declared index, the fields that the query names. */
  readonly fields?: readonly string[]
}

/** One module, or one version of a declared index, on one node. */
export interface IndexStatus extends Omit<IndexCounters, NewCounter>, Partial<Pick<IndexCounters, NewCounter>> {
  /** The name in the plugin `indexes`, or in `createIndex`. */
  readonly name: string
  /** The two kinds have separate names. A node of 0.8.0 has only modules, and does not say so. */
  readonly kind?: 'module' | 'declared'
  /** The `version` of a module. Absent until the index has been opened. */
  readonly version?: number
  /** Identifies the declaration, or the module's code. Absent until a module has been opened. */
  readonly fingerprint?: string
  /** What the index is doing. */
  readonly state: IndexState
  /** True while the node is not ready, because the index has yet to catch up after the node's start. */
  readonly starting: boolean
  /** The node's replicas, by the state of their part of the index. */
  readonly partitions: { readonly current: number; readonly building: number; readonly failed: number }
  /** The committed log entries that the current partitions have yet to apply. */
  readonly lagEntries: number
  /** For how long the oldest of these entries has been waiting. */
  readonly lagMs: number
  /** The keys on this node that `parse` rejects, or that do not fit the declaration. The node's log names some. */
  readonly rejected: number
  /** The same for each partition that has such keys. */
  readonly rejectedByPartition?: readonly (readonly [partition: number, count: number])[]
  /** The queries that the index is answering now. */
  readonly running?: readonly RunningQuery[]
  /** Why the index has failed. The node's log also names the key. */
  readonly problem?: string
  /** The ID of the index's process, while it has one. */
  readonly pid?: number
}
