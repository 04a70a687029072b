/**
 * The test for an expired lease, which read leases, services and locks share. Each has its own margin for clock drift.
 *
 * The monotonic clock may stop while a machine is suspended, so a lease also expires when the wall clock has passed its
 * end. A forward jump of the wall clock ends a lease early. A backward jump must not cancel out a suspend, so
 * `ForwardClock` removes it.
 *
 * A jump is seen only between two readings. If a suspend falls between the same two, the jump hides that much of it.
 *
 * Pure.
 */

/** A reading of both clocks, in milliseconds. */
export interface Moment {
  /** The monotonic clock. */
  readonly now: number
  /** The wall clock without its backward jumps (`ForwardClock`). */
  readonly wall: number
}

export interface Lease {
  /** The expiry time on the monotonic clock. */
  readonly until: number
  /** The wall clock minus the monotonic clock at the time of the request. */
  readonly offset: number
}

/** The milliseconds until a lease expires, by whichever clock shows more elapsed time; 0 if it has expired. */
export const timeLeft = (lease: Lease, { now, wall }: Moment): number => timeLeftAt(lease, now, wall - now)

/**
 * `timeLeft` for callers that must not allocate a `Moment`.
 * @param offset the wall clock minus the monotonic clock
 */
export const timeLeftAt = (lease: Lease, now: number, offset: number): number =>
  Math.max(0, lease.until - now - Math.max(0, offset - lease.offset))

/** The wall clock is rounded, so a smaller difference is not a jump. */
const JUMP_MS_MIN = 5

export class ForwardClock {
  /** The last result minus the monotonic clock at that time. */
  #offset = -Infinity
  /** The sum of the backward jumps. */
  #setBackMs = 0

  /**
   * Returns what the wall clock would show if it had never been set back.
   * @param before the monotonic clock just before `wall` was read
   * @param after the monotonic clock just after. Without it, a pause between the readings is mistaken for a jump, which
   * shortens the current leases by that much.
   */
  read(before: number, wall: number, after = before): number {
    const lowest = wall + this.#setBackMs - after
    const highest = wall + this.#setBackMs - before
    if (highest <= this.#offset - JUMP_MS_MIN) this.#setBackMs += this.#offset - highest
    else this.#offset = Math.min(Math.max(this.#offset, lowest), highest)
    return wall + this.#setBackMs
  }
}
