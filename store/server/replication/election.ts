/**
 * Decides which store leads a group. Stores do not compete: the group's agreed order decides (rule S4).
 *
 * A live leader stays in office. Without one, the first live store in the group's order becomes a candidate. Stores
 * learn of leaders at different times, so a store that has no leader asks the store that it expects to lead. The
 * receiver becomes a candidate if the sender knows the highest ballot. A store that does not respond within
 * `takeoverMs` is passed over.
 *
 * A leader that has exited or vanished is replaced before membership removes it (see ../liveness/failover.ts).
 * A slow leader transfers its leadership (transfer/handover.ts). Its fault may prevent that, so the fit members relieve
 * it after a while, in the group's order, if they can be elected without it (rule S27).
 *
 * A *stranded* store gets no responses from a majority of its group. It does not lead, and nominates one of those
 * members, which may still hear it. No store deposes a leader that was elected while it was unreachable (rule S38).
 *
 * The store that started a generation's highest ballot has that ballot on disk, so it runs again by itself after a
 * restart. If it has left the configuration, all stores that know the ballot expect the same successor.
 *
 * Three states change independently. test/unit/store/server/replication/transcripts/election.txt shows them at work.
 *
 *     state    from        to          when
 *     request  none        unanswered  this store asks the expected leader to lead. It takes over after `takeoverMs`
 *              unanswered  none        the leader responds, or a higher ballot, a generation or a view arrives
 *     relief   none        due         a tick finds that this store may take over from a slow leader
 *              due         none        that store is no longer slow, or a generation begins
 *     leader   any         working     a message or a view change shows a leader at work, so polls can be rare
 *              working     stopping    a poll is due, and the log ends with a stop sign that has not committed
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import { unfitStores, whoMayLead } from '../liveness/evidence/who-may-lead.ts'
import type { EffectQueue } from './protocol/effects.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import { compareBallots, NO_BALLOT, sameMembers } from '../log/entries.ts'
import type { ReplicaCallbacks } from './state/inputs.ts'
import type { ReplicaState } from './state/replica-state.ts'
import { RetryTimer } from '../plane/retry-timer.ts'
import type { SurplusReplica } from './transfer/replica-release.ts'
import { mark } from './protocol/marks.ts'

/** After a view change, a new leader gets this many times `retryMs` before it is asked to lead. */
const PATIENCE_RETRIES = 3
/** The longest retry delay, as a multiple of `retryMs`. */
const RETRY_FACTOR_MAX = 4
/**
 * A live leader announces the next group and releases replicas unasked. In case such a message is lost, a store asks
 * after this many times `retryMs`: very soon after a stop sign, soon once the generation may be ending, and rarely
 * during its transfers, which can take hours.
 */
const POLL_RETRIES = Object.freeze({ stopping: 2, ending: 10, transferring: 30 })
/**
 * The first fit member gives a slow leader this many times `retryMs` to transfer its leadership, the second twice as
 * long, and so on. Each takeover that does not last doubles the wait, up to `RELIEF_DOUBLINGS_MAX` times.
 */
const RELIEF_RETRIES = 3
const RELIEF_DOUBLINGS_MAX = 6
const NONE = Object.freeze({ kind: 'none' })

/** `ballot` was the highest when this store asked, and `since` is the time of the first request with that ballot. */
type Request = typeof NONE | Readonly<{ kind: 'unanswered'; ballot: Ballot; since: number }>
/** A slow store has held `ballot` since `since`, and this store has taken over from it `takeovers` times. */
type Relief = typeof NONE | Readonly<{ kind: 'due'; ballot: Ballot; since: number; takeovers: number }>
/** The latest leader that was seen at work, when, and since when its stop sign has been noticed. */
type Sighting = Readonly<{ generation: number; ballot: Ballot; at: number }>
type Seen = typeof NONE | (Sighting & ({ kind: 'working' } | { kind: 'stopping'; since: number }))

export class Election {
  readonly #state: ReplicaState
  readonly #out: EffectQueue
  readonly #callbacks: ReplicaCallbacks
  readonly #surplus: SurplusReplica
  /** The next request, if one is needed, follows this wait. Its length is multiplied by the slowdown at each tick. */
  #waitingSince = -Infinity
  #waitMs = 0
  readonly #retryTimer: RetryTimer
  #request: Request = NONE
  #relief: Relief = NONE
  #leader: Seen = NONE
  /** The latest ballot that another member has reported while its owner was unreachable from here. */
  #beyondCut: Ballot | undefined
  /** The first request to lead that this store has left to a fit member since a fit one last led. */
  #passedOn: Readonly<{ ballot: Ballot; since: number }> | undefined

  constructor(state: ReplicaState, out: EffectQueue, callbacks: ReplicaCallbacks, surplus: SurplusReplica) {
    this.#state = state
    this.#out = out
    this.#callbacks = callbacks
    this.#surplus = surplus
    this.#retryTimer = new RetryTimer(state.options.retryMs, RETRY_FACTOR_MAX)
  }

  /** Returns the presumed leader: the owner of the highest ballot if it is live, otherwise the best member to ask. */
  expected(): StoreId | undefined {
    const { group, view, highestBallot, superseded } = this.#state
    if (group === undefined || view === undefined) return undefined
    if (superseded) return view.live.has(view.forced!.store) ? view.forced!.store : undefined
    const best =
      this.#hasLeader && !this.#declines ? highestBallot.store : whoMayLead(this.#state, { kind: 'request' })[0]
    return best === this.#state.self ? (this.#heir ?? best) : best
  }

  /** The member that should lead instead of this store, if this store is stranded. */
  get #heir(): StoreId | undefined {
    const { group, peers, self, isMember } = this.#state
    const isUnreachable = (store: StoreId): boolean => peers.isUnreachable(store)
    if (!isMember || !group!.members.some(isUnreachable)) return undefined
    return whoMayLead(this.#state, { kind: 'stranded', self, unreachable: group!.members.filter(isUnreachable) })[0]
  }

  get isStranded(): boolean {
    return this.#heir !== undefined
  }

  /** True if the leader's silence means nothing: it has won another member's promise since it became unreachable. */
  get #isLeaderBeyondCut(): boolean {
    const { highestBallot, peers } = this.#state
    return this.#beyondCut === highestBallot && peers.isUnreachable(highestBallot.store)
  }

  /** The members that may take over, if the highest ballot belongs to a slow store that the group can do without. */
  get #successors(): readonly StoreId[] {
    const { store } = this.#state.highestBallot
    return unfitStores(this.#state).has(store) ? whoMayLead(this.#state, { kind: 'relief', of: store }) : []
  }

  /** True if this store would be expected to start leading, but is slow. It asks a fit member instead. */
  get #declines(): boolean {
    return (
      this.#state.highestBallot.store === this.#state.self && !this.#callbacks.isLeading && this.#successors.length > 0
    )
  }

  /** This store's position among the members that may take over from a slow leader, or -1. */
  get #reliefRank(): number {
    const { slow, self } = this.#state
    if (slow.stores.size === 0) return -1
    return this.#state.hasBase && !this.#state.isDamaged ? this.#successors.indexOf(self) : -1
  }

  #relieveSlowLeader(now: number): void {
    const { highestBallot: ballot, options, slowdown, slow } = this.#state
    if (this.#relief.kind === 'due' && !slow.stores.has(this.#relief.ballot.store)) this.#relief = NONE
    const rank = this.#reliefRank
    if (rank < 0) return
    const takeovers = this.#relief.kind === 'due' ? this.#relief.takeovers : 0
    if (this.#relief.kind === 'none' || this.#relief.ballot !== ballot)
      this.#relief = { kind: 'due', ballot, since: now, takeovers }
    const retries = (rank + 1) * RELIEF_RETRIES * 2 ** Math.min(takeovers, RELIEF_DOUBLINGS_MAX)
    if (now - this.#relief.since < retries * options.retryMs * slowdown.factor) return
    this.#relief = { kind: 'due', ballot, since: now, takeovers: takeovers + 1 }
    mark('election: relieves a slow leader')
    this.lead(now, true)
  }

  /** Becomes a candidate with a new ballot if this store is the expected leader, or if `force` is set. */
  lead(now: number, force = false): void {
    const state = this.#state
    const { view, highestBallot, self } = state
    if (state.closing.stores.has(self)) return
    if (state.superseded || this.#callbacks.isLeading || !state.isMember) return
    if (!force && this.expected() !== self) return
    if (view === undefined || state.missingMajority() !== undefined || this.isStranded) return
    const epoch = Math.max(view.epoch, highestBallot.epoch)
    const attempt = highestBallot.epoch === epoch ? highestBallot.attempt + 1 : 1
    this.#callbacks.startLeading(now, { epoch, attempt, store: self }, false)
  }

  /**
   * Starts leading with the generation's inherited ballot, if that belongs to this store. Called only in the step that
   * enters the generation, so the ballot is started at most once. A store that cannot start it then needs a higher
   * ballot later. If the ballot belongs to a crashed or slow store, the first fit member becomes a candidate instead.
   */
  inherit(now: number): void {
    const { view, promised: ballot, highestBallot, self, hasBase, crashed } = this.#state
    this.#relief = NONE
    // A crashed store keeps its slots until membership removes it, and its crash is not reported again.
    if (crashed.has(highestBallot.store) && this.#state.hasMajorityWithout(crashed)) return this.onCrashes(now)
    // A store that has just joined may not know yet that the owner of the highest ballot is slow.
    const [successor] = this.#successors
    if (successor === self) this.lead(now, true)
    else if (successor !== undefined) this.#ask(successor, highestBallot)
    if (ballot.store !== self || this.#declines || compareBallots(highestBallot, ballot) !== 0) return
    if (this.#state.missingMajority() !== undefined || !hasBase || view?.live.has(self) !== true) return
    this.#callbacks.startLeading(now, ballot, true)
  }

  /** True if this store may have to lead if `store` crashes: `store` leads, or precedes it in the group's order. */
  mayLeadAfter(store: StoreId): boolean {
    const { group, isMember, self } = this.#state
    if (!isMember || this.#callbacks.isLeading) return false
    const { members } = group!
    return this.expected() === store || (members.includes(store) && members.indexOf(store) < members.indexOf(self))
  }

  /**
   * If the leader has crashed, the next store in the group's order becomes a candidate immediately, without waiting for
   * a view change. A candidate that lacks entries then defers to the store with the most advanced log.
   */
  onCrashes(now: number): void {
    const { self, crashed } = this.#state
    const leader = this.expected()
    if (leader === undefined || !crashed.has(leader) || this.#isLeaderBeyondCut) return
    const [next] = whoMayLead(this.#state, { kind: 'crash' })
    if (next === self) {
      mark('election: takes over after a crash')
      this.lead(now, true)
    }
  }

  /** Forgets unanswered requests, because the leader or the configuration has changed. */
  leaderChanged(): void {
    this.#endRequest(1)
  }

  /** Any message from the current leader counts as a response to all requests. */
  heardFromLeader(): void {
    if (!this.#isLeaderBeyondCut) this.#beyondCut = undefined
    if (this.#passedOn !== undefined && this.#hasFitLeader) this.#passedOn = undefined
    this.#endRequest(POLL_RETRIES.ending)
  }

  /** Notes a message that only a working leader sends. */
  sawLeader(now: number, { generation, ballot }: { readonly generation: number; readonly ballot: Ballot }): void {
    this.#leader = { kind: 'working', generation, ballot, at: now }
  }

  #wait(now: number, ms: number): void {
    this.#waitingSince = now
    this.#waitMs = ms
  }

  /** The next request may follow after `retries` times the retry delay. */
  #endRequest(retries: number): void {
    if (this.#request.kind === 'none') return
    this.#request = NONE
    this.#retryTimer.reset()
    this.#wait(this.#state.now, retries * this.#retryTimer.delayMs)
  }

  /** Called when a request was rejected with a higher ballot. Asks that ballot's owner immediately, if still needed. */
  onRedirect(now: number): void {
    const { highestBallot, peers } = this.#state
    if (peers.isUnreachable(highestBallot.store)) {
      mark('election: the leader is beyond a cut')
      this.#beyondCut = highestBallot
    }
    if (this.#request.kind === 'none') this.sendRequest(now)
  }

  viewChanged(now: number): void {
    const { data, group, highestBallot, options, view } = this.#state
    this.#retryTimer.reset()
    // The member that has left may have been the only one that could find the leader missing.
    if (group?.members.some(store => !view!.live.has(store)) === true) this.#beyondCut = undefined
    // A leader that has been at work and stays in office has no reason to send anything until its transfers end.
    if (this.#hasLeader && (data?.log.last ?? 0) > group!.base)
      this.sawLeader(now, { generation: group!.generation, ballot: highestBallot })
    // A new leader sees the same view change, so give it time to start before asking. A leader that stays in office
    // needs no request.
    const retries = this.#hasLeader ? POLL_RETRIES.ending : PATIENCE_RETRIES
    this.#wait(now, retries * options.retryMs)
  }

  /**
   * True if this store only waits for the transfers of a leader that it has seen recently, and sees no sign that the
   * generation is ending. A poll would most likely bring no news.
   */
  #awaitsTransfers(now: number): boolean {
    const { data, group, highestBallot, isMember, superseded, options, slowdown } = this.#state
    if (superseded || !this.#hasLeader || this.#declines || this.#request.kind === 'unanswered') return false
    const seen = this.#leader
    const retryMs = options.retryMs * slowdown.factor
    if (seen.kind === 'none' || now - seen.at >= POLL_RETRIES.transferring * retryMs) return false
    if (seen.generation !== group!.generation || compareBallots(seen.ballot, highestBallot) !== 0) return false
    if (data === undefined) return true
    if (!isMember) return !this.#surplus.present && now - seen.at < POLL_RETRIES.ending * retryMs
    if (data.log.last === data.commit || data.log.entry(data.log.last)!.body.kind !== 'stop') return true
    // The next group follows the stop sign by one round trip.
    this.#leader = seen.kind === 'stopping' ? seen : { ...seen, kind: 'stopping', since: now }
    return now - this.#leader.since < POLL_RETRIES.stopping * retryMs
  }

  /**
   * True if the owner of the highest known ballot is in the group and in the configuration. A slow store also trusts a
   * ballot from a later configuration: with a hung disk it never enters that one, and would depose every joiner.
   */
  get #hasLeader(): boolean {
    const { group, view, highestBallot, slow, self } = this.#state
    if (group?.members.includes(highestBallot.store) !== true) return false
    return view!.live.has(highestBallot.store) || (highestBallot.epoch > view!.epoch && slow.stores.has(self))
  }

  tick(now: number): void {
    const { options, hasBase, slowdown, self } = this.#state
    if (this.#callbacks.isLeading) return
    this.lead(now)
    this.#relieveSlowLeader(now)
    if (this.#callbacks.isLeading) return
    if (now >= this.#waitingSince + this.#waitMs * slowdown.factor) this.sendRequest(now)
    if (this.#request.kind === 'none') return
    // After a repair, the leader gets the full time to respond.
    if (this.#isLeaderBeyondCut || this.isStranded) this.#request = { ...this.#request, since: now }
    if (now - this.#request.since < options.takeoverMs || !hasBase) return
    // A slow store's own fault is the likelier reason for the silence, so it leaves the takeover to the others.
    const isSlow = unfitStores(this.#state).has(self)
    if (isSlow && whoMayLead(this.#state, { kind: 'relief', of: this.expected() ?? self }).length > 0) return
    mark('election: takes over from a silent leader')
    this.lead(now, true)
  }

  /**
   * Asks the expected leader to lead, and whether a surplus replica may be deleted. `tick` retries until there is a
   * response.
   */
  sendRequest(now: number): void {
    if (!this.#needsRequest || this.#awaitsTransfers(now)) return
    const { group, superseded } = this.#state
    if (group === undefined || superseded) this.#askSlotHolders(now)
    else this.#requestLeader(now, this.#surplus.present ? this.#surplus.ask() : 0)
  }

  /** True if no leader is known, the group does not match the latest placement yet, or this replica may be surplus. */
  get #needsRequest(): boolean {
    const { group, view, highestBallot, self, superseded } = this.#state
    if (view === undefined || this.#callbacks.isLeading || !view.live.has(self)) return false
    if (superseded) return true
    // A store has no group if it lost its slot during a transfer, before it learned of any group.
    const isSurplus = this.#surplus.present
    if (isSurplus || group === undefined) return isSurplus
    if (this.#request.kind === 'unanswered' || !view.live.has(highestBallot.store) || this.#declines) return true
    if (highestBallot.store === self && this.isStranded) return true
    return view.slots.length > 0 && view.epoch >= group.epoch && !sameMembers(group.members, view.slots)
  }

  /** True if ticks have nothing to do until the next input. */
  get idle(): boolean {
    const { view, self, isMember } = this.#state
    return view !== undefined && !this.#needsRequest && !(isMember && this.expected() === self) && this.#reliefRank < 0
  }

  /** True if a tick would at most poll a live leader for lost news, which can wait. */
  get canDeferTick(): boolean {
    const { view, superseded, highestBallot, self } = this.#state
    const isFollowing = view !== undefined && this.#hasLeader && highestBallot.store !== self && !superseded
    return (isFollowing && this.#request.kind === 'none' && this.#reliefRank < 0) || this.idle
  }

  /** Checks on the leader, so that another store takes over if it does not respond. */
  askForLeader(now: number): void {
    if (this.#request.kind === 'none') this.#requestLeader(now, 0)
  }

  /** @param releaseId the release id if this store asks whether it may delete its replica, otherwise 0 */
  #requestLeader(now: number, releaseId: number): void {
    const { highestBallot, self, superseded } = this.#state
    const to = this.expected()
    if (to === undefined || to === self || superseded) {
      this.#askSlotHolders(now)
      return
    }
    this.#scheduleNext(now)
    if (!this.#state.view!.live.has(to)) return
    if (this.#request.kind === 'none' || compareBallots(this.#request.ballot, highestBallot) !== 0)
      this.#request = { kind: 'unanswered', ballot: highestBallot, since: now }
    else this.#state.peers.doubt(to)
    this.#ask(to, highestBallot, releaseId)
  }

  #ask(to: StoreId, seen: Ballot, releaseId = 0): void {
    this.#out.send(to, { kind: 'transferLeader', generation: this.#state.group?.generation ?? 0, seen, releaseId })
  }

  #scheduleNext(now: number): void {
    this.#wait(now, this.#retryTimer.delayMs)
    this.#retryTimer.missed()
  }

  /**
   * Asks the stores that the placement assigns to the partition. This store knows no other live member, so its
   * generation may have ended without it. A store that knows a later generation responds with that group.
   */
  #askSlotHolders(now: number): void {
    const { view, self } = this.#state
    const { slots, forced, live } = view!
    this.#scheduleNext(now)
    for (const store of new Set([...slots, ...(forced === undefined ? [] : [forced.store])]))
      if (store !== self && live.has(store)) this.#ask(store, NO_BALLOT)
  }

  /** Handles a request to lead while this store is not leading. `seen` is the highest ballot that the sender knows. */
  onTransferLeader(now: number, from: StoreId, seen: Ballot): void {
    this.#callbacks.observeBallot(now, seen)
    const { highestBallot, group } = this.#state
    // A sender that knows only a lower ballot cannot know who should lead. Otherwise a stale message could depose a
    // healthy leader. A stranded store refuses with the sender's own ballot, so that the sender does not wait for it.
    if (compareBallots(seen, highestBallot) < 0 || this.isStranded) {
      this.#out.send(from, { kind: 'refused', generation: group!.generation, promised: highestBallot })
      return
    }
    // With this store's own ballot, the message is only a poll.
    if (!this.#declines && !this.#passOn(now, from)) this.lead(now, true)
  }

  /**
   * If this store and the owner of the highest ballot are both slow, leaves a request to lead to the first fit member,
   * and returns true. A sender that has just joined may not know that this store is slow.
   *
   * That member gets only one chance, because the sender may have chosen this store with reason: the fit member may be
   * cut off, or this store may have the only complete log or the only intact data.
   */
  #passOn(now: number, from: StoreId): boolean {
    const { highestBallot, options, slowdown, self } = this.#state
    const [successor] = unfitStores(this.#state).has(self) ? this.#successors : []
    if (successor === undefined) return false
    const { ballot, since } = (this.#passedOn ??= { ballot: highestBallot, since: now })
    if (ballot !== highestBallot || now - since >= RELIEF_RETRIES * options.retryMs * slowdown.factor) return false
    if (from === ballot.store) {
      mark('election: a slow store passes a request on')
      this.#ask(successor, ballot)
    }
    return true
  }

  /** True if the owner of the highest ballot is fit, and has won its election. */
  get #hasFitLeader(): boolean {
    const { highestBallot, lastPosition } = this.#state
    return (
      compareBallots(lastPosition.ballot, highestBallot) === 0 && !unfitStores(this.#state).has(highestBallot.store)
    )
  }

  /** Handles a store's announcement that it leads with `ballot`. */
  onLeading(now: number, ballot: Ballot): void {
    this.#callbacks.observeBallot(now, ballot)
    if (compareBallots(ballot, this.#state.highestBallot) === 0) this.heardFromLeader()
  }

  get states(): Readonly<{ request: Request; relief: Relief; leader: Seen }> {
    return { request: this.#request, relief: this.#relief, leader: this.#leader }
  }

  /** Throws if an invariant is broken. */
  invariants(): void {
    const { group, highestBallot, isMember, self } = this.#state
    for (const state of [this.#request, this.#relief])
      if (state.kind !== 'none' && (group === undefined || compareBallots(state.ballot, highestBallot) > 0))
        throw new Error('invariant: a request or a relief concerns a known ballot of the current generation')
    if (this.#relief.kind === 'due' && (!isMember || this.#relief.ballot.store === self))
      throw new Error('invariant: only another member relieves a slow leader')
  }
}
