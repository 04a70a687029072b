/**
 * Tracks each segment's size, and how much of it the data still points to.
 *
 * The table is written in the same batches as the pointers, so its counts are exact even after a crash.
 *
 * Pure.
 */
import { ITEM_HEADER_BYTES } from '../../log/item-block.ts'
import type { DatabaseChange } from '../base/batches.ts'
import { damaged } from '../base/checksum.ts'
import { decodeNumbers, encodeRecord, segmentKey, segmentOf } from '../base/layout.ts'
import { segmentName } from './segment-store.ts'

export interface SegmentUsage {
  readonly segment: number
  size: number
  /** The total `weightOf` the live values in this segment. */
  live: number
  /** Header bytes that moving the values again would not reclaim. */
  overhead: number
  /** The monotonic time of the last append, or of startup if there has been none. */
  writtenAt: number
}

/** The space that a value needs in a segment. */
export const weightOf = (userKeyLength: number, valueLength: number): number =>
  ITEM_HEADER_BYTES + userKeyLength + valueLength

/** The bytes that collecting a segment would free. */
export const garbageOf = ({ size, live, overhead }: SegmentUsage): number => Math.max(0, size - live - overhead)

export class SegmentTable {
  /** Invariant: the log segments are in ascending order. */
  readonly #usage = new Map<number, SegmentUsage>()
  readonly #changed = new Set<number>()
  /** The deleted segments that `recount` found pointers to. Removing such a pointer is not an error. */
  readonly lost = new Set<number>()

  get all(): Iterable<SegmentUsage> {
    return this.#usage.values()
  }

  get hasChanges(): boolean {
    return this.#changed.size > 0
  }

  get(segment: number): SegmentUsage | undefined {
    return this.#usage.get(segment)
  }

  /**
   * Loads a segment's record from the database.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  restore(now: number, key: Uint8Array, record: Uint8Array): void {
    const segment = segmentOf(key)
    const { size, live, overhead } = decodeNumbers<'size' | 'live' | 'overhead'>(
      key,
      record,
      `the record of ${segmentName(segment)}`
    )
    this.#usage.set(segment, { segment, size, live, overhead, writtenAt: now })
  }

  /** Records that a segment has grown to `size`. The change is persisted after the next `touch`. */
  appended(now: number, segment: number, size: number, overhead = 0): void {
    let usage = this.#usage.get(segment)
    if (usage === undefined) this.#usage.set(segment, (usage = { segment, size, live: 0, overhead: 0, writtenAt: now }))
    usage.size = size
    usage.overhead += overhead
    usage.writtenAt = now
  }

  /** Includes a segment's record in the next batch. */
  touch(segment: number): void {
    this.#changed.add(segment)
  }

  /**
   * Counts a pointer that was added to the data, or removed if `weight` is negative.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  count(segment: number, weight: number): void {
    const usage = this.#usage.get(segment)
    if (usage === undefined && weight < 0 && this.lost.has(segment)) return
    if (usage === undefined || usage.live + weight < 0)
      throw damaged(`the data has more values in ${segmentName(segment)} than the segment table records`)
    usage.live += weight
    this.#changed.add(segment)
  }

  /** Replaces all counts with the weights that the data points to, by segment. */
  recount(weights: ReadonlyMap<number, number>): void {
    for (const segment of weights.keys()) if (!this.#usage.has(segment)) this.lost.add(segment)
    for (const usage of this.#usage.values()) {
      usage.live = weights.get(usage.segment) ?? 0
      this.#changed.add(usage.segment)
    }
  }

  /** The data must no longer point to the segment. */
  remove(segment: number): void {
    this.#usage.delete(segment)
    this.#changed.add(segment)
  }

  takeChanges(): DatabaseChange[] {
    const changes = [...this.#changed].map((segment): DatabaseChange => {
      const [key, usage] = [segmentKey(segment), this.#usage.get(segment)]
      return [
        key,
        usage === undefined ? null : encodeRecord(key, { size: usage.size, live: usage.live, overhead: usage.overhead })
      ]
    })
    this.#changed.clear()
    return changes
  }
}
