/**
 * A service with the option `data` under random faults (scenario.ts). `npm run soak -- --scenario homes` runs more
 * seeds.
 */
import { expect, test } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { runHomesScenario } from './scenario.ts'

const DURATION_MS = 20_000

test.each(seedsToRun(6))('no row is lost, no partition has two homes, and no move repeats: seed %i', async seed => {
  const { operations, homesMoved } = await runHomesScenario(seed, DURATION_MS)
  expect(operations).toBeGreaterThan(0)
  expect(homesMoved).toBeGreaterThan(0)
})
