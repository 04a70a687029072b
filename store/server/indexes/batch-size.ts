/**
 * Sizes the calls of `apply`. Queries wait behind a call, so it should be short, but not so short that the fixed cost of
 * a call takes most of the time.
 *
 * Pure.
 */

/** How long a call should take. */
export const BATCH_MS = 25
/** If every call is slow, a call may take this many times as long as the fastest. */
const FIXED_COST_FACTOR = 4
const CHANGES_MAX = 4096

export class BatchSize {
  /** Starts at one, which measures the fixed cost, and narrows down a key that kills the process. */
  #changes = 1
  #fastestMs = Infinity

  get changes(): number {
    return this.#changes
  }

  record(changes: number, tookMs: number): void {
    if (changes === 0) return
    this.#fastestMs = Math.min(this.#fastestMs, tookMs)
    const targetMs = Math.max(BATCH_MS, FIXED_COST_FACTOR * this.#fastestMs)
    const fitting = Math.max(1, Math.floor((changes * targetMs) / tookMs))
    // A small call says little about larger ones, and one slow call may be a checkpoint of the store.
    if (tookMs > targetMs) this.#changes = Math.min(this.#changes, Math.max(fitting, this.#changes >> 2))
    else this.#changes = Math.max(this.#changes, Math.min(fitting, 2 * changes, CHANGES_MAX))
  }
}
