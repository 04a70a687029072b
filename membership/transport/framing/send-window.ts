/**
 * Limits the large and bulk messages that a connection has in flight. Data in a socket or a router cannot be
 * overtaken, and TCP accepts seconds of it on a thin link. Data that stays in the send queue can.
 *
 * A ping follows each large frame. Its round trip and the bytes that were in flight give the delivery rate. The window
 * is what that rate delivers in the round trip of an empty link plus `QUEUE_MS`. Connections that share a link see the
 * same queue, so together they aim at the same delay.
 *
 * A busy event loop on either side also lengthens round trips, but a smaller window would not shorten them. It shows in
 * pongs that arrive in a batch, whereas a thin link spaces them out. A batch keeps the window open.
 *
 * Pongs also wait behind a peer's unpaced data. While that arrives instead of pongs, as much may be sent in return.
 *
 * Invariant: a full window awaits a pong, so it opens again unless the connection has stalled.
 *
 * Pure: time is an argument.
 */
import { Fifo } from '../../base/fifo.ts'
import { FRAGMENT_BYTES } from './fragments.ts'

/** A frame of this size counts as progress. Smaller frames share a ping. */
export const LARGE_FRAME_BYTES = 16 * 1024
/** The shortest interval at which a receiver reports that data is arriving. */
export const RECEIPT_INTERVAL_MS = 100

/** The queueing delay to aim at. */
const QUEUE_MS = 50
/** The delay that is tolerated while pongs arrive in batches. */
const BUSY_QUEUE_MS = 1000
/** Pongs within this time are one batch. */
const BATCH_MS = 10
/** The window is at most this multiple of the bytes that were seen in flight, or in a batch. */
const GROWTH_MAX = 4
/** The fraction of time for which a link may idle between fragments, before another fragment is queued to fill it. */
const IDLE_SHARE = 1 / 8
/** A frame is acknowledged as a whole. With few frames in flight, the link would idle between them. */
const FRAMES_PER_WINDOW = 8
/** On a link that delivers this many bytes within QUEUE_MS, they share a ping, to save CPU. */
const FAST_PING_BYTES = 1024 * 1024
/** After a pause of this length the link may have changed, so the window is at most RESTART_BYTES. */
const PAUSE_MS = 1000
const RESTART_BYTES = 4 * FRAGMENT_BYTES
/** After this time, the shortest round trip is measured again, in case the route has changed. */
const BASE_AGE_MS = 5000
/** A new measurement includes the queues of other connections, so it raises the round trip no further than this. */
const RAISED_BASE_MS_MAX = 300
/** A peer that paces its data sends a pong after at most this much of it. */
const PACED_BYTES = 2 * FRAGMENT_BYTES
const CREDIT_BYTES_MAX = 16 * FRAGMENT_BYTES

interface Ping {
  /** The number of frames before it. It has 32 bits and wraps around. */
  readonly count: number
  readonly sentAt: number
  /** The bytes since the previous ping. */
  readonly bytes: number
  readonly inFlightBytes: number
}

export class SendWindow {
  readonly #pings = new Fifo<Ping>()
  /** Invariant: at least FRAGMENT_BYTES. */
  #limitBytes = FRAGMENT_BYTES
  /** Invariant: the bytes of all pings, plus `#unpingedBytes`. */
  #inFlightBytes = 0
  /** Invariant: less than FAST_PING_BYTES. They take no room, because no pong would free it. */
  #unpingedBytes = 0
  /** The shortest round trip, and when it was measured. */
  #baseMs = Infinity
  #baseAt = -Infinity
  /** The latest delivery rate. */
  #bytesPerMs = 0
  /** When the latest batch started, and the bytes that it has acknowledged after its first pong. */
  #batchAt = -Infinity
  #batchBytes = 0
  /** The bytes that have arrived while the next pong was awaited. */
  #receivedBytes = 0

  /** The room for the next frame. Its last fragment or message may exceed it. */
  get roomBytes(): number {
    const creditBytes = Math.max(0, Math.min(CREDIT_BYTES_MAX, this.#receivedBytes - PACED_BYTES))
    const freeBytes = this.#limitBytes + creditBytes - this.#inFlightBytes + this.#unpingedBytes
    return Math.min(freeBytes, this.#limitBytes / FRAMES_PER_WINDOW)
  }

  /** Records a frame from the peer. Returns true if that may have made room. */
  received(bytes: number): boolean {
    if (this.#pings.size > 0) this.#receivedBytes += bytes
    return this.#receivedBytes > PACED_BYTES
  }

  get #bytesPerPing(): number {
    const isFast = this.#limitBytes >= FAST_PING_BYTES && this.#bytesPerMs * QUEUE_MS >= FAST_PING_BYTES
    return isFast ? FAST_PING_BYTES : LARGE_FRAME_BYTES
  }

  /**
   * Must be called before a frame is sent.
   * @param count the number of earlier frames
   * @returns true if a ping must precede the frame, to measure the round trip without it
   */
  start(now: number, bytes: number, count: number): boolean {
    if (this.#pings.peek() !== undefined) return false
    if (now - this.#batchAt > PAUSE_MS && this.#limitBytes > RESTART_BYTES) {
      this.#limitBytes = RESTART_BYTES
      this.#inFlightBytes = this.#unpingedBytes = 0
    }
    if (this.#bytesPerPing === FAST_PING_BYTES || this.#unpingedBytes + bytes < LARGE_FRAME_BYTES) return false
    this.#pings.push({ count, sentAt: now, bytes: 0, inFlightBytes: 0 })
    return true
  }

  /**
   * Records a sent frame.
   * @param count the number of frames, including this one
   * @returns true if a ping must follow it
   */
  sent(now: number, bytes: number, count: number): boolean {
    this.#inFlightBytes += bytes
    this.#unpingedBytes += bytes
    if (this.#unpingedBytes < this.#bytesPerPing) return false
    this.#pings.push({ count, sentAt: now, bytes: this.#unpingedBytes, inFlightBytes: this.#inFlightBytes })
    this.#unpingedBytes = 0
    return true
  }

  /**
   * Records the pong of the ping that followed `count` frames.
   * @returns true if it acknowledges any bytes
   */
  acked(now: number, count: number): boolean {
    const before = this.#inFlightBytes
    for (let ping = this.#pings.peek(); ping && ((count - ping.count) | 0) >= 0; ping = this.#pings.peek()) {
      this.#pings.shift()
      this.#receivedBytes = 0
      this.#inFlightBytes -= ping.bytes
      this.#measure(now, ping)
    }
    return this.#inFlightBytes < before
  }

  #measure(now: number, { sentAt, bytes, inFlightBytes }: Ping): void {
    const roundTripMs = Math.max(1, now - sentAt)
    if (roundTripMs <= this.#baseMs || (bytes === 0 && now - this.#baseAt > BASE_AGE_MS)) {
      this.#baseMs = Math.min(roundTripMs, Math.max(this.#baseMs, RAISED_BASE_MS_MAX))
      this.#baseAt = now
    }
    if (now - this.#batchAt <= BATCH_MS) this.#batchBytes += bytes
    else {
      this.#batchAt = now
      this.#batchBytes = 0
    }
    if (bytes > 0) this.#resize(roundTripMs, inFlightBytes, bytes)
  }

  #resize(roundTripMs: number, inFlightBytes: number, ackedBytes: number): void {
    const baseMs = this.#baseMs
    const bytesPerMs = (this.#bytesPerMs = inFlightBytes / roundTripMs)
    // A fragment counts as in flight until all of it has arrived.
    const spareBytes = Math.min(FRAGMENT_BYTES, (bytesPerMs * baseMs) / IDLE_SHARE)
    const linkBytes = bytesPerMs * (baseMs + QUEUE_MS) + spareBytes
    const busyBytes = Math.min(GROWTH_MAX * this.#batchBytes, bytesPerMs * (baseMs + BUSY_QUEUE_MS))
    // While there is hardly a queue, the window doubles per round trip, as TCP's does.
    const rampBytes = roundTripMs < baseMs + QUEUE_MS / 2 ? 2 * inFlightBytes : 0
    const bytes = Math.min(Math.max(linkBytes, busyBytes, rampBytes), GROWTH_MAX * inFlightBytes)
    // A low rate without a delay only shows that there was little to send. A delay may come from one lost packet, so
    // the window at most halves per round trip.
    const keptShare = roundTripMs > baseMs + QUEUE_MS ? 1 - ackedBytes / inFlightBytes / 2 : 1
    this.#limitBytes = Math.max(bytes, keptShare * this.#limitBytes, FRAGMENT_BYTES)
  }
}
