/**
 * Collects the runs that this node's leaders flush in one turn, and turns them into one record of the write-ahead log
 * and one block per peer (rule S17, ../docs/internals/replication.md).
 *
 * Nothing is kept about a block once it is logged and sent. Acks, retransmission and commits belong to each partition's
 * leader, so a lost block or a stalled partition holds back nothing else.
 */
import type { StoreId } from '../../membership/model/index.ts'
import { BLOCK_BYTES, BlockCursor, BlockWriter, type RunHeader } from '../log/entry-block.ts'
import type { ReplicaData } from '../log/replica-data.ts'
import type { PeerChannel } from '../peers/channel.ts'
import type { OpenBlock } from '../replication/state/host.ts'

export interface BlockSenderComponents {
  readonly self: StoreId
  readonly peers: Pick<PeerChannel, 'sendBlock' | 'hasLargeInFlight'>
  /** Hands a block to the disk, and calls `done` once it is durable. */
  readonly persist: (block: Uint8Array, done: () => void) => void
  /** Called when a run is added, and when it is durable. */
  readonly added: (partition: number) => void
  readonly logged: (partition: number, run: RunHeader) => void
}

/** The part of the open block that goes to one peer. */
interface Share {
  /** The peer's incarnation, as far as the leaders of these runs know. */
  readonly incarnation: number
  readonly runs: number[]
}

export class BlockSender implements OpenBlock {
  readonly #components: BlockSenderComponents
  readonly #writer: BlockWriter
  readonly #shares = new Map<StoreId, Share>()
  /** The partition of the latest run. */
  #partition = 0

  constructor(components: BlockSenderComponents) {
    this.#components = components
    this.#writer = new BlockWriter(components.self)
  }

  addRun(partition: number, data: ReplicaData, run: RunHeader): void {
    if (this.#writer.length >= BLOCK_BYTES) this.close()
    this.#writer.addRun((this.#partition = partition), data.id, run, data.log)
    this.#components.added(partition)
  }

  sendRun(to: StoreId, incarnation: number): boolean {
    // The block would overtake the large message, and the follower would reject both.
    if (this.#components.peers.hasLargeInFlight(to, this.#partition)) return false
    let share = this.#shares.get(to)
    if (share === undefined) this.#shares.set(to, (share = { incarnation, runs: [] }))
    if (share.incarnation !== incarnation) return false
    share.runs.push(this.#writer.runs - 1)
    return true
  }

  /** Logs and sends the open block, if it has any runs. */
  close(): void {
    const writer = this.#writer
    if (writer.runs === 0) return
    const { peers, persist, logged } = this.#components
    const block = writer.whole()
    for (const [to, { incarnation, runs }] of this.#shares)
      peers.sendBlock(to, incarnation, runs.length === writer.runs ? block : writer.select(runs))
    this.#shares.clear()
    writer.reset()
    persist(block, () => {
      for (const cursor = new BlockCursor(block, 0, block.length); cursor.nextRun(); ) logged(cursor.partition, cursor)
    })
  }
}
