/**
 * The time for which a store does not lead after it was last found unfit.
 *
 * A store may have recovered only because it no longer leads, or its fault may recur at long intervals. So each relapse
 * makes the probation four times as long.
 *
 * Pure: time is an argument.
 */
import { TIMING } from '../base/timing.ts'

export class Probation {
  #lengthMs = TIMING.fitness.probationMs
  #endsAt = -Infinity

  get endsAt(): number {
    return this.#endsAt
  }

  leftMs(now: number): number {
    return Math.min(Math.max(0, Math.round(this.#endsAt - now)), TIMING.fitness.probationMsMax)
  }

  /** Starts a probation, or starts the current one over. */
  start(now: number): void {
    if (now >= this.#endsAt)
      this.#lengthMs =
        now - this.#endsAt < TIMING.fitness.relapseMs
          ? Math.min(4 * this.#lengthMs, TIMING.fitness.probationMsMax)
          : TIMING.fitness.probationMs
    this.extendTo(now + this.#lengthMs)
  }

  extendTo(at: number): void {
    this.#endsAt = Math.max(this.#endsAt, at)
  }
}
