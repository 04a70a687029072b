/** Declared indexes under random faults. `npm run soak -- --scenario declared` runs more seeds. */
import { expect, test } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { runDeclaredScenario } from './scenario.ts'

test.each(seedsToRun(ifExtended(2, 1)))(
  'seed %i: every result agrees with the model, through faults and a restore',
  async seed => {
    const { counts } = await runDeclaredScenario(seed, 8000)
    expect(counts.pages).toBeGreaterThan(10)
  }
)

test('a seed always produces the same trace', async () => {
  const [first, second] = [await runDeclaredScenario(3, 1), await runDeclaredScenario(3, 1)]
  expect(second.traceDigest).toBe(first.traceDigest)
})
