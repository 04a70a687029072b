/**
 * A store with a slow disk: its groups continue without it, and its write backlog stays within its limit. A store whose
 * disk hangs does not delay transfers to other stores.
 *
 * Mutation caught: a slow disk applies no backpressure.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 16
const VALUE = 'x'.repeat(1000)
const LIMIT = 20_000
/** One turn may exceed the limit by as many writes as are in flight. */
const WRITERS = 10

test("a slow disk's backlog stays within the node's limit, and the node eventually catches up", async () => {
  const cluster = new StoreCluster({ seed: 3, size: 3, partitions: PARTITIONS })
  const { simulation } = cluster
  cluster.start(0, { found: true, expect: 3, partitions: PARTITIONS, replicas: 3, seeds: [] })
  cluster.start(1, { seeds: [cluster.addressOf(0)] })
  const slow = cluster.start(2, { seeds: [cluster.addressOf(0)], bytesInFlightMax: LIMIT })
  await simulation.settle(Promise.all(cluster.starts.values()))
  await cluster.rest()
  const client = await cluster.connect()
  // In partitions that the slow node leads, it would reject writes, and clients would wait.
  const keys = Array.from({ length: 1000 }, (_, index) => `key ${index}`)
    .filter(key => slow.replicas.get(partitionOf(Buffer.from(key), PARTITIONS))?.leader === undefined)
    .slice(0, 200)
  const disk = simulation.host(slow.address).disk('data')
  disk.slowness = 20_000
  let most = 0
  let next = 0
  const write = async (): Promise<void> => {
    while (next < keys.length) await client.put(keys[next++]!, VALUE)
  }
  const work = Promise.all(Array.from({ length: WRITERS }, write)).then(() => {
    next = Infinity
  })
  while (next !== Infinity) {
    await simulation.runFor(10)
    most = Math.max(most, slow.status().memory.unwrittenBytes)
  }
  await simulation.settle(work)
  expect(most).toBeGreaterThan(LIMIT)
  expect(most).toBeLessThan(LIMIT + 2 * WRITERS * 2 * VALUE.length)
  disk.slowness = 1
  // The log or checkpoint write in flight keeps its original duration.
  await simulation.settle(disk.idle())
  await simulation.run({
    untilMs: simulation.nowMs + 600_000,
    until: () => slow.status().memory.unwrittenBytes === 0,
    everyMs: 100
  })
  // The leaders resend to all partitions at once, and the limit lets only a few of these messages through in each
  // round.
  const isCaughtUp = (): boolean =>
    [...slow.replicas].every(
      ([partition, { data: copy }]) => copy!.log.last === cluster.nodes.get(0)!.replicas.get(partition)!.data!.log.last
    )
  await simulation.run({ untilMs: simulation.nowMs + 60_000, until: isCaughtUp, everyMs: 100 })
  await cluster.rest()
  await cluster.compareData()
  expect(slow.status().memory.unwrittenBytes).toBe(0)
})

test.each([
  ['at once', 0],
  ['after its first transfer', 1]
])('a new store whose disk hangs %s delays no other store, and gets its replicas later', async (_, transfers) => {
  const cluster = await StoreCluster.formed({
    seed: 5,
    size: 4,
    partitions: PARTITIONS,
    // With this grace period, the store is not set aside.
    replication: { transfersMax: 1, rereplicateAfterMs: 3_600_000 }
  })
  const { simulation } = cluster
  const client = await cluster.connect()
  await cluster.fill(client, 100, VALUE)
  await cluster.rest()
  const [hung, sound] = [cluster.start(4), cluster.start(5)]
  await simulation.settle(Promise.all(cluster.starts.values()))
  const hasBegun = (): boolean => (hung.status().rebalances[0]?.done ?? 0) >= transfers
  if (!hasBegun()) await simulation.run({ untilMs: simulation.nowMs + 60_000, until: hasBegun })
  const disk = simulation.host(hung.address).disk('data')
  // A write takes minutes.
  disk.slowness = 200_000
  const isDone = (): boolean => sound.status().rebalances.every(({ planned, done }) => planned > 0 && done === planned)
  expect(isDone()).toBe(false)
  await simulation.run({ untilMs: simulation.nowMs + 60_000, until: isDone, everyMs: 100 })
  expect(sound.status().rebalances).toMatchObject([{ duplicates: 0, restarted: 0 }])
  expect(isDone()).toBe(true)
  disk.slowness = 1
  await cluster.rest(3_600_000)
  await cluster.compareData()
  expect(hung.status().rebalances).toMatchObject([{ duplicates: 0, restarted: 0 }])
})
