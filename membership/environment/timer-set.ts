/**
 * Timers that are cancelled together when their owner stops.
 *
 * Owns: the pending timers.
 */
import type { CancelTimer, Clock } from './environment.ts'

export class TimerSet {
  readonly #clock: Pick<Clock, 'setTimer'>
  readonly #pending = new Set<CancelTimer>()

  constructor(clock: Pick<Clock, 'setTimer'>) {
    this.#clock = clock
  }

  /** Calls back after `delayMs`, unless the timer or the whole set is cancelled first. */
  set(delayMs: number, callback: () => void): CancelTimer {
    const cancel = (): void => {
      if (this.#pending.delete(cancel)) cancelTimer()
    }
    const cancelTimer = this.#clock.setTimer(delayMs, () => {
      this.#pending.delete(cancel)
      callback()
    })
    this.#pending.add(cancel)
    return cancel
  }

  /**
   * Calls back once: when the returned function is called, or after `delayMs` at the latest. Does not call back after
   * `cancelAll`.
   */
  setDeadline(delayMs: number, callback: () => void): () => void {
    const cancel = this.set(delayMs, callback)
    return () => {
      if (!this.#pending.has(cancel)) return
      cancel()
      callback()
    }
  }

  cancelAll(): void {
    for (const cancel of this.#pending) cancel()
  }
}
