/** A failing seed can be replayed only if the simulator is deterministic. */
import { expect, test } from 'vitest'
import { seedsToRun } from '../../effort.ts'
import { runStoreScenario } from './scenarios/scenario.ts'

test.each(seedsToRun(1, 10))('seed %d gives the same trace twice, byte for byte', async seed => {
  const [one, two] = [await runStoreScenario(seed, 6000), await runStoreScenario(seed, 6000)]
  expect(two.traceDigest).toBe(one.traceDigest)
})
