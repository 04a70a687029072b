/** The store's error class. Errors are identified by a stable `code`, which is also how they are sent to clients. */
import type { StoreId } from '../../membership/model/index.ts'

/** Every code that a `StoreError` can have. */
export const STORE_ERROR_CODES = Object.freeze([
  /** An option is missing, unknown, of the wrong type or out of range. */
  'STORE_INVALID_OPTIONS',
  /** A key is not a string or bytes, or is larger than `keyBytesMax`. */
  'STORE_INVALID_KEY',
  /** A value is null or undefined, is not a string or bytes, or is larger than `valueBytesMax`. */
  'STORE_INVALID_VALUE',
  /** An import file is malformed or ambiguous. The message gives the line and the reason. */
  'STORE_INVALID_INPUT',
  /** A message violates the wire protocol. */
  'STORE_INVALID_MESSAGE',
  /**
   * The client does not support this feature of abstract-level, or the other side runs a release that is too old or too
   * new for the request.
   */
  'STORE_NOT_SUPPORTED',
  /** The client or node has not been opened yet, or has been closed. */
  'STORE_CLOSED',
  /** Another process has the data directory open. */
  'STORE_DIRECTORY_LOCKED',
  /** The data directory belongs to another cluster, has an unsupported layout version, or cannot be opened. */
  'STORE_DIRECTORY_INVALID',
  /**
   * A file or record in the data directory is corrupt or missing. Do not use the directory again;
   * `coterie start --repair` replaces it.
   */
  'STORE_DIRECTORY_DAMAGED',
  /** The package that a storage engine needs is not installed, or cannot be loaded. */
  'STORE_ENGINE_MISSING',
  /**
   * Acknowledged writes have disappeared. A node's directory is older than other nodes have seen it, or a client has
   * seen a later state of a partition than the cluster has.
   */
  'STORE_ROLLED_BACK',
  /** None of the seeds responded before the deadline. */
  'STORE_NO_SEED',
  /**
   * The seeds belong to different clusters, or a node of another cluster has taken over the address of a former member.
   */
  'STORE_WRONG_CLUSTER',
  /** The cluster requires a token, or the token is invalid, expired or revoked, or a node cannot verify it. */
  'STORE_UNAUTHENTICATED',
  /** The token is valid, but lacks a permission that the operation needs. */
  'STORE_FORBIDDEN',
  /** The operation did not complete before its deadline. */
  'STORE_DEADLINE_EXCEEDED',
  /** The caller's AbortSignal cancelled the operation. */
  'STORE_ABORTED',
  /** The node has too many operations in flight. Retry later. */
  'STORE_OVERLOADED',
  /**
   * A node with a replica of the partition is nearly out of disk space, so the write was rejected. Reads and deletes
   * still work.
   */
  'STORE_DISK_FULL',
  /**
   * After a reboot, one machine's clock says that the cluster was down for over a year. Keys with a TTL are neither served
   * nor deleted until the clock is corrected, or the date is confirmed with `confirmDate`.
   */
  'STORE_CLOCK_IN_DOUBT',
  /**
   * Too few other nodes can take over this node's replicas. It cannot be drained, or cannot leave without making
   * partitions unavailable.
   */
  'STORE_TOO_FEW_STORES',
  /**
   * A forced recovery was refused, because the cluster has changed since the plan or does not meet the preconditions.
   */
  'STORE_FORCE_REFUSED',
  /** The state of the cluster does not allow a change to its settings. */
  'STORE_CHANGE_REFUSED',
  /** The feature needs a higher cluster level. Run `coterie upgrade` once every node has the new release. */
  'STORE_UPGRADE_REQUIRED',
  /** The node has stopped serving after a failed disk write, a damaged record or an internal error. */
  'STORE_FAILED',
  /**
   * A majority of the partition's replicas is out of the cluster or not responding. `waitingFor` lists the missing
   * stores.
   */
  'PARTITION_UNAVAILABLE',
  /** A retried write is older than the partition's deduplication window, so it is unknown whether it was applied. */
  'OPERATION_EXPIRED',
  /**
   * The condition of a write was false, so nothing was written. `version` is the key's actual version, and `operation`
   * is the index of the operation in the batch.
   */
  'CONDITION_FAILED',
  /** A transaction kept conflicting with other writes until its deadline. It had no effect. */
  'TRANSACTION_CONFLICT',
  /** A transaction, or a batch that must be atomic, has too many operations or bytes. It had no effect. */
  'TRANSACTION_TOO_LARGE',
  /** A `tx` was used after its function had ended, or the function returned while it was still using `tx`. */
  'TRANSACTION_CLOSED',
  /** A fenced write had no effect, because its lock or leadership has been released or has expired. */
  'LOCK_LOST',
  /** A job's transaction had no effect, because the job is complete, was removed or has passed to another worker. */
  'JOB_LOST',
  /** The cluster has ended the client's session and deletes its ephemeral keys, because the heartbeats had stopped. */
  'EPHEMERAL_KEYS_LOST',
  /** A service call failed on the partition's owner, or the owner was lost before it responded. */
  'SERVICE_CALL_FAILED',
  /** The command threw an error, which is the `cause`, or timed out. It had no effect. */
  'COMMAND_FAILED',
  /** The node that leads the partition was started without this command. */
  'COMMAND_UNKNOWN',
  /** The nodes were started without an index of this name. */
  'INDEX_UNKNOWN',
  /** No replica of some partition can open or update the index. The message has the reason. */
  'INDEX_FAILED',
  /** The `query` of an index threw an error, which is the `cause`, or its result cannot be sent. */
  'QUERY_FAILED',
  /** A watch requested changes that are no longer in the log. A watch with `initial` recovers by itself. */
  'WATCH_TOO_OLD',
  /** A snapshot could not be taken: its partitions could not be held at once in time, or a node has too many open. */
  'SNAPSHOT_FAILED',
  /** A node that had a part of the snapshot has stopped, restarted or released it. Take a new snapshot. */
  'SNAPSHOT_LOST',
  /** A backup is being restored into the cluster, which serves no applications until that has finished. */
  'STORE_RESTORING',
  /** A backup was not restored, because the cluster already has keys. */
  'STORE_NOT_EMPTY',
  /** The directory has no finished backup. */
  'BACKUP_NOT_FOUND',
  /** A file of the backup is missing, truncated, corrupt or from another backup. The message names the file. */
  'BACKUP_DAMAGED',
  /** The backup has a later format than this release can read. */
  'BACKUP_TOO_NEW',
  /** The directory for a new backup already has a finished backup, or other files. It was not changed. */
  'BACKUP_EXISTS',
  /** The file system returned an error, which is the `cause`. For example, the disk is full. */
  'BACKUP_IO_FAILED',
  /** Handled inside the client: the request went to a node that has no replica of the partition. */
  'NOT_OWNER',
  /** Handled inside the client: the node does not lead the partition. */
  'NOT_LEADER',
  /** The cluster is still forming, or the partition is about to get a new leader. Reads and writes retry it. */
  'NOT_READY',
  /** Handled inside the client: its first write to a partition needs a base, which the response gives in `seq`. */
  'BASE_REQUIRED'
] as const)

/** The `code` of a `StoreError`. */
export type StoreErrorCode = (typeof STORE_ERROR_CODES)[number]

export interface StoreErrorOptions {
  readonly definite?: boolean
  readonly waitingFor?: readonly StoreId[]
  readonly failed?: FailedCondition | undefined
  readonly cause?: unknown
}

/**
 * Why a conditional write was rejected: the index of the first operation whose condition was false, and the actual
 * version of its key (0 if the key does not exist).
 */
export interface FailedCondition {
  readonly operation: number
  readonly version: number
}

/**
 * An error from a node or a client. Use `code` to find out what happened, and `definite` to find out whether the
 * operation can have had an effect.
 */
export class StoreError extends Error {
  /** Identifies the error. Unlike messages, codes are stable. store/docs/reference/errors.md explains each code. */
  readonly code: StoreErrorCode
  /** True if the operation certainly had no effect. False if it may have been applied, or may still be applied. */
  readonly definite: boolean
  /**
   * The IDs of the stores that the operation was waiting for: the missing stores for PARTITION_UNAVAILABLE, or the
   * stores that did not respond before a deadline.
   */
  readonly waitingFor: readonly StoreId[]
  /** For CONDITION_FAILED: the key's version when the condition was checked; 0 if the key did not exist. */
  readonly version: number | undefined
  /** The index in the batch of the first operation whose condition was false, or of an increment that failed. */
  readonly operation: number | undefined

  constructor(code: StoreErrorCode, message: string, options: StoreErrorOptions = {}) {
    const cause = options.cause === undefined ? {} : { cause: options.cause }
    // The check of an argument can be more than the default of 10 frames away from the caller.
    const { stackTraceLimit } = Error
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit * 3)
    super(message, cause)
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
    this.name = 'StoreError'
    this.code = code
    this.definite = options.definite ?? true
    this.waitingFor = options.waitingFor ?? []
    this.version = options.failed?.version
    this.operation = options.failed?.operation
  }
}

/** Marks an error that is caused by the caller's place in the network: other nodes reach a node that it does not. */
export const outOfReach = (error: StoreError): StoreError => Object.assign(error, { isOutOfReach: true })

export const isOutOfReach = (error: unknown): boolean => error instanceof StoreError && 'isOutOfReach' in error
