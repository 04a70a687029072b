/**
 * What one side of a simulated connection has yet to transmit over a link with limited bandwidth.
 *
 * Messages wait in the production transport's send queue, where urgent ones go first. From there they move to the
 * socket in frames, and nothing overtakes a frame. The socket has one burst at a time in the link's queue, so busy
 * connections get equal shares of the link, as with TCP.
 *
 * Owns the queued messages.
 */
import { Fifo } from '../../../membership/base/index.ts'
import type { Channel } from '../../../membership/environment/index.ts'
import { SendQueue } from '../../../membership/transport/index.ts'

/** Messages are dropped once this many bytes are queued on a connection. */
export const QUEUE_BYTES_MAX = 64 * 2 ** 20
/** The part of a socket's data that the operating system holds. The send queue does not see it. */
const KERNEL_BYTES = 128 * 1024
const BURST_BYTES = 16 * 1024

interface Sized {
  readonly channel: Channel
  readonly stream: number
  readonly bytes: number
}

export interface SendBufferHost<Packet> {
  /** Puts a burst into the link's queue, and calls `done` once it has been transmitted. */
  carry(bytes: number, done: () => void): void
  /** Calls `then` now, or when the paused process resumes. */
  whenRunning(then: () => void): void
  /** The last byte of a message has been transmitted. */
  onTransmitted(packet: Packet): void
  onDrained(): void
}

interface Frame<Packet> {
  /** The frame ends at this offset of the connection's data. */
  readonly end: number
  /** The messages that it completes. */
  readonly packets: readonly Packet[]
}

export class SendBuffer<Packet extends Sized> {
  readonly #host: SendBufferHost<Packet>
  readonly #queue = new SendQueue(QUEUE_BYTES_MAX, QUEUE_BYTES_MAX)
  /** The queued messages, by the blank bytes that stand for them in the send queue. */
  readonly #packets = new Map<ArrayBufferLike, Packet>()
  readonly #frames = new Fifo<Frame<Packet>>()
  /** The bytes written to the socket, and those transmitted. Invariant: transmitted <= written. */
  #written = 0
  #transmitted = 0
  #isCarrying = false

  constructor(host: SendBufferHost<Packet>) {
    this.#host = host
  }

  get bytes(): number {
    return this.#queue.bytes + this.#written - this.#transmitted
  }

  isBusy(channel: Channel, stream: number): boolean {
    return this.#queue.isBusy(channel, stream)
  }

  /** Returns false if the message was dropped, because the queue is full. */
  push(packet: Packet): boolean {
    const blank = new Uint8Array(packet.bytes)
    if (!this.#queue.push(packet.channel, blank, packet.stream)) return false
    this.#packets.set(blank.buffer, packet)
    this.#write()
    return true
  }

  /** Moves frames from the send queue to the socket. */
  #write(): void {
    for (;;) {
      const contents = this.#queue.take(Math.max(0, this.#written - this.#transmitted - KERNEL_BYTES))
      if (contents === undefined) break
      const packets: Packet[] = []
      for (const { bytes, segment } of contents.parts) {
        if (segment !== undefined && segment.offset + bytes.length < segment.total) continue
        packets.push(this.#packets.get(bytes.buffer)!)
        this.#packets.delete(bytes.buffer)
      }
      this.#written += contents.bytes
      this.#frames.push({ end: this.#written, packets })
    }
    this.#carry()
  }

  #carry(): void {
    const bytes = Math.min(BURST_BYTES, this.#written - this.#transmitted)
    if (this.#isCarrying || bytes === 0) return
    this.#isCarrying = true
    this.#host.carry(bytes, () => {
      this.#isCarrying = false
      this.#transmitted += bytes
      while ((this.#frames.peek()?.end ?? Infinity) <= this.#transmitted)
        for (const packet of this.#frames.shift()!.packets) this.#host.onTransmitted(packet)
      if (this.bytes === 0) return this.#host.onDrained()
      this.#host.whenRunning(() => this.#write())
      this.#carry()
    })
  }
}
