/**
 * Gives numbers to the objects that hold the entries of a node's logs, so that the rows of an entry list can be numbers
 * too. Otherwise each append would store a pointer to a young object in an old array, and every garbage collection
 * would have to visit all of those.
 *
 * Pure.
 */
import type { Block } from './byte-pool.ts'
import type { EntryBody } from './entries.ts'

/** The block that holds an ordinary write, or else the decoded body of an entry. */
export type EntrySource = Block | EntryBody

export class EntrySources {
  /** By number. Invariant: undefined exactly if the number has no users, and is then in `#free`. */
  readonly #sources: (EntrySource | undefined)[] = []
  readonly #users: number[] = []
  readonly #free: number[] = []
  /** The number that `hold` returned last. Consecutive entries of a node mostly share a block. */
  #latest = 0

  /** The count of numbers in use. */
  get size(): number {
    return this.#sources.length - this.#free.length
  }

  /** Keeps a source until the returned number is released. */
  hold(source: EntrySource): number {
    if (this.#sources[this.#latest] !== source) {
      this.#latest = this.#free.pop() ?? this.#sources.length
      this.#sources[this.#latest] = source
      this.#users[this.#latest] = 0
    }
    this.#users[this.#latest]!++
    return this.#latest
  }

  get(number: number): EntrySource {
    return this.#sources[number]!
  }

  release(number: number): void {
    if (--this.#users[number]! > 0) return
    this.#sources[number] = undefined
    this.#free.push(number)
  }
}
