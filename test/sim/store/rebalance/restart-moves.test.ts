/** What a rolling restart copies, and that `coterie verify --upgrade-from` accepts exactly that. */
import { expect, test } from 'vitest'
import type { NodeStatus } from '../../../../store/health/status.ts'
import { restartMoves, type RestartMoves } from '../../../../store/testing/verify/restart-moves.ts'
import { StoreCluster } from '../harness/cluster.ts'

const GRACE_MS = 20_000

async function formed(size: number): Promise<StoreCluster> {
  const cluster = await StoreCluster.formed({
    seed: 1,
    size,
    partitions: 16,
    replication: { rereplicateAfterMs: GRACE_MS }
  })
  await cluster.rest()
  return cluster
}

const statusesOf = ({ nodes }: StoreCluster): NodeStatus[] =>
  Array.from({ length: nodes.size }, (_, index) => nodes.get(index)!.status())

async function restart(cluster: StoreCluster, index: number, absentMs: number): Promise<RestartMoves> {
  const { simulation, nodes, starts } = cluster
  const before = statusesOf(cluster)
  await simulation.settle(nodes.get(index)!.close())
  cluster.crash(index)
  await simulation.runFor(absentMs)
  cluster.start(index)
  await simulation.settle(starts.get(index)!)
  await cluster.rest()
  return restartMoves(before, statusesOf(cluster))
}

test('a rolling restart copies nothing, although the replicas do not divide evenly', async () => {
  const cluster = await formed(5)
  for (let index = 0; index < 5; index++)
    expect(await restart(cluster, index, 1000)).toEqual({ moves: 0, problems: [] })
})

test('the copies after the grace period are problems', async () => {
  const { problems } = await restart(await formed(5), 0, 2 * GRACE_MS)
  expect(problems).toContainEqual(expect.stringMatching(/^node \d received \d replicas instead of 0$/))
})
