/**
 * The errors of handlers: those with which a handler steers its job, whose fault the others are, and what a job keeps
 * of them.
 *
 * Pure.
 */
import { inspect } from 'node:util'
import { StoreError, type StoreErrorCode } from '../../errors.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'
import type { JobError } from '../../protocol/queue-records.ts'
import { type Blame, blameOf } from '../calls/deadline-blame.ts'
import { checkDelayMs } from './job-options.ts'

/**
 * Throw it from a handler to make the job a dead letter at once, however many attempts it has left. It takes a message
 * and a `cause` like any error. Below cluster level 3, it fails only the attempt.
 */
export class GiveUpError extends Error {
  /** Shows in the `error` of the dead letter. */
  override readonly name = 'GiveUpError'
}

/**
 * Throw it from a handler to run the job again after a delay. That uses no attempt, and does not call `onError`. Below
 * cluster level 3, it fails the attempt like any error.
 */
export class RetryLaterError extends Error {
  /** The name of the class. */
  override readonly name = 'RetryLaterError'
  /** The delay in milliseconds, rounded up. */
  readonly delayMs: number

  /**
   * @param delayMs from 0 to five years
   * @throws {StoreError} STORE_INVALID_OPTIONS
   */
  constructor(delayMs: number) {
    super('the handler asked for a later retry')
    this.delayMs = checkDelayMs(delayMs, 'the delayMs of a RetryLaterError')
  }
}

/** The same call can succeed once the cluster has recovered. */
const OUTAGE_CODES: readonly StoreErrorCode[] = Object.freeze([
  'STORE_OVERLOADED',
  'STORE_DISK_FULL',
  'STORE_RESTORING',
  'STORE_FAILED',
  'STORE_NO_SEED',
  'PARTITION_UNAVAILABLE',
  'OPERATION_EXPIRED',
  'SNAPSHOT_FAILED',
  'SNAPSHOT_LOST',
  'NOT_READY'
])

/** What libraries throw when a signal is aborted, if they drop its reason. */
const ABORT_NAMES: readonly unknown[] = Object.freeze(['AbortError', 'CanceledError'])

/** Limits on the errors that a job keeps besides the one that was thrown. */
const CAUSES = Object.freeze({ countMax: 8, messageLengthMax: 500, bytesMax: 4096 })

/**
 * Tells whose fault an error is. The handler may have wrapped an error of the store.
 * @param interruption the error by which the handler learned that it had lost its lease
 */
export function faultOf(thrown: unknown, interruption?: StoreError, depth = 0): Blame | 'lease' {
  const { name, cause, errors } = partsOf(thrown)
  if (interruption !== undefined && (thrown === interruption || ABORT_NAMES.includes(name))) return 'lease'
  if (thrown instanceof StoreError && thrown.code !== 'STORE_ABORTED') {
    if (thrown.code === 'STORE_DEADLINE_EXCEEDED') return blameOf(thrown)
    return OUTAGE_CODES.includes(thrown.code)
      ? 'cluster'
      : thrown.code === 'JOB_LOST' && interruption
        ? 'lease'
        : 'caller'
  }
  if (depth >= CAUSES.countMax) return 'caller'
  if (cause != null) return faultOf(cause, interruption, depth + 1)
  const faults = errors.map(error => faultOf(error, interruption, CAUSES.countMax))
  return faults.length === 0 || faults.includes('caller') ? 'caller' : faults[0]!
}

/** Describes an error and its causes, nearest first, within the limits. Never throws. */
export function describeFailure(thrown: unknown): JobError {
  type Draft = { -readonly [Name in keyof JobError]: JobError[Name] }
  const drafts = new Map<unknown, Draft>([[thrown, describeOne(thrown)]])
  let bytes = 0
  const add = (inner: unknown): Draft[] => {
    if (inner == null || drafts.has(inner) || drafts.size > CAUSES.countMax) return []
    const draft: Draft = describeOne(inner)
    draft.message = draft.message.slice(0, CAUSES.messageLengthMax)
    if ((bytes += Buffer.byteLength(JSON.stringify(draft))) > CAUSES.bytesMax) return []
    drafts.set(inner, draft)
    return [draft]
  }
  for (const [error, draft] of drafts) {
    const parts = partsOf(error)
    const [[cause], errors] = [add(parts.cause), parts.errors.flatMap(add)]
    if (cause !== undefined) draft.cause = cause
    if (errors.length > 0) draft.errors = errors
  }
  return drafts.get(thrown)!
}

/** The messages of an error and its causes, on one line. */
export function messageChain({ name, message, cause, errors = [] }: JobError): string {
  const inner = [...(cause === undefined ? [] : [cause]), ...errors].map(messageChain).join('; ')
  return [message || name, inner].filter(text => text !== '').join(': ')
}

function describeOne(thrown: unknown): JobError {
  try {
    // Handlers often throw plain objects, such as a response, whose fields are the only clue.
    if (typeof thrown === 'object' && thrown !== null && !('message' in thrown)) return describeThrown(inspect(thrown))
    const { code } = Object(thrown) as { readonly code?: unknown }
    // The number of a DOMException is a legacy alias of its name.
    if (typeof code === 'number' && !(thrown instanceof DOMException))
      return { ...describeThrown(thrown), code: String(code) }
  } catch {
    // The object has a getter or an `inspect` method that throws. `describeThrown` copes with that.
  }
  return describeThrown(thrown)
}

function partsOf(thrown: unknown): {
  readonly name?: unknown
  readonly cause: unknown
  readonly errors: readonly unknown[]
} {
  try {
    const { name, cause, errors } = Object(thrown) as Readonly<Record<string, unknown>>
    return { name, cause, errors: Array.isArray(errors) ? Array.from(errors.slice(0, CAUSES.countMax)) : [] }
  } catch (cause) {
    return { cause, errors: [] }
  }
}
