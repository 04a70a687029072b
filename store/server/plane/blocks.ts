/**
 * What the parts of the plane know of each other, and the two messages between the planes of different nodes (rule
 * S17).
 *
 * Pure: types.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { BlockTotals, RunHeader } from '../log/entry-block.ts'
import type { PartitionLog } from '../log/log.ts'
import type { ReceivedBlock } from '../log/received-block.ts'

/** Stands for one `append` per run of the block. */
export interface BlockMessage<Block = ReceivedBlock> {
  readonly kind: 'block'
  /** Identifies the message among all blocks that the sender's store has ever sent. */
  readonly number: number
  /** The receiver's incarnation, as far as the sender knows. */
  readonly incarnation: number
  readonly block: Block
}

/** The fields of an `appended` that all runs of a block have in common. */
export interface RunAck {
  readonly incarnation: number
  readonly lease: number
  readonly unsynced: boolean
}

/** Stands for one `appended` per run of a block, except for the declined runs. */
export interface BlockAck extends RunAck {
  readonly kind: 'ack'
  /** The number of the block. */
  readonly number: number
  /** The positions of the runs that were handled as appends, counted from 0, in ascending order. */
  readonly declined: readonly number[]
}

/** Counts blocks, which become durable in order. The block that is being built or appended has the number `handed + 1`. */
export interface BlockCount {
  /** The blocks that were handed to the disk. */
  readonly handed: number
  readonly durable: number
}

/** Hands a block to the disk, and calls `done` once it is durable. */
export type PersistBlock = (block: Uint8Array, totals: BlockTotals, done: () => void) => void

/** The batches of one replica, which must know of the entries that reach the disk in blocks. */
export interface RunLog {
  /** Records that the entries up to `last` go to the disk in the next block. */
  logRun(last: number, blocks: BlockCount): void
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
  /** Records that a follower has declined the run, or has yet to acknowledge it after a whole tick. */
  stalled(): void
}

/** A leader's record of a follower. */
export interface RunFollower {
  readonly store: StoreId
  /** The follower's incarnation, as far as the leader knows. */
  readonly incarnation: number
}

/** The block that the leaders of a node share in one turn. */
export interface OpenBlock {
  readonly count: BlockCount
  /** Adds entries, which reach the disk before any later batch of the replica. */
  addRun(run: PendingRun, dataId: number, log: PartitionLog): void
  /** Sends the latest run to a follower, in place of an append. Returns false if it needs an append after all. */
  sendRun(follower: RunFollower): boolean
}
