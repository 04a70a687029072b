/** More seeds of the scenario that store.test.ts runs. */
import { expect, test } from 'vitest'
import { extendedDescribe } from '../../extended.ts'
import { levelPlanOf } from './scenarios/level-plan.ts'
import { clusterOptionsOf, SIZE_LARGE } from './scenarios/scenario-options.ts'
import { runStoreScenario } from './scenarios/scenario.ts'
import { testSeeds } from './scenarios/seeds.ts'

const COUNT = 15
const FIRST = 2

extendedDescribe('the store keeps its invariants', () => {
  testSeeds(COUNT, FIRST)
})

test('the store keeps its invariants while nodes join and leave during rebalances', async () => {
  const { faults } = await runStoreScenario(66, 12_000)
  expect(faults['join during a rebalance']).toBeGreaterThan(1)
  expect(faults['leave during a rebalance']).toBeGreaterThan(1)
}, 300_000)

test('these seeds give each option every value that any seed gives it', () => {
  const choicesOf = (count: number): Set<string> =>
    new Set(
      Array.from({ length: count }, (_, index) => clusterOptionsOf(FIRST + index, 'sync')).flatMap(
        ({ seed, size, disk, replication: { patienceMs, leaseMs, ...limits } = {}, ...others }) =>
          Object.entries({
            size: Math.min(size, SIZE_LARGE),
            levels: levelPlanOf(seed),
            patienceMs,
            leaseMs,
            ...disk,
            ...limits,
            ...others
          }).map(([name, value]) => `${name}: ${String(value)}`)
      )
    )
  expect(choicesOf(COUNT)).toEqual(choicesOf(1000))
})
