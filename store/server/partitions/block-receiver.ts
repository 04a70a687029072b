/**
 * Appends the runs of a received block to the logs of their partitions, logs the block as one record, and acknowledges
 * it once it is durable (rule S17, ../../docs/internals/replication.md).
 *
 * A run that a replica cannot simply append is passed on as the `append` that it stands for. So conflicts, new ballots
 * and other generations are handled in one place, and affect only their own partition.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import { type BlockTotals, NOT_LOGGED } from '../log/entry-block.ts'
import { appendOfRun, type BlockMessage } from '../peers/block-messages.ts'
import type { PeerChannel } from '../peers/channel.ts'
import type { PartitionMessage } from '../peers/packets.ts'
import type { Effect } from '../replication/protocol/effects.ts'
import type { GroupMessage } from '../replication/protocol/messages.ts'
import type { Replica } from '../replication/replica.ts'
import type { RunAck } from '../replication/protocol/open-block.ts'
import type { TickSchedule } from './tick-schedule.ts'

export interface BlockReceiverComponents {
  readonly peers: Pick<PeerChannel, 'sendBlock'>
  readonly ticks: Pick<TickSchedule, 'written'>
  /** Hands a block to the disk, and calls `done` once it is durable. */
  readonly persist: (block: Uint8Array, totals: BlockTotals, done: () => void) => void
  readonly now: () => number
  readonly replica: (partition: number) => Replica | undefined
  /** True if this node may log a block with this many bytes of entries now. */
  readonly admits: (bytes: number) => boolean
  /** Returns what an ack to this store would report now. */
  readonly ackFor: (to: StoreId) => RunAck
  /** Handles a message of one partition. */
  readonly receive: (partition: number, from: StoreId, message: GroupMessage) => void
  readonly perform: (partition: number, effect: Effect) => void
  /** Called if a replica throws. */
  readonly failed: (partition: number, error: unknown) => void
}

/** What became of the runs of a block. */
interface BlockOutcome {
  logged: number
  /** The positions of the other runs. */
  readonly declined: number[]
  /** The appends that they stand for. */
  readonly appends: PartitionMessage[]
  /** The effects of the logged runs. */
  readonly effects: { readonly partition: number; readonly effect: Effect }[]
}

export class BlockReceiver {
  readonly #components: BlockReceiverComponents
  readonly #count = { handed: 0, durable: 0 }

  constructor(components: BlockReceiverComponents) {
    this.#components = components
  }

  receive(from: StoreId, message: BlockMessage): void {
    const { peers, persist, ackFor, perform, receive, failed } = this.#components
    const { block, number } = message
    const outcome: BlockOutcome = { logged: 0, declined: [], appends: [], effects: [] }
    try {
      this.#appendRuns(message, outcome)
    } catch (error) {
      return failed(block.cursor.partition, error)
    }
    // The ack describes this moment, at which the replicas follow the sender. A later promise changes the lease.
    const { incarnation, lease, unsynced } = ackFor(from)
    const ack = { kind: 'ack', number, incarnation, lease, unsynced, declined: outcome.declined } as const
    if (outcome.logged === 0) peers.sendBlock(from, ack)
    else {
      this.#count.handed++
      persist(block.bytes, block.totals, () => {
        this.#count.durable++
        peers.sendBlock(from, ack)
      })
    }
    // Only now, because they may write to the disk, and must not overtake a run of the same partition.
    for (const { partition, effect } of outcome.effects) perform(partition, effect)
    for (const { partition, message: append } of outcome.appends) receive(partition, from, append)
  }

  #appendRuns(message: BlockMessage, outcome: BlockOutcome): void {
    const { replica: replicaOf, ticks, admits } = this.#components
    const { block } = message
    const { cursor } = block
    const now = this.#components.now()
    const isAdmitted = admits(block.entriesBytes)
    for (let position = 0; cursor.nextRun(); position++) {
      const { partition } = cursor
      const replica = isAdmitted ? replicaOf(partition) : undefined
      const effects = replica?.appendRun(now, block, this.#count)
      if (effects === undefined) {
        cursor.setDataId(NOT_LOGGED)
        outcome.declined.push(position)
        outcome.appends.push({ partition, message: appendOfRun(message) })
        continue
      }
      cursor.setDataId(replica!.data!.id)
      ticks.written(partition)
      outcome.logged++
      for (const effect of effects) outcome.effects.push({ partition, effect })
    }
  }
}
