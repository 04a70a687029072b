/**
 * Sizes the steps of a long operation, such as a scan or an import, so that each meets its deadline on a thin link. The
 * first step is small. Each later one gets what the previous step's rate carries in a quarter of the deadline.
 *
 * Pure, except that it reads the clock through `countdown`.
 */

const DEADLINE_SHARE = 1 / 4
/** The first step, and the smallest. It takes 6 s at 1 Mbit/s, which is within the default deadline. */
const STEP_BYTES_MIN = 768 * 1024

/** Starts the deadline of a step, and returns a function that tells the milliseconds left. */
export type Countdown = () => () => number

export class Pace {
  readonly #countdown: Countdown
  #bytes = STEP_BYTES_MIN

  constructor(countdown: Countdown) {
    this.#countdown = countdown
  }

  /** How many bytes may be in flight. */
  get bytes(): number {
    return this.#bytes
  }

  /** Starts a step. When it has ended, call the result with the bytes that have travelled meanwhile. */
  start(): (bytes: number) => void {
    const remainingMs = this.#countdown()
    const deadlineMs = remainingMs()
    return bytes => {
      const tookMs = Math.max(1, deadlineMs - remainingMs())
      const targetMs = deadlineMs * DEADLINE_SHARE
      // A small step that was quick says little about the link, so it lowers nothing.
      const least = tookMs < targetMs ? this.#bytes : STEP_BYTES_MIN
      this.#bytes = Math.max(least, Math.floor((bytes * targetMs) / tookMs))
    }
  }
}
