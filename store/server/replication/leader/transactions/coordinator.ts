/**
 * The first phase of the transactions whose home is this partition: collects the votes and logs the outcome.
 *
 * Each try is an *attempt*. It waits until the home's own keys are unlocked, has the participants prepare, and then
 * tests the home's conditions again and logs the decision. That entry is the commit point. An attempt that meets an
 * older transaction or times out is aborted, and the next attempt keeps the transaction's age (rule X10). The
 * attempt of a large transaction outlives its timeout for as long as its prepares are making progress.
 *
 * Open attempts exist only in this object, and end with the term. Only an open attempt can be committed, so an abort
 * needs no log entry (rule X4). A failed condition is logged with the client's operation id, like that of a plain
 * write, so that a retry gets the same response (rule X6). That of a command is not, because the command runs again.
 *
 * A command that follows another prepares at once, but is decided only after that one (rule Q22).
 *
 * Pure.
 */
import { ShortMap } from '../../../../base/short-map.ts'
import { backoff } from '../../../../../membership/base/index.ts'
import type { FailedCondition, StoreErrorCode } from '../../../../base/errors.ts'
import type { Wait } from '../../../../protocol/slow-requests.ts'
import { operationName } from '../../../log/entries.ts'
import { operationFingerprint } from '../../../log/fingerprint.ts'
import type { PartitionLog } from '../../../log/log.ts'
import type { OpenPrepare, TransactionStep } from '../../../../protocol/client-messages.ts'
import {
  AGE_RANKS,
  ageOf,
  LARGE_TRANSACTION_BYTES,
  transactionBytes,
  type TransactionPart,
  weightOf
} from '../../../../protocol/transaction-parts.ts'
import type { ReplicaErrorResponse, ReplicaResponse } from '../../protocol/effects.ts'
import type { ExecutedCommand, TransactionRequest } from '../../state/inputs.ts'
import { cancelled, commandConflict, definiteError } from '../../state/rejections.ts'
import type { LeaderModule, ReportWait, Term } from '../../state/term.ts'
import { Alarm } from './alarm.ts'
import type { TransactionContext } from './context.ts'
import type { Decisions } from './decisions.ts'
import { type Calls, TwoPhaseCall } from './calls.ts'
import type { GateEntry, GateVerdict } from './gate.ts'
import { Access } from '../guards/access.ts'
import { mark } from '../../protocol/marks.ts'

/** The timeout of a transaction's first attempt. It doubles after each attempt that times out. */
const ATTEMPT_MS = 1000
/** Added to the timeout for each participant, as `weightOf` counts them. */
const PARTICIPANT_MS = 4
/** After this long the home stops trying, in case the client has given up. A client that has not sends it again. */
const TRANSACTION_MS_MAX = 5000
/** The same for a command, which holds up the others of its tag. It allows a second attempt. */
const COMMAND_MS_MAX = 1500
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

interface OpenTransaction {
  readonly name: string
  /** The first request, and the retries of it that have arrived since. */
  readonly requests: [TransactionRequest, ...TransactionRequest[]]
  readonly age: number
  readonly access: Access
  readonly giveUpAt: number
  timeoutMs: number
  retries: number
  /** Undefined between two attempts. */
  attempt: CommitAttempt | undefined
  /** When the attempt times out, or when the next one starts. */
  dueAt: number
  /** Continues the command that follows this one. */
  resumeFollower: (() => void) | undefined
}

interface CommitAttempt {
  readonly id: string
  /** The participants that may hold a lock for this attempt. */
  readonly asked: Set<number>
  /** For each participant that has prepared, the log index of its record. */
  readonly votes: Map<number, number>
  /** True if a prepare has failed while the attempt was overdue. */
  hasStalled: boolean
  /** The home's latest passage through the gate. */
  entry: GateEntry | undefined
}

class PrepareCall extends TwoPhaseCall {
  readonly part: TransactionPart
  readonly transaction: OpenTransaction
  readonly attempt: CommitAttempt
  /** How often it was sent again while the attempt was overdue. */
  lateResends = 0
  readonly #onResponse: (call: PrepareCall, response: ReplicaResponse) => boolean

  constructor(
    calls: Calls,
    message: OpenPrepare,
    part: TransactionPart,
    transaction: OpenTransaction,
    attempt: CommitAttempt,
    onResponse: (call: PrepareCall, response: ReplicaResponse) => boolean
  ) {
    super(calls, part.partition, message)
    this.part = part
    this.transaction = transaction
    this.attempt = attempt
    this.#onResponse = onResponse
  }

  get isWanted(): boolean {
    return this.transaction.attempt === this.attempt
  }

  /** Records a vote. Only the last one needs the coordinator. */
  absorb(response: ReplicaResponse): boolean {
    const { votes } = this.attempt
    if (response.kind !== 'done' || !this.isWanted) return false
    votes.set(this.partition, response.seq)
    return votes.size < this.transaction.requests[0].remote.length
  }

  handle(response: ReplicaResponse): boolean {
    return this.#onResponse(this, response)
  }
}

/** Responds to a request once the entry with its outcome is committed (../writes.ts). */
export type RespondOnCommit = (seq: number, request: TransactionRequest) => void

export class Coordinator implements LeaderModule {
  readonly #context: TransactionContext
  readonly #decisions: Decisions
  readonly #respondOnCommit: RespondOnCommit
  /** By the name of the client's operation. */
  readonly #open = new ShortMap<string, OpenTransaction>()
  readonly #alarm: Alarm
  #attempts = 0
  #termName: string | undefined

  constructor(context: TransactionContext, decisions: Decisions, respondOnCommit: RespondOnCommit) {
    this.#context = context
    this.#alarm = new Alarm(context.state, context.out, () =>
      this.#open.values().reduce((earliest, { dueAt }) => Math.min(earliest, dueAt), Infinity)
    )
    this.#decisions = decisions
    this.#respondOnCommit = respondOnCommit
  }

  get pending(): number {
    return this.#open.size
  }

  isOpen(attempt: string): boolean {
    return this.#open.some(transaction => transaction.attempt?.id === attempt)
  }

  /** Starts a transaction whose outcome is not in the log. */
  begin(request: TransactionRequest): void {
    const { id, startedAt, rank, local, remote, command } = request
    const name = operationName(id)
    const open = this.#open.get(name)
    if (open !== undefined) return void open.requests.push(request)
    const timeoutMs = ATTEMPT_MS + PARTICIPANT_MS * weightOf(remote)
    const transaction: OpenTransaction = {
      name,
      requests: [request],
      age: ageOf(startedAt, rank ?? operationFingerprint(id) % AGE_RANKS),
      access: Access.of(local.steps),
      giveUpAt: this.#context.state.now + (command === undefined ? TRANSACTION_MS_MAX : COMMAND_MS_MAX) + timeoutMs,
      timeoutMs,
      retries: 0,
      attempt: undefined,
      dueAt: 0,
      resumeFollower: undefined
    }
    if (command?.follows !== undefined) transaction.access.read(command.follows.reads.map(({ key }) => key))
    this.#open.set(name, transaction)
    this.#startAttempt(transaction)
  }

  #startAttempt(transaction: OpenTransaction): void {
    const { state, term } = this.#context
    const id = `${(this.#termName ??= nameOf(term))}/${++this.#attempts}`
    const attempt: CommitAttempt = { id, asked: new Set(), votes: new Map(), hasStalled: false, entry: undefined }
    transaction.attempt = attempt
    transaction.dueAt = state.now + transaction.timeoutMs
    this.#alarm.set(transaction.dueAt)
    const { local, remote, command } = transaction.requests[0]
    if (command?.follows !== undefined)
      return remote.length === 0 ? this.#decide(transaction, attempt) : this.#prepare(transaction, attempt)
    // Waiting here is safe, because the attempt holds no locks yet. Most conflicts are found without a message.
    this.#enterGate(transaction, attempt, local.steps, () => {
      if (remote.length === 0) this.#commit(transaction, attempt)
      else this.#prepare(transaction, attempt)
    })
  }

  /** Calls `granted` at a moment when the home's keys are unlocked and its conditions hold. */
  #enterGate(
    transaction: OpenTransaction,
    attempt: CommitAttempt,
    steps: readonly TransactionStep[],
    granted: () => void
  ): void {
    const { age, access, requests } = transaction
    const { local, rank, command } = requests[0]
    const gateRequest = {
      steps,
      access,
      age,
      holdsLocks: attempt.asked.size > 0,
      locks: false,
      yields: rank !== undefined,
      hasRead: rank !== undefined || command !== undefined,
      command: command && transaction.name
    }
    attempt.entry = this.#context.gate.enter(gateRequest, (verdict: GateVerdict) => {
      const { state } = this.#context
      if (requests.every(request => state.isCancelled(request))) this.#reject(transaction, cancelled(state))
      else if (verdict.kind === 'granted') granted()
      else if (verdict.kind === 'failed') this.#fail(transaction, local, verdict.failed)
      else if (verdict.kind === 'refused') this.#reject(transaction, verdict.error)
      else if (verdict.kind === 'backOff') this.#retryLater(transaction)
      else this.#postpone(transaction)
    })
  }

  #prepare(transaction: OpenTransaction, attempt: CommitAttempt): void {
    const { term, calls } = this.#context
    const { age, requests } = transaction
    const { remote, rank } = requests[0]
    const home = term.view.partition
    for (const part of remote) {
      const message: OpenPrepare = { kind: 'prepare', attempt: attempt.id, home, age, steps: part.steps }
      if (rank !== undefined) message.yields = true
      if (remote.length === 1) message.alone = true
      attempt.asked.add(part.partition)
      calls.send(new PrepareCall(calls, message, part, transaction, attempt, this.#onResponse))
    }
  }

  /** See `TwoPhaseCall.handle`. */
  readonly #onResponse = (call: PrepareCall, response: ReplicaResponse): boolean => {
    const { state, calls } = this.#context
    const { partition, part, transaction, attempt } = call
    if (!call.isWanted) {
      // The abort may have overtaken this prepare.
      if (response.kind === 'done') {
        mark('two-phase: a vote arrives after the abort')
        calls.notify(partition, { kind: 'abort', attempt: attempt.id })
      }
    } else if (response.kind === 'done') {
      // `absorb` has recorded this vote, and found that it is the last.
      this.#decide(transaction, attempt)
    } else if (response.kind !== 'error') return false
    else if (!REFUSALS.has(response.code)) {
      if (state.now >= transaction.dueAt)
        attempt.hasStalled ||= response.code !== 'NOT_READY' || ++call.lateResends > LATE_RESENDS_MAX
      return attempt.hasStalled
    } else {
      // If an earlier response was lost, the partition may have prepared before it became unavailable.
      if (response.code !== 'PARTITION_UNAVAILABLE') attempt.asked.delete(partition)
      if (response.failed !== undefined) this.#fail(transaction, part, response.failed)
      else if (response.code === 'TRANSACTION_CONFLICT') this.#retryLater(transaction)
      else this.#reject(transaction, refusalOf(transaction.requests[0], partition, response))
    }
    return true
  }

  /** Commits an attempt that has all its votes, if the home's conditions hold. */
  #decide(transaction: OpenTransaction, attempt: CommitAttempt): void {
    const { local, command } = transaction.requests[0]
    const commit = (): void => this.#commit(transaction, attempt)
    if (command?.follows === undefined) return this.#enterGate(transaction, attempt, local.steps, commit)
    const predecessor = this.#open.get(operationName(command.follows.predecessor))
    if (predecessor !== undefined) {
      predecessor.resumeFollower = () => void (transaction.attempt === attempt && this.#decide(transaction, attempt))
      return
    }
    const { term } = this.#context
    const checks = checksOfFollower(term.data.log, command.follows)
    if (checks === undefined) this.#reject(transaction, commandConflict(term))
    else this.#enterGate(transaction, attempt, [...checks, ...local.steps], commit)
  }

  /** Logs the commit point: the home's own writes, and the decision if there are participants. */
  #commit(transaction: OpenTransaction, attempt: CommitAttempt): void {
    const { state, term, out, gate, records } = this.#context
    const { id, local, command } = transaction.requests[0]
    const operations = gate.operationsOf(gate.effective(local.steps))
    const rejection = state.quotas.admit(term.group.members, operations)
    if (rejection !== undefined)
      return this.#reject(transaction, definiteError(term, rejection.code, rejection.message))
    const { votes } = attempt
    const outcome = command?.outcome
    const operation = transaction.name
    const seq =
      votes.size === 0
        ? records.append({ id, operations, outcome })
        : this.#decisions.log({ id, operations, outcome }, { kind: 'decision', attempt: attempt.id, operation, votes })
    if (seq === undefined) return this.#retryLater(transaction)
    transaction.attempt = undefined
    this.#open.delete(transaction.name)
    for (const request of transaction.requests) {
      if (command !== undefined) out.push({ kind: 'logged', ticket: request.ticket })
      this.#respondOnCommit(seq, request)
    }
    transaction.resumeFollower?.()
  }

  #fail(transaction: OpenTransaction, { indexes }: TransactionPart, { operation, version }: FailedCondition): void {
    const { term, records } = this.#context
    if (transaction.requests[0].command !== undefined) return this.#reject(transaction, commandConflict(term))
    if (term.phase !== 'serving') return this.#postpone(transaction)
    const failed = { operation: indexes[operation] ?? 0, version }
    const seq = records.append({ id: transaction.requests[0].id, failed })
    for (const request of this.#close(transaction)) this.#respondOnCommit(seq, request)
  }

  #retryLater(transaction: OpenTransaction): void {
    const { state, term } = this.#context
    if (state.now >= transaction.giveUpAt) {
      mark('two-phase: the home gives up')
      const message = 'the transaction kept waiting for locks or for other partitions'
      return this.#reject(transaction, definiteError(term, 'NOT_READY', message))
    }
    this.#abortAttempt(transaction)
    // The age serves as jitter, which keeps transactions that backed off together from returning together.
    const jitter = 0.5 + (transaction.age % AGE_RANKS) / AGE_RANKS
    const delayMs = backoff(transaction.retries++, BACKOFF_FIRST_MS, BACKOFF_MAX_MS, jitter)
    // The alarm adds a millisecond.
    transaction.dueAt = state.now + delayMs - 1
    this.#alarm.set(transaction.dueAt)
  }

  #reject(transaction: OpenTransaction, response: ReplicaResponse): void {
    for (const { ticket } of this.#close(transaction)) this.#context.out.respond(ticket, response)
    transaction.resumeFollower?.()
  }

  #postpone(transaction: OpenTransaction): void {
    for (const request of this.#close(transaction)) this.#context.term.wait(request)
    transaction.resumeFollower?.()
  }

  /** Ends a transaction that has not committed. @returns its requests */
  #close(transaction: OpenTransaction): readonly TransactionRequest[] {
    this.#open.delete(transaction.name)
    this.#abortAttempt(transaction)
    return transaction.requests
  }

  #abortAttempt(transaction: OpenTransaction): void {
    const { attempt } = transaction
    if (attempt === undefined) return
    transaction.attempt = undefined
    for (const partition of attempt.asked) this.#context.calls.notify(partition, { kind: 'abort', attempt: attempt.id })
    attempt.entry?.leave()
  }

  get quiescent(): boolean {
    return this.#open.size === 0
  }

  tick(now: number): void {
    this.#alarm.tick(() => this.#handleDue(now))
  }

  #handleDue(now: number): void {
    for (const transaction of this.#open.values()) {
      if (now < transaction.dueAt) continue
      if (transaction.attempt === undefined) this.#startAttempt(transaction)
      else if (!this.#mayBeOverdue(transaction, transaction.attempt)) {
        mark('two-phase: an attempt times out')
        transaction.timeoutMs *= 2
        this.#retryLater(transaction)
      }
    }
  }

  /** An overdue attempt keeps other partitions locked, so each of its open prepares must be making progress. */
  #mayBeOverdue({ requests, dueAt, timeoutMs }: OpenTransaction, { id, asked, hasStalled }: CommitAttempt): boolean {
    const { state } = this.#context
    const { local, remote, isRenewal } = requests[0]
    if (hasStalled || asked.size === 0 || isRenewal === true) return false
    const bytes = transactionBytes(local, remote)
    if (bytes < LARGE_TRANSACTION_BYTES) return false
    if (state.now >= dueAt + Math.min(OVERDUE_MS_MAX, bytes * OVERDUE_MS_PER_BYTE)) return false
    if (state.peers.prepareIdleMs(id) >= timeoutMs * IDLE_SHARE + bytes / BYTES_PER_IDLE_MS) return false
    return requests.some(request => !state.isCancelled(request))
  }

  reportWaits(report: ReportWait): void {
    for (const { requests, attempt } of this.#open.values())
      for (const request of requests) report(request, waitOf(attempt))
  }

  takeRetryable(): TransactionRequest[] {
    return [...this.#open.values()].flatMap(transaction => this.#close(transaction))
  }
}

/** With PARTITION_UNAVAILABLE, a command would lose its place among those of its client, although its home works. */
function refusalOf({ command }: TransactionRequest, partition: number, error: ReplicaErrorResponse): ReplicaResponse {
  const code = command !== undefined && error.code === 'PARTITION_UNAVAILABLE' ? 'NOT_READY' : error.code
  return { ...error, code, message: `partition ${partition}: ${error.message}`, definite: true }
}

/** @param attempt undefined while the transaction backs off from a lock */
function waitOf(attempt: CommitAttempt | undefined): Wait {
  if (attempt === undefined) return { cause: 'lock' }
  const { entry, asked, votes } = attempt
  if (entry?.isWaiting === true) return { cause: entry.cancelWait === undefined ? 'disk' : 'lock' }
  const partition = asked.values().find(partition => !votes.has(partition))
  // With all votes, only a command that follows another still waits.
  return partition === undefined ? { cause: 'tag' } : { cause: 'partition', partition }
}

/** Returns the checks of what a command has read from earlier ones, or undefined if one of them is not in the log. */
function checksOfFollower(
  log: PartitionLog,
  { predecessor, reads }: NonNullable<ExecutedCommand['follows']>
): TransactionStep[] | undefined {
  if (log.findOperation(predecessor) === undefined) return undefined
  const checks: TransactionStep[] = []
  for (const { key, writer } of reads) {
    const ifVersion = log.findOperation(writer)
    if (ifVersion === undefined) return undefined
    checks.push({ kind: 'check', key, ifVersion })
  }
  return checks
}

/** The start of the names of a term's attempts. */
const nameOf = ({ view, group, ballot }: Term): string =>
  `${view.partition}/${group.generation}.${ballot.epoch}.${ballot.attempt}.${group.members.indexOf(ballot.store)}`
