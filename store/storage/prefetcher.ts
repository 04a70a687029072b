/**
 * Reads a whole segment into the operating system's cache once bulk reads have missed that cache often enough.
 *
 * The values of a partition are scattered over all segments, so a snapshot or a scan reads them one by one. From a device, one such read costs
 * about as much as 32 KiB read sequentially, and a rebalance goes on to read much of every segment. So when the slow reads of a segment have cost
 * half as much as reading all of it would, it is read whole. Where the data does not fit into memory, that at most triples the cost.
 *
 * Owns the reads in progress.
 */
import type { SegmentStore } from './segment-store.ts'

/** A segment is prefetched after one slow read per this many of its bytes. */
const BYTES_PER_SLOW_READ = 64 * 1024
const BUFFER_BYTES = 1024 * 1024
/** The counts start again beyond this many segments. */
const SEGMENTS_MAX = 4096

export class Prefetcher {
  readonly #store: SegmentStore
  readonly #sizeOf: (segment: number) => number | undefined
  readonly #slowReads = new Map<number, number>()
  /** The last prefetch. They run one at a time. */
  #last: Promise<void> | undefined

  constructor (store: SegmentStore, sizeOf: (segment: number) => number | undefined) {
    this.#store = store
    this.#sizeOf = sizeOf
  }

  /** Counts a slow read, and prefetches its segment if that is due. Returns a promise if a prefetch is in progress, which is worth waiting for. */
  missed (segment: number): Promise<void> | undefined {
    if (this.#slowReads.size >= SEGMENTS_MAX) this.#slowReads.clear()
    const count = 1 + (this.#slowReads.get(segment) ?? 0)
    const isDue = count * BYTES_PER_SLOW_READ >= Math.max(BUFFER_BYTES, this.#sizeOf(segment) ?? Infinity)
    this.#slowReads.set(segment, isDue ? 0 : count)
    if (isDue) {
      const read = (this.#last ?? Promise.resolve()).then(() => this.#read(segment)).finally(() => { if (this.#last === read) this.#last = undefined })
      this.#last = read
    }
    return this.#last
  }

  async #read (segment: number): Promise<void> {
    const buffer = Buffer.allocUnsafeSlow(BUFFER_BYTES)
    for (let offset = 0; offset < (this.#sizeOf(segment) ?? 0); offset += BUFFER_BYTES) await this.#store.read(segment, offset, buffer)
  }
}
