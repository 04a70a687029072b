/**
 * A preview of a crash names the partitions that the crash then makes unavailable, no more and no fewer. The clusters
 * have missing nodes, members that have just died, held repairs and running moves.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { NodeReport } from '../../../../store/health/member-states.ts'
import { summarizeReplicas } from '../../../../store/server/admin/own-status.ts'
import type { Client } from '../../../../store/client/client.ts'
import { forecast } from '../../../../store/http/reports/forecast.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster } from '../harness/cluster.ts'

const PARTITIONS = 16
const GRACE_MS = 16_000
/** Longer than an election, the removal of a member, and the expiry of a read lease. */
const RECOVERY_MS = 15_000

const KEYS = Array.from({ length: PARTITIONS }, (_, partition) => {
  for (let number = 0; ; number++) if (partitionOf(`key ${number}`, PARTITIONS) === partition) return `key ${number}`
})

const limitTransfers = ({ simulation, nodes }: StoreCluster): Promise<void> =>
  simulation.settle(nodes.get(0)!.configure({ kind: 'transferRate', bytesPerSecond: 262_144 }))

/** Each leaves node 0 running. */
const SITUATIONS: Readonly<Record<string, (cluster: StoreCluster) => Promise<unknown>>> = {
  'a healthy cluster': () => Promise.resolve(),
  'a member that has just died': cluster => Promise.resolve(cluster.crash(1, true)),
  'a missing node': async cluster => {
    cluster.crash(1)
    await cluster.simulation.runFor(GRACE_MS / 2)
  },
  'held repairs': async cluster => {
    const { simulation, nodes } = cluster
    await simulation.settle(nodes.get(0)!.configure({ kind: 'holdRepairs', durationMs: 3_600_000 }))
    cluster.crash(1)
    await simulation.runFor(2 * GRACE_MS)
  },
  'a running repair': async cluster => {
    await limitTransfers(cluster)
    cluster.crash(1)
    await runPastMoves(cluster)
  },
  'a running join': async cluster => {
    await limitTransfers(cluster)
    for (const index of [7, 8]) cluster.start(index)
    await runPastMoves(cluster)
  },
  'unavailable partitions': async cluster => {
    for (const index of [1, 2]) cluster.crash(index)
    await cluster.simulation.runFor(GRACE_MS / 2)
  }
}

/** Runs until some moves are done, and others are not. */
async function runPastMoves({ simulation, nodes }: StoreCluster): Promise<void> {
  const total = (field: 'planned' | 'done'): number =>
    [...nodes.values()].reduce((sum, node) => sum + node.status().rebalanceTotals[field], 0)
  const last = total('done') + 1 + Math.floor(simulation.random.between(0, 2))
  await simulation.run({ untilMs: simulation.nowMs + 120_000, until: () => total('done') >= last, everyMs: 50 })
  await simulation.runFor(simulation.random.between(0, 200))
  expect(total('done')).toBeLessThan(total('planned'))
}

async function unwritable({ simulation }: StoreCluster, client: Client): Promise<number[]> {
  const results = await simulation.settle(Promise.allSettled(KEYS.map(key => client.put(key, 'after'))))
  return results.flatMap(({ status }, partition) => (status === 'rejected' ? partition : []))
}

const ROWS = Object.keys(SITUATIONS).flatMap((name, at) =>
  seedsToRun(ifExtended(2, 1), 1 + 2 * at).map(seed => [name, seed] as const)
)

test.each(ROWS)('beside %s: seed %i', async (situation, seed) => {
  const options = { seed, size: 5 + (seed % 3), partitions: PARTITIONS, replication: { rereplicateAfterMs: GRACE_MS } }
  const cluster = await StoreCluster.filled(options, 64, 'v'.repeat(situation.includes('running') ? 60_000 : 1))
  const { simulation, nodes } = cluster
  const client = await cluster.connect(5000)
  await SITUATIONS[situation]!(cluster)

  const view = client.view!
  expect(view.epoch).toBe(nodes.get(0)!.status().epoch)
  const statuses = new Map(
    [...nodes.values()].map(node => [node.address, { ...node.status(), inventory: summarizeReplicas(node.replicas) }])
  )
  const reports = Object.values(view.addresses).map((node): NodeReport => {
    const status = statuses.get(node)
    return status === undefined ? { node, error: { code: 'STORE_DEADLINE_EXCEEDED', message: '' } } : { node, status }
  })
  const first = simulation.random.pick([...nodes.keys()])
  const victims =
    seed % 2 === 0 ? [first, simulation.random.pick([...nodes.keys()].filter(at => at !== first))] : [first]
  const preview = forecast(
    view,
    new URLSearchParams(victims.map(at => ['remove', cluster.addressOf(at)] as [string, string])),
    reports
  )

  for (const index of victims) cluster.crash(index, simulation.random.chance(0.5))
  await simulation.runFor(RECOVERY_MS)
  const unavailable = await unwritable(cluster, client)
  expect(preview.unavailable).toEqual(unavailable)
  expect(preview.warnings.some(warning => warning.includes('would be unavailable'))).toBe(unavailable.length > 0)
  if (unavailable.length > 0) expect(preview).toMatchObject({ faultTolerance: { nodes: 0 } })
  expect(preview.fewestLiveReplicas < 2).toBe(unavailable.length > 0)
})
