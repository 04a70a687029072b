/** Has the cluster agree on a `ClusterChange` (rule C1, protocol/cluster-change.ts). */
import { isDeepStrictEqual } from 'node:util'
import type { Membership } from '../../membership/index.ts'
import { StoreError } from '../errors.ts'
import type { AgreedState } from '../protocol/agreed-state.ts'
import { type ClusterChange, controlsAfter, encodeProposal, levelRefusal } from '../protocol/cluster-change.ts'

/** How often a change is proposed while competing changes win. */
const PROPOSALS_MAX = 100

/**
 * Resolves when the change is in effect on this node, or immediately if it already is.
 * @param propose sets this member's change tag, and resolves when a configuration contains the tag or a later value
 * @throws {StoreError} STORE_CHANGE_REFUSED; STORE_UPGRADE_REQUIRED; NOT_READY if the cluster is still forming, or if
 * this node was removed
 * @throws {MembershipError} the errors of `Membership.update`
 */
export async function configureCluster(
  membership: Pick<Membership<AgreedState>, 'state' | 'configuration'>,
  change: ClusterChange,
  propose: (tag: string) => Promise<void>
): Promise<void> {
  for (let proposals = 0; proposals < PROPOSALS_MAX; proposals++) {
    const { state, configuration } = membership
    if (state.placement === undefined) {
      throw new StoreError('NOT_READY', 'the cluster has not reached its expected size yet')
    }
    const refusal = levelRefusal(change, state.controls)
    if (refusal !== undefined) throw new StoreError(refusal.code, refusal.message)
    const wanted = controlsAfter(change, state, configuration)
    if (typeof wanted === 'string') throw new StoreError('STORE_CHANGE_REFUSED', wanted)
    if (isDeepStrictEqual(wanted, state.controls)) return
    const { revision } = state.controls
    await propose(encodeProposal({ revision, change }))
    if (membership.state.controls.revision === revision) {
      throw new StoreError('NOT_READY', 'this node is not a member, and will propose the change when it rejoins', {
        definite: false
      })
    }
  }
  throw new StoreError('STORE_OVERLOADED', 'too many other changes are being made to the cluster: try again')
}
