/**
 * Builds the error responses of replicas: the reason, whether the request may have had an effect, and which stores to
 * try instead.
 *
 * Pure.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import type { ReplicaErrorResponse, ReplicaResponse } from '../protocol/effects.ts'
import type { ReplicaState } from './replica-state.ts'
import type { FailedCondition } from '../../../base/errors.ts'

type ErrorCode = ReplicaErrorResponse['code']
/** A replica, its state or its term. The response carries the epoch of its view, or 0 if there is none. */
type Origin = Pick<ReplicaState, 'view'> | undefined

/** The response to a request that has certainly had no effect. */
export function definiteError(origin: Origin, code: ErrorCode, message: string): ReplicaErrorResponse {
  return { kind: 'error', code, message, definite: true, epoch: origin?.view?.epoch ?? 0 }
}

/** The response to a request that may have taken effect, or may still do so. */
export function indefiniteError(origin: Origin, code: ErrorCode, message: string): ReplicaErrorResponse {
  return { ...definiteError(origin, code, message), definite: false }
}

/** The response to a request that was in progress when its leader's term ended. */
export const leadershipMoved = (origin: Origin): ReplicaErrorResponse =>
  indefiniteError(origin, 'NOT_LEADER', 'leadership moved to another node')

/** The response when the partition cannot make progress without the stores in `waitingFor`. */
export function unavailable(state: ReplicaState, waitingFor: readonly StoreId[]): ReplicaResponse {
  const what =
    state.missingMajority() !== undefined
      ? "no majority of the partition's replicas is in the cluster"
      : state.crashedMajority() !== undefined
        ? "no majority of the partition's replicas is running"
        : 'replicas lost power, and too few others remain to recover the writes that they acknowledged'
  const message = `${what}; waiting for ${waitingFor.join(', ')}`
  return { ...definiteError(state, 'PARTITION_UNAVAILABLE', message), waitingFor }
}

/**
 * The response of a replica that is not the leader. Its hints hold store IDs, and the node adds the addresses.
 * @param leader the presumed leader
 */
export function redirect(state: ReplicaState, leader: StoreId | undefined): ReplicaResponse {
  const { group, view, self, isMember } = state
  const error = { kind: 'error', definite: true, epoch: view?.epoch ?? 0 } as const
  const hint = (stores: readonly StoreId[]): { hints: { storeId: StoreId; address: string }[] } => ({
    hints: stores.filter(store => store !== self).map(storeId => ({ storeId, address: '' }))
  })
  if (group === undefined)
    return { code: 'NOT_OWNER', message: 'this node has no replica of the partition', ...error, ...hint([]) }
  const waitingFor = isMember ? state.missingMajority() : undefined
  if (waitingFor !== undefined) return unavailable(state, waitingFor)
  if (leader === self) return { code: 'NOT_READY', message: 'this node is about to become the leader', ...error }
  const others = group.members.filter(member => member !== leader)
  const stores = leader === undefined ? others : [leader, ...others]
  return {
    code: isMember ? 'NOT_LEADER' : 'NOT_OWNER',
    message: 'another node leads the partition',
    ...error,
    ...hint(stores)
  }
}

/** A condition did not hold. @param seq the log index of the entry that records this, if there is one */
export function conditionFailed(state: ReplicaState, failed: FailedCondition, seq?: number): ReplicaResponse {
  const { operation, version } = failed
  const actual = version === 0 ? 'did not exist' : `had version ${version}`
  const message = `the condition of operation ${operation} failed: its key ${actual}`
  return { ...definiteError(state, 'CONDITION_FAILED', message), failed, ...(seq && { seq }) }
}

/** The response to a request that is dropped because its client has given up. */
export function cancelled(state: ReplicaState): ReplicaResponse {
  return definiteError(state, 'STORE_ABORTED', 'the request was cancelled')
}

/** The response to a command's writes if its reads are outdated. Nothing is logged, and the command runs again. */
export const commandConflict = (origin: Origin): ReplicaErrorResponse =>
  definiteError(origin, 'CONDITION_FAILED', 'a key that the command read has changed')
