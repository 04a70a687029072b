/**
 * Interrupts the functions of a client's transactions at their deadlines, or when the client closes. They share one
 * timer and one listener, because most of them end within a millisecond or two.
 *
 * Owns a timer while a function runs, and a listener on the signal of closing.
 */
import { TIMER_MS_MAX, whenAborted } from '../../../membership/base/index.ts'
import type { CancelTimer, Clock } from '../../../membership/environment/index.ts'

export interface Interruptible {
  readonly dueAt: number
  readonly interrupt: () => void
  /** Its index among the running functions, or -1. Only the `Interrupter` changes it. */
  index: number
}

export class Interrupter {
  readonly #clock: Clock
  /** A `Set` would be too slow (../../base/sequence-table.ts). */
  readonly #running: Interruptible[] = []
  /** Invariant: no running function is due earlier. */
  #firesAt = Infinity
  #cancelTimer: CancelTimer | undefined

  constructor(clock: Clock, closing: AbortSignal) {
    this.#clock = clock
    whenAborted(closing, () => this.#interruptUpTo(Infinity))
  }

  add(entry: Interruptible): void {
    entry.index = this.#running.push(entry) - 1
    if (entry.dueAt < this.#firesAt) this.#fireAt(entry.dueAt)
  }

  /** It is idempotent. */
  delete(entry: Interruptible): void {
    if (entry.index < 0) return
    const last = this.#running.pop()!
    if (last !== entry) {
      this.#running[entry.index] = last
      last.index = entry.index
    }
    entry.index = -1
    if (this.#running.length === 0) this.#fireAt(Infinity)
  }

  #fireAt(time: number): void {
    this.#cancelTimer?.()
    this.#cancelTimer = undefined
    this.#firesAt = time
    if (time === Infinity) return
    const delayMs = Math.min(TIMER_MS_MAX, Math.max(0, time - this.#clock.now()))
    this.#cancelTimer = this.#clock.setTimer(delayMs, () => this.#interruptUpTo(Math.max(time, this.#clock.now())))
  }

  #interruptUpTo(time: number): void {
    const due = this.#running.filter(({ dueAt }) => dueAt <= time)
    for (const entry of due) this.delete(entry)
    this.#fireAt(this.#running.reduce((earliest, { dueAt }) => Math.min(earliest, dueAt), Infinity))
    for (const entry of due) entry.interrupt()
  }
}
