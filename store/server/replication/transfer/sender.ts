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
 * `Admission` says whether the receiver wants data, and `NextChunk` how far its next chunk has come. Requests and data
 * carry a `Round`, which the ack repeats. "Ack" below means an ack of the current round.
 *
 * | Admission      | Event                                                | Next state                             |
 * | -------------- | ---------------------------------------------------- | -------------------------------------- |
 * | new            | the first tick sends a request                       | asking                                 |
 * | asking         | ack of a pushed chunk: the request is repeated       | asking                                 |
 * | any but new    | any other ack                                        | complete, deferred, or else accepted   |
 * | asking         | a late response to the request before a push         | accepted                               |
 * | deferred       | `DEFERRAL_MS` passes, and the request is repeated    | asking                                 |
 * | deferred       | the transfer becomes a repair                        | accepted                               |
 * | deferred       | the receiver's notice that its turn has come         | ready                                  |
 * | accepted       | ack without data or deferral, and no permit is free  | ready                                  |
 * | ready          | the transfer gets a permit in the same epoch         | accepted, and the first chunk is due   |
 *
 * | NextChunk      | Event                                                | Next state                             |
 * | -------------- | ---------------------------------------------------- | -------------------------------------- |
 * | none           | a push, a failed delta, or `ready` gets its permit   | due                                    |
 * | not reading    | ack that needs a chunk                               | due                                    |
 * | due, throttled | the entries that the chunk must reflect are applied  | reading, or throttled by a rate limit  |
 * | due, throttled | incomplete ack, but the transfer gets no permit      | none                                   |
 * | reading        | the chunk is outdated, or exceeds the rate limit     | due                                    |
 * | reading        | the read ends, and admission is complete             | none                                   |
 * | reading        | the chunk is sent, damaged, or too large for a push  | none                                   |
 * | any            | the sender is stopped                                | none                                   |
 *
 * Pure.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import { REPLICAS_MAX } from '../../../../ring/index.ts'
import { composeDelta, type Delta, type DeltaPlan, planDelta } from '../../log/delta.ts'
import { sameKey } from '../../../protocol/records/key-range.ts'
import type { TransferChunk, EffectQueue } from '../protocol/effects.ts'
import { type StoredValues, summarizeItems } from '../../log/item-block.ts'
import type { Ballot } from '../../../protocol/records/log-position.ts'
import { type Entry, totalBytes } from '../../log/entries.ts'
import { LOG_ENTRIES } from '../../log/log.ts'
import { type GroupMessage, isBulkData, SMALL_REPLICA_BYTES } from '../protocol/messages.ts'
import type { ReplicaState, ScheduledTransfer } from '../state/replica-state.ts'
import { RetryTimer } from '../../plane/retry-timer.ts'
import type { Term } from '../state/term.ts'
import { CatchUpStream } from './catch-up-stream.ts'
import { CopyProgress } from './copy-progress.ts'
import { graceOf } from './grace-period.ts'
import { SentItems } from '../../log/sent-items.ts'
import type { SenderState } from '../../../protocol/cluster/status-parts.ts'
import { mark } from '../protocol/marks.ts'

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

type TransferAck = GroupMessage & { kind: 'transferAck' }

type Admission =
  | { readonly kind: 'new' }
  /** The request of this round awaits a response. It needs no permit, so an unreachable receiver never holds one. */
  | { readonly kind: 'asking'; readonly round: number }
  /** The receiver wants other replicas first (rule S18). It is asked again at `until`. */
  | { readonly kind: 'deferred'; readonly until: number }
  /** The receiver has no data. If a permit comes within this epoch, the first chunk needs no further request. */
  | { readonly kind: 'ready'; readonly epoch: number }
  /** The receiver wants data, which flows while the transfer has a permit. */
  | { readonly kind: 'accepted' }
  /** The receiver has a complete replica up to `position`, and can continue from the log. */
  | { readonly kind: 'complete'; readonly position: number }

/** A chunk has the items after the key `after`, which is null for the first one. */
type NextChunk =
  | { readonly kind: 'none' }
  /** A throttled chunk waits only for a rate limit. A tick arrives when it may be read. */
  | { readonly kind: 'due' | 'throttled'; readonly after: Uint8Array | null }
  | ChunkRead

interface ChunkRead {
  readonly kind: 'reading'
  readonly token: number
  readonly after: Uint8Array | null
  /** The applied index when the read started. */
  readonly start: number
  /** True if the read started without a permit. */
  readonly isPush: boolean
  /** A first chunk pays for the few unapplied entries too, or many small replicas would bypass the rate limit. */
  readonly entryBytes: number
}

/** A delta reads the evicted entries, then the values. The replica's changes are retained until `release`. */
type DeltaRead =
  | { readonly kind: 'entries'; readonly release: () => void }
  | { readonly kind: 'values'; readonly release: () => void; readonly token: number; readonly plan: DeltaPlan }

/** The round of the latest request, chunk or delta. Acks of earlier rounds are stale. Damage leaves no valid round. */
type Round =
  | { readonly kind: 'none' }
  | { readonly kind: 'open'; readonly number: number; readonly since: number }
  | { readonly kind: 'acknowledged'; readonly number: number }

/** What was sent since the last ack, in any round. */
interface InFlight {
  readonly hasRequest?: true
  /** True for a chunk or delta that ordinary messages may overtake. */
  readonly hasBulk?: boolean
  /** The `start` of a first chunk. */
  readonly start?: number
}

/** What the receiver has on disk: the entries up to `position`, and a full transfer up to the key `cursor`. */
interface Progress {
  readonly position: number
  readonly cursor: Uint8Array | null
  /** The position in the first ack of that key in this round. The receiver itself protects changes after it. */
  readonly cursorPosition: number
}

/** A request of this round asks only for a sign of life. The receiver responds with its latest round. */
const NO_ROUND = 0

export class TransferSender implements ScheduledTransfer {
  /** True if the receiver has last reported that it is building an index of the replica. It is then polled. */
  isWarming = false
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
  readonly #deltaBytesMax: number
  readonly #catchUp: CatchUpStream
  readonly #retryTimer: RetryTimer
  readonly #copied: CopyProgress

  #admission: Admission = { kind: 'new' }
  /**
   * A transfer holds its permit until the receiver is complete or silent, or the transfer is paused or deferred. It is
   * not a state of `#admission`, because a read in progress keeps the permit even of a deferred transfer.
   */
  #hasPermit = false
  /** The end of the grace period for which a tick has been requested. */
  #wakeAt: number | undefined
  /** Undefined until the receiver reports data. */
  #progress: Progress | undefined

  #round: Round = { kind: 'none' }
  #inFlight: InFlight = {}
  /** The retry delay runs from this time of the latest request or progress. If undefined, a request is due at once. */
  #activeAt: number | undefined
  /** When the first progress request since the receiver's last ack of any round was sent, if any. */
  #silentSince: number | undefined

  #chunk: NextChunk = { kind: 'none' }
  /** The receiver does not want the next chunk before this time. */
  #nextChunkAt: number | undefined
  /** Set while the next chunk has a wrong checksum. It outlasts the states of `#chunk`, which is read again. */
  #damage: { readonly state: 'comparing' | 'damaged'; readonly rereadAt: number } | undefined
  #delta: DeltaRead | undefined
  /** Where the latest delta started. */
  #deltaFrom: number | undefined

  /**
   * Whether data was sent. It is `fromScratch` once a first chunk went to a receiver without usable data. Any other
   * receiver may ignore the chunks, and complete the data that it has.
   */
  #delivery: 'none' | 'some' | 'fromScratch' = 'none'
  /** Set if a first chunk was sent before the receiver had responded: its round, and that of the request before it. */
  #pushed: { readonly request: number; readonly chunk: number } | undefined
  /** What the receiver was sent. Undefined if it was sent anything twice, or if a comparison could not confirm it. */
  #sent: SentItems | undefined
  /** True once a comparison has found a difference in what this leader has sent. */
  #isDisputed = false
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
    this.#deltaBytesMax = DELTA_CHUNKS_MAX * state.options.chunkBytes
    this.#retryTimer = new RetryTimer(state.options.retryMs, DELAY_FACTOR_MAX, state.slowdown)
    this.#catchUp = new CatchUpStream(state, term, out, target, now => {
      this.#activeAt = now
    })
  }

  /** What this transfer is waiting for. */
  state(now: number): SenderState {
    const { kind } = this.#admission
    if (this.#isSilent(now)) return 'silent'
    if (kind === 'complete') return 'ending'
    if (this.#damage !== undefined) return this.#damage.state
    if (this.#isPaused) return 'paused'
    if (kind === 'deferred') return 'deferred'
    if (this.#hasResponded && !this.#hasPermit) return 'place'
    return this.#chunk.kind === 'throttled' ? 'rate' : 'copying'
  }

  /** True while this transfer needs no ticks: it awaits a permit or the rate limit, or the receiver has caught up. */
  get isParked(): boolean {
    if (this.#inFlight.hasRequest === true || this.#damage !== undefined || this.isWarming) return false
    if (this.#isComplete) return this.matchIndex >= this.#term.data.commit
    return !this.#hasPermit || this.#chunk.kind === 'throttled'
  }

  /** True while the receiver has responded, has been sent nothing, and waits for its turn. */
  get isQueued(): boolean {
    return this.#hasResponded && this.#progress === undefined && this.#delivery === 'none' && this.isParked
  }

  get #hasResponded(): boolean {
    return this.#admission.kind !== 'new' && this.#admission.kind !== 'asking'
  }

  get #isComplete(): boolean {
    return this.#admission.kind === 'complete'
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
    return this.#admission.kind === 'complete' ? this.#admission.position : -1
  }

  /** See `CopyProgress.bytesLeft`. A paused transfer has none. */
  bytesLeft(replicaBytes: number): number {
    return this.#isPaused ? 0 : this.#copied.bytesLeft(replicaBytes, this.#isComplete)
  }

  /** True if all the receiver's data came in a full transfer from this sender, and is not disputed. */
  get isFromLeader(): boolean {
    return this.#isComplete && this.#delivery === 'fromScratch' && !this.#isDisputed
  }

  /** Set if the receiver's replica is a *copy*: it has exactly these items, and later entries. */
  get copy(): SentItems | undefined {
    return this.isFromLeader ? this.#sent : undefined
  }

  /** Set if the receiver has a copy that can be compared, or probably will once it has acknowledged the last chunk. */
  get expectedCopy(): SentItems | undefined {
    const isPushed = this.#pushed !== undefined && !this.#hasResponded
    return (this.#delivery === 'fromScratch' || isPushed) && this.#sent?.isComparable === true ? this.#sent : undefined
  }

  /** @param isDisputed whether the next comparison must read the receiver's replica */
  forgetSent(isDisputed: boolean): void {
    this.#sent = undefined
    this.#isDisputed ||= isDisputed
  }

  /** The receiver still needs the entries after this index, as far as is known. */
  get neededAfter(): number {
    const chunk = this.#chunk
    const readStart = chunk.kind === 'reading' && chunk.after === null ? chunk.start : Infinity
    return Math.min(readStart, this.#inFlight.start ?? Infinity, this.#progress?.position ?? Infinity)
  }

  tick(now: number): void {
    if (!this.#term.view.live.has(this.target)) return
    if (this.#damage !== undefined && now < this.#damage.rereadAt) return
    if (this.#admission.kind === 'deferred' && now >= this.#admission.until) this.#requestProgress(now)
    if (this.#isSilent(now)) {
      if (!this.#isComplete) this.#releasePermit()
    } else if (this.#hasResponded && !this.#isComplete && !this.#acquirePermit()) {
      // No loss is detected meanwhile, so the entries in flight must not occupy the node's window.
      return this.#catchUp.pause()
    }
    const admission = this.#admission
    const isReady = admission.kind === 'ready' && admission.epoch === this.#term.view.epoch
    if (isReady && this.#hasPermit) return this.#startAtOnce(now)
    // A chunk that is waiting for the rate limit is not lost, so do not time out.
    if (this.#chunk.kind === 'throttled' && this.#hasResponded) this.#activeAt = now
    const isConnecting = !this.#hasResponded && !this.isRepair
    const delayMs = this.#retryTimer.delayMs * (isConnecting ? FIRST_DELAY_FACTOR : 1)
    const waits =
      !this.#isComplete || this.isWarming || (this.matchIndex < this.#term.data.commit && !this.#catchUp.isWaiting)
    const isLate = this.#activeAt === undefined || now - this.#activeAt >= delayMs
    if (!waits || !isLate || this.#isReading) return this.#continue(now)
    this.#requestProgress(now)
    if (admission.kind === 'new' && this.#mayPush) this.#sendChunksAfter(now, null)
  }

  /** Only a new slot is pushed to, and only by a leader that preceded it. Other receivers may have the data already. */
  get #mayPush(): boolean {
    const { ballot, group, view } = this.#term
    const isNewSlot = ballot.epoch < this.#slotEpoch && view.epoch === this.#slotEpoch
    if (!isNewSlot || group.members.includes(this.target) || this.#isPaused || this.#applyFirst > 0) return false
    return this.#state.transfers.mayPush(this)
  }

  #sendChunksAfter(now: number, after: Uint8Array | null): void {
    // The ack of the chunk that is being read says which one comes next.
    if (this.#chunk.kind !== 'reading') this.#chunk = { kind: 'due', after }
    this.#continue(now)
  }

  get #isReading(): boolean {
    return this.#chunk.kind === 'reading' || this.#delta !== undefined
  }

  /** Returns false if the transfer is paused or deferred, or no permit is free. A tick arrives when one is. */
  #acquirePermit(): boolean {
    if (this.#admission.kind === 'deferred' && this.isRepair) this.#admission = { kind: 'accepted' }
    if (this.#admission.kind !== 'deferred' && !this.#isPaused)
      return (this.#hasPermit ||= this.#state.transfers.acquire(this))
    // A read in progress needs its retained changes. The ack of what it sends leads here again.
    if (!this.#isReading) this.#releasePermit()
    const end = this.#graceEnd
    if (end !== undefined && end !== this.#wakeAt) this.#out.wake(Math.ceil(end - this.#state.now) + 1)
    this.#wakeAt = end
    return false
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
      group.members.filter(member => this.#isOfUse(member)).length >= view.slots.length || this.#graceEnd !== undefined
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
    const { group, members } = this.#term
    return group.members.filter(member => this.#isOfUse(member) && !members.isLagging(member)).length
  }

  /** A live store that has lent its slot is set aside, and is replaced as urgently as a dead one (rule S32). */
  #isOfUse(member: StoreId): boolean {
    const { live, slots, loans = [] } = this.#term.view
    return live.has(member) && (slots.includes(member) || !loans.some(chain => chain.includes(member)))
  }

  /** Asks the receiver for its progress. */
  #requestProgress(now: number): void {
    const [admission, last] = [this.#admission, this.#round]
    const { view, group } = this.#term
    if (last.kind === 'open') this.#retryTimer.missed()
    const isAccepted = this.#hasResponded && admission.kind !== 'deferred'
    // An unanswered round is kept, or a slow ack would be stale when it arrives. But the round of a push must end.
    const keepsRound =
      last.kind === 'open' && (isAccepted || (admission.kind === 'asking' && admission.round === last.number))
    const round = keepsRound ? last.number : this.#beginRound(now)
    if (!isAccepted) this.#admission = { kind: 'asking', round }
    this.#activeAt = now
    this.#inFlight = { ...this.#inFlight, hasRequest: true }
    this.#silentSince ??= now
    const placement = { transfer: this.#slotEpoch, placementEpoch: view.epoch, digest: view.digest }
    const message: GroupMessage = { kind: 'transferStart', ...this.#header(round), group, ...placement }
    if (this.#inFlight.hasBulk !== true && !this.#catchUp.hasInFlight) return this.#out.send(this.target, message)
    this.#out.push({ kind: 'send', to: this.target, message, isBulk: true })
    // That request may take long. Another one overtakes the data, to tell a slow link from a silent receiver.
    this.#out.send(this.target, { ...message, round: NO_ROUND })
  }

  #beginRound(now: number): number {
    this.#round = { kind: 'open', number: this.#nextRound(), since: now }
    this.#activeAt = now
    this.#catchUp.expectAll()
    return this.#round.number
  }

  #header(round: number): { generation: number; ballot: Ballot; round: number } {
    return { generation: this.#term.group.generation, ballot: this.#term.ballot, round }
  }

  /** Handles the receiver's progress report. */
  onTransferAck(now: number, ack: TransferAck): void {
    const { position, cursor } = ack
    const [round, before] = [this.#round, this.#progress]
    if (ack.round === this.#pushed?.request) {
      if (!this.#hasResponded) this.#admission = { kind: 'accepted' }
      if (position < 0) this.#delivery = 'fromScratch'
    }
    this.#silentSince = undefined
    if (round.kind === 'none' || ack.round < round.number) return
    this.isWarming = ack.warming === true
    // Only a request makes the receiver check the placement and withdraw its request for a release (rule S6).
    if (ack.round === this.#pushed?.chunk && !this.#hasResponded) return this.#requestProgress(now)
    if (ack.deferred === true) this.#out.wake(DEFERRAL_MS + 1)
    // Acks of catch-up entries repeat the round. They must not postpone the chunk again and again.
    if (round.kind === 'open') {
      this.#retryTimer.answered(now - round.since)
      const waitMs = Math.min(ack.waitMs ?? 0, DEFERRAL_MS)
      this.#nextChunkAt = now + waitMs
      if (waitMs > 0) this.#out.wake(waitMs + 1)
      if (waitMs > 0 && !this.isRepair) this.#state.transfers.advanced(this.#nextChunkAt, 0)
    }
    this.#round = { kind: 'acknowledged', number: round.number }
    this.#inFlight = {}
    // An ack with nothing new is not progress. That way a lost catch-up message is detected even while later messages
    // are acknowledged.
    const isRepeated = round.kind === 'acknowledged' && sameKey(cursor, before?.cursor ?? null)
    if (!isRepeated || position > (before?.position ?? -1)) this.#activeAt = now
    const cursorPosition = isRepeated ? (before?.cursorPosition ?? position) : position
    this.#progress = position < 0 ? undefined : { position, cursor, cursorPosition }
    this.#catchUp.onAck(position, ack.complete)
    this.#sendMissing(now, ack)
  }

  /** Decides what follows an ack: a wait, a delta, a chunk, or only catch-up entries. */
  #sendMissing(now: number, { position, complete, scanned, cursor, deferred }: TransferAck): void {
    const { data, view } = this.#term
    // To continue from `position`, the log needs the later values, and that entry's ballot for the first append.
    const canContinue = position >= data.log.valuesCompactedIndex && this.#state.ballotAt(position) !== undefined
    // A full receiver responds but may drop the data, so it keeps a permit only while no other transfer needs one.
    if (this.#state.quotas.isFull(this.target) && !this.#isReading) this.#releasePermit()
    if (complete && canContinue) {
      this.#admission = { kind: 'complete', position }
      this.#damage = undefined
      this.#releasePermit()
      return this.#continue(now)
    }
    this.#admission = deferred === true ? { kind: 'deferred', until: now + DEFERRAL_MS } : { kind: 'accepted' }
    if (!this.#acquirePermit()) {
      if (position < 0 && deferred !== true) this.#admission = { kind: 'ready', epoch: view.epoch }
      this.#suspend()
    } else if (canContinue && scanned) this.#continue(now)
    else if (!complete || !this.#readDelta(position)) this.#sendChunksAfter(now, canContinue ? cursor : null)
  }

  /**
   * Handles the receiver's notice that this transfer's turn has come. It deferred the transfer because it had no data,
   * and accepts none from an earlier leader, so the first chunk needs no further request.
   */
  due(now: number): void {
    if (this.#admission.kind !== 'deferred') return
    this.#admission = { kind: 'ready', epoch: this.#term.view.epoch }
    if (this.#acquirePermit()) this.#startAtOnce(now)
  }

  #startAtOnce(now: number): void {
    this.#admission = { kind: 'accepted' }
    this.#activeAt = now
    this.#sendChunksAfter(now, null)
  }

  /** Stops sending. The transfer resumes by asking the receiver again, because the log may drop what it needs. */
  #suspend(): void {
    this.#catchUp.pause()
    if (this.#chunk.kind !== 'reading') this.#chunk = { kind: 'none' }
    this.#activeAt = undefined
  }

  /**
   * Starts reading the changes since the receiver's position. Returns false if they are unknown or so large that a
   * full transfer is better.
   */
  #readDelta(position: number): boolean {
    if (this.#isReading) return true
    const { data } = this.#term
    if (position < data.log.compactedIndex) return false
    const release = data.retainChanges()
    const readValues = (older: readonly Entry[]): boolean => {
      const plan = planDelta(data, position, this.#deltaBytesMax, older)
      this.#delta = plan === undefined ? undefined : { kind: 'values', release, token: this.#out.token(), plan }
      if (this.#delta === undefined) release()
      else this.#out.push({ kind: 'readKeys', token: this.#delta.token, dataId: data.id, keys: this.#delta.plan.keys })
      return plan !== undefined
    }
    if (position >= data.log.archivedIndex) return readValues([])
    const read = (this.#delta = { kind: 'entries', release })
    this.#out.readLog({ dataId: data.id, from: position + 1, to: data.applied, keysOnly: true }, older => {
      if (this.#delta === read && !readValues(older)) {
        mark('transfer: an archived delta is too large')
        this.#sendChunksAfter(this.#state.now, null)
      }
    })
    return true
  }

  /** Handles the values read for a delta. Returns false if the token belongs to another transfer. */
  keysRead(now: number, token: number, values: StoredValues): boolean {
    const read = this.#delta
    if (read?.kind !== 'values' || read.token !== token) return false
    const delta = composeDelta(this.#term.data, read.plan, values, this.#deltaBytesMax)
    read.release()
    // Writes are outpacing the delta. A full transfer is better, because catch-up entries flow alongside it.
    if (delta === undefined) {
      mark('transfer: writes outpace a delta')
      this.#delta = undefined
      this.#sendChunksAfter(now, null)
    } else
      this.#whenStable(delta.from + delta.entries.length, () => {
        if (this.#delta === read) this.#sendDelta(this.#state.now, delta)
      })
    return true
  }

  #sendDelta(now: number, delta: Delta): void {
    this.#delta = this.#sent = undefined
    if (this.#delivery === 'none') this.#delivery = 'some'
    const round = this.#beginRound(now)
    this.#catchUp.pause()
    this.#inFlight = { ...this.#inFlight, hasBulk: true }
    const bytes = delta.items.reduce((sum, { key, value }) => sum + key.length + value.length, 0)
    if (delta.from === this.#deltaFrom) this.#state.peers.resent(bytes + totalBytes(delta.entries))
    this.#deltaFrom = delta.from
    this.#state.transfers.spend(now, bytes)
    this.#out.send(this.target, { kind: 'delta', ...this.#header(round), ...delta })
  }

  /** Calls `then` once every later leader is certain to have the entries up to `seq`. */
  #whenStable(seq: number, then: () => void): void {
    if (this.#term.members.stableIndex >= seq) then()
    else this.#term.sync(then)
  }

  /** Reads the next chunk if it may be sent, and sends catch-up entries. */
  #continue(now: number): void {
    const [chunk, progress] = [this.#chunk, this.#progress]
    if (progress !== undefined) this.#copied.acknowledged(now, progress.position)
    if (chunk.kind === 'due' || chunk.kind === 'throttled') {
      const { after } = chunk
      // A chunk must reflect the entries that the receiver had at the previous one. Its latest position may stay ahead
      // of this disk for as long as clients write (rule S25).
      const appliedMin = after === null ? this.#applyFirst : (progress?.cursorPosition ?? 0)
      const isPostponed = this.#nextChunkAt !== undefined && now < this.#nextChunkAt && !this.isRepair
      if (this.#term.data.applied < appliedMin) this.#chunk = { kind: 'due', after }
      else if (isPostponed || !this.#state.transfers.ready(this, now)) this.#chunk = { kind: 'throttled', after }
      else this.#readChunk(after)
    }
    this.committed(now)
  }

  #readChunk(after: Uint8Array | null): void {
    const { id: dataId, applied, commit, log } = this.#term.data
    const first = after === null
    const token = this.#out.token()
    const entryBytes = first ? Math.min(log.bytesBetween(applied, commit), SMALL_REPLICA_BYTES) : 0
    this.#chunk = { kind: 'reading', token, after, start: applied, isPush: !this.#hasPermit, entryBytes }
    if (first) this.#sent = this.#delivery === 'none' ? new SentItems(this.#term.data) : undefined
    if (first) this.#startMax = Math.max(this.#startMax, applied)
    // The first chunk carries the dedup records.
    const from = Math.max(log.compactedIndex, applied - LOG_ENTRIES.max) + 1
    const retries = first ? { from, to: applied } : undefined
    const bytesMax = this.#state.options.chunkBytes
    this.#out.push({ kind: 'readChunk', token, dataId, after, bytesMax, seqMax: this.#startMax, retries })
  }

  /** Sends newly committed entries. */
  committed(now: number): void {
    this.#sent?.trackChanges()
    this.#catchUp.send(now)
  }

  /** Handles a chunk read from disk. Returns false if the token belongs to another transfer. */
  onChunkRead(token: number, chunk: TransferChunk | undefined): boolean {
    const read = this.#chunk
    if (read.kind !== 'reading' || read.token !== token) return false
    if (chunk === undefined) this.#onDamage()
    else {
      this.#damage = undefined
      // The chunk may reflect any entry that has committed by now.
      const { commit, log } = this.#term.data
      const ballot = log.ballotAt(commit)
      this.#whenStable(commit, () => {
        if (this.#chunk === read) this.#sendChunk(read, chunk, commit, ballot)
      })
    }
    return true
  }

  /** Has the replicas compared. If another one is intact, this leader is marked and the next one takes over. */
  #onDamage(): void {
    mark('transfer: the source is damaged')
    const state = this.#damage?.state ?? 'comparing'
    this.#damage = { state, rereadAt: this.#state.now + REREAD_MS }
    this.#chunk = { kind: 'none' }
    this.#round = { kind: 'none' }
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

  /** @param ballot the ballot of the entry `coversUpTo`, if it is known */
  #sendChunk(read: ChunkRead, chunk: TransferChunk, coversUpTo: number, ballot?: Ballot): void {
    const { items, checksums, done, retries } = chunk
    this.#chunk = { kind: 'none' }
    const { now, transfers, peers } = this.#state
    // During the read, the receiver has reported a replica that the log can update.
    if (this.#isComplete) {
      mark('transfer: a chunk is no longer needed')
      return this.#continue(now)
    }
    const { log } = this.#term.data
    const { after, start, entryBytes } = read
    const first = after === null
    const { bytes, records, lastKey } = summarizeItems(items)
    // The replica is too large to be pushed after all.
    if (read.isPush && !this.#hasPermit && !(done && items.length + retries.block.length <= SMALL_REPLICA_BYTES)) {
      mark('transfer: a replica is too large to push')
      this.#releasePermit()
      // Its place in the queue for a permit has gone with its reservation.
      if (this.#hasResponded) this.tick(now)
      return
    }
    // If the log has dropped values after `start`, catch-up cannot continue from there.
    const isOutdated = first && start < log.valuesCompactedIndex
    if (isOutdated) mark('transfer: the log outruns the first chunk')
    // The chunk is read again instead of being kept, because its turn may be minutes away.
    if (!transfers.admit(this, now, isOutdated ? 0 : bytes + entryBytes) || isOutdated)
      return this.#sendChunksAfter(now, after)
    const round = this.#beginRound(now)
    if (first) this.#catchUp.pause()
    this.#catchUp.prepaidBytes += entryBytes
    if (this.#delivery === 'none') this.#delivery = 'some'
    if (this.#admission.kind === 'asking') this.#pushed = { request: this.#admission.round, chunk: round }
    else if (first && this.#progress === undefined) this.#delivery = 'fromScratch'
    if (this.#sent?.add(after, items, done, checksums) !== true) this.#sent = undefined
    transfers.worked(now, { bytes, records, replicas: first ? 1 : 0 })
    if (this.#copied.hasSent(lastKey)) peers.resent(bytes)
    else if (entryBytes > 0) transfers.advanced(now, entryBytes)
    this.#copied.sent(now, { after, lastKey, bytes, done, coversUpTo })
    const compactedIndex = start - retries.count
    const writers = first ? log.pastWriters(compactedIndex) : undefined
    const keyless = first ? log.keylessUpTo(compactedIndex) : undefined
    const message: GroupMessage = {
      kind: 'chunk',
      ...this.#header(round),
      after,
      items,
      done,
      coversUpTo,
      ...(ballot === undefined ? {} : { coversBallot: ballot }),
      ...(first ? { start, compactedIndex, time: log.timeAt(start) } : { start: 0, compactedIndex: 0, time: 0 }),
      retries: retries.block,
      ...(writers === undefined ? {} : { writers }),
      ...(keyless === undefined ? {} : { keyless })
    }
    this.#inFlight = { ...this.#inFlight, hasBulk: isBulkData(message), ...(first ? { start } : {}) }
    this.#out.send(this.target, message)
  }

  /** Releases the permit, or withdraws the request for one. */
  #releasePermit(): void {
    this.#delta?.release()
    this.#state.transfers.release(this)
    this.#hasPermit = false
  }

  /** The results of reads that are in progress will be ignored. */
  stop(): void {
    this.#catchUp.stop()
    this.#releasePermit()
    this.#chunk = { kind: 'none' }
    this.#delta = undefined
  }

  /** Throws if an invariant is broken. */
  invariants(): void {
    const check = (holds: boolean, rule: string): void => {
      if (!holds) throw new Error(`invariant: ${rule} (transfer to ${this.target})`)
    }
    const [{ kind }, inFlight, pushed] = [this.#admission, this.#inFlight, this.#pushed]
    const isAsking = inFlight.hasRequest === true
    check(kind !== 'asking' || isAsking, 'an asking sender has a request in flight')
    check(kind !== 'deferred' || !isAsking, 'a deferred sender has no request in flight')
    check(this.#silentSince === undefined || isAsking, 'only a receiver that was asked can be silent')
    check(kind !== 'complete' || (!this.#hasPermit && !!this.#progress), 'a complete transfer has data and no permit')
    check(this.#round.kind !== 'acknowledged' || Object.keys(inFlight).length === 0, 'an ack leaves nothing in flight')
    check(pushed === undefined || pushed.request < pushed.chunk, 'a pushed chunk has a later round than its request')
    check(pushed === undefined || this.#delivery !== 'none', 'a pushed chunk counts as sent')
    check((this.#sent?.start ?? 0) <= this.#startMax, 'chunks include all versions up to the start of their transfer')
  }
}
