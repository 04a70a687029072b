/** The events that a node emits. */
import type { Configuration, ViewChange } from '../../../membership/index.ts'
import type { Plan } from '../../../ring/index.ts'
import type { TransfersStatus } from '../../protocol/cluster/status-parts.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'

/** A change of the placement, as reported by the `rebalance` event. */
export interface Rebalance {
  /** The configuration that caused the rebalance. */
  readonly configuration: Configuration
  /** Every replica that moves, across the whole cluster. */
  readonly plan: Plan
}

/**
 * The events of a node, with their arguments. If a listener throws or rejects, the error is logged; the node and the
 * other listeners are not affected.
 */
export interface NodeEvents {
  /** The data directory is open, and the node is about to bootstrap or join a cluster. */
  opened: []
  /** The cluster agreed on a new list of members. */
  'view-change': [change: ViewChange<AgreedState>]
  /** A view change produced a new placement. The plan lists the moves of the whole cluster, not only of this node. */
  rebalance: [rebalance: Rebalance]
  /**
   * Reports the handovers of the partitions that this node leads, with the same data as `status().transfers`. Emitted
   * once a second while a handover is pending, even if it only waits for an absent node to return, and once more after
   * the last handover.
   */
  progress: [transfers: TransfersStatus]
  /** The cluster has reached its expected size and accepts data. */
  ready: []
  /**
   * The node has stopped serving and will not recover. `error.code` gives the reason:
   *
   * - `STORE_FAILED`: a disk write failed, or an invariant was violated.
   * - `STORE_DIRECTORY_DAMAGED`: the node read a damaged record.
   * - `MEMBERSHIP_LEAVE_TIMEOUT`: another process asked the node to leave, and the cluster did not confirm it in time.
   * - Any other `MEMBERSHIP_*` code: membership halted.
   */
  failed: [error: Error]
  /** The node has left the cluster, at its own request or an operator's, and is about to close. */
  left: []
}
