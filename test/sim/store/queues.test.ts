/**
 * Queues, fenced writes and ephemeral keys under random faults (queue-scenario.ts). `npm run soak -- --scenario queues`
 * runs more seeds.
 */
import { expect, test } from 'vitest'
import { seedsToRun } from '../../effort.ts'
import { runQueueScenario } from './queue-scenario.ts'

test.each(seedsToRun(5))('every commit keeps the promises, and nothing is left at rest: seed %i', async seed => {
  const result = await runQueueScenario(seed, 15_000, seed % 2 === 0 ? 'os' : 'sync')
  for (const name of ['completed', 'effects', 'fencedWrites', 'reaped'] as const)
    expect(result[name], name).toBeGreaterThan(0)
})
