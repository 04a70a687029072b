/**
 * The send queue of a connection. It has one queue per channel, and fills size-limited frames from them in channel
 * order. The renewals of leases have a queue of their own, ahead of the rest of the client channel.
 *
 * Large messages are sent in fragments (fragmenter.ts), after the small messages of all channels. Fragments, bulk
 * messages and medium messages also wait for the send window (send-window.ts).
 *
 * Pure.
 */
import { CHANNELS, type Channel, RENEWAL_STREAM } from '../../environment/environment.ts'
import { Fifo } from '../../base/fifo.ts'
import { DeferredMessages } from './deferred-messages.ts'
import type { FramePart, QueuedMessage } from './frame-codec.ts'
import { Fragmenter } from './fragmenter.ts'
import { FRAGMENT_HEADER_BYTES, UNFRAGMENTED_BYTES_MAX } from './fragments.ts'
import { LARGE_FRAME_BYTES } from './send-window.ts'

/** A frame is not filled beyond this size, so that urgent messages do not wait behind a large frame. */
export const FRAME_BYTES_TARGET = 256 * 1024

/**
 * A channel's messages stay queued while the socket has more than this many bytes to write, because data in the socket
 * cannot be overtaken. Bulk data has the lowest limit, and membership has none.
 */
const SOCKET_BYTES_MARKS: Readonly<Record<Channel, number>> = Object.freeze({
  [CHANNELS.membership]: Infinity,
  [CHANNELS.client]: 1024 * 1024,
  [CHANNELS.store]: 1024 * 1024,
  [CHANNELS.bulk]: 256 * 1024
})

/** The same limit for fragments, so that the small messages of the next turn do not wait behind many fragments. */
const FRAGMENTS_MARK = 256 * 1024

const CHANNEL_ORDER: readonly Channel[] = Object.values(CHANNELS).sort((a, b) => a - b)

/** The orders in which channels get fragments, frame by frame. Each comes first at times, so that none starves. */
const FRAGMENT_ORDERS = [CHANNELS.client, CHANNELS.client, CHANNELS.store, CHANNELS.bulk].map(first => [
  ...new Set([CHANNELS.membership, first, ...CHANNEL_ORDER])
])

/** True for a message that is sent whole, but paced. Stream 0 is exempt, because it carries most small messages. */
const isMedium = ({ channel, stream, bytes: { length } }: QueuedMessage): boolean =>
  length > LARGE_FRAME_BYTES &&
  length <= UNFRAGMENTED_BYTES_MAX &&
  stream !== 0 &&
  stream !== RENEWAL_STREAM &&
  (channel === CHANNELS.client || channel === CHANNELS.store)

export interface FrameContents {
  readonly parts: readonly FramePart[]
  /** The size of the frame, including the channel bytes and fragment headers. */
  readonly bytes: number
  /** The bytes of the fragments, and of the small messages that waited behind large messages. */
  readonly fragmentBytes: number
  /** The bytes that count against the send window: `fragmentBytes`, and bulk and medium messages. */
  readonly pacedBytes: number
  /** The number of messages that this frame completes. */
  readonly completed: number
}

/** A frame that is being filled. */
interface FrameDraft {
  readonly parts: FramePart[]
  bytes: number
  fragmentBytes: number
  pacedBytes: number
  completed: number
  /** True once the frame contains the last fragment of a message. Nothing may follow that fragment. */
  isClosed: boolean
}

export class SendQueue {
  readonly #queues: readonly Fifo<QueuedMessage>[] = CHANNEL_ORDER.map(() => new Fifo())
  readonly #renewals = new Fifo<QueuedMessage>()
  readonly #deferred = CHANNEL_ORDER.map(() => new DeferredMessages())
  /** All queues with their channels, in the order in which they are served. */
  readonly #order = CHANNEL_ORDER.flatMap(channel => [
    ...(channel === CHANNELS.client ? [{ channel, queue: this.#renewals }] : []),
    ...(channel === CHANNELS.client || channel === CHANNELS.store
      ? [{ channel, queue: this.#deferred[channel]! }]
      : []),
    { channel, queue: this.#queues[channel]! }
  ])
  readonly #fragmenters: Fragmenter[]
  readonly #bytesMax: number
  readonly #messageBytesMax: number
  /** Invariant: the unsent bytes of all queued messages, plus one channel byte each; at most bytesMax. */
  #bytes = 0
  #turn = 0

  /** @param messageBytesMax maximum total size of a channel's large messages in flight, and so of a single message */
  constructor(bytesMax: number, messageBytesMax: number) {
    this.#bytesMax = bytesMax
    this.#messageBytesMax = messageBytesMax
    this.#fragmenters = CHANNEL_ORDER.map(() => new Fragmenter(messageBytesMax))
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Like `bytes`, but a large message counts in full until its last fragment is sent. */
  get heldBytes(): number {
    return this.#fragmenters.reduce(
      (sum, fragmenter) => (fragmenter.hasMessages ? sum + fragmenter.sentBytes : sum),
      this.#bytes
    )
  }

  /** @returns false if the message was dropped, because the queue is full or the message is too large */
  push(channel: Channel, bytes: Uint8Array, stream: number): boolean {
    if (this.#bytes + bytes.length + 1 > this.#bytesMax || bytes.length > this.#messageBytesMax) return false
    const queue = stream === RENEWAL_STREAM && channel === CHANNELS.client ? this.#renewals : this.#queues[channel]!
    const message = { channel, bytes, stream }
    queue.push(message)
    if (isMedium(message)) this.#deferred[channel]!.announce(stream)
    this.#bytes += bytes.length + 1
    if (bytes.length > UNFRAGMENTED_BYTES_MAX) this.#fragmenters[channel]!.announce(stream)
    return true
  }

  /** True while a large or medium message of a stream is in flight, which other streams may overtake. */
  isBusy(channel: Channel, stream: number): boolean {
    return this.#fragmenters[channel]!.has(stream) || this.#deferred[channel]!.isBusy(stream)
  }

  /**
   * Removes and returns the contents of the next frame; undefined if nothing may be sent now.
   * @param socketBytes the number of bytes that the socket still has to write
   * @param fragmentBytesMax no more fragments are added once the frame has this many bytes of them
   * @param roomBytes the room in the send window. The whole messages of each channel, and the fragments, may each use
   * it, so that none of them starves. Membership messages ignore it.
   */
  take(socketBytes: number, fragmentBytesMax = Infinity, roomBytes = Infinity): FrameContents | undefined {
    if (this.#bytes === 0) return undefined
    const draft: FrameDraft = { parts: [], bytes: 0, fragmentBytes: 0, pacedBytes: 0, completed: 0, isClosed: false }
    const isFull = this.#takeSmall(draft, socketBytes, roomBytes)
    this.#bytes -= draft.bytes
    if (fragmentBytesMax > 0 && this.#bytes > 0) {
      for (const channel of FRAGMENT_ORDERS[this.#turn]!) {
        if (!this.#fragmenters[channel]!.hasMessages || draft.isClosed) continue
        const bytesMax = channel === CHANNELS.membership ? fragmentBytesMax : Math.min(fragmentBytesMax, roomBytes)
        this.#takeFragments(draft, channel, socketBytes, bytesMax, isFull)
      }
    }
    if (draft.fragmentBytes > 0) this.#turn = (this.#turn + 1) % FRAGMENT_ORDERS.length
    return draft.bytes === 0 ? undefined : draft
  }

  /**
   * Adds small messages.
   * @returns true if more are waiting than fit into the frame
   */
  #takeSmall(draft: FrameDraft, socketBytes: number, roomBytes: number): boolean {
    for (const { channel, queue } of this.#order) {
      // No message is left in the later queues.
      if (draft.bytes === this.#bytes) break
      const fragmenter = this.#fragmenters[channel]!
      const deferred = this.#deferred[channel]!
      const pacedBytesMax = draft.pacedBytes + roomBytes
      for (let message = queue.peek(); message !== undefined; message = queue.peek()) {
        if (socketBytes + draft.bytes > SOCKET_BYTES_MARKS[channel]) break
        const medium = isMedium(message)
        const hasRoom = draft.pacedBytes < pacedBytesMax
        const mustWait = deferred.has(message.stream) || (medium && (!hasRoom || deferred.peek() !== undefined))
        if (mustWait && queue !== deferred) {
          deferred.push(queue.shift()!)
          continue
        }
        if (!(fragmenter.hasMessages && fragmenter.offer(message))) {
          const isPaced = medium || channel === CHANNELS.bulk
          if (isPaced && !hasRoom) break
          const size = message.bytes.length + 1
          if (draft.bytes > 0 && draft.bytes + size > FRAME_BYTES_TARGET) return true
          draft.parts.push(message)
          draft.bytes += size
          if (isPaced) draft.pacedBytes += size
          draft.completed++
        }
        queue.shift()
        if (medium) deferred.taken(message.stream)
      }
    }
    return false
  }

  /**
   * Adds fragments. Even a full frame gets one fragment, so that a steady flow of small messages cannot starve large
   * messages. The last fragment of a message ends the frame, so that the peer decodes only one large message at a time.
   */
  #takeFragments(
    draft: FrameDraft,
    channel: Channel,
    socketBytes: number,
    fragmentBytesMax: number,
    isFull: boolean
  ): void {
    const ownMark = SOCKET_BYTES_MARKS[channel]
    const mark = ownMark === Infinity ? ownMark : Math.min(ownMark, FRAGMENTS_MARK)
    while (!draft.isClosed && draft.fragmentBytes < fragmentBytesMax) {
      const isGuaranteed = isFull && draft.fragmentBytes === 0
      if (socketBytes + draft.bytes > (isGuaranteed ? ownMark : mark)) return
      if (draft.bytes >= FRAME_BYTES_TARGET && !isGuaranteed) return
      const part = this.#fragmenters[channel]!.next()
      if (part === undefined) return
      const {
        bytes: { length },
        fragment
      } = part
      draft.parts.push(part)
      const size = length + (fragment === undefined ? 1 : FRAGMENT_HEADER_BYTES)
      draft.bytes += size
      draft.fragmentBytes += size
      draft.pacedBytes += size
      this.#bytes -= length
      if (fragment !== undefined && fragment.offset + length < fragment.total) continue
      draft.isClosed = fragment !== undefined
      this.#bytes--
      draft.completed++
    }
  }

  /** Moves all messages to another connection to the same peer. Partly sent messages are resent in full. */
  drainInto(other: SendQueue): void {
    this.#drain(({ channel, bytes, stream }) => {
      other.push(channel, bytes, stream)
    })
  }

  /** Drops all messages. */
  clear(): void {
    this.#drain(() => {})
  }

  #drain(take: (message: QueuedMessage) => void): void {
    for (const { channel, queue } of this.#order) {
      // The fragmenter has the older messages of each stream, so they go first.
      for (const message of this.#fragmenters[channel]!.drain()) take(message)
      this.#fragmenters[channel] = new Fragmenter(this.#messageBytesMax)
      for (let message = queue.shift(); message !== undefined; message = queue.shift()) take(message)
    }
    for (const deferred of this.#deferred) deferred.forgetAnnounced()
    this.#bytes = 0
  }
}
