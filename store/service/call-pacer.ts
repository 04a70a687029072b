/**
 * Spreads a burst of calls over several turns of the event loop, in order. Otherwise a thousand handlers of 1 ms each
 * would run back to back, and the owner could not renew its lease in between.
 *
 * Owns the calls that wait for a later turn.
 */
import { Fifo } from '../../membership/base/index.ts'
import type { Clock } from '../../membership/environment/index.ts'

/** A renewal takes a few turns, and the shortest grant lasts 166 ms. */
const TURN_MS_MAX = 20

export class CallPacer {
  readonly #clock: Clock
  readonly #isCrowded: () => boolean
  readonly #waiting = new Fifo<() => void>()
  /** When the first call of this turn started. */
  #turnStartedAt: number | undefined

  /** @param isCrowded true if no call may be held back, because further calls would soon be refused */
  constructor(clock: Clock, isCrowded: () => boolean) {
    this.#clock = clock
    this.#isCrowded = isCrowded
  }

  /** True if a call may start now. Otherwise it must `wait`. */
  mayStart(): boolean {
    return this.#waiting.size === 0 && this.#hasTime()
  }

  wait<Result>(start: () => Result | Promise<Result>): Promise<Result> {
    return new Promise(resolve => this.#waiting.push(() => resolve(start())))
  }

  /** Starts as many waiting calls as this turn has time for. */
  advance(): void {
    while (this.#waiting.size > 0 && this.#hasTime()) this.#waiting.shift()!()
  }

  #hasTime(): boolean {
    const clock = this.#clock
    if (clock.afterTurn === undefined || this.#isCrowded()) return true
    if (this.#turnStartedAt !== undefined) return clock.now() - this.#turnStartedAt < TURN_MS_MAX
    this.#turnStartedAt = clock.now()
    clock.afterTurn(() => {
      this.#turnStartedAt = undefined
      this.advance()
    })
    return true
  }
}
