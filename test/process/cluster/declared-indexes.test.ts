/** Declared indexes on real processes, judged by the model of the simulator (../../sim/indexes/declared/workload.ts). */
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { createRealClock, SeededRandom } from '../../../membership/environment/index.ts'
import { backup, restore } from '../../../store/index.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { seedsToRun } from '../../effort.ts'
import { DeclaredWorkload } from '../../sim/indexes/declared/workload.ts'
import { connected, formCluster } from '../harness/cluster.ts'

test.each(seedsToRun(1))('seed %i: pages are right through a join, kills, new versions and a restore', async seed => {
  const random = new SeededRandom(seed)
  const cluster = await formCluster({ nodes: 3, partitions: 8, waitsForMissingNodes: true })
  const db = await connected(cluster.addresses)
  const workload = new DeclaredWorkload({ clock: createRealClock(), random: random.fork('workload'), pauseMs: 40 }, db)
  const { counts } = workload
  /** Runs an event, and then lets the workload read some pages and declare a version. */
  const after = async (event: () => Promise<unknown>): Promise<void> => {
    await Promise.race([workload.ended, event()])
    const { pages, versions } = counts
    const missing = (): Promise<string | undefined> =>
      Promise.resolve(counts.pages > pages + 10 && counts.versions > versions ? undefined : JSON.stringify(counts))
    await Promise.race([workload.ended, eventually(WAIT_TIMEOUT_MS, missing)])
  }
  const restart = (node: number): Promise<unknown> => cluster.restart(node).event('ready')

  await after(() => workload.start())
  await after(() => cluster.grow(1))
  const victim = random.below(cluster.size)
  await after(() => cluster.node(victim).kill())
  await after(() => restart(victim))
  await after(async () => {
    await cluster.killAll()
    await Promise.all(cluster.addresses.map((_, node) => restart(node)))
  })
  await after(() =>
    workload.holdDuring(async () => {
      const directory = join(cluster.root, 'backup')
      await backup(db, directory)
      await cluster.killAll()
      const restored = await connected((await formCluster({ nodes: 1, replicas: 1, partitions: 2 })).addresses)
      await restore(restored, directory)
      return restored
    })
  )
  await workload.stop()
  expect(Math.min(counts.listings, counts.aggregates, counts.expiries)).toBeGreaterThan(0)
})
