/**
 * Limits the committed entries that this node has in flight to each peer, over all partitions.
 *
 * A returning store may need a backlog from hundreds of partitions. Sent at once, that would overflow the connection's
 * queue, and every other message would wait behind it. So each peer has a *window*: what the peer acknowledges in its
 * shortest round trip plus `QUEUE_MS`. That keeps the link busy and its queue short, with any transport.
 *
 * Pure.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import type { Backlog } from '../../replication/state/replica-state.ts'

/** How long entries should wait in queues. It must cover the sender's next read from its disk. */
const QUEUE_MS = 200
/** The bounds of a window. The maximum is a quarter of a connection's queue. One append may exceed the window. */
const WINDOW_BYTES = Object.freeze({ min: 128 * 1024, max: 16 * 1024 * 1024 })

interface Flight {
  readonly backlog: Backlog
  readonly sentAt: number
  /** The window's `acknowledgedBytes` at that time. */
  readonly acknowledgedBefore: number
}

class PeerWindow {
  /** The partitions that wait for room, in order of arrival. */
  readonly waiting = new Set<number>()
  readonly #flights = new Set<Flight>()
  /** Invariant: the sum over `#flights`. */
  #bytes = 0
  #bytesMax: number = WINDOW_BYTES.min
  #acknowledgedBytes = 0
  #roundTripMsMin = Infinity

  get hasRoom(): boolean {
    return this.#bytes < this.#bytesMax
  }

  get isEmpty(): boolean {
    return this.#flights.size === 0
  }

  add(now: number, backlog: Backlog): void {
    this.#flights.add({ backlog, sentAt: now, acknowledgedBefore: this.#acknowledgedBytes })
    this.#bytes += backlog.bytes
  }

  /** Removes the appends that are no longer in flight. */
  prune(now: number): void {
    for (const flight of this.#flights) {
      const state = flight.backlog.state()
      if (state === 'pending') continue
      this.#flights.delete(flight)
      this.#bytes -= flight.backlog.bytes
      if (state === 'acknowledged') this.#resize(now, flight)
    }
  }

  #resize(now: number, { backlog, sentAt, acknowledgedBefore }: Flight): void {
    const tookMs = Math.max(1, now - sentAt)
    this.#acknowledgedBytes += backlog.bytes
    this.#roundTripMsMin = Math.min(this.#roundTripMsMin, tookMs)
    const bytes = ((this.#acknowledgedBytes - acknowledgedBefore) / tookMs) * (this.#roundTripMsMin + QUEUE_MS)
    this.#bytesMax = Math.max(WINDOW_BYTES.min, Math.min(WINDOW_BYTES.max, bytes))
  }
}

export class CatchUpWindows {
  /** Only the peers that are catching up have a window. */
  readonly #windows = new Map<StoreId, PeerWindow>()
  readonly #wake: (partition: number) => void

  /** @param wake gives a tick to a partition whose turn has come */
  constructor(wake: (partition: number) => void) {
    this.#wake = wake
  }

  /** See `Peers.admit`. */
  admit(now: number, partition: number, to: StoreId, backlog: Backlog): boolean {
    let window = this.#windows.get(to)
    if (window === undefined) this.#windows.set(to, (window = new PeerWindow()))
    const { hasRoom } = window
    if (hasRoom) window.add(now, backlog)
    else window.waiting.add(partition)
    return hasRoom
  }

  get isEmpty(): boolean {
    return this.#windows.size === 0
  }

  /** Gives the room that this turn has freed to the waiting partitions. */
  advance(now: number): void {
    for (const [to, window] of this.#windows) {
      window.prune(now)
      for (const partition of window.waiting) {
        if (!window.hasRoom) break
        window.waiting.delete(partition)
        this.#wake(partition)
      }
      if (window.isEmpty) this.#windows.delete(to)
    }
  }
}
