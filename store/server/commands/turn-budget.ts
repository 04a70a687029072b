/**
 * Limits the work that starts in one turn of the event loop, so that timers and other requests are served in between.
 *
 * Owns the items that wait for a later turn.
 */
import { DeadlineQueue } from '../../../membership/base/index.ts'
import type { Clock } from '../../../membership/environment/index.ts'

/** Nothing further starts in a turn after this many starts, or after this much time. */
const TURN_STARTS_MAX = 64
const TURN_MS_MAX = 5

export class TurnBudget<Item> {
  readonly waiting = new DeadlineQueue<Item>()
  readonly #clock: Clock
  readonly #resume: (item: Item) => void
  /** Undefined if nothing has started in this turn. */
  #turn: { readonly startedAt: number; starts: number } | undefined

  /** @param resume receives an item that has left `waiting`, and should call `countStart` again */
  constructor(clock: Clock, resume: (item: Item) => void) {
    this.#clock = clock
    this.#resume = resume
  }

  /** Counts a start in this turn. Returns false if the turn has no room for it. */
  countStart(now: number): boolean {
    const clock = this.#clock
    if (clock.afterTurn === undefined) return true
    if (this.#turn === undefined) {
      this.#turn = { startedAt: now, starts: 0 }
      clock.afterTurn(() => this.#nextTurn())
    }
    return ++this.#turn.starts <= TURN_STARTS_MAX && now - this.#turn.startedAt <= TURN_MS_MAX
  }

  #nextTurn(): void {
    this.#turn = undefined
    const now = this.#clock.now()
    const hasRoom = (): boolean => (this.#turn?.starts ?? 0) < TURN_STARTS_MAX
    while (this.waiting.size > 0 && hasRoom()) this.#resume(this.waiting.shift(now)!)
  }
}
