/** Rule S34: nodes that return within the grace period cost no full copy, and a dead node is still repaired. */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { foldPlacement, plan } from '../../../../ring/index.ts'
import { previewChange } from '../../../../store/health/preview.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const GRACE_MS = 60_000
const range = (count: number): number[] => [...Array(count).keys()]

async function formed(options: Omit<StoreClusterOptions, 'partitions'>) {
  const cluster = await StoreCluster.filled({ partitions: 16, ...options }, 100, 'v')
  const copies = new Set<string>()
  cluster.onSent = (to, partition, message) => {
    if (message.kind === 'chunk' && message.after === null) copies.add(`${partition} to ${to}`)
  }
  const restart = async (indexes: readonly number[]): Promise<void> => {
    for (const index of indexes) cluster.start(index)
    await cluster.simulation.settle(Promise.all(indexes.map(index => cluster.starts.get(index)!)))
  }
  const state = () => [...cluster.nodes.values()][0]!.membership.state
  return { cluster, simulation: cluster.simulation, copies, restart, state }
}

const LAYOUTS = [
  { size: 4 },
  { size: 5, zones: 3 },
  { size: 6, zones: 3 },
  { size: 9, zones: 3 },
  { size: 8, zones: 4 },
  { size: 9 }
]

test.each(seedsToRun(ifExtended(12, 2)))(
  'any nodes that return in time, in any order, cost no copy, seed %i',
  async seed => {
    const random = new SeededRandom(seed).fork('restarts')
    const layout = LAYOUTS[seed % LAYOUTS.length]!
    const { cluster, simulation, copies } = await formed({ seed, ...layout })
    const client = await cluster.connect()
    if (seed % 4 === 0 && layout.size > 5) {
      cluster.crash(layout.size - 1)
      await simulation.runFor(GRACE_MS)
      await cluster.rest()
      copies.clear()
    }
    for (let wave = 0; wave < 2; wave++) {
      const running = [...cluster.nodes.keys()]
      const zone = running.filter(index => index % (layout.zones ?? 3) === (seed + wave) % 3)
      const away = wave === 0 ? zone : running.filter(() => random.chance(0.5))
      for (const index of away) {
        cluster.crash(index, random.chance(0.3))
        await simulation.runFor(random.pick([0, 0, 2500]))
      }
      // Without a majority, some of these writes fail.
      const writes = Promise.allSettled(range(16).map(key => client.put(`key ${key}`, `wave ${wave}`)))
      await simulation.runFor(random.between(1000, 9000))
      for (const index of away.toSorted((a, b) => ((a * 7 + seed) % 5) - ((b * 7 + seed) % 5))) {
        cluster.start(index)
        await simulation.runFor(random.pick([0, 2500]))
      }
      await simulation.settle(writes)
      await cluster.rest()
    }
    expect([...copies]).toEqual([])
    await cluster.compareData()
  }
)

test('a substitute waits although the group has lost its majority', async () => {
  const { cluster, simulation, copies, restart } = await formed({ seed: 1, size: 9 })
  for (const index of range(4)) cluster.crash(index)
  await simulation.runFor(40_000)
  await restart(range(4))
  await cluster.rest()
  expect([...copies]).toEqual([])
})

test('a substitute that starts to drain still waits, although no other store can take its slots', async () => {
  const { cluster, simulation, copies, restart } = await formed({ seed: 1, size: 4 })
  const { replicas } = cluster.nodes.get(3)!.status().partitions
  cluster.crash(0)
  await simulation.runFor(5000)
  await simulation.settle(cluster.nodes.get(3)!.update({ weight: 0 }))
  await simulation.runFor(10_000)
  await restart([0])
  await cluster.rest()
  expect([...copies].filter(copy => copy.endsWith(cluster.addressOf(3)))).toEqual([])
  expect(copies.size).toBe(replicas)
})

test('a store whose drain is cancelled is not pushed the replicas that it still has', async () => {
  const { cluster, simulation, copies } = await formed({ seed: 1, size: 4 })
  const node = cluster.nodes.get(3)!
  const stored = (): number[] =>
    [...node.replicas].flatMap(([partition, { data }]) => (data === undefined ? [] : partition))
  await simulation.settle(node.update({ weight: 0 }))
  const hasLeftovers = (): boolean => node.status().partitions.leftovers > 0
  expect(await simulation.run({ untilMs: simulation.nowMs + 10_000, until: hasLeftovers })).toBe('condition')
  await simulation.settle(node.update({ weight: 1 }))
  const kept = stored().map(partition => `${partition} to ${node.address}`)
  await cluster.rest()
  expect([...copies].filter(copy => kept.includes(copy))).toEqual([])
})

describe.each(LAYOUTS.slice(0, 4))('%j', layout => {
  test('a dead node is repaired after the grace period, as previewed, with one copy per slot', async () => {
    const { cluster, simulation, copies, state } = await formed({ seed: 1, ...layout })
    const [before, dead] = [state(), cluster.nodes.get(2)!.storeId]
    const preview = previewChange(before, { remove: [dead] }, foldPlacement)
    cluster.crash(2)
    await simulation.runFor(GRACE_MS - 2000)
    expect(copies.size).toBe(0)
    await cluster.rest(20_000)
    expect(state().placement!.digest).toBe(preview.after.digest)
    expect(copies.size).toBe(before.placement!.partitionsOf(dead).length)
  })
})

test('a new node replaces one absent node at once, and the other still returns for free', async () => {
  const { cluster, simulation, copies, restart, state } = await formed({ seed: 1, size: 9, zones: 3 })
  for (const index of [0, 3]) {
    cluster.crash(index)
    await simulation.runFor(5000)
  }
  const before = state()
  await restart([9])
  const { storeId, address } = cluster.nodes.get(9)!
  const join = [{ storeId, incarnation: 1, metadata: { zone: 'zone 0', weight: 1 } }]
  expect(plan(before.placement!, state().placement!).moves).toEqual(
    previewChange(before, { join }, foldPlacement).plan.moves
  )
  await simulation.runFor(10_000)
  const { seats, replicas } = cluster.nodes.get(9)!.status().partitions
  expect(replicas).toBeGreaterThanOrEqual(state().ownership!.ownerPlacement.partitionsOf(storeId).length)
  expect(seats).toBeGreaterThan(replicas)
  await restart([3])
  await cluster.rest()
  expect([...copies].filter(copy => !copy.endsWith(address))).toEqual([])
})

test('with five replicas, two absent members end the grace period', async () => {
  const { cluster, simulation, copies } = await formed({ seed: 1, size: 7, replicas: 5 })
  cluster.crash(0)
  await simulation.runFor(10_000)
  expect(copies.size).toBe(0)
  cluster.crash(1)
  await simulation.runFor(10_000)
  expect(copies.size).toBeGreaterThan(0)
})
