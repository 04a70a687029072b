/**
 * One delivery of a job, from its claim until its handler has returned. It creates the `job` that the handler receives,
 * and is the fence of `job.transaction`: the job's record keeps the version of the claim until the delivery ends.
 *
 * Owns the job's signal.
 */
import { warningOf } from '../../../membership/base/index.ts'
import { StoreError } from '../../errors.ts'
import { type Delivery, PATHS } from '../../protocol/queue-records.ts'
import { guardedSignal, wasAborted } from '../../watchful-signal.ts'
import type { Fence, FenceCheck } from '../writes/fence.ts'
import type { CallOptions } from '../options.ts'
import { readRecord } from '../records.ts'
import type { Runner } from '../calls/runner.ts'
import type { Companion } from '../transactions/retry-loop.ts'
import type { TransactionOptions } from '../transactions/transaction.ts'
import type { Job } from './types.ts'

export type Transact = <T>(
  body: (tx: never) => T | Promise<T>,
  options: TransactionOptions | undefined,
  companion: Companion
) => Promise<T>

export const LEASE_LOST = "the worker's lease was not renewed in time, so the job may pass to another worker"

export class RunningJob implements Fence {
  readonly token: string
  readonly id: string
  readonly attempt: number
  readonly isLast: boolean
  /** True if no other handler of the worker may run at the same time. */
  readonly isAlone: boolean
  /** Undefined until it has been read. */
  value: Uint8Array | undefined
  claimedAt = 0
  readonly #prefix: string
  readonly #version: number
  readonly #hasLease: () => boolean
  /** Created on first use, because most handlers never look at their signal. */
  #ending: AbortController | undefined
  #reason: StoreError | undefined
  readonly #transactions = new Set<Promise<unknown>>()
  #isOver = false

  /** @param version the version of the claim */
  constructor(prefix: string, [token, id, attempt, kind, value]: Delivery, version: number, hasLease: () => boolean) {
    this.#prefix = prefix
    this.token = token
    this.id = id
    this.attempt = attempt
    this.isLast = kind !== 'early'
    this.isAlone = kind === 'alone'
    this.value = value ?? undefined
    this.#version = version
    this.#hasLease = hasLease
  }

  get isAborted(): boolean {
    if (!this.#isOver && !this.#hasLease()) this.abort(LEASE_LOST)
    return this.#reason !== undefined
  }

  abort(message: string, cause?: unknown): void {
    this.#reason ??= new StoreError('STORE_ABORTED', message, { cause })
    this.#ending?.abort(this.#reason)
  }

  #signal(): AbortSignal {
    if (this.#ending !== undefined) return this.#ending.signal
    this.#ending = new AbortController()
    if (this.#reason !== undefined) this.#ending.abort(this.#reason)
    return guardedSignal(
      this.#ending.signal,
      () => void this.isAborted,
      warningOf(`a listener of the signal of the job '${this.id}'`)
    )
  }

  /** Calls the handler, and also waits for a transaction that it has not awaited. @throws the error of the attempt */
  async run(handler: (job: Job) => unknown, value: unknown, transact: Transact): Promise<void> {
    const signal = (): AbortSignal => this.#signal()
    const job: Job = {
      id: this.id,
      value,
      attempt: this.attempt,
      get signal() {
        return signal()
      },
      transaction: (body, options) => {
        const result = this.#transact(transact, body, options).finally(() => this.#transactions.delete(result))
        this.#transactions.add(result)
        return result
      }
    }
    try {
      await handler(job)
      if (this.#transactions.size > 0) await Promise.all(this.#transactions)
      // A handler that has looked at its signal may have returned without doing the work.
      if (!this.#isOver && this.#ending !== undefined && wasAborted(this.#ending.signal)) throw this.#reason!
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
      path => ({ kind: 'del', key: Buffer.from(this.#prefix + path) }) as const
    )
    this.check()
    const result = await transact(body, options, { fence: this, writes })
    this.#isOver = true
    return result
  }

  check(): FenceCheck {
    if (this.#isOver)
      throw new StoreError(
        'JOB_LOST',
        `the job '${this.id}' is over: call job.transaction once, before the handler returns`
      )
    return { kind: 'check', key: Buffer.from(this.#prefix + PATHS.job(this.id)), ifVersion: this.#version }
  }

  async refresh(runner: Runner, { key }: FenceCheck, options: CallOptions): Promise<boolean> {
    if ((await readRecord(runner, key, options)).version === this.#version) return false
    throw new StoreError(
      'JOB_LOST',
      `the job '${this.id}' has been completed or has passed to another worker, so the transaction had no effect`
    )
  }
}
