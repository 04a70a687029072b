/**
 * A `ReplicaNet` at cluster level 2: each store has a real block sender and receiver. A block travels as the append that
 * it stands for, and waits for the disk among the replica's batches.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import { NOT_LOGGED } from '../../../../store/log/entry-block.ts'
import type { StoreWrite } from '../../../../store/log/store-writes.ts'
import { BlockReceiver } from '../../../../store/partitions/block-receiver.ts'
import { BlockSender } from '../../../../store/partitions/block-sender.ts'
import { appendOfRun } from '../../../../store/peers/packets.ts'
import type { Durability } from '../../../../store/replication/protocol/effects.ts'
import type { GroupMessage } from '../../../../store/replication/protocol/messages.ts'
import type { ReplicaInput } from '../../../../store/replication/state/host.ts'
import type { ReplicaOptions } from '../../../../store/replication/state/replica-state.ts'
import { entriesOf, received, runsOf } from '../log/blocks.ts'
import { id, ReplicaNet } from './replica-harness.ts'

export class BlockNet extends ReplicaNet {
  /** The runs that were logged with a block, as `store first..last`. */
  readonly logged: string[] = []
  readonly #isSynced: boolean
  /** The block that each of these appends stands for. */
  readonly #blocks = new WeakMap<GroupMessage, Uint8Array>()
  /** The callbacks of the blocks in flight to a disk. Their tokens are negative. */
  readonly #callbacks = new Map<number, () => void>()

  constructor(genesis: string, options: Partial<ReplicaOptions> = {}, durability: Durability = 'sync') {
    super(genesis, options, undefined, durability)
    this.#isSynced = durability === 'sync'
  }

  /** Returns the message that delivers a block of one run. */
  messageOf(bytes: Uint8Array, incarnation: number): GroupMessage {
    const block = received(bytes)
    block.cursor.nextRun()
    const message = appendOfRun({ block, incarnation })
    this.#blocks.set(message, bytes)
    return message
  }

  isBlock(message: GroupMessage): boolean {
    return this.#blocks.has(message)
  }

  override input(name: string, input: ReplicaInput): void {
    if (input.kind === 'persisted' && input.token < 0) this.#callbacks.get(input.token)!()
    else if (input.kind === 'flush') this.#flush(name)
    else super.input(name, input)
  }

  #flush(name: string): void {
    const block = new BlockSender({
      self: id(name),
      peers: {
        sendBlock: (to, incarnation, bytes) => this.#send(name, to, this.messageOf(bytes, incarnation)),
        hasLargeInFlight: () => false
      },
      persist: (bytes, done) => this.#persist(name, bytes, done),
      added: () => {},
      logged: (_, run) => this.input(name, { kind: 'runLogged', run })
    })
    super.input(name, { kind: 'flush', block })
    block.close()
  }

  override receive(from: string, to: string, message: GroupMessage): void {
    const bytes = this.#blocks.get(message)
    if (bytes === undefined || message.kind !== 'append') return super.receive(from, to, message)
    const receiver = new BlockReceiver({
      peers: { send: (leader, _, ack) => this.#send(to, leader, ack) },
      ticks: { written: () => {}, wake: () => {} },
      persist: (block, done) => this.#persist(to, block, done),
      now: () => this.now,
      replica: () => this.replica(to),
      admits: () => true,
      receive: (_, sender, append) => super.receive(sender, to, append),
      perform: (_, effect) => {
        if (effect.kind !== 'persist') throw new Error(`a run has caused the effect '${effect.kind}'`)
        this.store(to).persists.push(effect)
      },
      sent: () => {},
      failed: (_, error) => {
        throw error
      }
    })
    receiver.receive(id(from), { block: received(bytes), incarnation: message.incarnation })
    this.replica(to).invariants()
  }

  #send(from: string, to: StoreId, message: GroupMessage): void {
    const envelope = { from, to, message }
    this.sent.push(envelope)
    if (!this.lost(envelope)) this.wire.push(envelope)
  }

  #persist(name: string, block: Uint8Array, done: () => void): void {
    const runs = runsOf(block).filter(({ dataId }) => dataId !== NOT_LOGGED)
    for (const { first, last } of runs) this.logged.push(`${name} ${first}..${last}`)
    const writes = runs.flatMap(run =>
      entriesOf(run).map((entry): StoreWrite => ({ kind: 'entry', dataId: run.dataId, entry }))
    )
    const token = -1 - this.#callbacks.size
    this.#callbacks.set(token, done)
    this.store(name).persists.push({ token, writes, synced: this.#isSynced })
  }
}
