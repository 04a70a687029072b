/**
 * Runs the store under every fault that the simulator has, with the checks of scenario.ts. The long tests run more
 * seeds, and `npm run soak -- --seeds N` runs any number.
 */
import { describe } from 'vitest'
import { testSeeds } from './scenarios/seeds.ts'

describe('the store keeps its invariants', () => {
  testSeeds(1, 1)
})
