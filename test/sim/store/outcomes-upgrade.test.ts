/** The entries of commands change their layout at level 5, in the middle of a log (rules U2 and S9). */
import { expect, test } from 'vitest'
import { encodeBody } from '../../../store/log/entry-codec.ts'
import { UpgradingCluster } from './upgrading.ts'

const [FOURTH, FIFTH] = [4, 5].map(max => ({ min: 1, max }))

test('commands use the binary layout only at level 5, and apply once across the upgrade and restarts', async () => {
  const cluster = await UpgradingCluster.of([FIFTH!, FIFTH!, FOURTH!], { partitions: 1 })
  const { simulation } = cluster
  const db = await cluster.connect()
  const sums: number[] = []
  /** Increments a counter during a step, and once after it. */
  async function countDuring(step: () => Promise<unknown>): Promise<void> {
    const state = { isOver: false }
    const counting = (async () => {
      while (!state.isOver) {
        sums.push(await db.increment('n'))
        await new Promise<void>(resolve => simulation.clock.setTimer(100, resolve))
      }
      sums.push(await db.increment('n'))
    })()
    await step()
    state.isOver = true
    await simulation.settle(counting)
    await cluster.rest()
  }
  /** The first byte of each replica's last entry. */
  const layouts = (): unknown[] =>
    [...cluster.nodes.values()].map(node => {
      const { log } = node.replicas.get(0)!.state.data!
      return encodeBody(log.entry(log.last)!.body)[0]
    })

  await countDuring(() => cluster.install(2, FIFTH!))
  expect(layouts()).toEqual([0, 0, 0])
  await countDuring(async () => {
    await simulation.settle(cluster.nodes.get(0)!.upgrade())
    await cluster.rest()
  })
  expect(layouts()).toEqual([3, 3, 3])
  for (const index of [0, 1, 2]) await countDuring(() => cluster.install(index, FIFTH!))
  expect(sums).toEqual(sums.map((_, index) => index + 1))
  await cluster.compareData()
})
