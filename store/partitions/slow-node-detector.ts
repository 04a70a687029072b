/**
 * Detects that this process is much slower than its peers, for example because it is starved of CPU, and moves its
 * leaderships to other stores. A slow follower does no harm, because a majority commits without it. A slow leader
 * delays every request to its partitions.
 *
 * The measure is event-loop delay: how late a timer fires. Normally there is one sample every two seconds. A late
 * sample starts a window of frequent samples. After a late window the process asks a few peers for their delay, so
 * nothing changes in a cluster whose nodes are all equally slow. There it asks less and less often, because the
 * messages only add to the load. A peer that has reported a late window also reports when it is on time again.
 *
 * | state | entered when | leads |
 * | --- | --- | --- |
 * | normal | at startup, or when probation ends | yes |
 * | `slow` | three consecutive windows were late, each with four times the peers' delay | no |
 * | `probation` | a window was not late, or had less than twice the peers' delay | no |
 *
 * A process may have recovered only because it no longer leads. To limit flapping, each relapse makes the probation
 * four times as long.
 *
 * A store that should not lead announces that after every window, and announcements expire, so messages may be lost.
 * Safety does not depend on this detector. It only affects the target of leadership transfers, and a slow store still
 * leads where no other store can.
 *
 * Owns its timer.
 */
import type { CancelTimer, Environment } from '../../membership/environment/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import type { DelayMessage } from '../peers/delay-messages.ts'
import type { SlowStores } from '../replication/state/replica-state.ts'

/** Mean milliseconds between samples: outside a window, and within one. */
const IDLE_SAMPLE_MS = 2000
const SAMPLE_MS = 200
/** A window ends once it has both this duration and this many samples. */
const WINDOW_MS = 3000
const WINDOW_SAMPLES_MIN = 4
/**
 * A sample with at least this delay is late. A window is late if half of its samples are, so single pauses such as
 * garbage collections do not count.
 */
const LATE_MS = 10
/** Delays are capped at this value. */
const DELAY_MS_MAX = 250
const LATE_WINDOWS = 3
/** The ratio to the peers' delay at which a process becomes slow, and at which it stays slow. */
const SLOW_RATIO = 4
const STILL_SLOW_RATIO = 2
/**
 * A process that serves more requests per second than this, and twice as many as its peers, is busy rather than slow.
 * The next leader would be just as busy.
 */
const BUSY_PER_SECOND = 1000
/** Maximum number of peers that are asked for their delay. */
const PEERS_ASKED = 4
/** The longest pause between two requests for the peers' delay, while they are about as slow as this process. */
const ASK_PAUSE_MS_MAX = 30_000
/** For this long, a view change explains a delay. */
const VIEW_CHANGE_MS = 10_000
/** How long a peer's message stays valid. */
const VALID_MS = 12_000
const PROBATION_MS = 30_000
const PROBATION_MS_MAX = 3_600_000
/** Becoming slow within this time after a probation is a relapse. */
const RELAPSE_MS = 600_000
/**
 * Multiples of the golden ratio spread the samples evenly. Fixed intervals could always miss the pauses of a periodic
 * CPU quota.
 */
const GOLDEN_RATIO = 0.618_033_988_75

export interface SlowStatus {
  /** `slow`: the node is much slower than its peers. `probation`: the node has recovered, but does not lead yet. */
  readonly state: 'slow' | 'probation'
  /** Mean event-loop delay of this node and of its peers when it was last found slow, in milliseconds. */
  readonly delayMs: number
  readonly peersDelayMs: number
  /** Milliseconds until the node leads again, unless it is found slow before then. */
  readonly probationLeftMs: number
}

export interface SlowNodeDetectorComponents {
  readonly environment: Pick<Environment, 'clock' | 'log'>
  readonly self: StoreId
  /** The other stores in the configuration that share a partition with this store. */
  readonly peers: () => readonly StoreId[]
  /** Number of responses that this node has sent to clients so far. */
  readonly answered: () => number
  /** True while this node is sending or receiving a transfer, which explains a delay. */
  readonly isCopying: () => boolean
  readonly send: (to: StoreId, message: DelayMessage) => void
  /** Called when `stores` has changed. */
  readonly changed: () => void
}

interface Measurement {
  readonly delayMs: number
  readonly perSecond: number
}

/** The upper median. */
const median = (values: readonly number[]): number => values.toSorted((a, b) => a - b)[values.length >> 1]!

export class SlowNodeDetector implements SlowStores {
  readonly #components: SlowNodeDetectorComponents
  #stores: ReadonlySet<StoreId> = new Set()
  /** The incarnation of each store in the configuration. */
  #live: ReadonlyMap<StoreId, number> = new Map()
  /** Undefined outside a window. */
  #window: { readonly startedAt: number; readonly answered: number; readonly delaysMs: number[] } | undefined
  #samples = 0
  /** The mean delays of the latest consecutive late windows. Invariant: length <= LATE_WINDOWS. */
  #lateMs: number[] = []
  /** The peers that requested the result of the current window. */
  readonly #requesters = new Set<StoreId>()
  /** The peers that were told of a delay, and not yet that it is over. */
  readonly #toldLate = new Set<StoreId>()
  readonly #peerMeasurements = new Map<StoreId, Measurement & { readonly at: number }>()
  /** The peers' delay when it was last known, however long ago. */
  #peersDelayMs = 0
  #viewAt = -Infinity
  #askedAt = -Infinity
  #askPauseMs = WINDOW_MS
  /** The peers that should not lead, and when each last announced it. */
  readonly #slowPeers = new Map<StoreId, number>()
  #ownStatus: Omit<SlowStatus, 'probationLeftMs'> | undefined
  #probationMs = PROBATION_MS
  #probationEndsAt = -Infinity
  #cancel: CancelTimer = () => {}
  #stopped = false

  constructor(components: SlowNodeDetectorComponents) {
    this.#components = components
  }

  get stores(): ReadonlySet<StoreId> {
    return this.#stores
  }

  /** Undefined unless this node is slow or on probation. */
  get status(): SlowStatus | undefined {
    const probationLeftMs = Math.max(0, Math.round(this.#probationEndsAt - this.#components.environment.clock.now()))
    return this.#ownStatus === undefined ? undefined : { ...this.#ownStatus, probationLeftMs }
  }

  start(): void {
    this.#scheduleSample()
  }

  stop(): void {
    this.#cancel()
    this.#stopped = true
  }

  /** Forgets the messages of peers that have left or restarted. */
  changeView(live: ReadonlyMap<StoreId, number>): void {
    for (const known of [this.#slowPeers, this.#peerMeasurements]) {
      for (const store of known.keys()) if (live.get(store) !== this.#live.get(store)) known.delete(store)
    }
    this.#live = live
    this.#viewAt = this.#components.environment.clock.now()
    this.#publish()
  }

  receive(from: StoreId, message: DelayMessage): void {
    if (this.#stopped || !this.#live.has(from)) return
    const now = this.#components.environment.clock.now()
    switch (message.kind) {
      case 'ask':
        this.#requesters.add(from)
        if (this.#window !== undefined) return
        this.#startWindow(now)
        this.#scheduleSample()
        return
      case 'delay':
        this.#peerMeasurements.set(from, { delayMs: message.delayMs, perSecond: message.perSecond, at: now })
        return
      case 'slow':
        this.#slowPeers.set(from, now)
        break
      case 'recovered':
        this.#slowPeers.delete(from)
        break
    }
    this.#publish()
  }

  #scheduleSample(): void {
    const { clock } = this.#components.environment
    const waitMs =
      (this.#window === undefined ? IDLE_SAMPLE_MS : SAMPLE_MS) * (0.5 + ((++this.#samples * GOLDEN_RATIO) % 1))
    const dueAt = clock.now() + waitMs
    this.#cancel()
    this.#cancel = clock.setTimer(waitMs, () => {
      const now = clock.now()
      this.#sample(now, Math.min(now - dueAt, DELAY_MS_MAX))
      this.#scheduleSample()
      // Publish last, because that may stop the node.
      for (const [store, at] of this.#slowPeers) if (now - at > VALID_MS) this.#slowPeers.delete(store)
      this.#publish()
    })
  }

  #startWindow(now: number): void {
    this.#window = { startedAt: now, answered: this.#components.answered(), delaysMs: [] }
  }

  #sample(now: number, sampleMs: number): void {
    if (this.#window === undefined) {
      if (sampleMs >= LATE_MS) this.#startWindow(now)
      return
    }
    const { startedAt, answered, delaysMs } = this.#window
    if (delaysMs.push(sampleMs) < WINDOW_SAMPLES_MIN || now - startedAt < WINDOW_MS) return
    const { send, peers } = this.#components
    const delayMs = Math.round(delaysMs.reduce((sum, delay) => sum + delay, 0) / delaysMs.length)
    const perSecond = Math.round(((this.#components.answered() - answered) * 1000) / (now - startedAt))
    const isLate = median(delaysMs) >= LATE_MS
    // The first window after a late one may include part of the overload.
    this.#report({ delayMs: Math.max(0, delayMs), perSecond }, !isLate && this.#lateMs.length === 0)
    this.#lateMs = isLate ? [...this.#lateMs, delayMs].slice(-LATE_WINDOWS) : []
    this.#evaluate(now, { delayMs, perSecond })
    if (isLate) this.#askPeers(now, delayMs)
    if (this.#ownStatus !== undefined) for (const store of peers()) send(store, { kind: 'slow' })
    if (isLate || this.#ownStatus !== undefined || this.#toldLate.size > 0) this.#startWindow(now)
    else this.#window = undefined
  }

  /** Sends a window's result to the peers that asked. If it was on time, the peers that know of a delay get it too. */
  #report(own: Measurement, isOnTime: boolean): void {
    for (const store of this.#requesters) this.#toldLate.add(store)
    for (const store of isOnTime ? this.#toldLate : this.#requesters)
      if (this.#live.has(store)) this.#components.send(store, { kind: 'delay', ...own })
    this.#requesters.clear()
    if (isOnTime) this.#toldLate.clear()
  }

  /**
   * Asks after every late window if this process may be slow. Otherwise the pause doubles with each request. A view
   * change or a transfer explains a delay, so asking would only add to the load.
   */
  #askPeers(now: number, delayMs: number): void {
    const { send, peers, isCopying } = this.#components
    if (this.#ownStatus === undefined && (now - this.#viewAt < VIEW_CHANGE_MS || isCopying())) {
      // The peers' measurements are from before the load, and would make this process look slow.
      this.#peerMeasurements.clear()
      return
    }
    const mayBeSlow = this.#ownStatus !== undefined || delayMs >= SLOW_RATIO * this.#peersDelayMs
    if (!mayBeSlow && now < this.#askedAt + this.#askPauseMs) return
    this.#askedAt = now
    this.#askPauseMs = Math.min(2 * (mayBeSlow ? WINDOW_MS : this.#askPauseMs), ASK_PAUSE_MS_MAX)
    for (const store of peers().slice(0, PEERS_ASKED)) send(store, { kind: 'ask' })
  }

  /** The median of the peers' measurements, or undefined if none is recent. */
  #peerMedian(now: number): Measurement | undefined {
    const recent = [...this.#peerMeasurements.values()].filter(({ at }) => now - at <= VALID_MS)
    if (recent.length === 0) return undefined
    return {
      delayMs: median(recent.map(({ delayMs }) => delayMs)),
      perSecond: median(recent.map(({ perSecond }) => perSecond))
    }
  }

  #isSlow(own: Measurement, peers: Measurement): boolean {
    if (this.#ownStatus !== undefined) return this.#lateMs.length > 0 && own.delayMs >= STILL_SLOW_RATIO * peers.delayMs
    if (this.#lateMs.length < LATE_WINDOWS || Math.min(...this.#lateMs) < SLOW_RATIO * peers.delayMs) return false
    return own.perSecond <= Math.max(BUSY_PER_SECOND, 2 * peers.perSecond) && !this.#components.isCopying()
  }

  #evaluate(now: number, own: Measurement): void {
    const {
      environment: { log },
      send,
      peers
    } = this.#components
    const others = this.#peerMedian(now)
    if (others !== undefined) this.#peersDelayMs = others.delayMs
    if (others !== undefined && this.#isSlow(own, others)) {
      const delays = { delayMs: own.delayMs, peersDelayMs: others.delayMs }
      if (this.#ownStatus === undefined) {
        this.#probationMs =
          now - this.#probationEndsAt < RELAPSE_MS ? Math.min(4 * this.#probationMs, PROBATION_MS_MAX) : PROBATION_MS
        log.warn(
          delays,
          'this node is much slower than its peers and is transferring its leaderships: check its CPU limit and the other processes on its machine'
        )
      }
      this.#ownStatus = { state: 'slow', ...delays }
      this.#probationEndsAt = now + this.#probationMs
    } else if (this.#ownStatus !== undefined && now < this.#probationEndsAt) {
      this.#ownStatus = { ...this.#ownStatus, state: 'probation' }
    } else if (this.#ownStatus !== undefined) {
      this.#ownStatus = undefined
      log.info({}, 'this node is no longer slow and will lead partitions again')
      for (const store of peers()) send(store, { kind: 'recovered' })
    }
  }

  #publish(): void {
    const stores = [...this.#slowPeers.keys(), ...(this.#ownStatus === undefined ? [] : [this.#components.self])]
    if (stores.length === this.#stores.size && stores.every(store => this.#stores.has(store))) return
    this.#stores = new Set(stores)
    this.#components.changed()
  }
}
