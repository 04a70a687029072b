/** More seeds of the scenario that store.test.ts runs. */
import { describe } from 'vitest'
import { testSeeds } from './seeds.ts'

describe('the store keeps its invariants', () => {
  testSeeds(15, 2)
})
