/** A normal start logs no warning, however long it takes. A start that is stuck warns, with the right counts. */
import { describe, expect, test, vi } from 'vitest'
import { NodeLog } from '../../../../store/cli/cluster/node-log.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import { seedsToRun } from '../../../effort.ts'
import { addressOf, StoreCluster } from '../harness/cluster.ts'

type OptionsOf = (index: number) => Partial<NodeOptions>

const PARTITIONS = 4
const range = (length: number): number[] => Array.from({ length }, (_, index) => index)

const byVote =
  (size: number): OptionsOf =>
  () => ({ expect: size, partitions: PARTITIONS, seeds: range(size).map(addressOf) })
const byFounder =
  (size: number): OptionsOf =>
  index =>
    index === 0 ? { found: true, expect: size, partitions: PARTITIONS, seeds: [] } : { seeds: [addressOf(0)] }

const create = (seed: number, size: number): StoreCluster =>
  new StoreCluster({ seed, size, partitions: PARTITIONS, traceLines: Infinity })
const warnings = ({ simulation }: StoreCluster): string[] =>
  simulation.log.filter(line => /\b(warn|error): /.test(line))

async function start(cluster: StoreCluster, indexes: number[], optionsOf: OptionsOf, gapMs: number): Promise<void> {
  for (const index of indexes) {
    cluster.start(index, optionsOf(index))
    await cluster.simulation.runFor(gapMs)
  }
}

describe.each(seedsToRun(1))('seed %i', seed => {
  test.each([
    ['a vote', byVote(5)],
    ['one founder', byFounder(5)]
  ])('a staggered start with %s, a restart and a join are quiet', async (_name, optionsOf) => {
    const cluster = create(seed, 5)
    const run = async (indexes: number[]): Promise<void> => {
      await start(cluster, indexes, optionsOf, 6000)
      await cluster.simulation.settle(Promise.all(cluster.starts.values()))
      await cluster.rest()
      expect(warnings(cluster)).toEqual([])
    }
    await run([1, 0, 2, 3, 4])
    for (const index of range(5)) cluster.crash(index, true)
    await run(range(5))
    await run([5])
  })

  test('if one of 20 nodes is missing, each of the others warns of exactly that one', async () => {
    const cluster = create(seed, 20)
    await start(cluster, range(19), byVote(20), 0)
    await cluster.simulation.runFor(20_000)
    const reason = new RegExp(`waiting for 1 of 20 nodes .*; no response from ${addressOf(19)}[^,;]*$`)
    expect(warnings(cluster)).toEqual(range(19).map(() => expect.stringMatching(reason) as string))
  })

  test('a founder counts the nodes that it has not admitted yet', async () => {
    const cluster = create(seed, 4)
    await start(cluster, range(3), byFounder(4), 0)
    await cluster.simulation.runFor(20_000)
    expect(warnings(cluster)).toContainEqual(expect.stringContaining('waiting for 1 of 4 members'))
  })
})

test('coterie start warns that a node is catching up only once that makes no progress', async () => {
  const cluster = create(1, 3)
  await start(cluster, [1, 2], byVote(3), 0)
  const node = cluster.start(0, byVote(3)(0))
  new NodeLog(node, cluster.simulation.host(addressOf(0)).environment).start()
  await cluster.simulation.settle(Promise.all(cluster.starts.values()))
  await cluster.rest()
  const status = node.status()
  const follower = [...node.replicas.values()].find(({ leader }) => leader === undefined)!
  vi.spyOn(follower, 'mayBeBehind', 'get').mockReturnValue(true)
  for (const incomplete of [4, 3, 2, 1]) {
    vi.spyOn(node, 'recentStatus').mockReturnValue({ ...status, partitions: { ...status.partitions, incomplete } })
    await cluster.simulation.runFor(6000)
  }
  expect(warnings(cluster)).toEqual([])
  await cluster.simulation.runFor(20_000)
  expect(warnings(cluster)).toEqual([expect.stringContaining('is catching up')])
})
