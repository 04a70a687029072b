/**
 * A hash table from keys to the latest item of each key. Every write adds and removes a key, which is too often for a
 * `Map` (../../base/sequence-table.ts) and for turning keys into strings.
 *
 * Pure.
 */
import { compareKeys } from '../../protocol/records/key-range.ts'

/** The initial number of buckets. It must be a power of two. */
const BUCKETS_MIN = 1024

export interface KeySlot<Item> {
  key: Uint8Array
  readonly hash: number
  item: Item
  next: KeySlot<Item> | undefined
}

/** FNV-1a, cut to the 30 bits that V8 stores without allocating. */
function hashOf(key: Uint8Array): number {
  let hash = 0x811c9dc5
  for (let index = 0; index < key.length; index++) hash = Math.imul(hash ^ key[index]!, 0x01000193)
  return (hash ^ (hash >>> 15)) & 0x3fffffff
}

const createBuckets = <Item>(length: number): (KeySlot<Item> | undefined)[] =>
  new Array<KeySlot<Item> | undefined>(length).fill(undefined)

export class KeyTable<Item> {
  #buckets = createBuckets<Item>(BUCKETS_MIN)
  #size = 0

  get size(): number {
    return this.#size
  }

  /** Returns the slot of a key. If there is none, it adds one with `item`. */
  ensure(key: Uint8Array, item: Item): KeySlot<Item> {
    const hash = hashOf(key)
    const index = hash & (this.#buckets.length - 1)
    const next = this.#buckets[index]
    for (let slot = next; slot !== undefined; slot = slot.next)
      if (slot.hash === hash && compareKeys(slot.key, key) === 0) return slot
    const slot = (this.#buckets[index] = { key, hash, item, next })
    if (++this.#size > this.#buckets.length) this.#resize(4 * this.#buckets.length)
    return slot
  }

  /** Removes a slot, if it is in the table. */
  delete(slot: KeySlot<Item>): void {
    const index = slot.hash & (this.#buckets.length - 1)
    let before = this.#buckets[index]
    if (before === slot) this.#buckets[index] = slot.next
    else {
      while (before !== undefined && before.next !== slot) before = before.next
      if (before === undefined) return
      before.next = slot.next
    }
    if (--this.#size === 0 && this.#buckets.length > BUCKETS_MIN) this.#buckets = createBuckets(BUCKETS_MIN)
  }

  slots(): KeySlot<Item>[] {
    const slots: KeySlot<Item>[] = []
    for (let slot of this.#buckets) for (; slot !== undefined; slot = slot.next) slots.push(slot)
    return slots
  }

  #resize(length: number): void {
    const slots = this.slots()
    this.#buckets = createBuckets(length)
    for (const slot of slots) {
      const index = slot.hash & (length - 1)
      slot.next = this.#buckets[index]
      this.#buckets[index] = slot
    }
  }
}
