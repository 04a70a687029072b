/**
 * An adaptive concurrency limit for reads of large values. Any of them may return 8 MiB, so an unlimited burst would
 * allocate memory before a `ByteBudget` could account for it.
 *
 * With a fixed limit, reads of an unavailable partition would block all other reads. The limit therefore doubles while
 * reads are queued and no recent result was large, and shrinks again as the load drops.
 *
 * Owns: the queue of reads, and a timer while it is not empty.
 */
import type { CancelTimer, Clock } from '../../../membership/environment/index.ts'

export const LOADS_MIN = 6
/** A result of at least this size resets the limit and stops it from growing for `LARGE_MS`. */
const LARGE_BYTES = 1024 * 1024
export const LARGE_MS = 2000
export const GROWTH_MS = 500
/** Maximum time that a read waits. */
const WAIT_MS_MAX = 10_000

interface QueuedRead {
  readonly sinceMs: number
  readonly settle: (isAdmitted: boolean) => void
}

export class LoadGate {
  readonly #clock: Clock
  readonly #waiters = new Set<QueuedRead>()
  #running = 0
  #limit = LOADS_MIN
  #largeAtMs = -Infinity
  #cancelGrowth: CancelTimer | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Waits for a slot, which the caller must release with `leave`. @returns false on timeout */
  enter(): Promise<boolean> {
    return new Promise(settle => {
      this.#waiters.add({ sinceMs: this.#clock.now(), settle })
      this.#admit()
    })
  }

  /** @param bytes the size of the result */
  leave(bytes: number): void {
    this.#running--
    if (bytes >= LARGE_BYTES) {
      this.#largeAtMs = this.#clock.now()
      this.#limit = LOADS_MIN
    } else this.#limit = Math.min(this.#limit, LOADS_MIN + 2 * (this.#running + this.#waiters.size))
    this.#admit()
  }

  #admit(): void {
    for (const waiter of this.#waiters) {
      if (this.#running >= this.#limit) break
      this.#waiters.delete(waiter)
      this.#running++
      waiter.settle(true)
    }
    if (this.#waiters.size > 0)
      this.#cancelGrowth ??= this.#clock.setTimer(GROWTH_MS, () => {
        this.#grow()
      })
    else {
      this.#cancelGrowth?.()
      this.#cancelGrowth = undefined
    }
  }

  #grow(): void {
    this.#cancelGrowth = undefined
    const now = this.#clock.now()
    if (now >= this.#largeAtMs + LARGE_MS) this.#limit *= 2
    for (const waiter of this.#waiters) {
      if (now < waiter.sinceMs + WAIT_MS_MAX) break
      this.#waiters.delete(waiter)
      waiter.settle(false)
    }
    this.#admit()
  }
}
