/**
 * Runs the store under every fault that the simulator has, with the checks of scenario.ts. The long tests run more
 * seeds, and `npm run soak -- --seeds N` runs any number.
 *
 * `npm run mutants` shows what this test detects: it applies each mutant of test/sim/mutants/ and runs seeds until one
 * fails.
 */
import { describe } from 'vitest'
import { testSeeds } from './scenarios/seeds.ts'

describe('the store keeps its invariants', () => {
  testSeeds(1, 1)
})
