/**
 * Small records and a stalled disk: a node's backlog is bounded by records, long before it reaches its limit on
 * bytes. A healthy disk is not affected.
 */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { RestoreControl } from '../../../../store/backup/restore-control.ts'
import { checkOptions } from '../../../../store/backup/work.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { NodeDisk } from '../../../../store/server/partitions/disk/node-disk.ts'
import { PartitionHost } from '../../../../store/server/partitions/host.ts'
import { WIRE_LIMITS } from '../../../../store/protocol/records/wire-limits.ts'
import { UnwrittenRecords } from '../../../../store/server/storage/wal/unwritten-records.ts'
import { seedsToRun } from '../../../effort.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 8
const OPTIONS = Object.freeze({ bytesInFlightMax: 32 * 2 ** 20 })
const RECORDS_MAX = 65_536
/** The size of a restore's batches. */
const BATCH = 4000
/** In most tests a record counts for this many, because the simulator's checks are slow. */
const WEIGHT = 100
/** More than a record adds to the size of its entry besides its value. */
const OVERHEAD_BYTES = 24
const DEADLINE_MS = 60_000
const STALL_MS = 20_000
/** One key of each partition. A batch writes it many times, because the simulated database is slow with many keys. */
const KEYS = Array.from({ length: PARTITIONS }, (_, partition) => {
  for (let key = 0; ; key++) if (partitionOf(Buffer.from(String(key)), PARTITIONS) === partition) return String(key)
})

afterEach(() => {
  vi.restoreAllMocks()
})

interface Restore {
  readonly cluster: StoreCluster
  readonly hosts: readonly PartitionHost[]
  /** Writes batches to a partition, one after another. */
  write(partition: number, batches: number, records: number, valueBytes?: number): Promise<void>
  /** Finishes the restore, and compares all replicas with the acknowledged writes. */
  finish(): Promise<void>
}

async function startRestore(seed: number): Promise<Restore> {
  const started = vi.spyOn(PartitionHost.prototype, 'start')
  const cluster = new StoreCluster({ seed, size: 3, partitions: PARTITIONS, segmentFiles: true })
  const { simulation } = cluster
  cluster.start(0, { ...OPTIONS, found: true, expect: 3, partitions: PARTITIONS, replicas: 3, seeds: [] })
  for (const index of [1, 2]) cluster.start(index, { ...OPTIONS, seeds: [cluster.addressOf(0)] })
  await simulation.settle(Promise.all(cluster.starts.values()))
  const client = await cluster.connect(DEADLINE_MS)
  const control = new RestoreControl(client[INTERNALS](), checkOptions({}, []))
  await simulation.settle(control.change({ kind: 'restoreCheck', number: 1, backup: 'backup' }))
  const start = { kind: 'restoreStart', number: 1, base: 2 ** 42, tokenEpoch: 1000 } as const
  const { epoch } = await simulation.settle(control.change(start))
  await cluster.rest()
  const model = new Map<string, string>()
  return {
    cluster,
    hosts: started.mock.contexts as PartitionHost[],
    async write(partition, batches, records, valueBytes = 0) {
      const key = KEYS[partition]!
      for (let batch = 0; batch < batches; batch++) {
        const value = String(batch).padEnd(valueBytes)
        const put = { kind: 'put', key: Buffer.from(key), value: Buffer.from(value) } as const
        const payload = { kind: 'write', operations: new Array<typeof put>(records).fill(put), restore: epoch } as const
        await client[INTERNALS]().runner.perform(payload, partition, 0, undefined)
        model.set(key, value)
      }
    },
    async finish() {
      await simulation.settle(control.change({ kind: 'restoreFinish', epoch }))
      expect(await simulation.settle(client.getMany([...model.keys()]))).toEqual([...model.values()])
      await cluster.rest()
      await cluster.compareData()
    }
  }
}

/** Holds all writes to the disks of some nodes, until the returned function is called. */
function stall(cluster: StoreCluster, nodes: readonly number[]): () => void {
  const held: (() => void)[] = []
  const spies = nodes.map(index => {
    const disk = cluster.simulation.host(cluster.addressOf(index)).disk('data')
    return vi
      .spyOn(disk, 'write')
      .mockImplementation((...write) => new Promise(resolve => held.push(() => resolve(disk.write(...write)))))
  })
  return () => {
    for (const spy of spies) spy.mockRestore()
    for (const write of held) write()
  }
}

function weighRecords(weight: number): void {
  const { get } = Object.getOwnPropertyDescriptor(UnwrittenRecords.prototype, 'count') as { get: () => number }
  vi.spyOn(UnwrittenRecords.prototype, 'count', 'get').mockImplementation(function (this: UnwrittenRecords) {
    return weight * get.call(this)
  })
}

const backlogOf = (hosts: readonly PartitionHost[]): number => Math.max(...hosts.map(host => host.unwrittenRecords))
const resentBy = (hosts: readonly PartitionHost[]): number => hosts.reduce((sum, host) => sum + host.bytesResent, 0)

describe.each(seedsToRun(1))('a restore outlasts a stalled disk within the limit (seed %i)', seed => {
  test.each([
    { name: 'on a leader', leads: true, valueBytes: 1000 },
    { name: 'on a follower', leads: false, valueBytes: 1000 },
    { name: 'on a follower that receives blocks', leads: false, valueBytes: 1 }
  ])('$name', async ({ leads, valueBytes }) => {
    weighRecords(WEIGHT)
    const restore = await startRestore(seed)
    const { cluster, hosts } = restore
    const partitions = [...KEYS.keys()].filter(index => cluster.nodes.get(2)!.replicas.get(index)!.isLeading === leads)
    const batches = Math.ceil((2 * RECORDS_MAX) / BATCH / partitions.length)
    const resume = stall(cluster, [2])
    const writing = Promise.all(
      partitions.map(partition => restore.write(partition, batches, BATCH / WEIGHT, valueBytes))
    )
    await cluster.simulation.runFor(STALL_MS)
    expect(backlogOf(hosts)).toBeGreaterThan(RECORDS_MAX)
    // The requests of one turn are admitted together.
    expect(backlogOf(hosts)).toBeLessThanOrEqual(RECORDS_MAX + partitions.length * BATCH)
    expect(resentBy(hosts), 'nothing is resent to a node that would drop it').toBe(0)
    resume()
    await cluster.simulation.settle(writing)
    await restore.finish()
    expect(backlogOf(hosts)).toBe(0)
    expect(resentBy(hosts)).toBeLessThan(((2 * RECORDS_MAX) / WEIGHT) * (valueBytes + OVERHEAD_BYTES))
  })
})

test('the largest batch passes, although it exceeds the limit', async () => {
  const restore = await startRestore(1)
  await restore.cluster.simulation.settle(restore.write(0, 1, WIRE_LIMITS.operationsPerWriteMax))
  await restore.finish()
  expect(resentBy(restore.hosts)).toBe(0)
})

test("leaders that have dropped each other's batches do not deadlock", async () => {
  const restore = await startRestore(1)
  const { cluster, hosts } = restore
  const records = WIRE_LIMITS.operationsPerWriteMax
  weighRecords(WEIGHT)
  const led = hosts.map(({ replicas }) => [...replicas].find(([, { isLeading }]) => isLeading)![0])
  const resume = stall(cluster, [0, 1, 2])
  const writing = Promise.all(led.map(partition => restore.write(partition, 2, records / WEIGHT)))
  await cluster.simulation.runFor(STALL_MS)
  expect(hosts.map(host => host.unwrittenRecords)).toEqual([records, records, records])
  resume()
  await cluster.simulation.settle(writing)
  await restore.finish()
})

test('healthy disks take a restore at its full pace', async () => {
  const restore = await startRestore(1)
  weighRecords(WEIGHT)
  const checked = vi.spyOn(NodeDisk.prototype, 'unwrittenRecords', 'get')
  // A restore has two batches in flight for each of eight partitions.
  const writing = Array.from({ length: 16 }, (_, worker) => restore.write(worker % 8, 2, BATCH / WEIGHT, 1000))
  await restore.cluster.simulation.settle(Promise.all(writing))
  const most = Math.max(...checked.mock.results.map(({ value }) => value as number))
  expect(most).toBeGreaterThan(0)
  expect(most).toBeLessThanOrEqual(RECORDS_MAX)
  await restore.finish()
  expect(resentBy(restore.hosts)).toBe(0)
})

test('a receiver of transfers drops chunks at the limit, and gets its replicas after the stall', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: PARTITIONS })
  const { simulation } = cluster
  await cluster.fill(await cluster.connect(), 240, '')
  // Chunks carry only what has been applied.
  await simulation.runFor(10_000)
  await cluster.rest()
  // One chunk exceeds the limit.
  weighRecords(RECORDS_MAX / 4)
  const added = vi.spyOn(UnwrittenRecords.prototype, 'add')
  const accepted = (): number => added.mock.calls.filter(([{ kind }]) => kind === 'items').length
  const sent = new Set<number>()
  cluster.onSent = (_, partition, message) => {
    if (message.kind === 'chunk' && message.items.length > 0) sent.add(partition)
  }
  cluster.start(3, OPTIONS)
  await simulation.run({ untilMs: simulation.nowMs + DEADLINE_MS, until: () => accepted() > 0 })
  const resume = stall(cluster, [3])
  await simulation.runFor(STALL_MS)
  expect(sent.size).toBeGreaterThan(2)
  // The first chunk may have reached the disk before the stall.
  expect(accepted()).toBeLessThanOrEqual(2)
  resume()
  await cluster.rest()
  await cluster.compareData()
})

test('a node above the limit refuses writes, but serves reads and renews locks', async () => {
  const cluster = await StoreCluster.formed({ seed: 1, size: 1, replicas: 1, partitions: PARTITIONS })
  const { simulation } = cluster
  const client = await cluster.connect(STALL_MS)
  const lock = await simulation.settle(client.lock('lock', { ttlMs: STALL_MS / 4 }))
  vi.spyOn(UnwrittenRecords.prototype, 'count', 'get').mockReturnValue(Infinity)
  await expect(simulation.settle(client.put('key', 'value'))).rejects.toThrow('records waiting to be written')
  expect(await simulation.settle(client.get('key'))).toBeUndefined()
  expect(lock.signal.aborted).toBe(false)
})
