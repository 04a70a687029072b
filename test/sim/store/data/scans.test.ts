/**
 * Scans in simulated clusters. `PageOracle` checks every page against the committed history, here and in all other
 * simulations. These tests add the cost in messages, unreachable and deposed leaders, and a comparison of whole scans
 * with memory-level while nodes join, crash and leave.
 */
import { MemoryLevel } from 'memory-level'
import { expect, test } from 'vitest'
import type { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import type { Client } from '../../../../store/client/client.ts'
import { HAS_USUAL_SEEDS, seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { addressOf, StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const keyOf = (number: number): string => `key ${String(number).padStart(3, '0')}`
const KEYS = Array.from({ length: 100 }, (_, number) => keyOf(number))

async function filled(options: StoreClusterOptions): Promise<{ cluster: StoreCluster; client: Client }> {
  const cluster = await StoreCluster.formed(options)
  const { simulation } = cluster
  await cluster.rest()
  const client = await cluster.connect(60_000)
  await simulation.settle(client.batch(KEYS.map(key => ({ type: 'put', key, value: 'first' }))))
  return { cluster, client }
}

test.each([750, 0])('a scan of an idle cluster sends no message per partition, with leaseMs %i', async leaseMs => {
  const { cluster, client } = await filled({ seed: 1, size: 3, partitions: 16, replication: { leaseMs } })
  await cluster.simulation.runFor(5000)
  const messages: string[] = []
  cluster.onMessage = (_index, { kind }) => messages.push(kind)
  expect(await cluster.simulation.settle(client.keys({ gte: KEYS[50]!, limit: 10 }).all())).toEqual(KEYS.slice(50, 60))
  expect(cluster.pages.counts.requests).toBe(3)
  expect(messages).toEqual([])
})

test('a scan reaches a leader through a relay, with a few requests', async () => {
  const { cluster, client } = await filled({ seed: 1, size: 3, partitions: 16 })
  const { simulation, pages } = cluster
  simulation.network.faults.setCut(cluster.clientHosts[0]!, addressOf(0), true)
  expect(await simulation.settle(client.keys().all())).toEqual(KEYS)
  const before = pages.counts.requests
  expect(await simulation.settle(client.keys({ reverse: true }).all())).toEqual(KEYS.toReversed())
  expect(pages.counts.requests - before).toBeLessThanOrEqual(5)
})

test.each([3000, 0])('a deposed leader that clients reach serves no old page, with leaseMs %i', async leaseMs => {
  const { cluster, client } = await filled({ seed: 1, size: 3, partitions: 4, replication: { leaseMs } })
  const { simulation } = cluster
  const reader = await cluster.connect(60_000)
  await simulation.settle(reader.keys().all())
  simulation.network.faults.partition([addressOf(0)], [addressOf(1), addressOf(2)])
  await simulation.settle(client.batch(KEYS.map(key => ({ type: 'put', key, value: 'second' }))))
  expect(await simulation.settle(reader.values().all())).toEqual(KEYS.map(() => 'second'))
})

type Level = Pick<Client, 'batch' | 'clear' | 'iterator'>

/** Applies a random write to both databases, then compares a random scan. */
async function step(client: Client, model: Level, random: SeededRandom): Promise<void> {
  const anyKey = (): string => keyOf(random.below(300))
  const range = {
    ...(random.chance(0.5) ? { [random.pick(['gt', 'gte'])]: anyKey() } : {}),
    ...(random.chance(0.5) ? { [random.pick(['lt', 'lte'])]: anyKey() } : {}),
    limit: random.pick([-1, -1, 1, 10, 40])
  }
  const operations = Array.from({ length: 6 }, () =>
    random.chance(0.7)
      ? ({ type: 'put', key: anyKey(), value: String(random.next()).repeat(random.pick([1, 20])) } as const)
      : ({ type: 'del', key: anyKey() } as const)
  )
  const clears = random.chance(0.05) ? { gte: anyKey(), limit: 15 } : undefined
  for (const level of [client, model]) await (clears === undefined ? level.batch(operations) : level.clear(clears))
  const options = { ...range, reverse: random.chance(0.5) }
  const expected = await model.iterator(options).all()
  // One entry at a time starts with small pages, so a scan has several rounds.
  const found: [string, string][] = []
  for await (const entry of client.iterator(options)) found.push(entry)
  expect(found, JSON.stringify(options)).toEqual(expected)
  expect(await client.count(range)).toBe(expected.length)
}

test.each(seedsToRun(ifExtended(3, 1)))(
  'seed %i: scans match memory-level while nodes join, crash, restart and drain',
  async seed => {
    const replication = { rereplicateAfterMs: 60_000, chunkBytes: 256, leaseMs: seed % 3 === 0 ? 0 : 750 }
    const { cluster, client } = await filled({
      seed,
      size: 3,
      partitions: 8,
      segmentFiles: seed % 2 === 1,
      replication
    })
    const { simulation } = cluster
    const { clock } = simulation.client('pauses')
    const model = new MemoryLevel() as unknown as Level
    await model.batch(KEYS.map(key => ({ type: 'put', key, value: 'first' })))
    const random = simulation.random.fork('scans')
    const churn = { isOver: false }
    const scanning = (async () => {
      while (!churn.isOver) {
        await step(client, model, random)
        await new Promise<void>(resolve => clock.setTimer(100, resolve))
      }
    })()
    const changing = async (): Promise<void> => {
      for (const index of [3, 4]) cluster.start(index)
      await simulation.settle(Promise.all(cluster.starts.values()))
      await cluster.rest()
      cluster.crash(1)
      await simulation.runFor(1500)
      cluster.start(1)
      await simulation.settle(cluster.starts.get(1)!)
      await simulation.settle(cluster.nodes.get(2)!.drain())
      churn.isOver = true
      await simulation.settle(scanning)
    }
    await Promise.all([scanning, changing()])
    if (HAS_USUAL_SEEDS) expect(cluster.pages.counts.partial, 'pages that left out a partition').toBeGreaterThan(0)
    await cluster.compareData()
  }
)
