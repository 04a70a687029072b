/**
 * The first phase of the transactions whose home is this partition: collects the votes and logs the outcome.
 *
 * Each try is an *attempt*. It waits until the home's own keys are unlocked, has the participants prepare, and then
 * tests the home's conditions again and logs the decision. That entry is the commit point. An attempt that meets an
 * older transaction or times out is aborted, and the next attempt keeps the transaction's age (rule X10). The
 * attempt of a large transaction outlives its timeout for as long as its prepares are making progress.
 *
 * The first attempt of a transaction whose caller needs no versions is *early* (rule X17). The home then logs its own
 * part at once (home-parts.ts), and responds as soon as all parts are committed.
 *
 * Other attempts exist only in this object, and end with the term. Only an open attempt can be committed, so an abort
 * needs no log entry (rule X4). A failed condition is logged with the client's operation id, like that of a plain
 * write, so that a retry gets the same response (rule X6).
 *
 * Pure.
 */
import { backoff } from '../../../../../membership/base/index.ts'
import { routingKey } from '../../../../../ring/index.ts'
import type { FailedCondition, StoreErrorCode } from '../../../../base/errors.ts'
import { operationName } from '../../../log/entries.ts'
import { operationFingerprint } from '../../../log/fingerprint.ts'
import { isWrite, type Operation, type TwoPhaseMessage, WIRE_LIMITS } from '../../../../protocol/client-messages.ts'
import {
  AGE_RANKS,
  ageOf,
  earlyAttempt,
  LARGE_TRANSACTION_BYTES,
  transactionBytes,
  type TransactionPart,
  weightOf
} from '../../../../protocol/transaction-parts.ts'
import type { ReplicaErrorResponse, ReplicaResponse } from '../../protocol/effects.ts'
import type { TransactionRequest } from '../../state/inputs.ts'
import { cancelled, definiteError, leadershipMoved } from '../../state/rejections.ts'
import type { LeaderModule } from '../../state/term.ts'
import { Alarm } from './alarm.ts'
import type { TransactionContext } from './context.ts'
import { committed, type Decisions } from './decisions.ts'
import type { EarlyAttempt, HomeParts } from './home-parts.ts'
import { nameOfTerm } from './attempts.ts'
import { whenDurable } from './commits.ts'
import { EARLY_RESPONSE_LEVEL } from '../../../../protocol/cluster/levels.ts'
import type { GateVerdict } from './gate.ts'
import { Access } from '../guards/access.ts'
import { mark } from '../../protocol/marks.ts'

/** The timeout of a transaction's first attempt. It doubles after each attempt that times out. */
const ATTEMPT_MS = 1000
/** Added to the timeout for each participant, as `weightOf` counts them. */
const PARTICIPANT_MS = 4
/** After this long the home stops trying, in case the client has given up. A client that has not sends it again. */
const TRANSACTION_MS_MAX = 5000
/** No attempt is overdue for longer, even if its transaction is never cancelled. */
const OVERDUE_MS_MAX = 600_000
/** Other traffic can pass for progress, so the size of a transaction also limits how long it is overdue. */
const OVERDUE_MS_PER_BYTE = 0.5
/** An overdue attempt ends if a prepare is idle for this share of the timeout. The rest is for the report to arrive. */
const IDLE_SHARE = 0.85
/** A participant shows no progress while it decodes and logs a part. It gets 1 ms per this many bytes. */
const BYTES_PER_IDLE_MS = 4096
/** How often an overdue attempt resends a prepare that a working node has not accepted, usually because it was lost. */
const LATE_RESENDS_MAX = 3
/** An early attempt logs the home's part twice, and starts over if one prepare is late. That is cheap only if small. */
const EARLY_BYTES_MAX = 16 * 1024
const AWAITS_PARTITIONS = 'an attempt of the transaction is waiting for its partitions'
const BACKOFF_FIRST_MS = 2
const BACKOFF_MAX_MS = 50

/** The errors with which a participant votes against an attempt. After any other error the prepare is sent again. */
const REFUSALS: ReadonlySet<StoreErrorCode> = new Set([
  'CONDITION_FAILED',
  'TRANSACTION_CONFLICT',
  'PARTITION_UNAVAILABLE',
  'STORE_DISK_FULL',
  'STORE_CLOCK_IN_DOUBT',
  'STORE_INVALID_KEY',
  'STORE_INVALID_MESSAGE'
])

type Writable<Fields> = { -readonly [Name in keyof Fields]: Fields[Name] }
type Prepare = Writable<Extract<TwoPhaseMessage, { kind: 'prepare' }>>

interface OpenTransaction {
  readonly name: string
  readonly request: TransactionRequest
  /** Those that wait for a response: the first request, and the retries of it that have arrived since. */
  readonly requests: TransactionRequest[]
  readonly age: number
  readonly access: Access
  readonly giveUpAt: number
  timeoutMs: number
  retries: number
  /** Undefined between two attempts. */
  attempt: CommitAttempt | undefined
  /** Set while an early attempt is in the log without an outcome, or is being aborted. It may be of an earlier term. */
  early: EarlyAttempt | undefined
  /** When the attempt times out, or the next one starts, or the requests have waited long enough for `early`. */
  dueAt: number
}

interface CommitAttempt {
  id: string
  /** The parts that are not known to be durable yet. */
  awaited: number
  /** The participants that may hold a lock for this attempt. */
  readonly asked: Set<number>
  /** For each participant that has prepared, the log index of its record. */
  readonly votes: Map<number, number>
  /** True if a prepare has failed while the attempt was overdue. */
  hasStalled: boolean
  leaveGate?: () => void
}

/** Responds to a request once the entry with its outcome is committed (../writes.ts). */
export type RespondOnCommit = (seq: number, request: TransactionRequest) => void

export class Coordinator implements LeaderModule {
  readonly #context: TransactionContext
  readonly #decisions: Decisions
  readonly #homeParts: HomeParts
  readonly #respondOnCommit: RespondOnCommit
  /** By the name of the client's operation. */
  readonly #open = new Map<string, OpenTransaction>()
  readonly #alarm: Alarm
  #attempts = 0
  #termName: string | undefined

  constructor(
    context: TransactionContext,
    decisions: Decisions,
    homeParts: HomeParts,
    respondOnCommit: RespondOnCommit
  ) {
    this.#context = context
    this.#alarm = new Alarm(context.state, context.out)
    this.#decisions = decisions
    this.#homeParts = homeParts
    this.#respondOnCommit = respondOnCommit
  }

  get pending(): number {
    return this.#open.size
  }

  isOpen(attempt: string): boolean {
    return [...this.#open.values()].some(transaction => transaction.attempt?.id === attempt)
  }

  /** Starts a transaction whose outcome is not in the log. */
  begin(request: TransactionRequest): void {
    const { id, startedAt, rank, local, remote } = request
    const name = operationName(id)
    const open = this.#open.get(name)
    if (open !== undefined) return void open.requests.push(request)
    const timeoutMs = ATTEMPT_MS + PARTICIPANT_MS * weightOf(remote)
    const transaction: OpenTransaction = {
      name,
      request,
      requests: [request],
      age: ageOf(startedAt, rank ?? operationFingerprint(id) % AGE_RANKS),
      access: Access.of(local.steps),
      giveUpAt: this.#context.state.now + TRANSACTION_MS_MAX + timeoutMs,
      timeoutMs,
      retries: 0,
      attempt: undefined,
      early: this.#homeParts.ofOperation(name),
      dueAt: 0
    }
    this.#open.set(name, transaction)
    if (transaction.early === undefined) return this.#startAttempt(transaction)
    // This is a retry, and the log will have its outcome if the earlier attempt commits (rule X6).
    this.#awaitEarly(transaction, () => {
      this.#open.delete(name)
      for (const waiting of transaction.requests) this.#context.term.retry(waiting)
    })
  }

  /** Calls `then` once the early attempt is over. Until then, any error is indefinite. */
  #awaitEarly(transaction: OpenTransaction, then: () => void): void {
    transaction.dueAt = this.#context.state.now + TRANSACTION_MS_MAX
    this.#alarm.set(transaction.dueAt)
    transaction.early!.listener = {
      over() {
        transaction.early = undefined
        then()
      },
      unavailable: error => this.#leaveInDoubt(transaction, error)
    }
  }

  #leaveInDoubt({ requests }: OpenTransaction, error: ReplicaErrorResponse): void {
    for (const { ticket } of requests.splice(0)) this.#context.out.respond(ticket, { ...error, definite: false })
  }

  #startAttempt(transaction: OpenTransaction): void {
    const { state, term } = this.#context
    const { remote } = transaction.request
    const id = `${(this.#termName ??= nameOfTerm(term))}/${++this.#attempts}`
    const attempt: CommitAttempt = { id, awaited: remote.length, asked: new Set(), votes: new Map(), hasStalled: false }
    transaction.attempt = attempt
    transaction.dueAt = state.now + transaction.timeoutMs
    this.#alarm.set(transaction.dueAt)
    const isEarly = this.#mayBeEarly(transaction)
    // Waiting here is safe, because the attempt holds no locks yet. Most conflicts are found without a message.
    this.#enterGate(transaction, attempt, isEarly, () => {
      if (remote.length === 0) this.#commit(transaction, attempt)
      else if (!isEarly || this.#logPart(transaction, attempt))
        for (const part of remote) this.#prepare(transaction, attempt, part)
    })
  }

  /**
   * Early attempts lock more keys and cost more to abort, so a transaction that has met a conflict makes none. Nor does
   * one whose home only checks. That is usually a lock, which must pass on even if a participant is unavailable.
   */
  #mayBeEarly({ request, retries, age }: OpenTransaction): boolean {
    const { state, term, reservations } = this.#context
    const { local, remote, rank, needsNoVersions } = request
    if (needsNoVersions !== true || remote.length === 0 || retries > 0 || this.#homeParts.isBackedUp) return false
    if ((state.cluster?.level ?? 0) < EARLY_RESPONSE_LEVEL) return false
    // The stale reads of a sole replica wait for early parts (rule X19), and must not depend on another node.
    if (term.group.members.length === 1 && term.view.live.size > 1) return false
    if (rank !== undefined && reservations.has(age)) return false
    // `earlyDecisionId` adds a character.
    if (request.id.client.length >= WIRE_LIMITS.textMax) return false
    // A later write with the same tag could overtake the finish, and reach a watch first (rule X19).
    if (remote.some(writesTaggedKey)) return false
    return local.steps.some(isWrite) && transactionBytes(local, remote) <= EARLY_BYTES_MAX
  }

  /** Logs the home's part, which makes the attempt early. Returns false if the attempt has ended instead. */
  #logPart(transaction: OpenTransaction, attempt: CommitAttempt): boolean {
    const { term } = this.#context
    const { age, access, request } = transaction
    const writes = request.local.steps.filter(isWrite)
    // The writes are logged twice, and the decision cannot be refused.
    if (!this.#admit(transaction, [...writes, ...writes])) return false
    attempt.id = earlyAttempt(this.#termName!, { seq: term.data.log.last, epoch: term.view.epoch })
    const record = {
      kind: 'open',
      attempt: attempt.id,
      home: term.view.partition,
      age,
      steps: request.local.steps,
      id: request.id,
      participants: request.remote.map(({ partition }) => partition)
    } as const
    const early = (transaction.early = this.#homeParts.open(record, access, transaction.name))
    if (early === undefined) this.#retryLater(transaction)
    else {
      attempt.awaited++
      whenDurable(term, early.seq, () => this.#partIsDurable(transaction, attempt))
    }
    return early !== undefined
  }

  #admit(transaction: OpenTransaction, operations: readonly Operation[]): boolean {
    const { state, term } = this.#context
    const rejection = state.quotas.admit(term.group.members, operations)
    if (rejection !== undefined) this.#reject(transaction, definiteError(term, rejection.code, rejection.message))
    return rejection === undefined
  }

  #partIsDurable(transaction: OpenTransaction, attempt: CommitAttempt): void {
    if (transaction.attempt !== attempt || --attempt.awaited > 0) return
    if (transaction.early !== undefined) this.#commitEarly(transaction, attempt, transaction.early)
    else this.#enterGate(transaction, attempt, false, () => this.#commit(transaction, attempt))
  }

  /** All parts are durable, so the transaction has committed, even if this leader never logs its decision. */
  #commitEarly(transaction: OpenTransaction, { votes }: CommitAttempt, early: EarlyAttempt): void {
    const { term, out, reservations } = this.#context
    transaction.attempt = undefined
    this.#homeParts.commit(early, votes, seq => {
      this.#open.delete(transaction.name)
      reservations.end(transaction.age)
      for (const request of transaction.requests) {
        // A snapshot has listed the decisions already, and must not have a later write of this client (rule B4).
        if (term.isBehindBarrier) this.#respondOnCommit(seq, request)
        else out.respond(request.ticket, committed(early.seq, votes, true))
      }
    })
  }

  /** Calls `granted` at a moment when the home's keys are unlocked and its conditions hold. */
  #enterGate(transaction: OpenTransaction, attempt: CommitAttempt, locks: boolean, granted: () => void): void {
    const { age, access } = transaction
    const { local, rank } = transaction.request
    const gateRequest = {
      steps: local.steps,
      access,
      age,
      holdsLocks: attempt.asked.size > 0,
      locks,
      yields: rank !== undefined,
      hasRead: rank !== undefined
    }
    attempt.leaveGate = this.#context.gate.enter(gateRequest, (verdict: GateVerdict) => {
      const { state } = this.#context
      if (transaction.requests.every(request => state.isCancelled(request))) this.#reject(transaction, cancelled(state))
      else if (verdict.kind === 'granted') granted()
      else if (verdict.kind === 'failed') this.#fail(transaction, local, verdict.failed)
      else if (verdict.kind === 'refused') this.#reject(transaction, verdict.error)
      else if (verdict.kind === 'backOff') this.#retryLater(transaction)
      else this.#postpone(transaction)
    })
  }

  #prepare(transaction: OpenTransaction, attempt: CommitAttempt, part: TransactionPart): void {
    const { state, term, calls } = this.#context
    const { partition, steps } = part
    const { remote, rank } = transaction.request
    const isWanted = (): boolean => transaction.attempt === attempt
    const isEarly = transaction.early !== undefined
    let lateResends = 0
    const handle = (response: ReplicaResponse): boolean => {
      if (!isWanted()) {
        // The abort may have overtaken this prepare. That of an early attempt leaves a fence instead.
        if (response.kind === 'done' && !isEarly) {
          mark('two-phase: a vote arrives after the abort')
          calls.notify(partition, { kind: 'abort', attempt: attempt.id })
        }
      } else if (response.kind === 'done') {
        attempt.votes.set(partition, response.seq)
        this.#partIsDurable(transaction, attempt)
      } else if (response.kind !== 'error') return false
      // An early prepare is never sent again. A copy that arrived after the finish could be applied twice (rule X13).
      else if (!REFUSALS.has(response.code) && isEarly) this.#retryLater(transaction)
      else if (!REFUSALS.has(response.code)) {
        if (state.now >= transaction.dueAt)
          attempt.hasStalled ||= response.code !== 'NOT_READY' || ++lateResends > LATE_RESENDS_MAX
        return attempt.hasStalled
      } else {
        // If an earlier response was lost, the partition may have prepared before it became unavailable.
        if (isEarly ? response.definite : response.code !== 'PARTITION_UNAVAILABLE') attempt.asked.delete(partition)
        if (response.failed !== undefined) this.#fail(transaction, part, response.failed)
        else if (response.code === 'TRANSACTION_CONFLICT') this.#retryLater(transaction)
        else
          this.#reject(transaction, {
            ...response,
            message: `partition ${partition}: ${response.message}`,
            definite: true
          })
      }
      return true
    }
    attempt.asked.add(partition)
    const { age } = transaction
    const message: Prepare = { kind: 'prepare', attempt: attempt.id, home: term.view.partition, age, steps }
    if (rank !== undefined) message.yields = true
    if (remote.length === 1 && !isEarly) message.alone = true
    calls.send({ partition, message, isWanted, handle })
  }

  /** Logs the commit point: the home's own writes, and the decision if there are participants. */
  #commit(transaction: OpenTransaction, attempt: CommitAttempt): void {
    const { gate, records } = this.#context
    const { id, local } = transaction.request
    const operations = gate.effective(local.steps).filter(isWrite)
    if (!this.#admit(transaction, operations)) return
    const { votes } = attempt
    const seq =
      votes.size === 0
        ? records.append({ id, operations })
        : this.#decisions.log(id, operations, {
            kind: 'decision',
            attempt: attempt.id,
            operation: transaction.name,
            votes
          })
    if (seq === undefined) return this.#retryLater(transaction)
    transaction.attempt = undefined
    this.#open.delete(transaction.name)
    for (const request of transaction.requests) this.#respondOnCommit(seq, request)
  }

  #fail(transaction: OpenTransaction, { indexes }: TransactionPart, { operation, version }: FailedCondition): void {
    const { term, records } = this.#context
    const failed = { operation: indexes[operation] ?? 0, version }
    this.#close(transaction, requests => {
      if (term.phase !== 'serving') return this.#wait(requests)
      const seq = records.append({ id: transaction.request.id, failed })
      for (const request of requests) this.#respondOnCommit(seq, request)
    })
  }

  #retryLater(transaction: OpenTransaction): void {
    const { state, term } = this.#context
    if (state.now >= transaction.giveUpAt) {
      mark('two-phase: the home gives up')
      const message = 'the transaction kept waiting for locks or for other partitions'
      return this.#reject(transaction, definiteError(term, 'NOT_READY', message))
    }
    this.#abortAttempt(transaction, () => {
      // The age serves as jitter, which keeps transactions that backed off together from returning together.
      const jitter = 0.5 + (transaction.age % AGE_RANKS) / AGE_RANKS
      const delayMs = backoff(transaction.retries++, BACKOFF_FIRST_MS, BACKOFF_MAX_MS, jitter)
      // The alarm adds a millisecond.
      transaction.dueAt = state.now + delayMs - 1
      this.#alarm.set(transaction.dueAt)
    })
  }

  #reject(transaction: OpenTransaction, response: ReplicaResponse): void {
    this.#close(transaction, requests => {
      for (const { ticket } of requests) this.#context.out.respond(ticket, response)
    })
  }

  #postpone(transaction: OpenTransaction): void {
    this.#close(transaction, requests => this.#wait(requests))
  }

  #wait(requests: readonly TransactionRequest[]): void {
    for (const request of requests) this.#context.term.wait(request)
  }

  /** Ends a transaction that has not committed, and passes its requests on once it is certain that it never will. */
  #close(transaction: OpenTransaction, then: (requests: readonly TransactionRequest[]) => void): void {
    this.#abortAttempt(transaction, () => {
      this.#open.delete(transaction.name)
      then(transaction.requests)
    })
  }

  /** Calls `then` once nothing of the attempt can be applied any more. That is at once, unless it is early. */
  #abortAttempt(transaction: OpenTransaction, then: () => void): void {
    const { attempt, early } = transaction
    if (attempt === undefined) return then()
    transaction.attempt = undefined
    if (early !== undefined) {
      this.#awaitEarly(transaction, then)
      return this.#homeParts.abort(early, [...attempt.asked])
    }
    for (const partition of attempt.asked) this.#context.calls.notify(partition, { kind: 'abort', attempt: attempt.id })
    then()
    attempt.leaveGate?.()
  }

  get quiescent(): boolean {
    return this.#open.size === 0
  }

  tick(now: number): void {
    if (!this.#alarm.rings()) return
    for (const transaction of this.#open.values()) {
      if (now < transaction.dueAt) continue
      if (transaction.attempt === undefined && transaction.early !== undefined) {
        this.#leaveInDoubt(transaction, definiteError(this.#context.term, 'NOT_READY', AWAITS_PARTITIONS))
        transaction.dueAt = now + TRANSACTION_MS_MAX
      } else if (transaction.attempt === undefined) this.#startAttempt(transaction)
      else if (!this.#mayBeOverdue(transaction, transaction.attempt)) {
        mark('two-phase: an attempt times out')
        transaction.timeoutMs *= 2
        this.#retryLater(transaction)
      }
    }
    this.#alarm.keep(this.#open.values().reduce((first, { dueAt }) => Math.min(first, dueAt), Infinity))
  }

  /** An overdue attempt keeps other partitions locked, so each of its open prepares must be making progress. */
  #mayBeOverdue(
    { request, requests, dueAt, timeoutMs }: OpenTransaction,
    { id, asked, hasStalled }: CommitAttempt
  ): boolean {
    const { state } = this.#context
    const { local, remote, isRenewal } = request
    if (hasStalled || asked.size === 0 || isRenewal === true) return false
    const bytes = transactionBytes(local, remote)
    if (bytes < LARGE_TRANSACTION_BYTES) return false
    if (state.now >= dueAt + Math.min(OVERDUE_MS_MAX, bytes * OVERDUE_MS_PER_BYTE)) return false
    if (state.peers.prepareIdleMs(id) >= timeoutMs * IDLE_SHARE + bytes / BYTES_PER_IDLE_MS) return false
    return requests.some(waiting => !state.isCancelled(waiting))
  }

  /** A transaction whose part is in the log stays open, and its requests get an indefinite error. */
  takeRetryable(): TransactionRequest[] {
    const retryable: TransactionRequest[] = []
    for (const transaction of [...this.#open.values()]) {
      if (transaction.early === undefined) this.#close(transaction, requests => retryable.push(...requests))
      else this.#leaveInDoubt(transaction, leadershipMoved(this.#context.term))
    }
    return retryable
  }
}

const writesTaggedKey = ({ steps }: TransactionPart): boolean =>
  steps.some(step => isWrite(step) && routingKey(step.key) !== step.key)
