/**
 * Moves a partition to the group that the placement wants, or moves leadership to the preferred member. To change the
 * group, the leader transfers the data to the new stores, pauses writes, and logs the stop sign that ends the
 * generation.
 *
 * The stop sign at index s + 1 is proposed only once a majority of the next group durably has all entries up to s (rule
 * S5). Stores that are in both groups count too. Any majority of the next group then includes the whole state, so its
 * first leader cannot start without an acknowledged write. Usually all live members have it.
 *
 * next-group.ts chooses the next members, and verification.ts has the replicas compared before the members change.
 *
 * Until the stop sign is proposed, a newer placement simply replaces the target. Stores that are still wanted keep what
 * they have received.
 *
 * The leader recomputes its `Goal` at every step, even during a pause. These are the stages on the way to it, and
 * test/unit/store/server/replication/transcripts/handover.txt shows them at work:
 *
 *     from       to         when
 *     preparing  paused     the next leader or group has nearly caught up, and `retryAt` has passed
 *     paused     preparing  the pause has reached its time limit, the nominee refuses, or there is no goal any more
 *     paused     stopped    the next group has all entries, and the stop sign is proposed
 *     paused     (the end)  the next leader has all entries and is nominated. Its ballot ends the term
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../../membership/model/index.ts'
import { whoMayLead } from '../../liveness/evidence/who-may-lead.ts'
import type { TransferChunk, EffectQueue, ComparisonFindings } from '../protocol/effects.ts'
import type { StoredValues } from '../../log/item-block.ts'
import { type Group, sameMembers } from '../../log/entries.ts'
import type { GroupMessage } from '../protocol/messages.ts'
import type { PartitionView, ReplicaState } from '../state/replica-state.ts'
import type { LeaderModule, Term } from '../state/term.ts'
import { DamagedMembers } from './damaged-members.ts'
import { type Grace, graceOf } from './grace-period.ts'
import { hasSpareGeneration, type Joiners, nextMembers } from './next-group.ts'
import type { ReplicaSlot } from './replica-slot.ts'
import { TransferSender } from './sender.ts'
import type { SentItems } from '../../log/sent-items.ts'
import { Verification } from './verification.ts'
import type { HandoverState } from '../../../protocol/cluster/status-parts.ts'
import { ShortMap } from '../../../base/short-map.ts'
import { mark } from '../protocol/marks.ts'

/** The longest write pause, as a multiple of `pauseMsMax`. */
const PAUSE_FACTOR_MAX = 16
/**
 * Once a majority of the next group, including its first leader, has all entries, the pause lasts up to this long in
 * total so that the rest can catch up. After that the next leader catches them up while it serves.
 */
const STRAGGLERS_MS = 20

/** Another leader, or the `next` group. Its `present` members are live, and the stop sign waits for the `awaited`. */
type Goal = { readonly kind: 'leader'; readonly store: StoreId } | GroupGoal
type GroupGoal = { readonly kind: 'group' } & Readonly<Record<'next' | 'present' | 'awaited', readonly StoreId[]>>
/** `nominee` was asked to lead in this pause. If it starts closing too, another store is asked. */
type Pause = Readonly<{ kind: 'paused'; since: number }> & { nominee: StoreId | undefined; hasBarrier: boolean }
type Stage = { readonly kind: 'preparing'; retryAt: number } | Pause | { readonly kind: 'stopped' }

/** What the placement and the group's order ask for, cached together with the inputs that it was derived from. */
interface Target {
  readonly view: PartitionView
  readonly group: Group
  readonly closing: ReadonlySet<StoreId>
  readonly slow: ReadonlySet<StoreId>
  /** True if the group matches the placement. */
  readonly inPlace: boolean
  /** The store that should lead the group. */
  readonly preferred: StoreId | undefined
}

export class Handover implements LeaderModule {
  readonly damaged = new DamagedMembers()
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #slot: ReplicaSlot
  readonly #senders = new ShortMap<StoreId, TransferSender>()
  /** Since when the next group or leader has been due. If there is a grace period, this is its end. */
  #wantedSince: number
  /** When the configuration last changed in this term. */
  #viewSince: number
  /** The end of the grace period for which a tick has been requested. A hold can outlast many view changes. */
  #wakeAt: number | undefined
  #stage: Stage = { kind: 'preparing', retryAt: -Infinity }
  /** The time limit for the next pause. It doubles after each failed pause, to allow for slow machines. */
  #pauseMs: number
  /** Numbers this leader's transfer messages, across all receivers. */
  #round = 0
  readonly #nextRound = (): number => ++this.#round
  /** The configuration for which the receivers were last chosen. */
  #chosenFor: PartitionView | undefined
  /** Cached, because every message needs the target. */
  #cachedTarget: Target | undefined
  /** Undefined until the group has to change, to keep leaders small. */
  #verification: Verification | undefined
  /** The latest epoch that had no generation to spare for an interim group. */
  #exhaustedEpoch = 0

  constructor(state: ReplicaState, term: Term, out: EffectQueue, slot: ReplicaSlot) {
    this.#state = state
    this.#term = term
    this.#out = out
    this.#slot = slot
    this.#wantedSince = this.#viewSince = term.startedAt
    this.#pauseMs = state.options.pauseMsMax
  }

  get #target(): Target {
    const { view, group } = this.#term
    const closing = this.#state.closing.stores
    const slow = this.#state.slow.stores
    const cached = this.#cachedTarget
    if (cached?.view === view && cached.group === group && cached.closing === closing && cached.slow === slow)
      return cached
    const inPlace = view.epoch >= group.epoch && sameMembers(view.slots, group.members)
    const [preferred] = whoMayLead(this.#state, { kind: 'preference' })
    return (this.#cachedTarget = { view, group, closing, slow, inPlace, preferred })
  }

  /** True if an election would have to wait for this store's slow disk. As the leader, it can at least serve reads. */
  get #isIrreplaceable(): boolean {
    const { slow, self } = this.#state
    if (slow.hasSlowDisk !== true || this.#isClosing) return false
    return whoMayLead(this.#state, { kind: 'relief', of: self }).length === 0
  }

  /** True if the group matches the placement. */
  get #inPlace(): boolean {
    return this.#target.inPlace
  }

  /**
   * The epoch whose placement this group certainly implements, or 0. Matching members are not enough: a returning store
   * gets its old slots back, so the placement may match a group that has ended or is about to end. The generation must
   * also be current: no stop sign is logged, and a majority confirmed the ballot after the configuration arrived.
   */
  get settledEpoch(): number {
    const { view } = this.#term
    return this.#term.serving && this.#term.confirmedEpoch >= view.epoch && this.#inPlace ? view.epoch : 0
  }

  /** Reports what the handover waits for, and the stores involved. Undefined if the group matches the placement. */
  waitsFor(
    now: number
  ): { readonly state: HandoverState; readonly stores: readonly StoreId[]; readonly until?: number } | undefined {
    const { group, view } = this.#term
    if (this.#inPlace || view.epoch < group.epoch) return undefined
    const gone = this.#term.missing()
    if (gone !== undefined) return { state: 'majority', stores: gone }
    const grace = this.#grace(now)
    if (grace !== undefined) return { state: 'grace', stores: grace.awaited, until: grace.until }
    const next = this.#nextMembers
    const missing = view.slots.filter(store => !view.live.has(store))
    if (next === undefined && view.slots.length - missing.length < majorityOf(view.slots.length))
      return { state: 'majority', stores: missing }
    const obstacle = next === undefined ? undefined : this.#verification?.obstacle(next)
    if (obstacle?.state === 'damaged') return obstacle
    const full = view.slots.filter(store => this.#lacksSpace(store) || this.#isStarved(store))
    if (next === undefined && full.length > 0) return { state: 'space', stores: full }
    const senders = [...this.#senders.values()].filter(({ target }) => !full.includes(target))
    for (const state of ['damaged', 'comparing', 'silent', 'place', 'rate', 'copying', 'deferred', 'paused'] as const) {
      const stores = senders.filter(sender => sender.state(now) === state).map(({ target }) => target)
      if (stores.length === 0) continue
      return { state, stores: state === 'damaged' || state === 'comparing' ? [this.#state.self] : stores }
    }
    const starved = full.filter(store => next?.includes(store) === true)
    return starved.length > 0 ? { state: 'space', stores: starved } : (obstacle ?? { state: 'ending', stores: [] })
  }

  /** True if `store` has or may get a replica of this partition, as far as this leader knows. */
  wants(store: StoreId): boolean {
    const { view, group } = this.#term
    if (view.epoch < group.epoch) return true
    return view.slots.includes(store) || group.members.includes(store) || this.#senders.has(store)
  }

  /**
   * True if every member durably has this generation's base and none awaits a rebuild, so that older replicas are no
   * longer needed.
   */
  allHaveBase(): boolean {
    const { group } = this.#term
    if (this.damaged.needLeader || this.mustYield) return false
    return group.members.every(member => this.#term.members.matchIndex(member) >= group.base)
  }

  /** True while any transfer is in progress. */
  get isSending(): boolean {
    return this.#senders.size > 0
  }

  /** Estimates the bytes that all transfers have left to send, given a replica's mean size. Infinite if unknown. */
  bytesLeft(replicaBytes: number): number {
    let bytes = 0
    for (const sender of this.#senders.values()) bytes += sender.bytesLeft(replicaBytes)
    return bytes
  }

  /** Some transfer still needs the entries after this index. */
  neededAfter(): number {
    let needed = Infinity
    for (const sender of this.#senders.values()) needed = Math.min(needed, sender.neededAfter)
    return needed
  }

  viewChanged(now: number, before: PartitionView | undefined): void {
    const { live, slots } = this.#term.view
    this.damaged.viewChanged(live)
    this.#verification?.expire()
    for (const sender of this.#senders.values()) sender.viewChanged()
    // Only a new target gets new patience. Otherwise a crash loop elsewhere would make the handover wait forever.
    const isSameTarget =
      before !== undefined &&
      sameMembers(before.slots, slots) &&
      slots.every(store => live.get(store) === before.live.get(store))
    this.#wantedSince = isSameTarget ? Math.min(this.#wantedSince, now) : now
    this.#viewSince = now
    if (this.#stage.kind === 'preparing') this.#stage.retryAt = -Infinity
    this.#pauseMs = this.#state.options.pauseMsMax
    this.tick(now)
  }

  /** True if the group matches the placement, the preferred store leads, and no transfer is in progress. */
  get quiescent(): boolean {
    return this.#senders.size === 0 && this.settledEpoch > 0 && this.#preferred === this.#state.self
  }

  /** True while the members' progress cannot advance the handover. */
  get ignoresMembers(): boolean {
    return this.quiescent || this.#isQueued
  }

  /**
   * True while all transfers go to new stores and wait for their turn. Most partitions spend most of a rebalance in
   * this state, so their writes must stay cheap.
   */
  get #isQueued(): boolean {
    const { view, group } = this.#term
    if (this.#senders.size === 0 || this.#chosenFor !== view || this.#transfersLeadershipFirst) return false
    for (const { isQueued, target } of this.#senders.values())
      if (!isQueued || group.members.includes(target) || this.#lacksSpace(target)) return false
    return true
  }

  get canDeferTick(): boolean {
    return this.quiescent || this.#isParked
  }

  /**
   * True while the handover needs no ticks, because it is waiting for a grace period, disk space, a permit, the rate
   * limit or a verification. Each of these wakes the replica.
   */
  get #isParked(): boolean {
    const { now, self } = this.#state
    const { view } = this.#term
    if (this.#chosenFor !== view || this.#isClosing || this.mustYield) return false
    let isIncomplete = false
    for (const sender of this.#senders.values()) {
      if (!sender.isParked) return false
      if (sender.matchIndex < 0 && view.slots.includes(sender.target)) isIncomplete = true
    }
    if (!this.#inPlace) {
      if (isIncomplete || now < this.#wantedSince) return true
      const next = this.#nextMembers
      return next === undefined ? view.slots.some(this.#lacksSpace) : this.#verification?.waits(now, next) === true
    }
    return isIncomplete && this.settledEpoch > 0 && (this.#preferred === self || this.#senders.has(this.#preferred!))
  }

  /** True while a transfer to `store` is in progress. */
  sendsTo(store: StoreId): boolean {
    return this.#senders.has(store)
  }

  /** True if a transfer to `store` gets no response. */
  isSilent(now: number, store: StoreId): boolean {
    return this.#senders.get(store)?.state(now) === 'silent'
  }

  /** True while leadership should move to another member of the current group. */
  get isTransferringLeadership(): boolean {
    const { self } = this.#state
    return this.#term.serving && this.#transfersLeadershipFirst && (this.#preferred ?? self) !== self
  }

  /**
   * True if moving leadership takes priority over changing the group: the group matches the placement, or this store is
   * closing or damaged and cannot wait.
   */
  get #transfersLeadershipFirst(): boolean {
    return this.#inPlace || this.#isClosing || this.mustYield
  }

  /** True if this leader's data is damaged and another member can lead. It then serves nothing (rule D3). */
  get mustYield(): boolean {
    return this.#state.isDamaged && this.#undamagedLeader !== undefined
  }

  /** The best leader among the members that are not known to be damaged, if there is any. */
  get #undamagedLeader(): StoreId | undefined {
    const { self, isDamaged } = this.#state
    const { group, members } = this.#term
    const intact = [this.#target.preferred ?? self, self, ...group.members].filter(store =>
      store === self ? !isDamaged : this.damaged.treatmentOf(store) === undefined && !members.isLagging(store)
    )
    return whoMayLead(this.#state, { kind: 'damage', intact })[0]
  }

  get #isClosing(): boolean {
    return this.#state.closing.stores.has(this.#state.self)
  }

  /** The store that should lead the group. */
  get #preferred(): StoreId | undefined {
    if (this.damaged.isEmpty && !this.#state.isDamaged)
      return this.#isIrreplaceable ? this.#state.self : this.#target.preferred
    return this.#undamagedLeader ?? (this.#isClosing ? this.#target.preferred : this.#state.self)
  }

  tick(now: number): void {
    if (this.settledEpoch > 0) this.#slot.leadsPlacement(this.settledEpoch)
    const someLagging = this.#term.group.members.some(member => this.#term.members.isLagging(member))
    // The common case: the group matches the placement, and no member is lagging or damaged.
    if (this.#senders.size === 0 && this.#inPlace && !someLagging && this.damaged.isEmpty) return
    this.#chooseReceivers(now)
    for (const sender of this.#senders.values()) sender.tick(now)
  }

  /** The grace period, if it defers a transfer (see grace-period.ts). Transfers that have already started continue. */
  #grace(now: number): Grace | undefined {
    const grace = graceOf(now, this.#term.group, this.#term.view, this.#state.options.rereplicateAfterMs)
    return grace?.waiting.some(store => !this.#senders.has(store)) === true ? grace : undefined
  }

  /** True for a store that must not join the group: its disk is nearly full, or has no room for this replica. */
  readonly #lacksSpace = (store: StoreId): boolean => {
    const { quotas } = this.#state
    const { group, view } = this.#term
    return (quotas.isFull(store) || quotas.refuses(store, view.partition)) && !group.members.includes(store)
  }

  /** True for a member whose transfer may never finish: with a nearly full disk, it drops chunks and entries. */
  #isStarved(store: StoreId): boolean {
    return this.#state.quotas.isFull(store) && this.#senders.has(store)
  }

  readonly #joiners: Joiners = { isFull: this.#lacksSpace, isSilent: store => this.isSilent(this.#state.now, store) }

  /** Undefined while the stores that should join cannot. */
  get #nextMembers(): readonly StoreId[] | undefined {
    return nextMembers(this.#term.group, this.#term.view, this.#joiners)
  }

  /** Starts and stops transfers to match the stores that need one now. */
  #chooseReceivers(now: number): void {
    const { phase, members, view, group } = this.#term
    if (phase === 'candidate' || phase === 'deferring') return
    const { self } = this.#state
    /** By store, the epoch in which it got its slot. */
    const needed = new Map<StoreId, number>()
    for (const member of group.members)
      if (member !== self && (members.isLagging(member) || this.damaged.treatmentOf(member) === 'rebuild'))
        needed.set(member, group.epoch)
    // A leader whose configuration is older than its group must not act on that outdated placement.
    if (view.epoch >= group.epoch && this.#term.serving) {
      this.#chosenFor = view
      const deferred = this.#grace(now)?.waiting.filter(store => !this.#senders.has(store)) ?? []
      view.slots.forEach((store, index) => {
        if (this.#lacksSpace(store)) return
        if ((!group.members.includes(store) && !deferred.includes(store)) || needed.has(store))
          needed.set(store, view.slotEpochs[index]!)
      })
    }
    for (const member of group.members) if (this.#state.quotas.refuses(member, view.partition)) needed.delete(member)
    if (this.mustYield) needed.clear()
    for (const [store, sender] of this.#senders) {
      if (needed.has(store) && view.live.get(store) !== sender.incarnation) mark('handover: a receiver has restarted')
      // A restarted receiver may not have what its previous process had.
      if (!needed.has(store) || view.live.get(store) !== sender.incarnation) this.#stopSender(sender)
    }
    for (const [store, transfer] of needed) {
      if (!view.live.has(store) || this.#senders.has(store)) continue
      this.#senders.set(store, new TransferSender(this.#state, this.#term, this.#out, this.#nextRound, store, transfer))
    }
  }

  #stopSender(sender: TransferSender): void {
    sender.stop()
    this.#senders.delete(sender.target)
  }

  /** Handles a receiver's progress report. */
  onTransferAck(now: number, from: StoreId, message: GroupMessage & { kind: 'transferAck' }): void {
    const sender = this.#senders.get(from)
    if (sender === undefined) return
    sender.onTransferAck(now, message)
    const { members } = this.#term
    if (!this.#term.group.members.includes(from) || sender.matchIndex < 0) return
    this.damaged.rebuilt(from)
    members.caughtUp(now, from, sender.matchIndex)
    if (!members.isLagging(from)) this.#stopSender(sender)
  }

  /** Starts the transfer that a receiver had deferred. */
  due(now: number, from: StoreId): void {
    this.#senders.get(from)?.due(now)
  }

  /** Handles the result of any comparison, unless it found this leader damaged and another member intact. */
  compared(now: number, damaged: readonly StoreId[], isLeaderGood: boolean): void {
    this.damaged.compared(damaged, isLeaderGood)
    this.#verification?.expire()
    for (const sender of this.#senders.values()) sender.compared()
    this.tick(now)
    // A parked handover has to look at the result.
    if (!this.#inPlace) this.#out.wake(1)
  }

  /** Handles the end of the comparison that `#verify` requested. */
  verified(now: number, findings: ComparisonFindings | undefined, copiesDiffer = false): void {
    const verification = this.#verification!
    if (findings === undefined && verification.isOfCopies) {
      mark('handover: the comparison of copies fails')
      verification.abandon()
      for (const sender of this.#senders.values()) sender.forgetSent(copiesDiffer)
    } else if (verification.finished(now, findings).state === 'silent') {
      // Members that have moved on to a later generation only decline a comparison, but reject a confirmation.
      this.#term.confirm(() => {})
    }
    // A damaged receiver has marked its data. A new sender learns that it needs a full transfer.
    for (const store of findings?.damaged ?? []) {
      const sender = this.#senders.get(store)
      if (sender !== undefined && !this.#term.group.members.includes(store)) {
        mark('handover: a receiver is damaged')
        this.#stopSender(sender)
      }
    }
    this.tick(now)
  }

  /** Passes a chunk read from disk to the transfer that requested it. */
  onChunkRead(token: number, chunk: TransferChunk | undefined): void {
    for (const sender of this.#senders.values()) if (sender.onChunkRead(token, chunk)) return
  }

  /** Handles the result of a disk read. Returns false if no transfer requested it. */
  keysRead(now: number, token: number, values: StoredValues): boolean {
    for (const sender of this.#senders.values()) if (sender.keysRead(now, token, values)) return true
    return false
  }

  committed(now: number): void {
    if (this.isSending) for (const sender of this.#senders.values()) sender.committed(now)
  }

  /** The index up to which a member or a receiver has the log, or -1 if unknown. */
  #matchIndex(store: StoreId): number {
    return this.#term.group.members.includes(store)
      ? this.#term.members.matchIndex(store)
      : (this.#senders.get(store)?.matchIndex ?? -1)
  }

  /**
   * True if a store has all entries up to `seq`, and would keep them through a power loss. Receivers report only synced
   * progress.
   */
  #hasSynced(store: StoreId, seq: number): boolean {
    const { group, members } = this.#term
    return (group.members.includes(store) ? members.syncedIndex(store) : this.#matchIndex(store)) >= seq
  }

  /** Pauses writes once the next group or leader has nearly caught up, and finishes the handover during the pause. */
  progress(now: number): void {
    const { serving, view, group, data } = this.#term
    if (!serving || view.epoch < group.epoch || view.slots.length === 0) return
    const goal = this.#transfersLeadershipFirst ? this.#prepareLeader(now) : this.#prepareGroup(now)
    const pause = this.#stage
    if (pause.kind !== 'paused') return
    const expired = now >= pause.since + this.#pauseLimitMs
    if (goal !== undefined && data.commit === data.log.last) {
      if (goal.kind === 'leader') this.#nominate(pause, goal.store)
      else if (this.#endGeneration(now, pause, goal, expired)) return
    }
    if (expired) mark('handover: a pause expires')
    if (goal === undefined || expired) this.#endPause(now)
  }

  /** Resumes writes at once if the nominee refuses to lead. */
  onRefused(now: number, from: StoreId): void {
    if (this.#stage.kind === 'paused' && this.#stage.nominee === from) {
      mark('handover: the nominee refuses')
      this.#endPause(now)
    }
  }

  #endPause(now: number): void {
    this.#stage = { kind: 'preparing', retryAt: now + 4 * this.#pauseMs }
    this.#pauseMs = Math.min(2 * this.#pauseMs, PAUSE_FACTOR_MAX * this.#state.options.pauseMsMax)
    this.#term.resume(now)
  }

  #pause(now: number): void {
    if (this.#stage.kind !== 'preparing' || now < this.#stage.retryAt) return
    this.#term.pause()
    this.#stage = { kind: 'paused', since: now, nominee: undefined, hasBarrier: false }
    this.#out.wake(STRAGGLERS_MS)
    this.#out.wake(this.#pauseLimitMs)
  }

  /**
   * In an overloaded process, acks wait for the event loop. A pause too short to succeed would only delay writes and
   * the next attempt.
   */
  get #pauseLimitMs(): number {
    const { options, slowdown } = this.#state
    return Math.min(this.#pauseMs * slowdown.factor, PAUSE_FACTOR_MAX * options.pauseMsMax)
  }

  /** If another member should lead, pauses writes once it has caught up. */
  #prepareLeader(now: number): Goal | undefined {
    const { self, peers, isDamaged } = this.#state
    const { data, members } = this.#term
    const preferred = this.#preferred
    if (preferred === undefined || preferred === self) return undefined
    const transfer = { kind: 'transfer', to: preferred, sinceSilenceMs: now - peers.silentAt(preferred) } as const
    const isEarly = whoMayLead(this.#state, transfer).length === 0 || this.#mayHaveOldLeases(now)
    // A closing or damaged store cannot wait.
    if (isEarly && !this.#isClosing && !isDamaged) return undefined
    if (members.matchIndex(preferred) >= data.commit) this.#pause(now)
    return { kind: 'leader', store: preferred }
  }

  /** Asks `store` to lead, once it has all entries. */
  #nominate(pause: Pause, store: StoreId): void {
    const { group, data, members, ballot } = this.#term
    if (members.matchIndex(store) < data.log.last || pause.nominee === store) return
    pause.nominee = store
    this.#out.send(store, { kind: 'transferLeader', generation: group.generation, seen: ballot, releaseId: 0 })
  }

  /**
   * True while leases to earlier leaders, or leases granted before a restart, may still be valid. The next leader would
   * have to wait for them if a member were down by then, as in a rolling restart.
   */
  #mayHaveOldLeases(now: number): boolean {
    const { leaseMs, leaseDriftPercent } = this.#state.leases.options
    return now - this.#viewSince < leaseMs * (1 + leaseDriftPercent / 100)
  }

  /** Pauses writes once the next group has nearly caught up. */
  #prepareGroup(now: number): Goal | undefined {
    const { data, view } = this.#term
    const { options, slowdown } = this.#state
    const until = this.#grace(now)?.until
    if (until !== undefined) {
      if (this.#wakeAt !== until) this.#out.wake(Math.ceil(until - now) + 1)
      this.#wantedSince = this.#wakeAt = until
      return undefined
    }
    if (this.#isQueued) return undefined
    const next = this.#nextMembers
    if (next === undefined || (next !== view.slots && !this.#mayFormInterim())) return undefined
    // A member that stays is rebuilt while the group still has all its good replicas.
    if (next.some(store => this.damaged.awaitsRebuild(store) && !this.#isStarved(store))) return undefined
    const present = next.filter(store => view.live.has(store))
    // A new order is not urgent, and the end of the generation would void the entries in flight.
    const canWait = this.#isReordering(next) && !this.#state.slow.stores.has(this.#state.self)
    if (canWait && present.some(store => this.#term.members.isCatchingUp(store))) return undefined
    const isLate = now - this.#wantedSince >= options.patienceMs * slowdown.factor
    const near = (store: StoreId): boolean => {
      const position = this.#matchIndex(store)
      // On a slow link, a receiver stays behind as long as writes continue. The pause lets it catch up.
      return (
        position >= 0 && (position >= data.commit - options.batchEntriesMax || (isLate && this.#senders.has(store)))
      )
    }
    // Wait for a store that is receiving a transfer however long it takes, because until then the current group has
    // more complete replicas than the next. Wait only `patienceMs` for a store that is silent or is a follower falling
    // behind.
    const awaited = present.filter(store => near(store) || !isLate || this.#isReceiving(now, store))
    const isReady = awaited.length >= majorityOf(next.length) && awaited.every(near)
    if (!this.#isVerified(now, next)) {
      // The first comparison of copies overlaps the round trip of their last chunks.
      const isDue = isReady || (this.#verification === undefined && this.#expectsCopies(next, near))
      if (isDue) this.#verify(now, next, near)
      return undefined
    }
    // Rule I4: some member of the next group must be able to answer queries.
    if (present.every(store => this.#senders.get(store)?.isWarming === true && !this.isSilent(now, store)))
      return undefined
    if (isReady) this.#pause(now)
    return { kind: 'group', next, present, awaited }
  }

  /** Proposes the stop sign and returns true, once the next group has all entries (rule S5). */
  #endGeneration(now: number, pause: Pause, { next, present, awaited }: GroupGoal, expired: boolean): boolean {
    const { data, group, view } = this.#term
    const holders = present.filter(store => this.#hasSynced(store, data.log.last))
    if (holders.length < present.length && this.#logBarrier(now, pause, present)) return false
    if (holders.length < majorityOf(next.length)) return false
    const waited = holders.includes(present[0]!) ? now - pause.since >= STRAGGLERS_MS : expired
    if (!waited && awaited.some(store => !holders.includes(store))) return false
    if (holders.length < present.length) mark('handover: leaves a straggler behind')
    const seq = data.log.last
    this.#stage = { kind: 'stopped' }
    this.#term.proposeNext(now, {
      generation: group.generation + 1,
      members: next,
      base: seq + 1,
      previous: { ballot: this.#state.ballotAt(seq)!, seq },
      epoch: view.epoch,
      ...(group.forced === undefined ? {} : { forced: group.forced })
    })
    return true
  }

  /** If this epoch has no generation to spare, asks for another epoch and returns false. */
  #mayFormInterim(): boolean {
    const { group, view } = this.#term
    if (hasSpareGeneration(group, view.epoch)) return true
    mark('handover: runs out of interim generations')
    if (this.#exhaustedEpoch !== view.epoch) this.#out.push({ kind: 'needsEpoch', after: view.epoch })
    this.#exhaustedEpoch = view.epoch
    return false
  }

  #isReordering(next: readonly StoreId[]): boolean {
    const { members } = this.#term.group
    return next.length === members.length && next.every(store => members.includes(store))
  }

  /** A change of the order alone needs no verification. */
  #isVerified(now: number, next: readonly StoreId[]): boolean {
    const copyOf = (store: StoreId) => this.#senders.get(store)?.copy
    return this.#isReordering(next) || this.#verification?.allows(now, next, copyOf) === true
  }

  #expectsCopies(next: readonly StoreId[], isNear: (store: StoreId) => boolean): boolean {
    const { members } = this.#term.group
    const isReady = (store: StoreId): boolean =>
      members.includes(store) ? isNear(store) : this.#senders.get(store)?.expectedCopy !== undefined
    return next.every(isReady) && this.#copiesFor(next).size > 0
  }

  /**
   * What the new members were sent, if comparing that is enough: the group does not shrink, no member is known to be
   * damaged, and every new member is a copy. Otherwise empty.
   */
  #copiesFor(next: readonly StoreId[]): ReadonlyMap<StoreId, SentItems> {
    const { members } = this.#term.group
    const copies = new Map<StoreId, SentItems>()
    if (next.length < members.length || this.#state.isDamaged || !this.damaged.isEmpty) return copies
    for (const store of next.filter(store => !members.includes(store))) {
      const copy = this.#senders.get(store)?.expectedCopy
      if (copy === undefined) return new Map()
      copies.set(store, copy)
    }
    return copies
  }

  /** Has the replicas compared, if that is due. Stores that are behind are left out, so that they delay nothing. */
  #verify(now: number, next: readonly StoreId[], isNear: (store: StoreId) => boolean): void {
    const isFirst = this.#verification === undefined
    const verification = (this.#verification ??= new Verification(this.#term, this.#out))
    if (verification.waits(now, next)) return
    const { group, view, members: progress } = this.#term
    const joining = next.filter(store => !group.members.includes(store))
    // A receiver that stays silent never has its copy, so a later comparison must do without it.
    const copies = isFirst || joining.every(isNear) ? this.#copiesFor(next) : new Map<StoreId, SentItems>()
    // A member that has not responded to this leader yet may be the only intact one, so it gets its chance.
    const isUnheard = (store: StoreId): boolean => progress.matchIndex(store) < 0 && !progress.isLagging(store)
    const members = group.members.filter(store => isNear(store) || isUnheard(store))
    // Reading a receiver needs it to keep up with the writes, which it may never do on a slow link.
    const unread = joining.filter(store => copies.has(store) || this.#senders.get(store)?.isFromLeader === true)
    const stores = [...members, ...joining.filter(store => isNear(store) && !unread.includes(store))]
    const change = { leader: this.#state.self, members: group.members, next, unread, live: view.live }
    verification.start(change, stores, copies)
  }

  /** True for a receiver that is responding and has room, or is waiting for a permit. */
  #isReceiving(now: number, store: StoreId): boolean {
    const sender = this.#senders.get(store)
    return sender !== undefined && sender.state(now) !== 'silent' && !this.#isStarved(store)
  }

  /**
   * Logs a no-op, at most once per pause, to make members with durability `'os'` sync. The next group's base must
   * survive a power loss, and a no-op is synced, with all earlier entries, before it is acknowledged (see
   * ../state/disk.ts).
   * @returns true if it logged the entry, which the next group then needs too
   */
  #logBarrier(now: number, pause: Pause, present: readonly StoreId[]): boolean {
    const { last } = this.#term.data.log
    if (pause.hasBarrier || !present.some(store => this.#matchIndex(store) >= last && !this.#hasSynced(store, last)))
      return false
    mark('handover: logs a barrier')
    pause.hasBarrier = true
    this.#term.append({ kind: 'noop' })
    this.#term.flush(now)
    return true
  }

  /** Sends the next group to the members of both groups, once the stop sign has committed. */
  announce(next: Group): void {
    const { self } = this.#state
    const { group } = this.#term
    for (const store of new Set([...group.members, ...next.members]))
      if (store !== self) this.#out.send(store, { kind: 'groupUpdate', group: next })
  }

  /** Stops all transfers. */
  stop(): void {
    for (const sender of this.#senders.values()) this.#stopSender(sender)
  }

  get stage(): Readonly<Stage> {
    return this.#stage
  }

  /** Throws if an invariant is broken. */
  invariants(): void {
    const { phase, group } = this.#term
    const { stage } = this
    if ((stage.kind === 'paused') !== (phase === 'pausing') || (stage.kind === 'stopped' && phase !== 'stopping'))
      throw new Error(`invariant: a handover cannot be ${stage.kind} while its leader is ${phase}`)
    const nominee = stage.kind === 'paused' ? stage.nominee : undefined
    if (nominee !== undefined && (nominee === this.#state.self || !group.members.includes(nominee)))
      throw new Error('invariant: only another member is nominated')
    if (this.isSending && (phase === 'candidate' || phase === 'deferring'))
      throw new Error('invariant: a leader sends no transfer before it has adopted a history')
    for (const sender of this.#senders.values()) sender.invariants()
  }
}
