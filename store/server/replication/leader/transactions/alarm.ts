/**
 * Wakes one module of a leader at its next deadline.
 *
 * A busy partition always has transactions in progress, and nearly all of them end long before their timeouts. So the
 * alarm is not moved when one ends. It looks for the earliest deadline when its time has come, and the replica gets a
 * tick only if that has passed.
 *
 * Pure.
 */
import type { EffectQueue } from '../../protocol/effects.ts'
import type { ReplicaState } from '../../state/replica-state.ts'

/** How soon a module looks again at something that is due, but cannot be handled yet. */
const RECHECK_MS = 100
/** A timer may fire a fraction of a millisecond early. */
const MARGIN_MS = 1

export class Alarm {
  readonly #state: Pick<ReplicaState, 'now'>
  readonly #out: EffectQueue
  readonly #earliest: () => number
  /** Invariant: a tick has been requested for this time, if it is finite. */
  #at = Infinity

  /** @param earliest returns the module's earliest deadline, or Infinity. It is also called between inputs. */
  constructor(state: Pick<ReplicaState, 'now'>, out: EffectQueue, earliest: () => number) {
    this.#state = state
    this.#out = out
    this.#earliest = earliest
  }

  /** Makes the alarm ring by this time. */
  set(at: number): void {
    if (at < this.#at) this.#request(at)
  }

  #request(at: number): void {
    this.#at = at
    const snooze = (now: number): number => {
      // A later request has taken the place of this one.
      if (at !== this.#at) return Infinity
      this.#at = at = this.#earliest()
      return at <= now ? 0 : at - now + MARGIN_MS
    }
    this.#out.push({ kind: 'wake', inMs: Math.max(0, at - this.#state.now) + MARGIN_MS, snooze })
  }

  /** Call it at each tick. If a deadline may have passed, it calls `handle`, and sets itself for the others. */
  tick(handle: () => void): void {
    const { now } = this.#state
    if (now < this.#at) return
    this.#at = Infinity
    handle()
    const at = this.#earliest()
    this.set(at > now ? at : now + RECHECK_MS)
  }
}
