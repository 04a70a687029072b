/**
 * Allocates memory for log entries. Small entries share blocks, because a separate buffer costs more time and memory
 * than a small write itself.
 *
 * Blocks are never reused. The garbage collector frees a block with its last entry. That works because the entries of a
 * block arrived at about the same time, and the oldest entries are evicted first (log-memory.ts). Entries that a busy
 * log compacts earlier stop counting towards the budget, although their block remains. Node's own pool would mix
 * entries with short-lived network frames, so each entry could keep a whole block alive. For the same reason, received
 * bytes stay where they are only if they fill their buffer.
 *
 * Pure.
 */

const BLOCK_BYTES = 32 * 1024
/** Larger allocations get a block of their own. */
export const POOLED_BYTES_MAX = BLOCK_BYTES / 8
/** Received bytes are copied if their buffer is larger by more than this fraction, which no budget would count. */
const SLACK_MAX = 1 / 32

/**
 * A buffer shared by several entries. Entries store offsets into it, because a view takes more memory than a small
 * write.
 */
export class Block {
  readonly bytes: Buffer
  /** Cached, because reading `bytes.buffer` and `bytes.byteOffset` is slow. */
  readonly #buffer: ArrayBufferLike
  readonly #offset: number

  /** Wraps the bytes without copying them. */
  constructor({ buffer, byteOffset, length }: Uint8Array) {
    this.bytes = Buffer.from(buffer, byteOffset, length)
    this.#buffer = buffer
    this.#offset = byteOffset
  }

  /** Returns a plain `Uint8Array` rather than a `Buffer`, because the view is passed to user code. */
  view(start: number, end: number): Uint8Array {
    return new Uint8Array(this.#buffer, this.#offset + start, end - start)
  }
}

export interface Place {
  readonly block: Block
  readonly start: number
}

const blockOf = (bytes: number): Block => new Block(Buffer.alloc(bytes))

export class BytePool {
  #block: Block | undefined
  #used = 0

  /** Allocates `bytes` bytes. */
  take(bytes: number): Place {
    if (bytes > POOLED_BYTES_MAX) return { block: blockOf(bytes), start: 0 }
    if (this.#block === undefined || this.#used + bytes > BLOCK_BYTES) {
      this.#block = blockOf(BLOCK_BYTES)
      this.#used = 0
    }
    const start = this.#used
    this.#used += bytes
    return { block: this.#block, start }
  }

  /** Takes ownership of received bytes, and returns a place for them that keeps no other part of their frame alive. */
  keep(bytes: Uint8Array): Place {
    const { length } = bytes
    if (length > POOLED_BYTES_MAX && bytes.buffer.byteLength - length <= SLACK_MAX * length)
      return { block: new Block(bytes), start: 0 }
    const place = this.take(length)
    place.block.bytes.set(bytes, place.start)
    return place
  }
}
