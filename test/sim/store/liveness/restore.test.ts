/** Rule S26 for a restore: two sound nodes of three finish it, and serve its keys, whatever ails the third. */
import { expect, test } from 'vitest'
import { ranges } from '../../../../store/server/storage/base/layout.ts'
import type { Disk } from '../../../../store/testing/world/disk.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { memoryBackup, restoreOf } from '../harness/memory-backup.ts'
import { inflict, LASTING_FAULTS, type LastingFault } from '../scenarios/lasting-faults.ts'

const NODES = [0, 1, 2]
const VALUE = 'x'.repeat(100)
const ENTRIES = Array.from({ length: 400 }, (_, index) => [`key ${index}`, VALUE] as const)
/** The time in which the guarantees promise that a cluster works around a fault. */
const RECOVERY_MS = 45_000
/** How long each write to the storage engine takes, while the files of the log stay fast. */
const ENGINE_FAULTS = { 'engine-slow': 3000, 'engine-stalls': 15_000, 'engine-hung': 1e9 }

type Fault = LastingFault | keyof typeof ENGINE_FAULTS

const diskOf = (cluster: StoreCluster, index: number): Disk =>
  cluster.simulation.host(cluster.addressOf(index)).disk('data')

function sicken(cluster: StoreCluster, index: number, fault: Fault): void {
  if (fault in ENGINE_FAULTS) {
    const isOfLog = ({ key }: { key: Uint8Array }): boolean => key[0] === ranges.chunks.gte[0]
    const ms = ENGINE_FAULTS[fault as keyof typeof ENGINE_FAULTS]
    diskOf(cluster, index).holdMs = operations => (operations.every(isOfLog) ? 0 : ms)
  } else
    inflict(cluster, [{ index, fault: fault as LastingFault, core: NODES.filter(one => one !== index), weight: 1 }])
}

async function formed(seed: number): Promise<StoreCluster> {
  const cluster = await StoreCluster.formed({ seed, size: NODES.length, partitions: 16, segmentFiles: true })
  await cluster.rest()
  return cluster
}

const FAULTS = [...LASTING_FAULTS, ...Object.keys(ENGINE_FAULTS)] as readonly Fault[]
const RUNS = FAULTS.flatMap((fault, index) =>
  (['start', 'middle'] as const).flatMap(from => seedsToRun(1, 1 + index).map(seed => [fault, from, seed] as const))
)

const FAULTS_IN_CI: readonly Fault[] = ['killed', 'engine-slow', 'engine-stalls', 'engine-hung']

test.each(
  ifExtended(
    RUNS,
    RUNS.filter(([fault]) => FAULTS_IN_CI.includes(fault))
  )
)('a restore finishes beside the fault %s, from its %s (seed %i)', async (fault, from, seed) => {
  const cluster = await formed(seed)
  const client = await cluster.connect(RECOVERY_MS)
  let isSick = false
  const begin = (): void => {
    if (!isSick) sicken(cluster, seed % NODES.length, fault)
    isSick = true
  }
  if (from === 'start') begin()
  const restore = restoreOf(client, memoryBackup(ENTRIES), {
    bytesPerSecond: 20_000,
    onProgress: ({ fraction }) => fraction! > 0.3 && begin()
  })
  const { keys } = await cluster.simulation.settle(restore.intoEmptyCluster(0), RECOVERY_MS)
  expect([keys, isSick]).toEqual([ENTRIES.length, true])
  const values = await cluster.simulation.settle(client.getMany(ENTRIES.map(([key]) => key)))
  expect(values).toEqual(ENTRIES.map(([, value]) => value))
  // A node whose engine hangs never learns that the restore has finished.
  if (fault === 'engine-hung') await cluster.simulation.settle(client.waitFor('available', { deadlineMs: RECOVERY_MS }))
})

test.each(seedsToRun(ifExtended(2, 1)))(
  'the records of its progress do not excuse a slow disk (seed %i)',
  async seed => {
    const cluster = await StoreCluster.formed({ seed, size: NODES.length, partitions: 16 })
    const { simulation } = cluster
    await cluster.rest()
    // Many small partitions keep the disks busy for 90 s.
    const entries = Array.from({ length: 1000 }, (_, index) => [`key ${index}`, VALUE] as const)
    const backup = memoryBackup(entries, { partitionCount: 2048 })
    const restored = restoreOf(await cluster.connect(), backup, { bytesPerSecond: 1200 }).intoEmptyCluster(0)
    await simulation.runFor(25_000)
    // No write is slow enough to count as a stall.
    diskOf(cluster, seed % NODES.length).slowness = 150
    await simulation.runFor(RECOVERY_MS)
    const { replicas } = cluster.nodes.get(seed % NODES.length)!
    expect([...replicas.values()].filter(({ leader }) => leader !== undefined).length).toBe(0)
    expect(await simulation.settle(restored)).toMatchObject({ keys: entries.length })
  }
)

test('a node with an old view does not refuse the next step of a restore', async () => {
  const cluster = await formed(1)
  const { simulation, nodes } = cluster
  const [behind, sound] = [nodes.get(0)!, nodes.get(1)!]
  sicken(cluster, 0, 'engine-hung')
  await simulation.settle(sound.configure({ kind: 'restoreCheck', number: 1, backup: 'backup' }))
  const start = { kind: 'restoreStart', number: 1, base: 2 ** 42, tokenEpoch: 0 } as const
  await expect(simulation.settle(behind.configure(start))).rejects.toMatchObject({ code: 'STORE_DEADLINE_EXCEEDED' })
  await expect(simulation.settle(sound.configure({ ...start, number: 2 }))).rejects.toMatchObject({
    code: 'STORE_CHANGE_REFUSED'
  })
})

test("a restore adds no more to a hung disk's backlog than the node's limit", async () => {
  const bytesInFlightMax = 20_000
  const cluster = await formed(1)
  const { simulation } = cluster
  await simulation.settle(cluster.nodes.get(2)!.close())
  cluster.crash(2)
  const sick = cluster.start(2, { bytesInFlightMax })
  await cluster.rest()
  const entries = Array.from({ length: 1000 }, (_, index) => [`key ${index}`, VALUE.repeat(10)] as const)
  let most = 0
  simulation.addInvariant(() => void (most = Math.max(most, sick.status().memory.unwrittenBytes)))
  const restore = restoreOf(await cluster.connect(), memoryBackup(entries), {
    bytesPerSecond: 50_000,
    onProgress: () => sicken(cluster, 2, 'disk-hung')
  })
  await simulation.settle(restore.intoEmptyCluster(0))
  expect(most).toBeGreaterThan(bytesInFlightMax)
  // The message that crosses the limit is still admitted. A partition of the backup has about 32 KB.
  expect(most).toBeLessThan(bytesInFlightMax + 100_000)
})
