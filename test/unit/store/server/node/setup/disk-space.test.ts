/**
 * Measuring disks, the size of the reserve, and the space that a rebalance needs.
 * test/sim/store/rebalance/space.test.ts has whole clusters.
 */
import { randomBytes } from 'node:crypto'
import fs, { mkdir, mkdtemp, rm, symlink, utimes, writeFile } from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { silentLog } from '../../../../../../membership/environment/system.ts'
import type { StoreId } from '../../../../../../membership/model/configuration.ts'
import { openDiskGauge, openPluginDiskGauge } from '../../../../../../store/server/node/setup/disk-gauge.ts'
import { forecastSpace } from '../../../../../../store/health/space-forecast.ts'
import { reserveOf } from '../../../../../../store/protocol/cluster/disk-reserve.ts'
import { DiskMonitor } from '../../../../../../store/server/partitions/disk/disk-monitor.ts'
import { DiskQuotaTracker } from '../../../../../../store/server/replication/state/disk-quotas.ts'
import { binarySize } from '../../../../../../membership/base/words.ts'
import { Simulation } from '../../../../../../store/testing/world/simulation.ts'

const MIB = 2 ** 20
const GIB = 2 ** 30
const [A, B] = ['a', 'b'] as StoreId[] as [StoreId, StoreId]

async function temporary(): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'coterie-space-'))
  onTestFinished(() => rm(path, { recursive: true, force: true }))
  return path
}

describe('the gauge of a directory', () => {
  test('counts subdirectories, and follows no link but the directory itself', async () => {
    const root = await temporary()
    await mkdir(join(root, 'data', 'segments'), { recursive: true })
    for (const file of ['data/table', 'data/segments/1', 'outside'])
      await writeFile(join(root, file), randomBytes(MIB), { flush: true })
    await symlink(root, join(root, 'data', 'loop'), 'junction')
    await symlink(join(root, 'data'), join(root, 'link'), 'junction')
    const gauge = (await openDiskGauge(join(root, 'link')))!
    expect((await gauge.usedBytes()) / MIB).toBeCloseTo(2, 0)
    const { freeBytes, totalBytes } = await gauge.capacity()
    expect(freeBytes).toBeGreaterThan(0)
    expect(totalBytes).toBeGreaterThan(freeBytes)
  })

  test('counts in blocks, not in the much larger transfer size of virtiofs', async () => {
    const root = await temporary()
    const counts = { ...(await fs.statfs(root)), bsize: MIB, frsize: 4096, blocks: 1000, bavail: 300 }
    const spy = vi.spyOn(fs, 'statfs').mockResolvedValue(counts)
    syncBuiltinESMExports()
    onTestFinished(() => {
      spy.mockRestore()
      syncBuiltinESMExports()
    })
    expect(await (await openDiskGauge(root))!.capacity()).toEqual({ totalBytes: 4_096_000, freeBytes: 1_228_800 })
  })

  test('exists for a storage plugin only if the plugin has written a file there', async () => {
    const root = await temporary()
    const file = join(root, 'file')
    await writeFile(file, 'x')
    const openedAtMs = Date.now() - 3_600_000
    for (const path of [root, file]) expect(await openPluginDiskGauge(path, openedAtMs), path).toBeDefined()
    await utimes(file, 0, 0)
    for (const name of [root, join(file, 'below'), 'postgres://host/db', 'nul\0', 'long'.repeat(2000)]) {
      expect(await openPluginDiskGauge(name, openedAtMs), name).toBeUndefined()
    }
  })
})

test('the reserve suits small file systems and large ones', () => {
  expect(
    [16 * MIB, 64 * MIB, 500 * MIB, 10 * GIB, 100 * GIB, 2 ** 50].map(total => binarySize(reserveOf(total)))
  ).toEqual(['8.0 MiB', '32 MiB', '32 MiB', '614 MiB', '2.0 GiB', '2.0 GiB'])
})

test('a failed measurement is logged once and blocks nothing, and an idle disk is rarely measured', async () => {
  const simulation = new Simulation({ seed: 1 })
  const calls = { capacity: 0, usedBytes: 0, warn: 0 }
  let fails = true
  const guard = new DiskMonitor({
    clock: simulation.host('a:1').environment.clock,
    log: {
      ...silentLog,
      warn: () => {
        calls.warn++
      }
    },
    gauge: {
      capacity: () =>
        ++calls.capacity > 0 && fails
          ? Promise.reject(new Error('EIO'))
          : Promise.resolve({ totalBytes: 100 * GIB, freeBytes: 50 * GIB }),
      usedBytes: () => Promise.resolve(++calls.usedBytes)
    },
    pendingBytes: () => 0,
    measured: () => {}
  })
  await guard.start()
  await simulation.runFor(30_000)
  expect([guard.space, guard.headroomBytes, calls.warn]).toEqual([{ full: false, usedBytes: 1 }, Infinity, 1])
  fails = false
  await simulation.runFor(30_000)
  guard.stop()
  expect(guard.headroomBytes).toBe(48 * GIB)
  expect(calls.capacity).toBeLessThanOrEqual(16)
  expect(calls.usedBytes).toBe(2)
})

test('the report of a full peer expires unless it is repeated', () => {
  const room = new DiskQuotaTracker(A, () => {})
  room.changeView(
    new Map([
      [A, 'a:1'],
      [B, 'b:1']
    ])
  )
  const put = (): string | undefined =>
    room.admit([A, B], [{ kind: 'put', key: Buffer.from('key'), value: Buffer.from('value') }])?.code
  expect([room.report(0, B, 0), room.report(5000, B, 0)]).toEqual([true, false])
  expect([room.tick(14_000), put()]).toEqual([false, 'STORE_DISK_FULL'])
  expect([room.tick(15_000), put()]).toEqual([true, undefined])
})

test('a forecast spreads the live data over the replicas, and names the nodes that lack room', () => {
  const node = (storeId: string, disk: object): Parameters<typeof forecastSpace>[1][number] => ({
    storeId,
    replicas: 10,
    space: { liveBytes: 1000, full: false, ...disk }
  })
  const nodes = [
    node('roomy', { freeBytes: 251, reserveBytes: 50 }),
    node('tight', { freeBytes: 200, reserveBytes: 50 }),
    node('unmeasured', {}),
    node('full', { freeBytes: 60, reserveBytes: 50, full: true }),
    node('untouched', { freeBytes: 0, reserveBytes: 50, full: true })
  ]
  const moves = ['roomy', 'roomy', 'tight', 'tight', 'unmeasured', 'full', 'new'].map(to => ({ to: to as StoreId }))
  expect(forecastSpace(moves, nodes)).toEqual({
    bytes: 700,
    incomingBytes: new Map([
      ['roomy', 200],
      ['tight', 200],
      ['unmeasured', 100],
      ['full', 100],
      ['new', 100]
    ]),
    shortages: [
      { storeId: 'tight', neededBytes: 200, roomBytes: 150 },
      { storeId: 'full', neededBytes: 100, roomBytes: 0 }
    ]
  })
  expect(forecastSpace(moves, []).bytes).toBeUndefined()
})

test('formats sizes', () => {
  expect([0, 1023, 1024, 1536, 10 * 1024 - 1, MIB - 1, 20 * GIB].map(binarySize)).toEqual([
    '0 B',
    '1023 B',
    '1.0 KiB',
    '1.5 KiB',
    '10 KiB',
    '1.0 MiB',
    '20 GiB'
  ])
})
