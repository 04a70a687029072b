/**
 * Removes the backward jumps from the wall clock. The monotonic clock may stop while a machine is suspended, so leases
 * detect a suspend by the wall clock, and a backward jump must not cancel it out.
 *
 * A jump is seen only between two readings. If a suspend falls between the same two, the jump hides that much of it.
 *
 * Pure.
 */

/** The two clocks are read one after the other and are rounded, so a smaller difference is not a jump. */
const JUMP_MS_MIN = 5

export class ForwardClock {
  /** The last result minus the monotonic clock at that time. */
  #offset = -Infinity
  /** The sum of the backward jumps. */
  #setBackMs = 0

  /** Takes a reading of both clocks, and returns what the wall clock would show if it had never been set back. */
  read(now: number, wall: number): number {
    const offset = wall + this.#setBackMs - now
    if (offset > this.#offset - JUMP_MS_MIN) this.#offset = offset
    else this.#setBackMs += this.#offset - offset
    return wall + this.#setBackMs
  }
}
