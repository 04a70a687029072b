/**
 * Segments on a simulated disk that behave like files: large values stay in them, and a crash or a full disk can tear a
 * frame.
 *
 * The bytes of a failed sync stay in the page cache, where the next process reads them. Unless its recovery writes them
 * again, they are evicted as soon as it has finished.
 *
 * Owns: nothing.
 */
import type { Clock, Database } from '../../../../membership/environment/environment.ts'
import type { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { chunkKey } from '../../../../store/server/storage/base/layout.ts'
import { DatabaseSegments } from '../../../../store/server/storage/segments/database-segments.ts'
import {
  appendTo,
  isLogSegment,
  type SegmentAppender
} from '../../../../store/server/storage/segments/segment-store.ts'
import { completeWith } from '../../../../store/server/storage/base/completions.ts'

/** The share of frames that reach the disk in two steps. */
const SPLIT_PROBABILITY = 0.2

/** A write to a log segment, which the database stores under its end offset. */
export interface SegmentWrite {
  readonly segment: number
  readonly end: number
}

export class SimulatedSegments extends DatabaseSegments {
  /** Low, so that the short values of the workloads are on both sides of it. */
  override readonly valueBytesMin = 6
  readonly #database: Database
  readonly #random: SeededRandom
  readonly #onlyCached: Set<SegmentWrite>
  #isRecovering = true

  /** @param onlyCached the writes whose sync has failed. The set outlives the process. */
  constructor(database: Database, clock: Clock, random: SeededRandom, onlyCached: Set<SegmentWrite>) {
    super({ database, clock })
    this.#database = database
    this.#random = random
    this.#onlyCached = onlyCached
  }

  async rewrite(segment: number, offset: number, bytes: Uint8Array): Promise<void> {
    for (const write of this.#onlyCached)
      if (write.segment === segment && write.end > offset && write.end <= offset + bytes.length)
        this.#onlyCached.delete(write)
  }

  override async append(segment: number, size: number): Promise<SegmentAppender> {
    if (this.#isRecovering) await this.#evict()
    const appender = await super.append(segment, size)
    const dirty = new Set<SegmentWrite>()
    const sync = async (work: Promise<void>): Promise<void> => {
      const writes = [...dirty]
      try {
        await work
      } catch (error) {
        for (const write of writes) this.#onlyCached.add(write)
        throw error
      } finally {
        for (const write of writes) dirty.delete(write)
      }
    }
    const write = async (offset: number, bytes: Uint8Array, isSynced: boolean): Promise<void> => {
      if (isLogSegment(segment)) dirty.add({ segment, end: offset + bytes.length })
      const written = appendTo(appender, offset, bytes, isSynced)
      await (isSynced ? sync(written) : written)
    }
    const writeInSteps = async (offset: number, bytes: Uint8Array, isSynced: boolean): Promise<void> => {
      const split = this.#random.chance(SPLIT_PROBABILITY) ? 1 + this.#random.below(bytes.length - 1) : 0
      if (split > 0) await write(offset, bytes.subarray(0, split), isSynced)
      await write(offset + split, bytes.subarray(split), isSynced)
    }
    return {
      ...appender,
      write: (offset, bytes, isSynced, done) => completeWith(writeInSteps(offset, bytes, isSynced), done),
      sync: () => sync(appender.sync())
    }
  }

  async #evict(): Promise<void> {
    for (const { segment, end } of this.#onlyCached) await this.#database.del(chunkKey(segment, end))
    this.#onlyCached.clear()
    this.#isRecovering = false
  }
}
