/**
 * A map and a set that nearly always have a few items, which come and go all the time.
 *
 * A `Map` allocates a new hash table after every few deletions, and its old tables keep deleted items alive
 * (sequence-table.ts). These keep their items in one array, which they search, and use a `Map` only while they are
 * large. The order is that of insertion, and an iteration skips the items that are deleted meanwhile.
 *
 * Pure.
 */

const SEARCHED_MAX = 16

export class ShortMap<Key, Value extends NonNullable<unknown>> {
  #size = 0
  /** Keys and values in turn. Invariant: the slots from `2 * #size` on are undefined. */
  #pairs: (Key | Value | undefined)[] | undefined
  /** Replaces `#pairs` from when that is full until it is empty. */
  #map: Map<Key, Value> | undefined

  get size(): number {
    return this.#size
  }

  /** The offset of a key in `#pairs`, or -1. */
  #find(key: Key): number {
    for (let at = 2 * this.#size - 2; at >= 0; at -= 2) if (this.#pairs![at] === key) return at
    return -1
  }

  get(key: Key): Value | undefined {
    if (this.#map !== undefined) return this.#map.get(key)
    const at = this.#find(key)
    return at < 0 ? undefined : (this.#pairs![at + 1] as Value)
  }

  set(key: Key, value: Value): void {
    if (this.#map === undefined && this.#size === SEARCHED_MAX) {
      this.#map = new Map(this.#entries())
      this.#pairs = undefined
    }
    if (this.#map !== undefined) {
      this.#size = this.#map.set(key, value).size
      return
    }
    let at = this.#find(key)
    if (at < 0) at = 2 * this.#size++
    const pairs = (this.#pairs ??= [])
    pairs[at] = key
    pairs[at + 1] = value
  }

  /** Returns false if there was no such key. */
  delete(key: Key): boolean {
    if (this.#map !== undefined) {
      if (!this.#map.delete(key)) return false
      if (--this.#size === 0) this.#map = undefined
      return true
    }
    let at = this.#find(key)
    if (at < 0) return false
    const pairs = this.#pairs!
    for (const end = 2 * --this.#size; at < end; at++) pairs[at] = pairs[at + 2]
    pairs[at] = pairs[at + 1] = undefined
    return true
  }

  clear(): void {
    this.#size = 0
    this.#pairs = this.#map = undefined
  }

  /** True if a value passes a test, which must not change the map. */
  some(test: (value: Value) => boolean): boolean {
    if (this.#map !== undefined) return this.#map.values().some(value => test(value))
    for (let at = 1; at < 2 * this.#size; at += 2) if (test(this.#pairs![at] as Value)) return true
    return false
  }

  #entries(): [Key, Value][] {
    if (this.#map !== undefined) return [...this.#map]
    const entries: [Key, Value][] = []
    for (let at = 0; at < 2 * this.#size; at += 2)
      entries.push([this.#pairs![at] as Key, this.#pairs![at + 1] as Value])
    return entries
  }

  /** Leaves out the items that are added or replaced during the iteration. */
  *[Symbol.iterator](): Generator<[Key, Value]> {
    for (const entry of this.#entries()) if (this.get(entry[0]) === entry[1]) yield entry
  }

  *values(): Generator<Value> {
    for (const [, value] of this) yield value
  }
}

export class ShortSet<Item extends NonNullable<unknown>> extends ShortMap<Item, Item> {
  add(item: Item): void {
    this.set(item, item)
  }
}
