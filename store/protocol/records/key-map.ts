/**
 * Holds at most one item per key, and finds items by key or by range.
 *
 * Only reads of ranges need the keys in order, so they do the sorting, and a map that is never read by range pays
 * nothing for it.
 *
 * Pure.
 */
import { countBelow } from '../../base/sorted.ts'
import { compareKeys, type KeyRange, keyText, sliceWithin } from './key-range.ts'

/** Inserting into a sorted array moves half of it. Beyond this many insertions, sorting again is cheaper. */
const INSERTIONS_MAX = 256

export class KeyMap<Item extends { readonly key: Uint8Array }> {
  readonly #items = new Map<string, Item>()
  /** The items in key order as of the last read of a range, and those that were set since. */
  #order: { sorted: Item[]; readonly later: Item[] } | undefined

  get size(): number {
    return this.#items.size
  }

  get(key: Uint8Array): Item | undefined {
    return this.#items.get(keyText(key))
  }

  /** Adds an item, which replaces the one with the same key. */
  set(item: Item): void {
    this.#items.set(keyText(item.key), item)
    if (this.#order !== undefined && this.#order.later.push(item) > INSERTIONS_MAX) this.#order = undefined
  }

  deleteWhere(isDeleted: (item: Item) => boolean): void {
    const { size } = this
    for (const [name, item] of this.#items) if (isDeleted(item)) this.#items.delete(name)
    if (this.size < size && this.#order !== undefined)
      this.#order.sorted = this.#sorted().filter(item => !isDeleted(item))
  }

  /** Returns the items in a range, in key order. */
  within(range: KeyRange): Item[] {
    return sliceWithin(this.#sorted(), range)
  }

  #sorted(): Item[] {
    this.#order ??= { sorted: [...this.#items.values()].sort((a, b) => compareKeys(a.key, b.key)), later: [] }
    const { sorted, later } = this.#order
    for (const item of later) {
      const at = countBelow(sorted, ({ key }) => compareKeys(key, item.key) < 0)
      sorted.splice(at, at < sorted.length && compareKeys(sorted[at]!.key, item.key) === 0 ? 1 : 0, item)
    }
    later.length = 0
    return sorted
  }
}
