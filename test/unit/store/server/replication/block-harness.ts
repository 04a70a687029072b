/**
 * A `ReplicaNet` in which each store has a real block sender and receiver. A block travels as the append that
 * it stands for, and waits for the disk among the replica's batches. Its ack travels as the `appended` that
 * it stands for. The ack of a declined run stands for nothing, and is left out.
 */
import type { StoreId } from '../../../../../membership/model/index.ts'
import { NOT_LOGGED } from '../../../../../store/server/log/entry-block.ts'
import type { StoreWrite } from '../../../../../store/server/log/store-writes.ts'
import { BlockReceiver } from '../../../../../store/server/plane/block-receiver.ts'
import { BlockSender } from '../../../../../store/server/plane/block-sender.ts'
import type { BlockAck, BlockMessage } from '../../../../../store/server/plane/blocks.ts'
import { appendedOf, appendOfRun } from '../../../../../store/server/peers/block-messages.ts'
import type { Durability } from '../../../../../store/server/replication/protocol/effects.ts'
import type { GroupMessage } from '../../../../../store/server/replication/protocol/messages.ts'
import type { Replica } from '../../../../../store/server/replication/replica.ts'
import type { ReplicaInput } from '../../../../../store/server/replication/state/inputs.ts'
import type { LeaseOptions } from '../../../../../store/server/replication/state/leases.ts'
import type { ReplicaOptions } from '../../../../../store/server/replication/state/replica-state.ts'
import { entriesOf, received, runsOf } from '../log/blocks.ts'
import { id, ReplicaNet } from './replica-harness.ts'

interface Process {
  readonly sender: BlockSender
  readonly receiver: BlockReceiver
}

export class BlockNet extends ReplicaNet {
  /** The runs that were logged with a block, as `store first..last`. */
  readonly logged: string[] = []
  /** The inputs that reports of runs have caused, as `store advance` or `store appended`. */
  readonly reported: string[] = []
  readonly #isSynced: boolean
  /** The block or ack that each of these messages stands for. */
  readonly #carried = new WeakMap<GroupMessage, BlockMessage<Uint8Array> | BlockAck>()
  /** Every block, by its number. */
  readonly #blocks = new Map<number, Uint8Array>()
  readonly #processes = new Map<Replica, Process>()
  /** The callbacks of the blocks in flight to a disk. Their tokens are negative. */
  readonly #callbacks = new Map<number, () => void>()

  constructor(
    genesis: string,
    options: Partial<ReplicaOptions> = {},
    leases?: LeaseOptions,
    durability: Durability = 'sync'
  ) {
    super(genesis, options, leases, durability)
    this.#isSynced = durability === 'sync'
  }

  /** Returns the message that delivers a block of one run. By default, no sender knows its number. */
  messageOf(bytes: Uint8Array, incarnation: number, number = this.#blocks.size): GroupMessage {
    const sent = { kind: 'block', number, incarnation, block: bytes } as const
    const block = received(bytes)
    block.cursor.nextRun()
    const message = appendOfRun({ ...sent, block })
    this.#blocks.set(number, bytes)
    this.#carried.set(message, sent)
    return message
  }

  isBlock(message: GroupMessage): boolean {
    return this.#carried.get(message)?.kind === 'block'
  }

  override input(name: string, input: ReplicaInput): void {
    if (input.kind === 'persisted' && input.token < 0) return this.#callbacks.get(input.token)!()
    if (input.kind !== 'flush') return super.input(name, input)
    const { sender } = this.#process(name)
    // A node flushes only the replicas that have something to send.
    if (this.store(name).up) this.replica(name).leader?.lane.flushInto(this.now, sender)
    if (this.replica(name).hasUnsent) super.input(name, input)
    sender.close()
  }

  override receive(from: string, to: string, message: GroupMessage): void {
    const carried = this.#carried.get(message)
    if (carried === undefined) return super.receive(from, to, message)
    const { sender, receiver } = this.#process(to)
    if (carried.kind === 'ack') sender.acknowledged(id(from), carried)
    else receiver.receive(id(from), { ...carried, block: received(carried.block) })
    this.replica(to).invariants()
  }

  #process(name: string): Process {
    const replica = this.replica(name)
    let process = this.#processes.get(replica)
    if (process === undefined) this.#processes.set(replica, (process = this.#start(name, replica)))
    return process
  }

  #start(name: string, replica: Replica): Process {
    const shared = {
      send: (to: StoreId, sent: BlockMessage<Uint8Array> | BlockAck) => {
        if (sent.kind === 'block') this.#send(name, to, this.messageOf(sent.block, sent.incarnation, sent.number))
        else if (sent.declined.length === 0) this.#send(name, to, this.#ackOf(sent))
      },
      written: () => {},
      persist: (block: Uint8Array, _: unknown, done: () => void) => this.#persist(name, block, done),
      now: () => this.now
    }
    const sender = new BlockSender({
      ...shared,
      self: id(name),
      nonce: 1_000_000 * (this.#processes.size + 1),
      hasLargeInFlight: () => false,
      stalled: () => {},
      advance: () => {
        this.reported.push(`${name} advance`)
        this.input(name, { kind: 'advance' })
      },
      asAppended: (from, run, ack) => {
        this.reported.push(`${name} appended`)
        this.input(name, { kind: 'message', from, message: appendedOf(run, ack) })
      }
    })
    const receiver = new BlockReceiver({
      ...shared,
      lane: () => replica.followerLane,
      open: (now, _, run) => replica.openFor(now, run),
      admits: () => true,
      ackFor: to => ({
        incarnation: replica.state.incarnation,
        lease: replica.leases.numberFor(to),
        unsynced: !this.#isSynced
      }),
      asAppend: (from, message) => {
        const append = appendOfRun(message)
        return () => super.receive(from, name, append)
      },
      apply: () => this.input(name, { kind: 'advance' }),
      failed: (_, error) => {
        throw error
      }
    })
    return { sender, receiver }
  }

  #ackOf(ack: BlockAck): GroupMessage {
    const message = appendedOf(runsOf(this.#blocks.get(ack.number)!)[0]!, ack)
    this.#carried.set(message, ack)
    return message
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
