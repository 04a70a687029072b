/**
 * Classifies the error codes. Code that treats several codes alike asks for a trait here instead of listing them. A new
 * code does not compile until it has a row.
 *
 * Pure.
 */
import { StoreError, type StoreErrorCode } from './errors.ts'

interface Traits {
  /**
   * Whose fault the error is, which decides whether it costs a job an attempt (rules Q11 and Q13).
   * - `cluster`: the cluster's, if a node has returned it.
   * - `either`: in doubt if a node has returned it, because a caller can provoke it on a healthy cluster.
   * - `unproven`: an outage can cause it, but the code alone is no evidence of one.
   * - `cause`: the error wraps another one, which decides.
   * - `caller`: the error is no sign of an outage.
   */
  readonly fault: 'cluster' | 'either' | 'unproven' | 'cause' | 'caller'
  /** The same request may succeed later, so locks, queues, watches and ephemeral keys retry it. */
  readonly transient?: true
  /** A call can end with it at its deadline. The calls queued behind that one must not each wait for another deadline. */
  readonly timeout?: true
  /** If the request was addressed to one node, the error says nothing about the other nodes. */
  readonly oneNode?: true
  /** Any other node would return it too, so a call that gets it from a node is not sent elsewhere. */
  readonly final?: true
  /** The nodes do not accept this client or its request, and waiting does not change that. */
  readonly refusal?: true
  /** A refusal that another token may overcome. */
  readonly token?: true
  /** The arguments are wrong, so the same call always fails. */
  readonly invalid?: true
  /** It only tells the client where or how to send the request again, so no caller sees it. */
  readonly redirect?: true
}

export const ERROR_TRAITS = Object.freeze<Record<StoreErrorCode, Traits>>({
  STORE_DISK_FULL: { fault: 'cluster', transient: true, final: true },
  STORE_CLOCK_IN_DOUBT: { fault: 'cluster', transient: true, final: true },
  STORE_RESTORING: { fault: 'cluster', transient: true, timeout: true },
  STORE_FAILED: { fault: 'cluster', oneNode: true },
  PARTITION_UNAVAILABLE: { fault: 'cluster', transient: true, timeout: true },
  OPERATION_EXPIRED: { fault: 'cluster', transient: true },
  // A caller can leak snapshots, or keep using one that is lost.
  SNAPSHOT_FAILED: { fault: 'either', final: true },
  SNAPSHOT_LOST: { fault: 'either', oneNode: true, final: true },
  STORE_DEADLINE_EXCEEDED: { fault: 'unproven', transient: true, timeout: true, oneNode: true },
  STORE_OVERLOADED: { fault: 'unproven', transient: true, oneNode: true },
  STORE_NO_SEED: { fault: 'unproven', transient: true },
  NOT_READY: { fault: 'unproven', oneNode: true },
  EPHEMERAL_KEYS_LOST: { fault: 'unproven' },
  // An outage aborts a call through the signal of a timeout or of a lock.
  STORE_ABORTED: { fault: 'unproven' },
  LOCK_LOST: { fault: 'cause' },
  TRANSACTION_CONFLICT: { fault: 'cause' },
  COMMAND_FAILED: { fault: 'cause' },
  SERVICE_CALL_FAILED: { fault: 'cause' },
  STORE_UNAUTHENTICATED: { fault: 'caller', refusal: true, token: true, timeout: true, final: true },
  STORE_FORBIDDEN: { fault: 'caller', refusal: true, token: true, final: true },
  STORE_WRONG_CLUSTER: { fault: 'caller', refusal: true, timeout: true, oneNode: true },
  STORE_NOT_SUPPORTED: { fault: 'caller', refusal: true, timeout: true, final: true },
  STORE_INVALID_OPTIONS: { fault: 'caller', invalid: true, final: true },
  STORE_INVALID_KEY: { fault: 'caller', invalid: true, final: true },
  STORE_INVALID_VALUE: { fault: 'caller', invalid: true, final: true },
  STORE_INVALID_INPUT: { fault: 'caller', invalid: true },
  TRANSACTION_TOO_LARGE: { fault: 'caller', invalid: true },
  STORE_INVALID_MESSAGE: { fault: 'caller', final: true },
  STORE_CLOSED: { fault: 'caller' },
  STORE_DIRECTORY_LOCKED: { fault: 'caller' },
  STORE_DIRECTORY_INVALID: { fault: 'caller' },
  STORE_DIRECTORY_DAMAGED: { fault: 'caller' },
  STORE_ENGINE_MISSING: { fault: 'caller' },
  STORE_ROLLED_BACK: { fault: 'caller' },
  STORE_TOO_FEW_STORES: { fault: 'caller', final: true },
  STORE_FORCE_REFUSED: { fault: 'caller', final: true },
  STORE_CHANGE_REFUSED: { fault: 'caller', final: true },
  STORE_UPGRADE_REQUIRED: { fault: 'caller', final: true },
  CONDITION_FAILED: { fault: 'caller' },
  TRANSACTION_CLOSED: { fault: 'caller' },
  // The worker knows whether it has lost the lease, and then excuses the job.
  JOB_LOST: { fault: 'caller' },
  COMMAND_UNKNOWN: { fault: 'caller', final: true },
  INDEX_UNKNOWN: { fault: 'caller', final: true },
  INDEX_FAILED: { fault: 'caller' },
  QUERY_FAILED: { fault: 'caller' },
  WATCH_TOO_OLD: { fault: 'caller' },
  STORE_NOT_EMPTY: { fault: 'caller' },
  BACKUP_NOT_FOUND: { fault: 'caller' },
  BACKUP_DAMAGED: { fault: 'caller' },
  BACKUP_TOO_NEW: { fault: 'caller' },
  BACKUP_EXISTS: { fault: 'caller' },
  BACKUP_IO_FAILED: { fault: 'caller' },
  NOT_OWNER: { fault: 'caller', redirect: true },
  NOT_LEADER: { fault: 'caller', redirect: true },
  BASE_REQUIRED: { fault: 'caller', redirect: true }
})

/** Accepts any value, because an application or a later release may use a code that has no row. */
export const traitsOf = (code: unknown): Traits =>
  typeof code === 'string' && Object.hasOwn(ERROR_TRAITS, code)
    ? ERROR_TRAITS[code as StoreErrorCode]
    : { fault: 'caller' }

/** True for a `StoreError` whose code has the trait. */
export const hasTrait = (error: unknown, trait: Exclude<keyof Traits, 'fault'>): boolean =>
  error instanceof StoreError && traitsOf(error.code)[trait] === true

/** True if an outage can cause an error with this code directly. */
export function isOutageCode(code: unknown): boolean {
  const { fault } = traitsOf(code)
  return fault !== 'caller' && fault !== 'cause'
}
