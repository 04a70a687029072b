/** The number of replicas changes in a running cluster, with one view change and one minimal rebalance. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { foldPlacement, type PlacementTable, type Roster } from '../../../../ring/index.ts'
import { StoreNode } from '../../../../store/server/node/node.ts'
import { SpaceManager } from '../../../../store/server/partitions/disk/space-manager.ts'
import { TransferRate } from '../../../../store/server/partitions/transfers/transfer-rate.ts'
import { createAgreedStateFold } from '../../../../store/protocol/agreed-state.ts'
import { CHANGE_TAG, encodeProposal } from '../../../../store/protocol/cluster/cluster-change.ts'
import { DiskQuotaTracker } from '../../../../store/server/replication/state/disk-quotas.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedTest } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { expectHealthy } from '../oracles/health-check.ts'
import { runStoreScenario } from '../scenarios/scenario.ts'

const PARTITIONS = 8
const KEYS = Array.from({ length: 40 }, (_, index) => `key ${index}`)

async function formed(size: number): Promise<StoreCluster> {
  const cluster = await StoreCluster.formed({ seed: 1, size, partitions: PARTITIONS, zones: 3 })
  const client = await cluster.connect()
  await cluster.simulation.settle(Promise.all(KEYS.map(key => client.put(key, key))))
  await cluster.rest()
  return cluster
}

const statuses = (cluster: StoreCluster): ReturnType<StoreNode['status']>[] =>
  [...cluster.nodes.values()].map(node => node.status())
const replicasHeld = (cluster: StoreCluster): number =>
  statuses(cluster).reduce((sum, { partitions }) => sum + partitions.replicas, 0)

function expectNoDamage(cluster: StoreCluster): void {
  for (const { scrub } of statuses(cluster)) expect(scrub).toMatchObject({ damageFound: 0, damage: [] })
}

async function setReplicas(cluster: StoreCluster, replicas: number): Promise<void> {
  await cluster.simulation.settle(cluster.nodes.get(1)!.configure({ kind: 'replicas', replicas }))
  await cluster.rest()
}

test('each change takes one view change, and copies only the replicas that are added', async () => {
  const cluster = await formed(6)
  let before = 3
  for (const replicas of [5, 2, 1, 3, 3]) {
    const { epoch } = statuses(cluster)[0]!
    await setReplicas(cluster, replicas)
    const pages = statuses(cluster).flatMap(({ rebalances }) => rebalances.filter(page => page.epoch > epoch))
    const total = (name: 'planned' | 'done' | 'duplicates'): number => pages.reduce((sum, page) => sum + page[name], 0)
    const added = PARTITIONS * Math.max(0, replicas - before)
    expect([total('planned'), total('done'), total('duplicates')]).toEqual([added, added, 0])
    for (const status of statuses(cluster)) {
      expect(status).toMatchObject({ epoch: epoch + Number(replicas !== before), replicationFactor: replicas })
      expect(status.partitions.underReplicated).toBe(0)
    }
    expect(replicasHeld(cluster)).toBe(PARTITIONS * replicas)
    await cluster.compareData()
    await expectHealthy(cluster)
    before = replicas
  }
})

test('the number may exceed the nodes, and survives restarts and joins whose options name any number', async () => {
  const cluster = await formed(3)
  await setReplicas(cluster, 5)
  expect(replicasHeld(cluster)).toBe(PARTITIONS * 3)
  expect(statuses(cluster).reduce((sum, { partitions }) => sum + partitions.underReplicated, 0)).toBe(PARTITIONS)
  for (const index of [0, 1, 2]) cluster.crash(index)
  for (const index of [0, 1, 2]) cluster.start(index, { replicas: 3, found: index === 0 })
  await cluster.simulation.settle(Promise.all(cluster.starts.values()))
  cluster.start(3, { replicas: 3 })
  cluster.start(4, { replicas: 5 })
  await cluster.simulation.settle(Promise.all(cluster.starts.values()))
  await cluster.rest()
  expect(replicasHeld(cluster)).toBe(PARTITIONS * 5)
  await cluster.compareData()
})

test('quick changes lose nothing while a node is missing and the whole cluster restarts in the handover', async () => {
  const cluster = await formed(5)
  const { simulation } = cluster
  const configure = (replicas: number): Promise<unknown> =>
    simulation.settle(cluster.nodes.get(1)!.configure({ kind: 'replicas', replicas }))
  for (const counts of [[1], [16, 2, 4], [1, 3]]) {
    cluster.crash(4)
    for (const replicas of counts) await configure(replicas)
    for (const index of [0, 1, 2, 3]) cluster.crash(index)
    for (const index of [0, 1, 2, 3, 4]) cluster.start(index)
    await simulation.settle(Promise.all(cluster.starts.values()))
    await cluster.rest()
    expect(replicasHeld(cluster)).toBe(PARTITIONS * counts.at(-1)!)
    await cluster.compareData()
  }
})

test('a number that the placement plugin cannot place is refused, and stops no node', async () => {
  const { simulation } = new StoreCluster({ seed: 1, size: 1, partitions: PARTITIONS })
  const next = (previous: PlacementTable, roster: Roster): PlacementTable => {
    if (previous.replicas !== 3) throw new Error('three or nothing')
    return foldPlacement.next(previous, roster)
  }
  const listen = '10.9.0.1:7000'
  const node = new StoreNode(
    { environment: simulation.host(listen).environment, fold: createAgreedStateFold({ ...foldPlacement, next }) },
    { directory: 'data', listen, found: true, partitions: PARTITIONS }
  )
  await simulation.settle(node.start())
  const change = { kind: 'replicas', replicas: 2 } as const
  await expect(simulation.settle(node.configure(change))).rejects.toMatchObject({ code: 'STORE_CHANGE_REFUSED' })
  await expect(node.configure({ ...change, replicas: 17 })).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  // The plugin may also fail only in the configuration that carries the proposal.
  const { revision } = node.membership.state.controls
  await simulation.settle(node.membership.update({ tags: { [CHANGE_TAG]: encodeProposal({ revision, change }) } }))
  expect(node.membership.state).toMatchObject({ replicas: 3, controls: { revision: revision + 1, replicas: 3 } })
})

extendedTest.each(seedsToRun(1))(
  'seed %i: changes under faults lose no write, repeat no transfer and raise no false alarm',
  async seed => {
    await runStoreScenario(seed, 6000, 'sync', {
      replication: { scrubIntervalMs: 1000 },
      beforeFault: cluster => {
        const {
          nodes,
          simulation: { random }
        } = cluster
        expectNoDamage(cluster)
        // The faults assume that a partition survives the loss of one node. A crash may abort the change.
        const change = { kind: 'replicas', replicas: 3 + random.below(3) } as const
        random
          .pick([...nodes.values()])
          .configure(change)
          .catch(() => {})
      },
      atRest: async cluster => {
        await cluster.simulation.settle([...cluster.nodes.values()][0]!.configure({ kind: 'replicas', replicas: 3 }))
        await cluster.rest()
        expectNoDamage(cluster)
        expect(statuses(cluster).some(({ scrub }) => scrub.partitionsChecked > 0)).toBe(true)
      }
    })
  }
)

extendedTest.each(seedsToRun(1))(
  'seed %i: interim groups under faults lose no write, and do not outrun epochs',
  async seed => {
    const starts = vi.spyOn(SpaceManager.prototype, 'start')
    // The workload expects its writes to be accepted, so a full store only gets no new replicas.
    vi.spyOn(DiskQuotaTracker.prototype, 'admit').mockReturnValue(undefined)
    onTestFinished(() => void vi.restoreAllMocks())
    await runStoreScenario(seed, 6000, seed % 2 === 0 ? 'os' : 'sync', {
      beforeFault: ({ nodes, simulation: { random } }) => {
        const running = [...nodes.values()].filter(node => node.status().state === 'ready')
        if (running.length === 0) return
        // The report expires after 10 s.
        const { storeId } = random.pick(running)
        for (const space of starts.mock.contexts as SpaceManager[]) space.peerReported(storeId, 0)
        random
          .pick(running)
          .configure({ kind: 'replicas', replicas: random.pick([3, 5]) })
          .catch(() => {})
      },
      atRest: async cluster => {
        await cluster.simulation.settle([...cluster.nodes.values()][0]!.configure({ kind: 'replicas', replicas: 3 }))
        await cluster.rest()
      }
    })
  }
)

test('a raised count waits for the work limit, and the repair of a lost replica does not', async () => {
  const cluster = await formed(6)
  const { simulation } = cluster
  const limit = vi
    .spyOn(TransferRate.prototype, 'work', 'get')
    .mockReturnValue({ available: () => 0, availableInMs: () => 50 })
  const node = cluster.nodes.get(1)!
  await simulation.settle(node.configure({ kind: 'replicas', replicas: 4 }))
  await simulation.runFor(20_000)
  expect(replicasHeld(cluster)).toBe(3 * PARTITIONS)
  const lost = cluster.nodes.get(2)!.status().partitions.replicas
  expect(lost).toBeGreaterThan(0)
  cluster.crash(2)
  await simulation.run({
    untilMs: simulation.nowMs + 600_000,
    until: () => replicasHeld(cluster) >= 3 * PARTITIONS,
    everyMs: 100
  })
  expect(replicasHeld(cluster)).toBeGreaterThanOrEqual(3 * PARTITIONS)
  expect(replicasHeld(cluster)).toBeLessThanOrEqual(3 * PARTITIONS + lost)
  limit.mockRestore()
  await cluster.rest()
  expect(replicasHeld(cluster)).toBe(4 * PARTITIONS)
})

test('a check and the reads of clients reach the limiter', async () => {
  const cluster = await formed(3)
  // The replicas apply their entries.
  await cluster.simulation.runFor(3500)
  const [compared, read] = (['compared', 'served'] as const).map(name => vi.spyOn(TransferRate.prototype, name))
  const client = cluster.client()
  await cluster.simulation.settle(client.get(KEYS[0]!))
  expect(read).toHaveBeenCalledTimes(1)
  await cluster.simulation.settle(client.keys().all())
  expect(read!.mock.calls.length).toBeGreaterThan(1)
  await cluster.simulation.settle(client.check())
  expect(compared!.mock.calls.reduce((sum, [, , records]) => sum + records!, 0)).toBe(3 * KEYS.length)
})
