/**
 * Delivers the received messages of one connection, and limits what they can cost. A frame can hold a million messages,
 * and Node.js reads up to 2 MiB from a socket before it turns to anything else.
 *
 * - Once the messages have taken `SLICE_MS`, the rest waits for the next turn of the event loop, and the connection stops
 *   reading until then. Timers and other connections are served in between.
 * - A peer that sends too many invalid messages is disconnected. Rejecting one costs far more than sending it.
 *
 * Owns the messages that are waiting.
 */
import { Fifo } from '../../base/fifo.ts'
import type { Channel, Clock } from '../../environment/environment.ts'
import { onNextTurn } from '../../environment/system.ts'

const SLICE_MS = 100
/** Within a frame, the clock is read once per this many messages. */
const MESSAGES_PER_CHECK = 16
/** A client of a later release must get an error for each call that this one lacks, and has 10,000 in flight by default. */
const INVALID_MESSAGES_MAX = 10_000
const INVALID_WINDOW_MS = 10_000

export interface DeliveryEvents {
  onMessage(channel: Channel, message: unknown): void
  /** Messages have started or ceased to wait. */
  onBacklog(): void
  onViolation(reason: string): void
}

export class Delivery {
  readonly #clock: Pick<Clock, 'now'>
  readonly #events: DeliveryEvents
  /** The decoded frames that are waiting: channel, message, channel, message and so on. */
  readonly #frames = new Fifo<readonly unknown[]>()
  /** The next value of the first frame. */
  #position = 0
  #hasBacklog = false
  #isStopped = false
  /** The time that has been spent since the last pause. */
  #busyMs = 0
  #invalid = { count: 0, until: -Infinity }

  constructor(clock: Pick<Clock, 'now'>, events: DeliveryEvents) {
    this.#clock = clock
    this.#events = events
  }

  get hasBacklog(): boolean {
    return this.#hasBacklog
  }

  /** @param startedAt when the decoding of the frame started */
  add(values: readonly unknown[], startedAt: number): void {
    this.#frames.push(values)
    if (!this.#hasBacklog) this.#deliver(startedAt)
  }

  #deliver(startedAt: number): void {
    const frames = this.#frames
    const sliceStart = startedAt - this.#busyMs
    for (let values = frames.peek(); values !== undefined; values = frames.peek()) {
      const end = Math.min(values.length, this.#position + 2 * MESSAGES_PER_CHECK)
      for (let index = this.#position; index < end && !this.#isStopped; index += 2)
        this.#events.onMessage(values[index] as Channel, values[index + 1])
      this.#position = end
      if (end === values.length || this.#isStopped) {
        frames.shift()
        this.#position = 0
      }
      this.#busyMs = this.#clock.now() - sliceStart
      if (this.#busyMs >= SLICE_MS && !this.#isStopped) return this.#pause()
    }
    this.#setBacklog(false)
  }

  #pause(): void {
    this.#busyMs = 0
    this.#setBacklog(true)
    onNextTurn(() => this.#deliver(this.#clock.now()))
  }

  #setBacklog(hasBacklog: boolean): void {
    if (this.#hasBacklog === hasBacklog) return
    this.#hasBacklog = hasBacklog
    this.#events.onBacklog()
  }

  /** Counts a message that its receiver has rejected. */
  countInvalid(): void {
    const now = this.#clock.now()
    if (now >= this.#invalid.until) this.#invalid = { count: 0, until: now + INVALID_WINDOW_MS }
    if (++this.#invalid.count > INVALID_MESSAGES_MAX && !this.#isStopped)
      this.#events.onViolation(`sent more than ${INVALID_MESSAGES_MAX} invalid messages`)
  }

  /** Delivers no further message. */
  stop(): void {
    this.#isStopped = true
  }
}
