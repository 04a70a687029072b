/**
 * Decides which frames start the stall clock (stall-detector.ts), so that a request and its response cause no ping.
 *
 * A *request* is a frame whose sender awaits an ack. A *response* is a frame that carries the first ack of a request.
 * Its sender need not await an ack: if the response is held up, so is every later ack and pong, and the sender of the
 * request detects the stall, no later than the responder would have. The messages in the frames play no part.
 *
 * Frames are not marked, so the receiver infers what a frame is. It takes a frame for a request only if the frame
 * cannot be a response. It is always safe to await an ack.
 *
 * Pure.
 */

export class AwaitedAcks {
  /** The number of frames that were sent after the latest request, or Infinity if there was no request. */
  #sentSinceRequest = Infinity
  /** True if the peer certainly awaits an ack that has not been sent yet. */
  #isPeerWaiting = false

  /** Whether a request is among the latest `unackedCount` frames. */
  isWaiting(unackedCount: number): boolean {
    return unackedCount > this.#sentSinceRequest
  }

  /**
   * Records a sent frame. It acknowledges all received frames.
   * @param mayBeResponse false to await an ack in any case
   */
  sent(mayBeResponse: boolean): void {
    this.#sentSinceRequest = mayBeResponse && this.#isPeerWaiting ? this.#sentSinceRequest + 1 : 0
    this.#isPeerWaiting = false
  }

  /** Records a received frame. @param mayBeResponse true if it had a new ack while this side was waiting for one */
  received(mayBeResponse: boolean): void {
    if (!mayBeResponse) this.#isPeerWaiting = true
  }

  /**
   * Records that all received frames were acknowledged outside a frame: by a pong, or by the hello of a socket switch.
   */
  acknowledged(): void {
    this.#isPeerWaiting = false
  }

  /** Records a move to another WebSocket. Frames are resent without their acks, so all of them are requests. */
  moved(): void {
    this.#sentSinceRequest = 0
    this.#isPeerWaiting = false
  }
}
