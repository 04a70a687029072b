/** `waitFor` on a client that reaches one node. The simulator has no HTTP, so a second client makes that node's report. */
import { describe, expect, test, vi } from 'vitest'
import { seedsToRun } from '../../../effort.ts'
import { reportCluster } from '../../../../store/health/cluster-report.ts'
import type { ReportOfNode } from '../../../../store/health/reach.ts'
import { WAIT_GOALS } from '../../../../store/health/wait.ts'
import { Client } from '../../../../store/client/client.ts'
import type { ByteClient } from '../../../../store/http/data/keys.ts'
import { fetchReports } from '../../../../store/http/reports/members.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'
import { indexes } from '../scenarios/stopping.ts'

async function behindTunnel(seed: number, size: number, hidden = indexes(size).slice(1)) {
  const cluster = await StoreCluster.filled({ seed, size, partitions: 8 }, 8, 'value')
  const { simulation } = cluster
  const inside = (await cluster.connect()) as unknown as ByteClient
  const { transport, clock, random, log } = simulation.client('outside')
  const fetchReport = vi.fn(async (): Promise<ReportOfNode | undefined> => {
    const { nodes, health } = await reportCluster(inside.view, [], asked => fetchReports(inside, asked), clock)
    return { health, statuses: nodes.filter(report => 'status' in report) }
  })
  const addresses = hidden.map(index => cluster.addressOf(index))
  simulation.network.faults.block(['outside'], addresses)
  const db = new Client({ transport, clock, random, log, fetchReport }, { seeds: [cluster.addressOf(0)] })
  await simulation.settle(db.open())
  return { cluster, simulation, db, fetchReport }
}

describe.each(seedsToRun(ifExtended(3, 1)))('seed %i', seed => {
  test.each([2, 3, 7])('every goal is met with %i nodes, also after a join', async size => {
    const { cluster, simulation, db } = await behindTunnel(seed, size)
    simulation.network.faults.block(['outside'], [cluster.addressOf(size)])
    cluster.start(size)
    await simulation.settle(cluster.starts.get(size)!)
    for (const goal of WAIT_GOALS.toReversed()) {
      const health = await simulation.settle(db.waitFor(goal))
      expect(health).toMatchObject({ state: 'healthy', nodes: { present: size + 1 } })
      expect(health.findings).toContainEqual(expect.objectContaining({ kind: 'out-of-reach', severity: 'note' }))
      expect(cluster.unrest() ?? '').not.toMatch(/settled/)
    }
  })

  test.each([false, true])('a node that is down (silently: %s) keeps the cluster from being healthy', async silent => {
    const { cluster, simulation, db } = await behindTunnel(seed, 3)
    const wait = (goal: 'available' | 'healthy') => simulation.settle(db.waitFor(goal, { deadlineMs: 30_000 }))
    cluster.crash(2, silent)
    await expect(wait('healthy')).rejects.toThrow(/1 of 3 nodes has been missing/)
    expect(await wait('available')).toMatchObject({ state: 'degraded' })
    cluster.crash(1, silent)
    await expect(wait('available')).rejects.toThrow(/No key can be read/)
    for (const index of [1, 2]) cluster.start(index)
    await simulation.settle(db.waitFor('healthy'))
  })

  test('a report lists all rebalances only for onProgress', async () => {
    const { simulation, db, fetchReport } = await behindTunnel(seed, 3)
    await simulation.settle(db.waitFor('available'))
    expect(fetchReport).toHaveBeenLastCalledWith(expect.anything(), expect.anything(), 'recent')
    await simulation.settle(db.waitFor('available', { onProgress: () => {} }))
    expect(fetchReport).toHaveBeenLastCalledWith(expect.anything(), expect.anything(), 'all')
  })

  test('without a report, the error names the nodes that are out of reach', async () => {
    const { simulation, db, fetchReport } = await behindTunnel(seed, 3)
    fetchReport.mockResolvedValue(undefined)
    await expect(simulation.settle(db.waitFor('available', { deadlineMs: 10_000 }))).rejects.toThrow(
      /cannot reach 2 of 3 nodes/
    )
  })

  test('a client that reaches every running node needs no report', async () => {
    const { cluster, simulation, db, fetchReport } = await behindTunnel(seed, 3, [])
    await simulation.settle(db.waitFor('balanced'))
    cluster.crash(2)
    await simulation.settle(db.waitFor('available'))
    expect(fetchReport).not.toHaveBeenCalled()
  })
})
