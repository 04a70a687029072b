/**
 * The format and reassembly of fragments. Large messages are sent in fragments, so that more urgent messages can be
 * sent in between.
 *
 * A fragment consists of a marked channel byte, the slot in which the message is reassembled, the size of the whole
 * message, the offset of the fragment, and its bytes. Each channel can have a few large messages in flight, each in its
 * own slot. Incomplete messages are lost when the connection closes.
 *
 * Owns the received fragments of incomplete messages. Invariant: each channel has at most SLOTS incomplete messages,
 * with a total size of at most `messageBytesMax`.
 */

/** The bit of the channel byte that marks a part of a frame as a fragment. */
export const FRAGMENT = 0x40
/** Maximum size of a message that is sent whole. */
export const UNFRAGMENTED_BYTES_MAX = 128 * 1024
/** The number of message bytes in each fragment except the last. */
export const FRAGMENT_BYTES = 64 * 1024
/** The size of a fragment's header: the channel byte, the slot, the size of the message and the offset. */
export const FRAGMENT_HEADER_BYTES = 10
/** Maximum number of large messages in flight per channel. */
export const SLOTS = 4

/** The header of a fragment. */
export interface FragmentHeader {
  readonly slot: number
  readonly total: number
  readonly offset: number
}

/** Writes the header of a fragment, and returns the offset after it. */
export function writeFragmentHeader(
  frame: Buffer,
  position: number,
  channel: number,
  { slot, total, offset }: FragmentHeader
): number {
  frame[position] = channel | FRAGMENT
  frame[position + 1] = slot
  frame.writeUInt32BE(total, position + 2)
  return frame.writeUInt32BE(offset, position + 6)
}

interface IncompleteMessage {
  readonly total: number
  /**
   * Grows with the received data, so that a message that a client has only announced takes no memory. Invariant:
   * received <= bytes.length <= total.
   */
  bytes: Buffer
  received: number
}

/** Reassembles the messages of one channel. */
export class Reassembler {
  readonly #messageBytesMax: number
  readonly #slots: (IncompleteMessage | undefined)[] = []
  /** Invariant: the total size of all incomplete messages, at most messageBytesMax. */
  #bytes = 0

  constructor(messageBytesMax: number) {
    this.#messageBytesMax = messageBytesMax
  }

  /** The total size of all incomplete messages, including the bytes that are still missing. */
  get bytes(): number {
    return this.#bytes
  }

  /** The memory that incomplete messages currently use: for a client, at most twice the received bytes. */
  get allocatedBytes(): number {
    return this.#slots.reduce((sum, incomplete) => sum + (incomplete?.bytes.length ?? 0), 0)
  }

  /**
   * Reads the fragment that starts at `start`, and copies its bytes.
   * @param isMember true if the sender is a member. Its message gets all of its memory at once, and is never moved
   * @returns the offset after it, and the message if this was its last fragment
   * @throws {TypeError} if the fragment is invalid, or is not the next fragment of the message in its slot
   */
  read(
    frame: Uint8Array,
    start: number,
    isMember = false
  ): { readonly end: number; readonly message: Buffer | undefined } {
    const dataStart = start + FRAGMENT_HEADER_BYTES
    if (dataStart > frame.length) throw new TypeError('a fragment header is truncated')
    const slot = frame[start + 1]!
    const total = readUInt32(frame, start + 2)
    const offset = readUInt32(frame, start + 6)
    if (slot >= SLOTS) throw new TypeError(`a fragment names slot ${slot}, but there are only ${SLOTS}`)
    const end = dataStart + Math.min(FRAGMENT_BYTES, total - offset)
    if (end > frame.length) throw new TypeError('a fragment is truncated')
    const incomplete = offset === 0 ? this.#startMessage(slot, total) : this.#slots[slot]
    if (incomplete === undefined) throw new TypeError('a fragment belongs to a message that has not started')
    if (incomplete.total !== total || incomplete.received !== offset)
      throw new TypeError('a fragment does not continue the message in its slot')
    incomplete.received += end - dataStart
    if (incomplete.received > incomplete.bytes.length)
      grow(incomplete, isMember ? total : Math.min(total, 2 * incomplete.received))
    incomplete.bytes.set(frame.subarray(dataStart, end), offset)
    if (incomplete.received < total) return { end, message: undefined }
    this.#slots[slot] = undefined
    this.#bytes -= total
    return { end, message: incomplete.bytes }
  }

  #startMessage(slot: number, total: number): IncompleteMessage {
    if (this.#slots[slot] !== undefined) throw new TypeError('a message starts in an occupied slot')
    if (total <= UNFRAGMENTED_BYTES_MAX || this.#bytes + total > this.#messageBytesMax) {
      throw new TypeError(
        `a fragmented message of ${total} bytes is too small, or too large with ${this.#bytes} bytes already in flight`
      )
    }
    this.#bytes += total
    return (this.#slots[slot] = { total, bytes: Buffer.alloc(0), received: 0 })
  }
}

function grow(incomplete: IncompleteMessage, size: number): void {
  const { bytes } = incomplete
  incomplete.bytes = Buffer.allocUnsafeSlow(size)
  incomplete.bytes.set(bytes)
}

const readUInt32 = (bytes: Uint8Array, position: number): number =>
  bytes[position]! * 0x1000000 + ((bytes[position + 1]! << 16) | (bytes[position + 2]! << 8) | bytes[position + 3]!)
