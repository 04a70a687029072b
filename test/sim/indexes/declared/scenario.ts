/**
 * One random run of a cluster with declared indexes (workload.ts), under the faults of the store's scenario. Halfway
 * through, the data is backed up, deleted together with its indexes, and restored, while listings wait for their next
 * page. At rest, every node must run exactly the versions of the catalog.
 */
import { delay, SeededRandom } from '../../../../membership/environment/index.ts'
import { hasTrait } from '../../../../store/base/error-traits.ts'
import type { Client } from '../../../../store/client/client.ts'
import { backUpToMemory, restoreOf } from '../../store/harness/memory-backup.ts'
import { StoreFaults } from '../../store/scenarios/faults.ts'
import { clusterOptionsOf } from '../../store/scenarios/scenario-options.ts'
import { DeclaredCluster } from './declared-cluster.ts'
import { DeclaredWorkload } from './workload.ts'

export interface DeclaredScenarioResult {
  readonly traceDigest: string
  readonly virtualMs: number
  readonly events: number
  readonly faults: Readonly<Record<string, number>>
  readonly operations: number
  readonly counts: DeclaredWorkload['counts']
}

const FAULT_PAUSE_MS = [200, 2000] as const
const RESTART_MS = 5000
const LIMIT_MS = 150_000

/** It always syncs, because the model has no place for an acknowledged write that is lost. */
export async function runDeclaredScenario(seed: number, durationMs: number): Promise<DeclaredScenarioResult> {
  const random = new SeededRandom(seed).fork('declared')
  const options = clusterOptionsOf(seed, 'sync')
  using cluster = new DeclaredCluster({
    ...options,
    size: 3 + (seed % 3),
    partitions: 1 << (seed % 4),
    // The records are far larger than those of the store's scenario. In half of the runs, an index can resume.
    replication: {
      ...options.replication,
      chunkBytes: 4096,
      logBytesMax: 20_000,
      logDiskBytes: 16_000_000,
      expiryStampMs: 300
    },
    logLengths: Math.floor(seed / 4) % 2 === 0 ? [512] : options.logLengths
  })
  const { simulation } = cluster
  const faults = new StoreFaults(cluster)
  const { victims } = faults
  await cluster.form()
  const db = await cluster.connect(random.pick([3000, 10_000]))
  const workload = new DeclaredWorkload({ clock: simulation.clock, random: random.fork('workload'), pauseMs: 100 }, db)
  let failure: Error | undefined
  workload.ended.catch((error: unknown) => (failure = error as Error))
  simulation.addInvariant(() => {
    if (failure !== undefined) throw failure
  })
  const disturbFor = async (ms: number): Promise<void> => {
    for (const end = simulation.nowMs + ms; simulation.nowMs < end;) {
      await simulation.runFor(random.between(...FAULT_PAUSE_MS))
      faults.disturb()
    }
  }

  await simulation.settle(workload.start())
  await disturbFor(durationMs / 2)
  const restoring = workload.holdDuring(() => backUpAndRestore(cluster, db, random.chance(0.5)))
  // Nodes may miss the restore, unless it needs them for a majority.
  const stopRestarts = restartRegularly(cluster, victims)
  await simulation.settle(restoring, LIMIT_MS)
  stopRestarts()
  await disturbFor(durationMs / 2)
  faults.heal()
  await simulation.settle(workload.stop(), LIMIT_MS)
  await simulation.run({ untilMs: simulation.nowMs + 120_000, until: () => victims.busy.size === 0, everyMs: 100 })
  await cluster.rest()
  if (victims.unexpected !== undefined) throw victims.unexpected
  await cluster.built(workload.indexes)
  const { counts } = workload
  const { traceDigest, nowMs: virtualMs, eventCount: events } = simulation
  const operations = counts.batches + counts.pages + counts.aggregates
  return { traceDigest, virtualMs, events, faults: victims.counts, operations, counts }
}

/** Starts the nodes that are down every few seconds, until the returned function is called. */
function restartRegularly({ simulation: { clock } }: DeclaredCluster, victims: StoreFaults['victims']): () => void {
  const restart = (): void => {
    for (const node of [...victims.down]) victims.restart(node)
    cancel = clock.setTimer(RESTART_MS, restart)
  }
  let cancel = clock.setTimer(RESTART_MS, restart)
  return () => cancel()
}

/** @param dropsIndexes true if only the backup has the indexes, and false if the restore finds them declared */
async function backUpAndRestore(cluster: DeclaredCluster, db: Client, dropsIndexes: boolean): Promise<Client> {
  const repeated = async <Result>(step: () => Promise<Result>): Promise<Result> => {
    for (;;) {
      try {
        return await step()
      } catch (error) {
        if (!hasTrait(error, 'transient') && !hasTrait(error, 'oneNode')) throw error
        await delay(cluster.simulation.clock, 500)
      }
    }
  }
  const backup = await repeated(() => backUpToMemory(db))
  if (dropsIndexes) for (const name of ['records', 'leases']) await db.dropIndex(name, { deadlineMs: LIMIT_MS })
  await db.clear({ deadlineMs: LIMIT_MS })
  await restoreOf(db, backup, { deadlineMs: LIMIT_MS }).intoEmptyCluster(0)
  return db
}
