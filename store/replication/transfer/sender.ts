/**
 * The sending side of a transfer. A leader has one sender for each store that it is bringing up to date.
 *
 * It sends a delta if the log still has the keys that changed since the receiver's position, and otherwise a full
 * transfer, one chunk at a time. Meanwhile a `CatchUpStream` sends newly committed entries. Like these entries, a chunk
 * or a delta is sent only once everything that it reflects is stable (rule S6).
 *
 * The sender never assumes that a message has arrived. When the receiver is silent, the sender asks for its durable
 * progress and continues from there. So a transfer survives lost messages and leader changes without copying data twice
 * (rule S11). The request travels behind the data, so its response never reports data as missing that is only slow
 * (rule S24).
 *
 * A small replica is *pushed*: its only chunk follows the first request without waiting for the response (rule S20).
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import { REPLICAS_MAX } from '../../../ring/index.ts'
import { composeDelta, type Delta, type DeltaPlan, planDelta } from '../../log/delta.ts'
import { sameKey } from '../../protocol/key-range.ts'
import type { TransferChunk, EffectQueue } from '../protocol/effects.ts'
import { type Item, type StoredValues, summarizeItems } from '../../log/item-block.ts'
import { type Ballot, totalBytes } from '../../log/entries.ts'
import { LOG_ENTRIES } from '../../log/log.ts'
import { type GroupMessage, isBulkData, SMALL_REPLICA_BYTES } from '../protocol/messages.ts'
import type { ReplicaState, ScheduledTransfer } from '../state/replica-state.ts'
import { RetryTimer } from '../state/retry-timer.ts'
import type { Term } from '../state/term.ts'
import { CatchUpStream } from './catch-up-stream.ts'
import { CopyProgress } from './copy-progress.ts'
import { graceOf } from './grace-period.ts'
import { SentItems } from '../../log/sent-items.ts'

/** The longest retry delay, as a multiple of `retryMs`. No client waits for a transfer, so retries may become rare. */
const DELAY_FACTOR_MAX = 32
/** The first response takes this many times longer, because a joiner has yet to get its view and to connect. */
const FIRST_DELAY_FACTOR = 3
/** Maximum size of a delta, in chunks. A delta is one message, and one batch at the receiver. */
const DELTA_CHUNKS_MAX = 16

/**
 * A receiver that does not respond for this long is reported as silent, and its permit goes to other transfers until it
 * responds. Its disk may hang for hours while the process stays a member. The timeout is longer while this process is
 * overloaded.
 */
const SILENT_MS = 3000
/** The same while data still moves on the link. On a thin one, even a small request waits seconds in the socket. */
const QUEUED_MS = 2 * SILENT_MS

/**
 * How often a deferred transfer asks again, in case the receiver's notice was lost or the receiver hangs. It is also
 * the longest that a receiver can make a chunk wait.
 */
const DEFERRAL_MS = 10_000

/** How often a chunk with a wrong checksum is read again. Its damaged keys may have been overwritten or deleted. */
const REREAD_MS = 5000

/**
 * What a transfer is waiting for:
 * - `paused`: an operator, who has paused rebalancing.
 * - `deferred`: the receiver, which wants other replicas first.
 * - `place`: a permit, because the node is already sending `transfersMax` full transfers.
 * - `rate`: the rate limits of this node or the receiver.
 * - `silent`: the receiver, which has not responded for `SILENT_MS`.
 * - `copying`: only the rest of the data.
 * - `comparing`: a comparison of the replicas, because the leader's data has a wrong checksum.
 * - `damaged`: an operator, because that comparison found no replica to repair it from.
 * - `ending`: the generation's stop sign. The receiver's replica is complete.
 */
export type SenderState =
  'paused' | 'deferred' | 'place' | 'rate' | 'silent' | 'copying' | 'comparing' | 'damaged' | 'ending'

/**
 * A chunk that is being read from disk: the items after the key `after`. `start` was the applied index when the read
 * started.
 */
interface ChunkRead {
  readonly token: number
  readonly after: Uint8Array | null
  readonly start: number
  /** True if the read started without a permit. */
  readonly isPush: boolean
  /** A first chunk pays for the few unapplied entries too, or many small replicas would bypass the rate limit. */
  readonly entryBytes: number
}

/** The last entry that a chunk may reflect. */
interface Coverage {
  readonly seq: number
  readonly ballot: Ballot | undefined
}

/** A request of this round asks only for a sign of life. The receiver responds with its latest round. */
const NO_ROUND = 0

const NOTHING = (): void => {}

export class TransferSender implements ScheduledTransfer {
  readonly target: StoreId
  /** The receiver's incarnation. All state in this sender applies only to that process. */
  readonly incarnation: number
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #nextRound: () => number
  readonly #slotEpoch: number
  /** The first chunk waits until this index is applied. Large entries would otherwise bypass the rate limit. */
  readonly #applyFirst: number
  readonly #catchUp: CatchUpStream
  #stopped = false
  /** The first request needs no permit, so that an unreachable receiver never holds one. */
  #hasResponded = false
  /** A transfer holds its permit until the receiver's replica is complete, or the receiver is silent. */
  #hasPermit = false
  /** Set while the receiver wants other replicas first (rule S18): when to ask it again. */
  #deferredUntil: number | undefined
  /** The epoch in which the receiver, which has no data, was last ready for a transfer that had no permit. */
  #readyEpoch: number | undefined
  /** The receiver does not want the next chunk before this time. */
  #nextChunkAt = -Infinity
  /** True if the next chunk is waiting for a rate limit. A tick arrives when it may be sent. */
  #awaitsRate = false
  /** True if the receiver has a complete replica up to `#position`, and can continue from the log. */
  #complete = false
  /** The receiver's durable commit index, or -1 if it has no data. */
  #position = -1
  /** The last key of the full transfer that the receiver has. */
  #cursor: Uint8Array | null = null
  /** The position in the first ack of that key in this round. The receiver itself protects changes after it. */
  #cursorPosition = -1
  /** True while a chunk or delta is unacknowledged that ordinary messages may overtake. */
  #hasBulkInFlight = false
  /** The `start` of a first chunk that is in flight, or Infinity. */
  #unackedStart = Infinity
  /** Where the latest delta started. */
  #deltaFrom = -1
  /** The round of the latest request, chunk or delta. Acks of earlier rounds are stale and are ignored. */
  #round = Infinity
  /** The round of the latest request. */
  #requestRound = 0
  #askedAt = -Infinity
  #progressAt = -Infinity
  /** When the message of `#round` was sent, or undefined once it is acknowledged. */
  #unansweredSince: number | undefined
  /** When the first progress request since the receiver's last ack of any round was sent, if any. */
  #silentSince: number | undefined
  readonly #retryTimer: RetryTimer
  #chunkRead: ChunkRead | undefined
  /** A delta that is being read: first the evicted entries, then the values. */
  #delta: 'entries' | { readonly token: number; readonly plan: DeltaPlan } | undefined
  /** Releases the changes that are retained while a delta is read. */
  #releaseChanges = NOTHING
  /** The chunk that the receiver needs next: the items after the key `after`. */
  #nextChunk: { readonly after: Uint8Array | null } | undefined
  /** Set while the next chunk has a wrong checksum. */
  #damage: { readonly state: 'comparing' | 'damaged'; readonly rereadAt: number } | undefined
  /**
   * True once a first chunk was sent to a receiver without usable data. Any other receiver may ignore the chunks, and
   * complete the data that it has.
   */
  #isFromScratch = false
  /** Set if a first chunk was sent before the receiver had responded: its round, and that of the request before it. */
  #pushed: { readonly request: number; readonly chunk: number } | undefined
  /** What the receiver was sent. Undefined if it was sent anything twice, or if a comparison could not confirm it. */
  #sent: SentItems | undefined
  #hasSentData = false
  /** True once a comparison has found a difference in what this leader has sent. */
  #isDisputed = false
  /** The end of the grace period for which a tick has been requested. */
  #wakeAt: number | undefined
  /** True from a progress request until an ack of its round. */
  #isAsking = false
  readonly #copied: CopyProgress
  /**
   * No full transfer that the receiver has, even from an earlier sender, starts after this index. So later versions
   * reach it as entries, and chunks leave them out. Otherwise inserts could outrun the chunks forever (rule S25).
   */
  #startMax: number

  /**
   * @param nextRound numbers the leader's messages across all its transfers
   * @param transfer the epoch in which the receiver got its slot
   */
  constructor(
    state: ReplicaState,
    term: Term,
    out: EffectQueue,
    nextRound: () => number,
    target: StoreId,
    transfer: number
  ) {
    this.#state = state
    this.#term = term
    this.#out = out
    this.#nextRound = nextRound
    this.target = target
    this.incarnation = term.view.live.get(target)!
    this.#slotEpoch = transfer
    const { applied, commit, log } = term.data
    this.#copied = new CopyProgress(state.transfers, commit)
    this.#startMax = log.last
    this.#applyFirst = log.bytesBetween(applied, commit) > SMALL_REPLICA_BYTES ? commit : 0
    this.#retryTimer = new RetryTimer(state.options.retryMs, DELAY_FACTOR_MAX, state.slowdown)
    this.#catchUp = new CatchUpStream(state, term, out, target, now => {
      this.#progressAt = now
    })
  }

  /** What this transfer is waiting for. */
  state(now: number): SenderState {
    if (this.#complete) return 'ending'
    if (this.#isSilent(now)) return 'silent'
    if (this.#damage !== undefined) return this.#damage.state
    if (this.#isPaused) return 'paused'
    if (this.#deferredUntil !== undefined) return 'deferred'
    if (this.#hasResponded && !this.#hasPermit) return 'place'
    return this.#awaitsRate ? 'rate' : 'copying'
  }

  /**
   * True while this transfer needs no ticks: it is waiting for a permit or the rate limit, or the receiver has caught
   * up.
   */
  get isParked(): boolean {
    if (this.#isAsking || this.#damage !== undefined) return false
    return this.#complete ? this.#position >= this.#term.data.commit : !this.#hasPermit || this.#awaitsRate
  }

  /** True while the receiver has responded, has been sent nothing, and waits for its turn. */
  get isQueued(): boolean {
    return this.#hasResponded && this.#position < 0 && !this.#hasSentData && this.isParked
  }

  #isSilent(now: number): boolean {
    if (this.#silentSince === undefined) return false
    const { peers, slowdown } = this.#state
    // With a transport that lets nothing overtake, the request waits behind the chunks of other transfers.
    const silentMs = (now - Math.max(this.#silentSince, peers.transferAckAt(this.target))) / slowdown.factor
    return silentMs >= QUEUED_MS || (silentMs >= SILENT_MS && now - peers.movedAt(this.target) >= SILENT_MS)
  }

  /** The index up to which the receiver durably has a complete replica, or -1. */
  get matchIndex(): number {
    return this.#complete ? this.#position : -1
  }

  /** See `CopyProgress.bytesLeft`. A paused transfer has none. */
  bytesLeft(replicaBytes: number): number {
    return this.#isPaused ? 0 : this.#copied.bytesLeft(replicaBytes, this.#complete)
  }

  /** True if all the receiver's data came in a full transfer from this sender, and is not disputed. */
  get isFromLeader(): boolean {
    return this.#complete && this.#isFromScratch && !this.#isDisputed
  }

  /** Set if the receiver's replica is a *copy*: it has exactly these items, and later entries. */
  get copy(): SentItems | undefined {
    return this.isFromLeader ? this.#sent : undefined
  }

  /** Set if the receiver has a copy that can be compared, or probably will once it has acknowledged the last chunk. */
  get expectedCopy(): SentItems | undefined {
    const isPushed = this.#pushed !== undefined && !this.#hasResponded
    return (this.#isFromScratch || isPushed) && this.#sent?.isComparable === true ? this.#sent : undefined
  }

  /** @param isDisputed whether the next comparison must read the receiver's replica */
  forgetSent(isDisputed: boolean): void {
    this.#sent = undefined
    this.#isDisputed ||= isDisputed
  }

  get #deltaBytesMax(): number {
    return DELTA_CHUNKS_MAX * this.#state.options.chunkBytes
  }

  /** The receiver still needs the entries after this index, as far as is known. */
  get neededAfter(): number {
    return Math.min(
      this.#chunkRead?.after === null ? this.#chunkRead.start : Infinity,
      this.#unackedStart,
      this.#position >= 0 ? this.#position : Infinity
    )
  }

  tick(now: number): void {
    if (!this.#term.view.live.has(this.target)) return
    if (this.#damage !== undefined && now < this.#damage.rereadAt) return
    if (now >= (this.#deferredUntil ?? Infinity)) this.#askAgain(now)
    if (this.#isSilent(now)) {
      if (!this.#complete) this.#releasePermit()
    } else if (this.#hasResponded && !this.#complete && !this.#acquirePermit()) {
      // No loss is detected meanwhile, so the entries in flight must not occupy the node's window.
      return this.#catchUp.pause()
    }
    if (this.#hasPermit && this.#readyEpoch === this.#term.view.epoch) return this.#startAtOnce(now)
    // A chunk that is waiting for the rate limit is not lost, so do not time out.
    if (this.#awaitsRate && this.#hasResponded) this.#progressAt = now
    const isConnecting = !this.#hasResponded && !this.isRepair
    const delayMs = this.#retryTimer.delayMs * (isConnecting ? FIRST_DELAY_FACTOR : 1)
    const waits = !this.#complete || (this.#position < this.#term.data.commit && !this.#catchUp.isWaiting)
    const isLate = now - Math.max(this.#progressAt, this.#askedAt) >= delayMs
    if (!waits || !isLate || this.#isReading) return this.#continue(now)
    const isFirst = this.#requestRound === 0
    this.#requestProgress(now)
    if (isFirst && this.#mayPush) this.#sendFromStart(now)
  }

  /** Only a new slot is pushed to, and only by a leader that preceded it. Other receivers may have the data already. */
  get #mayPush(): boolean {
    const { ballot, group, view } = this.#term
    const isNewSlot = ballot.epoch < this.#slotEpoch && view.epoch === this.#slotEpoch
    if (!isNewSlot || group.members.includes(this.target) || this.#isPaused || this.#applyFirst > 0) return false
    return this.#state.transfers.mayPush(this)
  }

  #sendFromStart(now: number): void {
    this.#nextChunk = { after: null }
    this.#continue(now)
  }

  get #isReading(): boolean {
    return this.#chunkRead !== undefined || this.#delta !== undefined
  }

  /** Returns false if the transfer is paused or deferred, or no permit is free. A tick arrives when one is. */
  #acquirePermit(): boolean {
    if (this.#deferredUntil !== undefined && this.isRepair) this.#deferredUntil = undefined
    if (this.#deferredUntil !== undefined || this.#isPaused) {
      // A read in progress needs its retained changes. The ack of what it sends leads here again.
      if (!this.#isReading) this.#releasePermit()
      this.#wakeAfterGrace()
      return false
    }
    this.#hasPermit ||= this.#state.transfers.acquire(this)
    return this.#hasPermit
  }

  #wakeAfterGrace(): void {
    const end = this.#graceEnd
    if (end !== undefined && end !== this.#wakeAt) this.#out.wake(Math.ceil(end - this.#state.now) + 1)
    this.#wakeAt = end
  }

  /** A full receiver comes after all others. */
  get liveReplicas(): number {
    return this.#state.quotas.isFull(this.target) ? REPLICAS_MAX + 1 : this.#liveMembers
  }

  /** A pause gives way only to a lasting loss, so that a rolling restart does not run the rebalance. */
  get #isPaused(): boolean {
    const { group, view } = this.#term
    if (!this.#state.transfers.isPaused() || group.members.includes(this.target)) return false
    return (
      group.members.filter(member => view.live.has(member)).length >= view.slots.length || this.#graceEnd !== undefined
    )
  }

  get #graceEnd(): number | undefined {
    return graceOf(this.#state.now, this.#term.group, this.#term.view, this.#state.options.rereplicateAfterMs)?.until
  }

  /** A repair is more urgent than the receiver's order and the work limits. Raising the replica count is not one. */
  get isRepair(): boolean {
    const { group, view } = this.#term
    return group.members.includes(this.target) || this.#liveMembers < this.#state.replicasNeeded(group, view)
  }

  /** Number of live members that are not lagging: the replicas that remain if this transfer fails. */
  get #liveMembers(): number {
    const { group, view } = this.#term
    return group.members.filter(member => view.live.has(member) && !this.#term.members.isLagging(member)).length
  }

  /** Asks the receiver for its progress. */
  #requestProgress(now: number): void {
    if (this.#unansweredSince !== undefined) this.#retryTimer.missed()
    // An unanswered round is kept, or a slow ack would be stale when it arrives. But the round of a push must end.
    const keepsRound = this.#hasResponded || this.#round === this.#requestRound
    if (this.#unansweredSince === undefined || !keepsRound) this.#beginRound(now)
    this.#askedAt = now
    this.#requestRound = this.#round
    this.#isAsking = true
    this.#silentSince ??= now
    const message = this.#request()
    if (!this.#hasBulkInFlight && !this.#catchUp.hasInFlight) return this.#out.send(this.target, message)
    this.#out.push({ kind: 'send', to: this.target, message, isBulk: true })
    // That request may take long. Another one overtakes the data, to tell a slow link from a silent receiver.
    this.#out.send(this.target, { ...message, round: NO_ROUND })
  }

  #beginRound(now: number): void {
    this.#round = this.#nextRound()
    this.#unansweredSince = now
    this.#catchUp.expectAll()
  }

  #request(): GroupMessage & { kind: 'transferStart' } {
    const { view, group } = this.#term
    return {
      kind: 'transferStart',
      generation: group.generation,
      ballot: this.#term.ballot,
      round: this.#round,
      group,
      transfer: this.#slotEpoch,
      placementEpoch: view.epoch,
      digest: view.digest
    }
  }

  /** Handles the receiver's progress report. */
  onTransferAck(
    now: number,
    { round, position, complete: whole, scanned, cursor, deferred, waitMs }: GroupMessage & { kind: 'transferAck' }
  ): void {
    if (round === this.#pushed?.request) {
      this.#hasResponded = true
      this.#isFromScratch ||= position < 0
    }
    this.#silentSince = undefined
    if (round < this.#round) return
    // Only a request makes the receiver check the placement and withdraw its request for a release (rule S6).
    if (round === this.#pushed?.chunk && !this.#hasResponded) return this.#requestProgress(now)
    this.#hasResponded = true
    this.#deferredUntil = deferred === true ? now + DEFERRAL_MS : undefined
    if (deferred === true) this.#out.wake(DEFERRAL_MS + 1)
    if (this.#unansweredSince !== undefined || !sameKey(cursor, this.#cursor)) this.#cursorPosition = position
    // Acks of catch-up entries repeat the round. They must not postpone the chunk again and again.
    if (this.#unansweredSince !== undefined) {
      this.#retryTimer.answered(now - this.#unansweredSince)
      this.#postponeChunk(now, Math.min(waitMs ?? 0, DEFERRAL_MS))
      this.#progressAt = now
    }
    this.#unansweredSince = undefined
    this.#isAsking = this.#hasBulkInFlight = false
    this.#unackedStart = Infinity
    const { data } = this.#term
    // An ack with nothing new is not progress. That way a lost catch-up message is detected even while later messages
    // are acknowledged.
    if (position > this.#position || !sameKey(cursor, this.#cursor)) this.#progressAt = now
    this.#position = position
    this.#cursor = cursor
    this.#catchUp.onAck(position, whole)
    // To continue from `position`, the log needs the later values, and that entry's ballot for the first append.
    const canContinue = position >= data.log.valuesCompactedIndex && this.#state.ballotAt(position) !== undefined
    this.#complete = whole && canContinue
    if (this.#complete) this.#damage = undefined
    // A full receiver responds but may drop the data, so it keeps a permit only while no other transfer needs one.
    if (this.#state.quotas.isFull(this.target) && !this.#isReading) this.#releasePermit()
    this.#readyEpoch = undefined
    if (this.#complete) this.#releasePermit()
    else if (!this.#acquirePermit()) {
      this.#suspend()
      if (position < 0 && deferred !== true) this.#readyEpoch = this.#term.view.epoch
      return
    } else if (whole && this.#readDelta()) return
    else if (!canContinue || !scanned) this.#nextChunk = { after: canContinue ? cursor : null }
    this.#continue(now)
  }

  #postponeChunk(now: number, waitMs: number): void {
    this.#nextChunkAt = now + waitMs
    if (waitMs === 0) return
    this.#out.wake(waitMs + 1)
    if (!this.isRepair) this.#state.transfers.advanced(this.#nextChunkAt, 0)
  }

  /**
   * Handles the receiver's notice that this transfer's turn has come. It deferred the transfer because it had no data,
   * and accepts none from an earlier leader, so the first chunk needs no further request.
   */
  due(now: number): void {
    if (this.#deferredUntil === undefined) return
    this.#deferredUntil = undefined
    this.#readyEpoch = this.#term.view.epoch
    if (this.#acquirePermit()) this.#startAtOnce(now)
  }

  #startAtOnce(now: number): void {
    this.#readyEpoch = undefined
    this.#progressAt = now
    this.#sendFromStart(now)
  }

  #askAgain(now: number): void {
    this.#deferredUntil = undefined
    // Like the first request, this one needs no permit, and is repeated if it is lost.
    this.#hasResponded = false
    this.#requestProgress(now)
  }

  /** Stops sending. The transfer resumes by asking the receiver again, because the log may drop what it needs. */
  #suspend(): void {
    this.#catchUp.pause()
    this.#nextChunk = undefined
    this.#progressAt = this.#askedAt = -Infinity
    this.#awaitsRate = false
  }

  /**
   * Starts reading the changes since the receiver's position. Returns false if they are unknown or so large that a
   * full transfer is better.
   */
  #readDelta(): boolean {
    if (this.#delta !== undefined || this.#chunkRead !== undefined) return true
    const { data } = this.#term
    const position = this.#position
    if (position < data.log.compactedIndex) return false
    this.#releaseChanges = data.retainChanges()
    if (position >= data.log.archivedIndex) return this.#readDeltaValues(planDelta(data, position, this.#deltaBytesMax))
    this.#delta = 'entries'
    this.#out.readLog({ dataId: data.id, from: position + 1, to: data.applied, keysOnly: true }, older => {
      if (this.#stopped || this.#delta !== 'entries') return
      this.#delta = undefined
      if (this.#readDeltaValues(planDelta(data, position, this.#deltaBytesMax, older))) return
      this.#sendFromStart(this.#state.now)
    })
    return true
  }

  #readDeltaValues(plan: DeltaPlan | undefined): boolean {
    if (plan === undefined) {
      this.#releasePin()
      return false
    }
    const token = this.#out.token()
    this.#delta = { token, plan }
    this.#out.push({ kind: 'readKeys', token, dataId: this.#term.data.id, keys: plan.keys })
    return true
  }

  #releasePin(): void {
    this.#releaseChanges()
    this.#releaseChanges = NOTHING
  }

  /** Handles the values read for a delta. Returns false if the token belongs to another transfer. */
  keysRead(now: number, token: number, values: StoredValues): boolean {
    const delta = this.#delta
    if (delta === undefined || delta === 'entries' || delta.token !== token) return false
    const message = composeDelta(this.#term.data, delta.plan, values, this.#deltaBytesMax)
    this.#releasePin()
    // Writes are outpacing the delta. A full transfer is better, because catch-up entries flow alongside it.
    if (message === undefined) {
      this.#delta = undefined
      this.#sendFromStart(now)
    } else
      this.#whenStable(message.from + message.entries.length, () => {
        this.#sendDelta(this.#state.now, message)
      })
    return true
  }

  #sendDelta(now: number, message: Delta): void {
    this.#delta = undefined
    this.#sent = undefined
    this.#hasSentData = true
    this.#progressAt = now
    this.#beginRound(now)
    this.#catchUp.pause()
    this.#hasBulkInFlight = true
    if (message.from === this.#deltaFrom) this.#state.peers.resent(bytesOf(message.items) + totalBytes(message.entries))
    this.#deltaFrom = message.from
    this.#state.transfers.spend(now, bytesOf(message.items))
    const { generation } = this.#term.group
    this.#out.send(this.target, {
      kind: 'delta',
      generation,
      ballot: this.#term.ballot,
      round: this.#round,
      ...message
    })
  }

  /**
   * Calls `then` once every later leader is certain to have the entries up to `seq`, unless the transfer stops first.
   */
  #whenStable(seq: number, then: () => void): void {
    if (this.#term.members.stableIndex >= seq) then()
    else
      this.#term.sync(() => {
        if (!this.#stopped) then()
      })
  }

  /** Reads the next chunk if it may be sent, and sends catch-up entries. */
  #continue(now: number): void {
    const { data } = this.#term
    const { transfers, options } = this.#state
    const nextChunk = this.#nextChunk
    this.#copied.acknowledged(now, this.#position)
    // A chunk must reflect the entries that the receiver had at the previous one. Its latest position may stay ahead of
    // this disk for as long as clients write (rule S25).
    const resumable =
      nextChunk !== undefined && data.applied >= (nextChunk.after === null ? this.#applyFirst : this.#cursorPosition)
    const isPostponed = now < this.#nextChunkAt && !this.isRepair
    this.#awaitsRate = resumable && this.#chunkRead === undefined && (isPostponed || !transfers.ready(this, now))
    if (resumable && this.#chunkRead === undefined && !this.#awaitsRate) {
      this.#nextChunk = undefined
      const token = this.#out.token()
      const unapplied = nextChunk.after === null ? data.log.bytesBetween(data.applied, data.commit) : 0
      const entryBytes = Math.min(unapplied, SMALL_REPLICA_BYTES)
      this.#chunkRead = { token, after: nextChunk.after, start: data.applied, isPush: !this.#hasPermit, entryBytes }
      if (nextChunk.after === null) this.#sent = this.#hasSentData ? undefined : new SentItems(data)
      if (nextChunk.after === null) this.#startMax = Math.max(this.#startMax, data.applied)
      // The first chunk carries the dedup records.
      const retries =
        nextChunk.after === null
          ? { from: Math.max(data.log.compactedIndex, data.applied - LOG_ENTRIES.max) + 1, to: data.applied }
          : undefined
      this.#out.push({
        kind: 'readChunk',
        token,
        dataId: data.id,
        after: nextChunk.after,
        bytesMax: options.chunkBytes,
        seqMax: this.#startMax,
        retries
      })
    }
    this.committed(now)
  }

  /** Sends newly committed entries. */
  committed(now: number): void {
    this.#sent?.trackChanges()
    this.#catchUp.send(now)
  }

  /** Handles a chunk read from disk. Returns false if the token belongs to another transfer. */
  onChunkRead(token: number, chunk: TransferChunk | undefined): boolean {
    const read = this.#chunkRead
    if (read?.token !== token) return false
    if (chunk === undefined) {
      this.#onDamage()
      return true
    }
    this.#damage = undefined
    const { data } = this.#term
    // The chunk may reflect any entry that has committed by now.
    const covers = { seq: data.commit, ballot: data.log.ballotAt(data.commit) }
    this.#whenStable(covers.seq, () => {
      if (this.#chunkRead === read) this.#sendChunk(this.#state.now, read, chunk, covers)
    })
    return true
  }

  /** Has the replicas compared. If another one is intact, this leader is marked and the next one takes over. */
  #onDamage(): void {
    const state = this.#damage?.state ?? 'comparing'
    this.#damage = { state, rereadAt: this.#state.now + REREAD_MS }
    this.#chunkRead = undefined
    this.#round = Infinity
    this.#unansweredSince = undefined
    this.#suspend()
    this.#releasePermit()
    if (state === 'comparing') this.#out.push({ kind: 'compareReplicas' })
  }

  /** Called after a comparison that has left this store in office. */
  compared(): void {
    if (this.#damage !== undefined) this.#damage = { ...this.#damage, state: 'damaged' }
  }

  /** A returning store may have an intact replica. */
  viewChanged(): void {
    this.#damage = undefined
  }

  #sendChunk(now: number, read: ChunkRead, { items, done, retries }: TransferChunk, covers: Coverage): void {
    this.#chunkRead = undefined
    const { data, ballot } = this.#term
    const first = read.after === null
    const { bytes, records, lastKey } = summarizeItems(items)
    // The replica is too large to be pushed after all.
    if (read.isPush && !this.#hasPermit && !(done && items.length + retries.block.length <= SMALL_REPLICA_BYTES)) {
      this.#releasePermit()
      // Its place in the queue for a permit has gone with its reservation.
      if (this.#hasResponded) this.tick(now)
      return
    }
    // If the log has dropped values after `start`, catch-up cannot continue from there.
    const isOutdated = first && read.start < data.log.valuesCompactedIndex
    // The chunk is read again instead of being kept, because its turn may be minutes away.
    if (!this.#state.transfers.admit(this, now, isOutdated ? 0 : bytes + read.entryBytes) || isOutdated) {
      this.#nextChunk = this.#complete ? undefined : { after: read.after }
      this.#continue(now)
      return
    }
    this.#progressAt = now
    this.#beginRound(now)
    this.#nextChunk = undefined
    if (first) {
      this.#catchUp.pause()
      this.#unackedStart = read.start
    }
    this.#catchUp.prepaidBytes += read.entryBytes
    if (this.#hasResponded) this.#isFromScratch ||= first && this.#position < 0
    else this.#pushed = { request: this.#requestRound, chunk: this.#round }
    this.#hasSentData = true
    if (this.#sent?.add(read.after, items, done) !== true) this.#sent = undefined
    this.#state.transfers.worked(now, { bytes, records, replicas: first ? 1 : 0 })
    if (this.#copied.hasSent(lastKey)) this.#state.peers.resent(bytes)
    else if (read.entryBytes > 0) this.#state.transfers.advanced(now, read.entryBytes)
    this.#copied.sent(now, { after: read.after, lastKey, bytes, done, coversUpTo: covers.seq })
    const writers = first ? data.log.pastWriters(read.start - retries.count) : undefined
    const message: GroupMessage = {
      kind: 'chunk',
      generation: this.#term.group.generation,
      ballot,
      round: this.#round,
      after: read.after,
      items,
      done,
      coversUpTo: covers.seq,
      ...(covers.ballot === undefined ? {} : { coversBallot: covers.ballot }),
      start: first ? read.start : 0,
      compactedIndex: first ? read.start - retries.count : 0,
      time: first ? data.log.timeAt(read.start) : 0,
      retries: retries.block,
      ...(writers === undefined ? {} : { writers })
    }
    this.#hasBulkInFlight = isBulkData(message)
    this.#out.send(this.target, message)
  }

  /** Releases the permit, or withdraws the request for one. */
  #releasePermit(): void {
    this.#releasePin()
    this.#state.transfers.release(this)
    this.#hasPermit = false
  }

  stop(): void {
    this.#stopped = true
    this.#catchUp.stop()
    this.#releasePermit()
  }

  /** Throws if an invariant is broken. */
  invariants(): void {
    const check = (holds: boolean, rule: string): void => {
      if (!holds) throw new Error(`invariant: ${rule} (transfer to ${this.target})`)
    }
    const isDeferred = this.#deferredUntil !== undefined
    const hasInFlight = this.#isAsking || this.#hasBulkInFlight || this.#unackedStart < Infinity
    const pushed = this.#pushed
    check(this.#hasResponded || !(isDeferred || this.#complete), 'only a response defers or completes a transfer')
    check(this.#readyEpoch === undefined || (this.#hasResponded && !isDeferred), 'a ready receiver has not deferred')
    check(this.#hasResponded || this.#requestRound === 0 || this.#isAsking, 'an asking sender has a request in flight')
    check(!isDeferred || !this.#isAsking, 'a deferred sender has no request in flight')
    check(this.#silentSince === undefined || this.#isAsking, 'only a receiver that was asked can be silent')
    check(!this.#complete || (!this.#hasPermit && this.#position >= 0), 'a complete transfer has data and no permit')
    check(!hasInFlight || this.#unansweredSince !== undefined || this.#round === Infinity, 'an ack ends the round')
    check(pushed === undefined || pushed.request < pushed.chunk, 'a pushed chunk has a later round than its request')
    check(!this.#awaitsRate || (this.#nextChunk !== undefined && !this.#chunkRead), 'only a due chunk is throttled')
    check(this.#releaseChanges === NOTHING || this.#delta !== undefined, 'only a delta retains changes')
    check(this.#hasSentData || !(this.#isFromScratch || pushed), 'only a receiver that was sent data has a copy')
    check((this.#sent?.start ?? 0) <= this.#startMax, 'chunks include all versions up to the start of their transfer')
  }
}

const bytesOf = (items: readonly Item[]): number =>
  items.reduce((bytes, { key, value }) => bytes + key.length + value.length, 0)
