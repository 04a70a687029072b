/** Indexes under random faults. `npm run soak -- --scenario indexes` runs more seeds. */
import { expect, test } from 'vitest'
import { seedsToRun } from '../../effort.ts'
import { runIndexScenario } from './scenario.ts'

test.each(seedsToRun(4, 8))('seed %i: no query is wrong, and every copy equals its keys at rest', async seed => {
  const { queries, tenantQueries } = await runIndexScenario(seed, 20_000, seed % 3 === 0 ? 'os' : 'sync')
  expect(queries).toBeGreaterThan(20)
  expect(tenantQueries).toBeGreaterThan(10)
})

test('a seed always produces the same trace', async () => {
  const [first, second] = [await runIndexScenario(1, 4000), await runIndexScenario(1, 4000)]
  expect(second.traceDigest).toBe(first.traceDigest)
})
