/** `close()` warns if it takes a majority away from a running cluster, but not if the whole cluster stops. */
import { once } from 'node:events'
import { describe, expect, test } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { indexes, stoppable } from '../scenarios/stopping.ts'

describe.each(seedsToRun(1))('seed %i', seed => {
  async function watched(size: number, replicas = 3) {
    const { cluster, simulation, nodes, watchWarnings } = await stoppable(size, seed, { partitions: 32, replicas })
    const close = async (...closed: number[]): Promise<void> => {
      await simulation.settle(Promise.all(closed.map(index => nodes.get(index)!.close())), 1500)
      for (const index of closed) cluster.crash(index)
    }
    return { cluster, simulation, nodes, close, warnings: watchWarnings(/^closing this node/) }
  }

  test.each([3, 5])('two of %i nodes that close together warn', async size => {
    const { close, warnings } = await watched(size)
    await close(0, 1)
    expect(warnings()).toContainEqual(expect.stringContaining('without a majority'))
  })

  test.each([3, 5])('the second of five nodes warns only if it is needed, with %i replicas', async replicas => {
    const { simulation, nodes, close, warnings } = await watched(5, replicas)
    await close(0)
    await simulation.runFor(2000)
    const stores = new Set([2, 3, 4].map(index => nodes.get(index)!.storeId))
    const lost = [...nodes.get(1)!.replicas.values()].filter(
      ({ isMember, group }) => isMember && group!.members.filter(store => stores.has(store)).length < replicas / 2
    ).length
    await close(1)
    expect(warnings()).toEqual(replicas === 5 ? [] : [expect.stringContaining(`leaves ${lost} partition`)])
  })

  test('the second of three nodes warns as soon as the cluster has removed the first', async () => {
    const { simulation, nodes, close, warnings } = await watched(3)
    const removed = Promise.all([1, 2].map(index => once(nodes.get(index)!, 'view-change')))
    await close(0)
    await simulation.settle(removed)
    await close(1)
    expect(warnings()).toEqual([expect.stringContaining('leaves 32 partitions')])
  })

  test('a voter warns if only the voters lose their majority', async () => {
    const { cluster, close, warnings } = await watched(3, 5)
    for (const index of [3, 4]) cluster.start(index, { role: 'agent' })
    await cluster.rest()
    await close(0, 1)
    expect(warnings()).toContainEqual(expect.stringContaining('majority of the voters'))
  })

  describe.each([
    [1, 3],
    [2, 3],
    [3, 1],
    [3, 3],
    [5, 3]
  ])('%i nodes with %i replicas stay quiet', (size, replicas) => {
    test('if all close together', async () => {
      const { close, warnings } = await watched(size, replicas)
      await close(...indexes(size))
      expect(warnings()).toEqual([])
    })

    test('if all close in a loop', async () => {
      const { close, warnings } = await watched(size, replicas)
      for (const index of indexes(size)) await close(index)
      expect(warnings()).toEqual([])
    })
  })

  test('the survivors of a crash stay quiet if they close together', async () => {
    const { cluster, simulation, close, warnings } = await watched(3)
    cluster.crash(0)
    await simulation.runFor(5000)
    await close(1, 2)
    expect(warnings()).toEqual([])
  })

  test('a rolling restart stays quiet', async () => {
    const { cluster, close, warnings } = await watched(3)
    for (const index of indexes(3)) {
      await close(index)
      cluster.start(index)
      await cluster.rest()
    }
    expect(warnings()).toEqual([])
  })

  test('a node stays quiet if another rejoins while it is closing', async () => {
    const { cluster, simulation, nodes, close, warnings } = await watched(3)
    await close(0)
    await simulation.runFor(5000)
    const closing = nodes.get(1)!
    // Its placement no longer follows the views once it has begun to close.
    closing.membership.prependOnceListener('view-change', () => void closing.close())
    cluster.start(0)
    await simulation.runFor(5000)
    expect(closing.status().state).toBe('closed')
    expect(warnings()).toEqual([])
  })

  test.each(['close', 'kill', 'leave'])('after a crash, only a close warns: %s', async way => {
    const { cluster, simulation, nodes, close, warnings } = await watched(3)
    cluster.crash(0)
    await simulation.runFor(5000)
    if (way === 'kill') nodes.get(1)!.endServices()
    if (way === 'leave') await simulation.settle(nodes.get(1)!.leave({ drain: false }))
    await close(1)
    expect(warnings()).toHaveLength(way === 'close' ? 1 : 0)
  })
})
