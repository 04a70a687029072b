/**
 * Five real node processes are killed (SIGKILL) or paused (SIGSTOP) under traffic, and then return with their
 * directories.
 *
 * Mutations caught: a leader considers a placement complete because its members equal the group's, although its
 * generation has ended or it has logged a stop sign.
 */
import { expect, test } from 'vitest'
import type { Client } from '../../../store/client/client.ts'
import type { NodeStatus } from '../../../store/health/status.ts'
import { checkHistory } from '../../../store/testing/verify/checker.ts'
import type { WorkloadResult } from '../../../store/testing/verify/workload.ts'
import type { ClusterOptions, ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { sleep } from '../../../store/testing/verify/eventually.ts'
import { extendedTest, ifExtended } from '../../extended.ts'
import { POSIX } from '../../platform.ts'
import { connected, formCluster, startTraffic } from '../harness/cluster.ts'
import { setTransferRate, settledUnder, slowTransfers } from '../harness/rebalance.ts'
import { type Load, load, missing, type Traffic } from '../harness/traffic.ts'

const NODES = 5

const others = (...absent: readonly number[]): number[] =>
  Array.from({ length: NODES }, (_, index) => index).filter(index => !absent.includes(index))

function expectConsistent(result: WorkloadResult, statuses: readonly NodeStatus[]): void {
  expect(checkHistory(result.history)).toEqual({ ok: true })
  expect(statuses.flatMap(({ rebalances }) => rebalances).filter(({ duplicates }) => duplicates > 0)).toEqual([])
  expect(new Set(statuses.map(({ placementDigest }) => placementDigest)).size).toBe(1)
}

/**
 * Runs `happen` under traffic from two clients, then checks that no acknowledged write is lost and all reads are
 * linearizable.
 */
async function survives(
  seed: number,
  happen: (cluster: ProcessCluster, observer: Client, traffic: Traffic) => Promise<void>,
  options: Partial<ClusterOptions> = {},
  trafficLoad?: Load
): Promise<void> {
  const cluster = await formCluster({ nodes: NODES, ...options })
  const clients = [await connected([cluster.address(0)]), await connected([cluster.address(4)])]
  const observer = clients[0]!
  await load(observer)
  const traffic = startTraffic(clients, seed, trafficLoad)
  await traffic.progress(200)
  await happen(cluster, observer, traffic)
  const statuses = await cluster.settled(observer)
  await traffic.progress(200)
  const result = await traffic.stop()
  expectConsistent(result, statuses)
  expect(await missing(observer)).toEqual([])
}

test('stays linearizable and loses no write when killed nodes return before or during their removal', async () => {
  await survives(1, async (cluster, observer, traffic) => {
    // Kill the bootstrap node first, to show that it has no special role afterwards.
    for (const victim of ifExtended([0, 2], [0])) {
      await cluster.node(victim).kill()
      cluster.restart(victim)
      await cluster.settled(observer)
      await traffic.progress(200)
    }
  })
})

extendedTest(
  'stays linearizable and loses no write under full load when nodes return after their replicas were reassigned',
  async () => {
    // With 32 partitions, a returning node gets more replicas than `transfersMax`.
    await survives(
      4,
      async (cluster, observer, traffic) => {
        await slowTransfers(cluster, observer)
        for (const victim of [1, 4]) {
          await cluster.node(victim).kill()
          if (victim === 1) {
            await settledUnder(traffic, cluster, observer, others(victim))
            // One long rebalance is enough, because full load takes all the CPU that it can get.
            await setTransferRate(cluster, 'default')
          } else await cluster.settled(observer, others(victim))
          await traffic.progress(200)
          cluster.restart(victim)
          await cluster.settled(observer)
          await traffic.progress(200)
        }
      },
      { partitions: 32 },
      'full'
    )
  }
)

async function killTwo(cluster: ProcessCluster): Promise<void> {
  await Promise.all([cluster.node(3).kill(), cluster.node(0).kill()])
  cluster.restart(3)
  cluster.restart(0)
}

extendedTest(
  'stays linearizable and loses no write when two nodes are killed at once and some partitions lose quorum',
  async () => {
    await survives(5, killTwo)
  }
)

extendedTest('loses no write with durability os when two processes are killed at once', async () => {
  await survives(6, killTwo, { args: ['--durability', 'os'] })
})

extendedTest.runIf(POSIX)('a paused node serves no stale reads when it resumes', async () => {
  const cluster = await formCluster({ nodes: NODES })
  const paused = 3
  // The second client initially knows only the paused node, and keeps sending it requests.
  const clients = [await connected([cluster.address(0)]), await connected([cluster.address(paused)])]
  const observer = clients[0]!
  await load(observer)
  const traffic = startTraffic(clients, 2)
  await traffic.progress(200)
  cluster.node(paused).signal('SIGSTOP')
  await cluster.settled(observer, others(paused))
  await traffic.progress(200)
  cluster.node(paused).signal('SIGCONT')
  const statuses = await cluster.settled(observer)
  await traffic.progress(200)
  const result = await traffic.stop()
  expectConsistent(result, statuses)
  expect(await missing(observer)).toEqual([])
})

// On a slow machine the pause may end in a view change. sim/store/failures/pause.test.ts checks that one second causes
// none.
extendedTest.runIf(POSIX)('a short pause loses no write', async () => {
  const cluster = await formCluster({ nodes: NODES })
  const client = await connected([cluster.address(1)])
  await load(client)
  await cluster.settled(client)
  const traffic = startTraffic([client], 3)
  await traffic.progress(100)
  cluster.node(2).signal('SIGSTOP')
  await sleep(1000)
  cluster.node(2).signal('SIGCONT')
  await traffic.progress(400)
  const result = await traffic.stop()
  const statuses = await cluster.settled(client)
  expectConsistent(result, statuses)
  expect(await missing(client)).toEqual([])
})
