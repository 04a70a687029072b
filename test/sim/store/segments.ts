/**
 * Segments on a simulated disk that behave like files: large values stay in them, and a crash or a full disk can tear a
 * frame.
 *
 * Owns: nothing.
 */
import type { Clock, Database } from '../../../membership/environment/environment.ts'
import type { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { DatabaseSegments } from '../../../store/storage/segments/database-segments.ts'
import type { SegmentAppender } from '../../../store/storage/segments/segment-store.ts'

/** The share of frames that reach the disk in two steps. */
const SPLIT_PROBABILITY = 0.2

export class SimulatedSegments extends DatabaseSegments {
  /** Low, so that the short values of the workloads are on both sides of it. */
  override readonly valueBytesMin = 6
  readonly #random: SeededRandom

  constructor(database: Database, clock: Clock, random: SeededRandom) {
    super({ database, clock })
    this.#random = random
  }

  override async append(segment: number, size: number): Promise<SegmentAppender> {
    const appender = await super.append(segment, size)
    return {
      ...appender,
      write: async (offset, bytes, sync) => {
        const split = this.#random.chance(SPLIT_PROBABILITY) ? 1 + this.#random.below(bytes.length - 1) : 0
        if (split > 0) await appender.write(offset, bytes.subarray(0, split), sync)
        await appender.write(offset + split, bytes.subarray(split), sync)
      }
    }
  }
}
