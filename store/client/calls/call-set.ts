/**
 * A set of calls, which are added and removed too often for a `Set` (../../base/sequence-table.ts).
 *
 * Pure.
 */
import type { Call } from './call.ts'

/** An unordered set of calls. A call can be in only one `CallSet`. */
export class CallSet {
  readonly #calls: Call[] = []

  get size(): number {
    return this.#calls.length
  }

  add(call: Call): void {
    if (this.has(call)) return
    call.setIndex = this.#calls.length
    this.#calls.push(call)
  }

  has(call: Call): boolean {
    return this.#calls[call.setIndex] === call
  }

  /** Returns false if the call was not in the set. */
  delete(call: Call): boolean {
    if (!this.has(call)) return false
    const last = this.#calls.pop()!
    if (last !== call) {
      this.#calls[call.setIndex] = last
      last.setIndex = call.setIndex
    }
    return true
  }

  [Symbol.iterator](): IterableIterator<Call> {
    return this.#calls.values()
  }
}
