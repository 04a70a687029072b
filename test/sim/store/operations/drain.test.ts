/**
 * Draining and leaving, with the ring's placement: no data stays behind, clients are not interrupted for long, and an
 * impossible drain is reported.
 *
 * Mutations caught: a drain finishes as soon as the store has no slots; a drain finishes while replicas remain; a drain
 * does not report that too few nodes remain; a drain does not notice its cancellation; an abandoned partial snapshot is
 * kept.
 */
import { expect, test } from 'vitest'
import type { StoreNode } from '../../../../store/server/node/node.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { addressOf, StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const PARTITIONS = 16
const KEYS = 60

const formed = (options: Partial<StoreClusterOptions> = {}): Promise<StoreCluster> =>
  StoreCluster.filled({ seed: 1, size: 5, partitions: PARTITIONS, ...options }, KEYS, 'x'.repeat(50))

/** True if a store still has a replica, is in a group, or leads. */
function usesOf(cluster: StoreCluster, index: number): string[] {
  const { storeId } = cluster.nodes.get(index)!
  const uses: string[] = []
  for (const node of cluster.nodes.values()) {
    for (const [partition, { group, data: copy, leader }] of node.replicas) {
      if (node.storeId === storeId && (copy !== undefined || leader !== undefined)) uses.push(`copy of ${partition}`)
      if (leader?.serving === true && group!.members.includes(storeId)) uses.push(`member of ${partition}`)
      if (leader?.serving === true && !leader.handover.allHaveBase()) uses.push(`${partition} is not complete`)
    }
  }
  return uses
}

test('a drain finishes when the node holds nothing, and leaving then moves no data', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  expect(node.status().drain).toMatchObject({ state: 'none' })
  await simulation.settle(node.drain())
  expect(usesOf(cluster, 1)).toEqual([])
  expect(node.status()).toMatchObject({
    drain: { state: 'drained', leading: 0, members: 0, copies: 0 },
    partitions: { seats: 0 }
  })
  await simulation.settle(node.leave())
  cluster.nodes.delete(1)
  await cluster.rest(5000)
  for (const { status } of [...cluster.nodes.values()].map(other => ({ status: other.status() }))) {
    expect(status.rebalances.at(-1)).toMatchObject({ planned: 0, snapshots: 0, duplicates: 0 })
  }
  await cluster.compareData()
})

test('a drain can be cancelled, and a restart cancels it', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  await simulation.settle(node.drain())
  await simulation.settle(node.undrain())
  await cluster.rest()
  expect(node.status()).toMatchObject({ drain: { state: 'none' } })
  expect(node.status().partitions.seats).toBeGreaterThan(0)

  // While another node is paused, no data can move to it, so the drain cannot finish.
  simulation.host(addressOf(2)).pause()
  const aborted = expect(node.drain()).rejects.toMatchObject({ code: 'STORE_ABORTED', definite: false })
  const begun = (): boolean => node.status().drain!.state === 'draining'
  expect(await simulation.run({ untilMs: simulation.nowMs + 5000, until: begun })).toBe('condition')
  await simulation.settle(node.undrain())
  simulation.host(addressOf(2)).resume()
  await simulation.settle(aborted)

  await simulation.settle(node.drain())
  cluster.crash(1)
  await simulation.runFor(5000)
  const restarted = cluster.start(1)
  await cluster.rest()
  expect(restarted.status().drain).toMatchObject({ state: 'none' })
  expect(restarted.status().partitions.seats).toBeGreaterThan(0)
  await cluster.compareData()
})

const weightOf = (node: StoreNode): number => node.membership.self.metadata.weight

test('a drain or an undrain whose signal has already fired changes nothing', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  const signal = AbortSignal.abort('too late')
  const aborted = { code: 'STORE_ABORTED', definite: true, cause: 'too late' }
  await simulation.settle(expect(node.drain({ signal })).rejects.toMatchObject(aborted))
  await simulation.settle(expect(node.leave({ signal })).rejects.toMatchObject(aborted))
  await simulation.settle(node.update({ weight: 2 }))
  expect(weightOf(node)).toBe(2)

  await simulation.settle(node.drain())
  await simulation.settle(expect(node.undrain({ signal })).rejects.toBe('too late'))
  await simulation.settle(node.update({ weight: 3 }))
  expect(weightOf(node)).toBe(0)
  await simulation.settle(node.undrain())
  expect(weightOf(node)).toBe(3)
})

test('a drain continues if its signal fires before the cluster has agreed', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  const caller = new AbortController()
  const draining = node.drain({ signal: caller.signal })
  caller.abort()
  await simulation.settle(expect(draining).rejects.toMatchObject({ code: 'STORE_ABORTED', definite: false }))
  await simulation.settle(node.update({ weight: 2 }))
  const isDrained = (): boolean => node.status().drain!.state === 'drained'
  expect(await simulation.run({ untilMs: simulation.nowMs + 60_000, until: isDrained, everyMs: 100 })).toBe('condition')
})

test.each(['MEMBERSHIP_REMOVED', 'STORE_ABORTED'])(
  'a node that is removed before its drain is agreed rejoins undrained, and can change its weight, after %s',
  async code => {
    const cluster = await formed()
    const { simulation } = cluster
    const node = cluster.nodes.get(1)!
    simulation.network.faults.partition([addressOf(1)], [0, 2, 3, 4].map(addressOf))
    const caller = new AbortController()
    const failed = expect(node.drain({ signal: caller.signal })).rejects.toMatchObject({ code })
    if (code === 'STORE_ABORTED') caller.abort()
    await simulation.runFor(30_000)
    simulation.network.faults.heal()
    await simulation.settle(failed)
    await cluster.rest(30_000)
    expect(node.status()).toMatchObject({ membership: 'member', drain: { state: 'none' } })
    await simulation.settle(node.update({ weight: 2 }))
    expect(weightOf(node)).toBe(2)
  }
)

test('a weight that was accepted behind a drain takes effect if the drain fails', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  simulation.network.faults.partition([addressOf(1)], [0, 2, 3, 4].map(addressOf))
  const failed = expect(node.drain()).rejects.toMatchObject({ code: 'MEMBERSHIP_REMOVED' })
  await simulation.settle(node.update({ weight: 2 }))
  await simulation.runFor(30_000)
  simulation.network.faults.heal()
  await simulation.settle(failed)
  await cluster.rest(30_000)
  await simulation.runFor(1000)
  expect(weightOf(node)).toBe(2)
})

test('a call with an invalid deadline or signal neither drains nor closes the node', async () => {
  const cluster = await formed()
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  const { epoch } = node.status()
  const invalid = { code: 'MEMBERSHIP_INVALID_OPTIONS' }
  for (const drain of [true, false]) {
    for (const options of [{ deadlineMs: -1 }, { deadlineMs: '5s' }, { signal: 'now' }])
      await simulation.settle(expect(node.leave({ drain, ...(options as object) })).rejects.toMatchObject(invalid))
  }
  await simulation.settle(expect(node.drain({ signal: 'now' as never })).rejects.toMatchObject(invalid))
  await cluster.rest()
  expect(node.status()).toMatchObject({ state: 'ready', epoch, drain: { state: 'none' } })
  await simulation.settle(node.update({ weight: 2 }))
  expect(weightOf(node)).toBe(2)
})

test('with too few other nodes a drain fails and changes nothing, and leaving moves only leadership', async () => {
  const cluster = await formed({ size: 3 })
  const { simulation } = cluster
  const node = cluster.nodes.get(1)!
  const { epoch } = node.status()
  await simulation.settle(expect(node.drain()).rejects.toMatchObject({ code: 'STORE_TOO_FEW_STORES', definite: true }))
  expect(node.status().epoch).toBe(epoch)
  await simulation.settle(node.leave())
  cluster.nodes.delete(1)
  const client = await cluster.connect(1000)
  await simulation.settle(Promise.all(Array.from({ length: KEYS }, (_, key) => client.put(`key ${key}`, 'later'))))
  // Without this node, no partition would have a majority.
  const other = cluster.nodes.get(2)!
  await simulation.settle(expect(other.leave()).rejects.toMatchObject({ code: 'STORE_TOO_FEW_STORES' }))
  expect(other.status().membership).toBe('member')
})

test('a drain that stalls because another store crashed reports it', async () => {
  const cluster = await formed({ size: 4, replication: { rereplicateAfterMs: 0, pauseMsMax: 1, patienceMs: 100_000 } })
  const { simulation } = cluster
  const failed = expect(cluster.nodes.get(1)!.drain()).rejects.toMatchObject({
    code: 'STORE_TOO_FEW_STORES',
    definite: false
  })
  cluster.crash(2)
  await simulation.settle(failed)
  cluster.start(2)
  await simulation.runFor(5000)
  await simulation.settle(cluster.nodes.get(1)!.drain())
  expect(usesOf(cluster, 1)).toEqual([])
})

test('a drain survives leader crashes', async () => {
  const cluster = await formed({ size: 6, seed: 3 })
  const { simulation } = cluster
  const drained = cluster.nodes.get(1)!.drain()
  await simulation.runFor(100)
  cluster.crash(2)
  await simulation.runFor(5000)
  cluster.start(2)
  await simulation.settle(drained)
  expect(usesOf(cluster, 1)).toEqual([])
  await cluster.rest()
  await cluster.compareData()
})

test('a store that is drained while receiving snapshots keeps no partial snapshot', async () => {
  for (const seed of seedsToRun(ifExtended(8, 2))) {
    const cluster = await StoreCluster.formed({
      seed,
      size: 4,
      partitions: 64,
      replication: { chunkBytes: 4096, transfersMax: 2 }
    })
    const client = await cluster.connect()
    const { simulation } = cluster
    for (let round = 0; round < 6; round++) {
      await simulation.settle(
        Promise.all(Array.from({ length: 60 }, (_, key) => client.put(`key ${round} ${key}`, 'x'.repeat(2000))))
      )
    }
    await cluster.rest()
    simulation.network.faults.setEverywhere({ latencyMs: 1, jitterMs: 40 })
    const joining = cluster.start(5)
    const isTaught = (): boolean => [...joining.replicas.values()].some(({ receiver }) => receiver.active)
    expect(await simulation.run({ untilMs: simulation.nowMs + 20_000, until: isTaught })).toBe('condition')
    await simulation.runFor(20 * (seed % 9))
    await simulation.settle(joining.drain(), 120_000)
    expect(isTaught()).toBe(false)
    expect(joining.status()).toMatchObject({ drain: { state: 'drained', copies: 0 } })
  }
})
