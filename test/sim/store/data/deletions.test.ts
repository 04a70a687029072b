/** The deletion of released replicas in a whole cluster: it shares the work limit of transfers. */
import { afterEach, expect, test, vi } from 'vitest'
import { TransferRate } from '../../../../store/server/partitions/transfers/transfer-rate.ts'
import { STEP } from '../../../../store/server/storage/database/deleter.ts'
import { DELETION_WAIT } from '../../../../store/server/storage/engine.ts'
import { isDataKey } from '../../../../store/server/storage/base/layout.ts'
import { StoreCluster } from '../harness/cluster.ts'

/** Each of three nodes gives a quarter of the keys to a fourth, which takes more than one step to delete. */
const KEYS = 6 * STEP.records
const BATCH_KEYS = 1024
const TOTAL_BYTES = 2 ** 40

afterEach(() => {
  vi.restoreAllMocks()
})

/** Adds a node to a cluster, and returns before the others have deleted the replicas that they gave away. */
async function afterJoin() {
  const disk = { totalBytes: TOTAL_BYTES, freeBytes: TOTAL_BYTES }
  const gauge = () => ({ capacity: () => Promise.resolve({ ...disk }), usedBytes: () => Promise.resolve(0) })
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 8, gauge })
  const client = await cluster.connect()
  const { simulation } = cluster
  const puts = Array.from({ length: KEYS }, (_, key) => ({ type: 'put' as const, key: `key ${key}`, value: 'value' }))
  for (let at = 0; at < KEYS; at += BATCH_KEYS)
    await simulation.settle(client.batch(puts.slice(at, at + BATCH_KEYS), { atomic: false }))
  cluster.start(3)
  await cluster.rest()
  const deleting = () => [...cluster.nodes.values()].filter(({ storeId }) => cluster.oracle.strayOn(storeId))
  expect(deleting()).toHaveLength(3)
  return { cluster, simulation, disk, deleting }
}

/** Like `afterJoin`, with deletions that wait for the work limit for an hour. */
async function stalled() {
  const joined = await afterJoin()
  vi.spyOn(TransferRate.prototype, 'work', 'get').mockReturnValue({
    available: () => 0,
    availableInMs: () => 3_600_000
  })
  await joined.simulation.runFor(DELETION_WAIT.maxMs + 10_000)
  expect(joined.deleting()).toHaveLength(3)
  return joined
}

test('deleted records count towards the work limit', async () => {
  const { simulation, deleting } = await afterJoin()
  const worked = vi.spyOn(TransferRate.prototype, 'worked')
  await simulation.runFor(10_000)
  expect(deleting()).toEqual([])
  expect(worked).toHaveBeenCalledWith(expect.any(Number), { bytes: 0, records: STEP.records, replicas: 0 })
})

test('deletions wait for the work limit until the disk is short of space', async () => {
  const { simulation, disk, deleting } = await stalled()
  // This leaves 100 MiB above the reserve.
  disk.freeBytes = 2 * 2 ** 30 + 100 * 2 ** 20
  await simulation.runFor(10_000)
  expect(deleting()).toEqual([])
})

test('a node closes while a deletion waits for the work limit', async () => {
  const { simulation, deleting } = await stalled()
  const node = deleting()[0]!
  const closed = vi.fn()
  void node.close().then(closed)
  await simulation.runFor(30_000)
  expect(closed).toHaveBeenCalled()
})

test('a drained node has no records of its replicas left', async () => {
  const { cluster, simulation } = await afterJoin()
  const node = cluster.nodes.get(1)!
  const disk = simulation.host(node.address).disk('data')
  const records = (): number => [...disk.content.entries(undefined, false)].filter(([key]) => isDataKey(key)).length
  await simulation.run({ until: () => records() > STEP.records })
  const drained = node.drain()
  // Simulated deletions are faster than the polls of `drain`, so check the status after every event.
  await simulation.run({ until: () => node.status().drain!.state === 'drained', everyMs: 0 })
  expect(records()).toBe(0)
  await simulation.settle(drained)
})
