/**
 * A map and a set that nearly always have a few items, which come and go all the time.
 *
 * A `Map` allocates a new hash table after every few deletions, and its old tables keep deleted items alive
 * (sequence-table.ts). These keep their items in a linked list, which they search, and use a `Map` only while they are
 * large. An empty one is a single object, which matters for the state of partitions that are rarely in the CPU's cache.
 * The order is that of insertion, and an iteration skips the items that are deleted meanwhile.
 *
 * Pure.
 */

const SEARCHED_MAX = 8

class Link<Key, Value> {
  readonly key: Key
  value: Value
  next: Link<Key, Value> | undefined

  constructor(key: Key, value: Value) {
    this.key = key
    this.value = value
  }
}

export class ShortMap<Key, Value extends NonNullable<unknown>> {
  #size = 0
  #first: Link<Key, Value> | undefined
  /** Replaces the list from when that is full until it is empty. */
  #map: Map<Key, Value> | undefined

  get size(): number {
    return this.#size
  }

  get(key: Key): Value | undefined {
    for (let link = this.#first; link !== undefined; link = link.next) if (link.key === key) return link.value
    return this.#map?.get(key)
  }

  has(key: Key): boolean {
    return this.get(key) !== undefined
  }

  set(key: Key, value: Value): void {
    if (this.#map === undefined && this.#size === SEARCHED_MAX) {
      this.#map = new Map(this.#entries())
      this.#first = undefined
    }
    if (this.#map !== undefined) {
      this.#size = this.#map.set(key, value).size
      return
    }
    let last: Link<Key, Value> | undefined
    for (let link = this.#first; link !== undefined; link = link.next) {
      if (link.key === key) return void (link.value = value)
      last = link
    }
    this.#size++
    if (last === undefined) this.#first = new Link(key, value)
    else last.next = new Link(key, value)
  }

  /** Returns false if there was no such key. */
  delete(key: Key): boolean {
    if (this.#map !== undefined) {
      if (!this.#map.delete(key)) return false
      if (--this.#size === 0) this.#map = undefined
      return true
    }
    let before: Link<Key, Value> | undefined
    let link = this.#first
    for (; link !== undefined && link.key !== key; link = link.next) before = link
    if (link === undefined) return false
    if (before === undefined) this.#first = link.next
    else before.next = link.next
    // If the link has reached the old generation, it would keep its successors alive until the next full collection.
    link.next = undefined
    this.#size--
    return true
  }

  clear(): void {
    this.#size = 0
    this.#first = this.#map = undefined
  }

  /** True if a value passes a test, which must not change the map. */
  some(test: (value: Value) => boolean): boolean {
    for (let link = this.#first; link !== undefined; link = link.next) if (test(link.value)) return true
    if (this.#map !== undefined) for (const value of this.#map.values()) if (test(value)) return true
    return false
  }

  #entries(): [Key, Value][] {
    if (this.#map !== undefined) return [...this.#map]
    const entries: [Key, Value][] = []
    for (let link = this.#first; link !== undefined; link = link.next) entries.push([link.key, link.value])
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
