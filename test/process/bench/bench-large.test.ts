/** Smoke tests of the benchmarks on large data, at a tiny size. They check the rows and their ratios, never a speed. */
import { spawn } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { growthBench } from '../../bench/large/growth.ts'
import { movesBench } from '../../bench/large/moves.ts'
import { partitionsBench } from '../../bench/large/partitions.ts'
import { keyOf, paddedKey, RECORD_BYTES, VALUE_BYTES } from '../../bench/large/records.ts'
import type { Row } from '../../bench/large/report.ts'
import { scaleBench } from '../../bench/large/scale.ts'
import { untilIdle } from '../../bench/large/usage.ts'
import { ycsbBench } from '../../bench/large/ycsb.ts'
import { missingProgram, TABLE } from '../../bench/peers/postgres-cluster.ts'
import { PostgresServer } from '../../bench/peers/postgres-server.ts'
import { freePorts } from '../../bench/peers/server.ts'
import { EtcdCluster } from '../../bench/peers/etcd-cluster.ts'
import { Driver } from '../../bench/peers/driver.ts'
import { cpuTimeMs } from '../../bench/store/cpu-time.ts'
import { LINUX } from '../../platform.ts'

const TINY = { partitions: 8, windowMs: 50, putMs: 200 }

const names = (rows: readonly Row[]): unknown[] => rows.map(({ table, workload, after }) => workload ?? after ?? table)
const find = (rows: readonly Row[], table: string): Record<string, number> =>
  rows.findLast(row => row.table === table) as Record<string, number>

test.runIf(LINUX)('a process with short, rare bursts of work counts as idle', async () => {
  const bursts = `setInterval(() => {
    for (const start = process.cpuUsage(); process.cpuUsage(start).user + process.cpuUsage(start).system < 150_000; );
  }, 3000)`
  const child = spawn(process.execPath, ['-e', bursts], { stdio: 'ignore' })
  onTestFinished(() => {
    child.kill()
  })
  expect(await untilIdle([child.pid!], 30_000, 8000)).toBe(true)
})

test('ycsb without etcd measures Coterie and explains why there is no ratio', async () => {
  // The first call runs `getconf`, which needs PATH.
  cpuTimeMs(process.pid)
  vi.stubEnv('PATH', '')
  onTestFinished(() => {
    vi.unstubAllEnvs()
  })
  const rows = await ycsbBench({ ...TINY, sizes: [1500], parts: ['A', 'D', 'E', 'put'] })
  expect(names(rows)).toEqual(['load', 'A after load', 'A', 'D', 'put', 'puts', 'disk', 'E'])
  for (const row of rows.filter(({ table }) => table === 'throughput')) {
    expect(row).toMatchObject({ records: 1500, errors: 0, note: expect.stringContaining('etcd is not installed') })
    expect(row).not.toHaveProperty('ratioToEtcd')
  }
  expect(find(rows, 'puts').putMb).toBeGreaterThan(0)
  expect(find(rows, 'disk').diskOverLive).toBeGreaterThan(1)
})

test('rebalance with a size measures the move, its limit, the clients and the disks', async () => {
  const rows = await growthBench({ bytes: 2000 * RECORD_BYTES, waitMs: 200, partitions: TINY.partitions })
  expect(names(rows)).toEqual(['load', 'move', 'clients', 'move', 'delete'])
  const move = find(rows, 'move')
  expect(move.movedMb).toBe(2.434)
  expect(move.sentMb).toBeGreaterThan(move.movedMb! / 2)
  expect(move.ratioToLimit).toBeCloseTo(move.mbPerSecond! / move.limitMbPerSecond!, 2)
  expect(find(rows, 'clients').errors).toBe(0)
  expect(rows.filter(({ table }) => table === 'disk').map(({ liveMb }) => liveMb)).toEqual([2.028, 1.217, 0.608])
})

test('moves measures a join without and with clients, each from the loaded directories', async () => {
  const size = { recordsMax: 500, runs: 1, partitions: 8, warmUpMs: 2000, baselineMs: 2000, retentionMs: 0 }
  const rows = await movesBench({ parts: ['100b'], ...size })
  expect(rows).toMatchObject([
    { data: '100b', clients: 0, system: 'this', timeRatio: 1, cpuUntilIdleMs: expect.any(Number) },
    { clients: 8, clientRateRatio: expect.any(Number), clientP99Ratio: expect.any(Number), errors: 0 }
  ])
})

test('partitions measures both counts, and divides the first by the second', async () => {
  const rows = await partitionsBench({ counts: [8, 16], records: 500, runs: 1, warmUpMs: 1000, baselineMs: 2000 })
  expect(rows).toMatchObject([{ partitions: 8, errors: 0 }, { partitions: 16, errors: 0 }, { table: 'ratios' }])
  for (const name of ['emptyMoveCpuMs', 'loadCpuUsPerRecord', 'restartMs', 'moveMs'])
    expect(rows[2]![name], name).toBeCloseTo(Number(rows[0]![name]) / Number(rows[1]![name]))
}, 600_000)

test('scale runs every phase, also in several parts, and verifies the restored records', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-scale-test-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const options = { records: 3000, valueBytes: 1000, partitions: 8, windowMs: 300, quietMs: 0, directory }
  const first = await scaleBench({ ...options, until: 'grow' })
  await expect(scaleBench({ ...options, records: 3001 })).rejects.toThrow('has a run with 3000 records')
  const rows = await scaleBench(options)
  expect(rows.slice(0, 8)).toEqual(first)
  expect(rows.map(({ phase }) => phase).join(' ')).toBe(
    'load-1 load-2 overwrite read restart kill clients grow backup restore check verify'
  )
  expect(readdirSync(directory)).toEqual(['progress.json'])
  for (const { phase, failed = 0, allocatedMib, openFiles } of rows)
    expect([failed, Number(allocatedMib) > 0, Number(openFiles) > 0], String(phase)).toEqual([0, true, true])
  expect(rows.at(-1)).toMatchObject({ usPerRecord: expect.any(Number), diskOverLive: expect.any(Number) })
}, 600_000)

// The first build of the Go driver takes about a minute.
test('PostgreSQL, where it is installed: transfers use the same keys as on Coterie, and a wrong total fails', async ({
  skip
}) => {
  if (!LINUX || missingProgram('') !== undefined) return skip('PostgreSQL is not on the PATH')
  const { driver, note } = await Driver.build('postgres', () => {})
  if (driver === undefined) return skip(note)
  const server = await PostgresServer.start({ programs: '', port: (await freePorts(1))[0]! })
  onTestFinished(() => server.close())
  await server.query(TABLE)
  const job = { endpoint: server.url, workload: 'transfer', records: 2, keyBytes: 20 }
  await driver.prepare(job)
  const { errors } = await driver.run(job, { concurrency: 4, warmUpMs: 0, windowMs: 200, windows: 1 })
  expect(errors).toEqual({})
  await driver.check(job)
  expect(await server.query('SELECT key FROM items WHERE version > 1 ORDER BY key')).toEqual(
    ['0', '1'].map(name => paddedKey('account-2-', name, 20))
  )
  await server.query("UPDATE items SET value = '1'")
  await expect(driver.check(job)).rejects.toThrow('the accounts add up to 2')
})

describe('with etcd, where it is installed', () => {
  test('the Go driver writes the same records as the benchmark of Coterie', async ({ skip }) => {
    const { driver, note } = await Driver.build('etcd', () => {})
    if (driver === undefined) return skip(note)
    const cluster = await EtcdCluster.start()
    onTestFinished(() => cluster.close())
    await driver.load(cluster.leaderUrl, 1500, 4)
    const job = { endpoint: cluster.leaderUrl, workload: 'D', records: 1500 }
    const { inserted, errors } = await driver.run(job, { concurrency: 8, warmUpMs: 0, windowMs: 300, windows: 1 })
    expect(errors).toEqual({})
    expect(await cluster.leader.getAll().keys()).toEqual(
      Array.from({ length: 1500 + inserted }, (_, index) => keyOf(index)).sort()
    )
    expect(await cluster.leader.get(keyOf(0)).buffer()).toHaveLength(VALUE_BYTES)
  })

  test('ycsb has every part, in an order that leaves the scans for last', async () => {
    const rows = await ycsbBench({ ...TINY, sizes: [1000] })
    expect(names(rows)).toEqual([
      'restart',
      'put-1mb',
      'load',
      'A after load',
      'A',
      'B',
      'C',
      'D',
      'F',
      'put',
      'puts',
      'disk',
      'restart',
      'E'
    ])
    for (const { errors = 0, etcdErrors = 0 } of rows) expect([errors, etcdErrors]).toEqual([0, 0])
    expect(find(rows, 'restart').ratioToEmpty).toBeCloseTo(
      find(rows, 'restart').restartMs! / find(rows.slice(0, 1), 'restart').restartMs!,
      2
    )
    const scans = find(rows, 'throughput')
    if (scans.note === undefined)
      expect(scans.ratioToEtcd).toBeCloseTo(scans.opsPerSecond! / scans.etcdOpsPerSecond!, 2)
  })
})
