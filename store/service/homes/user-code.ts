/** The means by which moves and drops cope with user code that throws, hangs or never yields. */
import { backoff } from '../../../membership/base/index.ts'
import { BoundAbortController, type Clock, delay, type InContext } from '../../../membership/environment/index.ts'
import { guardedSignal } from '../../base/watchful-signal.ts'
import { describeThrown } from '../../protocol/command-outcome.ts'

/** Synchronous code gets this long before the event loop may renew leases and serve calls. */
const TURN_MS = 10
const RETRY_MS = Object.freeze({ first: 500, max: 60_000 })
/** The time limit for a stall doubles up to this, or to `deadlineMs`. */
const STALL_MS_MAX = 3_600_000

export const messageOf = (error: unknown): string => describeThrown(error).message

export class StallError extends Error {
  constructor(what: string, ms: number) {
    super(`${what} made no progress for ${ms} ms`)
  }
}

export interface UserSignal {
  readonly signal: AbortSignal
  abort(reason: Error): void
}

/** A signal whose listeners run in the context of `createService`, and cannot end the process. */
export function userSignal(inContext: InContext, failed: (error: unknown) => void): UserSignal {
  const controller = new BoundAbortController(inContext)
  return { signal: guardedSignal(controller.signal, () => {}, failed), abort: reason => controller.abort(reason) }
}

/** Interrupts a loop over synchronous user code. Awaiting promises alone would never let the event loop run. */
export class Turns {
  readonly #clock: Clock
  #startedAt: number

  constructor(clock: Clock) {
    this.#clock = clock
    this.#startedAt = clock.now()
  }

  get isOver(): boolean {
    return this.#clock.now() - this.#startedAt >= TURN_MS
  }

  async next(): Promise<void> {
    await delay(this.#clock, 0)
    this.#startedAt = this.#clock.now()
  }
}

/** The failures of one kind of work, by partition. Each stall doubles the time limit, so that slow code can finish. */
export class Retries {
  readonly #deadlineMs: number
  readonly #failed = new Map<number, { failures: number; stalls: number; retryAtMs: number; error: string }>()

  constructor(deadlineMs: number) {
    this.#deadlineMs = deadlineMs
  }

  /** The latest error of a partition that is still to be retried. */
  get error(): string | undefined {
    return [...this.#failed.values()].at(-1)?.error
  }

  retryAtMs(partition: number): number {
    return this.#failed.get(partition)?.retryAtMs ?? -Infinity
  }

  stallMsMax(partition: number): number {
    const stalls = this.#failed.get(partition)?.stalls ?? 0
    return Math.min(this.#deadlineMs * 2 ** stalls, Math.max(this.#deadlineMs, STALL_MS_MAX))
  }

  fail(now: number, partition: number, cause: unknown, error: string): void {
    const { failures = 0, stalls = 0 } = this.#failed.get(partition) ?? {}
    this.#failed.delete(partition)
    this.#failed.set(partition, {
      failures: failures + 1,
      stalls: stalls + Number(cause instanceof StallError),
      retryAtMs: now + backoff(failures, RETRY_MS.first, RETRY_MS.max),
      error
    })
  }

  /** Forgets the partitions that need no more work. */
  keep(isPending: (partition: number) => boolean): void {
    for (const partition of this.#failed.keys()) if (!isPending(partition)) this.#failed.delete(partition)
  }
}
