/**
 * Keeps sent frames until the peer acknowledges them, so that a connection can move to another WebSocket and still
 * deliver each frame exactly once.
 *
 * Both sides count the frames that they send and receive, across all WebSockets of a connection. An ack is a count of
 * received frames. It is prepended to an outgoing frame, or returned by a pong. When the connection moves, each side
 * reports its count, and the peer resends the rest. Counts have 32 bits and wrap around.
 *
 * Pure.
 */
import { Fifo } from '../../base/fifo.ts'

/** The first byte of a frame that starts with an ack. The number of received frames follows. */
const ACK = 0x20
export const ACK_BYTES = 5
const COUNT_BYTES = 4

/** Counts wrap around, so a count that seems to be ahead of another by more than this is really behind it. */
const DISTANCE_MAX = 0x7fffffff

export class ResendBuffer {
  /** The unacknowledged frames, oldest first. */
  readonly #unacked = new Fifo<Uint8Array>()
  /** Invariant: equals the number of frames in `#unacked`. */
  #unackedCount = 0
  #unackedBytes = 0
  #sent: number
  #received: number
  /** The value of `#received` that was last acknowledged to the peer. */
  #lastAckSent: number
  /** The number of resent frames that already arrived on the old WebSocket, and must be skipped. */
  #duplicates = 0

  /** @param first the initial count of both sides */
  constructor(first = 0) {
    this.#sent = first
    this.#received = first
    this.#lastAckSent = first
  }

  /** The number of frames that the peer has not acknowledged. */
  get unackedCount(): number {
    return this.#unackedCount
  }

  get unackedBytes(): number {
    return this.#unackedBytes
  }

  /** The number of sent frames. */
  get sent(): number {
    return this.#sent
  }

  /** The number of received frames. */
  get received(): number {
    return this.#received
  }

  /** True if frames have arrived since the last ack. */
  get owesAck(): boolean {
    return this.#lastAckSent !== this.#received
  }

  /** Writes an ack of all received frames into the first ACK_BYTES of a frame. */
  writeAck(frame: Buffer): void {
    frame[0] = ACK
    frame.writeUInt32BE(this.#received, 1)
    this.#lastAckSent = this.#received
  }

  /** Keeps a frame that is about to be sent. */
  add(frame: Uint8Array): void {
    this.#unacked.push(frame)
    this.#unackedCount++
    this.#unackedBytes += frame.length
    this.#sent = (this.#sent + 1) >>> 0
  }

  /** The payload for a ping: the number of sent frames. The pong echoes it, which acknowledges these frames. */
  pingPayload(): Buffer {
    const payload = Buffer.allocUnsafe(COUNT_BYTES)
    payload.writeUInt32BE(this.#sent)
    return payload
  }

  /** The number of frames that a pong acknowledges; undefined if it cannot be the response to a ping. */
  countIn(payload: Buffer): number | undefined {
    if (payload.length !== COUNT_BYTES) return undefined
    const count = payload.readUInt32BE()
    return (this.#sent - count) >>> 0 <= DISTANCE_MAX ? count : undefined
  }

  /**
   * Handles the payload of a pong.
   * @returns true if it acknowledges more frames
   */
  onPong(payload: Buffer): boolean {
    const count = this.countIn(payload)
    return count !== undefined && this.#acknowledge(count) === true
  }

  /**
   * Counts a received frame, and handles the ack at its start, if there is one.
   * @returns the offset of the rest of the frame; undefined if the frame is a duplicate
   * @throws {TypeError} if it acknowledges frames that were never sent
   */
  receive(frame: Buffer): { readonly start: number; readonly hasNewAck: boolean } | undefined {
    if (this.#duplicates > 0) {
      this.#duplicates--
      return undefined
    }
    this.#received = (this.#received + 1) >>> 0
    if (frame[0] !== ACK) return { start: 0, hasNewAck: false }
    const hasNewAck = frame.length < ACK_BYTES ? undefined : this.#acknowledge(frame.readUInt32BE(1))
    if (hasNewAck === undefined) throw new TypeError('acknowledges frames that were never sent')
    return { start: ACK_BYTES, hasNewAck }
  }

  /** @returns true if more frames are now acknowledged; undefined if the count is impossible */
  #acknowledge(count: number): boolean | undefined {
    const left = (this.#sent - count) >>> 0
    // A delayed ack may have a lower count than an ack that overtook it.
    if (left > this.#unackedCount) return (count - this.#sent) >>> 0 <= DISTANCE_MAX ? undefined : false
    const acked = this.#unackedCount - left
    for (let index = 0; index < acked; index++) this.#unackedBytes -= this.#unacked.shift()!.length
    this.#unackedCount = left
    return acked > 0
  }

  /** Drops all frames, once the connection has closed. */
  clear(): void {
    this.#acknowledge(this.#sent)
  }

  /** The number of acknowledged frames. Later frames are resent when the connection moves to another WebSocket. */
  get acked(): number {
    return (this.#sent - this.#unackedCount) >>> 0
  }

  /**
   * Switches to another WebSocket.
   * @param received the number of frames that the peer has received
   * @param resentFrom the frame count after which the peer starts resending
   * @returns the frames to resend, without the acks that were prepended to them
   * @throws {TypeError} if the counts do not fit this connection
   */
  move(received: number, resentFrom: number): Uint8Array[] {
    const duplicates = (this.#received - resentFrom) >>> 0
    if (duplicates > DISTANCE_MAX || this.#acknowledge(received) === undefined)
      throw new TypeError('reports impossible frame counts for a socket switch')
    this.#duplicates = duplicates
    this.#lastAckSent = resentFrom
    return Array.from({ length: this.#unackedCount }, () => {
      const frame = this.#unacked.shift()!
      this.#unacked.push(frame)
      return frame[0] === ACK ? frame.subarray(ACK_BYTES) : frame
    })
  }
}
