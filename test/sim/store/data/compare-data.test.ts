/** The comparison that ends a simulation waits for a leader that is still sweeping, but not for a replica that lags. */
import { expect, test } from 'vitest'
import { StoreCluster } from '../harness/cluster.ts'

/** A cluster in which a key expires every 500 ms for the next 15 s. */
async function expiring(): Promise<StoreCluster> {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 2 })
  await cluster.rest()
  const client = cluster.client()
  const puts = Array.from({ length: 30 }, (_, key) => client.put(`{tag}${key}`, 'x', { ttlMs: 500 * (key + 1) }))
  await cluster.simulation.settle(Promise.all(puts))
  return cluster
}

test('replicas are compared once the last TTL has passed', async () => {
  const cluster = await expiring()
  await expect(cluster.compareData()).resolves.toBeUndefined()
})

test('a replica that stops applying entries fails the comparison after the first wait', async () => {
  const cluster = await expiring()
  const { simulation } = cluster
  const follower = [...cluster.nodes.values()].find(
    ({ replicas }) => ![...replicas.values()].some(({ isLeading }) => isLeading)
  )!
  simulation.host(follower.address).pause()
  const startMs = simulation.nowMs
  await expect(cluster.compareData()).rejects.toThrow(`at ${follower.address}`)
  expect(simulation.nowMs - startMs).toBeCloseTo(12_000)
})
