/**
 * Collects the runs that this node's leaders flush in one turn, and turns them into one record of the write-ahead log
 * and one block per peer. Hands each ack of a block to the runs in it (rule S17, ../../docs/internals/replication.md).
 *
 * Blocks are never resent. Retransmission and commits belong to each partition's leader, so a lost block or a stalled
 * partition holds back nothing else.
 */
import { ShortMap } from '../../base/short-map.ts'
import type { StoreId } from '../../../membership/model/index.ts'
import { BLOCK_BYTES, BlockWriter } from '../log/entry-block.ts'
import type { PartitionLog } from '../log/log.ts'
import type { BlockAck, BlockMessage, OpenBlock, PendingRun, PersistBlock, RunFollower } from './blocks.ts'

/** A block's ack is ignored after this many ticks, by when the leaders have long been retransmitting. */
const ACK_TICKS = 100

export interface BlockSenderComponents {
  readonly self: StoreId
  /** A random number up to 2^48, from which blocks are numbered. An ack may be meant for an earlier process. */
  readonly nonce: number
  readonly send: (to: StoreId, message: BlockMessage<Uint8Array>) => void
  /** True while a large message of the partition is in flight to a store. */
  readonly hasLargeInFlight: (to: StoreId, partition: number) => boolean
  readonly persist: PersistBlock
  readonly now: () => number
  /** Called for each run that is logged. */
  readonly written: (partition: number) => void
  /** Gives a replica an `advance` input. */
  readonly advance: (partition: number) => void
  /** Passes an ack to a replica, as the `appended` message that it stands for. */
  readonly asAppended: (from: StoreId, run: PendingRun, ack: BlockAck) => void
  /** Called when a replica needs ticks, because it may have to retransmit a run. */
  readonly stalled: (partition: number) => void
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
  /** True if a block may stall by the next tick. */
  needsTick = false
  readonly #components: BlockSenderComponents
  readonly #writer: BlockWriter
  /** The runs and shares of the open block. */
  #runs: PendingRun[] = []
  #shares = new Map<StoreId, Share>()
  /** The shares that have no ack yet, by their number minus the nonce. */
  readonly #unacknowledged = new ShortMap<number, Share>()
  #sent = 0

  constructor(components: BlockSenderComponents) {
    this.#components = components
    this.#writer = new BlockWriter(components.self)
  }

  addRun(run: PendingRun, dataId: number, log: PartitionLog): void {
    if (this.#writer.length >= BLOCK_BYTES) this.close()
    this.#writer.addRun(run.partition, dataId, run, log)
    this.#runs.push(run)
    this.#components.written(run.partition)
  }

  sendRun(follower: RunFollower): boolean {
    const runs = this.#runs
    const { store: to, incarnation } = follower
    // The block would overtake the large message, and the follower would reject both.
    if (this.#components.hasLargeInFlight(to, runs[runs.length - 1]!.partition)) return false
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
    const { send, persist, nonce, advance } = this.#components
    const writer = this.#writer
    const { totals } = writer
    const whole = writer.whole()
    for (const share of this.#shares.values()) {
      const { to, incarnation, positions } = share
      const block = positions.length === runs.length ? whole : writer.select(positions)
      this.#unacknowledged.set(++this.#sent, share)
      this.needsTick = true
      send(to, { kind: 'block', number: nonce + this.#sent, incarnation, block })
    }
    this.#shares = new Map()
    this.#runs = []
    writer.reset()
    this.count.handed++
    persist(whole, totals, () => {
      this.count.durable++
      for (const run of runs) if (run.logged()) advance(run.partition)
    })
  }

  acknowledged(from: StoreId, ack: BlockAck): void {
    const { nonce, advance, asAppended } = this.#components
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
        this.#stall(run)
        continue
      }
      const need = run.acknowledged(now, followers[index]!, ack)
      if (need === 'advance') advance(run.partition)
      else if (need === 'message') asAppended(from, run, ack)
    }
  }

  /** Reports the runs that have had no ack for a whole tick, so that their leaders retransmit in time. */
  tick(ticks: number): void {
    this.needsTick = false
    for (const [number, share] of this.#unacknowledged) {
      // After a rest, the ticker makes up for ticks that have passed before the block was sent.
      if (share.age === 0) this.needsTick = true
      else if (share.age === 1) for (const position of share.positions) this.#stall(share.runs[position]!)
      if ((share.age += share.age === 0 ? 1 : ticks) >= ACK_TICKS) this.#unacknowledged.delete(number)
    }
  }

  #stall(run: PendingRun): void {
    run.stalled()
    this.#components.stalled(run.partition)
  }
}
