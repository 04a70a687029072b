/** A node that is paused briefly, as by a garbage collection or a live migration, stays a member. */
import { expect, test } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { StoreCluster } from '../harness/cluster.ts'

const KEYS = Array.from({ length: 32 }, (_, index) => `key ${index}`)

test.each(seedsToRun(2))('a pause of one second causes no view change and fails no write: seed %i', async seed => {
  const cluster = await StoreCluster.formed({ seed, size: 5, partitions: 16 })
  const { simulation } = cluster
  await cluster.rest()
  const client = await cluster.connect()
  const epochs = (): unknown[] => [...cluster.nodes.values()].map(node => node.status().epoch)
  const before = epochs()

  for (const index of cluster.nodes.keys()) {
    await simulation.runFor(simulation.random.below(2000))
    const host = simulation.host(cluster.addressOf(index))
    host.pause()
    const writes = Promise.all(KEYS.map(key => client.put(key, `pause ${index}`)))
    await simulation.runFor(1000)
    host.resume()
    await simulation.settle(writes)
    await simulation.runFor(5000)
    expect(await simulation.settle(client.getMany(KEYS))).toEqual(KEYS.map(() => `pause ${index}`))
  }
  expect(epochs()).toEqual(before)
})
