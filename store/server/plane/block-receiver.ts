/**
 * Appends the runs of a received block to the lanes of their partitions, logs the block as one record, and acknowledges
 * it once it is durable (rule S17, ../../docs/internals/replication.md).
 *
 * A run that its lane does not take is declined, and passed to the replica as the `append` that it stands for. So
 * conflicts, new ballots and other generations are handled in one place, and affect only their own partition.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import { NOT_LOGGED, type RunHeader } from '../log/entry-block.ts'
import type { BlockAck, BlockCount, BlockMessage, PersistBlock, RunAck } from './blocks.ts'
import type { FollowerLane } from './follower-lane.ts'

export interface BlockReceiverComponents {
  readonly send: (to: StoreId, ack: BlockAck) => void
  readonly persist: PersistBlock
  readonly now: () => number
  /** Returns a partition's lane, if this node has a replica of it. */
  readonly lane: (partition: number) => FollowerLane | undefined
  /** Asks the replica to open the gate of its lane for a run. Returns true if it has. */
  readonly open: (now: number, partition: number, run: RunHeader) => boolean
  /** True if this node may log a block with this many bytes of entries now. */
  readonly admits: (bytes: number) => boolean
  /** Returns what an ack to this store would report now. */
  readonly ackFor: (to: StoreId) => RunAck
  /** Called for each run that is logged. */
  readonly written: (partition: number) => void
  /** Has a replica apply its committed entries. */
  readonly apply: (partition: number) => void
  /** Returns a function that passes the current run of a block to its replica, as an append. */
  readonly asAppend: (from: StoreId, message: BlockMessage) => () => void
  /** Called if a lane or a replica throws. */
  readonly failed: (partition: number, error: unknown) => void
}

/** What became of the runs of a block. */
interface BlockOutcome {
  logged: number
  /** The positions of the other runs. */
  readonly declined: number[]
  /** The inputs that the replicas get afterwards. */
  readonly inputs: (() => void)[]
}

export class BlockReceiver {
  readonly #components: BlockReceiverComponents
  readonly #count = { handed: 0, durable: 0 } satisfies BlockCount

  constructor(components: BlockReceiverComponents) {
    this.#components = components
  }

  receive(from: StoreId, message: BlockMessage): void {
    const { send, persist, ackFor, failed } = this.#components
    const { block, number } = message
    const outcome: BlockOutcome = { logged: 0, declined: [], inputs: [] }
    try {
      this.#appendRuns(from, message, outcome)
    } catch (error) {
      return failed(block.cursor.partition, error)
    }
    // The ack describes this moment, at which the replicas follow the sender. A later promise changes the lease.
    const { incarnation, lease, unsynced } = ackFor(from)
    const ack = { kind: 'ack', number, incarnation, lease, unsynced, declined: outcome.declined } as const
    if (outcome.logged === 0) send(from, ack)
    else {
      this.#count.handed++
      persist(block.bytes, block.totals, () => {
        this.#count.durable++
        send(from, ack)
      })
    }
    // Only now, because they may write to the disk, and must not overtake a run of the same partition.
    for (const input of outcome.inputs) input()
  }

  #appendRuns(from: StoreId, message: BlockMessage, outcome: BlockOutcome): void {
    const { lane: laneOf, open, admits, written, apply, asAppend } = this.#components
    const { block } = message
    const { cursor } = block
    const now = this.#components.now()
    const isAdmitted = admits(block.entriesBytes)
    for (let position = 0; cursor.nextRun(); position++) {
      const { partition } = cursor
      const lane = isAdmitted ? laneOf(partition) : undefined
      if (lane !== undefined && (lane.takes(cursor) || open(now, partition, cursor))) {
        if (lane.appendRun(now, block, this.#count)) outcome.inputs.push(apply.bind(undefined, partition))
        written(partition)
        outcome.logged++
      } else {
        cursor.setDataId(NOT_LOGGED)
        outcome.declined.push(position)
        outcome.inputs.push(asAppend(from, message))
      }
    }
  }
}
