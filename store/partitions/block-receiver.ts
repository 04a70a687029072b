/**
 * Appends the runs of a received block to the logs of their partitions, logs the block as one record, and acknowledges
 * the runs once it is durable (rule S17, ../docs/internals/replication.md).
 *
 * A run that a replica cannot simply append is passed on as the `append` that it stands for. So conflicts, new ballots
 * and other generations are handled in one place, and affect only their own partition.
 */
import type { StoreId } from '../../membership/model/index.ts'
import { type BlockCursor, NOT_LOGGED } from '../log/entry-block.ts'
import type { PeerChannel } from '../peers/channel.ts'
import { appendOfRun, type BlockMessage, type PartitionMessage } from '../peers/packets.ts'
import type { Effect } from '../replication/protocol/effects.ts'
import type { GroupMessage } from '../replication/protocol/messages.ts'
import type { Replica } from '../replication/replica.ts'
import type { TickSchedule } from './tick-schedule.ts'

export interface BlockReceiverComponents {
  readonly peers: Pick<PeerChannel, 'send'>
  readonly ticks: Pick<TickSchedule, 'written' | 'wake'>
  /** Hands a block to the disk, and calls `done` once it is durable. */
  readonly persist: (block: Uint8Array, done: () => void) => void
  readonly now: () => number
  readonly replica: (partition: number) => Replica | undefined
  /** True if this node may log a block with this many bytes of entries now. */
  readonly admits: (bytes: number) => boolean
  /** Handles a message of one partition. */
  readonly receive: (partition: number, from: StoreId, message: GroupMessage) => void
  readonly perform: (partition: number, effect: Effect) => void
  /** Called when acks are waiting for the end of the turn. */
  readonly sent: () => void
  /** Called if a replica throws. */
  readonly failed: (partition: number, error: unknown) => void
}

export class BlockReceiver {
  readonly #components: BlockReceiverComponents

  constructor(components: BlockReceiverComponents) {
    this.#components = components
  }

  receive(from: StoreId, message: BlockMessage): void {
    const { persist, admits, receive, failed } = this.#components
    const { block } = message
    const { cursor } = block
    const appends: PartitionMessage[] = []
    let logged: number
    try {
      logged = this.#appendRuns(message, admits(block.entriesBytes), appends)
    } catch (error) {
      return failed(cursor.partition, error)
    }
    if (logged > 0) persist(block.bytes, () => this.#acknowledge(from, cursor))
    // Only now, because an append may write to the disk, and may follow a run of the same partition.
    for (const { partition, message: append } of appends) receive(partition, from, append)
  }

  /** Returns the number of runs that were appended, and adds the others to `appends`. */
  #appendRuns(message: BlockMessage, isAdmitted: boolean, appends: PartitionMessage[]): number {
    const { replica: replicaOf, ticks } = this.#components
    const { block } = message
    const { cursor } = block
    const now = this.#components.now()
    let logged = 0
    while (cursor.nextRun()) {
      const { partition } = cursor
      const replica = isAdmitted ? replicaOf(partition) : undefined
      if (replica?.appendRun(now, block) === true) {
        cursor.setDataId(replica.data!.id)
        ticks.written(partition)
        logged++
      } else {
        cursor.setDataId(NOT_LOGGED)
        appends.push({ partition, message: appendOfRun(message) })
      }
    }
    return logged
  }

  #acknowledge(to: StoreId, cursor: BlockCursor): void {
    const { replica: replicaOf, peers, ticks, perform, sent, failed } = this.#components
    const now = this.#components.now()
    try {
      for (cursor.rewind(); cursor.nextRun(); ) {
        const { partition, dataId } = cursor
        const replica = dataId === NOT_LOGGED ? undefined : replicaOf(partition)
        if (replica === undefined) continue
        const ack = replica.acknowledgeRun(now, to, cursor)
        if (ack !== undefined) peers.send(to, partition, ack)
        for (const effect of replica.out.take()) perform(partition, effect)
        ticks.wake(partition)
      }
    } catch (error) {
      return failed(cursor.partition, error)
    }
    sent()
  }
}
