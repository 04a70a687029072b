/** Nodes that join at random times during a rebalance copy hardly more than if they had joined together (rule S18). */
import { expect, test } from 'vitest'
import { foldPlacement, plan } from '../../../../ring/index.ts'
import { keepOrder } from '../../../../ring/keep-order.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedTest } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 128
const VALUE = 'x'.repeat(1000)
/** What the founders may send per second, together: about six replicas. */
const BYTES_PER_SECOND = 24_000
const SHAPES = [
  { size: 3, joiners: 6 },
  { size: 4, joiners: 4 },
  { size: 6, joiners: 6 }
]

/** Returns the number of copies, relative to a join of the same nodes in one view change. */
async function joinOneByOne(seed: number): Promise<number> {
  const { size, joiners } = SHAPES[seed % SHAPES.length]!
  const replication = { transferBytesPerSecondMax: BYTES_PER_SECOND / size, chunkBytes: 4096 }
  const zones = seed % 2 === 0 ? 3 : 1000
  const cluster = await StoreCluster.formed({ seed, size, zones, partitions: PARTITIONS, replication })
  const { simulation, nodes } = cluster
  const client = await cluster.connect()
  await simulation.settle(Promise.all(Array.from({ length: 4 * PARTITIONS }, (_, key) => client.put(`${key}`, VALUE))))
  await cluster.rest()
  const { membership } = nodes.get(0)!
  const before = membership.state.placement!
  for (let index = size; index < size + joiners; index++) {
    // The joiners have no limit, so they send whatever a receiver lets them.
    cluster.start(index, { replication: { chunkBytes: 4096 } })
    await simulation.settle(cluster.starts.get(index)!)
    await simulation.runFor(simulation.random.between(500, 4000))
    for (const node of nodes.values()) expect(node.status().transfers.standsStill, `seed ${seed}`).toBeUndefined()
  }
  const { configuration } = membership
  expect(configuration.epoch, `seed ${seed}`).toBe(before.epoch + joiners)
  await cluster.rest(600_000)
  await cluster.compareData()
  const together = foldPlacement.next(before, { ...configuration, epoch: before.epoch + 1 })
  const copies = [...nodes.values()].reduce((sum, node) => sum + node.status().rebalanceTotals.snapshots, 0)
  return copies / plan(before, together).moves.length
}

test('a fast sender waits with the replicas that the joiner is least likely to keep', async () => {
  const size = 6
  const replication = { transferBytesPerSecondMax: 2000, chunkBytes: 4096 }
  const cluster = new StoreCluster({ seed: 1, size, partitions: PARTITIONS, replication })
  const { simulation } = cluster
  const unlimited = { replication: { chunkBytes: 4096 } }
  cluster.start(0, { found: true, expect: size, partitions: PARTITIONS, ...unlimited })
  for (let index = 1; index < size; index++) cluster.start(index)
  await simulation.settle(Promise.all(cluster.starts.values()))
  await cluster.fill(await cluster.connect(), 4 * PARTITIONS, VALUE.repeat(4))
  await cluster.rest()
  const joiner = cluster.start(size, unlimited)
  await simulation.settle(cluster.starts.get(size)!)
  await simulation.runFor(1500)
  const order = keepOrder(joiner.membership.state.placement!, joiner.storeId)
  const lastReceived = order.findLastIndex(partition => joiner.replicas.get(partition)?.data !== undefined)
  expect(lastReceived).toBeGreaterThanOrEqual(0)
  expect(lastReceived).toBeLessThan(order.length / 2)
})

extendedTest('staggered joins copy at most a tenth more, and 4 % more on average', { timeout: 2_400_000 }, async () => {
  const seeds = seedsToRun(6)
  let sum = 0
  for (const seed of seeds) {
    const ratio = await joinOneByOne(seed)
    expect(ratio, `seed ${seed}`).toBeLessThanOrEqual(1.1)
    sum += ratio
  }
  if (seeds.length > 1) expect(sum / seeds.length).toBeLessThanOrEqual(1.04)
})
