/** Store nodes that restart beside a broken link (rules M6, M20 and M22). */
import { expect, test } from 'vitest'
import { OWNERSHIP_LEVEL } from '../../../../store/protocol/cluster/levels.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { Disaster, KEYS } from '../scenarios/disaster.ts'

const sever = (
  { cluster, simulation }: Pick<Disaster, 'cluster' | 'simulation'>,
  one: number,
  others: number[]
): void =>
  simulation.network.faults.partition(
    [cluster.addressOf(one)],
    others.map(other => cluster.addressOf(other))
  )

test('a node restarts beside a broken link, and keeps its data', async () => {
  const disaster = await Disaster.form(1, 4)
  sever(disaster, 0, [1])
  disaster.crash(0)
  const node = disaster.start(0)
  await disaster.until('it has rejoined', () => node.status().state === 'ready', 10_000)
  expect(await disaster.rounds()).toEqual(KEYS.map(() => disaster.round))
})

test('a rolled-back directory is refused by the only member that can tell, although it cannot reach it', async () => {
  const disaster = await Disaster.form(1, 4)
  const { cluster, simulation } = disaster
  const disk = simulation.disk(cluster.addressOf(0), 'data')
  const snapshot = disk.content
  // Only node 1 learns of the writes that the snapshot lacks.
  sever(disaster, 0, [2, 3])
  const writes = disaster.write()
  await simulation.runFor(1000)
  disaster.crash(0)
  simulation.network.faults.heal()
  await simulation.settle(writes)
  await disaster.until('it is removed', () => disaster.nodes.get(1)!.status().members === 3)
  for (const [key] of disk.content.entries(undefined, false)) disk.corrupt(key, undefined)
  for (const [key, value] of snapshot.entries(undefined, false)) disk.corrupt(key, value)
  const { epoch } = disaster.nodes.get(1)!.status()
  sever(disaster, 0, [1])
  disaster.startUnobserved(0, { seeds: [cluster.addressOf(2)] })
  await simulation.runFor(10_000)
  expect(disaster.stopped.get(0)).toMatchObject({
    code: 'STORE_ROLLED_BACK',
    message: expect.stringContaining(`the node at ${cluster.addressOf(1)} reports`) as string
  })
  expect(disaster.nodes.get(1)!.status().epoch).toBe(epoch)
})

// Membership runs at the stored level until the nodes have raised it (rule U8).
test('below level 5, no request is relayed, and the status names the member that blocks the join', async () => {
  const levels = { min: 1, max: OWNERSHIP_LEVEL - 1 }
  const cluster = new StoreCluster({ seed: 1, size: 3, replicas: 3, partitions: 2, levels })
  const { simulation } = cluster
  const first = cluster.start(0, { found: true, expect: 3, partitions: 2, seeds: [] })
  for (const index of [1, 2]) cluster.start(index)
  await simulation.settle(Promise.all(cluster.starts.values()))
  sever({ cluster, simulation }, 3, [2])
  const joiner = cluster.start(3)
  await simulation.runFor(15_000)
  const { members, blockedJoins, membershipMetrics } = first.status()
  expect({ members, blockedJoins }).toEqual({
    members: 3,
    blockedJoins: [{ address: cluster.addressOf(3), blockers: [cluster.addressOf(2)] }]
  })
  expect(membershipMetrics?.counters.messagesSent['join-relay']).toBe(0)
  expect(joiner.status().waitsFor).toContain(`cannot reach the member ${cluster.addressOf(2)}`)
})
