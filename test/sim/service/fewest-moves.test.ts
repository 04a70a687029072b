/** A service on nodes, through joins, a drain, a close and a crash (rule T1). */
import { expect, test } from 'vitest'
import { createService } from '../../../store/service/create-service.ts'
import { seedsToRun } from '../../effort.ts'
import { StoreCluster } from '../store/harness/cluster.ts'
import { addToAll, type Counter, counting } from './hosts.ts'
import { OwnerWatch } from './owner-checker.ts'

const PARTITIONS = 64

test.each(seedsToRun(1))('each change moves the fewest partitions: seed %i', async seed => {
  const cluster = await StoreCluster.formed({ seed, size: 4, partitions: 2 })
  const { simulation, nodes } = cluster
  const services = new Map<number, Counter>()
  new OwnerWatch(simulation, PARTITIONS, () =>
    Array.from(services, ([index, service]) => ({ host: cluster.addressOf(index), service }))
  )
  const options = counting(PARTITIONS)
  let moves = 0
  const open = async (index: number): Promise<void> => {
    const service = await createService(nodes.get(index)!, {
      ...options,
      client,
      acquire: (partition, context) => {
        moves++
        return options.acquire!(partition, context)
      }
    })
    services.set(index, service)
  }
  const join = async (...indexes: number[]): Promise<void> => {
    for (const index of indexes) {
      cluster.start(index)
      await simulation.settle(cluster.starts.get(index)!)
    }
    await simulation.settle(Promise.all(indexes.map(open)))
  }
  const owned = (index: number): number => services.get(index)!.owned.size
  const movesOf = async (change: () => unknown): Promise<number> => {
    moves = 0
    await change()
    await simulation.runFor(5000)
    expect([...services.keys()].reduce((sum, index) => sum + owned(index), 0)).toBe(PARTITIONS)
    return moves
  }

  const client = cluster.client()
  await simulation.settle(Promise.all([...nodes.keys()].map(open)))
  expect(await addToAll(simulation, services.get(1)!, PARTITIONS, 1)).toEqual([1])
  await simulation.runFor(5000)
  expect(nodes.get(1)!.membership.state.services?.has('counts')).toBe(true)

  expect(await movesOf(() => join(4))).toBe(owned(4))
  expect(await movesOf(() => join(5, 6))).toBeLessThanOrEqual(1.25 * (owned(5) + owned(6)))
  const drained = owned(2)
  expect(await movesOf(() => simulation.settle(nodes.get(2)!.update({ weight: 0 })))).toBe(drained)
  const closed = owned(3)
  expect(await movesOf(() => simulation.settle(services.get(3)!.close()))).toBe(closed)
  expect(await addToAll(simulation, services.get(1)!, PARTITIONS, 1)).toEqual([2])

  const before = [...services.get(4)!.owned]
  const others = [0, 1, 5, 6].map(index => [index, [...services.get(index)!.owned]] as const)
  services.delete(4)
  await movesOf(() => cluster.crash(4))
  // A granter's crash may interrupt other owners, which then acquire their own partitions again.
  const moved = others.flatMap(([index, kept]) => [...services.get(index)!.owned].filter(one => !kept.includes(one)))
  expect(new Set(moved)).toEqual(new Set(before))
})
