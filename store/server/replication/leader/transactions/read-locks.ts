/**
 * The read locks that let a read of several keys finish beside any writers (rule X15).
 *
 *     reserve --> queued --> in force --> granted --> released or expired
 *
 * A lock that is in force holds back the writes of its keys and ranges (locks.ts). It is granted once the entries before
 * it are committed. A reader adds a lock with each request, and releases all of them at once.
 *
 * A lock is queued while a write waits that only older readers hold back, or overlapping readers could starve that
 * write. Readers thus wait only for older readers, and there is no deadlock.
 *
 * Read locks are advisory, and safety never depends on them. They are not logged, and end with the term.
 *
 * Pure.
 */
import { isWrite } from '../../../../protocol/client-messages.ts'
import { isInternalKey } from '../../../../protocol/records/internal-keys.ts'
import { RESERVE_WAIT_MS_MAX } from '../../../../protocol/transaction-parts.ts'
import type { ReplicaResponse } from '../../protocol/effects.ts'
import type { ReserveRequest } from '../../state/inputs.ts'
import { definiteError } from '../../state/rejections.ts'
import type { LeaderModule, ReportWait } from '../../state/term.ts'
import { whenDurable } from './commits.ts'
import type { TransactionContext } from './context.ts'
import { Access } from '../guards/access.ts'
import type { ReadLock } from '../guards/locks.ts'

interface RequestedLock extends ReadLock {
  readonly holdMs: number
  /** Undefined once it has its response. */
  request: ReserveRequest | undefined
  /** When a queued lock times out, or else when the lock expires. */
  dueAt: number
}

export class ReadLocks implements LeaderModule {
  readonly #context: TransactionContext
  readonly #all = new Set<RequestedLock>()
  /** Invariant: a subset of `#all`. The other locks are in the lock table. */
  readonly #queued = new Set<RequestedLock>()

  constructor(context: TransactionContext) {
    this.#context = context
  }

  /** Adds a lock. A request without steps releases all locks of its age. */
  request(request: ReserveRequest): void {
    const { state, out } = this.#context
    const { age, holdMs, steps, ticket } = request
    if (steps.length === 0) this.#end([...this.#all].filter(lock => lock.age === age))
    // Locks outlive their requests, so they need their own limit. Beyond it, a reader takes its chances.
    if (steps.length === 0 || this.#all.size >= state.options.waitingMax) return out.respond(ticket, this.#done())
    // No reader may hold back other reads, or the renewal of a lease.
    const access = Access.of(steps.filter(step => !isWrite(step) && !isInternalKey(step.key)))
    const lock = { access, age, holdMs, request, dueAt: state.now + RESERVE_WAIT_MS_MAX, unchangedAfter: Infinity }
    this.#all.add(lock)
    this.#queued.add(lock)
    this.#admit([lock])
  }

  /** Puts those of the queued locks in force that overtake no write. */
  #admit(queued: readonly RequestedLock[]): void {
    if (queued.length === 0) return
    const { state, term, locks } = this.#context
    const writes = locks.waitingForReaders()
    for (const lock of queued) {
      if (writes.some(({ access, youngest }) => youngest < lock.age && access.conflictsWith(lock.access))) continue
      this.#queued.delete(lock)
      lock.dueAt = state.now + lock.holdMs
      lock.unchangedAfter = term.data.commit
      locks.acquireRead(lock)
      // An entry that commits after the read would fail its validation.
      whenDurable(term, term.data.log.last, () => this.#respond(lock, this.#done()))
    }
  }

  #end(ended: readonly RequestedLock[]): void {
    const { term, locks } = this.#context
    for (const lock of ended) {
      this.#all.delete(lock)
      this.#queued.delete(lock)
      this.#respond(lock, definiteError(term, 'NOT_READY', 'the read is waiting for earlier writes of its keys'))
    }
    // The writes go first.
    if (ended.length > 0) locks.releaseReads(ended)
    this.#admit([...this.#queued])
  }

  #respond(lock: RequestedLock, response: ReplicaResponse): void {
    const { request } = lock
    lock.request = undefined
    if (request !== undefined) this.#context.out.respond(request.ticket, response)
  }

  #done(): ReplicaResponse {
    return { kind: 'done', seq: this.#context.term.data.commit }
  }

  get quiescent(): boolean {
    return this.#all.size === 0
  }

  get canDeferTick(): boolean {
    return this.quiescent
  }

  tick(now: number): void {
    if (this.#all.size > 0) this.#end([...this.#all].filter(({ dueAt }) => now >= dueAt))
  }

  reportWaits(report: ReportWait): void {
    for (const { request } of this.#queued) if (request !== undefined) report(request, { cause: 'lock' })
  }

  takeRetryable(): ReserveRequest[] {
    const all = [...this.#all]
    const requests = all.flatMap(({ request }) => request ?? [])
    for (const lock of all) lock.request = undefined
    this.#all.clear()
    this.#queued.clear()
    this.#context.locks.releaseReads(all)
    return requests
  }
}
