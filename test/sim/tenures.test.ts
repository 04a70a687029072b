/**
 * No partition of a service without a store ever has two owners, whatever processes, clocks, messages and the membership do.
 *
 * Mutations caught: see the mutants of rules T1 to T6 in mutant-list.ts.
 */
import { expect, test } from 'vitest'
import { seedsToRun } from '../effort.ts'
import { runTenuresScenario } from './tenures-scenario.ts'

test('at most one owner acts at any time', async () => {
  let [acts, handedOver] = [0, 0]
  const seeds = seedsToRun(6, 300)
  for (const seed of seeds) {
    const result = await runTenuresScenario(seed)
    acts += result.acts
    handedOver += result.handedOver
  }
  expect(acts / seeds.length, 'the owners did something').toBeGreaterThan(500)
  expect(handedOver / seeds.length, 'states were handed over').toBeGreaterThan(1)
}, 900_000)
