/**
 * Decides whether one partition's part of a transaction may be logged: it waits for locks, removes the overdue
 * values that the part depends on, and then tests the part's conditions at the end of the log.
 *
 * A key that exists is validated by its version. Version 0 cannot tell whether a key was created and deleted again, and
 * a range has no version, so absent keys and ranges are also validated against the entries logged since they were read
 * (rule X8). The check of a lock's record also holds if this leader has only renewed the lock since (rule F2).
 *
 * Pure.
 */
import type { FailedCondition } from '../../../../base/errors.ts'
import {
  isIncrement,
  isOperation,
  isWrite,
  type Operation,
  type TransactionStep
} from '../../../../protocol/client-messages.ts'
import { UNADDABLE_VERSION } from '../../../../protocol/records/counter.ts'
import { ephemeralExpiry } from '../../../../protocol/records/ephemeral-records.ts'
import { isInternalKey } from '../../../../protocol/records/internal-keys.ts'
import { isLockKey } from '../../../../protocol/records/lock-records.ts'
import { type Conditions, needsState } from '../guards/conditions.ts'
import { changedSinceRead } from '../guards/stale-reads.ts'
import type { Expiry } from '../guards/expiry.ts'
import type { ReplicaErrorResponse } from '../../protocol/effects.ts'
import type { Term } from '../../state/term.ts'
import { Access } from '../guards/access.ts'
import type { LockClaim, LockTable } from '../guards/locks.ts'
import { Counters } from './counters.ts'
import type { Reservations } from './reservations.ts'

/** A leader remembers this many renewals. A check from before them fails, and its client commits again. */
export const RENEWALS_MAX = 1024

export type GateVerdict =
  /** No lock is in the way and all conditions hold. The caller may append to the log before it returns. */
  | { readonly kind: 'granted' }
  /** `failed.operation` is an index into the part's steps. */
  | { readonly kind: 'failed'; readonly failed: FailedCondition }
  | { readonly kind: 'refused'; readonly error: ReplicaErrorResponse }
  /** The transaction must release its other locks and start again. */
  | { readonly kind: 'backOff' }
  /** The leader is not accepting writes, because it is recovering or handing the partition over. */
  | { readonly kind: 'paused' }

const GRANTED: GateVerdict = Object.freeze({ kind: 'granted' })
const BACK_OFF: GateVerdict = Object.freeze({ kind: 'backOff' })
const PAUSED: GateVerdict = Object.freeze({ kind: 'paused' })

interface GateRequest extends LockClaim {
  readonly steps: readonly TransactionStep[]
  /** True if the part will take a lock once it is granted. */
  readonly locks: boolean
  /** True if the part fails when an older transaction has reserved one of its keys. */
  readonly yields?: boolean
  /** True if the steps include the checks of reads, which have looked for overdue values themselves. */
  readonly hasRead?: boolean
}

/**
 * Leaves out the steps that only stand for reads of users' keys (rule X16). A transaction that reads keys which keep
 * expiring would never commit if its reads were judged again. A put or an increment stays, because it would revive the key.
 *
 * A client sends the checks of reads before the writes, and the conditions of writes after them.
 */
function withoutReads(steps: readonly TransactionStep[]): TransactionStep[] {
  const firstWrite = steps.findIndex(isWrite)
  const isCondition = ({ kind }: TransactionStep, index: number): boolean =>
    kind === 'check' && firstWrite >= 0 && index > firstWrite
  return steps.filter(
    (step, index) => step.kind === 'put' || isIncrement(step) || isCondition(step, index) || isInternalKey(step.key)
  )
}

/** A part's passage through the gate. */
export class GateEntry {
  readonly request: GateRequest
  /** False once the part has its verdict, or has left. */
  isWaiting = true
  cancelWait: (() => void) | undefined
  readonly #then: (verdict: GateVerdict) => void

  constructor(request: GateRequest, then: (verdict: GateVerdict) => void) {
    this.request = request
    this.#then = then
  }

  end(verdict: GateVerdict): void {
    this.isWaiting = false
    this.#then(verdict)
  }

  /** Leaves without a verdict. */
  leave(): void {
    this.isWaiting = false
    this.cancelWait?.()
  }
}

/** True for a write that depends neither on the state of its key nor on the clock. */
const isBlind = (step: TransactionStep): boolean =>
  isOperation(step) && !needsState(step) && (step.kind === 'del' || step.ttlMs === undefined)

const isTiedDeletion = (step: TransactionStep): boolean => step.kind === 'del' && step.session !== undefined

export class TransactionGate {
  readonly #term: Term
  readonly #conditions: Conditions
  readonly #counters: Counters
  readonly #expiry: Expiry
  readonly #locks: LockTable
  readonly #reservations: Reservations
  /** Maps the versions that the latest renewals of locks have replaced to those that they wrote, oldest first. */
  readonly #renewals = new Map<number, number>()

  constructor(term: Term, conditions: Conditions, expiry: Expiry, locks: LockTable, reservations: Reservations) {
    this.#term = term
    this.#conditions = conditions
    this.#counters = new Counters(conditions)
    this.#expiry = expiry
    this.#locks = locks
    this.#reservations = reservations
  }

  /** Calls `then` once, possibly before it returns. The call is dropped if the leader clears its modules first. */
  enter(request: GateRequest, then: (verdict: GateVerdict) => void): GateEntry {
    const entry = new GateEntry(request, then)
    this.#attempt(entry)
    return entry
  }

  #attempt(entry: GateEntry): void {
    if (!entry.isWaiting) return
    const { request } = entry
    if (this.#term.phase !== 'serving') return entry.end(PAUSED)
    if (request.yields === true && this.#reservations.blocks(request.access, request.age))
      return entry.end({ kind: 'failed', failed: { operation: 0, version: 0 } })
    if (!this.#passesLocks(entry, request, request.locks)) return
    if (request.steps.every(isBlind)) entry.end(GRANTED)
    else this.#test(entry)
  }

  /** Returns false if the part has backed off, or waits for a lock. */
  #passesLocks(entry: GateEntry, claim: LockClaim, locks: boolean): boolean {
    const judgement = this.#locks.judge(claim, locks)
    if (judgement === 'backOff') entry.end(BACK_OFF)
    else if (judgement === 'wait') this.#waitForLocks(entry, claim)
    return judgement === 'proceed'
  }

  #waitForLocks(entry: GateEntry, claim: LockClaim): void {
    entry.cancelWait = this.#locks.wait(claim, timeout => (timeout ? entry.end(BACK_OFF) : this.#attempt(entry)))
  }

  /** Tests the conditions of a part that no lock holds back. */
  #test(entry: GateEntry): void {
    const { request } = entry
    if (!this.hasVersions(request.steps, () => this.#attempt(entry))) return
    const overdue = this.#overdueFor(request)
    const error = this.#expiry.refusal(overdue, request.steps)
    if (error !== undefined) return entry.end({ kind: 'refused', error })
    // A check shares its key with other transactions, but the removal does not.
    if (overdue.length > 0 && !this.#passesLocks(entry, { ...request, access: Access.of(overdue) }, false)) return
    this.#expiry.tryRemove(overdue)
    const steps = this.#renewals.size === 0 ? request.steps : request.steps.map(step => this.#renewed(step))
    const failed = this.#conditions.failed(steps) ?? changedSinceRead(this.#term.data.log, this.#withinLog(steps))
    if (failed === undefined && steps.some(isIncrement)) return this.#testSums(entry)
    entry.end(failed === undefined ? GRANTED : { kind: 'failed', failed })
  }

  /**
   * A finish cannot fail, so the sums must stay safe whichever of the prepared increments commit. If that is not
   * certain, the part needs its counters for itself.
   */
  #testSums(entry: GateEntry): void {
    const { request } = entry
    const sums = this.#counters.add(request.steps)
    if (sums.kind === 'unaddable' || !Number.isSafeInteger(sums.largest + this.#locks.addsAtMost)) {
      const access = new Access()
      for (const step of request.steps) if (isIncrement(step)) access.write(step.key)
      if (!this.#passesLocks(entry, { ...request, access }, false)) return
    }
    if (sums.kind === 'added') entry.end(GRANTED)
    else entry.end({ kind: 'failed', failed: { operation: sums.step, version: UNADDABLE_VERSION } })
  }

  #overdueFor({ steps, hasRead }: GateRequest): readonly Operation[] {
    const leavesOutReads = hasRead === true && this.#expiry.overdueTime() !== undefined
    return this.#expiry.overdueFor(leavesOutReads ? withoutReads(steps) : steps)
  }

  /** Moves the checks whose reads have left the log in memory ahead, as far as read locks have seen no change. */
  #withinLog(steps: readonly TransactionStep[]): readonly TransactionStep[] {
    if (!this.#locks.hasReaders) return steps
    const { archivedIndex } = this.#term.data.log
    return steps.map(step =>
      'since' in step && step.since! < archivedIndex
        ? { ...step, since: this.#locks.unchangedUpTo(step, step.since!) }
        : step
    )
  }

  /** Without this, a write would starve if its upload or its commit took longer than the interval of renewals. */
  lockRenewed(before: number, after: number): void {
    this.#renewals.set(before, after)
    if (this.#renewals.size > RENEWALS_MAX) this.#renewals.delete(this.#renewals.keys().next().value!)
  }

  /** Moves the check of a lock to the last version that renewals alone lead to. */
  #renewed(step: TransactionStep): TransactionStep {
    if (step.kind !== 'check' || !this.#renewals.has(step.ifVersion) || !isLockKey(step.key)) return step
    let { ifVersion } = step
    while (this.#renewals.has(ifVersion)) ifVersion = this.#renewals.get(ifVersion)!
    return { ...step, ifVersion }
  }

  /**
   * True if the versions, TTLs and counters that the steps depend on are in memory. Otherwise reads them and calls
   * `retry`.
   */
  hasVersions(steps: readonly TransactionStep[], retry: () => void): boolean {
    if (this.#conditions.knows(steps) && this.#counters.knows(steps)) return true
    if (steps.some(isIncrement)) this.#counters.read(steps, retry)
    // Reads the known keys too, which keeps their versions in memory until the disk has responded.
    else
      this.#conditions.readVersions(
        steps.filter(needsState).map(({ key }) => key),
        retry
      )
    return false
  }

  /** Returns the puts and deletions to log for granted steps. Call it right after the grant, or after `hasVersions`. */
  operationsOf(steps: readonly TransactionStep[]): readonly Operation[] {
    if (steps.every(isOperation)) return steps
    if (!steps.some(isIncrement)) return steps.filter(isOperation)
    const sums = this.#counters.add(steps)
    if (sums.kind === 'unaddable') throw new Error('invariant: a granted increment cannot be added')
    return sums.operations
  }

  /**
   * Drops the deletes whose keys are not tied to their session. Call it when the steps have just been granted.
   */
  effective(steps: readonly TransactionStep[]): readonly TransactionStep[] {
    return steps.some(isTiedDeletion) ? this.#withoutVoid(steps) : steps
  }

  #withoutVoid(steps: readonly TransactionStep[]): TransactionStep[] {
    return steps.filter(
      step =>
        step.kind !== 'del' ||
        step.session === undefined ||
        this.#conditions.stateOf(step.key)!.expires === ephemeralExpiry(step.session)
    )
  }
}
