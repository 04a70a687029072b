/** Follows the procedures of the upgrade page with the processes of real releases, and with default options. */
import { copyFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { type Client, connect, restore } from '../../../store/index.ts'
import { LEVELS } from '../../../store/protocol/cluster/levels.ts'
import { startTestCluster } from '../../../store/testing/index.ts'
import { type InstalledRelease, loadRelease } from '../../../store/testing/verify/installed-release.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { expectJobs, writeJobs } from '../harness/killed-release-workload.ts'
import { NODE_INDEXES, OperatedCluster } from '../harness/operated-cluster.ts'
import { buildRelease, RELEASE_COMMITS } from '../harness/released-build.ts'
import { COUNTER, UpgradeLoad, WORK_QUEUE } from '../harness/upgrade-load.ts'
import type { Filing } from '../programs/upgrade-commands.ts'

const TIMEOUT_MS = 900_000
const LONG_TTL_MS = 86_400_000
const PLUGINS = [
  ...['--index', `docs=${resolve('dist/test/process/programs/upgrade-index.js')}`],
  ...['--commands', resolve('dist/test/process/programs/upgrade-commands.js')]
]

const installed = async (version: keyof typeof RELEASE_COMMITS): Promise<InstalledRelease> =>
  await loadRelease(await buildRelease(RELEASE_COMMITS[version]))

async function clientOf(release: Pick<InstalledRelease, 'connect'>, cluster: OperatedCluster): Promise<Client> {
  const db = await release.connect(cluster.addresses)
  onTestFinished(() => db.close())
  return db
}

/** Writes a key that outlasts the test. Returns a check of its remaining TTL. */
async function writeLongTtl(writer: Client): Promise<(reader: Client) => Promise<void>> {
  const writtenAt = performance.now()
  await writer.put('lasting', 'a day', { ttlMs: LONG_TTL_MS })
  return async reader => {
    const { ttlMs } = (await reader.getEntry('lasting'))!
    expect(ttlMs).toBeGreaterThan(LONG_TTL_MS - (performance.now() - writtenAt) - 1000)
    expect(ttlMs, 'a TTL is rounded up by at most 1/32').toBeLessThan(LONG_TTL_MS + LONG_TTL_MS / 31)
  }
}

/** Starts a worker whose first job runs until `release` is called. */
async function holdJob(db: Client): Promise<{ readonly runs: readonly string[]; readonly release: () => void }> {
  const queue = db.queue<string>('held')
  const runs: string[] = []
  const released = Promise.withResolvers<void>()
  const stop = new AbortController()
  await queue.add('first', { id: 'held' })
  const working = queue.work(
    async job => {
      await released.promise
      await job.transaction(tx => tx.put('held', job.value))
      runs.push(`${job.value}, attempt ${job.attempt}`)
    },
    { signal: stop.signal }
  )
  onTestFinished(async () => {
    released.resolve()
    stop.abort()
    await working
  })
  await expect.poll(() => queue.counts()).toMatchObject({ running: 1 })
  return { runs, release: released.resolve }
}

/** One call of each feature of level 7. */
function featuresOf(db: Client) {
  const filing: Filing = { key: '{desk}issue', queue: WORK_QUEUE, options: {} }
  return {
    index: () => db.createIndex('rounds', { prefix: 'docs/', fields: { round: 'number' } }),
    increment: () =>
      db.batch([
        { type: 'increment', key: COUNTER },
        { type: 'increment', key: 'batches' }
      ]),
    enqueue: () => db.run('file', filing, { tag: 'desk' }),
    schedule: () => db.queue('ticks').schedule('tick', 'tock', { cron: '* * * * * *' }),
    replace: () => db.queue('held').add('second', { id: 'held' })
  }
}

async function expectRefusals(db: Client, names: readonly (keyof ReturnType<typeof featuresOf>)[]): Promise<void> {
  const refusal = { code: 'STORE_UPGRADE_REQUIRED', message: expect.stringMatching('run coterie upgrade') as string }
  for (const name of names) {
    const expected = name === 'enqueue' ? { code: 'COMMAND_FAILED', cause: refusal } : refusal
    await expect(featuresOf(db)[name](), name).rejects.toMatchObject({ ...expected, definite: true })
  }
  expect(await db.getMany(['batches', '{desk}issue'])).toEqual([undefined, undefined])
}

/** Runs a worker until it has had two jobs of the schedule. */
async function expectTicks(db: Client): Promise<void> {
  const values: unknown[] = []
  const stop = new AbortController()
  const working = db.queue('ticks').work(({ value }) => void values.push(value), { signal: stop.signal })
  await expect.poll(() => values.slice(0, 2)).toEqual(['tock', 'tock'])
  stop.abort()
  await working
}

test(
  'an application of 0.8.0 works through a rolling upgrade, and beside the features of level 7',
  async () => {
    const released = await installed('0.8.0')
    const cluster = await OperatedCluster.form(released.cli, PLUGINS)
    const old = await clientOf(released, cluster)
    const expectLongTtl = await writeLongTtl(old)
    await writeJobs(old)
    const held = await holdJob(old)
    const load = new UpgradeLoad(old)
    await load.advance(100)
    await cluster.succeed(released.cli, 'backup', join(cluster.root, 'backup'))

    const db = await clientOf({ connect }, cluster)
    for (const index of NODE_INDEXES) {
      await expectRefusals(db, ['index', 'increment', 'schedule', 'replace'])
      await cluster.restart(index, CLI)
      await load.advance()
      if (index === 0) expect((await cluster.run(CLI, 'upgrade')).stderr).toMatch('STORE_CHANGE_REFUSED')
    }
    // The old release finds the index as the new one has left it.
    for (const cli of [released.cli, CLI]) {
      await cluster.restart(1, cli)
      await load.advance()
    }
    await expectRefusals(db, ['index', 'increment', 'enqueue', 'schedule', 'replace'])

    expect(await cluster.succeed(CLI, 'upgrade')).toMatch('Raised the level from 6 to 7')
    expect(await db.queue('ticks').schedules()).toEqual([])
    await expect(db.openIndex('rounds')).rejects.toMatchObject({ code: 'INDEX_UNKNOWN' })
    const features = featuresOf(db)
    const rounds = await features.index()
    const BATCHES = 50
    await Promise.all(Array.from({ length: BATCHES }, features.increment))
    load.counts.increments += BATCHES
    await features.enqueue()
    load.jobs.add('{desk}issue')
    await features.schedule()
    await expectTicks(old)
    await features.replace()
    held.release()
    await expect.poll(() => held.runs).toEqual(['first, attempt 1', 'second, attempt 1'])
    await load.advance(100)
    await load.finish()

    const { entries } = await rounds.find({ limit: 1000 })
    expect(new Map(entries.map(({ key, value }) => [key, (value as { round: number }).round]))).toEqual(load.documents)
    for (const client of [old, db]) {
      expect(await client.getMany(['batches', '{desk}issue', 'held'])).toEqual([String(BATCHES), 'filed', 'second'])
      await expectLongTtl(client)
      await expectJobs(client)
    }
    await cluster.succeed(CLI, 'check')
  },
  TIMEOUT_MS
)

test.each(['0.7.0', '0.2.0'] as const)(
  'a cluster of %s is stopped, starts with this release, rolls back to 0.8.0, and is raised',
  async version => {
    const [released, previous] = [await installed(version), await installed('0.8.0')]
    const hasJobs = version !== '0.2.0'
    const cluster = await OperatedCluster.form(released.cli)
    const old = await clientOf(released, cluster)
    const contents = new Map(Array.from({ length: 2000 }, (_, at) => [`docs/${at}`, JSON.stringify({ round: at })]))
    await Promise.all([...contents].map(([key, value]) => old.put(key, value)))
    const expectLongTtl = await writeLongTtl(old)
    if (hasJobs) await writeJobs(old)
    const expectWhole = async (db: Client): Promise<void> => {
      expect(new Map(await db.iterator({ prefix: 'docs/' }).all())).toEqual(contents)
      await expectLongTtl(db)
      if (hasJobs) await expectJobs(db)
    }
    const backup = join(cluster.root, 'backup')
    await cluster.succeed(released.cli, 'backup', backup)
    await old.put('expiring', '', { ttlMs: 3000 })
    await old.close()

    await cluster.stopAll()
    await cluster.startAll(CLI)
    for (const index of NODE_INDEXES) expect(cluster.logOf(index)).toMatch(/raised the cluster from level \d to 6/)
    await cluster.succeed(CLI, 'check')
    const db = await clientOf({ connect }, cluster)
    await expectWhole(db)
    await expect.poll(() => db.get('expiring')).toBeUndefined()

    for (const cli of [previous.cli, CLI]) {
      await cluster.restart(0, cli)
      await expectWhole(db)
    }
    expect(await cluster.succeed(CLI, 'upgrade')).toMatch(`Raised the level from 6 to ${LEVELS.max}`)
    expect(await (await featuresOf(db).index()).count()).toBe(contents.size)
    await expectWhole(db)

    if (version === '0.2.0') await copyFile(join(backup, 'manifest.json'), join(backup, 'manifest.copy.json'))
    await using restored = await startTestCluster()
    await restore(restored.db, backup, { keepTtl: true })
    await expectWhole(restored.db)
  },
  TIMEOUT_MS
)
