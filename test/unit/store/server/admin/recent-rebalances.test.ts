import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { silentLog } from '../../../../../membership/environment/system.ts'
import { reportCluster } from '../../../../../store/health/cluster-report.ts'
import { listRebalances } from '../../../../../store/server/admin/recent-rebalances.ts'
import { type NodeStatus, RECENT_ONLY } from '../../../../../store/health/status.ts'
import { startNode } from '../../../../../store/index.ts'
import { PAGES_MAX, RebalanceStats } from '../../../../../store/server/partitions/transfers/rebalance-stats.ts'
import { runInTerminal } from '../../cli/terminal.ts'

const finished = (stats: RebalanceStats, from: number, to: number): RebalanceStats => {
  for (let epoch = from; epoch <= to; epoch++) stats.restore(epoch, { planned: 2, done: 2 })
  return stats
}

test('the recent rebalances are the last four that moved replicas, and whatever is still of interest', () => {
  const stats = finished(new RebalanceStats(), 1, 100)
  const plans = new Map([101, 102, 103, 104, 105].map(epoch => [epoch, { moves: 0, lowerBound: 0 }]))
  const epochs = (since: number, burst?: object): number[] =>
    listRebalances(stats, plans, since, burst as NodeStatus['burst']).rebalances.map(({ epoch }) => epoch)
  expect(epochs(0)).toHaveLength(105)
  expect(epochs(RECENT_ONLY)).toEqual([97, 98, 99, 100, 105])
  expect(epochs(96)).toEqual([96, 97, 98, 99, 100, 105])
  expect(epochs(RECENT_ONLY, { since: 96, epoch: 100 })).toEqual(epochs(96))
  stats.add(7, 'planned', 1)
  expect(epochs(RECENT_ONLY)).toEqual([7, 97, 98, 99, 100, 105])
})

async function oldNode() {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-rebalances-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const node = await startNode({ directory, dev: true }, { log: silentLog })
  onTestFinished(node.close)
  await node.waitFor('balanced')
  const epochs = vi.spyOn(RebalanceStats.prototype, 'epochs')
  node.status()
  const stats = epochs.mock.contexts[0] as RebalanceStats
  epochs.mockRestore()
  finished(stats, 1000, 1000 + PAGES_MAX)
  return node
}

test('pollers fetch only the recent rebalances, and everyone else gets all', async () => {
  const node = await oldNode()
  const db = await node.connect()
  onTestFinished(() => db.close())
  const get = async (path: string) => await (await fetch(`http://${node.address}${path}`)).text()
  const listed = async (path: string) => (JSON.parse(await get(path)) as { nodes: NodeStatus[] }).nodes[0]!
  const requests = vi.spyOn(node, 'recentStatus')

  const polled = [await listed('/status?rebalances=recent')]
  await node.waitFor('balanced')
  await db.waitFor('balanced')
  await runInTerminal(['status', '--node', node.address, '--wait', 'balanced'])
  for (const path of ['/overview', '/metrics', '/readyz']) await get(path)
  polled.push(...requests.mock.results.map(({ value }) => value as NodeStatus))
  for (const { rebalances } of polled) expect(rebalances.length).toBeLessThanOrEqual(5)
  const printed = async (...flags: string[]) => {
    const { out } = await runInTerminal(['status', '--node', node.address, '--json', ...flags])
    return (JSON.parse(out[0]!) as { nodes: NodeStatus[] }).nodes[0]!
  }
  const fetched = [listed('/status'), printed(), printed('--wait', 'balanced', '--all'), db.nodeStatus(node.address)]
  const reported: NodeStatus[] = []
  for (const waiter of [node, db])
    await waiter.waitFor('balanced', { onProgress: ({ nodes }) => void reported.push(...nodes) })
  expect(reported.length).toBeGreaterThanOrEqual(2)
  for (const status of [node.status(), ...reported, ...(await Promise.all(fetched))]) {
    expect(status.rebalances.length).toBeGreaterThanOrEqual(PAGES_MAX)
    expect(status).not.toHaveProperty('rebalancesSince')
  }
})

test('a report fetches the rest of a burst that began before the recent rebalances of a node', async () => {
  const node = await oldNode()
  const db = await node.connect()
  onTestFinished(() => db.close())
  const status = await db.nodeStatus(node.address)
  const burst = { ...status.burst!, since: 10, epoch: 30, lowerBound: 1 }
  const asked: unknown[] = []
  const query = async (_: unknown, since?: number) => {
    asked.push(since)
    return [{ node: node.address, status: { ...status, burst, rebalancesSince: since ?? 27 } }]
  }
  const { nodes } = await reportCluster(db.view, [], query, { now: () => 0, setTimer: () => () => {} })
  expect(asked).toEqual([undefined, 10])
  expect(nodes).toMatchObject([{ status: { rebalancesSince: 10 } }])
})
