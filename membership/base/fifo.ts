/**
 * A first-in, first-out queue. Removing an item advances an index, and the array is compacted occasionally.
 *
 * A removed item is unreferenced at once. Otherwise a queue that never quite empties would retain up to 1,024 frames,
 * and every garbage collection would have to copy them.
 */

/** The array keeps up to this many free places. Shortening it would make the next `push` allocate a new one. */
const SPARE_MAX = 1024

export class Fifo<T> {
  #items: (T | undefined)[] = []
  #head = 0
  #tail = 0

  get size(): number {
    return this.#tail - this.#head
  }

  peek(): T | undefined {
    return this.#head === this.#tail ? undefined : this.#items[this.#head]
  }

  push(item: T): void {
    this.#items[this.#tail++] = item
  }

  shift(): T | undefined {
    if (this.#head === this.#tail) return undefined
    const item = this.#items[this.#head]
    this.#items[this.#head++] = undefined
    if (this.#head >= SPARE_MAX && this.#head * 2 >= this.#tail) {
      this.#items = this.#items.slice(this.#head, this.#tail)
      this.#tail -= this.#head
      this.#head = 0
    } else if (this.#head === this.#tail) this.#head = this.#tail = 0
    return item
  }
}
