/**
 * What replicas know of the blocks that their node logs and sends for them (rule S17).
 *
 * Pure: types.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import type { RunHeader } from '../../log/entry-block.ts'
import type { PartitionLog } from '../../log/log.ts'

/** Counts blocks, which become durable in order. The block that is being built or appended has the number `handed + 1`. */
export interface BlockCount {
  /** The blocks that were handed to the disk. */
  readonly handed: number
  readonly durable: number
}

/** The fields of an `appended` that all runs of a block have in common. */
export interface RunAck {
  readonly incarnation: number
  readonly lease: number
  readonly unsynced: boolean
}

/** A run that a leader has added to a block. Both methods are called outside of any input, and have no effects. */
export interface PendingRun<Follower extends RunFollower = RunFollower> extends RunHeader {
  readonly partition: number
  /** Records that the run is durable on this store. Returns true if the replica then needs an `advance` input. */
  logged(): boolean
  /**
   * Records a follower's ack. Returns what the replica then needs: nothing, an `advance` input, or the ack as an
   * `appended` message, in which case nothing was recorded.
   */
  acknowledged(now: number, follower: Follower, ack: RunAck): 'nothing' | 'advance' | 'message'
}

/** A leader's record of a follower. */
export interface RunFollower {
  /** The follower's incarnation, as far as the leader knows. */
  readonly incarnation: number
}

/** The block that the leaders of a node share in one turn. */
export interface OpenBlock {
  readonly count: BlockCount
  /** Adds entries, which reach the disk before any later batch of the replica. */
  addRun(run: PendingRun, dataId: number, log: PartitionLog): void
  /** Sends the latest run to a follower, in place of an append. Returns false if it needs an append after all. */
  sendRun(to: StoreId, follower: RunFollower): boolean
}
