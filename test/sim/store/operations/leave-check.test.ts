/** Leaving when too few nodes remain for a drain: a node takes its replicas along, but no majority (rule C3). */
import { expect, test } from 'vitest'
import { tokenRing } from '../../../../ring/index.ts'
import { type AgreedStateFold, createAgreedStateFold } from '../../../../store/protocol/agreed-state.ts'
import { StoreCluster } from '../harness/cluster.ts'

const REFUSED = { code: 'STORE_TOO_FEW_STORES', definite: false }
/** By default the spare node inherits the slot of the node that leaves, and waits for no grace period. */
const WITH_WAIT = createAgreedStateFold(tokenRing)

/** A cluster with one partition. A crashed member of its group is replaced after 20 s. */
async function formed(size: number, fold?: AgreedStateFold) {
  const cluster = await StoreCluster.formed({
    seed: 1,
    size,
    partitions: 1,
    fold,
    replication: { rereplicateAfterMs: 20_000 }
  })
  const { simulation, nodes } = cluster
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
  const { cluster, simulation, third, members, leave, lose } = await formed(4, WITH_WAIT)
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
  const { cluster, simulation, leader, leaver, third, leave, lose } = await formed(4, WITH_WAIT)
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

test('a node stays if another member of its group has just stopped responding', async () => {
  const { cluster, simulation, third, leave, expectAvailable } = await formed(3)
  cluster.crash(third, true)
  await simulation.settle(expect(leave()).rejects.toMatchObject(REFUSED))
  await expectAvailable()
})

test('a node that was stalled earlier does not take the others for silent', async () => {
  const { cluster, simulation, leaver, leave } = await formed(3)
  const host = simulation.host(cluster.addressOf(leaver))
  for (let stalls = 0; stalls < 4; stalls++) {
    host.pause()
    await simulation.runFor(2000)
    host.resume()
    await simulation.runFor(3000)
  }
  await simulation.settle(leave(), 5000)
})

const outcomes = async (calls: readonly Promise<void>[]): Promise<string[]> =>
  (await Promise.allSettled(calls))
    .map(result => (result.status === 'fulfilled' ? 'left' : (result.reason as { code: string }).code))
    .sort()

test.each([0, 100, 300, 500])('of two among three nodes that leave %i ms apart, one stays', async afterMs => {
  const { cluster, simulation, leader, leave, expectAvailable } = await formed(3)
  const first = leave(leader)
  first.catch(() => {})
  if (afterMs > 0) await simulation.runFor(afterMs)
  expect(await simulation.settle(outcomes([first, leave()]))).toEqual([REFUSED.code, 'left'])
  expect([...cluster.nodes.values()].map(({ membership }) => membership.self.metadata.weight)).toEqual([1, 1])
  await expectAvailable()
})

test('of two nodes that leave after a crash, one stays', async () => {
  const { cluster, simulation, third, members, leave, lose, expectAvailable } = await formed(4)
  const idle = [...cluster.nodes.keys()].find(index => !members().includes(index))!
  await lose(third)
  expect(await simulation.settle(outcomes([leave(), leave(idle)]))).toEqual([REFUSED.code, 'left'])
  await expectAvailable()
})

test.each([
  [4, 2],
  [5, 3]
])('of %i nodes, %i can leave together', async (size, leaving) => {
  const { simulation, leave, expectAvailable } = await formed(size)
  await simulation.settle(Promise.all(Array.from({ length: leaving }, (_, index) => leave(index))))
  await expectAvailable()
})

test('a node can leave beside a member that stays with weight 0', async () => {
  const { cluster, simulation, third, leave, expectAvailable } = await formed(3)
  await simulation.settle(cluster.nodes.get(third)!.update({ weight: 0 }))
  await simulation.settle(leave())
  await expectAvailable()
})

test.each([3, 4, 6])('all of %i nodes can leave together, and start again with their data', async size => {
  const { cluster, simulation, leave, expectAvailable } = await formed(size)
  const all = [...cluster.nodes.keys()]
  await simulation.settle(Promise.all(all.map(index => leave(index))))
  for (const index of all) cluster.crash(index)
  for (const index of all) cluster.start(index)
  await cluster.rest()
  await expectAvailable()
})

test('the members do not dissolve the cluster while a node is down', async () => {
  const { cluster, simulation, third, leave, lose, expectAvailable } = await formed(4)
  await lose(third)
  const results = await simulation.settle(outcomes([...cluster.nodes.keys()].map(index => leave(index))))
  expect(results).toEqual([REFUSED.code, REFUSED.code, 'left'])
  await expectAvailable()
})

test('the members do not dissolve the cluster if their announced replacements fail to arrive', async () => {
  const { cluster, simulation, leave, expectAvailable } = await formed(3)
  await simulation.settle(cluster.nodes.get(0)!.configure({ kind: 'announce', nodes: 6, timeoutMs: 5000 }))
  await simulation.runFor(100)
  expect(await simulation.settle(outcomes([0, 1, 2].map(index => leave(index))))).toEqual(Array(3).fill(REFUSED.code))
  await expectAvailable()
})

test('a cancellation that is not agreed yet keeps a drained node from leaving', async () => {
  const { cluster, simulation, leader, leave, expectAvailable } = await formed(4)
  const node = cluster.nodes.get(leader)!
  const aborted = expect(leave(leader)).rejects.toMatchObject({ code: 'STORE_ABORTED' })
  await simulation.run({ untilMs: simulation.nowMs + 60_000, until: () => node.status().drain!.state === 'drained' })
  await simulation.settle(Promise.all([node.undrain(), aborted]))
  await cluster.rest()
  await expectAvailable()
})

test('no handover makes a partition depend on a node that has begun to leave', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 8 })
  const { simulation, nodes } = cluster
  const [stayer, weightless, leaver] = [nodes.get(0)!, nodes.get(1)!, nodes.get(2)!]
  // Between its last check and its removal, a node closes its services. This one takes its time.
  let close = (): void => {}
  const closing = new Promise<void>(resolve => (close = resolve))
  let isClosing = false
  leaver.openService('slow', {
    status: () => ({ name: 'slow', partitions: 1, owned: 0, loading: 0, failing: 0, releasing: 0 }),
    receive() {},
    closed() {},
    closing() {
      isClosing = true
      return closing
    }
  })
  const left = leaver.leave()
  expect(await simulation.run({ untilMs: simulation.nowMs + 30_000, until: () => isClosing })).toBe('condition')
  await simulation.settle(expect(leaver.undrain()).rejects.toMatchObject({ code: 'STORE_CLOSED' }))
  await simulation.settle(weightless.update({ weight: 0 }))
  await simulation.settle(stayer.configure({ kind: 'replicas', replicas: 2 }))
  await simulation.runFor(10_000)
  close()
  await simulation.settle(left)
  await simulation.runFor(1000)
  expect([stayer, weightless].map(node => node.status().partitions.unavailable)).toEqual([0, 0])
})

test('the last two members can leave one right after the other', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 2, partitions: 1, replicas: 1 })
  const { simulation, nodes } = cluster
  const first = nodes.get(0)!.leave()
  simulation.network.faults.setEverywhere({ latencyMs: 20, jitterMs: 0 })
  await simulation.run({ untilMs: simulation.nowMs + 30_000, until: () => nodes.get(1)!.status().members === 1 })
  await simulation.settle(Promise.all([first, nodes.get(1)!.leave()]))
})

/** A cluster of voters with the given weight, and three agents. */
async function withAgents(size: number, weight: number) {
  const cluster = await StoreCluster.formed({ seed: 1, size, partitions: 4, replicas: 1 })
  const { simulation, nodes } = cluster
  const voters = [...nodes.values()]
  const agents = [0, 1, 2].map(index => cluster.start(size + index, { role: 'agent' }))
  await cluster.rest()
  await simulation.settle(Promise.all(voters.map(voter => voter.update({ weight }))))
  await cluster.rest()
  return { simulation, voters, agents }
}

const VOTERS = [
  [1, 1],
  [1, 0],
  [3, 1],
  [3, 0]
] as const

test.each(VOTERS)('of %i voters with weight %i, one stays with the agents', async (size, weight) => {
  const { simulation, voters, agents } = await withAgents(size, weight)
  expect(await simulation.settle(outcomes(voters.map(voter => voter.leave())))).toContain(REFUSED.code)
  await simulation.settle(agents[0]!.update({ zone: 'agreed' }))
  const remaining = voters.filter(voter => voter.status().state === 'ready')
  expect(remaining.map(({ membership }) => membership.self.metadata.weight)).toContain(weight)
})

test.each(VOTERS)('%i voters with weight %i can leave together with their agents', async (size, weight) => {
  const { simulation, voters, agents } = await withAgents(size, weight)
  await simulation.settle(Promise.all([...voters, ...agents].map(node => node.leave())), 5000)
})

test('a voter stays with the agents after an announced change', async () => {
  const { simulation, voters, agents } = await withAgents(3, 1)
  await simulation.settle(agents[0]!.configure({ kind: 'announce', leaving: 3, timeoutMs: 5000 }))
  await simulation.runFor(100)
  expect(await simulation.settle(outcomes(voters.map(voter => voter.leave())))).toContain(REFUSED.code)
  await simulation.settle(agents[0]!.update({ zone: 'agreed' }))
})

test('the last voter waits for its agents until the deadline of its call', async () => {
  const { simulation, voters, agents } = await withAgents(1, 0)
  const left = voters[0]!.leave({ deadlineMs: 60_000 })
  await simulation.runFor(20_000)
  await simulation.settle(Promise.all([left, ...agents.map(agent => agent.leave({ drain: false }))]))
})
