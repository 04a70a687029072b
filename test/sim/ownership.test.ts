/**
 * No partition of a service ever has two owners, whatever processes, clocks and the ways to the store do.
 *
 * Mutations caught: see the mutants of `store/service/` in mutant-list.ts.
 */
import { expect, test } from 'vitest'
import { seedsToRun } from '../effort.ts'
import { runOwnershipScenario } from './ownership-scenario.ts'

test('at most one owner acts at any time', async () => {
  let [acts, handedOver] = [0, 0]
  const seeds = seedsToRun(12, 300)
  for (const seed of seeds) {
    const result = await runOwnershipScenario(seed)
    acts += result.acts
    handedOver += result.handedOver
  }
  expect(acts / seeds.length, 'the owners did something').toBeGreaterThan(500)
  expect(handedOver / seeds.length, 'states were handed over').toBeGreaterThan(1)
}, 900_000)
