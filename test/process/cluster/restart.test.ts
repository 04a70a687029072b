/**
 * Restarts of real processes: rolling under traffic, all at once, with one node missing at first, and with some
 * partitions losing quorum.
 */
import { expect, test } from 'vitest'
import { StoreError } from '../../../store/base/errors.ts'
import type { NodeStatus } from '../../../store/health/status.ts'
import { checkHistory } from '../../../store/testing/verify/checker.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { POSIX } from '../../platform.ts'
import { freeAddress } from '../../real-io.ts'
import { connected, formCluster, startTraffic } from '../harness/cluster.ts'
import { load, missing } from '../harness/traffic.ts'

/** Sums the rebalance statistics of all nodes. */
function moved(statuses: readonly NodeStatus[]): {
  planned: number
  snapshots: number
  bytes: number
  duplicates: number
} {
  const sum = { planned: 0, snapshots: 0, bytes: 0, duplicates: 0 }
  for (const page of statuses.flatMap(({ rebalances }) => rebalances)) {
    sum.planned += page.planned
    sum.snapshots += page.snapshots
    sum.bytes += page.bytes
    sum.duplicates += page.duplicates
  }
  return sum
}

test.runIf(POSIX)('a rolling restart under traffic fails no operation and sends no snapshot', async () => {
  const cluster = await formCluster({ nodes: 4, args: ['--rereplicate-after', '60s'] })
  const client = await connected(cluster.addresses)
  await load(client)
  const traffic = startTraffic([client], 1)
  await traffic.progress(100)
  for (const index of [0, 1, 2, 3]) {
    cluster.node(index).signal('SIGTERM')
    expect(await cluster.node(index).exit()).toMatchObject({ code: 0 })
    cluster.restart(index)
    await cluster.settled(client)
    await traffic.progress(50)
  }
  const result = await traffic.stop()
  expect([result.failedDefinite, result.failedIndefinite]).toEqual([0, 0])
  expect(checkHistory(result.history)).toEqual({ ok: true })
  // A node that was removed before it returned gets its replicas back. Within the grace period it only has to catch up.
  const { snapshots, duplicates } = moved(await cluster.settled(client))
  expect({ snapshots, duplicates }).toEqual({ snapshots: 0, duplicates: 0 })
  expect(await missing(client)).toEqual([])
})

test('killing all nodes and restarting them in another order on other ports moves and loses nothing', async () => {
  const cluster = await formCluster({ nodes: 4 })
  const client = await connected(cluster.addresses)
  await load(client)
  const traffic = startTraffic([client], 2)
  await traffic.progress(200)
  await Promise.all(Array.from({ length: cluster.size }, (_, index) => cluster.node(index).kill()))
  const seed = cluster.address(2)
  // One remembered address stays the same. The others change, and no seeds are given.
  for (const index of [3, 1, 2, 0]) cluster.move(index, index === 2 ? seed : '127.0.0.1:0', [])
  for (let index = 0; index < cluster.size; index++) await cluster.joined(index)
  const again = await connected(cluster.addresses)
  const statuses = await cluster.settled(again)
  const result = await traffic.stop()
  expect(checkHistory(result.history)).toEqual({ ok: true })
  expect(moved(statuses)).toEqual({ planned: 0, snapshots: 0, bytes: 0, duplicates: 0 })
  expect(await missing(again)).toEqual([])
  await again.put('loaded-0', 'value 0')
})

test('killing all nodes and restarting them on new ports with one seed moves and loses nothing', async () => {
  const cluster = await formCluster({ nodes: 4 })
  const client = await connected(cluster.addresses)
  await load(client)
  await cluster.settled(client)
  const former = [...cluster.addresses]
  await Promise.all(former.map((_, index) => cluster.node(index).kill()))
  // This node gets no seeds. The others contact it.
  const seed = await freeAddress(former)
  cluster.move(2, seed, [])
  for (const index of [3, 0, 1]) cluster.move(index, await freeAddress(former), ['--seed', seed])
  for (const index of former.keys()) await cluster.joined(index)
  expect(cluster.addresses.filter(address => former.includes(address))).toEqual([])
  const again = await connected([seed])
  const statuses = await cluster.settled(again)
  expect(moved(statuses)).toEqual({ planned: 0, snapshots: 0, bytes: 0, duplicates: 0 })
  expect(await missing(again)).toEqual([])
  await again.put('loaded-0', 'value 0')
})

test('after all nodes are killed and one stays down, the rest serve all keys, and it catches up when it returns', async () => {
  const cluster = await formCluster({ nodes: 4, args: ['--rereplicate-after', '60s'] })
  const client = await connected(cluster.addresses)
  await load(client)
  await cluster.settled(client)
  const [absent, ...present] = [3, 0, 2, 1]
  await Promise.all(cluster.addresses.map((_, index) => cluster.node(index).kill()))
  for (const index of present) cluster.restart(index)
  for (const index of present) await cluster.node(index).event('ready')
  // The others restart with the absent node still a member. Its partitions have no leader until they detect its
  // absence.
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const statuses = await cluster.statuses(client, present)
    const led = statuses.reduce((sum, { partitions: { leading } }) => sum + leading, 0)
    return led === statuses[0]!.partitions.total
      ? undefined
      : `${led} partitions are led; members: ${statuses.map(({ members }) => members).join()}`
  })
  expect(await missing(client)).toEqual([])
  const traffic = startTraffic([client], 3)
  await traffic.progress(200)
  cluster.restart(absent!)
  const statuses = await cluster.settled(client)
  await traffic.progress(100)
  const result = await traffic.stop()
  expect(checkHistory(result.history)).toEqual({ ok: true })
  expect(moved(statuses)).toMatchObject({ snapshots: 0, duplicates: 0 })
  expect(await missing(client)).toEqual([])
})

test('partitions without quorum name the missing stores, and recover when those return', async () => {
  const cluster = await formCluster({ nodes: 5 })
  const client = await connected(cluster.addresses.slice(0, 3))
  await load(client)
  const stores = (await cluster.settled(client)).map(({ storeId }) => storeId)
  await Promise.all([cluster.node(3).kill(), cluster.node(4).kill()])
  let waitingFor: readonly string[] = []
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const reads = Array.from({ length: 40 }, (_, index) => client.get(`loaded-${index}`, { deadlineMs: 1500 }))
    const errors = (await Promise.allSettled(reads)).flatMap(read =>
      read.status === 'rejected' ? [read.reason as Error] : []
    )
    const unavailable = errors.find(error => error instanceof StoreError && error.code === 'PARTITION_UNAVAILABLE') as
      | StoreError
      | undefined
    waitingFor = unavailable?.waitingFor ?? []
    return waitingFor.length > 0
      ? undefined
      : `no read found its partition unavailable: ${errors.map(String).slice(0, 3).join('; ')}`
  })
  expect([...waitingFor].sort()).toEqual([stores[3]!, stores[4]!].sort())
  cluster.restart(3)
  cluster.restart(4)
  await cluster.settled(client)
  expect(await missing(client)).toEqual([])
})
