/**
 * Estimates the memory of the incomplete frame that `ws` buffers for a WebSocket: the received bytes, minus the bytes of
 * the frames that `ws` has delivered. It counts frames as masked, so it fits only a WebSocket that this side accepted.
 *
 * Pure.
 */

/** The approximate memory overhead of a buffered chunk. */
const CHUNK_BYTES = 256

/** The length of a masked frame with its header (RFC 6455, §5.2). */
const frameBytes = (payloadBytes: number): number =>
  payloadBytes + 6 + (payloadBytes < 126 ? 0 : payloadBytes < 65_536 ? 2 : 8)

export class FrameMeter {
  #bytes = 0
  #chunks = 0
  /** Bytes of the frames that the current chunk has completed, and whether one of them ended a message. */
  #delivered = 0
  #hasMessage = false

  /** Counts a message, a ping or a pong that the current chunk has completed. */
  addFrame(payloadBytes: number, isMessage: boolean): void {
    this.#delivered += frameBytes(payloadBytes)
    this.#hasMessage ||= isMessage
  }

  /** Counts a chunk after `ws` has processed it. Returns true if it has completed a frame. */
  endChunk(length: number): boolean {
    const hasFrame = this.#delivered > 0
    const left = Math.max(0, this.#bytes + length - this.#delivered)
    // The headers of continuation fragments are not counted as delivered, so the count drifts. After a complete
    // message, at most the rest of this chunk can remain.
    this.#bytes = this.#hasMessage ? Math.min(left, length) : left
    this.#chunks = this.#bytes === 0 ? 0 : this.#hasMessage ? 1 : this.#chunks + 1
    this.#delivered = 0
    this.#hasMessage = false
    return hasFrame
  }

  get heldBytes(): number {
    return this.#bytes + this.#chunks * CHUNK_BYTES
  }
}
