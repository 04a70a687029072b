/** What a client sees of TTLs as time passes. */
import { expect, test } from 'vitest'
import { StoreCluster } from '../harness/cluster.ts'

const TTL_MS = 3000

test('a key lives for its TTL, unless a later write removes the TTL', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 4 })
  const { simulation } = cluster
  await cluster.rest()
  const client = cluster.client()
  const read = (): Promise<unknown> => simulation.settle(client.getMany(['expiring', 'rewritten']))

  await simulation.settle(client.put('expiring', '1', { ttlMs: TTL_MS }))
  const version = await simulation.settle(client.putEntry('rewritten', '1', { ttlMs: TTL_MS }))
  await simulation.runFor(TTL_MS - 500)
  await simulation.settle(client.put('rewritten', '2', { ifVersion: version }))
  expect(await read()).toEqual(['1', '2'])
  await simulation.runFor(2 * TTL_MS)
  expect(await read()).toEqual([undefined, '2'])
})
