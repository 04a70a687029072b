/**
 * Collections for calls and attempts, which are added and removed tens of thousands of times per second.
 *
 * `Set` and `Map` are too slow for that. When their hash table fills up, V8 moves the live entries to a new table, and
 * the old table keeps a pointer to it. Once one table has been promoted to the old generation, all later tables and
 * their calls stay reachable until the next full garbage collection. That cost a client a third of its throughput.
 *
 * Pure.
 */
import type { Attempt, Call } from './call.ts'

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

/** The size of the array of attempts. It must be a power of two. */
const SLOTS = 4096

/** Maps consecutive request numbers to attempts. */
export class AttemptTable {
  /** An attempt is stored at its number modulo `SLOTS`, or in `#others` if that slot is taken. */
  readonly #slots = new Array<Attempt | undefined>(SLOTS).fill(undefined)
  readonly #others = new Map<number, Attempt>()
  #inSlots = 0

  get size(): number {
    return this.#inSlots + this.#others.size
  }

  add(attempt: Attempt): void {
    const slot = attempt.request & (SLOTS - 1)
    if (this.#slots[slot] === undefined) {
      this.#slots[slot] = attempt
      this.#inSlots++
    } else this.#others.set(attempt.request, attempt)
  }

  get(request: number): Attempt | undefined {
    const attempt = this.#slots[request & (SLOTS - 1)]
    return attempt?.request === request ? attempt : this.#others.get(request)
  }

  /** Returns false if there was no such attempt. */
  delete(request: number): boolean {
    const slot = request & (SLOTS - 1)
    if (this.#slots[slot]?.request !== request) return this.#others.size > 0 && this.#others.delete(request)
    this.#slots[slot] = undefined
    this.#inSlots--
    return true
  }

  /** All attempts, ordered by request number. */
  all(): Attempt[] {
    return [...this.#slots.filter(attempt => attempt !== undefined), ...this.#others.values()].sort(
      (a, b) => a.request - b.request
    )
  }
}
