/**
 * Updating a running node's metadata (rule M13) causes one view change and one minimal rebalance, the same on every
 * node.
 *
 * Mutations caught: `update` replaces the detector's tags; the node does not start its detector; cancelling a drain
 * forgets a weight set meanwhile; a drained store applies a new weight immediately.
 */
import { expect, test } from 'vitest'
import type { Metadata } from '../../../../membership/model/configuration.ts'
import type { StartableDetector } from '../../../../store/server/node/setup/detector.ts'
import { StoreNode } from '../../../../store/server/node/node.ts'
import { FIRST_LEVEL, LEVELS, levelTags } from '../../../../store/protocol/cluster/levels.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 32
const KEYS = 60
/** The tags that a new node adds. An update of its tags also adds the level that it has recorded since. */
const RELEASE_TAGS = levelTags(LEVELS, FIRST_LEVEL)
const UPDATED_TAGS = levelTags(LEVELS, LEVELS.max)

const formed = (): Promise<StoreCluster> =>
  StoreCluster.filled({ seed: 1, size: 5, partitions: PARTITIONS }, KEYS, 'x'.repeat(50))

interface Rebalance {
  readonly epoch: number
  readonly lowerBound: number
  readonly planned: number
  readonly snapshots: number
  readonly duplicates: number
}

/** The rebalances since an epoch. Every node must list the same epochs, and their counters are summed. */
function rebalancesSince(cluster: StoreCluster, epoch: number): Rebalance[] {
  const statuses = [...cluster.nodes.values()].map(node => node.status())
  expect(new Set(statuses.map(({ placementDigest }) => placementDigest)).size).toBe(1)
  const [first, ...others] = statuses.map(({ rebalances }) => rebalances.filter(rebalance => rebalance.epoch > epoch))
  const plans = (rebalances: readonly Rebalance[]): unknown[] =>
    rebalances.map(({ epoch: own, lowerBound }) => [own, lowerBound])
  for (const other of others) expect(plans(other)).toEqual(plans(first!))
  return first!.map(({ epoch: own, lowerBound, ...rebalance }, index) => {
    const sum = (name: 'planned' | 'snapshots' | 'duplicates'): number =>
      others.reduce((total, other) => total + other[index]![name], rebalance[name])
    return {
      epoch: own,
      lowerBound,
      planned: sum('planned'),
      snapshots: sum('snapshots'),
      duplicates: sum('duplicates')
    }
  })
}

const slots = (node: StoreNode): number => node.status().partitions.seats

test('a new weight causes one view change and one minimal rebalance', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  const { epoch } = node.status()
  expect(slots(node)).toBeLessThanOrEqual(Math.ceil((PARTITIONS * 3) / 5))
  await simulation.settle(node.update({ weight: 2 }))
  await cluster.rest()
  expect(cluster.nodes.get(0)!.status().epoch).toBe(epoch + 1)
  // Two of six shares of 96 slots.
  expect(slots(node)).toBe(PARTITIONS)
  const [rebalance, ...more] = rebalancesSince(cluster, epoch)
  expect(more).toEqual([])
  expect(rebalance!.planned).toBeGreaterThan(0)
  expect(rebalance).toMatchObject({ planned: rebalance!.lowerBound, snapshots: rebalance!.planned, duplicates: 0 })
  await cluster.compareData()
})

test('concurrent updates all take effect, with at most one view change per node', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const { epoch } = cluster.nodes.get(0)!.status()
  await simulation.settle(
    Promise.all([
      cluster.nodes.get(1)!.update({ weight: 2 }),
      cluster.nodes.get(1)!.update({ zone: 'cellar' }),
      cluster.nodes.get(2)!.update({ zone: 'cellar', tags: { rack: '7' } })
    ])
  )
  await cluster.rest()
  expect(cluster.nodes.get(0)!.status().epoch - epoch).toBeLessThanOrEqual(2)
  for (const { membership } of cluster.nodes.values()) {
    const metadataOf = (index: number): Metadata => {
      const { storeId } = cluster.nodes.get(index)!
      return membership.configuration.members.find(member => member.storeId === storeId)!.metadata
    }
    expect(metadataOf(1)).toEqual({ zone: 'cellar', weight: 2, tags: RELEASE_TAGS })
    expect(metadataOf(2)).toEqual({ zone: 'cellar', weight: 1, tags: { rack: '7', ...UPDATED_TAGS } })
  }
  for (const { duplicates } of rebalancesSince(cluster, epoch)) expect(duplicates).toBe(0)
  await cluster.compareData()
})

test('a weight set during a drain applies afterwards, even if the drain is being cancelled', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  await simulation.settle(node.drain())
  await simulation.settle(node.update({ weight: 3 }))
  expect(node.membership.self.metadata.weight).toBe(0)
  const undone = node.undrain()
  await simulation.settle(node.update({ weight: 2 }))
  await simulation.settle(undone)
  await cluster.rest()
  expect(node.membership.self.metadata.weight).toBe(2)
  expect(slots(node)).toBe(PARTITIONS)
})

test('an invalid update is rejected and has no effect', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  const { epoch } = node.status()
  for (const wrong of [{ weight: -1 }, { weight: 1.5 }, { zone: 7 }, { tags: { a: 1 } }, { rack: 'x' }, null]) {
    await simulation.settle(
      expect(node.update(wrong as unknown as Partial<Metadata>)).rejects.toMatchObject({
        code: 'MEMBERSHIP_INVALID_OPTIONS'
      })
    )
  }
  await simulation.settle(node.update({}))
  await simulation.runFor(2000)
  expect(node.status().epoch).toBe(epoch)
})

test("a detector's tags survive updates of other tags, and it runs as long as its node", async () => {
  const cluster = new StoreCluster({ seed: 1, size: 1, partitions: PARTITIONS })
  const { simulation } = cluster
  const calls: string[] = []
  const detector: StartableDetector = {
    tags: { detector: 'there' },
    detector: usual => usual,
    start: () => {
      calls.push('start')
      return Promise.resolve()
    },
    close: () => {
      calls.push('close')
      return Promise.resolve()
    }
  }
  const { environment } = simulation.host('10.9.0.1:7000')
  const options = {
    directory: 'data',
    listen: '10.9.0.1:7000',
    found: true,
    expect: 1,
    partitions: PARTITIONS,
    replicas: 1,
    tags: { rack: '1' }
  }
  expect(() => new StoreNode({ environment, detector }, { ...options, standIn: true })).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' })
  )
  const node = new StoreNode({ environment, detector }, options)
  await simulation.settle(node.start())
  expect(node.membership.self.metadata.tags).toEqual({ rack: '1', detector: 'there', ...RELEASE_TAGS })
  await simulation.settle(node.update({ tags: { rack: '2' } }))
  expect(node.membership.self.metadata.tags).toEqual({ rack: '2', detector: 'there', ...UPDATED_TAGS })
  await simulation.settle(node.close())
  expect(calls).toEqual(['start', 'close'])
})
