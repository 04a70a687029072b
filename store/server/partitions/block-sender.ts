/**
 * Collects the runs that this node's leaders flush in one turn, and turns them into one record of the write-ahead log
 * and one block per peer. Hands each ack of a block to the runs in it (rule S17, ../../docs/internals/replication.md).
 *
 * Blocks are never resent. Retransmission and commits belong to each partition's leader, so a lost block or a stalled
 * partition holds back nothing else.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import { BLOCK_BYTES, type BlockTotals, BlockWriter } from '../log/entry-block.ts'
import type { PartitionLog } from '../log/log.ts'
import { appendedOf, type BlockAck } from '../peers/block-messages.ts'
import type { PeerChannel } from '../peers/channel.ts'
import type { ReplicaInput } from '../replication/state/inputs.ts'
import type { OpenBlock, PendingRun, RunFollower } from '../replication/protocol/open-block.ts'
import type { TickSchedule } from './tick-schedule.ts'

/** A block's ack is ignored after this many ticks, by when the leaders have long been retransmitting. */
const ACK_TICKS = 100

const ADVANCE: ReplicaInput = Object.freeze({ kind: 'advance' })

export interface BlockSenderComponents {
  readonly self: StoreId
  /** A random number up to 2^48, from which blocks are numbered. An ack may be meant for an earlier process. */
  readonly nonce: number
  readonly peers: Pick<PeerChannel, 'sendBlock' | 'hasLargeInFlight'>
  readonly ticks: Pick<TickSchedule, 'written' | 'touch'>
  /** Hands a block to the disk, and calls `done` once it is durable. */
  readonly persist: (block: Uint8Array, totals: BlockTotals, done: () => void) => void
  readonly now: () => number
  readonly apply: (partition: number, input: ReplicaInput) => void
}

/** The part of a block that goes to one peer. */
interface Share {
  readonly to: StoreId
  /** The peer's incarnation, as far as the leaders of these runs know. */
  readonly incarnation: number
  /** The runs of the whole block. */
  readonly runs: readonly PendingRun[]
  /** The positions of the peer's runs among them, and each leader's record of the peer. */
  readonly positions: number[]
  readonly followers: RunFollower[]
  /** Number of ticks since it was sent. */
  age: number
}

export class BlockSender implements OpenBlock {
  readonly count = { handed: 0, durable: 0 }
  /** True if a block was sent since the last tick. */
  needsTick = false
  readonly #components: BlockSenderComponents
  readonly #writer: BlockWriter
  /** The runs and shares of the open block. */
  #runs: PendingRun[] = []
  readonly #shares = new Map<StoreId, Share>()
  /** The shares that have no ack yet, by their number minus the nonce. */
  readonly #unacknowledged = new Map<number, Share>()
  #sent = 0

  constructor(components: BlockSenderComponents) {
    this.#components = components
    this.#writer = new BlockWriter(components.self)
  }

  addRun(run: PendingRun, dataId: number, log: PartitionLog): void {
    if (this.#writer.length >= BLOCK_BYTES) this.close()
    this.#writer.addRun(run.partition, dataId, run, log)
    this.#runs.push(run)
    this.#components.ticks.written(run.partition)
  }

  sendRun(to: StoreId, follower: RunFollower): boolean {
    const runs = this.#runs
    const { incarnation } = follower
    // The block would overtake the large message, and the follower would reject both.
    if (this.#components.peers.hasLargeInFlight(to, runs[runs.length - 1]!.partition)) return false
    let share = this.#shares.get(to)
    if (share === undefined)
      this.#shares.set(to, (share = { to, incarnation, runs, positions: [], followers: [], age: 0 }))
    if (share.incarnation !== incarnation) return false
    share.positions.push(runs.length - 1)
    share.followers.push(follower)
    return true
  }

  /** Logs and sends the open block, if it has any runs. */
  close(): void {
    const runs = this.#runs
    if (runs.length === 0) return
    const { peers, persist, nonce, apply } = this.#components
    const writer = this.#writer
    const { totals } = writer
    const whole = writer.whole()
    for (const share of this.#shares.values()) {
      const { to, incarnation, positions } = share
      const block = positions.length === runs.length ? whole : writer.select(positions)
      this.#unacknowledged.set(++this.#sent, share)
      this.needsTick = true
      peers.sendBlock(to, { kind: 'block', number: nonce + this.#sent, incarnation, block })
    }
    this.#shares.clear()
    this.#runs = []
    writer.reset()
    this.count.handed++
    persist(whole, totals, () => {
      this.count.durable++
      for (const run of runs) if (run.logged()) apply(run.partition, ADVANCE)
    })
  }

  acknowledged(from: StoreId, ack: BlockAck): void {
    const { nonce, ticks, apply } = this.#components
    const share = this.#unacknowledged.get(ack.number - nonce)
    if (share?.to !== from) return
    this.#unacknowledged.delete(ack.number - nonce)
    const { runs, positions, followers } = share
    const now = this.#components.now()
    for (let index = 0, declined = 0; index < positions.length; index++) {
      const run = runs[positions[index]!]!
      if (declined < ack.declined.length && ack.declined[declined] === index) {
        declined++
        // The response to its append may be lost.
        ticks.touch(run.partition)
        continue
      }
      const need = run.acknowledged(now, followers[index]!, ack)
      if (need === 'advance') apply(run.partition, ADVANCE)
      else if (need === 'message') apply(run.partition, { kind: 'message', from, message: appendedOf(run, ack) })
    }
  }

  /** Gives ticks to the leaders whose runs have no ack yet, so that they retransmit in time. */
  tick(ticks: number): void {
    this.needsTick = false
    for (const [number, share] of this.#unacknowledged) {
      if (share.age === 0)
        for (const position of share.positions) this.#components.ticks.touch(share.runs[position]!.partition)
      if ((share.age += ticks) >= ACK_TICKS) this.#unacknowledged.delete(number)
    }
  }
}
