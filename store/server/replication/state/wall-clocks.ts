/**
 * The wall clocks of the stores, as the leaders on one node know them (rule S40).
 *
 * A peer is asked for its clock when a leader first needs it. The response gives its distance from this node's wall
 * clock, to within the round trip. That distance holds until one of the two clocks *steps*, which means that it moves
 * against its monotonic clock. A node whose clock steps asks its peers again, and reminds those that have asked it until
 * they do the same. Clocks that nothing synchronizes also drift apart, so each peer is asked once an hour.
 *
 * A request is repeated until it gets a response. Late and duplicate responses are ignored.
 */
import type { Clock } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { ClockMessage } from '../protocol/clock-messages.ts'

/** A clock that moves by less than this is not measured again. */
export const STEP_MS = 500
const RETRY_MS = 500
/** A response that takes longer says too little about the clock. */
const ROUND_TRIP_MS_MAX = 10_000
const REFRESH_MS = 3_600_000
/** A request that is further behind its sender's latest one is from a new process, which starts at a random number. */
const LATE_REQUESTS_MAX = 2 ** 20

/** Bounds on what a wall clock shows, in Unix milliseconds. */
export interface ClockReading {
  readonly min: number
  readonly max: number
}

/** The interface of `WallClocks` for replicas. */
export interface ReplicaClocks {
  /** False while the cluster's level does not let a partition create its clock record. */
  readonly isEnabled: boolean
  /**
   * Reads a live store's clock as of the monotonic time `now`. If it is not known, asks for it. A leader that waits for
   * clocks gets a tick with each response.
   */
  read(now: number, store: StoreId): ClockReading | undefined
}

export interface WallClocksComponents {
  readonly clock: Pick<Clock, 'now' | 'wallNow'>
  readonly self: StoreId
  readonly send: (to: StoreId, message: ClockMessage) => void
  /** Called when a peer's clock has become known. */
  readonly onReading: () => void
}

interface Peer {
  /** How far its clock is ahead of this node's. */
  distance: ClockReading | undefined
  /** This node's wall clock at each unanswered request, by number. */
  readonly asked: Map<number, number>
  askedAt: number
}

interface Asker {
  /** The number of its latest request. */
  readonly request: number
  readonly askedAt: number
  /** This node's `#offset` at that request. */
  readonly offset: number
  remindedAt: number
}

export class WallClocks implements ReplicaClocks {
  isEnabled = false
  readonly #components: WallClocksComponents
  readonly #peers = new Map<StoreId, Peer>()
  /** The stores that have asked. One that leaves the view may return with its distance, so it stays until that is old. */
  readonly #askers = new Map<StoreId, Asker>()
  #live: ReadonlyMap<StoreId, number> = new Map()
  /** The wall clock minus the monotonic clock, as of the latest step. */
  #offset = -Infinity
  #request: number

  /** @param nonce a random number up to 2^48, so that a response to an earlier process is ignored */
  constructor(components: WallClocksComponents, nonce: number) {
    this.#components = components
    this.#request = nonce
  }

  read(now: number, store: StoreId): ClockReading | undefined {
    const wall = this.#wallNow() - (this.#components.clock.now() - now)
    // A wall clock rounds down to milliseconds.
    if (store === this.#components.self) return { min: wall, max: wall + 1 }
    const peer = this.#peers.get(store)
    if (peer === undefined) this.#ask(store)
    return peer?.distance && { min: wall + peer.distance.min, max: wall + peer.distance.max }
  }

  /** Reads this node's wall clock. After a step, forgets the distances that were measured from it. */
  #wallNow(): number {
    const { clock } = this.#components
    const [now, wall] = [clock.now(), clock.wallNow()]
    if (Math.abs(wall - now - this.#offset) < STEP_MS) return wall
    this.#offset = wall - now
    for (const store of [...this.#peers.keys()]) this.#askAfresh(store)
    return wall
  }

  #askAfresh(store: StoreId): void {
    this.#peers.delete(store)
    this.#ask(store)
  }

  #ask(store: StoreId): void {
    const { clock, send } = this.#components
    const peer: Peer = this.#peers.get(store) ?? { distance: undefined, asked: new Map(), askedAt: 0 }
    this.#peers.set(store, peer)
    peer.askedAt = clock.now()
    peer.asked.set(++this.#request, clock.wallNow())
    for (const oldest of peer.asked.keys())
      if (peer.asked.size > ROUND_TRIP_MS_MAX / RETRY_MS) peer.asked.delete(oldest)
    send(store, { kind: 'ask', request: this.#request })
  }

  receive(from: StoreId, message: ClockMessage): void {
    const { clock, send, onReading } = this.#components
    const wall = this.#wallNow()
    const peer = this.#peers.get(from)
    if (message.kind === 'ask') {
      const { request } = message
      const behind = (this.#askers.get(from)?.request ?? -1) - request
      // The asker may ignore the response to a late or duplicate request, so that must not end the reminders.
      if (behind < 0 || behind > LATE_REQUESTS_MAX)
        this.#askers.set(from, { request, askedAt: clock.now(), offset: this.#offset, remindedAt: -Infinity })
      send(from, { kind: 'clock', request, wall: Math.floor(wall) })
    } else if (message.kind === 'stepped') {
      if (this.#live.has(from)) this.#askAfresh(from)
    } else {
      const askedWall = peer?.asked.get(message.request)
      if (askedWall === undefined || wall - askedWall > ROUND_TRIP_MS_MAX) return
      peer!.asked.clear()
      peer!.distance = { min: message.wall - wall - 1, max: message.wall - askedWall + 2 }
      onReading()
    }
  }

  tick(now: number): void {
    this.#wallNow()
    for (const [store, { distance, asked, askedAt }] of this.#peers) {
      // A stall during the round trip makes a distance vague, and a partition would lose that much time.
      const isKnown = asked.size === 0 && distance !== undefined
      const waitMs = !isKnown ? RETRY_MS : distance.max - distance.min > STEP_MS ? ROUND_TRIP_MS_MAX : REFRESH_MS
      if (now - askedAt >= waitMs) this.#ask(store)
    }
    for (const [store, asker] of this.#askers) {
      const isLive = this.#live.has(store)
      if (!isLive && now - asker.askedAt > REFRESH_MS) this.#askers.delete(store)
      if (!isLive || asker.offset === this.#offset || now - asker.remindedAt < RETRY_MS) continue
      asker.remindedAt = now
      this.#components.send(store, { kind: 'stepped' })
    }
  }

  /** @param live the incarnation of each store. A new process has forgotten who asked it. */
  changeView(live: ReadonlyMap<StoreId, number>): void {
    const before = this.#live
    this.#live = live
    for (const store of [...this.#peers.keys()]) {
      if (!live.has(store)) this.#peers.delete(store)
      else if (live.get(store) !== before.get(store)) this.#askAfresh(store)
    }
  }
}
