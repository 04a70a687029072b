/**
 * Rolls a cluster with full logs back to a real release, and upgrades it again. Logs in 0.4.0 are a quarter as long.
 *
 * The earlier release founds the cluster, because this release would found it at a level that allows no rollback.
 */
import { expect, onTestFinished, test } from 'vitest'
import { connect } from '../../store/index.ts'
import { loadRelease } from '../../store/testing/verify/installed-release.ts'
import { CLI, runCli } from '../../store/testing/verify/node-process.ts'
import { ProcessCluster } from '../../store/testing/verify/process-cluster.ts'
import { buildRelease, COMMIT_0_4_0, COMMIT_0_5_0, COMMIT_0_6_0 } from './released-build.ts'

const COUNTERS = Array.from({ length: 50 }, (_, at) => `{${at % 2}}counter ${at}`)

const RELEASES = [
  ['0.4.0', COMMIT_0_4_0],
  ['0.5.0', COMMIT_0_5_0],
  ['0.6.0', COMMIT_0_6_0]
]

test.each(RELEASES)(
  '%s: nodes that are killed and change their release under load apply each increment once',
  async (_, commit) => {
    const released = await loadRelease(await buildRelease(commit))
    const cluster = await ProcessCluster.form({
      nodes: 3,
      partitions: 256,
      waitsForMissingNodes: true,
      cli: released.cli
    })
    onTestFinished(() => cluster.close())
    const db = await connect([...cluster.addresses], { deadlineMs: 120_000 })
    onTestFinished(() => db.close())
    let count = 0

    /** A round adds 25 entries to each of two logs. */
    async function increment(rounds: number): Promise<void> {
      for (let round = 0; round < rounds; round++) {
        const values = await Promise.all(COUNTERS.map(key => db.increment(key)))
        expect(new Set(values)).toEqual(new Set([++count]))
      }
    }

    for (const index of [0, 1, 2]) {
      await cluster.node(index).kill()
      await cluster.restartWith(index, CLI).event('ready')
      await db.waitFor('balanced', { deadlineMs: 120_000 })
    }
    await increment(200)
    for (const cli of [released.cli, CLI]) {
      for (const index of [0, 1, 2]) {
        // The node misses more than a short log, and less than a long one.
        await Promise.all([increment(60), cluster.node(index).kill()])
        await Promise.all([increment(20), cluster.restartWith(index, cli).event('ready')])
        await db.waitFor('balanced', { deadlineMs: 120_000 })
      }
      expect(await runCli(['check', '--node', cluster.address(0)])).toMatchObject({ code: 0 })
    }
  },
  900_000
)
