/**
 * Removes the backward jumps from the wall clock. The monotonic clock may stop while a machine is suspended, so leases
 * detect a suspend by the wall clock, and a backward jump must not cancel it out.
 *
 * A jump is seen only between two readings. If a suspend falls between the same two, the jump hides that much of it.
 *
 * Pure.
 */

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
