/**
 * Reads values and entries from segments, on the event loop while that is fast and otherwise on the thread pool
 * (read-cost.ts).
 *
 * A read has two steps: it gets the pointer from the database, then the value from the segment. The collector may move
 * the value in between, so it waits for the reads in progress before it deletes a segment.
 */
import type { Clock } from '../../../../membership/environment/index.ts'
import { checksumOf, damaged } from '../base/checksum.ts'
import { isPointer, type Pointer, type DataRecord } from '../base/layout.ts'
import { Prefetcher, type StoredSizes } from './prefetcher.ts'
import { FAST_MS, ReadCost, THREADS_MS } from './read-cost.ts'
import { segmentName, type SegmentStore } from '../segments/segment-store.ts'

/** After this long reading on the event loop, the next read uses the thread pool so that other work can run. */
const SLICE_MS = 2
/** Reads of at least this size always use the thread pool. */
const THREAD_BYTES_MIN = 128 * 1024
/** The most thread pool reads that one caller has in flight. */
const PARALLEL_READS_MAX = 8
/** A call with at least this many reads is a bulk read, which may trigger a prefetch. */
const BULK_READS_MIN = 16

/** A read that fills `target` from a segment, and verifies `checksum` if given. */
export interface SegmentRead {
  readonly segment: number
  readonly offset: number
  readonly checksum?: number
  readonly target: Uint8Array
}

export const readOf = (
  { segment, offset, length, checksum }: Pointer,
  target: Uint8Array = Buffer.allocUnsafe(length)
): SegmentRead => ({ segment, offset, checksum, target })

/** A data record with its value. */
export type LoadedValue = DataRecord & { readonly value: Uint8Array }

function verify({ segment, offset, checksum, target }: SegmentRead, count: number): void {
  if (count < target.length) throw damaged(`${segmentName(segment)} is cut off`)
  if (checksum !== undefined && checksumOf(target) !== checksum)
    throw damaged(`the value at offset ${offset} of ${segmentName(segment)} does not match its checksum`)
}

export class SegmentReader {
  readonly #store: SegmentStore
  readonly #clock: Clock
  /** Uses a short stall period: bulk reads saturate the CPU, so a stall is more often preemption than a slow device. */
  readonly #cost = new ReadCost(THREADS_MS)
  readonly #prefetcher: Prefetcher | undefined
  readonly #inProgress = new Set<Promise<unknown>>()

  /** @param sizes without them, nothing is prefetched */
  constructor(store: SegmentStore, clock: Clock, sizes?: StoredSizes) {
    this.#prefetcher = sizes && new Prefetcher(store, sizes)
    this.#store = store
    this.#clock = clock
  }

  /** True if `loadSync` can be used. */
  get readsSynchronously(): boolean {
    return this.#store.readSync !== undefined || this.#store.valueBytesMin === Infinity
  }

  /** Runs `work`, which reads pointers and then follows them. No segment is deleted while it runs. */
  async protect<Result>(work: () => Promise<Result>): Promise<Result> {
    const result = work()
    this.#inProgress.add(result)
    try {
      return await result
    } finally {
      this.#inProgress.delete(result)
    }
  }

  /** Resolves when all currently running `protect` calls have finished. */
  async drain(): Promise<void> {
    await Promise.allSettled([...this.#inProgress])
  }

  /** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
  loadSync(stored: DataRecord): LoadedValue {
    if (!isPointer(stored.value)) return stored as LoadedValue
    const read = readOf(stored.value)
    verify(read, this.#store.readSync!(read.segment, read.offset, read.target))
    return { ...stored, value: read.target }
  }

  /**
   * Replaces pointers with their values.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  async load<Stored extends DataRecord | null>(records: readonly Stored[]): Promise<(Stored & (LoadedValue | null))[]> {
    const reads: SegmentRead[] = []
    const loaded = records.map(stored => {
      if (stored === null || !isPointer(stored.value)) return stored
      reads.push(readOf(stored.value))
      return { ...stored, value: reads.at(-1)!.target }
    })
    if (reads.length > 0) await this.readAll(reads)
    return loaded as (Stored & (LoadedValue | null))[]
  }

  /** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
  async readAll(reads: readonly SegmentRead[]): Promise<void> {
    const store = this.#store
    for (let next = 0; next < reads.length;) {
      const slow: SegmentRead[] = []
      const from = this.#readSlice(reads, next, slow)
      const group = reads.slice(from, from + (from > next ? 1 : PARALLEL_READS_MAX))
      if (from === next) slow.push(...group.filter(({ target }) => target.length < THREAD_BYTES_MIN))
      next = from + group.length
      await Promise.all([
        ...group.map(async read => {
          verify(read, await store.read(read.segment, read.offset, read.target))
        }),
        ...(reads.length < BULK_READS_MIN
          ? []
          : slow.flatMap(({ segment }) => this.#prefetcher?.missed(this.#clock.now(), segment) ?? []))
      ])
    }
  }

  /**
   * Reads on the event loop, starting at index `from`, and adds the reads that waited for the device to `slow`. Returns
   * the index of the next read.
   */
  #readSlice(reads: readonly SegmentRead[], from: number, slow: SegmentRead[]): number {
    const store = this.#store
    if (store.readSync === undefined) return from
    let now = this.#clock.now()
    const endsAt = now + SLICE_MS
    let next = from
    for (; next < reads.length && now < endsAt && this.#cost.isFast(now); next++) {
      const read = reads[next]!
      if (read.target.length >= THREAD_BYTES_MIN) break
      verify(read, store.readSync(read.segment, read.offset, read.target))
      const before = now
      now = this.#clock.now()
      this.#cost.record(now, now - before)
      if (now - before > FAST_MS) slow.push(read)
    }
    return next
  }
}
