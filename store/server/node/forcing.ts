/**
 * A node's part in a forced recovery: it reports what it has, and applies the order. Both also work on a node that
 * cannot rejoin its cluster, from the latest configuration on its disk.
 */
import type { Clock, Configuration, Fold, Membership } from '../../../membership/index.ts'
import { applyForceOrder } from '../admin/force.ts'
import { awaitedQuorum, surveyRows } from '../admin/own-status.ts'
import { applyQuorumRecovery } from '../admin/recovery.ts'
import type { AwaitedQuorum } from '../../health/status.ts'
import type { Survey } from '../../health/survey.ts'
import { StoreError } from '../../base/errors.ts'
import type { PartitionHost } from '../partitions/host.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import type { ForceOrder } from '../../protocol/cluster/force-order.ts'
import type { DataDirectory } from './setup/data-directory.ts'
import { MemberTags } from './setup/member-tags.ts'
import type { PlacementTracker } from './placement-tracker.ts'

export interface ForcingComponents {
  readonly clock: Clock
  readonly membership: Membership<AgreedState>
  readonly fold: Fold<AgreedState>
  readonly directory: DataDirectory
  readonly host: Pick<PartitionHost, 'replicas'>
  readonly placement: PlacementTracker
}

export class Forcing {
  readonly #components: ForcingComponents
  readonly #isRestored: boolean
  /** Computing it visits every partition, and the status is polled. It is dropped when the node has a quorum. */
  #awaited: { readonly configuration: Configuration; readonly quorum: AwaitedQuorum | undefined } | undefined

  /** @param isRestored true if the node was started on a file-system snapshot */
  constructor(components: ForcingComponents, isRestored: boolean) {
    this.#components = components
    this.#isRestored = isRestored
    if (isRestored) components.membership.hold()
  }

  /** See `NodeStatus.awaitsQuorum`. */
  awaitsQuorum(): AwaitedQuorum | undefined {
    const { membership, host, placement } = this.#components
    const { status, stored } = membership
    if (stored === undefined || (status !== 'isolated' && status !== 'joining' && status !== 'removed'))
      return (this.#awaited = undefined)
    const { configuration, state } = stored
    if (this.#awaited?.configuration !== configuration) {
      // A node that has stored a recovery is no longer held, although it has not entered that configuration yet.
      const isHeld =
        this.#isRestored &&
        placement.view === undefined &&
        !configuration.members.some(({ id }) => id === membership.self.id)
      this.#awaited = { configuration, quorum: awaitedQuorum(configuration, state, host.replicas, isHeld) }
    }
    return this.#awaited.quorum
  }

  /** See `StoreNode.survey`. */
  survey(): Survey {
    const { clock, membership, directory, host, placement } = this.#components
    const quorum = this.awaitsQuorum()
    const known = quorum === undefined ? placement.view : membership.stored
    if (known?.state.placement === undefined)
      throw new StoreError('NOT_READY', 'this node has not joined a cluster that has reached its expected size')
    const { epoch, id, members, absent = [], recovery } = known.configuration
    const departed = [...(recovery?.fenced ?? []), ...absent, ...placement.formerMembers.missing(clock.now())]
    const { viewChangedAt = Infinity } = directory.identity.identity
    const sinceViewChangeMs = Math.max(0, clock.wallNow() - viewChangedAt)
    return {
      storeId: directory.storeId,
      epoch,
      configurationId: id,
      members: Object.fromEntries(members.map(({ storeId, address }) => [storeId, address])),
      abandoned: known.state.abandoned,
      departed: Object.fromEntries(departed.map(({ storeId, address }) => [storeId, address])),
      rows: surveyRows(host.replicas, known.state.placement, known.state.forced, quorum !== undefined),
      ...(quorum && { awaitsQuorum: { ...quorum, self: membership.self, sinceViewChangeMs } })
    }
  }

  /** See `StoreNode.force`. */
  async force(order: ForceOrder, signal?: AbortSignal): Promise<void> {
    const { membership, fold } = this.#components
    if (order.recovery === undefined)
      return await applyForceOrder(membership, order, signal, MemberTags.of(membership).requested)
    signal?.throwIfAborted()
    await applyQuorumRecovery(membership, fold, order, order.recovery)
  }
}
