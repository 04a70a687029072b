/**
 * Brings the followers in step with the log, and keeps them there. The term's lane sends new entries to those that are
 * in step, and commits (../../plane/leader-lane.ts).
 *
 * This is Raft's log replication (USENIX ATC '14, section 5.3 and figure 8). An append carries the position that
 * precedes its entries, and a follower accepts it only if its log matches there. Entries commit only once an entry of
 * the leader's own ballot is durable on a majority (rules S2 and S3). Appends are pipelined.
 *
 * A timeout resends no entries, because they may only be queued (rule S24). It sends a *probe*: an empty append, which
 * stays behind them. Entries are sent again once a response shows that they are missing.
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../../membership/model/index.ts'
import type { EffectQueue } from '../protocol/effects.ts'
import type { Entry } from '../../log/entries.ts'
import type { LeaderLane } from '../../plane/leader-lane.ts'
import type { GroupMessage } from '../protocol/messages.ts'
import type { ReplicaDisk } from '../state/disk.ts'
import type { ReplicaState } from '../state/replica-state.ts'
import { RetryTimer } from '../../plane/retry-timer.ts'
import type { LeaderModule, MemberProgress, Term } from '../state/term.ts'
import type { PromiseMessage } from './candidacy.ts'
import { FollowerProgress } from '../../plane/follower-progress.ts'

/** The longest delay between probes, as a multiple of `retryMs`. It is short, because writes may be waiting. */
const DELAY_FACTOR_MAX = 8
/** The same for a follower that only waits for the node's window. A thousand partitions may do so on one thin link. */
const HELD_RETRIES = 32

/**
 * The commit index travels with the next append. If there is none within this many times `retryMs`, an empty append
 * carries it.
 */
const COMMIT_NOTICE_RETRIES = 3

/**
 * A follower is reported as stalled after this many consecutive timeouts without progress, at least 4.5 s by default,
 * and one more for each `BYTES_PER_MISS` in flight.
 */
const STALLED_MISSES = 4
const BYTES_PER_MISS = 2 * 1024 * 1024

export class Followers implements MemberProgress, LeaderModule {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #disk: ReplicaDisk
  readonly #lane: LeaderLane

  constructor(state: ReplicaState, term: Term, out: EffectQueue, disk: ReplicaDisk, lane: LeaderLane) {
    this.#lane = lane
    this.#state = state
    this.#term = term
    this.#out = out
    this.#disk = disk
    for (const member of term.group.members)
      if (member !== state.self) this.#track(member, term.view.live.get(member) ?? 0, 1)
  }

  #track(member: StoreId, incarnation: number, next: number): FollowerProgress {
    const { options, slowdown, data } = this.#state
    const retryTimer = new RetryTimer(options.retryMs, DELAY_FACTOR_MAX, slowdown)
    const follower = new FollowerProgress(member, incarnation, next, data?.commit ?? 0, retryTimer)
    this.#lane.track(follower)
    return follower
  }

  /**
   * Returns a member's record, or undefined for an earlier incarnation. A new process gets a new record and a probe,
   * and does not count towards a quorum until it responds. It may respond before the leader's view includes it.
   */
  #progressOf(now: number, member: StoreId, incarnation: number): FollowerProgress | undefined {
    const known = this.#lane.follower(member)
    if (known === undefined || incarnation < known.incarnation) return undefined
    if (incarnation === known.incarnation) return known
    const follower = this.#track(member, incarnation, this.#term.data.log.last + 1)
    follower.isLagging = known.isLagging
    this.#send(now, follower)
    return follower
  }

  viewChanged(now: number): void {
    for (const { store } of this.#lane.followers) this.#progressOf(now, store, this.#term.view.live.get(store) ?? 0)
  }

  /**
   * Starts replicating after an election. Each follower is first probed at the end of the shorter of the two logs,
   * where they usually match.
   */
  begin(now: number, promises: ReadonlyMap<StoreId, PromiseMessage>, adopted: number): void {
    for (const follower of this.#lane.followers) {
      const promise = promises.get(follower.store)
      follower.incarnation = Math.max(follower.incarnation, this.#term.view.live.get(follower.store) ?? 0)
      follower.next = Math.min(promise?.last.seq ?? adopted, adopted) + 1
      follower.isLagging = promise !== undefined && !promise.hasBase
      this.#send(now, follower)
    }
  }

  /**
   * Starts replicating at the start of a generation. Every member that has the base ends its log there, so no probe is
   * needed. A member without the base reports that it is lagging.
   */
  inherit(now: number): void {
    for (const follower of this.#lane.followers) {
      follower.next = this.#term.group.base + 1
      follower.mode = 'replicating'
      follower.restartTimer(now)
    }
  }

  /** Resends to a member that has only now learned of this generation, and has dropped earlier appends. */
  onIntroduced(now: number, member: StoreId): void {
    const follower = this.#lane.follower(member)
    if (follower === undefined || follower.match !== undefined) return
    follower.rewind(this.#term.group.base + 1)
    // A member that has missed commits may lack the base too, and would drop the entries again.
    if (this.#term.data.commit > follower.next) this.#probe(now, follower)
    else this.#send(now, follower)
  }

  /**
   * Probes a member that asks for its leader and has not acknowledged anything yet. It may have dropped appends
   * that arrived before its first configuration.
   */
  asked(now: number, member: StoreId): void {
    const follower = this.#lane.follower(member)
    if (follower !== undefined && follower.match === undefined) this.#probe(now, follower)
  }

  matchIndex(member: StoreId): number {
    return member === this.#state.self ? this.#lane.durable : (this.#lane.follower(member)?.counted ?? -1)
  }

  syncedIndex(member: StoreId): number {
    const synced = member === this.#state.self ? this.#disk.syncedUpTo : (this.#lane.follower(member)?.synced ?? 0)
    return Math.min(this.matchIndex(member), synced)
  }

  /**
   * An entry synced on a majority is in every quorum of promises. A committed entry synced only on the leader survives
   * too: either enough members kept their power, or an election needs all members, including this one (see
   * candidacy.ts).
   */
  get stableIndex(): number {
    const onMajority = atMajority(this.#term.group.members, member => this.syncedIndex(member))
    return Math.max(this.syncedIndex(this.#state.self), onMajority)
  }

  isStable(seq: number): boolean {
    // The first test is only cheaper.
    return (this.#disk.syncedUpTo === Infinity && seq <= this.#lane.durable) || seq <= this.stableIndex
  }

  isLagging(member: StoreId): boolean {
    return this.#lane.follower(member)?.flow === 'lagging'
  }

  /**
   * Whether a member follows the log, has yet to catch up, or has stopped acknowledging entries. For health reports
   * and for finding sick stores.
   */
  health(member: StoreId): 'current' | 'behind' | 'stalled' {
    const follower = this.#lane.follower(member)
    if (follower === undefined) return 'current'
    if (follower.flow === 'lagging') return 'behind'
    if (follower.misses >= STALLED_MISSES + Math.floor(this.#bytesInFlight(follower) / BYTES_PER_MISS)) return 'stalled'
    return !follower.has(follower.target) || follower.supply === 'held' ? 'behind' : 'current'
  }

  isCatchingUp(member: StoreId): boolean {
    return !this.isLagging(member) && this.health(member) === 'behind' && !this.#state.quotas.isFull(member)
  }

  #bytesInFlight({ match = 0, next, mode, sentFrom, sentTo }: FollowerProgress): number {
    const after = Math.max(sentFrom - 1, mode === 'probing' ? next - 1 : match)
    return sentTo > after ? this.#term.data.log.bytesBetween(after, sentTo) : 0
  }

  /** Some live follower still needs the entries after this index. */
  neededAfter(): number {
    const { live } = this.#term.view
    let needed = Infinity
    for (const { store, match, flow } of this.#lane.followers)
      if (flow !== 'lagging' && match !== undefined && live.has(store)) needed = Math.min(needed, match)
    return needed
  }

  /** Sends every follower the entries that it needs, within its window. */
  replicate(now: number): void {
    for (const follower of this.#lane.followers) this.#replicateTo(now, follower)
  }

  #replicateTo(now: number, follower: FollowerProgress): void {
    const lane = this.#lane
    while (follower.flow === 'replicating' && follower.next <= lane.lastToAppend && lane.hasWindow(follower)) {
      if (!this.#send(now, follower)) break
    }
  }

  /** Sends the next entries, or an empty append that carries the commit index. Returns false if nothing was sent. */
  #send(now: number, follower: FollowerProgress): boolean {
    const { data } = this.#term
    const { batchEntriesMax, batchBytesMax } = this.#state.options
    if (!this.#mayAppend(follower)) return false
    follower.supply = this.#canWait(follower) && !this.#admit(now, follower) ? 'held' : 'ready'
    if (follower.supply === 'held') {
      if (follower.mode === 'probing') this.#probe(now, follower)
      return false
    }
    if (follower.next <= data.log.archivedIndex) {
      this.#readLog(follower)
      return false
    }
    this.#append(now, follower, data.log.slice(follower.next, batchEntriesMax, batchBytesMax, this.#lane.lastToAppend))
    return true
  }

  #probe(now: number, follower: FollowerProgress): void {
    if (this.#mayAppend(follower)) this.#append(now, follower, [])
  }

  #takesAppends({ store, flow, supply }: FollowerProgress): boolean {
    return flow !== 'lagging' && supply !== 'reading' && this.#term.view.live.has(store)
  }

  /** Marks the follower as lagging if the log no longer reaches back to it. */
  #mayAppend(follower: FollowerProgress): boolean {
    if (!this.#takesAppends(follower)) return false
    follower.isLagging = !this.#canAppendAfter(follower.next - 1)
    return follower.flow !== 'lagging'
  }

  /** True if a follower's next entry is committed, and no write depends on that follower. */
  #canWait({ next }: FollowerProgress): boolean {
    const { data, view, group } = this.#term
    if (next > data.commit) return false
    if (data.commit === data.log.last) return true
    let current = 1
    for (const follower of this.#lane.followers)
      if (follower.has(data.commit) && follower.misses === 0 && view.live.has(follower.store)) current++
    return current >= majorityOf(group.members.length)
  }

  /** Requests room for the next append in the node's window to a member. */
  #admit(now: number, follower: FollowerProgress): boolean {
    const term = this.#term
    const { options, peers } = this.#state
    const { store: member, next, losses } = follower
    return peers.admit(now, member, {
      bytes: term.data.log.sliceBytes(next, options.batchEntriesMax, options.batchBytesMax),
      state: () => {
        if (follower.has(next)) return 'acknowledged'
        const isTracked = !term.ended && this.#lane.follower(member) === follower && term.view.live.has(member)
        return isTracked && follower.flow !== 'lagging' && follower.losses === losses ? 'pending' : 'void'
      }
    })
  }

  /** Reads a follower's next entries from disk, and sends them if the follower still needs them. */
  #readLog(follower: FollowerProgress): void {
    const { data } = this.#term
    const { batchEntriesMax: entriesMax, batchBytesMax: bytesMax } = this.#state.options
    const { next } = follower
    follower.supply = 'reading'
    this.#out.readLog({ dataId: data.id, from: next, to: data.log.archivedIndex, entriesMax, bytesMax }, entries => {
      follower.supply = 'ready'
      if (this.#term.ended || this.#lane.follower(follower.store) !== follower) return
      const { now } = this.#state
      const isNext = follower.next === next && entries[0]?.seq === next && this.#canAppendAfter(next - 1)
      if (!isNext || !this.#takesAppends(follower)) {
        follower.losses++
        this.#send(now, follower)
      } else this.#append(now, follower, entries)
      this.replicate(now)
    })
  }

  #append(now: number, follower: FollowerProgress, entries: readonly Entry[]): void {
    const term = this.#term
    const prev = follower.next - 1
    this.#out.send(follower.store, {
      kind: 'append',
      generation: term.group.generation,
      ballot: term.ballot,
      incarnation: follower.incarnation,
      prev: { ballot: this.#state.ballotAt(prev)!, seq: prev },
      entries,
      commit: term.data.commit,
      settled: term.settledEpoch
    })
    this.#lane.sent(now, follower, entries.length)
  }

  /** True if appends can continue after `prev`: its ballot is known, and all later entries have their values. */
  #canAppendAfter(prev: number): boolean {
    return prev >= this.#term.data.log.valuesCompactedIndex && this.#state.ballotAt(prev) !== undefined
  }

  /** Handles an ack. A late ack is still valid, because it reports what is durable under this same ballot. */
  appended(now: number, from: StoreId, ack: GroupMessage & { kind: 'appended' }): void {
    const { log } = this.#term.data
    const follower = this.#progressOf(now, from, ack.incarnation)
    if (follower === undefined || ack.seq > log.last) return
    if (ack.seq >= log.valuesCompactedIndex) follower.isLagging = false
    if (follower.timer === 'overdue') follower.timer = 'running'
    follower.lease = ack.lease
    follower.acknowledged(now, ack.seq, ack.commit, ack.settled, ack.unsynced === undefined, log.last)
  }

  /** Handles a follower's report that its log does not match at `prev`. */
  mismatch(now: number, from: StoreId, { incarnation, prev, commit }: GroupMessage & { kind: 'mismatch' }): void {
    const follower = this.#progressOf(now, from, incarnation)
    // A process never loses entries that it acknowledged under this ballot, so this message is stale.
    if (follower === undefined || follower.has(prev)) return
    if (follower.mode === 'probing' && prev !== follower.next - 1) return
    follower.rewind(Math.max(follower.match ?? 0, Math.min(commit, this.#term.data.log.last)) + 1)
    this.#send(now, follower)
  }

  /** Handles a member's report that it lacks the generation's base. Returns true if that is news. */
  lagging(from: StoreId): boolean {
    const isNews = !this.isLagging(from)
    const follower = this.#lane.follower(from)
    if (follower !== undefined) follower.isLagging = true
    return isNews
  }

  caughtUp(now: number, member: StoreId, position: number): void {
    const follower = this.#lane.follower(member)
    if (follower === undefined || position < this.#term.group.base || !this.#canAppendAfter(position)) return
    follower.caughtUp(position, this.#term.data.log.last)
    this.#send(now, follower)
  }

  /** Sends the commit index now to the followers that no append is about to bring it to. */
  announceCommit(now: number): void {
    const { data } = this.#term
    for (const follower of this.#lane.followers)
      if (follower.mode === 'replicating' && follower.next > data.log.last && follower.knownCommit < data.commit)
        this.#send(now, follower)
  }

  /** Probes the followers that owe an ack. The response waits for the disk, so a stamp is then written at once. */
  hurry(now: number): void {
    for (const follower of this.#lane.followers)
      if (follower.mode === 'replicating' && !follower.has(follower.next - 1)) this.#probe(now, follower)
  }

  /** Probes the followers whose acks are late, and sends the commit index if no append has carried it. */
  tick(now: number): void {
    const { data } = this.#term
    const { options } = this.#state
    for (const follower of this.#lane.followers) {
      // A late ack may have made the held entries unnecessary.
      if (follower.supply === 'held' && follower.next > data.log.last) follower.supply = 'ready'
      if (follower.supply === 'held') this.#replicateTo(now, follower)
      if (!this.#takesAppends(follower)) continue
      const { supply, timer, timerSince, sentAt, retryTimer } = follower
      const isWaiting = supply === 'held' && timer !== 'overdue' && follower.has(follower.next - 1)
      const delayMs = isWaiting ? HELD_RETRIES * options.retryMs : retryTimer.delayMs
      const late = timer === 'unset' || now - timerSince >= delayMs
      const noticeMs = Math.max(delayMs, COMMIT_NOTICE_RETRIES * options.retryMs)
      const commitIsStale = follower.knownCommit < data.commit && (sentAt === undefined || now - sentAt >= noticeMs)
      if (!follower.has(data.log.last) && late) {
        if (timer !== 'unset') retryTimer.missed()
        if (!isWaiting) follower.misses++
        if (data.commit < data.log.last && timer !== 'unset') this.#state.peers.doubt(follower.store)
        follower.timer = 'overdue'
        follower.restartTimer(now)
        this.#probe(now, follower)
      } else if (commitIsStale || (late && follower.settled < this.#slotEpoch(follower.store)))
        this.#probe(now, follower)
    }
  }

  /** True if every live member has all entries and knows that they are committed. */
  get quiescent(): boolean {
    return this.#allAreCurrent(this.#term.data.commit)
  }

  /**
   * True if every live member has all entries, even if it does not know the commit index yet. Entries in flight do not
   * count while the lane is steady, because the plane reports a run that stalls.
   */
  get canDeferTick(): boolean {
    return this.#lane.isSteady || this.#allAreCurrent(0)
  }

  /** True if every live follower has all entries and knows `commit`, or is lagging and a transfer is handling it. */
  #allAreCurrent(commit: number): boolean {
    const { data, view } = this.#term
    for (const follower of this.#lane.followers) {
      const { store: member, flow, knownCommit, settled } = follower
      if (!view.live.has(member)) continue
      const isCurrent = follower.has(data.log.last) && knownCommit >= commit && settled >= this.#slotEpoch(member)
      if (!(flow === 'lagging' ? this.#term.sendsTo(member) : isCurrent)) return false
    }
    return true
  }

  /**
   * The epoch in which a member got its slot, if only this leader can tell it that the slot is filled. Otherwise 0: the
   * group does not implement the placement yet, or was formed for that slot, which its base fills.
   */
  #slotEpoch(member: StoreId): number {
    const { view, group, settledEpoch } = this.#term
    if (settledEpoch === 0) return 0
    const epoch = view.slotEpochs[view.slots.indexOf(member)] ?? 0
    return epoch > group.epoch ? epoch : 0
  }

  /** Throws if an invariant is broken. A candidate may have no log yet. */
  invariants(): void {
    const last = this.#state.data?.log.last ?? 0
    for (const follower of this.#lane.followers) follower.invariants(this.#term.group.base, last)
  }
}

/** Returns the highest index that a majority of the members has reached, given each member's index. */
export function atMajority(members: readonly StoreId[], reached: (member: StoreId) => number): number {
  // Insertion sort, because groups are small.
  const indexes = new Array<number>(members.length)
  for (let count = 0; count < members.length; count++) {
    const seq = reached(members[count]!)
    let index = count
    for (; index > 0 && indexes[index - 1]! < seq; index--) indexes[index] = indexes[index - 1]!
    indexes[index] = seq
  }
  return indexes[majorityOf(members.length) - 1]!
}
