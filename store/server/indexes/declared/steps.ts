/**
 * Work that pauses. `node:sqlite` cannot interrupt a statement, so every long task is a generator that yields after a
 * slice of rows. Slices are counted and not timed, so the simulator runs the same code.
 *
 * Pure.
 */

/**
 * What a task says of itself at a pause. A `large` query holds much memory until it ends. A `blocked` write waits for the
 * end of older queries.
 */
export type Pause = 'working' | 'large' | 'blocked'

export type Steps<Result> = Generator<Pause, Result, void>

/** The number of rows between two pauses, which take about a millisecond to read. */
const SLICE_ROWS = 500
/** This much text costs about as much as a row. */
const ROW_BYTES = 512
/** A query that holds more memory is `large`. */
const HELD_BYTES_MAX = 256 * 1024

/** Counts the work of one task. */
export class Pace {
  /** An estimate of the memory that the task holds. */
  heldBytes = 0
  #rows = 0

  /** Returns true if the task must pause now. */
  spend(rows: number, bytes = 0): boolean {
    this.#rows += rows + bytes / ROW_BYTES
    if (this.#rows < SLICE_ROWS) return false
    this.#rows = 0
    return true
  }

  get pause(): Pause {
    return this.heldBytes > HELD_BYTES_MAX ? 'large' : 'working'
  }
}
