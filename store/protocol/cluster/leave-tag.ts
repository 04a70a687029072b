/**
 * The tag with which a member says that it is leaving (rule C3). The agreed state does not depend on it.
 *
 * Pure.
 */
import type { Configuration, StoreId } from '../../../membership/model/index.ts'
import { RESERVED_TAGS } from './force-order.ts'

export const LEAVE_TAG = `${RESERVED_TAGS}leave`

/**
 * The value of the tag. A member that is `waiting` needs no other member's consent once it is drained. To leave with
 * its replicas, it must be the only member that is `next`.
 */
export type LeaveStage = 'waiting' | 'next'

/** The members that are leaving, or only those at one stage. A member whose drain was cancelled is not leaving. */
export function leavingStores({ members }: Pick<Configuration, 'members'>, stage?: LeaveStage): Set<StoreId> {
  const leaving = members.filter(
    ({ metadata: { weight, tags } }) =>
      weight === 0 && (stage === undefined ? LEAVE_TAG in tags : tags[LEAVE_TAG] === stage)
  )
  return new Set(leaving.map(({ storeId }) => storeId))
}

/** Marks a member whose process is about to end, whether or not it can leave first. */
export const STOP_TAG = `${RESERVED_TAGS}stop`

export const stoppingStores = ({ members }: Pick<Configuration, 'members'>): Set<StoreId> =>
  new Set(members.filter(({ metadata }) => STOP_TAG in metadata.tags).map(({ storeId }) => storeId))
