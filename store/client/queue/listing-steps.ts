/**
 * Chooses how many jobs a listing reads at once, without knowing their sizes. It estimates them from the previous step.
 * A node refuses a step whose jobs are larger than its limit, and the listing then tries fewer. Steps at most double, so
 * refusals waste only a constant share of the work, however uneven the sizes are.
 *
 * Pure, given the reads.
 */
import { StoreError } from '../../base/errors.ts'
import type { RequestWindow } from '../base/pace.ts'

export const LISTED_JOBS_MAX = 256
const FIRST_JOBS = 32
/** Bounds the values in memory, and is small enough for one response, so that each value matches its record. */
const STEP_BYTES_MAX = 4 * 1024 * 1024

export type Found = (Buffer | undefined)[]

export const bytesOf = (found: Readonly<Found>): number => found.reduce((sum, bytes) => sum + (bytes?.length ?? 0), 0)

/** One instance serves all shards of a listing. */
export class ListingSteps {
  #count = FIRST_JOBS

  /** @param read fails with STORE_INVALID_VALUE if the jobs are larger than `bytesMax` */
  async *read(
    ids: readonly string[],
    window: RequestWindow,
    read: (ids: readonly string[], bytesMax: number | undefined) => Promise<Found>
  ): AsyncGenerator<[ids: readonly string[], found: Found], void> {
    for (let from = 0; from < ids.length;) {
      const step = ids.slice(from, from + this.#count)
      const bytesMax = Math.min(STEP_BYTES_MAX, window.shareBytes)
      let found: Found
      try {
        found = await window.send(0, () => read(step, step.length > 1 ? bytesMax : undefined), bytesOf)
      } catch (error) {
        if (step.length === 1 || !(error instanceof StoreError && error.code === 'STORE_INVALID_VALUE')) throw error
        this.#count = Math.ceil(step.length / 4)
        continue
      }
      // Half of the limit stays free for jobs that are larger than these.
      const fitting = Math.ceil((step.length * bytesMax) / 2 / bytesOf(found))
      this.#count = Math.min(fitting, this.#count + step.length, LISTED_JOBS_MAX)
      from += step.length
      yield [step, found]
    }
  }
}
