/**
 * The directories of a released cluster that was killed in the middle of writes open whole. They do so again after the
 * cluster has moved to the highest level and was killed once more. The backup of such a cluster can be restored.
 */
import { execFile, execFileSync } from 'node:child_process'
import { mkdtemp, readFile, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { brotliDecompressSync } from 'node:zlib'
import { expect, onTestFinished, test, vi } from 'vitest'
import { partitionOf } from '../../../ring/index.ts'
import type { Client } from '../../../store/client/client.ts'
import { connect } from '../../../store/client/connect.ts'
import { restore } from '../../../store/index.ts'
import { plainEntry } from '../../../store/server/log/entries.ts'
import { LEVELS } from '../../../store/protocol/cluster/levels.ts'
import { startTestCluster } from '../../../store/testing/index.ts'
import { WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { NodeProcess, runCli } from '../../../store/testing/verify/node-process.ts'
import { StoppedDirectory } from '../../../store/testing/verify/stopped-directory.ts'
import { extendedTest, ifExtended } from '../../extended.ts'
import { freeAddress } from '../../real-io.ts'
import {
  type Acknowledged,
  EPHEMERAL_KEY,
  expectJobs,
  fixedContents,
  incrementOnce,
  keysOf,
  LONG_TTL_MS,
  NODES,
  PARTITIONS,
  writeUntilKilled
} from '../harness/killed-release-workload.ts'
import { expectLevel7Records, expectLevel7Series, LEVEL_7_PREFIX } from '../harness/level-7-records.ts'

const RELEASES = [
  { version: '0.2.0', level: 1 },
  { version: '0.3.0', level: 2 },
  { version: '0.4.0', level: 3 },
  { version: '0.6.0', level: 4 },
  { version: '0.7.0', level: 5 },
  { version: '0.8.0', level: 6 },
  { version: '0.9.0', level: 7 }
]
/** The release whose cluster CI upgrades. It only opens those of the others. */
const UPGRADED = RELEASES.findLast(({ level }) => level < LEVELS.max)!

/** The level from which a cluster has recorded its clocks, so that downtime counts toward TTLs. */
const DOWNTIME_LEVEL = 6
/** Under a year, because the nodes share one machine, whose clock alone cannot prove more. */
const DOWNTIME_MS = 300 * 86_400_000
const ttlAfterDowntime = (level: number): number => LONG_TTL_MS - (level < DOWNTIME_LEVEL ? 0 : DOWNTIME_MS)

async function newRoot(): Promise<string> {
  const root = await mkdtemp(join(tmpdir(), 'coterie-killed-'))
  onTestFinished(() => rm(root, { recursive: true, force: true }))
  return root
}

async function unpack(version: string): Promise<string> {
  const root = await newRoot()
  await promisify(execFile)('tar', ['-xzf', `test/fixtures/killed-${version}.tar.gz`, '-C', root])
  return root
}

const readAcknowledged = async (root: string, name = 'acknowledged.json'): Promise<Acknowledged> =>
  JSON.parse(await readFile(join(root, name), 'utf8')) as Acknowledged

/** Sets the wall clock of new processes to `DOWNTIME_MS` after the kill, whenever the test runs. */
async function setClocks(root: string): Promise<void> {
  const { mtimeMs } = await stat(join(root, 'acknowledged.json'))
  const code = `const { now } = Date; Date.now = () => now() + ${Math.round(mtimeMs + DOWNTIME_MS - Date.now())}`
  vi.stubEnv('NODE_OPTIONS', `--import data:text/javascript,${encodeURIComponent(code)}`)
  onTestFinished(() => void vi.unstubAllEnvs())
}

/** Starts the first `count` nodes at new addresses. */
async function launch(root: string, count: number, flags: readonly string[] = []) {
  const nodes: NodeProcess[] = []
  const kill = (): Promise<unknown> => Promise.all(nodes.map(node => node.kill()))
  onTestFinished(async () => void (await kill()))
  const address = await freeAddress()
  for (let index = 0; index < count; index++) {
    const args = index === 0 ? ['--listen', address] : ['--listen', '127.0.0.1:0', '--seed', address]
    nodes.push(new NodeProcess(['--directory', join(root, `node-${index}`), ...args, ...flags]))
  }
  return { nodes, address, kill }
}

async function start(root: string, count = NODES, flags?: readonly string[]) {
  const { nodes, address, kill } = await launch(root, count, flags)
  await Promise.all(nodes.map(node => node.event('ready')))
  const client = await connect([address], { deadlineMs: WAIT_TIMEOUT_MS })
  onTestFinished(() => client.close())
  return { client, address, kill }
}

/** Checks that a run's keys are exactly its acknowledged writes, and all or nothing of each write in flight. */
async function expectWhole(
  client: Client,
  run: string,
  acknowledged: Acknowledged,
  ttlMs = LONG_TTL_MS
): Promise<Record<string, string>> {
  expect(await incrementOnce(client, run), 'a retry gets the stored result').toEqual({ value: 1 })
  await expect.poll(() => client.get(`${run}/ttl/short`)).toBeUndefined()
  const leftMs = (await client.getEntry(`${run}/ttl/long`))!.ttlMs!
  expect(leftMs).toBeGreaterThan(0.99 * ttlMs)
  expect(leftMs, 'a TTL is rounded up by at most 1/32').toBeLessThan(ttlMs + LONG_TTL_MS / 31)
  const found = Object.fromEntries(await client.iterator({ prefix: `${run}/` }).all())
  const expected = fixedContents(run)
  for (const [series, count] of Object.entries(acknowledged)) {
    const written = keysOf(series, count).some(key => key in found) ? count + 1 : count
    for (let number = 0; number < written; number++)
      for (const key of keysOf(series, number)) expected[key] = String(number)
  }
  expect(found).toEqual(expected)
  expect(await client.getMany(Object.keys(expected))).toEqual(Object.values(expected))
  return found
}

/** Checks that every job of `writeRecords` is in its state, and that its ephemeral key is deleted. */
async function expectRecords(client: Client): Promise<void> {
  await expectJobs(client)
  await expect.poll(() => client.get(EPHEMERAL_KEY)).toBeUndefined()
}

async function expectOpensWhole(root: string, level: number, flags?: readonly string[]): Promise<void> {
  const old = await readAcknowledged(root)
  await setClocks(root)
  const { client } = await start(root, NODES, flags)
  await expectWhole(client, 'old', old, ttlAfterDowntime(level))
  // Level 1 had no jobs or ephemeral keys.
  if (level > 1) await expectRecords(client)
  if (level >= 7) {
    await expectLevel7Series(client, await readAcknowledged(root, 'acknowledged-7.json'))
    await expectLevel7Records(client, 'waiting')
  }
  expect(await client.check()).toMatchObject({ ok: true, damage: [] })
}

test.each(RELEASES.filter(release => release !== UPGRADED))(
  'a killed cluster of $version opens whole',
  async ({ version, level }) => {
    await expectOpensWhole(await unpack(version), level)
  }
)

test.each(ifExtended(RELEASES, [UPGRADED]))(
  'a killed cluster of $version opens whole, is upgraded, and survives another kill',
  async release => {
    const { version, level } = release
    const root = await unpack(version)
    const old = await readAcknowledged(root)
    await setClocks(root)
    const ttlMs = ttlAfterDowntime(level)

    const first = await start(root)
    const recovered = await expectWhole(first.client, 'old', old, ttlMs)
    const { stdout } = await runCli([
      'upgrade',
      '--node',
      first.address,
      '--deadline',
      `${WAIT_TIMEOUT_MS}ms`,
      '--json'
    ])
    expect(JSON.parse(stdout)).toMatchObject({
      raised: level < LEVELS.max,
      from: Math.max(level, LEVELS.min),
      to: LEVELS.max
    })
    const expectSameReplicas = async (client: Client): Promise<void> => {
      expect(await client.check()).toMatchObject({ ok: true, damage: [] })
    }
    const later = await writeUntilKilled(first.client, 'new', {
      settle: () => expectSameReplicas(first.client),
      kill: first.kill
    })

    const { client, address } = await start(root)
    expect(await client.nodeStatus(address)).toMatchObject({ level: LEVELS.max })
    expect(await expectWhole(client, 'old', old, ttlMs)).toEqual(recovered)
    await expectWhole(client, 'new', later)
    // Level 1 had no jobs or ephemeral keys.
    if (level > 1) await expectRecords(client)
    // No lock of an interrupted transaction is left.
    const inFlight = Object.entries({ ...old, ...later }).flatMap(([series, count]) => keysOf(series, count))
    await client.batch(inFlight.map(key => ({ type: 'del', key })))
    await expectSameReplicas(client)
  }
)

extendedTest.each(RELEASES.filter(({ level }) => level < LEVELS.min))(
  'a majority of $version opens whole, although it is killed while it raises the level',
  async ({ version }) => {
    const root = await unpack(version)
    const old = await readAcknowledged(root)
    // The nodes wait for the third until the failure detector removes it.
    const flags = ['--preset', 'test']
    const raising = await launch(root, NODES - 1, [...flags, '--log', 'json', '--log-level', 'info'])
    await expect.poll(() => raising.nodes[0]!.errors, { interval: 1 }).toContain('raising the cluster')
    await raising.kill()
    const { client, address } = await start(root, NODES - 1, flags)
    expect(await client.nodeStatus(address)).toMatchObject({ level: LEVELS.min })
    await expectWhole(client, 'old', old)
  }
)

test('a killed cluster of 0.8.0 on SQLite, which libsql wrote, opens whole', async () => {
  const root = await newRoot()
  // Each node has data both in its database file and in SQLite's log.
  const input = brotliDecompressSync(await readFile('test/fixtures/killed-0.8.0-sqlite.tar.br'))
  execFileSync('tar', ['-x', '-C', root], { input })
  await expectOpensWhole(root, 6, ['--storage', 'sqlite'])
})

test('the killed cluster of 0.3.0 holds the ephemeral key that its restart must delete', async () => {
  const stopped = await StoppedDirectory.open(join(await unpack('0.3.0'), 'node-0'))
  onTestFinished(() => stopped.close())
  const key = Buffer.from(EPHEMERAL_KEY)
  const { entries } = stopped.partitions.get(partitionOf(key, PARTITIONS))!
  const operations = entries.map(plainEntry).flatMap(({ body }) => (body.kind === 'write' && body.operations) || [])
  expect(operations.filter(operation => key.equals(operation.key)).map(({ kind }) => kind)).toEqual(['put'])
})

test.each(RELEASES.slice(1))('a backup of $version is restored with its keys and jobs', async ({ version, level }) => {
  const root = await unpack(version)
  const cluster = await startTestCluster({ partitions: 4 })
  onTestFinished(() => cluster.close())
  await restore(cluster.db, join(root, 'backup'), { keepTtl: true })
  // The backup was taken before the run's last fixed writes.
  const { 'old/ttl/long': _long, 'old/counter': _counter, ...early } = fixedContents('old')
  const entries = await cluster.db.iterator().all()
  expect(Object.fromEntries(entries.filter(([key]) => !key.startsWith(LEVEL_7_PREFIX)))).toEqual({
    ...early,
    'old/deleted': 'deleted',
    'old/large/late': 'overwritten'
  })
  await expectRecords(cluster.db)
  if (level >= 7) await expectLevel7Records(cluster.db, 'delayed')
})
