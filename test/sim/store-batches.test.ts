/**
 * Batches that span many partitions of each node, and so travel as bundles, while nodes crash, join and leave and messages are lost, duplicated and
 * reordered. The oracle checks that no write is applied twice, and the history must be linearizable.
 */
import { expect, test } from 'vitest'
import { checkHistory } from '../../store/verify/checker.ts'
import { runWorkload } from '../../store/verify/workload.ts'
import { seedsToRun } from '../effort.ts'
import { StoreCluster } from './store-cluster.ts'
import { StoreFaults } from './store-faults.ts'

test.each(seedsToRun(1, 20, 1))('seed %i', async seed => {
  const cluster = new StoreCluster({ seed, size: 3, partitions: 16, replication: { rereplicateAfterMs: 0 } })
  const { simulation } = cluster
  const faults = new StoreFaults(cluster)
  await cluster.form()
  const clients = [cluster.client(), cluster.client(3000)]
  await simulation.settle(Promise.all(clients.map(client => client.open())))
  simulation.network.faults.setEverywhere({ lossProbability: 0.02, duplicateProbability: 0.05, reorderProbability: 0.05 })
  let stopped = false
  const work = runWorkload({ clock: simulation.clock, random: simulation.random.fork('workload') }, {
    clients, workers: 6, keys: 24, operationsPerWorker: 100_000, thinkMs: 60, weights: { put: 0, del: 0, get: 2, getMany: 2, batch: 6 },
    stopped: () => stopped
  })
  for (let round = 0; round < 5; round++) {
    await simulation.runFor(simulation.random.between(200, 1500))
    faults.disturb()
  }
  faults.heal()
  await simulation.runFor(2000)
  stopped = true
  const { history, succeeded } = await simulation.settle(work)
  await simulation.run({ untilMs: simulation.nowMs + 120_000, until: () => faults.victims.busy.size === 0, everyMs: 100 })
  await cluster.rest()
  expect(faults.victims.unexpected).toBeUndefined()
  expect(succeeded).toBeGreaterThan(30)
  expect(checkHistory(history)).toMatchObject({ ok: true })
  await cluster.compareData()
})
