/**
 * The clock of a member's failure detectors. It slows down while the process is starved of CPU and all its subjects
 * respond (rule M10). Probes are a third of the traffic of a saturated machine with many members, and delay the work
 * that would end the overload. Dadgar et al., "Lifeguard" (DSN 2018), scale the probe interval for the same reason.
 *
 * An unanswered probe restores the full rate, so only the wait for the next probe grows.
 *
 * Pure: the member's local time is an argument.
 */

/** The rate of this clock while it is slow. */
const SLOW_RATE = 1 / 4
/** A period is late if the process's timers have lost `LATE_MS` in it. */
const PERIOD_MS = 500
const LATE_MS = 20
/** The process is starved after this many late periods in a row, so a single pause changes nothing. */
const LATE_PERIODS = 2
const ROUNDING_MS = 0.001

export class ProbeClock {
  #localMs = 0
  /** By how much this clock is behind the local time. */
  #behindMs = 0
  #isSlow = false
  #periodEndsMs = -Infinity
  /** The time that timers had lost when the period began. */
  #lostMs = 0
  /** Invariant: 0 <= latePeriods <= LATE_PERIODS. */
  #latePeriods = 0

  /** Converts the current local time. */
  read(localMs: number): number {
    if (this.#isSlow) this.#behindMs += (localMs - this.#localMs) * (1 - SLOW_RATE)
    this.#localMs = localMs
    // Rounding must not leave a deadline just ahead when its timer fires.
    return this.#behindMs === 0 ? localMs : localMs - this.#behindMs + ROUNDING_MS
  }

  /**
   * Sets the rate from the latest reading on.
   * @param lostMs the total time by which the process's timers have been late
   * @param maySlow false while anything may be wrong with a subject
   */
  pace(lostMs: number, maySlow: boolean): void {
    if (this.#localMs >= this.#periodEndsMs) {
      const isLate = lostMs - this.#lostMs >= LATE_MS
      this.#latePeriods = Math.max(0, Math.min(LATE_PERIODS, this.#latePeriods + (isLate ? 1 : -1)))
      this.#lostMs = lostMs
      this.#periodEndsMs = this.#localMs + PERIOD_MS
    }
    this.#isSlow = maySlow && this.#latePeriods >= (this.#isSlow ? 1 : LATE_PERIODS)
  }

  /** The local time at which this clock reaches `ms`, or at which its rate must be set again. */
  localTimeOf(ms: number): number {
    if (!this.#isSlow) return ms + this.#behindMs
    return Math.min(this.#periodEndsMs, this.#localMs + (ms + this.#behindMs - this.#localMs) / SLOW_RATE)
  }
}
