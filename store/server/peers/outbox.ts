/**
 * Collects the messages that this node's replicas send during one turn, and sends one packet per peer, or a few if they
 * are large. Data transfers use the bulk channel with one message per packet, so that they delay nothing else.
 *
 * A large message is sent alone, on its partition's stream. Anything may overtake it except messages of the same
 * partition to the same peer: an append that arrives out of order is useless, and both appends would have to be resent.
 * Only the messages that show who leads never wait, or a slow link would delay reads and depose the leader.
 *
 * A large message follows the partition's earlier packets and blocks only because the WebSocket transport lets nothing
 * overtake a small message of stream 0. Another transport may reorder them, which costs a resend.
 */
import { type Address, type Channel, CHANNELS } from '../../../membership/environment/index.ts'
import type { BodyBytes } from '../log/body-bytes.ts'
import { entryBytes } from '../log/entries.ts'
import { type GroupMessage, isBulkData } from '../replication/protocol/messages.ts'
import { type Packet, PacketBuilder } from './packets.ts'

/**
 * Approximate maximum size of a packet shared by many partitions: half the size at which the transport splits messages.
 * A message of this size is sent alone.
 */
const PACKET_BYTES = 64 * 1024
/**
 * Approximate bytes of a message without entries. So a packet has at most 1,024 messages, which is less than
 * PACKET_MESSAGES_MAX.
 */
const MESSAGE_BYTES = 64

/** Stream 0 is for packets with messages of many partitions. */
const streamOf = (partition: number): number => partition + 1

interface OpenPacket {
  readonly builder: PacketBuilder
  bytes: number
}

export interface PeerOutboxCallbacks {
  send(to: Address, channel: Channel, packet: Packet, stream: number): void
  /** True while a large message of this stream is in flight, which other streams may overtake. */
  isBusy(to: Address, channel: Channel, stream: number): boolean
}

export class PeerOutbox {
  readonly #bodies: BodyBytes
  readonly #callbacks: PeerOutboxCallbacks
  readonly #open = new Map<Address, OpenPacket>()
  /**
   * For each peer, the partitions with large messages that are in flight or were sent in this turn. Invariant: no set
   * is empty.
   */
  readonly #large = new Map<Address, Set<number>>()

  constructor(bodies: BodyBytes, callbacks: PeerOutboxCallbacks) {
    this.#bodies = bodies
    this.#callbacks = callbacks
  }

  add(to: Address, partition: number, message: GroupMessage, isBulk = isBulkData(message)): void {
    if (isBulk) {
      this.#sendAlone(to, CHANNELS.bulk, partition, message)
      return
    }
    let bytes = MESSAGE_BYTES
    if (message.kind === 'chunk')
      bytes += message.items.length + message.retries.length + (message.writers?.length ?? 0)
    if (message.kind === 'append') for (const entry of message.entries) bytes += entryBytes(entry)
    if (bytes >= PACKET_BYTES) {
      this.#sendLarge(to, partition, message)
      return
    }
    if (this.hasLargeInFlight(to, partition) && message.kind !== 'confirm' && message.kind !== 'leading')
      this.#sendAlone(to, CHANNELS.store, partition, message)
    else this.#builderFor(to, bytes).add(partition, message)
  }

  /** Sends the queued messages to a peer now, so that a message from elsewhere does not overtake them. */
  flushTo(to: Address): void {
    const open = this.#open.get(to)
    if (open !== undefined) this.#close(to, open)
  }

  /** Returns the peer's open packet, or starts another if `bytes` more do not fit. */
  #builderFor(to: Address, bytes: number): PacketBuilder {
    let open = this.#open.get(to)
    if (open !== undefined && open.bytes + bytes > PACKET_BYTES) {
      this.#close(to, open)
      open = undefined
    }
    if (open === undefined) this.#open.set(to, (open = { builder: new PacketBuilder(this.#bodies), bytes: 0 }))
    open.bytes += bytes
    return open.builder
  }

  #sendLarge(to: Address, partition: number, message: GroupMessage): void {
    // Earlier messages of the partition in this turn go first.
    this.flushTo(to)
    const partitions = this.#large.get(to)
    if (partitions === undefined) this.#large.set(to, new Set([partition]))
    else partitions.add(partition)
    this.#sendAlone(to, CHANNELS.store, partition, message)
  }

  /** True while a large message of the partition is in flight to the peer. */
  hasLargeInFlight(to: Address, partition: number): boolean {
    if (this.#large.size === 0) return false
    return (
      this.#large.get(to)?.has(partition) === true && this.#callbacks.isBusy(to, CHANNELS.store, streamOf(partition))
    )
  }

  /** Forgets the large messages that are no longer in flight. */
  #pruneLarge(): void {
    for (const [to, partitions] of this.#large) {
      for (const partition of partitions)
        if (!this.#callbacks.isBusy(to, CHANNELS.store, streamOf(partition))) partitions.delete(partition)
      if (partitions.size === 0) this.#large.delete(to)
    }
  }

  #sendAlone(to: Address, channel: Channel, partition: number, message: GroupMessage): void {
    const builder = new PacketBuilder(this.#bodies)
    builder.add(partition, message)
    this.#callbacks.send(to, channel, builder.build(), streamOf(partition))
  }

  #close(to: Address, { builder }: OpenPacket): void {
    this.#open.delete(to)
    this.#callbacks.send(to, CHANNELS.store, builder.build(), 0)
  }

  /** Sends everything that was queued in this turn. */
  flush(): void {
    if (this.#large.size > 0) this.#pruneLarge()
    for (const [to, open] of this.#open) this.#close(to, open)
  }
}
