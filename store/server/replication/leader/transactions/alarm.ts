/**
 * Wakes one module of a leader at its next deadline.
 *
 * A busy partition always has transactions in progress, and nearly all of them end long before their timeouts. Without
 * an alarm, it would need every tick to look for the few that do not.
 *
 * Pure.
 */
import type { EffectQueue } from '../../protocol/effects.ts'
import type { ReplicaState } from '../../state/replica-state.ts'

/** How soon a module looks again at something that is due, but cannot be handled yet. */
const RECHECK_MS = 100

export class Alarm {
  readonly #state: Pick<ReplicaState, 'now'>
  readonly #out: EffectQueue
  /** Invariant: a tick has been requested for this time, if it is finite. */
  #at = Infinity

  constructor(state: Pick<ReplicaState, 'now'>, out: EffectQueue) {
    this.#state = state
    this.#out = out
  }

  /** Makes the alarm ring by this time. */
  set(at: number): void {
    if (at >= this.#at) return
    this.#at = at
    // A timer may fire a fraction of a millisecond early.
    this.#out.wake(Math.max(0, at - this.#state.now) + 1)
  }

  /** Like `set`, for a deadline that a tick has left open. It may have passed. */
  keep(at: number): void {
    const { now } = this.#state
    this.set(at > now ? at : now + RECHECK_MS)
  }

  /** Call it at each tick. If it returns true, the alarm is off, and the module must `keep` its remaining deadlines. */
  rings(): boolean {
    if (this.#state.now < this.#at) return false
    this.#at = Infinity
    return true
  }
}
