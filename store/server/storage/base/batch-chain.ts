/**
 * Numbers the batches written to the database, to detect a batch that LevelDB has lost.
 *
 * When LevelDB opens, it replays its logs and silently skips damaged parts, even in the middle. Later batches survive,
 * and their state records may refer to data from the lost batch. Each batch therefore writes its own number as a key,
 * and deletes the numbers of batches that are old enough to be in tables. The numbers found on the next open must be
 * contiguous. The key's value is the oldest number that remains, which reveals the loss of a store's first batches.
 *
 * This detects gaps, but not the loss of the latest batches, which leaves a valid older state.
 *
 * Pure.
 */
import { damaged } from './checksum.ts'

/**
 * LevelDB's `writeBufferSize`: after this many bytes it starts a new log and flushes the old log to a table. Each such
 * table has keys of all partitions and overlaps all others, so fewer, larger tables save compaction work. LevelDB keeps
 * up to twice this amount in memory.
 */
export const LOG_BYTES = 16 * 1024 * 1024
/** Caps the size that a batch counts for, so that a large batch does not evict the numbers of earlier batches. */
const BATCH_BYTES_MAX = 4 * 1024 * 1024
/**
 * How many bytes of recent batches keep their numbers. LevelDB has up to two logs, the current log and the log being
 * flushed, and each may end with an oversized batch. With a smaller window, a batch could be lost after its number was
 * deleted.
 */
const LOGS_BYTES = 2 * (LOG_BYTES + BATCH_BYTES_MAX)

export class BatchChain {
  #last: number
  /** From index `#from` on, the sizes of the batches whose numbers are still on disk, oldest first. */
  #kept: number[] = []
  #from = 0
  /** The sum of the sizes from index `#from` on. */
  #bytes = 0

  /** @param last the number of the previous run's last batch, or 0 */
  constructor(last: number) {
    this.#last = last
    if (last > 0) this.#kept.push(0)
  }

  /** The lowest number that is still on disk after the latest batch. */
  get oldest(): number {
    return this.#last - (this.#kept.length - this.#from) + 1
  }

  /** Adds a batch. Returns its number, and the numbers that can now be deleted. */
  append(bytes: number): { readonly number: number; readonly expired: readonly number[] } {
    const number = ++this.#last
    const counted = Math.min(bytes, BATCH_BYTES_MAX)
    const expired: number[] = []
    while (this.#bytes >= LOGS_BYTES) {
      const oldBytes = this.#kept[this.#from]!
      if (this.#bytes - oldBytes < LOGS_BYTES) break
      this.#bytes -= oldBytes
      expired.push(number - (this.#kept.length - this.#from))
      this.#from++
    }
    // The array is a queue. Compact it when more than half has been consumed.
    if (this.#from > this.#kept.length / 2) {
      this.#kept = this.#kept.slice(this.#from)
      this.#from = 0
    }
    this.#kept.push(counted)
    this.#bytes += counted
    return { number, expired }
  }
}

/**
 * Checks that the sorted batch numbers are contiguous.
 * @param oldest a number that must be among them, if the last batch has recorded it
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED if a number is missing
 */
export function checkBatchNumbers(numbers: readonly number[], oldest = Infinity): void {
  const first = Math.min(numbers[0] ?? 0, oldest)
  numbers.forEach((number, index) => {
    const expected = first + index
    if (number !== expected) throw damaged(`batch ${expected} is missing, but later ones exist`)
  })
}
