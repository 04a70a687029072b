/**
 * Records which errors a cluster has caused. A job pays for all others (rule Q11). The code of an error does not tell,
 * because a handler can get the same code from a short deadline, from another cluster or from a constructor.
 *
 * Owns a weak table for all clients of the process, so that the errors look the same to users.
 */
import type { Pauses } from '../../../membership/environment/index.ts'
import { originalOf } from '../../base/caller-stack.ts'
import { ERROR_TRAITS } from '../../base/error-traits.ts'
import type { StoreError, StoreErrorCode } from '../../base/errors.ts'
import type { NodeHealth } from '../routing/node-health.ts'
import type { Call } from './call.ts'

/** `either` stands for trouble that the caller can also cause on a healthy cluster. */
export type Blame = 'cluster' | 'either'

/** A healthy cluster rarely takes this long for a plain request, besides its travel time. */
export const SLOW_MS = 250
/** It never takes this long. */
const STALLED_MS = 3000
/** With a shorter `attemptTimeoutMs`, a client takes healthy nodes for silent. */
const ATTEMPT_TIMEOUT_MS_MIN = 100
/** A client with this many calls in flight may be the cause of an overload. */
const FLOOD_CALLS = 1000

/** The round trips of a request on a healthy cluster, including a redirect and the request for a base. */
const ROUND_TRIPS = Object.freeze({ plain: 4, transaction: 8 })
/** A longer round trip is due to trouble, not to distance. */
const ROUND_TRIP_MS_MAX = 500

/** The time that distance alone may add to a call. */
export const travelMs = (kind: Call['payload']['kind'], roundTripMs: number): number =>
  ROUND_TRIPS[kind === 'transaction' ? kind : 'plain'] * Math.min(ROUND_TRIP_MS_MAX, Math.floor(roundTripMs))

/** The blame for a call that ends with this code. */
export const BLAME_BY_CODE: Readonly<Partial<Record<StoreErrorCode, Blame>>> = Object.freeze(
  Object.fromEntries(
    Object.entries(ERROR_TRAITS).flatMap(([code, { fault }]) =>
      fault === 'cluster' || fault === 'either' ? [[code, fault]] : []
    )
  )
)

interface DelayContext {
  readonly now: number
  readonly pauses: Pauses
  readonly health: NodeHealth
  readonly inFlight: number
  readonly attemptTimeoutMs: number
  /** The round trip to the farthest node. */
  readonly roundTripMs: number
}

/** The blame for a call that has not completed by now. Undefined if it has met no trouble. */
export function blameForDelay(call: Call, context: DelayContext): Blame | undefined {
  const { now, pauses, health, inFlight, attemptTimeoutMs, roundTripMs } = context
  const { payload, attempt } = call
  // The caller has chosen the address.
  if (payload.kind === 'admin') return undefined
  const code = call.lastError?.code
  if (code !== undefined && code in BLAME_BY_CODE) return BLAME_BY_CODE[code]
  // A reservation waits for older transactions, and gets NOT_READY meanwhile. That is contention, not an outage.
  if (payload.kind === 'reserve' && call.abandoned === undefined) return undefined
  const isUserCode = call.purpose === 'userCode'
  const isPlain = !isUserCode && call.isSmall && call.state !== 'waiting' && inFlight < FLOOD_CALLS
  if (code === 'STORE_OVERLOADED' || code === 'NOT_READY') return isPlain ? 'cluster' : 'either'
  if (call.abandoned !== undefined) return attemptTimeoutMs < ATTEMPT_TIMEOUT_MS_MIN ? 'either' : 'cluster'
  if (call.backoffs > 0) return 'cluster'
  const elapsedMs = call.submittedAt === -Infinity ? 0 : Math.min(now, call.deadline) - call.submittedAt
  const waitedMs = elapsedMs - travelMs(payload.kind, roundTripMs)
  if (isUserCode || waitedMs < (isPlain ? SLOW_MS : STALLED_MS)) return undefined
  if (!isPlain) return 'either'
  const isStalled = waitedMs - pauses.pausedMs(call.submittedAt) >= STALLED_MS
  return isStalled || (attempt !== undefined && health.isUnreachable(attempt.to)) ? 'cluster' : 'either'
}

const records = new WeakMap<StoreError, { readonly blame: Blame; readonly cluster: number; readonly serial: number }>()
let serial = 0

export function blamed(error: StoreError, blame: Blame | undefined, cluster: number): StoreError {
  if (blame !== undefined) records.set(error, { blame, cluster, serial: ++serial })
  return error
}

const deliberateErrors = new WeakSet<StoreError>()

/** Marks an error that the application has brought about, so that an outage at the same time does not excuse it. */
export function deliberate(error: StoreError): StoreError {
  deliberateErrors.add(error)
  return error
}

export const isDeliberate = (error: StoreError): boolean => deliberateErrors.has(originalOf(error))

export type BlameOf = (error: StoreError) => Blame | undefined

/** Looks up the errors that a cluster causes from now on. An application may cache an older one, and keep throwing it. */
export function blamesFromNow(cluster: number): BlameOf {
  const after = serial
  return error => {
    const record = records.get(originalOf(error))
    return record?.cluster === cluster && record.serial > after ? record.blame : undefined
  }
}
