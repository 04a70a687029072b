/** A service on nodes, through a rolling upgrade to level 5 and the changes that follow it (rule T1). */
import { expect, test } from 'vitest'
import { LEVELS, OWNERSHIP_LEVEL } from '../../../store/protocol/levels.ts'
import { createService } from '../../../store/service/create-service.ts'
import { seedsToRun } from '../../effort.ts'
import { UpgradingCluster } from '../store/upgrading.ts'
import { addToAll, type Counter, counting } from './hosts.ts'
import { OwnerWatch } from './owner-checker.ts'

const PARTITIONS = 64
const EARLIER = Object.freeze({ min: 1, max: OWNERSHIP_LEVEL - 1 })

test.each(seedsToRun(1))('the switch to level 5 moves nothing, and later changes the minimum: seed %i', async seed => {
  const cluster = await UpgradingCluster.of([EARLIER, LEVELS, LEVELS, LEVELS], { seed, partitions: 2 })
  const { simulation, nodes } = cluster
  const services = new Map<number, Counter>()
  const watch = new OwnerWatch(simulation, PARTITIONS, () =>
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
    for (const index of indexes) expect(await simulation.settle(cluster.tryStart(index, LEVELS))).toBeUndefined()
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

  const client = await cluster.connect()
  await simulation.settle(Promise.all([...nodes.keys()].map(open)))
  expect(await addToAll(simulation, services.get(1)!, PARTITIONS, 1)).toEqual([1])
  await movesOf(async () => {
    await cluster.stop(0)
    await join(0)
  })
  expect(nodes.get(1)!.membership.state.services).toBeUndefined()

  watch.resetGaps()
  expect(await movesOf(() => simulation.settle(nodes.get(1)!.upgrade()))).toBe(0)
  expect(nodes.get(1)!.membership.state.services?.has('counts')).toBe(true)
  expect(watch.unownedMs).toBe(0)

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
