/**
 * Handles writes at the leader. Each write is logged once, in order of arrival, and gets its response when it commits.
 *
 * A retry of a write that is in the log waits for the existing entry. A write that may be among the compacted entries is
 * rejected, because its outcome is unknown. Otherwise it could be applied twice, possibly over a later write (rule S9).
 * Conditions are evaluated when the write is logged, and the entry records the result (conditions.ts).
 *
 * A command runs outside the replica. It comes here for each of its reads, and once to write. Its changes and its
 * result become one entry if the keys that it read are unchanged at the end of the log, and the term is the same. The
 * term matters because the next leader reuses the indexes of uncommitted entries. Otherwise nothing is logged and the
 * command runs again. If the log already has the command's result, any of its requests gets that result. A command that
 * adds jobs writes as a transaction, whose decision is that entry.
 *
 * New data is rejected while a member's disk is nearly full (../state/disk-quotas.ts). That check comes last, so that a
 * retry of a logged write gets its original response.
 *
 * Pure.
 */
import type { EffectQueue, Ticket } from '../protocol/effects.ts'
import { compareBallots, type EntryBody, operationName } from '../../log/entries.ts'
import type { Operation } from '../../../protocol/client-messages.ts'
import { isLockKey } from '../../../protocol/records/lock-records.ts'
import type { CommandReadRequest, ExecutedCommand, TransactionRequest, ReplicaWriteRequest } from '../state/inputs.ts'
import type { ReplicaState } from '../state/replica-state.ts'
import type { LeaderModule, ReportWait, Term } from '../state/term.ts'
import type { Conditions } from './guards/conditions.ts'
import type { Expiry } from './guards/expiry.ts'
import type { CommandReads } from './command-reads.ts'
import { changedSinceRead } from './guards/stale-reads.ts'
import {
  cancelled,
  commandConflict,
  conditionFailed,
  definiteError,
  indefiniteError,
  leadershipMoved
} from '../state/rejections.ts'
import { Access } from './guards/access.ts'
import { type LockTable, plainClaim } from './guards/locks.ts'
import type { Transactions } from './transactions/transactions.ts'

/** A write, or a read by a command. */
type OperationRequest = ReplicaWriteRequest | CommandReadRequest | TransactionRequest

const isPlain = (request: OperationRequest): boolean => request.kind !== 'commandRead' && request.command === undefined

const isUnconditional = (operation: Operation): boolean =>
  operation.ifVersion === undefined && (operation.kind === 'del' || operation.keepTtl === undefined)

/** Returns the write of a lock's record, if the request renews a lock. It changes the version, but not the holder. */
const lockRenewalOf = ({ isRenewal, operations }: ReplicaWriteRequest): Operation | undefined =>
  isRenewal === true ? operations.find(({ key }) => isLockKey(key)) : undefined

const wholeAccess = ({ operations, command }: ReplicaWriteRequest): Access =>
  Access.of([...operations, ...(command?.ranges ?? [])]).read(command?.reads.map(({ key }) => key) ?? [])

export interface WritesComponents {
  readonly state: ReplicaState
  readonly term: Term
  readonly out: EffectQueue
  readonly locks: LockTable
  readonly conditions: Conditions
  readonly expiry: Expiry
  readonly commandReads: CommandReads
  readonly transactions: Pick<Transactions, 'begin' | 'respond' | 'lockRenewed'>
}

export class Writes implements LeaderModule {
  readonly #state: ReplicaState
  readonly #term: Term
  readonly #out: EffectQueue
  readonly #conditions: Conditions
  readonly #expiry: Expiry
  readonly #commandReads: CommandReads
  readonly #locks: LockTable
  readonly #transactions: WritesComponents['transactions']
  /** Requests waiting for the disk: for versions, for values, or for an entry that may be the same write. */
  readonly #reading = new Set<OperationRequest>()
  /** For requests whose fingerprint matched an evicted entry: no entry up to this index is the same write. */
  #checkedUpTo: WeakMap<OperationRequest, number> | undefined
  /** The number of requests that wait for their entries to commit. */
  #waiting = 0

  constructor({ state, term, out, locks, conditions, expiry, commandReads, transactions }: WritesComponents) {
    this.#locks = locks
    this.#transactions = transactions
    this.#state = state
    this.#term = term
    this.#out = out
    this.#conditions = conditions
    this.#expiry = expiry
    this.#commandReads = commandReads
  }

  /** Number of writes in progress. */
  get pending(): number {
    return this.#waiting + this.#reading.size
  }

  get quiescent(): boolean {
    return this.pending === 0
  }

  request(request: OperationRequest): void {
    if (this.#state.isCancelled(request)) this.#out.respond(request.ticket, cancelled(this.#state))
    else if (this.#term.phase === 'serving') this.#begin(request)
    else this.#term.wait(request)
  }

  /** Deduplicates the request, then logs the write or serves the command's read. */
  #begin(request: OperationRequest): void {
    const { ticket, id } = request
    const { data } = this.#term
    const logged = data.log.findOperation(id)
    if (logged !== undefined) {
      this.respondOnCommit(logged, request)
      return
    }
    const candidate = id.base < 0 ? undefined : data.log.findArchivedCandidate(id, this.#checkedUpTo?.get(request))
    if (candidate !== undefined) {
      this.#readLog(request, candidate)
      return
    }
    if (id.base < 0) {
      const message = 'the write must be retried with a base index'
      this.#out.respond(ticket, { ...definiteError(this.#term, 'BASE_REQUIRED', message), seq: data.commit })
    } else if (data.log.mayHaveCompacted(id)) {
      this.#rejectExpired(
        ticket,
        `the write's outcome is unknown: it was first sent at index ${id.base}, and the log only has entries after ${data.log.compactedIndex}`
      )
    } else if (id.base > data.log.last) {
      // The end of the history was lost (see candidacy.ts). If the write were logged below its base, it could leave the
      // dedup window while retries were still accepted.
      this.#rejectExpired(
        ticket,
        `the write's outcome is unknown: it was first sent at index ${id.base}, and the log now ends at ${data.log.last}`
      )
    } else if (request.kind === 'transaction') {
      if (request.command === undefined || this.#isOfThisTerm(request.command)) this.#transactions.begin(request)
      else this.#out.respond(ticket, commandConflict(this.#term))
    } else if (request.kind === 'commandRead') {
      this.#reading.add(request)
      this.#commandReads.read(request, () => {
        this.#reading.delete(request)
      })
    } else if (request.command === undefined && request.operations.every(isUnconditional)) {
      this.#log(request)
    } else {
      const { command, operations } = request
      const unknown = this.#conditions.unknown(command === undefined ? operations : [...command.reads, ...operations])
      if (unknown.length === 0) this.#log(request)
      else this.#read(request, unknown.concat(this.#conditions.unknown(request.following?.() ?? [])))
    }
  }

  /** Rejects a write whose outcome is unknown. */
  #rejectExpired(ticket: Ticket, message: string): void {
    const term = this.#term
    this.#out.respond(ticket, { ...indefiniteError(term, 'OPERATION_EXPIRED', message), seq: term.data.commit })
  }

  /**
   * Reads the versions that a write's conditions need, then starts over: by then the write may be in the log, or the
   * leader may have paused.
   */
  #read(request: ReplicaWriteRequest, keys: readonly Uint8Array[]): void {
    this.#reading.add(request)
    this.#conditions.read(keys, () => {
      this.#reading.delete(request)
      this.#resume(request)
    })
  }

  #resume(request: ReplicaWriteRequest): void {
    const { log } = this.#term.data
    const { last } = log
    this.request(request)
    if (log.last !== last) this.#out.push({ kind: 'logged', ticket: request.ticket })
  }

  /**
   * Reads an evicted entry whose fingerprint matches the request. Responds from it if it is the same write, and
   * continues otherwise.
   */
  #readLog(request: OperationRequest, seq: number): void {
    const { id } = request
    this.#reading.add(request)
    this.#out.readLog({ dataId: this.#term.data.id, from: seq, to: seq, keysOnly: isPlain(request) }, ([entry]) => {
      if (this.#term.ended || !this.#reading.delete(request)) return
      if (entry?.body.kind === 'write' && operationName(entry.body.id) === operationName(id))
        this.#respond(seq, entry.body, request)
      else {
        this.#checkedUpTo ??= new WeakMap()
        this.#checkedUpTo.set(request, seq)
        this.request(request)
      }
    })
  }

  /**
   * Holds a write back while a transaction locks a key that it writes or finds overdue, or writes a key that its
   * command read. The renewal of a lock only counts as a read of its record, so fences do not hold it back (rule F2).
   */
  #waitsForLocks(request: ReplicaWriteRequest, overdue: readonly Operation[]): boolean {
    const { reads = [], ranges = [] } = request.command ?? {}
    const renewal = lockRenewalOf(request)
    const writes = request.operations.filter(operation => operation !== renewal)
    const access = Access.of([...writes, ...overdue, ...ranges]).read(reads.map(({ key }) => key))
    if (!this.#locks.blocks(access)) return false
    this.#reading.add(request)
    const command = request.command && operationName(request.id)
    this.#locks.wait({ ...plainClaim(access), command }, timeout => {
      this.#reading.delete(request)
      if (timeout === undefined) this.#resume(request)
      else this.#out.respond(request.ticket, timeout)
    })
    return true
  }

  #log(request: ReplicaWriteRequest): void {
    const { ticket, id, operations, command } = request
    const overdue = this.#expiry.overdueFor(operations)
    const refusal = this.#expiry.refusal(overdue, operations)
    if (refusal !== undefined) return this.#out.respond(ticket, refusal)
    if (!this.#locks.isFree && this.#waitsForLocks(request, overdue)) return
    this.#expiry.tryRemove(overdue)
    if (command !== undefined) {
      this.#logCommand(request, command)
      return
    }
    const failed = this.#conditions.failed(operations)
    if (!this.#admit(ticket, failed === undefined ? operations : [])) return
    const body = failed === undefined ? this.#bodyOf(request) : { kind: 'write' as const, id, operations: [], failed }
    this.respondOnCommit(this.#conditions.append(body), request)
  }

  /** The entry of a write whose conditions hold. Spread syntax would be slow here. */
  #bodyOf({ id, operations: requested }: ReplicaWriteRequest): EntryBody & { kind: 'write' } {
    const { operations, time } = this.#expiry.changes(requested)
    return time === undefined ? { kind: 'write', id, operations } : { kind: 'write', id, operations, time }
  }

  /** Logs a command's changes and result, unless a key or a range that it read has changed. */
  #logCommand(request: ReplicaWriteRequest, command: ExecutedCommand): void {
    const { ticket, id, operations } = request
    const { reads, ranges = [], outcome } = command
    if (
      this.#isOfThisTerm(command) &&
      (this.#conditions.failed(reads) ?? changedSinceRead(this.#term.data.log, ranges)) === undefined
    ) {
      if (!this.#admit(ticket, operations)) return
      const seq = this.#conditions.append({ kind: 'write', id, ...this.#expiry.changes(operations), outcome })
      const renewal = lockRenewalOf(request)
      const before = renewal && reads.find(({ key }) => Buffer.compare(key, renewal.key) === 0)
      if (before !== undefined) this.#transactions.lockRenewed(before.ifVersion, seq)
      this.respondOnCommit(seq, request)
      return
    }
    this.#out.respond(ticket, commandConflict(this.#term))
  }

  #isOfThisTerm({ ballot, reads, ranges = [], follows }: ExecutedCommand): boolean {
    return (
      reads.length + ranges.length + (follows?.reads.length ?? 0) === 0 ||
      compareBallots(ballot, this.#term.ballot) === 0
    )
  }

  /** Returns true if the members have disk space for these operations. Otherwise rejects the request. */
  #admit(ticket: Ticket, operations: readonly Operation[]): boolean {
    const term = this.#term
    const rejection = this.#state.quotas.admit(term.group.members, operations)
    if (rejection !== undefined) this.#out.respond(ticket, definiteError(term, rejection.code, rejection.message))
    return rejection === undefined
  }

  /** Responds to a write once its entry is committed. */
  respondOnCommit(seq: number, request: OperationRequest): void {
    const term = this.#term
    this.#waiting++
    const committed = (): void => {
      this.#waiting--
      this.#respondFromMemory(seq, request)
    }
    // The next leader decides whether the entry commits.
    term.whenCommitted(seq, committed, () => this.#out.respond(request.ticket, leadershipMoved(term)))
    if (this.#locks.hasReruns) this.#locks.endRerun(operationName(request.id))
  }

  /** Only a command needs anything from an entry that is kept as bytes: its outcome. */
  #respondFromMemory(seq: number, request: OperationRequest): void {
    const { log } = this.#term.data
    this.#respond(seq, isPlain(request) ? log.decodedBody(seq) : log.entry(seq)?.body, request)
  }

  /** @param body may be undefined for an ordinary write without an outcome */
  #respond(seq: number, body: EntryBody | undefined, request: OperationRequest): void {
    const write = body?.kind === 'write' ? body : undefined
    const outcome = write?.outcome
    const { ticket } = request
    if (write?.failed !== undefined) this.#out.respond(ticket, conditionFailed(this.#state, write.failed, seq))
    else if (request.kind === 'transaction' && isPlain(request)) this.#transactions.respond(request, seq)
    else this.#out.respond(ticket, outcome === undefined ? { kind: 'written', seq } : { kind: 'ran', outcome, seq })
  }

  reportWaits(report: ReportWait): void {
    const locks = this.#locks
    for (const request of this.#reading) {
      const isLocked = request.kind === 'write' && !locks.isFree && locks.blocks(wholeAccess(request))
      report(request, { cause: isLocked ? 'lock' : 'disk' })
    }
  }

  takeRetryable(): OperationRequest[] {
    const requests = [...this.#reading]
    this.#reading.clear()
    return requests
  }
}
