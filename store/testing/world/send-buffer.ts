/**
 * What one side of a simulated connection has yet to transmit over a link with limited bandwidth.
 *
 * Messages wait in the production transport's send queue, where urgent ones go first. From there they move to the
 * socket in frames, and nothing overtakes a frame. The socket has one burst at a time in the link's queue, so busy
 * connections get equal shares of the link, as with TCP. The production send window paces the frames, with the same
 * pings, pongs and receipts.
 *
 * Owns the queued messages.
 */
import { Fifo } from '../../../membership/base/index.ts'
import type { Channel } from '../../../membership/environment/index.ts'
import { LARGE_FRAME_BYTES, RECEIPT_INTERVAL_MS, SendQueue, SendWindow } from '../../../membership/transport/index.ts'

/** Messages are dropped once this many bytes are queued on a connection. */
export const QUEUE_BYTES_MAX = 64 * 2 ** 20
/** The part of a socket's data that the operating system holds. The send queue does not see it. */
const KERNEL_BYTES = 128 * 1024
const BURST_BYTES = 16 * 1024
const CONTROL_FRAME_BYTES = 8

interface Sized {
  readonly channel: Channel
  readonly stream: number
  readonly bytes: number
}

export interface SendBufferCallbacks<Packet extends Sized> {
  now(): number
  /** Calls `then` with the other side, once that has read what has been transmitted so far. */
  atPeer(then: (peer: SendBuffer<Packet>) => void): void
  /** Puts a burst into the link's queue, and calls `done` once it has been transmitted. */
  carry(bytes: number, done: () => void): void
  /** Calls `then` now, or when the paused process resumes. */
  whenRunning(then: () => void): void
  /** The last byte of a message has been transmitted. */
  onTransmitted(packet: Packet): void
  onDrained(): void
}

interface Frame<Packet extends Sized> {
  /** The frame ends at this offset of the connection's data. */
  readonly end: number
  /** The messages that it completes. */
  readonly packets: readonly Packet[]
  readonly isLarge: boolean
  /** The effect of a ping, a pong or a receipt. */
  readonly control?: (peer: SendBuffer<Packet>) => void
}

export class SendBuffer<Packet extends Sized> {
  readonly #callbacks: SendBufferCallbacks<Packet>
  readonly #queue = new SendQueue(QUEUE_BYTES_MAX, QUEUE_BYTES_MAX)
  /** The queued messages, by the blank bytes that stand for them in the send queue. */
  readonly #packets = new Map<ArrayBufferLike, Packet>()
  readonly #frames = new Fifo<Frame<Packet>>()
  /** The bytes written to the socket, and those transmitted. Invariant: transmitted <= written. */
  #written = 0
  #transmitted = 0
  #isCarrying = false
  readonly #window = new SendWindow()
  #frameCount = 0
  #progressAt = -Infinity
  #receiptAt = -Infinity

  constructor(callbacks: SendBufferCallbacks<Packet>) {
    this.#callbacks = callbacks
  }

  get bytes(): number {
    return this.#queue.bytes + this.#written - this.#transmitted
  }

  get sinceProgressMs(): number {
    return this.#callbacks.now() - this.#progressAt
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
      const socketBytes = Math.max(0, this.#written - this.#transmitted - KERNEL_BYTES)
      const contents = this.#queue.take(socketBytes, Infinity, this.#window.roomBytes)
      if (contents === undefined) break
      const packets: Packet[] = []
      for (const { bytes, fragment } of contents.parts) {
        if (fragment !== undefined && fragment.offset + bytes.length < fragment.total) continue
        packets.push(this.#packets.get(bytes.buffer)!)
        this.#packets.delete(bytes.buffer)
      }
      const { pacedBytes } = contents
      if (this.#window.start(this.#callbacks.now(), pacedBytes, this.#frameCount)) this.#ping()
      this.#written += contents.bytes
      this.#frames.push({ end: this.#written, packets, isLarge: contents.bytes >= LARGE_FRAME_BYTES })
      if (this.#window.sent(this.#callbacks.now(), pacedBytes, ++this.#frameCount)) this.#ping()
    }
    this.#carry()
  }

  #writeControl(control: (peer: SendBuffer<Packet>) => void): void {
    this.#written += CONTROL_FRAME_BYTES
    this.#frames.push({ end: this.#written, packets: [], isLarge: false, control })
    this.#carry()
  }

  #ping(): void {
    const count = this.#frameCount
    this.#writeControl(peer => peer.#writeControl(() => this.#onPong(count)))
  }

  #onPong(count: number): void {
    if (!this.#window.acked(this.#callbacks.now(), count)) return
    this.#progressAt = this.#callbacks.now()
    this.#write()
  }

  #onIncomingData(bytes: number): void {
    if (this.#window.received(bytes)) this.#write()
    this.#progressAt = this.#callbacks.now()
    if (this.#progressAt - this.#receiptAt < RECEIPT_INTERVAL_MS) return
    this.#receiptAt = this.#progressAt
    this.#writeControl(peer => (peer.#progressAt = peer.#callbacks.now()))
  }

  #carry(): void {
    const bytes = Math.min(BURST_BYTES, this.#written - this.#transmitted)
    if (this.#isCarrying || bytes === 0) return
    this.#isCarrying = true
    this.#callbacks.carry(bytes, () => {
      this.#isCarrying = false
      this.#transmitted += bytes
      if (bytes === BURST_BYTES || this.#frames.peek()!.isLarge)
        this.#callbacks.atPeer(peer => peer.#onIncomingData(bytes))
      while ((this.#frames.peek()?.end ?? Infinity) <= this.#transmitted) {
        const { packets, control } = this.#frames.shift()!
        for (const packet of packets) this.#callbacks.onTransmitted(packet)
        if (control !== undefined) this.#callbacks.atPeer(control)
      }
      if (this.bytes === 0) return this.#callbacks.onDrained()
      this.#callbacks.whenRunning(() => this.#write())
      this.#carry()
    })
  }
}
