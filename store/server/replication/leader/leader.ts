/**
 * Leads a group for one term. It collects promises from a majority, adopts the most advanced log among them, serves
 * requests, and stops when it sees a higher ballot.
 *
 *     candidate -> deferring
 *     candidate -> recovering -> serving <-> pausing -> stopping
 *
 * ../state/term.ts describes the phases. The first leader of a generation goes straight from `candidate` to `serving`
 * once its own promise is durable, because all members promised its ballot by entering the generation. Any leader is
 * `recovering` until its clock has caught up (partition-clock.ts).
 *
 * This class runs the phases. The term's lane in the plane appends and commits, and every other job belongs to a
 * `LeaderModule`.
 *
 * Pure.
 */
import { plainCount } from '../../../../membership/base/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { ReplicaData } from '../../log/replica-data.ts'
import type { Wait } from '../../../protocol/slow-requests.ts'
import type { EffectQueue, Ticket } from '../protocol/effects.ts'
import type { StoredValues } from '../../log/item-block.ts'
import type { Ballot } from '../../../protocol/records/log-position.ts'
import { compareBallots, type EntryBody, type Group, isStamp, sameMembers } from '../../log/entries.ts'
import type { GroupMessage } from '../protocol/messages.ts'
import type { ReplicaDisk } from '../state/disk.ts'
import type {
  ReplicaCallbacks,
  Request,
  TransactionRequest,
  TwoPhaseRequest,
  ValidateRequest
} from '../state/inputs.ts'
import { LeaderLane } from '../../plane/leader-lane.ts'
import { cancelled, definiteError, leadershipMoved, unavailable } from '../state/rejections.ts'
import { isUntouched, type PartitionView, type ReplicaState } from '../state/replica-state.ts'
import { RetryTimer } from '../../plane/retry-timer.ts'
import type { LeaderModule, Phase, ReportWait, Term } from '../state/term.ts'
import { ReplicaReleases } from '../transfer/replica-release.ts'
import { Handover } from '../transfer/handover.ts'
import type { ReplicaSlot } from '../transfer/replica-slot.ts'
import { Conditions } from './guards/conditions.ts'
import { Expiry } from './guards/expiry.ts'
import { Followers } from './followers.ts'
import { CommitBarrier } from './commit-barrier.ts'
import { CommandReads } from './command-reads.ts'
import { LeadershipCheck } from './leadership-check.ts'
import { Candidacy } from './candidacy.ts'
import { PartitionClock } from './guards/partition-clock.ts'
import { ReadLease } from './guards/read-lease.ts'
import { Reads } from './reads.ts'
import { Writes } from './writes.ts'
import { LockTable } from './guards/locks.ts'
import { Transactions } from './transactions/transactions.ts'
import { mark } from '../protocol/marks.ts'

/** The longest retry delay, as a multiple of `retryMs`. */
const RETRY_FACTOR_MAX = 4

const ELECTION: Wait = Object.freeze({ cause: 'election' })

export class Leader implements Term {
  readonly ballot: Ballot
  readonly group: Group
  readonly startedAt: number
  readonly lane: LeaderLane
  readonly members: Followers
  readonly handover: Handover
  readonly lease: ReadLease
  readonly reads: Reads
  readonly commandReads: CommandReads
  readonly clock: PartitionClock
  readonly expiry: Expiry
  readonly locks: LockTable
  readonly barrier = new CommitBarrier()
  readonly #state: ReplicaState
  readonly #disk: ReplicaDisk
  readonly #out: EffectQueue
  readonly #callbacks: ReplicaCallbacks
  readonly #check: LeadershipCheck
  readonly #conditions: Conditions
  readonly #writes: Writes
  readonly #transactions: Transactions
  readonly #releases: ReplicaReleases
  readonly #candidacy: Candidacy
  readonly #modules: readonly LeaderModule[]
  #phase: Phase = 'candidate'
  #hasStoppedServing = false
  #ended = false
  #confirmedEpoch = 0
  /** The epoch in which this term started. Any promise of this ballot was made after that epoch began. */
  readonly #firstEpoch: number
  /** When promises were last requested. */
  #askedAt = -Infinity
  /** Times the retries of requests for promises and confirmations. */
  readonly #retryTimer: RetryTimer
  /** The index of the latest stamp that was hurried. */
  #hurried = 0
  /** The members that asked for this generation's group and were sent it. */
  readonly #introduced = new Set<StoreId>()
  /** The requests waiting for the `serving` phase, in order of arrival. */
  #waiting: Request[] = []
  /** True while a store is waiting for the release of its replica. */
  #hasReleases = false

  constructor(
    state: ReplicaState,
    disk: ReplicaDisk,
    out: EffectQueue,
    callbacks: ReplicaCallbacks,
    slot: ReplicaSlot,
    ballot: Ballot,
    now: number
  ) {
    this.#state = state
    this.#disk = disk
    this.#out = out
    this.#callbacks = callbacks
    this.ballot = ballot
    this.startedAt = now
    this.group = state.group!
    this.#firstEpoch = this.view.epoch
    this.#retryTimer = new RetryTimer(state.options.retryMs, RETRY_FACTOR_MAX, state.slowdown)
    const { group, view } = this
    const resent = (bytes: number): void => state.peers.resent(bytes)
    this.lane = new LeaderLane({ partition: view.partition, group, ballot, disk, resent }, state.options)
    this.members = new Followers(state, this, out, disk, this.lane)
    this.handover = new Handover(state, this, out, slot)
    this.#check = new LeadershipCheck(state, this, out, this.#retryTimer)
    this.lease = new ReadLease(state, this)
    this.locks = new LockTable(state)
    this.#conditions = new Conditions(this, out)
    this.clock = new PartitionClock(state, this, this.#conditions)
    this.expiry = new Expiry(state, this, out, this.#conditions, this.locks, this.clock)
    this.reads = new Reads(this, out, this.lease, this.locks, this.#conditions, this.expiry)
    this.commandReads = new CommandReads(this, out, this.#conditions, this.expiry)
    const shared = { state, term: this, out, locks: this.locks, conditions: this.#conditions, expiry: this.expiry }
    this.#transactions = new Transactions({
      ...shared,
      lease: this.lease,
      respondOnCommit: (seq, request) => this.#writes.respondOnCommit(seq, request)
    })
    this.#writes = new Writes({ ...shared, commandReads: this.commandReads, transactions: this.#transactions })
    this.#releases = new ReplicaReleases(state, this, out, this.handover)
    this.#candidacy = new Candidacy(state, this, out)
    this.#modules = [
      this.members,
      this.#conditions,
      this.commandReads,
      this.handover,
      this.#check,
      this.reads,
      this.clock,
      this.expiry,
      this.#releases,
      this.#writes,
      this.locks,
      ...this.#transactions.modules
    ]
  }

  get phase(): Phase {
    return this.#phase
  }
  get serving(): boolean {
    return this.#phase === 'serving' || this.#phase === 'pausing'
  }
  /** Like `serving`, but stays true while the leader ends its generation. */
  get hasServed(): boolean {
    return this.serving || this.#hasStoppedServing
  }
  get ended(): boolean {
    return this.#ended
  }
  get confirmedEpoch(): number {
    return this.#confirmedEpoch
  }
  get settledEpoch(): number {
    return this.handover.settledEpoch
  }
  get transactions(): Pick<Transactions, 'preparedParts' | 'decidedParts'> {
    return this.#transactions
  }
  get view(): PartitionView {
    return this.#state.view!
  }
  /** True until the leader has adopted a history. */
  get #isElecting(): boolean {
    return this.#phase === 'candidate' || this.#phase === 'deferring'
  }
  get data(): ReplicaData {
    return this.#state.data!
  }

  /**
   * Called once this store's own promise is durable.
   * @param inherited true if all members promised the ballot by entering the generation
   */
  start(now: number, inherited: boolean): void {
    if (inherited) this.#inherit(now)
    else {
      this.#candidacy.begin(now)
      this.#ask(now)
      this.#elect(now)
    }
  }

  /**
   * Leads from the start of a generation. The ballot is the lowest, so no entry has been logged in this generation, and
   * the whole base is committed and present here. There is nothing to request or adopt. The first entry announces the
   * leader.
   */
  #inherit(now: number): void {
    const { data } = this
    const { generation, base } = this.group
    if (data.log.last !== base)
      throw new Error(`invariant: generation ${generation} begins at ${base}, not ${data.log.last}`)
    this.lane.open(data)
    this.#phase = 'recovering'
    this.#beginHistory(now, { kind: 'noop' })
    this.members.inherit(now)
    this.clock.catchUp(() => {
      this.#transactions.load()
      this.resume(this.#state.now)
      if (this.#confirmedEpoch > 0) this.#confirmView()
      this.handover.progress(this.#state.now)
    })
    if (!this.clock.isRunning) this.flush(now)
  }

  /** Appends the first entry of this ballot. */
  #beginHistory(now: number, first: EntryBody): void {
    this.clock.begin(now)
    this.expiry.begin()
    this.append(first)
  }

  /**
   * Resends what a member dropped before it learned of this generation. This happens once per member. If the group
   * update was lost as well, ticks retry everything. Resending every time would let each response trigger more
   * messages.
   */
  onIntroduced(now: number, member: StoreId): void {
    if (!this.group.members.includes(member) || this.#introduced.has(member)) return
    this.#introduced.add(member)
    if (this.#phase === 'candidate') {
      if (this.#candidacy.begun) this.#candidacy.askOne(member)
    } else if (this.#phase !== 'deferring') {
      this.members.onIntroduced(now, member)
      this.#check.onIntroduced(member)
    }
  }

  /**
   * Handles a request to lead, which may also ask whether the sender may delete its replica. Returns false if the
   * sender has seen a higher ballot.
   */
  onTransferLeader(
    now: number,
    from: StoreId,
    { seen, releaseId }: GroupMessage & { kind: 'transferLeader' }
  ): boolean {
    if (compareBallots(seen, this.ballot) > 0) return false
    if (this.serving) {
      this.#out.send(from, { kind: 'leading', generation: this.group.generation, ballot: this.ballot })
      this.members.asked(now, from)
    }
    if (releaseId > 0) this.#releases.asked(now, from, releaseId)
    return true
  }

  /** A refusal with this ballot comes from a stranded store, which will not lead although it was asked (rule S38). */
  onRefused(now: number, from: StoreId, promised: Ballot): void {
    if (compareBallots(promised, this.ballot) !== 0) return
    if (this.#phase !== 'deferring') return this.handover.onRefused(now, from)
    // Any other quorum of promises has every committed entry too.
    if (!this.#candidacy.discard(from)) return
    mark('election: the best log refuses to lead')
    this.#phase = 'candidate'
    this.#elect(now)
  }

  #ask(now: number): void {
    this.#askedAt = now
    this.#candidacy.ask()
  }

  /**
   * Once a quorum has promised, starts recovery if this store has the most advanced log. Otherwise asks the store that
   * has it to lead.
   */
  #elect(now: number): void {
    const { self } = this.#state
    const { group } = this
    if (this.#phase !== 'candidate' || !this.#candidacy.begun) return
    if (!this.#candidacy.sufficient) {
      this.#rejectRetryable(this.#candidacy.awaited())
      return
    }
    const best = this.#candidacy.best()
    if (best === undefined) return
    this.#askedAt = now
    if (best !== self) {
      mark('election: defers to a better log')
      this.#phase = 'deferring'
      this.#out.send(best, { kind: 'transferLeader', generation: group.generation, seen: this.ballot, releaseId: 0 })
      return
    }
    this.#phase = 'recovering'
    const { promises } = this.#candidacy
    for (const { leases = [] } of promises.values())
      this.lease.wait(
        now,
        leases.filter(({ holder }) => !promises.has(holder))
      )
    this.#out.wake(this.lease.waitMs(now))
    this.#recover(now)
  }

  /** Adopts this store's log as the history, appends the first entry of this ballot, and starts replicating. */
  #recover(now: number): void {
    const { data, group } = this
    const { promises } = this.#candidacy
    for (const { hasBase, commit } of promises.values())
      if (hasBase && commit > data.commit && commit <= data.log.last) data.advanceCommit(commit)
    const final = data.log.last > data.commit ? data.log.entry(data.log.last)!.body : undefined
    const stops = final?.kind === 'stop' && final.next.generation > group.generation
    // An adopted stop sign is proposed again at the same index, because no entry of this generation may follow it (rule
    // S5).
    if (stops) {
      mark('election: adopts a stop sign')
      data.truncate(data.log.last)
    }
    const adopted = data.log.last
    this.lane.open(data)
    this.#state.markLogComplete()
    if (stops) this.#phase = 'stopping'
    this.#beginHistory(now, stops ? final : { kind: 'noop' })
    if (stops) this.#transactions.load()
    else
      this.clock.catchUp(() => {
        this.#transactions.load()
        if (this.#confirmedEpoch > 0) this.#onFirstCommit(this.#state.now)
      })
    this.members.begin(now, promises, adopted)
    this.flush(now)
  }

  append(body: EntryBody): number {
    return this.lane.append(this.#state.now, body)
  }

  whenCommitted(seq: number, committed: () => void, abandoned?: () => void): void {
    this.lane.whenCommitted(seq, committed, abandoned)
  }

  hurry(): void {
    const { log } = this.data
    if (log.last === this.#hurried || !isStamp(log.decodedBody(log.last))) return
    this.#hurried = log.last
    if (this.members.matchIndex(this.#state.self) < log.last) this.#disk.persist([])
    this.members.hurry(this.#state.now)
  }

  sync(then: () => void): void {
    this.#disk.persist([], then)
  }

  confirm(then: () => void): void {
    this.#check.ask(then)
  }

  pause(): void {
    this.expiry.logTime(this.#state.now)
    this.#phase = 'pausing'
  }

  proposeNext(now: number, next: Group): void {
    this.#hasStoppedServing ||= this.serving
    this.#phase = 'stopping'
    this.append({ kind: 'stop', next })
    this.flush(now)
  }

  /**
   * Followers or transfers need the entries after this index. That includes each store's last entry, because the next
   * append names its ballot.
   */
  neededAfter(): number {
    return Math.max(0, Math.min(this.members.neededAfter(), this.handover.neededAfter()) - 1)
  }

  missing(): readonly StoreId[] | undefined {
    return (
      this.#state.missingMajority() ??
      (this.#phase === 'candidate' ? (this.#candidacy.awaited() ?? this.#state.crashedMajority()) : undefined)
    )
  }

  sendsTo(store: StoreId): boolean {
    return this.handover.sendsTo(store)
  }

  /** Fails waiting requests immediately if too many members have crashed for an election to succeed. */
  onCrashes(): void {
    if (this.#phase === 'candidate') this.#rejectRetryable(this.missing())
  }

  /** Handles a client's request. */
  request(now: number, request: Request): void {
    const { options } = this.#state
    if (this.#dropIfCancelled(request)) return
    // A serving leader takes every two-phase message, because it may free the locks that other requests wait for.
    const isLimited = !(request.kind === 'twoPhase' && this.serving)
    if (isLimited && this.#waiting.length + this.#inProgress(request) >= options.waitingMax && !isRenewal(request)) {
      const message =
        `${plainCount(options.waitingMax, 'request is', 'requests are')} ` + 'already in progress at this partition'
      this.#out.respond(request.ticket, definiteError(this, 'STORE_OVERLOADED', message))
      return
    }
    const missing = this.missing()
    if (missing !== undefined) this.#out.respond(request.ticket, unavailable(this.#state, missing))
    else if (!this.serving || this.handover.mustYield) this.wait(request)
    else if (request.kind === 'write' || request.kind === 'commandRead') this.#writes.request(request)
    else if (request.kind === 'reserve') this.#transactions.reserve(request)
    else if (request.kind === 'transaction' || request.kind === 'twoPhase' || request.kind === 'validate')
      this.#transactionRequest(request)
    else this.reads.request(now, request)
  }

  /** Reads and writes are counted separately, so that a flood of one cannot lock out the other. */
  #inProgress(request: Request): number {
    if (request.kind === 'read') return this.reads.pending
    if (request.kind === 'validate' || (request.kind === 'reserve' && request.isReadLock === true))
      return this.#transactions.validating
    return this.#writes.pending + this.#transactions.pending
  }

  #dropIfCancelled(request: Request): boolean {
    if (!this.#state.isCancelled(request)) return false
    this.#out.respond(request.ticket, cancelled(this.#state))
    return true
  }

  #transactionRequest(request: TransactionRequest | TwoPhaseRequest | ValidateRequest): void {
    if (this.#transactions.awaitsRecords(request)) return
    if (request.kind === 'transaction') this.#writes.request(request)
    else if (request.kind === 'twoPhase') this.#transactions.receive(request)
    else this.#transactions.validate(request)
  }

  retry(request: Request): void {
    this.request(this.#state.now, request)
  }

  wait(request: Request): void {
    this.#waiting.push(request)
  }

  /** If the partition is waiting for missing stores, rejects the requests that have had no effect yet. */
  #rejectRetryable(waitingFor: readonly StoreId[] | undefined): void {
    if (waitingFor === undefined) return
    for (const { ticket } of this.#takeRetryable()) this.#out.respond(ticket, unavailable(this.#state, waitingFor))
  }

  /** What the requests wait for, except those that wait for a commit. */
  waits(): Map<Ticket, Wait> {
    const waits = new Map<Ticket, Wait>()
    // Everything counts as locked until a new leader has loaded its locks.
    const report: ReportWait = ({ ticket }, wait) => void waits.set(ticket, this.locks.isLoaded ? wait : ELECTION)
    for (const module of this.#modules) module.reportWaits?.(report)
    for (const request of this.#waiting) report(request, ELECTION)
    return waits
  }

  /** What the oldest uncommitted entry waits for, if there is one. */
  get commitWait(): Wait | undefined {
    if (!this.hasServed) return ELECTION
    const { commit, log } = this.data
    if (commit === log.last) return undefined
    if (this.barrier.stopsCommits) return { cause: 'snapshot' }
    return { cause: this.lane.durable > commit ? 'followers' : 'disk' }
  }

  /** True if `flush` has work to do. */
  get hasUnsent(): boolean {
    return this.lane.hasUnsent || this.#check.hasUnsent
  }

  /** Ends a turn: sends and logs the entries that no block has taken, and starts one confirmation round. */
  flush(now: number): void {
    if (this.lane.hasUnsent) {
      this.lane.flush()
      this.members.replicate(now)
    }
    if (this.serving) this.#check.flush(now)
  }

  /**
   * Tells the lane what it cannot see for itself. Called after every input that may have changed that, such as a tick
   * which finds that this store is closing, slow or damaged.
   */
  updateLane(): void {
    const { lane, handover } = this
    lane.settled = handover.settledEpoch
    lane.ignoresAcks = this.#phase === 'serving' && handover.ignoresMembers
    // The acks that the replica has not heard of may have been the last for a while.
    if (!lane.ignoresAcks) lane.unsettle()
    for (const follower of lane.followers) follower.isLive = this.view.live.has(follower.store)
    this.#hasReleases = !this.#releases.quiescent
  }

  /** Passes values read from disk to the module that requested them. Returns false if none has. */
  keysRead(now: number, token: number, found: StoredValues): boolean {
    return (
      this.reads.keysRead(now, token, found) ||
      this.#conditions.keysRead(token, found) ||
      this.handover.keysRead(now, token, found)
    )
  }

  /** Handles a response to one of this leader's messages. */
  receive(now: number, from: StoreId, message: GroupMessage): void {
    if (!('ballot' in message) || compareBallots(message.ballot, this.ballot) !== 0) return
    switch (message.kind) {
      case 'promise':
        if (!this.group.members.includes(from)) return
        this.lease.acknowledged(from, message.lease)
        if (!this.#isElecting) {
          this.progress(now)
          return
        }
        this.#candidacy.add(from, message)
        this.#elect(now)
        return
      case 'confirmed':
        this.lease.acknowledged(from, message.lease)
        this.#check.confirmed(now, from, message)
        return
      case 'appended':
        this.lease.acknowledged(from, message.lease)
        this.members.appended(now, from, message)
        break
      case 'mismatch':
        this.members.mismatch(now, from, message)
        break
      case 'lagging':
        if (this.members.lagging(from)) this.handover.tick(now)
        break
      case 'damaged':
        if (!this.group.members.includes(from) || !this.view.live.has(from)) return
        if (this.handover.damaged.report(from)) this.#out.push({ kind: 'compareReplicas' })
        break
      case 'transferAck':
        this.#learnCommit(message)
        this.lane.unsettle()
        this.handover.onTransferAck(now, from, message)
        break
      case 'transferDue':
        this.handover.due(now, from)
        break
      default:
        return
    }
    if (this.#isElecting) return
    this.members.replicate(now)
    this.progress(now)
  }

  /**
   * Adopts the commit index of a transfer's receiver, which an earlier leader may have advanced beyond this leader's.
   * If this log has the same entry at that index, all earlier entries match too. Without this, the receiver could wait
   * for entries that the leader can commit only with the receiver's help.
   */
  #learnCommit({ known }: GroupMessage & { kind: 'transferAck' }): void {
    const { data } = this
    if (known === undefined || known.seq <= data.commit || known.seq >= this.lane.firstOwnIndex) return
    const own = data.log.ballotAt(known.seq)
    if (own !== undefined && compareBallots(own, known.ballot) === 0) data.advanceCommit(known.seq)
  }

  /** Like `progress`, after the plane has recorded a run. A steady leader has nothing to do but to commit. */
  advance(now: number): void {
    if (this.lane.isSteady && !this.#hasReleases) return this.#commit(now)
    this.progress(now)
    this.updateLane()
  }

  /** Advances the commit index, responds to the committed writes, and advances the handover. */
  progress(now: number): void {
    if (this.#isElecting) return
    this.#commit(now)
    if (!this.#ended && !this.barrier.stopsHandover) this.handover.progress(now)
    if (!this.#ended) this.#releases.tick(now)
  }

  #commit(now: number): void {
    const { data, lane } = this
    const isConfirmed = this.#confirmedEpoch >= this.#firstEpoch
    if (!this.barrier.stopsCommits && (isConfirmed || !this.lease.waits(now)) && lane.commit()) {
      this.locks.committed(data)
      lane.notify()
      const body = lane.committedControl
      if (body?.kind === 'stop' && body.next.generation > this.group.generation) {
        this.handover.announce(body.next)
        return this.#callbacks.adoptGroup(now, body.next)
      }
      if (!lane.isSteady) this.handover.committed(now)
      if (lane.usesBlocks) this.#disk.applyIfDue()
    }
    if (!isConfirmed && data.commit >= lane.firstOwnIndex) this.#onFirstCommit(now)
  }

  /**
   * Called when the first entry of this ballot commits, and again if the clock catches up later. A majority has then
   * accepted the ballot, which confirms it for the epoch in which the term started.
   */
  #onFirstCommit(now: number): void {
    const recovered = this.#phase === 'recovering' && this.clock.isRunning
    if (recovered) this.#phase = 'serving'
    this.#confirmedEpoch = this.#firstEpoch
    this.#confirmView()
    if (recovered) this.resume(now)
  }

  resume(now: number): void {
    this.#phase = 'serving'
    const waiting = this.#waiting
    this.#waiting = []
    for (const request of waiting) this.request(now, request)
    this.flush(now)
  }

  /**
   * Confirms the ballot for the current epoch, if it was last confirmed in an earlier one. A group that is about to
   * change needs no confirmation, because it implements no placement.
   */
  #confirmView(): void {
    const { epoch, slots } = this.view
    if (this.serving && epoch > this.#confirmedEpoch && sameMembers(slots, this.group.members))
      this.confirm(() => {
        this.#confirmedEpoch = Math.max(this.#confirmedEpoch, epoch)
      })
  }

  viewChanged(now: number, before: PartitionView | undefined): void {
    const wasSettled = before?.epoch === this.#confirmedEpoch && sameMembers(before.slots, this.group.members)
    if (wasSettled && isUntouched(before, this.view)) this.#confirmedEpoch = this.view.epoch
    this.lane.unsettle()
    this.#rejectRetryable(this.#state.missingMajority())
    if (!this.#isElecting) this.members.viewChanged(now)
    this.#confirmView()
    this.flush(now)
    this.handover.viewChanged(now, before)
    this.progress(now)
  }

  /**
   * True if no write, transfer or release is in progress, no value will expire, and every live member has all entries
   * and knows that they are committed.
   */
  get quiescent(): boolean {
    return this.#phase === 'serving' && this.#modules.every(module => module.quiescent !== false)
  }

  /** True if ticks have nothing to do until the next input. */
  get idle(): boolean {
    return this.canDeferTick && this.members.quiescent
  }

  /** True if a tick would only send the commit index to followers and apply committed entries. */
  get canDeferTick(): boolean {
    return this.#phase === 'serving' && this.#modules.every(module => module.canDeferTick !== false)
  }

  tick(now: number): void {
    if (this.#waiting.length > 0) this.#waiting = this.#waiting.filter(request => !this.#dropIfCancelled(request))
    if (this.#isElecting) {
      // The store that was asked to lead needs as long for its own ballot as for its promise, if its disk is slow.
      const deferMs =
        this.#phase === 'deferring' ? Math.min(2 * (this.#askedAt - this.startedAt), this.#state.options.takeoverMs) : 0
      // No other store may learn of the ballot before this store's own promise is durable.
      if (now - this.#askedAt < Math.max(this.#retryTimer.delayMs, deferMs) || !this.#candidacy.begun) return
      this.#retryTimer.missed()
      if (this.#phase === 'candidate') {
        for (const member of this.group.members)
          if (!this.#candidacy.promises.has(member)) this.#state.peers.doubt(member)
        this.#ask(now)
        this.#elect(now)
      } else this.#callbacks.stepDown(now, true)
      return
    }
    if (this.clock.hasOutlivedDoubt(now)) return this.#callbacks.stepDown(now, true)
    for (const module of this.#modules) module.tick?.(now)
    // A damaged leader serves the waiting requests after all if no other member is left to take over.
    if (this.#phase === 'serving' && this.#waiting.length > 0 && !this.handover.mustYield) this.resume(now)
    if (this.data.hasUnapplied) this.#disk.applyCommitted()
    this.progress(now)
    if (this.hasUnsent && !this.#ended) this.flush(now)
  }

  /** Ends this term. Returns the requests that had no effect and can be retried elsewhere, and fails the rest. */
  stop(): Request[] {
    this.#ended = true
    const notLeader = leadershipMoved(this)
    const requests: Request[] = []
    this.lane.abandon()
    for (const module of this.#modules) module.stop?.(notLeader, request => requests.push(request))
    return [...requests, ...this.#takeRetryable()]
  }

  /** Removes and returns the requests that have had no effect yet, such as unconfirmed reads and waiting writes. */
  #takeRetryable(): Request[] {
    for (const module of this.#modules) module.clear?.()
    const waiting = this.#waiting
    this.#waiting = []
    return [...this.#modules.flatMap(module => module.takeRetryable?.() ?? []), ...waiting]
  }
}

/** The node limits the number of renewals, apart from all other requests. */
const isRenewal = (request: Request): boolean => 'isRenewal' in request && request.isRenewal === true
