/** Smoke tests of the multi-process benchmarks, at a small size. They check what is measured, never a speed. */
import { describe, expect, test } from 'vitest'
import { THIS_CHECKOUT } from '../../bench/compare/checkout.ts'
import { compareBench } from '../../bench/compare/compare.ts'
import { matrixBench } from '../../bench/matrix/matrix.ts'
import { queueBench } from '../../bench/peers/queue.ts'
import { enginesBench } from '../../bench/store/engines.ts'
import { failoverBench } from '../../bench/store/failover.ts'
import { scaleOutBench } from '../../bench/store/scale-out.ts'
import { sessionsBench } from '../../bench/store/sessions.ts'
import { startupBench } from '../../bench/store/startup.ts'
import { LINUX, POSIX } from '../../platform.ts'

describe('benchmarks', () => {
  test.runIf(LINUX)('matrix: rows pass their checks at both sizes, and the meter sees sends and reads', async () => {
    const only = ['count-all', 'consistent-*', 'http-scan', 'large-get', 'queue-list', 'index-query']
    // Keeps the default `restMs`, because records reach LevelDB only with the nodes' deferred writes.
    const rows = await matrixBench({ only, records: 100, keyShape: 'uuid', turns: 1, turnMs: 1 })
    expect(rows).toHaveLength(2 * 7)
    expect(rows.filter(({ failure, cpuUs }) => failure !== undefined || cpuUs === null)).toEqual([])
    const [small, large] = rows.filter(({ row }) => row === 'count-all')
    expect([small!.n, large!.n]).toEqual([100, 1000])
    expect(large!.reads).toBeGreaterThanOrEqual(1000)
    expect(large!.sends).toBeGreaterThan(0)
    expect(large!.growth! / (large!.cpuUs! / small!.cpuUs!)).toBeCloseTo(0.1, 1)
    expect(rows.findLast(({ row }) => row === 'large-get')!.bytes).toBeGreaterThan(19_000)
  })

  test('startup: measures the peers and every program', async () => {
    const rows = await startupBench({ runs: 1 })
    expect(rows.map(({ program }) => program)).toEqual(
      expect.arrayContaining([
        "import('bullmq')",
        'coterie get',
        'README, second run',
        'three nodes with 256 partitions, second run'
      ])
    )
    for (const { cpuMs } of rows) expect(cpuMs).toBeGreaterThan(0)
  })

  test('compare: has figures for each workload and checkout, and ratios to the other checkout', async () => {
    const inputs = { nodes: 1, partitions: 8, secret: true, clients: 2, keyBytes: 40 }
    const options = { ...inputs, against: [THIS_CHECKOUT], warmUpLimitMs: 300, windows: 1, windowMs: 400 }
    const rows = await compareBench({ ...options, workloads: ['put-if', 'put-watched'] })
    expect(rows[0]).toMatchObject({ table: 'settings', ...inputs, warmUpLimitMs: 300 })
    const figures = rows.filter(row => row.table === 'figures')
    expect(figures).toMatchObject(
      ['put-if', 'put-if', 'put-watched', 'put-watched'].map(workload => ({
        workload,
        errors: 0,
        warmUp: 'limit reached'
      }))
    )
    expect(rows.filter(row => row.table === 'ratios').map(({ rateRatio }) => rateRatio)).toEqual(
      [0, 2].map(index => expect.closeTo(figures[index]!.opsPerSecond! / figures[index + 1]!.opsPerSecond!, 1))
    )
  })

  test('compare: refuses a directory that is not a built checkout', async () => {
    await expect(compareBench({ against: [`${THIS_CHECKOUT}/test`] })).rejects.toMatchObject({ code: 'USAGE' })
  })

  test.runIf(POSIX)('compare: the probe finds everything that it counts', async () => {
    const rows = await compareBench({ mode: 'counts', warmUpLimitMs: 300, windowMs: 400 })
    const row = rows.find(row => row.table === 'counts')
    // System calls need perf.
    expect(Object.entries(row!).filter(([name, count]) => !count && name !== 'systemCalls')).toEqual([])
    // At least two nodes log each value of 100 bytes.
    expect(row!.walBytes).toBeGreaterThan(200)
    expect(row!.files).toBeGreaterThan(row!.serverFiles!)
  })

  test('queue: has a row for each part, and says that Redis is not replicated', async () => {
    const rows = await queueBench({ backlog: 1000, runs: 1, windowMs: 200 })
    const ours = rows.filter(({ system }) => system === 'coterie')
    expect(ours.map(({ table }) => table)).toEqual(['workers', 'empty', 'latency', 'backlog'])
    expect(ours[0]!['sixteenWorkersPerSecond']).toBeGreaterThan(0)
    for (const row of rows) if (row['system'] === 'bullmq') expect(row['promise']).toContain('not replicated')
  })

  test.runIf(LINUX)('scale-out: compares a cluster with the smallest one, its control and its variants', async () => {
    const size = { sizes: [3, 6], variantNodes: 6, partitions: 8, rounds: 1, windowMs: 200, warmUp: 32 }
    const rows = await scaleOutBench(size)
    expect(rows.map(({ table, nodes, workload }) => `${table} ${nodes} ${workload}`)).toEqual([
      ...['put', 'get', 'transfer'].map(workload => `cluster 3 ${workload}`),
      ...['cluster 6 put', 'control 6 put', 'variants 6 put-128', 'variants 6 batch', 'variants 6 tagged-batch'],
      ...['cluster 6 get', 'control 6 get', 'cluster 6 transfer', 'control 6 transfer', 'variants 6 tagged-transfer']
    ])
    for (const { errors, cpuUs, frames } of rows)
      expect([errors, Number(cpuUs) > 0, Number(frames) > 0]).toEqual([0, true, true])
    const [three, , , six, control, variant] = rows as unknown as Record<string, number>[]
    expect(six!.cpuRatio).toBeCloseTo(six!.cpuUs! / three!.cpuUs!)
    expect(six!.cpuRatioToControl).toBeCloseTo(six!.cpuUs! / control!.cpuUs!)
    expect(variant!.cpuRatio).toBeCloseTo(variant!.cpuUs! / six!.cpuUs!)
  })

  test('engines: one row for each engine and operation, with its ratio to LevelDB', async () => {
    const rows = await enginesBench({ rounds: 1, windowMs: 300, engines: ['level', 'lmdb'] })
    expect(rows.map(({ engine, operation }) => `${engine} ${operation}`)).toEqual([
      'level put',
      'lmdb put',
      'level get',
      'lmdb get',
      'level scan',
      'lmdb scan'
    ])
    for (const { engine, ratioToLevel } of rows) {
      if (engine === 'level') expect(ratioToLevel).toBe(1)
      else expect(ratioToLevel).toBeGreaterThan(0)
    }
  })

  test('failover: operations survive a kill, and the longest and median gaps are reported', async () => {
    const [row] = await failoverBench({ only: 'kill' })
    expect(row).toMatchObject({ scenario: 'kill', runs: 1, failed: 0 })
    expect(row!.undisturbedMs).toBeGreaterThan(0)
    expect(row!.medianGapMs).toBeGreaterThan(0)
    expect(row!.gapMs).toBeGreaterThanOrEqual(row!.medianGapMs)
    await expect(failoverBench({ only: 'nothing' })).rejects.toMatchObject({ code: 'USAGE' })
  })

  test('failover: a restarted zone costs no copy, unlike a node that is gone', async () => {
    expect(await failoverBench({ only: 'zone' })).toMatchObject([{ nodes: 6, copied: 0, failed: 0 }])
    const [vanished] = await failoverBench({ only: 'vanish' })
    expect(vanished).toMatchObject({ nodes: 5, failed: 0 })
    expect(vanished!.copied).toBeGreaterThan(0)
  })

  test('sessions: live clients keep their keys through a kill of the leader', async () => {
    const [row] = await sessionsBench(20, 'kill')
    expect(row).toMatchObject({ clients: 20, scenario: 'kill', lostKeys: 0 })
    expect(row!.deletedAfterMs).toBeGreaterThan(0)
    await expect(sessionsBench(20, 'nothing')).rejects.toMatchObject({ code: 'USAGE' })
  })
})
