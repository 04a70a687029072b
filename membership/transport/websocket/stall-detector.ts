/**
 * Detects that a connection has stalled: frames were sent, and the peer has acknowledged none of them for some time.
 *
 * TCP doubles the delay between its retransmissions. After a network outage of 13 s it may wait as long again before
 * the next retransmission, although the network works. So the transport tries a second socket beside a stalled socket
 * (socket-switch.ts).
 *
 * Pure: time is an argument, in the ticks of a `StallClock`.
 */

/** Number of ticks without a response after which a connection has stalled. */
export const STALL_TICKS = 8
/** Number of ticks without an ack after which the peer is pinged. */
export const PING_TICKS = 5
/**
 * Number of ticks without received data after which a client pings. Peers cannot dial a client, so it would not
 * otherwise notice that frames for it are being lost.
 */
const IDLE_TICKS = 20
/**
 * The stall timeout doubles each time a connection moves to another WebSocket, up to this factor, because the link may
 * be slow rather than broken.
 */
const TIMEOUT_FACTOR_MAX = 4
/** Number of ticks after a move until the normal timeout applies again. */
const FACTOR_RESET_TICKS = 240

/** `idle`: nothing is outstanding. `waiting`: an ack is outstanding. `ping`: the peer must be pinged now. */
export type StallState = 'idle' | 'ping' | 'waiting' | 'stalled'

export class StallDetector {
  /** The start of the current wait: the last response, or the first frame sent after it. */
  #sinceTicks: number
  #receivedTicks: number
  #isPingPending = false
  #timeoutFactor = 1
  #movedTicks = 0

  constructor(now: number) {
    this.#sinceTicks = this.#receivedTicks = now
  }

  get isPingPending(): boolean {
    return this.#isPingPending
  }

  /** Records that data arrived. */
  received(now: number): void {
    this.#receivedTicks = now
  }

  /**
   * Restarts the wait, because a frame is sent while no ack is awaited, the operating system has written buffered data,
   * or data is arriving that the ack may be queued behind.
   */
  progress(now: number): void {
    this.#sinceTicks = now
  }

  /** Records an ack or a pong. */
  acked(now: number): void {
    this.#sinceTicks = now
    this.#isPingPending = false
  }

  /** Records that the connection has moved to another WebSocket. */
  moved(now: number): void {
    this.acked(now)
    this.#timeoutFactor = Math.min(TIMEOUT_FACTOR_MAX, this.#timeoutFactor * 2)
    this.#movedTicks = now
  }

  /**
   * Returns the state of the connection. `ping` means that the caller must ping the peer now. Must be called again
   * within `ticksUntilCheck`.
   * @param awaitsAck whether a frame that needs an ack has none yet (awaited-acks.ts)
   * @param pingsWhenIdle whether to ping after a long silence even if nothing was sent
   */
  check(now: number, awaitsAck: boolean, pingsWhenIdle: boolean): StallState {
    if (now - this.#movedTicks > FACTOR_RESET_TICKS) this.#timeoutFactor = 1
    if (!awaitsAck && !this.#isPingPending) {
      if (!pingsWhenIdle || now - this.#receivedTicks < IDLE_TICKS) return 'idle'
      this.#sinceTicks = now
      this.#isPingPending = true
      return 'ping'
    }
    const ticks = now - this.#sinceTicks
    if (ticks >= STALL_TICKS * this.#timeoutFactor) return 'stalled'
    if (ticks < PING_TICKS || this.#isPingPending) return 'waiting'
    this.#isPingPending = true
    return 'ping'
  }

  /** The number of ticks for which the result of `check` cannot change, even if a first frame is sent now. */
  ticksUntilCheck(now: number, awaitsAck: boolean, pingsWhenIdle: boolean): number {
    // The process must read its sockets several times before it concludes that a ping got no response.
    if (this.#isPingPending) return 1
    if (awaitsAck) return this.#sinceTicks + PING_TICKS - now
    return pingsWhenIdle ? Math.min(PING_TICKS, this.#receivedTicks + IDLE_TICKS - now) : PING_TICKS
  }
}
