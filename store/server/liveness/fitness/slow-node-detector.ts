/**
 * Decides which stores are fit to lead (rule S27). A slow follower does no harm, because a majority commits without it.
 * A slow leader delays every request to its partitions.
 *
 * Each node measures how long a leader's work would wait there (sampler.ts, delay-meter.ts), and
 * compares that with its peers (comparison.ts, verdict.ts). Its peers keep count of its removals (removals.ts).
 *
 * | state | entered when | leads |
 * | --- | --- | --- |
 * | normal | at startup, or when probation ends | yes |
 * | `slow` | its delay is four times the peers', or it returns from one removal too many | no |
 * | `probation` | no comparison has confirmed that for some seconds | no |
 *
 * A store that should not lead keeps announcing that, and announcements expire, so messages may be lost. None of this
 * needs the disk. Safety does not depend on this detector. It only affects which member of a group leads, and a slow
 * store still leads where no other store can.
 *
 * A store that only reports goes through the same states, but announces nothing, and no node lists it as slow.
 *
 * Owns the sampler.
 */
import type { Environment } from '../../../../membership/environment/index.ts'
import type { MembershipCounters } from '../../../../membership/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { Contacts } from '../evidence/contacts.ts'
import type { Ending, Peer, Unfitness } from '../evidence/peer.ts'
import type { DelayMessage } from './delay-messages.ts'
import type { SlowStores } from '../evidence/who-may-lead.ts'
import { Comparison, type Finding } from './comparison.ts'
import { type DelayCause, DelayMeter } from './delay-meter.ts'
import { Probation } from './probation.ts'
import { Removals } from './removals.ts'
import { RequestTimer } from './request-timer.ts'
import { Sampler, type SamplerComponents } from './sampler.ts'
import { isLoaded, THRESHOLDS } from './verdict.ts'
import { HOT_PARTITION_ADVICE, SLOW_CAUSES, type SlowStatus } from '../../../protocol/cluster/slow-status.ts'
import { TIMING } from '../base/timing.ts'

/** Maximum number of peers that are probed, and asked for their delay. */
const PEERS_MAX = 4

/** The membership's probes so far that had no response in time, and those that had a late one. */
export type ProbeCounts = Pick<MembershipCounters, 'probesMissed' | 'probesLate'>

export interface SlowNodeDetectorComponents extends Pick<SamplerComponents, 'disk' | 'answered'> {
  readonly records: ReadonlyMap<StoreId, Peer>
  readonly contacts: Pick<Contacts, 'probe' | 'startTrial'>
  readonly environment: Pick<Environment, 'clock' | 'log'>
  readonly self: StoreId
  readonly isReportOnly: boolean
  /** The other stores in the configuration that share a partition with this store, or are about to. */
  readonly peers: () => readonly StoreId[]
  /** True while this node is sending or receiving a transfer, which explains a delay. */
  readonly isCopying: () => boolean
  readonly probes: () => ProbeCounts
  readonly send: (to: StoreId, message: DelayMessage) => void
  /** Called when `stores` has changed, except by `changeView`. */
  readonly changed: () => void
}

export class SlowNodeDetector implements SlowStores {
  readonly sampler: Sampler
  readonly requests: RequestTimer
  /** The members that lead even while they are slow. Set before `changeView`. */
  reportOnlyPeers: ReadonlySet<StoreId> = new Set()
  readonly #components: SlowNodeDetectorComponents
  readonly #meter = new DelayMeter()
  readonly #comparison: Comparison
  readonly #probation = new Probation()
  readonly #removals = new Removals()
  #stores: ReadonlySet<StoreId> = new Set()
  #acute: ReadonlySet<StoreId> = new Set()
  /** The incarnation of each store in the configuration. */
  #live: ReadonlyMap<StoreId, number> = new Map()
  /** Why and when this node was last found slow, and the causes in its log so far. Undefined in the normal state. */
  #own: { readonly finding: Finding; readonly at: number; readonly logged: Set<Finding['cause']> } | undefined
  /** When the latest view change that explains a delay happened. */
  #viewAt = -Infinity
  /** The stores that were removed in the last minute. */
  readonly #removedAt = new Map<StoreId, number>()
  /** The stores that have joined since the last sample. They may have dropped what they were told before their view. */
  readonly #newcomers = new Set<StoreId>()
  #announcedAt = -Infinity
  /** Counts the announcements, so that the peers forward them in turn. */
  #announcements = 0
  #probes: ProbeCounts = { probesMissed: 0, probesLate: 0 }
  /** Set while requests explain a delay: the partition that they last pointed to, which is in the log. */
  #hot: number | undefined
  #stopped = false

  constructor(components: SlowNodeDetectorComponents) {
    const { environment, isCopying, send } = components
    const { clock } = environment
    const meter = this.#meter
    const peers = (): StoreId[] => this.#referencePeers()
    const isRebalancing = (): boolean => clock.now() - this.#viewAt < TIMING.comparison.viewChangeMs || isCopying()
    const isBusy = (): boolean =>
      meter.perSecond > THRESHOLDS.busyPerSecond || meter.late?.cause === 'cpu' || isRebalancing()
    this.#components = components
    this.#comparison = new Comparison({ meter, peers, isRebalancing, ask: peer => send(peer, { kind: 'ask' }) })
    const requests = (this.requests = new RequestTimer(clock))
    const sampled = (now: number): DelayCause | undefined => this.#sampled(now)
    this.sampler = new Sampler({ ...components, clock, meter, requests, peers, isBusy, sampled })
  }

  get stores(): ReadonlySet<StoreId> {
    return this.#stores
  }

  get acute(): ReadonlySet<StoreId> {
    return this.#acute
  }

  get hasSlowDisk(): boolean {
    return this.#own?.finding.cause === 'disk' && !this.#components.isReportOnly
  }

  /** Undefined unless this node is slow or on probation. */
  get status(): SlowStatus | undefined {
    if (this.#own === undefined) return undefined
    const now = this.#components.environment.clock.now()
    const { finding, at } = this.#own
    const isOver = now - at >= TIMING.fitness.slowMs || (finding.cause === 'cpu' && this.#meter.late === undefined)
    const mode = this.#components.isReportOnly && { isReportOnly: true as const }
    return { state: isOver ? 'probation' : 'slow', ...finding, probationLeftMs: this.#probation.leftMs(now), ...mode }
  }

  /** The partition whose requests make this node late. */
  get hotPartition(): number | undefined {
    return this.#hot === this.requests.hottest ? this.#hot : undefined
  }

  start(): void {
    this.sampler.start()
  }

  stop(): void {
    this.sampler.stop()
    this.#stopped = true
  }

  /** Called once `records` has the new view. */
  changeView(live: ReadonlyMap<StoreId, number>, endingOf: (store: StoreId) => Ending): void {
    const { environment, self } = this.#components
    const [now, before] = [environment.clock.now(), this.#live]
    // A node that was removed itself has not seen how the others ended.
    const wasPresent = live.get(self) === before.get(self)
    const changed = [...before.keys(), ...live.keys()].filter(store => live.get(store) !== before.get(store))
    // A store that keeps coming and going must not excuse every delay of this one.
    for (const [store, at] of this.#removedAt) if (now - at >= TIMING.history.usualMs) this.#removedAt.delete(store)
    if (changed.length === 0 || changed.some(store => !this.#removedAt.has(store))) this.#viewAt = now
    for (const [store, incarnation] of before) {
      if (live.get(store) === incarnation) continue
      this.#removedAt.set(store, now)
      this.sampler.endNetworkTest()
      if (wasPresent) this.#removals.removed(now, store, endingOf(store))
    }
    for (const [store, incarnation] of live) {
      if (before.get(store) === incarnation || store === self) continue
      this.#introduce(now, store)
      if (before.size > 0) this.#newcomers.add(store)
      const probationMs = this.#removals.returned(now, store)
      if (probationMs > 0) this.#addPeer(now, store, 'unaware', probationMs)
      else if (this.#removals.isSuspect(store))
        this.#components.contacts.startTrial(store, () => this.#onFailedTrial(store))
    }
    this.#live = live
    this.#announce(now)
    // A peer that does not have this view yet may drop the announcement, so the next sample repeats it.
    this.#announcedAt = -Infinity
    this.#updateStores()
  }

  receive(from: StoreId, message: DelayMessage): void {
    if (this.#stopped || !this.#live.has(from)) return
    const { environment, changed } = this.#components
    const now = environment.clock.now()
    switch (message.kind) {
      case 'ask':
        if (message.probationMs === undefined) this.#respond(now, from)
        else if (message.store === undefined) this.#onRemovedOften(now, message.probationMs)
        else this.#onNamed(now, message.store, message.probationMs)
        break
      case 'delay':
        this.#comparison.receive(from, message)
        break
      case 'slow':
        if (!this.#isUnaware(from, now + (message.forMs ?? TIMING.fitness.validMs)))
          this.#addPeer(
            now,
            from,
            message.onProbation === true ? 'probation' : 'slow',
            message.forMs ?? TIMING.fitness.validMs
          )
        // A late copy must not keep the store's next process from leading for long.
        if (message.forward === true)
          this.#sendToAll({
            kind: 'ask',
            store: from,
            probationMs: Math.min(message.forMs ?? 0, TIMING.fitness.validMs)
          })
        break
      case 'recovered':
        if (!this.#isUnaware(from, now)) this.#components.records.get(from)!.unfit = undefined
        break
    }
    if (this.#updateStores()) changed()
  }

  /** A lossy store would be handed its leaderships before its own announcement gets through. */
  #onFailedTrial(store: StoreId): void {
    const now = this.#components.environment.clock.now()
    if (this.#unfit(store) === undefined) this.#addPeer(now, store, 'unaware', TIMING.fitness.probationMs)
    this.#announce(now)
    if (this.#updateStores()) this.#components.changed()
  }

  /** True if a store that expects to lead again at `endsAt` has missed that its removals have extended its probation. */
  #isUnaware(store: StoreId, endsAt: number): boolean {
    const known = this.#unfit(store)
    return known?.state === 'unaware' && endsAt < known.until - TIMING.fitness.announceMs
  }

  #respond(now: number, to: StoreId): void {
    this.#components.send(to, this.#comparison.report(now, this.sampler.idleWriteMs(now)))
    // The next response should not make an unused disk look fast.
    this.sampler.test(now, 'read', TIMING.history.windowMs)
    this.sampler.testIdleDisk(now)
  }

  #addPeer(now: number, store: StoreId, state: Unfitness['state'], forMs: number): void {
    const peer = store === this.#components.self ? undefined : this.#components.records.get(store)
    if (peer !== undefined) peer.unfit = { state, until: now + Math.min(forMs, TIMING.fitness.probationMsMax) }
  }

  #unfit(store: StoreId): Unfitness | undefined {
    return this.#components.records.get(store)?.unfit
  }

  /** Handles what one member says about another. That never shortens what this node knows. */
  #onNamed(now: number, store: StoreId, forMs: number): void {
    const { state = 'slow', until = now } = this.#unfit(store) ?? {}
    if (now + forMs > until) this.#addPeer(now, store, state, forMs)
  }

  /** Names the slow peers to a store that has joined. Their faults may keep them from learning of it. */
  #introduce(now: number, joiner: StoreId): void {
    for (const [store, { unfit }] of this.#components.records)
      if (unfit !== undefined && unfit.until > now && !this.reportOnlyPeers.has(store))
        this.#components.send(joiner, { kind: 'ask', store, probationMs: Math.round(unfit.until - now) })
  }

  /** The peers to compare with. Slow ones could hide this node's fault, so they count only if few others are left. */
  #referencePeers(): StoreId[] {
    const peers = this.#components.peers()
    const fit = peers.filter(store => this.#unfit(store) === undefined)
    return (fit.length >= 2 ? fit : peers).slice(0, PEERS_MAX)
  }

  /** Returns the cause that must stay under test. */
  #sampled(now: number): DelayCause | undefined {
    const { probes, changed } = this.#components
    const { probesMissed, probesLate } = probes()
    if (probesMissed > this.#probes.probesMissed) this.sampler.test(now, 'network')
    // TCP turns moderate loss into delays that miss no probe. A busy peer causes them too, so this test is short.
    if (probesLate > this.#probes.probesLate) this.sampler.test(now, 'network', TIMING.history.windowMs)
    this.#probes = { probesMissed, probesLate }
    const stalls = this.#meter.stalls(now)
    const verdict = this.#comparison.advance(now, stalls, this.#own === undefined ? 'fit' : 'unfit')
    if (this.#own !== undefined && now >= this.#probation.endsAt) this.#recover()
    if (verdict !== undefined) {
      this.#probation.start(now)
      this.#found(now, verdict)
    }
    this.#findHotPartition(now)
    for (const store of this.#newcomers) this.#introduce(now, store)
    this.#newcomers.clear()
    const cause = this.#own?.finding.cause
    if (now - this.#announcedAt >= (cause === 'network' ? TIMING.fitness.lossyAnnounceMs : TIMING.fitness.announceMs))
      this.#announce(now)
    for (const peer of this.#components.records.values())
      if (now >= (peer.unfit?.until ?? Infinity)) peer.unfit = undefined
    if (this.#updateStores()) changed()
    if (cause !== undefined && cause !== 'removals') return cause
    // The disk's stalls show without a test, and tests alone must not keep an idle disk busy.
    return stalls.worstMs > 0 && stalls.cause !== 'disk' ? stalls.cause : undefined
  }

  #findHotPartition(now: number): void {
    const isBusy =
      isLoaded(this.#meter.steady, this.#meter.load) || now - this.sampler.loadPauseAt < TIMING.fitness.hotMs
    const partition = isBusy && this.status?.state !== 'slow' ? (this.requests.hottest ?? this.#hot) : undefined
    if (partition !== undefined && partition !== this.#hot) {
      const message = `partition ${partition} is hot: its requests keep this node's event loop busy`
      this.#components.environment.log.warn({ partition, next: HOT_PARTITION_ADVICE }, message)
    }
    this.#hot = partition
  }

  #onRemovedOften(now: number, probationMs: number): void {
    this.#probation.extendTo(now + Math.min(probationMs, TIMING.fitness.probationMsMax))
    if (this.status?.state !== 'slow')
      this.#found(now, { cause: 'removals', delayMs: 0, peersDelayMs: 0, stalledMs: 0 })
  }

  #found(now: number, finding: Finding): void {
    const logged = this.#own?.logged ?? new Set()
    this.#own = { finding, at: now, logged }
    if (logged.has(finding.cause)) return
    logged.add(finding.cause)
    const { symptom, advice } = SLOW_CAUSES[finding.cause]
    const effect = this.#components.isReportOnly ? 'but keeps leading' : 'and is transferring its leaderships'
    this.#components.environment.log.warn(
      { ...finding, next: advice },
      `this node is much slower than its peers ${effect}: ${symptom}`
    )
    this.#announce(now)
  }

  #recover(): void {
    this.#own = undefined
    const { environment, isReportOnly } = this.#components
    environment.log.info({}, `this node is no longer slow${isReportOnly ? '' : ' and will lead partitions again'}`)
    this.#sendToAll({ kind: 'recovered' })
  }

  #announce(now: number): void {
    this.#announcedAt = now
    const { state: own, probationLeftMs: forMs = 0 } = this.status ?? {}
    if (own !== undefined && !this.#components.isReportOnly) {
      const message = { kind: 'slow', forMs, ...(own === 'probation' && { onProbation: true as const }) } as const
      const others = this.#others()
      const forwarder = others[this.#announcements++ % others.length]
      for (const store of others)
        this.#components.send(store, store === forwarder ? { ...message, forward: true } : message)
    }
    for (const [store, { unfit }] of this.#components.records)
      if (unfit?.state === 'unaware' && unfit.until > now)
        this.#components.send(store, { kind: 'ask', probationMs: Math.round(unfit.until - now) })
  }

  /** Every member routes calls and informs clients, so all of them need to know. */
  #sendToAll(message: DelayMessage): void {
    for (const store of this.#others()) this.#components.send(store, message)
  }

  #others(): StoreId[] {
    return [...this.#live.keys()].filter(store => store !== this.#components.self)
  }

  /** Returns true if either set has changed. */
  #updateStores(): boolean {
    const { self, isReportOnly, records } = this.#components
    const stores: StoreId[] = []
    for (const [store, { unfit }] of records)
      if (unfit !== undefined && !this.reportOnlyPeers.has(store)) stores.push(store)
    if (this.#own !== undefined && !isReportOnly) stores.push(self)
    const acute = stores.filter(store => (this.#unfit(store) ?? this.status)?.state !== 'probation')
    if (hasExactly(this.#stores, stores) && hasExactly(this.#acute, acute)) return false
    this.#acute = new Set(acute)
    this.#stores = new Set(stores)
    return true
  }
}

const hasExactly = (set: ReadonlySet<StoreId>, stores: readonly StoreId[]): boolean =>
  stores.length === set.size && stores.every(store => set.has(store))
