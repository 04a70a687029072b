/**
 * Probes the direct path to a store: for its delay, for silence, for loss, and for a break in either direction.
 *
 * A probe is that of the lease protocol, to which every release responds at once and without its disk. Probes and their
 * responses stay in order, so a response shows that all earlier probes without one were lost.
 *
 * Owns the timers of the checks, trials and doubts in progress.
 */
import { type Clock, ioTimeouts, TimerSet } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { Peer, Probe, Reporter } from './peer.ts'
import type { Roster } from './roster.ts'
import type { SlowdownMeter } from './slowdown.ts'
import { TIMING } from '../base/timing.ts'

/** A check sends this many probes, so that the loss of one proves nothing. */
const CHECK_PROBES = 3
/** The distance is the shortest of this many round trips, so that a longer route looks like one short stall at most. */
const ROUND_TRIPS_MAX = 20
/** A trial sends this many probes per round. It ends with a round without a loss, or once as many have been lost. */
const TRIAL = Object.freeze({ probes: 8, intervalMs: TIMING.link.trialMs, roundsMax: 25 })
/** The number of other stores that a check probes, to show that the fault is not this node's own. */
const WITNESSES = 2
/** Maximum number of probes per store that await a response. The oldest is forgotten first. */
const PROBES_MAX = 512

export interface ContactsComponents {
  readonly clock: Clock
  readonly roster: Pick<Roster, 'self' | 'peers'>
  readonly slowdown: Pick<SlowdownMeter, 'factor' | 'saturatedAt'>
  /** Returns the probe's request number. Numbers increase. */
  readonly sendProbe: (to: StoreId) => number
  /** When a part of a large message or of a backlog last moved between this node and a store. */
  readonly movedAt: (store: StoreId) => number
  /** Called when the path to a store has become broken, or has stopped being so. */
  readonly pathChanged: (store: StoreId) => void
}

export interface ContactsOptions {
  /** While this process is saturated, and always with `timed`, a path is broken only after this long. */
  readonly takeoverMs: number
  readonly failover?: 'early' | 'timed'
}

const distanceOf = ({ roundTrips }: Peer): number =>
  roundTrips.length === 0 ? 0 : Math.min(...roundTrips, TIMING.link.distanceMsMax)

export class Contacts {
  /** Called when a store has missed a probe of a check, if callers have reported it since the last call. */
  onSuspicion: ((store: StoreId, reporters: ReadonlySet<Reporter>) => void) | undefined
  /** Called when the path to a store has become broken. */
  onBroken: ((store: StoreId) => void) | undefined
  readonly #options: ContactsOptions
  readonly #components: ContactsComponents
  readonly #timers: TimerSet
  #stopped = false
  #isSurveyPending = false

  constructor(components: ContactsComponents, options: ContactsOptions) {
    this.#options = options
    this.#components = components
    this.#timers = new TimerSet(ioTimeouts(components.clock))
  }

  stop(): void {
    this.#stopped = true
    this.#timers.cancelAll()
  }

  get #isCalm(): boolean {
    return this.#components.clock.now() - this.#components.slowdown.saturatedAt >= TIMING.check.calmMs
  }

  #peer(store: StoreId): Peer | undefined {
    const { self, peers } = this.#components.roster
    return this.#stopped || store === self ? undefined : peers.get(store)
  }

  /**
   * @param then receives the part of the round trip that neither distance nor queued data explains, or Infinity if the
   * probe was lost. It is not called while the store stays silent.
   */
  probe(store: StoreId, then: Probe['then'] = () => {}): void {
    const { clock, sendProbe } = this.#components
    const probes = this.#peer(store)?.probes
    if (probes === undefined) return
    if (probes.push({ request: sendProbe(store), sentAt: clock.now(), then }) > PROBES_MAX) probes.shift()
  }

  /**
   * True if the path to a store is broken, if a check has found it silent and nothing has arrived since, or if several
   * probes in a row have had no response for seconds, and no data explains that.
   */
  isUnresponsive(store: StoreId): boolean {
    const { clock, movedAt } = this.#components
    const peer = this.#peer(store)
    if (peer !== undefined && (peer.path === 'broken' || peer.silentAt > peer.heardAt)) return true
    const sentAt = peer?.probes[CHECK_PROBES]?.sentAt
    return sentAt !== undefined && clock.now() - Math.max(sentAt, movedAt(store)) >= TIMING.link.unresponsiveMs
  }

  /** Handles the response to a probe, which may be another module's. */
  responded(store: StoreId, request: number): void {
    const { clock, movedAt } = this.#components
    const peer = this.#peer(store)
    const index = peer?.probes.findIndex(probe => probe.request === request) ?? -1
    if (peer === undefined || index < 0) return
    for (const lost of peer.probes.splice(0, index)) lost.then(Infinity)
    const { sentAt, then } = peer.probes.shift()!
    const tookMs = clock.now() - sentAt
    // The first response may have waited for the end of a stall, which must not be remembered as distance.
    if (peer.roundTrips.length === 0) this.probe(store)
    if (peer.roundTrips.push(tookMs) > ROUND_TRIPS_MAX) peer.roundTrips.shift()
    const distanceMs = distanceOf(peer)
    const delayMs = Math.max(0, tookMs - distanceMs - Math.min(distanceMs, TIMING.link.jitterMsMax))
    then(delayMs <= TIMING.link.queuedMsMax && movedAt(store) >= sentAt ? 0 : delayMs)
  }

  /**
   * Calls `onSilent` if nothing arrives from a store for about 1.5 s, although it is probed and another store responds.
   * Distance and an overload of this process extend that time. Calls during a check share it.
   * @param reporter is given to `onSuspicion`
   */
  check(store: StoreId, onSilent: (store: StoreId) => void, reporter?: Reporter): void {
    const peer = this.#peer(store)
    if (peer === undefined || !this.#isCalm) return
    const isChecking = peer.check !== undefined
    const since = this.#components.clock.now() - TIMING.check.quietMs
    if (!isChecking && this.#isHeardSince(store, since)) return
    peer.check ??= { onSilent: new Set(), reporters: new Set() }
    peer.check.onSilent.add(onSilent)
    if (reporter !== undefined) peer.check.reporters.add(reporter)
    if (!isChecking) this.#runCheck(store, peer, since)
  }

  /** Calls `onLossy` within a second or two if the link to a store loses many messages. */
  startTrial(store: StoreId, onLossy: () => void): void {
    const peer = this.#peer(store)
    let state: 'connecting' | 'counting' | 'over' = 'connecting'
    let lost = 0
    const round = (number: number): void => {
      if (state === 'over' || number >= TRIAL.roundsMax || this.#peer(store) !== peer) return
      let responses = 0
      const then = (delayMs: number): void => {
        if (state === 'over') return
        if (delayMs < Infinity) state = ++responses === TRIAL.probes ? 'over' : 'counting'
        else if (state === 'counting' && ++lost === TRIAL.probes) {
          state = 'over'
          onLossy()
        }
      }
      for (let probes = 0; probes < TRIAL.probes; probes++) this.probe(store, then)
      this.#timers.set(TRIAL.intervalMs, () => round(number + 1))
    }
    round(0)
  }

  isUnreachable(store: StoreId): boolean {
    return this.#peer(store)?.path === 'broken'
  }

  /**
   * Probes a store until it responds. The path is broken once it has not done so for 2 s in which other stores have
   * responded promptly, and no data has moved on the link. A pause of this process counts as one step.
   */
  doubt(store: StoreId): void {
    const { clock, slowdown, movedAt, pathChanged } = this.#components
    const peer = this.#peer(store)
    if (peer?.path !== 'open') return
    peer.path = 'doubted'
    let state: 'alone' | 'witnessed' | 'over' = 'witnessed'
    /** Negative during the grace period after an outage. */
    let silentMs = 0
    const onResponse = (): void => {
      if (state === 'over') return
      state = 'over'
      const wasBroken = peer.path === 'broken'
      peer.path = 'open'
      if (wasBroken) pathChanged(store)
    }
    const onWitness = (delayMs: number): void => {
      if (state === 'alone' && delayMs < TIMING.path.stepMs) state = 'witnessed'
    }
    const judge = (since: number): void => {
      const { takeoverMs, failover } = this.#options
      silentMs = Math.max(
        -TIMING.path.graceMsMax,
        silentMs + (state === 'witnessed' ? TIMING.path.stepMs : -TIMING.path.stepMs)
      )
      if (movedAt(store) > since) silentMs = Math.min(silentMs, 0)
      const limitMs =
        this.#isCalm && failover !== 'timed' ? TIMING.path.limitMs : Math.max(TIMING.path.limitMs, takeoverMs)
      if (silentMs < limitMs * slowdown.factor) {
        state = 'alone'
        for (const witness of this.#witnesses(store, ({ path }) => path === 'open')) this.probe(witness, onWitness)
        return
      }
      peer.path = 'broken'
      pathChanged(store)
      this.onBroken?.(store)
      this.#scheduleSurvey()
    }
    const step = (): void => {
      const since = clock.now()
      this.probe(store, onResponse)
      this.#timers.set(TIMING.path.stepMs + distanceOf(peer), () => {
        if (state === 'over' || this.#peer(store) !== peer) return
        step()
        if (peer.path === 'doubted') judge(since)
      })
    }
    step()
  }

  /**
   * A lasting cut rarely breaks only one path, and in a large cluster most paths carry no regular traffic. Without a
   * survey, each of them would cost a call a timeout, at the caller and again at every relay on its side.
   */
  #scheduleSurvey(): void {
    if (this.#isSurveyPending) return
    this.#isSurveyPending = true
    this.#timers.set(TIMING.path.surveyAfterMs, () => {
      this.#isSurveyPending = false
      const stores = [...this.#components.roster.peers.keys()]
      if (stores.some(store => this.isUnreachable(store))) for (const store of stores) this.doubt(store)
    })
  }

  /** The other stores that were heard from last. Those with an overdue probe may not hear this node, and come last. */
  #witnesses(store: StoreId, mayServe: (peer: Peer) => boolean = () => true): StoreId[] {
    const { self, peers } = this.#components.roster
    const dueAt = this.#components.clock.now() - TIMING.path.stepMs
    const isOverdue = ({ probes }: Peer): boolean => (probes[0]?.sentAt ?? Infinity) <= dueAt
    return [...peers]
      .filter(([other, peer]) => other !== store && other !== self && mayServe(peer))
      .sort(([, a], [, b]) => Number(isOverdue(a)) - Number(isOverdue(b)) || b.heardAt - a.heardAt)
      .slice(0, WITNESSES)
      .map(([witness]) => witness)
  }

  #runCheck(store: StoreId, peer: Peer, since: number): void {
    const { clock, slowdown } = this.#components
    const { onSilent, reporters } = peer.check!
    let hasWitness = false
    for (const witness of this.#witnesses(store)) this.probe(witness, () => (hasWitness = true))
    const step = (probes: number): void => {
      const isSilent = this.#peer(store) === peer && !this.#isHeardSince(store, since)
      if (isSilent && probes < Math.floor(CHECK_PROBES * slowdown.factor)) {
        if (probes > 0 && reporters.size > 0) {
          this.onSuspicion?.(store, reporters)
          reporters.clear()
        }
        this.probe(store)
        this.#timers.set(TIMING.check.stepMs + distanceOf(peer), () => step(probes + 1))
        return
      }
      peer.check = undefined
      if (!(isSilent && hasWitness) || !this.#isCalm) return
      peer.silentAt = clock.now()
      for (const callback of onSilent) callback(store)
      this.doubt(store)
    }
    step(0)
  }

  #isHeardSince(store: StoreId, since: number): boolean {
    return this.#peer(store)!.heardAt > since || this.#components.movedAt(store) > since
  }
}
