/**
 * Transactions across partitions at one leader: two-phase commit, coordinated by the leader of the transaction's *home*
 * partition.
 *
 * This file connects the coordinator, the decisions and the participant, loads their records when a term begins, and
 * answers the two requests that log nothing: `resolve` and `validate`.
 *
 * Pure.
 */
import type { Conditions } from '../guards/conditions.ts'
import type { Expiry } from '../guards/expiry.ts'
import type { ReadLease } from '../guards/read-lease.ts'
import type { TransactionStep, TwoPhaseMessage } from '../../../../protocol/client-messages.ts'
import type { DecidedPart } from '../../../../protocol/snapshot-messages.ts'
import { ageOf } from '../../../../protocol/transaction-parts.ts'
import type { EffectQueue, ReplicaResponse } from '../../protocol/effects.ts'
import type {
  Request,
  ReserveRequest,
  TransactionRequest,
  TwoPhaseRequest,
  ValidateRequest
} from '../../state/inputs.ts'
import { conditionFailed, definiteError } from '../../state/rejections.ts'
import type { ReplicaState } from '../../state/replica-state.ts'
import type { LeaderModule, ReportWait, Term } from '../../state/term.ts'
import { Calls } from './calls.ts'
import { whenDurable } from './commits.ts'
import type { TransactionContext } from './context.ts'
import { Coordinator, type RespondOnCommit } from './coordinator.ts'
import { Decisions } from './decisions.ts'
import { TransactionGate } from './gate.ts'
import { Access } from '../guards/access.ts'
import { type LockTable, plainClaim } from '../guards/locks.ts'
import { type LockedPart, Participant } from './participant.ts'
import { ReadLocks } from './read-locks.ts'
import { TransactionRecords } from './records.ts'
import { Reservations } from './reservations.ts'
import { mark } from '../../protocol/marks.ts'

export interface TransactionsComponents {
  readonly state: ReplicaState
  readonly term: Term
  readonly out: EffectQueue
  readonly locks: LockTable
  readonly conditions: Conditions
  readonly expiry: Expiry
  readonly lease: ReadLease
  readonly respondOnCommit: RespondOnCommit
}

export class Transactions implements LeaderModule {
  /** The leader adds these to its own modules. */
  readonly modules: readonly LeaderModule[]
  readonly #context: TransactionContext
  readonly #lease: ReadLease
  readonly #coordinator: Coordinator
  readonly #decisions: Decisions
  readonly #participant: Participant
  readonly #readLocks: ReadLocks
  /** Requests that wait for the records, the gate or a confirmation of the ballot. None has had any effect. */
  readonly #waiting = new Set<Request>()
  #isLoading = false

  constructor({ state, term, out, locks, conditions, expiry, lease, respondOnCommit }: TransactionsComponents) {
    const calls = new Calls(state, term, out)
    const reservations = new Reservations(state, term, out)
    const context = (this.#context = {
      state,
      term,
      out,
      locks,
      calls,
      reservations,
      gate: new TransactionGate(term, conditions, expiry, locks, reservations),
      records: new TransactionRecords(term, conditions, expiry)
    })
    this.#lease = lease
    this.#decisions = new Decisions(context)
    this.#coordinator = new Coordinator(context, this.#decisions, respondOnCommit)
    this.#participant = new Participant(context, this.#decisions)
    this.#readLocks = new ReadLocks(context)
    this.modules = [this, calls, this.#coordinator, this.#decisions, this.#participant, reservations, this.#readLocks]
  }

  /** Number of client requests in progress. Two-phase messages do not count, because they free locks (rule X11). */
  get pending(): number {
    return this.#coordinator.pending + this.#waiting.size
  }

  /** The part of `pending` that writes nothing, once the records are loaded. */
  get validating(): number {
    return this.#waiting.size
  }

  /** Rebuilds the locks and decisions from the history that the leader has just adopted (rule X2). */
  load(): void {
    const { records, locks } = this.#context
    // A tick may have loaded them while the clock was catching up. A lock that is taken twice is never released.
    if (locks.isLoaded || this.#isLoading) return
    this.#isLoading = true
    records.load(loaded => {
      for (const { record, slot, seq } of loaded) {
        if (record.kind === 'prepared') this.#participant.hold(record, slot, seq)
        else {
          mark('two-phase: a new leader resumes a decision')
          this.#decisions.inherit(record, slot, seq)
        }
      }
      this.#isLoading = false
      locks.markLoaded()
    })
  }

  preparedParts(): LockedPart[] {
    return this.#participant.preparedParts()
  }

  decidedParts(): DecidedPart[] {
    return this.#decisions.decidedParts()
  }

  /** Starts a transaction whose outcome is not in the log. */
  begin(request: TransactionRequest): void {
    this.#coordinator.begin(request)
  }

  /** Responds to a transaction whose entry at `seq` is committed. */
  respond(request: TransactionRequest, seq: number): void {
    const { startedAt, rank } = request
    if (rank !== undefined) this.#context.reservations.end(ageOf(startedAt, rank))
    this.#decisions.respond(request, seq)
  }

  /** Called when a renewal has changed the version of a lock's record. */
  lockRenewed(before: number, after: number): void {
    this.#context.gate.lockRenewed(before, after)
  }

  reserve(request: ReserveRequest): void {
    if (request.isReadLock === true) this.#readLocks.request(request)
    else this.#context.reservations.request(request)
  }

  /** Holds a request back until the records are loaded, and then handles it again. @returns false if they are */
  awaitsRecords(request: Request): boolean {
    const { term, locks } = this.#context
    if (locks.isLoaded) return false
    this.#waiting.add(request)
    locks.wait(plainClaim(new Access()), timeout => {
      if (timeout !== undefined) return this.#respond(request, timeout)
      this.#waiting.delete(request)
      term.retry(request)
    })
    return true
  }

  receive(request: TwoPhaseRequest): void {
    const { message } = request
    switch (message.kind) {
      case 'prepare':
        return this.#participant.prepare(request, message)
      case 'finish':
        return this.#participant.finish(request, message)
      case 'abort':
        return this.#participant.abort(request, message)
      case 'resolve':
        return this.#resolve(request, message)
    }
  }

  /** Tells a participant whether its record can never commit. A deposed leader may not know the attempt (rule X5). */
  #resolve(request: Request, { attempt, participant, seq }: TwoPhaseMessage & { kind: 'resolve' }): void {
    const { term } = this.#context
    this.#waiting.add(request)
    term.confirm(() => {
      const aborted = !this.#coordinator.isOpen(attempt) && !this.#decisions.commits(attempt, participant, seq)
      const generation = Number.parseInt(attempt.slice(attempt.indexOf('/') + 1))
      const isForced = generation < (term.group.forced ?? 0)
      this.#respond(request, { kind: 'resolved', seq: term.data.commit, aborted, ...(isForced && { forced: true }) })
    })
  }

  /** Tests that reads are still current (rules X9 and X14). */
  validate(request: ValidateRequest): void {
    const { state, term, gate } = this.#context
    const { steps } = request
    this.#waiting.add(request)
    gate.enter({ ...plainClaim(Access.of(steps)), steps, locks: false, hasRead: true }, verdict => {
      if (verdict.kind === 'paused') return void (this.#waiting.delete(request) && term.wait(request))
      if (verdict.kind === 'refused') return this.#respond(request, verdict.error)
      if (verdict.kind === 'backOff') {
        const message = 'a key is locked by a transaction that has not completed yet'
        return this.#respond(request, definiteError(term, 'NOT_READY', message))
      }
      const respond = (): void =>
        this.#respond(
          request,
          verdict.kind === 'failed' ? conditionFailed(state, verdict.failed) : { kind: 'done', seq: term.data.commit }
        )
      const confirm = (): void => {
        this.#lease.use(state.now)
        if (this.#lease.valid(state.now)) respond()
        else term.confirm(respond)
      }
      // The gate sees uncommitted entries, which may cause a failure or a key's absence, and then be lost.
      if (verdict.kind === 'failed' || steps.some(expectsAbsence)) whenDurable(term, term.data.log.last, confirm)
      else confirm()
    })
  }

  #respond(request: Request, response: ReplicaResponse): void {
    if (this.#waiting.delete(request)) this.#context.out.respond(request.ticket, response)
  }

  get quiescent(): boolean {
    return this.#context.locks.isLoaded
  }

  get canDeferTick(): boolean {
    return this.quiescent
  }

  tick(): void {
    this.load()
  }

  /** The disk reads of a load are dropped too, so the next tick starts it again. */
  clear(): void {
    this.#isLoading = false
  }

  reportWaits(report: ReportWait): void {
    const { state, locks } = this.#context
    // Without a lease, a validation needs a confirmation.
    const otherwise = this.#lease.valid(state.now) ? 'disk' : 'followers'
    for (const request of this.#waiting) {
      const isLocked = request.kind === 'validate' && locks.blocks(Access.of(request.steps))
      report(request, { cause: isLocked ? 'lock' : otherwise })
    }
  }

  takeRetryable(): Request[] {
    const requests = [...this.#waiting]
    this.#waiting.clear()
    return requests
  }
}

/** True for a check that an uncommitted deletion could satisfy. With `since`, any deletion fails the check. */
const expectsAbsence = (step: TransactionStep): boolean =>
  step.kind === 'check' && step.ifVersion === 0 && step.since === undefined
