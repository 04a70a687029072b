/**
 * Splits the large messages of one channel into fragments, and queues the messages that must wait behind them.
 *
 * Messages of one stream keep their order, so later messages of that stream wait while other streams overtake them.
 * Several large messages are interleaved fragment by fragment, up to the number of slots in which the peer reassembles
 * them (fragments.ts). Further streams wait for a slot. After each large message a stream goes to the back of that
 * queue, so no stream starves.
 *
 * Pure.
 */
import { Fifo } from '../../base/fifo.ts'
import type { FramePart, QueuedMessage } from './frame-codec.ts'
import { FRAGMENT_BYTES, SLOTS, UNFRAGMENTED_BYTES_MAX } from './fragments.ts'

const isLarge = (message: QueuedMessage): boolean => message.bytes.length > UNFRAGMENTED_BYTES_MAX

interface Stream {
  readonly id: number
  readonly queue: Fifo<QueuedMessage>
  /** The number of large messages that were announced but have not been passed to `offer` yet. */
  announced: number
  /** The slot in which the peer reassembles the message; -1 while the stream waits for a slot. */
  slot: number
  /** The number of bytes already sent of the first message in the queue. */
  sent: number
}

export class Fragmenter {
  readonly #messageBytesMax: number
  /** Invariant: each stream has queued or announced messages. */
  readonly #streams = new Map<number, Stream>()
  /** Streams with a slot. Invariant: at most SLOTS, each with a different slot. */
  readonly #active: Stream[] = []
  readonly #waiting = new Fifo<Stream>()
  /** Invariant: the total size of the large messages in flight, at most messageBytesMax. */
  #bytes = 0
  #turn = 0

  /** @param messageBytesMax maximum total size of the large messages in flight, and so of a single message */
  constructor(messageBytesMax: number) {
    this.#messageBytesMax = messageBytesMax
  }

  /** False if no message is queued or announced. Much faster than `offer` and `has`. */
  get hasMessages(): boolean {
    return this.#streams.size > 0
  }

  /** Bytes already sent of incomplete messages. They stay in memory until their message is complete. */
  get sentBytes(): number {
    return this.#active.reduce((sum, { sent }) => sum + sent, 0)
  }

  /** True from the announcement of a stream's large message until it is completely sent. */
  has(stream: number): boolean {
    return this.#streams.has(stream)
  }

  /** Announces a large message. It is passed to `offer` once the messages before it have been sent. */
  announce(stream: number): void {
    const known = this.#streams.get(stream)
    if (known === undefined)
      this.#streams.set(stream, { id: stream, queue: new Fifo(), announced: 1, slot: -1, sent: 0 })
    else known.announced++
  }

  /**
   * Queues a message if it is large, or must wait behind a large message.
   * @returns false for any other message, which the caller can send at once
   */
  offer(message: QueuedMessage): boolean {
    const stream = this.#streams.get(message.stream)
    if (stream === undefined) return false
    const idle = stream.queue.peek() === undefined
    if (isLarge(message)) stream.announced--
    else if (idle) return false
    stream.queue.push(message)
    if (idle) this.#waiting.push(stream)
    return true
  }

  /**
   * Returns the next fragment, or a whole message that waited behind a large message. Undefined if there is nothing to
   * send.
   */
  next(): FramePart | undefined {
    this.#admit()
    const stream = this.#active[this.#turn]
    if (stream === undefined) return undefined
    const message = stream.queue.peek()!
    const { length: total } = message.bytes
    let part: FramePart = message
    if (isLarge(message)) {
      const { slot, sent: offset } = stream
      stream.sent = Math.min(offset + FRAGMENT_BYTES, total)
      part = {
        channel: message.channel,
        bytes: message.bytes.subarray(offset, stream.sent),
        fragment: { slot, total, offset }
      }
      if (stream.sent < total) {
        this.#turn = (this.#turn + 1) % this.#active.length
        return part
      }
      this.#bytes -= total
    }
    this.#finishMessage(stream)
    return part
  }

  /**
   * Removes the first message of a stream once it is sent. A small message behind it follows in the next round; a large
   * message must wait for a new slot.
   */
  #finishMessage(stream: Stream): void {
    stream.sent = 0
    stream.queue.shift()
    const next = stream.queue.peek()
    if (next !== undefined && !isLarge(next)) {
      this.#turn = (this.#turn + 1) % this.#active.length
      return
    }
    this.#active.splice(this.#turn, 1)
    if (this.#turn === this.#active.length) this.#turn = 0
    stream.slot = -1
    if (next !== undefined) this.#waiting.push(stream)
    else if (stream.announced === 0) this.#streams.delete(stream.id)
  }

  /** Assigns free slots to waiting streams in order, as far as the total size allows. */
  #admit(): void {
    for (
      let stream = this.#waiting.peek();
      stream !== undefined && this.#active.length < SLOTS;
      stream = this.#waiting.peek()
    ) {
      const { length } = stream.queue.peek()!.bytes
      if (this.#bytes + length > this.#messageBytesMax) return
      this.#waiting.shift()
      this.#bytes += length
      stream.slot = 0
      while (this.#active.some(({ slot }) => slot === stream.slot)) stream.slot++
      this.#active.push(stream)
    }
  }

  /** Removes and returns all messages, in order within each stream. Partly sent messages are returned whole. */
  *drain(): Generator<QueuedMessage> {
    for (const { queue } of this.#streams.values()) {
      for (let message = queue.shift(); message !== undefined; message = queue.shift()) yield message
    }
  }
}
