/**
 * One random run of a cluster with an index, under the faults of the store's scenario and under those of the index: its
 * `apply` throws and hangs, and a restart finds its files cut short, missing, or copied from another node.
 *
 * Every query is checked against the history of the writes. At rest, every copy of the index must equal its keys. A second
 * index has the keys of tenants (tenant-workload.ts), and a restart may bring it other code.
 */
import { type Clock, delay, SeededRandom } from '../../../membership/environment/index.ts'
import { partitionOf } from '../../../ring/index.ts'
import type { Client, CoterieNode, IndexDefinition, IndexStatus } from '../../../store/index.ts'
import type { Durability } from '../../../store/server/replication/protocol/effects.ts'
import { INDEX_NAME, INDEXED_PREFIX, IndexWorkload } from '../../../store/testing/verify/index-workload.ts'
import { StoreCluster } from '../store/harness/cluster.ts'
import { StoreFaults } from '../store/scenarios/faults.ts'
import { hasOverlaps } from '../store/oracles/overlaps.ts'
import { clusterOptionsOf } from '../store/scenarios/scenario-options.ts'
import { IndexFiles, simulatedIndex, type SimulatedIndexOptions } from './simulated-index.ts'
import { TENANT_BATCH_SIZE, TENANT_INDEX, TENANT_PREFIX, tenantQuery, TenantWorkload } from './tenant-workload.ts'

export interface IndexScenarioResult {
  readonly traceDigest: string
  readonly virtualMs: number
  readonly events: number
  readonly faults: Readonly<Record<string, number>>
  /** Writes and queries that succeeded. */
  readonly operations: number
  readonly queries: number
  readonly tenantQueries: number
}

const FAULT_PAUSE_MS = [200, 2000] as const
/** The time that an index at rest has for one more entry. */
const LAST_ENTRY_MS = 1000

export async function runIndexScenario(
  seed: number,
  durationMs: number,
  durability: Durability = 'sync'
): Promise<IndexScenarioResult> {
  const random = new SeededRandom(seed).fork('index')
  const files = new Map<number, IndexFiles>()
  const tenantFiles = new Map<number, IndexFiles>()
  const problems: string[] = []
  const problem = (sentence: string): void => void problems.push(sentence)
  let areFaultsOn = false

  function filesAtStart(files: Map<number, IndexFiles>, node: number): IndexFiles {
    const own = files.get(node)
    const fate = own === undefined ? 'none' : random.pick(['cut', 'cut', 'cut', 'old', 'none', 'copied'] as const)
    const found =
      fate === 'none'
        ? new IndexFiles()
        : fate === 'copied'
          ? random.pick([...files.values()]).without(0)
          : own!.without(random.below(fate === 'cut' ? 6 : own!.writes.length + 1))
    files.set(node, found)
    return found
  }

  const troubled = (node: number, clock: Clock): SimulatedIndexOptions => ({
    clock,
    changeMs: [0.05, 2][seed % 2]!,
    violated: problem,
    async duringApply() {
      if (areFaultsOn && random.chance(0.02)) await delay(clock, random.between(0, 1500))
      // One node alone throws, because a query rightly fails if all replicas do.
      if (areFaultsOn && node === 0 && random.chance(0.1)) throw new Error('a passing failure')
    }
  })

  function tenantIndex(node: number, clock: Clock): IndexDefinition {
    const fingerprint = areFaultsOn && random.chance(0.4) ? 'new' : 'old'
    return simulatedIndex({
      ...troubled(node, clock),
      prefix: TENANT_PREFIX,
      fingerprint,
      batchSize: TENANT_BATCH_SIZE,
      concurrent: Math.floor(seed / 2) % 2 === 0,
      files: () => filesAtStart(tenantFiles, node),
      query: tenantQuery(fingerprint, clock, problem)
    })
  }

  const options = clusterOptionsOf(seed, durability)
  const cluster: StoreCluster = new StoreCluster({
    ...options,
    // In half of the runs, the log reaches back far enough for an index to resume after a restart.
    ...(Math.floor(seed / 4) % 2 === 0 && {
      logLengths: [512],
      replication: { ...options.replication, logBytesMax: 4000 }
    }),
    indexes: (node, { clock }) => ({
      [INDEX_NAME]: simulatedIndex({ ...troubled(node, clock), files: () => filesAtStart(files, node) }),
      [TENANT_INDEX]: tenantIndex(node, clock)
    })
  })
  const { simulation } = cluster
  simulation.addInvariant(() => {
    if (problems.length > 0) throw new Error(problems[0])
  })
  const faults = new StoreFaults(cluster)
  await cluster.form()
  const clients = [await cluster.connect(), await cluster.connect(3000)]
  const workload = new IndexWorkload({ clock: simulation.clock, random: random.fork('workload'), problem })
  let isDone = false
  const tenants = new TenantWorkload({ clock: simulation.clock, random: random.fork('tenants'), problem })
  const working = Promise.all([
    ...clients.map(client => workload.run(client, () => isDone)),
    tenants.run(clients[0]!, () => isDone)
  ])

  if (random.chance(0.5))
    simulation.network.faults.setEverywhere({
      lossProbability: 0.02,
      duplicateProbability: 0.02,
      reorderProbability: 0.02
    })
  if (hasOverlaps(seed)) faults.startOverlaps()
  areFaultsOn = true
  for (const end = simulation.nowMs + durationMs; simulation.nowMs < end;) {
    await simulation.runFor(random.between(...FAULT_PAUSE_MS))
    faults.disturb()
  }
  areFaultsOn = false
  faults.heal()
  await simulation.runFor(3000)
  isDone = true
  await simulation.settle(working)
  const { victims } = faults
  await simulation.run({ untilMs: simulation.nowMs + 120_000, until: () => victims.busy.size === 0, everyMs: 100 })
  await cluster.rest()
  if (victims.unexpected !== undefined) throw victims.unexpected
  await cluster.compareData()
  if (!(await simulation.settle(workload.query(clients[0]!)))) problem('a query has timed out at rest')
  await simulation.runFor(3000)
  await compareCopies(cluster, clients[0]!, files, problem)
  if (problems.length > 0) throw new Error(`${problems[0]!}\n${simulation.failureReport()}`)
  const { queries, writes } = workload.report
  const { traceDigest, nowMs: virtualMs, eventCount: events } = simulation
  return {
    traceDigest,
    virtualMs,
    events,
    faults: victims.counts,
    operations: queries + writes,
    queries,
    tenantQueries: tenants.queries
  }
}

const statusOf = (node: Pick<CoterieNode, 'status'>): IndexStatus =>
  node.status().indexes!.find(({ name }) => name === INDEX_NAME)!

async function compareCopies(
  cluster: StoreCluster,
  client: Client,
  files: ReadonlyMap<number, IndexFiles>,
  problem: (sentence: string) => void
): Promise<void> {
  const { simulation, options } = cluster
  const { partitions } = options
  const entries = await simulation.settle(client.iterator({ prefix: INDEXED_PREFIX }).all())
  // Leadership may still return to a partition's first choice, and a new leader appends an entry.
  const hasNoLag = (): boolean => cluster.nodes.values().every(node => statusOf(node).lagEntries === 0)
  await simulation.run({ untilMs: simulation.nowMs + LAST_ENTRY_MS, until: hasNoLag, everyMs: 10 })
  const text = (rows: Iterable<unknown>): string => Array.from(rows, String).sort().join(' ')
  for (const [index, node] of cluster.nodes) {
    const { rows, positions } = files.get(index)!
    const status = statusOf(node)
    if (status.state !== 'current' || status.starting || status.lagEntries > 0)
      problem(`the index of ${node.address} is not at rest: ${JSON.stringify(status)}`)
    const held = [...node.replicas].filter(([, { data }]) => data !== undefined).map(([partition]) => partition)
    if (text(positions.keys()) !== text(held))
      problem(`${node.address} holds the partitions ${text(held)}, but has indexed ${text(positions.keys())}`)
    for (const partition of held) {
      const [found, keys] = [
        text(rows.get(partition) ?? []),
        text(entries.filter(([key]) => partitionOf(Buffer.from(key), partitions) === partition))
      ]
      if (found !== keys)
        problem(`partition ${partition} of ${node.address} has the rows ${found} for the keys ${keys}`)
    }
  }
}
