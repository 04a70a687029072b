/**
 * Defines the tests that run seeds of the store's scenario. The short run has one seed, and the long run has more.
 *
 * `TEST_SEED=n` runs a single seed. `npm run soak` runs more and longer seeds.
 */
import { expect, test } from 'vitest'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { runStoreScenario } from './scenario.ts'

const SEEDS_PER_TEST = 5
/** Catches hangs. It is several times what five runs take on a heavily loaded machine. */
const TIMEOUT_MS = 1_500_000
/** The virtual time that each seed spends under faults. */
const DURATION_MS = 12_000

export function testSeeds(count: number, from: number): void {
  const seeds = seedsToRun(count, from)
  for (let first = 0; first < seeds.length; first += SEEDS_PER_TEST) {
    const some = seeds.slice(first, first + SEEDS_PER_TEST)
    test(
      `seeds ${some[0]} to ${some.at(-1)}`,
      async () => {
        let [operations, watched, longMessages] = [0, 0, 0]
        for (const seed of some) {
          const result = await runStoreScenario(seed, DURATION_MS)
          // With one partition, faults may disable its group for most of a run, and then only this many operations
          // succeed.
          expect(result.operations, `seed ${seed} did some work`).toBeGreaterThan(0)
          expect(result.runs, `seed ${seed} used blocks`).toBeGreaterThan(0)
          operations += result.operations
          watched += result.watched
          longMessages += result.longMessages
        }
        // The faults of a single seed, or of other seeds, may leave little time for work.
        if (seeds.length === 1 || !HAS_USUAL_SEEDS) return
        expect(operations, 'the seeds did work worth checking').toBeGreaterThan(150 * some.length)
        expect(watched, 'the watches saw some of it').toBeGreaterThan(50 * some.length)
        expect(longMessages, 'some of it went in pieces').toBeGreaterThan(10 * some.length)
      },
      TIMEOUT_MS
    )
  }
}
