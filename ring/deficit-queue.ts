/**
 * A priority queue of numbered items, ordered by how much each still needs. Picking and decrementing take constant
 * time.
 *
 * The items are kept in one array, sorted by need. A decrement swaps the item with the last item of equal need and
 * moves the boundary of that group.
 *
 * Pure.
 */
import { RingError } from './errors.ts'

export class DeficitQueue {
  /** Invariant: needs[order[i]] >= needs[order[i + 1]], and order[positions.get(item)] = item. */
  readonly #order: Int32Array
  readonly #positions = new Map<number, number>()
  readonly #needs = new Map<number, number>()
  /** `#above[n]` is the number of items that need more than n. */
  readonly #above: Int32Array

  constructor(needs: ReadonlyMap<number, number>) {
    const items = [...needs].sort((a, b) => b[1] - a[1] || a[0] - b[0])
    this.#order = Int32Array.from(items, ([item]) => item)
    const most = items[0]?.[1] ?? 0
    this.#above = new Int32Array(most + 1)
    for (const [position, [item, need]] of items.entries()) {
      this.#positions.set(item, position)
      this.#needs.set(item, need)
      if (need > 0) this.#above[need - 1] = position + 1
    }
    for (let need = most - 1; need >= 0; need--)
      this.#above[need] = Math.max(this.#above[need]!, this.#above[need + 1]!)
  }

  need(item: number): number {
    return this.#needs.get(item) ?? 0
  }

  /** Lowers the need of an item by one. */
  decrement(item: number): void {
    const need = this.need(item)
    if (need <= 0) throw new RingError('RING_INVARIANT', `item ${item} needs nothing`)
    const position = this.#positions.get(item)!
    const last = --this.#above[need - 1]!
    const other = this.#order[last]!
    this.#order[last] = item
    this.#order[position] = other
    this.#positions.set(item, last)
    this.#positions.set(other, position)
    this.#needs.set(item, need - 1)
  }

  /**
   * Offers items to `accept`, greatest need first, and returns its first result that is not undefined. Items that need
   * nothing are skipped.
   * @param hash chooses the starting point among items of equal need
   */
  pick<Result>(hash: number, accept: (item: number) => Result | undefined): Result | undefined {
    for (let start = 0; start < this.#order.length;) {
      const need = this.#needs.get(this.#order[start]!)!
      if (need === 0) return undefined
      const size = this.#above[need - 1]! - start
      for (let step = 0; step < size; step++) {
        const result = accept(this.#order[start + ((hash + step) % size)]!)
        if (result !== undefined) return result
      }
      start += size
    }
    return undefined
  }
}
