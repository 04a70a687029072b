/**
 * The time for which a store does not lead after it was last found unfit.
 *
 * A store may have recovered only because it no longer leads, or its fault may recur at long intervals. So each relapse
 * makes the probation four times as long.
 *
 * Pure: time is an argument.
 */

export const PROBATION_MS = 30_000
export const PROBATION_MS_MAX = 3_600_000
/** Being found unfit within this time after a probation is a relapse. */
const RELAPSE_MS = 600_000

export class Probation {
  #lengthMs = PROBATION_MS
  #endsAt = -Infinity

  get endsAt(): number {
    return this.#endsAt
  }

  leftMs(now: number): number {
    return Math.min(Math.max(0, Math.round(this.#endsAt - now)), PROBATION_MS_MAX)
  }

  /** Starts a probation, or starts the current one over. */
  start(now: number): void {
    if (now >= this.#endsAt)
      this.#lengthMs = now - this.#endsAt < RELAPSE_MS ? Math.min(4 * this.#lengthMs, PROBATION_MS_MAX) : PROBATION_MS
    this.extendTo(now + this.#lengthMs)
  }

  extendTo(at: number): void {
    this.#endsAt = Math.max(this.#endsAt, at)
  }
}
