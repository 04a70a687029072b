/**
 * The medium messages of one channel, which wait for the send window, and the later messages of their streams. Small
 * messages of other streams overtake them while the window is full.
 *
 * Pure.
 */
import { Fifo } from '../../base/fifo.ts'
import type { QueuedMessage } from './frame-codec.ts'

function addCount(counts: Map<number, number>, stream: number, change: number): void {
  const count = (counts.get(stream) ?? 0) + change
  if (count === 0) counts.delete(stream)
  else counts.set(stream, count)
}

export class DeferredMessages {
  readonly #queue = new Fifo<QueuedMessage>()
  /** The number of messages by stream. Invariant: no count is 0. */
  readonly #counts = new Map<number, number>()
  /** The number of medium messages by stream, including those that are still in the channel's main queue. */
  readonly #announced = new Map<number, number>()

  announce(stream: number): void {
    addCount(this.#announced, stream, 1)
  }

  /** Records that an announced message has left the queues. */
  taken(stream: number): void {
    addCount(this.#announced, stream, -1)
  }

  forgetAnnounced(): void {
    this.#announced.clear()
  }

  /** True while other streams may overtake a message of this one. */
  isBusy(stream: number): boolean {
    return this.#announced.has(stream) || this.has(stream)
  }

  has(stream: number): boolean {
    return this.#counts.size > 0 && this.#counts.has(stream)
  }

  push(message: QueuedMessage): void {
    this.#queue.push(message)
    addCount(this.#counts, message.stream, 1)
  }

  peek(): QueuedMessage | undefined {
    return this.#queue.peek()
  }

  shift(): QueuedMessage | undefined {
    const message = this.#queue.shift()
    if (message !== undefined) addCount(this.#counts, message.stream, -1)
    return message
  }
}
