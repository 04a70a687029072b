/**
 * Clusters on SQLite, LMDB and RocksDB, and one that mixes them with LevelDB. All processes are killed during writes
 * and restarted, and every acknowledged write must survive.
 *
 * Mutation caught: an engine does not wait for the disk, or tears a batch.
 */
import { expect, onTestFinished, test } from 'vitest'
import { ENGINES } from '../../../examples/engines/index.ts'
import { checkHistory } from '../../../store/testing/verify/checker.ts'
import { extendedCases, ifExtended } from '../../extended.ts'
import { connected } from '../harness/cluster.ts'
import { EngineCluster } from '../harness/engine-cluster.ts'
import { load, missing, Traffic } from '../harness/traffic.ts'

const PARTITIONS = 8
const NAMES = Object.keys(ENGINES)
const CLUSTERS = [['level', ...NAMES], ...extendedCases(...NAMES.map(name => [name, name, name]))]

test.each(CLUSTERS)('%s, %s, %s: loses no acknowledged write when all nodes are killed', async (...engines) => {
  const cluster = await EngineCluster.form(engines, PARTITIONS)
  onTestFinished(() => cluster.close())
  const client = await connected(cluster.addresses)
  await load(client)
  const traffic = new Traffic([client], 1)
  for (let kill = 0; kill < ifExtended(3, 1); kill++) {
    await traffic.progress(200)
    await cluster.kill()
    await cluster.restart()
  }
  await traffic.progress(200)
  expect(checkHistory((await traffic.stop()).history)).toEqual({ ok: true })
  expect(await missing(client)).toEqual([])
})
