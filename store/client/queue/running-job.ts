/**
 * One delivery of a job, from its claim until its handler has returned. It creates the `job` that the handler receives,
 * and is the fence of `job.transaction`: the job's record keeps the version of the claim until the delivery ends.
 *
 * Owns the job's signal.
 */
import { backoff, warningOf } from '../../../membership/base/index.ts'
import { BoundAbortController, type InContext } from '../../../membership/environment/index.ts'
import { forCaller } from '../../base/caller-stack.ts'
import { StoreError } from '../../base/errors.ts'
import { UNCONFIRMED_LOSSES_MAX } from '../../protocol/queue/job-attempts.ts'
import { LOCK_TTL_MS_MAX } from '../../protocol/records/lock-records.ts'
import { type Delivery, type DeliveryKind, PATHS, type Stage, STAGES } from '../../protocol/queue/queue-records.ts'
import { guardedSignal, wasAborted } from '../../base/watchful-signal.ts'
import type { Fence, FenceCheck } from '../requests/fence.ts'
import type { CallOptions } from '../base/options.ts'
import { isTransient } from '../base/outages.ts'
import { tracedTransaction } from '../base/tracing.ts'
import { readRecord } from '../requests/records.ts'
import type { Runner } from '../calls/runner.ts'
import type { Companion } from '../transactions/retry-loop.ts'
import type { TransactionOptions } from '../transactions/transaction.ts'
import { isSealed } from './removal.ts'
import type { Job } from './types.ts'

export type Transact = <T>(
  body: (tx: never) => T | Promise<T>,
  options: TransactionOptions | undefined,
  companion: Companion
) => Promise<T>

const LEASE_LOST = "the worker's lease was not renewed in time, so the job may pass to another worker"

const COMPLETED = 'another call of job.transaction has completed the job'

/** The ways in which a worker can lose a job. */
export const LOSSES = Object.freeze({
  removed: "the job's queue was removed",
  expired: "the worker's lease has expired, and the job may have passed to another worker",
  /** A removal has no seal before its end, or once the queue is used again. The cluster may also have lost writes. */
  unknown: 'the worker no longer has the job, most likely because its queue was removed'
})

/** Each further overrun doubles a job's lease, so that a handler that always blocks for too long still completes. */
const OVERRUNS_TOLERATED = 2

interface Claim {
  readonly prefix: string
  readonly version: number
  readonly leaseMs: number
  readonly hasLease: () => boolean
}

export class RunningJob implements Fence {
  readonly token: string
  readonly id: string
  readonly attempt: number
  readonly scheduledAt: number | undefined
  readonly traceContext: string | undefined
  readonly kind: DeliveryKind
  /** The lease that the job needs. */
  readonly leaseMs: number
  /** How long the job keeps other handlers from starting, if it runs alone. It doubles while crashes go unexplained. */
  readonly aloneMs: number
  /** True if the job would be a dead letter if each lost delivery had cost an attempt. */
  readonly isExtra: boolean
  /** The number of earlier deliveries whose worker was lost. */
  readonly losses: number
  stage: Stage = STAGES.claimed
  /** What the latest successful round has told the shard about the job. */
  confirmed: Stage | 'ended' | undefined
  /** True once `job.transaction` has completed the job. */
  isCommitted = false
  /** True if a `job.transaction` has failed in an outage, and may have left its lock on the job's record. */
  mayBeLocked = false
  /** Why the worker no longer has the job, once the shard has said so. */
  lostBecause: keyof typeof LOSSES | undefined
  /** True once the job's shard has been seen with the seal of a removal. */
  isRemoved = false
  /** Undefined until it has been read. */
  value: Uint8Array | undefined
  /** When the worker received the job, or later its value. */
  arrivedAt = 0
  /** Infinity unless its handler is running. */
  runningSince = Infinity
  readonly #claim: Claim
  /** The error of a `job.transaction` that found the job gone. */
  #loss: StoreError | undefined
  /** Created on first use, because most handlers never look at their signal. */
  #ending: AbortController | undefined
  #reason: StoreError | undefined
  /** True if `#reason` is that the lease ran out. */
  #wasLapsed = false
  readonly #transactions = new Set<Promise<unknown>>()
  #transactionCount = 0
  #isOver = false

  constructor(delivery: Delivery, claim: Claim) {
    const [token, id, attempt, kind, value, [lost, overruns, spare] = [0, 0, 0], scheduledAt, traceContext] = delivery
    const doubledMs = (times: number): number => backoff(Math.max(0, times), claim.leaseMs, LOCK_TTL_MS_MAX)
    this.token = token
    this.id = id
    this.attempt = attempt
    this.scheduledAt = scheduledAt ?? undefined
    this.traceContext = traceContext
    this.kind = kind
    this.value = value ?? undefined
    this.leaseMs = doubledMs(overruns - OVERRUNS_TOLERATED)
    this.aloneMs = doubledMs(-spare)
    this.isExtra = spare < 0
    this.#claim = claim
    this.losses = lost
  }

  /** The key of the job's record. */
  get key(): Uint8Array {
    return Buffer.from(this.#claim.prefix + PATHS.job(this.id))
  }

  /** True if the start of a handler waits until the shard has confirmed this job's longer lease or new stage. */
  get needsRound(): boolean {
    if (this.confirmed === undefined && this.leaseMs > this.#claim.leaseMs) return true
    if (this.confirmed === this.stage) return false
    return this.stage === STAGES.shared || (this.stage === STAGES.liable && this.losses >= UNCONFIRMED_LOSSES_MAX)
  }

  /** True once a crash can no longer bury the job. */
  get isCleared(): boolean {
    return this.confirmed === 'ended' || this.confirmed === STAGES.shared
  }

  /** The error by which the handler has learned that it lost the job, if it has. */
  get interruption(): StoreError | undefined {
    if (this.isCommitted) return undefined
    return this.#ending !== undefined && wasAborted(this.#ending.signal) ? this.#reason : this.#loss
  }

  get isAborted(): boolean {
    if (!this.#isOver && !this.#claim.hasLease()) this.lapse()
    return this.#reason !== undefined
  }

  /** True if the lease has run out at some time. Otherwise no other worker can have claimed the job. */
  get hasLapsed(): boolean {
    return this.#wasLapsed || !this.#claim.hasLease()
  }

  /** Records that the shard no longer has the job for this worker. Call it before the lease is renewed. */
  lose(): void {
    this.lostBecause ??= this.#causeOfLoss()
  }

  #causeOfLoss(): keyof typeof LOSSES {
    return this.isRemoved ? 'removed' : (this.lostBecause ?? (this.hasLapsed ? 'expired' : 'unknown'))
  }

  /** Aborts the job because its lease has run out. */
  lapse(): void {
    if (this.#reason === undefined) this.#wasLapsed = true
    this.abort(LEASE_LOST)
  }

  abort(message: string, cause?: unknown): void {
    this.#reason ??= new StoreError('STORE_ABORTED', message, { cause })
    this.#ending?.abort(this.#reason)
  }

  #signal(inContext: InContext): AbortSignal {
    if (this.#ending !== undefined) return this.#ending.signal
    this.#ending = new BoundAbortController(inContext)
    if (this.#reason !== undefined) this.#ending.abort(this.#reason)
    return guardedSignal(
      this.#ending.signal,
      () => void this.isAborted,
      warningOf(`a listener of the signal of the job '${this.id}'`)
    )
  }

  /**
   * Calls the handler, and also waits for a transaction that it has not awaited.
   * @param inContext for the listeners of the job's signal
   * @throws the error of the attempt
   */
  async run(handler: (job: Job) => unknown, value: unknown, transact: Transact, inContext: InContext): Promise<void> {
    const signal = (): AbortSignal => this.#signal(inContext)
    const job: Job = {
      id: this.id,
      value,
      attempt: this.attempt,
      scheduledAt: this.scheduledAt,
      get signal() {
        return signal()
      },
      transaction: (body, options) => {
        const committed = tracedTransaction('job.transaction', body, body => this.#transact(transact, body, options))
        const result = committed.finally(() => this.#transactions.delete(result))
        this.#transactions.add(result)
        return result
      }
    }
    try {
      await handler(job)
      if (this.#transactions.size > 0) await Promise.all(this.#transactions)
      // A handler that has noticed the loss of its job may have returned without doing the work.
      if (this.interruption !== undefined) throw this.interruption
    } finally {
      if (this.#transactions.size > 0) await Promise.allSettled(this.#transactions)
      this.#isOver = true
    }
  }

  async #transact<T>(
    transact: Transact,
    body: (tx: never) => T | Promise<T>,
    options?: TransactionOptions
  ): Promise<T> {
    const writes = [PATHS.job(this.id), PATHS.value(this.id)].map(
      path => ({ kind: 'del', key: Buffer.from(this.#claim.prefix + path) }) as const
    )
    this.check()
    this.#transactionCount++
    try {
      const result = await transact(body, options, { fence: this, writes })
      this.#isOver = this.isCommitted = true
      return result
    } catch (error) {
      this.mayBeLocked ||= isTransient(error) || (error instanceof StoreError && !error.definite)
      throw forCaller(error)
    }
  }

  check(): FenceCheck {
    if (this.#isOver)
      throw new StoreError(
        'JOB_LOST',
        `the job '${this.id}' is over: call job.transaction once, before the handler returns`
      )
    return { kind: 'check', key: this.key, ifVersion: this.#claim.version }
  }

  async refresh(runner: Runner, { key }: FenceCheck, options: CallOptions): Promise<boolean> {
    const { version } = await readRecord(runner, key, options)
    if (version === this.#claim.version) return false
    if (version === 0 && (await isSealed(runner, this.#claim.prefix, options))) this.isRemoved = true
    const mayBeComplete = this.#transactionCount > 1 && !this.isRemoved
    const loss = LOSSES[this.#causeOfLoss()]
    const cause = this.isCommitted ? COMPLETED : `${mayBeComplete ? `${COMPLETED}, or ` : ''}${loss}`
    this.#loss = new StoreError('JOB_LOST', `the transaction of the job '${this.id}' had no effect: ${cause}`)
    throw this.#loss
  }
}
