/** Leaving when too few nodes remain for a drain: the node takes its replicas along, but no partition's majority. */
import { expect, test } from 'vitest'
import { StoreCluster } from './cluster.ts'

const REFUSED = { code: 'STORE_TOO_FEW_STORES', definite: false }

/** A cluster with one partition. A crashed member of its group is replaced after 20 s. */
async function formed(size: number) {
  const cluster = new StoreCluster({ seed: 1, size, partitions: 1, replication: { rereplicateAfterMs: 20_000 } })
  const { simulation, nodes } = cluster
  await cluster.form()
  const client = cluster.client()
  await simulation.settle(client.put('key', 'before'))
  await cluster.rest()
  const members = (): number[] =>
    [...nodes.values()]
      .flatMap(({ replicas }) => replicas.get(0)?.leader?.group.members ?? [])
      .map(store => [...nodes].find(([, node]) => node.storeId === store)?.[0] ?? -1)
  const [leader, leaver, third] = members() as [number, number, number]
  return {
    cluster,
    simulation,
    leader,
    leaver,
    third,
    members,
    leave: async (index = leaver): Promise<void> => {
      await nodes.get(index)!.leave()
      nodes.delete(index)
    },
    /** Crashes nodes, and runs until the cluster has removed them. */
    lose: async (...indexes: number[]): Promise<void> => {
      for (const index of indexes) cluster.crash(index)
      const until = (): boolean => [...nodes.values()].every(node => node.status().members === nodes.size)
      expect(await simulation.run({ untilMs: simulation.nowMs + 15_000, until })).toBe('condition')
    },
    expectAvailable: async (): Promise<void> => {
      expect(await simulation.settle(client.get('key'))).toBe('before')
      await simulation.settle(client.put('key', 'after'))
    }
  }
}

test('a node waits until a crashed member of its group has been replaced', async () => {
  const { simulation, third, leave, lose, expectAvailable } = await formed(4)
  await lose(third)
  await simulation.settle(leave())
  await expectAvailable()
})

test('a waiting node is drained after all if another node joins', async () => {
  const { cluster, simulation, third, members, leave, lose } = await formed(4)
  await lose(third)
  const left = leave()
  await simulation.runFor(1000)
  cluster.start(4)
  await simulation.settle(left)
  expect(members().sort()).toEqual([...cluster.nodes.keys()].sort())
})

test('while rebalancing is paused, a waiting node leaves as soon as the crashed member returns', async () => {
  const { cluster, simulation, leader, third, leave, lose, expectAvailable } = await formed(4)
  await simulation.settle(cluster.nodes.get(leader)!.configure({ kind: 'pauseRebalance' }))
  await lose(third)
  const left = leave()
  await simulation.runFor(2000)
  cluster.start(third)
  await simulation.settle(left, 10_000)
  await expectAvailable()
})

test('a waiting node stays if another crash makes it indispensable', async () => {
  const { cluster, simulation, leader, leaver, third, leave, lose } = await formed(4)
  await lose(third)
  const refused = expect(leave()).rejects.toMatchObject(REFUSED)
  await simulation.runFor(1000)
  cluster.crash(leader)
  await simulation.settle(refused)
  expect(cluster.nodes.get(leaver)!.status().membership).toBe('member')
})

test('a node stays if its leader has crashed but is still in the configuration', async () => {
  const { cluster, simulation, leader, third, leave, expectAvailable } = await formed(3)
  cluster.crash(leader)
  await simulation.runFor(100)
  await simulation.settle(expect(leave(third)).rejects.toMatchObject(REFUSED))
  await expectAvailable()
})

test('the last member of a group stays, and names the forced recovery', async () => {
  const { simulation, leader, third, leave, lose } = await formed(5)
  await lose(leader, third)
  const message = expect.stringContaining('coterie force') as unknown
  await simulation.settle(expect(leave()).rejects.toMatchObject({ ...REFUSED, message }))
})

test('two of three nodes can leave together', async () => {
  const { cluster, simulation, leader, third, leave } = await formed(3)
  await simulation.settle(Promise.all([leave(leader), leave()]))
  expect(cluster.nodes.get(third)!.status().members).toBe(1)
})

test('two nodes can leave together, although one of them has to wait', async () => {
  const { cluster, simulation, leader, third, members, leave, lose } = await formed(4)
  const idle = [...cluster.nodes.keys()].find(index => !members().includes(index))!
  await lose(third)
  await simulation.settle(Promise.all([leave(), leave(idle)]))
  expect(cluster.nodes.get(leader)!.status().members).toBe(1)
})
