/** What an operator controls about a rebalance: announced changes (rule C2), pauses and the rate. */
import { describe, expect, test } from 'vitest'
import { plan } from '../../../../ring/index.ts'
import { burstOf } from '../../../../store/health/burst.ts'
import type { ClusterChange } from '../../../../store/protocol/cluster/cluster-change.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedTest } from '../../../extended.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'
import { runStoreScenario } from '../scenarios/scenario.ts'

const PARTITIONS = 16

async function formed(size: number, options: Partial<StoreClusterOptions> = {}, valueBytes = 100) {
  const cluster = await StoreCluster.formed({ seed: 1, size, partitions: PARTITIONS, ...options })
  const { simulation, nodes } = cluster
  const settle = simulation.settle.bind(simulation)
  const client = await cluster.connect()
  await settle(Promise.all(Array.from({ length: 100 }, (_, key) => client.put(`${key}`, 'x'.repeat(valueBytes)))))
  await cluster.rest()
  const last = nodes.get(size - 1)!
  const rebalances: number[] = []
  last.on('rebalance', ({ plan }) => void (plan.moves.length > 0 && rebalances.push(plan.moves.length)))
  const statuses = () => [...nodes.values()].map(node => node.status())
  return {
    cluster,
    simulation,
    settle,
    nodes,
    statuses,
    /** The node that the tests never stop. */
    last,
    /** The moves of each view change that has any. */
    rebalances,
    configure: (change: ClusterChange) => settle(last.configure(change)),
    copies: () => statuses().reduce((sum, { rebalanceTotals }) => sum + rebalanceTotals.snapshots, 0),
    async join(index: number): Promise<void> {
      cluster.start(index)
      await settle(cluster.starts.get(index)!)
      await simulation.runFor(3000)
    }
  }
}

describe('an announcement', () => {
  test('makes one rebalance of joins that are far apart', async () => {
    const { cluster, configure, join, copies, rebalances, last } = await formed(3)
    await configure({ kind: 'announce', nodes: 6, timeoutMs: 60_000 })
    for (const index of [3, 4]) await join(index)
    expect([copies(), last.status().announcement?.nodes]).toEqual([0, 6])
    expect(cluster.nodes.get(3)!.status().drain!.state).toBe('none')
    await join(5)
    await cluster.rest()
    await cluster.compareData()
    expect([rebalances, copies(), last.status().announcement]).toEqual([[24], 24, undefined])
  })

  test('ends at its timeout, even if the node that made it is gone', async () => {
    const { cluster, simulation, settle, nodes, join, last } = await formed(4)
    await settle(nodes.get(0)!.configure({ kind: 'announce', nodes: 9, timeoutMs: 20_000 }))
    await join(4)
    cluster.crash(0)
    await simulation.runFor(15_000)
    expect(nodes.get(4)!.status().partitions.seats).toBe(0)
    await simulation.runFor(5000)
    expect([last.status().announcement, nodes.get(4)!.status().partitions.seats]).toEqual([undefined, 12])
  })

  test('replaces all nodes but one in one step, in whatever order the nodes join and drain', async () => {
    const { cluster, settle, nodes, configure, join, copies, rebalances, last } = await formed(3)
    const before = last.membership.state.placement!
    await configure({ kind: 'announce', nodes: 5, leaving: 2, timeoutMs: 60_000 })
    const first = nodes.get(0)!.leave()
    for (const index of [3, 4]) await join(index)
    expect([copies(), nodes.get(0)!.status().drain]).toMatchObject([0, { state: 'draining', copies: PARTITIONS }])
    await settle(Promise.all([first, nodes.get(1)!.leave()]))
    for (const index of [0, 1]) nodes.delete(index)
    await cluster.rest()
    await cluster.compareData()
    const minimum = plan(before, last.membership.state.placement!).lowerBound
    expect([rebalances, copies()]).toEqual([[minimum], minimum])
  })

  test('does not hold back a repair', async () => {
    const { cluster, configure, join, nodes, last } = await formed(4, { replication: { rereplicateAfterMs: 0 } })
    await configure({ kind: 'announce', nodes: 9, timeoutMs: 3600_000 })
    await join(4)
    cluster.crash(0)
    await cluster.rest()
    expect([last.status().partitions.replicas, nodes.get(4)!.status().partitions.replicas]).toEqual([PARTITIONS, 0])
    // Now only the waiting node can restore the third replica.
    cluster.crash(1)
    await cluster.rest()
    expect([last.status().announcement, nodes.get(4)!.status().partitions.replicas]).toEqual([undefined, PARTITIONS])
  })

  test.each([0, 1000])('lets no node leave with its replicas, %i ms after it was made', async afterMs => {
    const { simulation, settle, nodes, configure } = await formed(3)
    await configure({ kind: 'announce', leaving: 2, timeoutMs: 60_000 })
    if (afterMs > 0) await simulation.runFor(afterMs)
    await expect(settle(nodes.get(0)!.leave())).rejects.toMatchObject({ code: 'STORE_TOO_FEW_STORES' })
  })

  test('ends if only a waiting node has room for a repair', async () => {
    const free = new Map<number, number>()
    const gauge = (index: number) => ({
      capacity: () => Promise.resolve({ totalBytes: 2 ** 30, freeBytes: free.get(index) ?? 2 ** 30 }),
      usedBytes: () => Promise.resolve(0)
    })
    const { cluster, simulation, configure, join, last } = await formed(4, {
      gauge,
      replication: { rereplicateAfterMs: 0 }
    })
    await configure({ kind: 'announce', nodes: 9, timeoutMs: 3600_000 })
    await join(4)
    for (const index of [1, 2, 3]) free.set(index, 0)
    await simulation.runFor(30_000)
    expect(last.status()).toMatchObject({ space: { full: true }, announcement: { nodes: 9 } })
    cluster.crash(0)
    await simulation.runFor(30_000)
    expect(last.status().announcement).toBeUndefined()
  })

  test('ends the grace period of a lost node when it admits the replacement', async () => {
    const { cluster, configure, join } = await formed(4)
    await configure({ kind: 'announce', nodes: 9, timeoutMs: 3600_000 })
    cluster.crash(0)
    await join(4)
    await configure({ kind: 'endAnnouncement' })
    await cluster.rest(20_000)
    expect(cluster.nodes.get(4)!.status().partitions.replicas).toBe(12)
  })

  test('is idempotent, has no effect if it is complete already, and is not ended by an older timer', async () => {
    const { configure, last } = await formed(3)
    const { epoch } = last.status()
    await configure({ kind: 'announce', nodes: 3, timeoutMs: 1000 })
    await expect(configure({ kind: 'announce', timeoutMs: 1000 })).rejects.toMatchObject({
      code: 'STORE_CHANGE_REFUSED'
    })
    for (let times = 0; times < 2; times++) await configure({ kind: 'announce', nodes: 4, timeoutMs: 60_000 })
    await configure({ kind: 'endAnnouncement', epoch })
    expect(last.status()).toMatchObject({ epoch: epoch + 1, announcement: { nodes: 4, epoch: epoch + 1 } })
    await configure({ kind: 'endAnnouncement' })
    expect(last.status().announcement).toBeUndefined()
  })
})

describe('a pause', () => {
  const slow = { replication: { transferBytesPerSecondMax: 2000, chunkBytes: 1000, rereplicateAfterMs: 0 } }

  test('stops a running rebalance without a stall, and the rebalance resumes where it was', async () => {
    const { cluster, simulation, configure, join, statuses } = await formed(3, slow, 1000)
    const sent = (): number => statuses().reduce((sum, { transfers }) => sum + transfers.bytesSent, 0)
    await join(3)
    await configure({ kind: 'pauseRebalance' })
    await simulation.runFor(1000)
    const before = sent()
    await simulation.runFor(60_000)
    expect([before > 0, sent(), cluster.unrest() === undefined]).toEqual([true, before, false])
    for (const { rebalancePaused, transfers } of statuses()) {
      expect([rebalancePaused, transfers.running, transfers.standsStill]).toEqual([true, 0, undefined])
      expect(transfers.pending.paused).toBe(transfers.handoversLeft)
    }
    await configure({ kind: 'resumeRebalance' })
    await cluster.rest()
    await cluster.compareData()
    expect(statuses()[3]!.rebalanceTotals).toMatchObject({ done: 12, snapshots: 12, restarted: 0 })
  })

  test('outlasts a restart, but not the grace period', async () => {
    const { cluster, simulation, settle, configure, join, copies } = await formed(3)
    await configure({ kind: 'pauseRebalance' })
    await join(3)
    cluster.crash(0)
    await simulation.runFor(10_000)
    cluster.start(0)
    await settle(cluster.starts.get(0)!)
    await simulation.runFor(10_000)
    expect(copies()).toBe(0)
    cluster.crash(0)
    await cluster.rest()
    expect(cluster.nodes.get(3)!.status().partitions.replicas).toBe(PARTITIONS)
  })

  test('does not stop the repair of lost replicas', async () => {
    const { cluster, configure, last } = await formed(4, slow)
    await configure({ kind: 'pauseRebalance' })
    cluster.crash(0)
    await cluster.rest()
    expect(last.status()).toMatchObject({ rebalancePaused: true, partitions: { replicas: PARTITIONS } })
  })
})

test("the cluster's rate overrides the option of every node, including later ones, until it is removed", async () => {
  const { cluster, configure, join, statuses } = await formed(3, { replication: { transferBytesPerSecondMax: 10 } })
  const limits = (): number[] => [...new Set(statuses().map(({ transfers }) => transfers.bytesPerSecondMax))]
  await configure({ kind: 'transferRate', bytesPerSecond: 1_000_000 })
  await join(3)
  expect([limits(), cluster.unrest()]).toEqual([[1_000_000], undefined])
  await configure({ kind: 'transferRate' })
  await cluster.rest()
  expect(limits()).toEqual([10])
})

extendedTest(
  'overlapping rebalances are reported as one burst, with the replicas that were copied in vain',
  async () => {
    const replication = { transferBytesPerSecondMax: 2000, chunkBytes: 1000 }
    const { cluster, simulation, nodes, join, statuses, copies } = await formed(3, { replication }, 1000)
    await join(3)
    const since = statuses()[0]!.epoch
    const hasMost = (): boolean => nodes.get(3)!.status().rebalanceTotals.done >= 10
    await simulation.run({ untilMs: simulation.nowMs + 60_000, until: hasMost, everyMs: 10 })
    for (const index of [4, 5]) await join(index)
    await cluster.rest()
    const burst = burstOf(statuses())!
    expect(burst).toMatchObject({ since, epoch: since + 2, lowerBound: 24 })
    expect(burst.planned).toBe(burst.done + burst.superseded)
    expect(burst.movedOn).toBeGreaterThan(0)
    expect(burst.lowerBound + burst.movedOn).toBeGreaterThanOrEqual(burst.done)
    expect(burst.lowerBound + burst.movedOn).toBeLessThanOrEqual(copies())
    await join(6)
    expect(burstOf(statuses())).toBeUndefined()
  }
)

/** Proposes a change on some member, again and again until one has agreed. */
function insist(cluster: StoreCluster, change: ClusterChange, attempts = 200): void {
  const { simulation, nodes } = cluster
  let isDone = false
  const members = [...nodes.values()].filter(({ followsCluster }) => followsCluster)
  if (members.length > 0) {
    simulation.random
      .pick(members)
      .configure(change)
      .then(
        () => void (isDone = true),
        (error: unknown) => simulation.trace('test', `${change.kind} failed: ${String(error)}`)
      )
  }
  if (attempts > 1) simulation.clock.setTimer(1000, () => void (isDone || insist(cluster, change, attempts - 1)))
}

extendedTest.each(seedsToRun(3))(
  'random announcements and pauses keep every invariant under faults: seed %i',
  async seed => {
    const beforeFault = (cluster: StoreCluster): void => {
      const { random, clock } = cluster.simulation
      if (random.chance(0.3)) insist(cluster, { kind: 'announce', nodes: cluster.nodes.size + 2, timeoutMs: 3000 }, 1)
      if (!random.chance(0.3)) return
      insist(cluster, { kind: 'pauseRebalance' }, 1)
      // A proposal may take effect long after it was made, so one resumption is not enough.
      for (const afterMs of [3000, 30_000]) clock.setTimer(afterMs, () => insist(cluster, { kind: 'resumeRebalance' }))
    }
    const { operations } = await runStoreScenario(seed, 12_000, 'sync', { beforeFault })
    expect(operations).toBeGreaterThan(0)
  }
)

describe('a change that undoes another', () => {
  const isPaused = ({ rebalancePaused }: { rebalancePaused?: true }): boolean => rebalancePaused === true

  test('takes effect if the other is not agreed yet', async () => {
    const { settle, last } = await formed(3)
    await settle(Promise.all([last.configure({ kind: 'pauseRebalance' }), last.configure({ kind: 'resumeRebalance' })]))
    expect(isPaused(last.status())).toBe(false)
  })

  test('takes effect through a node that has not heard of the other', async () => {
    const { simulation, settle, nodes, statuses, last } = await formed(3)
    const host = simulation.host(last.address)
    host.pause()
    await settle(nodes.get(0)!.configure({ kind: 'pauseRebalance' }))
    const resumed = last.configure({ kind: 'resumeRebalance' })
    host.resume()
    await settle(resumed)
    await simulation.runFor(1000)
    expect(statuses().map(isPaused)).toEqual([false, false, false])
  })

  test('fails through a node that has not heard of the other and has no quorum', async () => {
    const { simulation, settle, nodes, last } = await formed(3)
    simulation.network.faults.partition([last.address], [nodes.get(0)!.address, nodes.get(1)!.address])
    await settle(nodes.get(0)!.configure({ kind: 'pauseRebalance' }))
    await expect(settle(last.configure({ kind: 'resumeRebalance' }))).rejects.toMatchObject({
      code: 'STORE_DEADLINE_EXCEEDED',
      definite: true
    })
    expect(isPaused(nodes.get(0)!.status())).toBe(true)
  })
})

test('a forced recovery does not take back tags that are not agreed yet', async () => {
  const { settle, last } = await formed(3)
  const tagged = last.update({ tags: { rack: '7' } })
  // The order is proposed, and has no effect, because there is no such partition.
  const survivors = [{ partition: 2 ** 20, store: last.storeId, empty: false }]
  const order = { epoch: last.status().epoch, abandoned: ['0'.repeat(32)], survivors }
  await settle(Promise.all([tagged, Promise.allSettled([last.force(order as never)])]))
  expect(last.membership.self.metadata.tags).toMatchObject({ rack: '7' })
})
