/**
 * A map whose keys are mostly consecutive numbers, and whose items come and go tens of thousands of times per second.
 *
 * `Map` is too slow for that. When its hash table fills up, V8 moves the live entries to a new table, and the old table
 * keeps a pointer to it. Once one table has been promoted to the old generation, all later tables and their items stay
 * reachable until the next full garbage collection. That cost a client a third of its throughput.
 *
 * Pure.
 */

/** Both must be powers of two. */
const SLOTS = Object.freeze({ min: 16, max: 4096 })

const FREE = -1

export class SequenceTable<Item> {
  /** An item is stored at its number modulo the number of slots, or in `#others` if that slot is taken. */
  #items = new Array<Item | undefined>(SLOTS.min).fill(undefined)
  #numbers = new Array<number>(SLOTS.min).fill(FREE)
  readonly #others = new Map<number, Item>()
  #inSlots = 0

  get size(): number {
    return this.#inSlots + this.#others.size
  }

  #slotOf(number: number): number {
    return number & (this.#numbers.length - 1)
  }

  /** Doubles the slots, which causes no collision. */
  #grow(): void {
    const [items, numbers] = [this.#items, this.#numbers]
    this.#items = new Array<Item | undefined>(2 * items.length).fill(undefined)
    this.#numbers = new Array<number>(2 * items.length).fill(FREE)
    numbers.forEach((number, slot) => {
      if (number === FREE) return
      this.#numbers[this.#slotOf(number)] = number
      this.#items[this.#slotOf(number)] = items[slot]
    })
  }

  /** @param number a natural number that is not in the table */
  add(number: number, item: Item): void {
    while (this.#numbers.length < SLOTS.max && this.#numbers[this.#slotOf(number)] !== FREE) this.#grow()
    const slot = this.#slotOf(number)
    if (this.#numbers[slot] === FREE) {
      this.#numbers[slot] = number
      this.#items[slot] = item
      this.#inSlots++
    } else this.#others.set(number, item)
  }

  get(number: number): Item | undefined {
    const slot = this.#slotOf(number)
    if (this.#numbers[slot] === number) return this.#items[slot]
    return this.#others.size === 0 ? undefined : this.#others.get(number)
  }

  /** Returns false if there was no such item. */
  delete(number: number): boolean {
    const slot = this.#slotOf(number)
    if (this.#numbers[slot] !== number || number === FREE) return this.#others.size > 0 && this.#others.delete(number)
    this.#numbers[slot] = FREE
    this.#items[slot] = undefined
    this.#inSlots--
    return true
  }

  /** The items that pass a test, ordered by their numbers. */
  filter(test: (item: Item) => boolean): Item[] {
    const found: (readonly [number, Item])[] = []
    for (let slot = 0, left = this.#inSlots; left > 0; slot++) {
      const number = this.#numbers[slot]!
      if (number === FREE) continue
      left--
      const item = this.#items[slot]!
      if (test(item)) found.push([number, item])
    }
    for (const entry of this.#others) if (test(entry[1])) found.push(entry)
    return found.sort(([a], [b]) => a - b).map(([, item]) => item)
  }

  all(): Item[] {
    return this.filter(() => true)
  }
}
