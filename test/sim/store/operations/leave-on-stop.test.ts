/** `leaveOrClose`: a node leaves if that is safe, and otherwise closes with its data in bounded time. */
import { describe, expect, test, vi } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { MembershipError } from '../../../../membership/index.ts'
import { NO_TRANSFERS } from '../../../../store/server/admin/rebalance-progress.ts'
import { StoreNode } from '../../../../store/server/node/node.ts'
import { extendedCases } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { indexes, stoppable } from '../scenarios/stopping.ts'

const saying = (text: string): unknown => expect.stringContaining(text)

describe.each(seedsToRun(1))('seed %i', seed => {
  describe.each([2500, ...extendedCases(0, 8000)])('stops that are %i ms apart', apartMs => {
    test.each([
      [2, 4, 3],
      [2, 5, 3],
      [3, 5, 3],
      [3, 6, 3],
      [2, 3, 1]
    ])('%i of %i nodes with %i replicas leave, and no write fails or is lost', async (stopped, size, replicas) => {
      const { stop, expectAllKeys } = await stoppable(size, seed, { replicas })
      expect(await stop(indexes(stopped), apartMs)).toEqual({ left: stopped, reasons: [], failures: 0 })
      await expectAllKeys()
    })

    test.each([3, 5])('if all but one of %i nodes stop, one keeps its data and restores the majority', async size => {
      const { cluster, nodes, stop, expectAllKeys } = await stoppable(size, seed)
      const all = [...nodes.values()]
      expect(await stop(indexes(size - 1), apartMs)).toMatchObject({ left: size - 2, reasons: [saying('too few')] })
      cluster.start(all.findIndex(node => node.status().leaving?.state !== 'left'))
      await expectAllKeys()
    })
  })

  describe.each([1000, ...extendedCases(0, 2300, 5000)])('stopping all nodes %i ms apart', apartMs => {
    test.each([
      [1, 3],
      [2, 3],
      [3, 1],
      [3, 3],
      [5, 3]
    ])('%i nodes with %i replicas restart with every key', async (size, replicas) => {
      const { cluster, stop, expectAllKeys } = await stoppable(size, seed, { replicas })
      const { left, reasons } = await stop(indexes(size), apartMs, 15_000)
      expect(left).toBeLessThan(apartMs <= 1000 ? 1 : size)
      expect(reasons).toContainEqual(expect.stringMatching(/all members are stopping|only member/))
      cluster.start(0, { found: true, expect: size, partitions: 8, replicas, seeds: [] })
      for (const index of indexes(size).slice(1)) cluster.start(index, { seeds: [cluster.addressOf(0)] })
      await cluster.rest()
      await expectAllKeys()
    })
  })

  test.each(['surge', 'stop-first'])('a %s deploy that never waits for readiness keeps every key', async kind => {
    const { cluster, stop, expectAllKeys } = await stoppable(3, seed)
    for (const old of indexes(3)) {
      if (kind === 'surge') cluster.start(old + 3)
      expect(await stop([old])).toEqual({ left: 1, reasons: [], failures: 0 })
      if (kind === 'stop-first') cluster.start(old + 3)
    }
    await expectAllKeys()
  })

  test('the second of three nodes leaves too if a replacement arrives', async () => {
    const { cluster, sleep, stop, expectAllKeys } = await stoppable(3, seed)
    void sleep(12_000).then(() => cluster.start(3))
    expect(await stop([0, 1])).toEqual({ left: 2, reasons: [], failures: 0 })
    await expectAllKeys()
  })

  test.each([4, 5])('one of %i nodes waits until a silent peer has been replaced', async size => {
    const { cluster, stop, expectAllKeys } = await stoppable(size, seed)
    cluster.crash(1, true)
    expect(await stop([0], 0, 90_000)).toMatchObject({ left: 1 })
    await expectAllKeys()
  })

  test('a node does not wait for a grace period of an hour', async () => {
    const { cluster, stop } = await stoppable(5, seed, {
      partitions: 16,
      replication: { rereplicateAfterMs: 3_600_000 }
    })
    cluster.crash(1)
    expect(await stop([0])).toMatchObject({ reasons: [saying('a missing node')] })
  })

  test.each([1, 2])('one of three nodes closes if %i others are silent', async silent => {
    const { cluster, stop } = await stoppable(3, seed)
    for (const index of indexes(silent)) cluster.crash(index, true)
    expect(await stop([2])).toMatchObject({ reasons: [saying('majority')] })
  })

  test.each([
    ['paused', { kind: 'pauseRebalance' }],
    ['announced', { kind: 'announce', nodes: 9, timeoutMs: 3_600_000 }]
  ] as const)('two of five nodes close in turn and cost no majority if a rebalance is %s', async (word, change) => {
    const { simulation, nodes, stop, expectAllKeys } = await stoppable(5, seed)
    await simulation.settle(nodes.get(4)!.configure(change))
    const { reasons, failures } = await stop([0, 1], 0, 120_000)
    expect(reasons).toContainEqual(saying(word))
    expect(failures).toBe(0)
    await expectAllKeys()
  })

  test('a node closes if the other disks are full', async () => {
    let freeBytes = 2 ** 36
    const { simulation, stop } = await stoppable(4, seed, {
      gauge: () => ({
        capacity: () => Promise.resolve({ totalBytes: 2 ** 37, freeBytes }),
        usedBytes: () => Promise.resolve(0)
      })
    })
    freeBytes = 0
    await simulation.runFor(15_000)
    expect(await stop([0])).toMatchObject({ reasons: [saying('disk space')] })
  })

  test('a drain is not cut short while another node slowly sends one large replica', async () => {
    const { cluster, simulation, nodes, client } = await stoppable(4, seed, { partitions: 1 })
    await cluster.fill(client, 200, 'v'.repeat(60_000))
    const node = [...nodes.values()].find(({ replicas }) => replicas.get(0)?.isMember && !replicas.get(0)!.isLeading)!
    await simulation.settle(node.configure({ kind: 'transferRate', bytesPerSecond: 262_144 }))
    const result = node.leaveOrClose()
    await simulation.runFor(35_000)
    expect(node.status().drain).toMatchObject({ state: 'draining', leading: 0, copies: 1 })
    expect(await simulation.settle(result, 200_000)).toEqual({ left: true })
  })

  test('a drain is not cut short if one value takes 30 s to cross a link', async () => {
    const { cluster, simulation, nodes, client } = await stoppable(4, seed, { partitions: 1 })
    await cluster.fill(client, 3, 'v'.repeat(900_000))
    const members = [...nodes.values()].filter(({ replicas }) => replicas.get(0)?.isMember)
    const receiver = [...nodes.values()].find(node => !members.includes(node))!
    const senders = members.map(({ address }) => address)
    simulation.network.link([receiver.address], senders, { latencyMs: 100, bandwidthBytesPerMs: 30 })
    const node = members.find(({ replicas }) => !replicas.get(0)!.isLeading)!
    expect(await simulation.settle(node.leaveOrClose(), 300_000)).toEqual({ left: true })
  })
})

test.each([
  ['no status', null, 25_000],
  ['no transfers', {}, 25_000],
  ['no handovers', { transfers: {} }, 25_000],
  [
    'a transfer that never advances',
    { transfers: { pending: { ...NO_TRANSFERS.pending, copying: 1 }, standsStill: {} } },
    150_000
  ]
])('a node still gives up if a peer responds with %s', async (_name, status, limitMs) => {
  const { simulation, nodes } = await stoppable(4, 1, { partitions: 2 })
  const [node, peer] = [...nodes.values()].filter(({ replicas }) => replicas.get(0)?.isMember)
  await simulation.settle(node!.configure({ kind: 'pauseRebalance' }))
  const responses = vi.spyOn(peer!, 'recentStatus').mockReturnValue(status as never)
  expect(await simulation.settle(node!.leaveOrClose(), limitMs)).toEqual({ left: false, reason: saying('paused') })
  expect(responses).toHaveBeenCalled()
})

test.each([0, 5000])('close() after %i ms ends the attempt, whose reason is logged once', async afterMs => {
  const { simulation, nodes, watchWarnings } = await stoppable(4, 1)
  const [node, warnings] = [nodes.get(0)!, watchWarnings(/without leaving/)]
  await simulation.settle(node.configure({ kind: 'pauseRebalance' }))
  const first = node.leaveOrClose()
  await simulation.runFor(afterMs)
  const [result] = await simulation.settle(Promise.all([first, node.close()]), 1500)
  expect(result).toEqual({ left: false, reason: saying('was closed') })
  expect(await node.leaveOrClose()).toBe(result)
  expect(warnings()).toEqual([saying(result.reason!)])
})

test.each(['drain', 'leave'] as const)('a node leaves during and after %s()', async method => {
  const { simulation, nodes } = await stoppable(5, 1)
  const [during, after] = [nodes.get(0)!, nodes.get(1)!]
  expect(await simulation.settle(Promise.all([during[method](), during.leaveOrClose()]))).toContainEqual({ left: true })
  await simulation.settle(after[method]())
  expect(await simulation.settle(after.leaveOrClose())).toEqual({ left: true })
})

test('a closed node and a failed node say so', async () => {
  const { cluster, simulation, nodes } = await stoppable(3, 1)
  await simulation.settle(nodes.get(0)!.close())
  expect(await simulation.settle(nodes.get(0)!.leaveOrClose())).toEqual({ left: false, reason: saying('was closed') })
  const result = nodes.get(1)!.leaveOrClose()
  cluster.mayFail.add(1)
  nodes.get(1)!.membership.emit('halted', new MembershipError('MEMBERSHIP_STORAGE_FAILED', 'no disk'))
  expect(await simulation.settle(result, 1000)).toEqual({ left: false, reason: 'it has failed: no disk' })
})

test('a node that has not started or is still joining closes at once', async () => {
  const cluster = new StoreCluster({ seed: 1, size: 2, partitions: 1 })
  const { simulation } = cluster
  const { environment } = simulation.host(cluster.addressOf(0))
  const unstarted = new StoreNode({ environment }, { directory: 'data', found: true })
  const joining = cluster.start(1, { seeds: [cluster.addressOf(0)] })
  await simulation.runFor(1000)
  for (const node of [unstarted, joining]) {
    expect(await simulation.settle(node.leaveOrClose(), 1000)).toEqual({ left: false, reason: saying('not joined') })
    expect(node.status().state).toBe('closed')
  }
})

test('a cluster still forms after one of its first nodes has stopped', async () => {
  const cluster = new StoreCluster({ seed: 1, size: 3, partitions: 1 })
  cluster.start(0, { found: true, expect: 3, partitions: 1 })
  const node = cluster.start(1)
  await cluster.simulation.settle(cluster.starts.get(1)!)
  expect(await cluster.simulation.settle(node.leaveOrClose())).toEqual({ left: true })
  cluster.crash(1)
  cluster.start(2)
  cluster.start(3)
  await cluster.rest()
})
