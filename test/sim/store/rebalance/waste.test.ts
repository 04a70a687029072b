/** No full transfer lacks a reason. `npm run soak -- --scenario restarts` runs more seeds. */
import { expect, test } from 'vitest'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { runRestartScenario } from '../scenarios/restart-scenario.ts'
import { WasteOracle } from '../oracles/waste-oracle.ts'

test('random restarts, joins, drains and deaths cause no needless copy', async () => {
  const seeds = seedsToRun(3)
  const seen = new Set<string>()
  for (const seed of seeds) {
    const { copies, faults } = await runRestartScenario(seed, 20_000)
    for (const name of Object.keys({ ...copies, ...faults })) seen.add(name)
  }
  if (seeds.length === 1 || !HAS_USUAL_SEEDS) return
  expect([...seen]).toEqual(
    expect.arrayContaining(['short absence of several nodes', 'death', 'long absence', 'planned change'])
  )
}, 300_000)

// In both, a member has the slot of an owner that is briefly away, so a lost owner's slot needs another substitute.
test.each([
  [7002, 'its drain has ended'],
  [7003, 'an earlier substitute has returned']
])('seed %i: a member may stand in for another owner once %s', async seed => {
  expect((await runRestartScenario(seed, 20_000)).copies).toHaveProperty(['long absence'])
})

test('seed 7042: a store that was admitted in its absence, while two of five were missing, gets a copy', async () => {
  expect((await runRestartScenario(7042, 20_000)).copies).toHaveProperty(['several members absent'])
})

test('seed 910007: a substitute that was relieved in its absence does not stand in for another owner', async () => {
  expect((await runRestartScenario(910007, 20_000)).copies).toHaveProperty(['long absence'])
})

test('seed 920017: a store that returns may stand in for either of two absent owners', async () => {
  expect((await runRestartScenario(920017, 20_000, 'os')).copies).toHaveProperty(['long absence'])
})

test('a store that is set aside is a reason for copies, although it is present', async () => {
  const cluster = new StoreCluster({ seed: 1, size: 4, partitions: 4 })
  const waste = new WasteOracle(cluster)
  await cluster.form()
  await cluster.rest()
  const store = cluster.nodes.get(3)!.storeId
  await cluster.simulation.settle(cluster.nodes.get(0)!.configure({ kind: 'setAside', store }))
  await cluster.rest()
  expect(waste.check()).toEqual({ 'store set aside': 3 })
})
