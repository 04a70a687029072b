/**
 * Queues, fenced writes and ephemeral keys under random faults (queue-scenario.ts). `npm run soak -- --scenario queues`
 * runs more seeds.
 */
import { expect, test } from 'vitest'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { type QueueScenarioResult, runQueueScenario } from '../scenarios/queue-scenario.ts'

test('every commit keeps the promises, and nothing is left at rest', async () => {
  const results: QueueScenarioResult[] = []
  for (const seed of seedsToRun(5)) results.push(await runQueueScenario(seed, 15_000, seed % 2 === 0 ? 'os' : 'sync'))
  // The faults of other seeds may leave little time for work.
  if (!HAS_USUAL_SEEDS) return
  for (const name of ['completed', 'effects', 'redelivered', 'fencedWrites', 'reaped'] as const)
    expect(Math.max(...results.map(result => result[name])), name).toBeGreaterThan(0)
})
