/** Queues in backups, and in the target of a restore (rules B7, B10 and Q4). */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { encodeManifest, readManifest } from '../../../../store/backup/manifest.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { ShardReader } from '../../../../store/client/queue/inspect.ts'
import { writeRecords } from '../../../../store/client/requests/records.ts'
import { backup, type Client, type Job, restore } from '../../../../store/index.ts'
import { dueOf, PATHS, shardOfJob, shardPrefix } from '../../../../store/protocol/queue/queue-records.ts'
import { startTestCluster } from '../../../../store/testing/index.ts'
import { FIXTURE, scratchPaths } from './scratch.ts'

const newPath = scratchPaths()
const DAY_MS = 24 * 3_600_000
const DELAY_MS = 1000 * DAY_MS
const NOT_EMPTY = { code: 'STORE_NOT_EMPTY', message: expect.stringContaining('jobs in the queue "jobs"') as string }

async function start(partitions = 4): Promise<Client> {
  const cluster = await startTestCluster({ partitions })
  onTestFinished(() => cluster.close())
  return cluster.db
}

async function setAge(directory: string, ageMs: number): Promise<void> {
  const { checksum: _, ...contents } = await readManifest(directory)
  writeFileSync(join(directory, 'manifest.json'), encodeManifest({ ...contents, takenAt: Date.now() - ageMs }).text)
}

const readerOf = (db: Client, id: string): ShardReader =>
  new ShardReader(db[INTERNALS]().runner, shardPrefix('jobs', shardOfJob(id)))

/** Runs a worker until it has handled this many jobs. Returns their values and attempts. */
async function handle(db: Client, count: number, handler?: (job: Job) => unknown): Promise<string[]> {
  const [stop, seen] = [new AbortController(), [] as string[]]
  const counted = (job: Job): unknown => {
    if (seen.push(`${String(job.value)} ${job.attempt}`) === count) stop.abort()
    return handler?.(job)
  }
  await db.queue('jobs').work(counted, { signal: stop.signal, onError: () => {} })
  return seen.sort()
}

/** Each function leaves one job in its state. */
const STATES = {
  dead: async (db: Client) => {
    await db.queue('jobs').add('dead', { id: 'dead', attempts: 1 })
    await handle(db, 1, () => Promise.reject(new Error('no data')))
  },
  running: async (db: Client) => {
    await db.queue('jobs').add('running', { id: 'running' })
    await new Promise(started => {
      const handler = (): Promise<void> => new Promise(() => started(undefined))
      db.queue('jobs')
        .work(handler)
        .catch(error => expect(error).toMatchObject({ code: 'STORE_CLOSED' }))
    })
  },
  waiting: (db: Client) => db.queue('jobs').add('waiting', { id: 'waiting' }),
  delayed: (db: Client) => db.queue('jobs').add('delayed', { id: 'delayed', delayMs: DELAY_MS }),
  // The client dies after the commit, before it has told the shard.
  inbox: async (db: Client, delayMs = 0) => {
    const { runner } = db[INTERNALS]()
    const perform = runner.perform.bind(runner)
    await new Promise<void>((resolve, reject) => {
      runner.perform = (payload, ...rest) => {
        if (payload.kind !== 'run') return perform(payload, ...rest)
        runner.perform = perform
        resolve()
        return Promise.reject(new Error('the client has died'))
      }
      db.transaction(tx => tx.enqueue('jobs', 'inbox', { id: 'inbox', delayMs })).catch(reject)
    })
  }
}

describe('a backup with a job in each state', () => {
  const directory = newPath()

  beforeAll(async () => {
    const cluster = await startTestCluster({ partitions: 8 })
    try {
      for (const add of Object.values(STATES)) await add(cluster.db)
      await backup(cluster.db, directory)
    } finally {
      await cluster.close()
    }
  })

  async function restored(partitions: number, ageMs: number, keepTtl = false): Promise<Client> {
    await setAge(directory, ageMs)
    const db = await start(partitions)
    // The clocks of the shards may have run out, but they are not the user's keys.
    expect(await restore(db, directory, { keepTtl })).toMatchObject({ expired: 0 })
    return db
  }

  test.each([1, 32])('is restored into a cluster with %i partitions', async partitions => {
    const db = await restored(partitions, DAY_MS)
    const queue = db.queue('jobs')
    expect(await db.queues()).toEqual(['jobs'])
    expect(await db.keys().all()).toEqual([])
    expect((await readerOf(db, 'inbox').state()).inbox).toHaveLength(1)
    // The lease of the running job has expired since the backup.
    expect(await queue.counts()).toMatchObject({ waiting: 3, delayed: 1, running: 0, dead: 1 })
    expect(await queue.get('dead')).toMatchObject({ state: 'dead', error: { message: 'no data' } })
    await queue.add('again', { id: 'waiting' })
    expect(await queue.retry('dead')).toBe(true)
    expect(await handle(db, 4)).toEqual(['again 1', 'dead 1', 'inbox 1', 'running 2'])
    expect(await queue.counts()).toMatchObject({ waiting: 0, delayed: 1, running: 0, dead: 0 })
  })

  test.each([
    { keepTtl: false, daysLeft: 600 },
    { keepTtl: true, daysLeft: 1000 }
  ])(
    'has $daysLeft of 1000 days of delay left after 400 days, with keepTtl $keepTtl',
    async ({ keepTtl, daysLeft }) => {
      const state = await readerOf(await restored(2, 400 * DAY_MS, keepTtl), 'delayed').state()
      expect(dueOf(state.head, state).inMs! / DAY_MS).toBeCloseTo(daysLeft, 1)
    }
  )

  test('delivers a job whose delay has ended since the backup', async () => {
    expect(await handle(await restored(2, 2 * DELAY_MS), 4)).toContain('delayed 1')
  })

  test('adds no job when it is restored with a prefix', async () => {
    const db = await start()
    expect(await restore(db, directory, { prefix: '' })).toMatchObject({ keys: 0 })
    expect(await db.queues()).toEqual([])
  })
})

test('the delay of a job in the inbox runs while the backup is on disk', async () => {
  const [source, target, directory] = [await start(), await start(), newPath()]
  await STATES.inbox(source, DAY_MS)
  await backup(source, directory)
  await setAge(directory, 2 * DAY_MS)
  await restore(target, directory)
  expect(await target.queue('jobs').get('inbox')).toMatchObject({ state: 'waiting' })
  expect(await target.queue('jobs').purge('delayed')).toBe(0)
  expect(await handle(target, 1)).toEqual(['inbox 1'])
})

test('a shard from a backup of level 6 gets its delay clock without a command', async () => {
  const [source, target, directory] = [await start(), await start(), newPath()]
  await STATES.delayed(source)
  const { hasDelayClock: _, ...head } = (await readerOf(source, 'delayed').state()).head
  const keyOf = (path: string): Buffer => Buffer.from(shardPrefix('jobs', shardOfJob('delayed')) + path)
  const asAtLevel6 = [
    { kind: 'put', key: keyOf(PATHS.head), value: Buffer.from(JSON.stringify(head)) },
    { kind: 'del', key: keyOf(PATHS.delayClock(head.clockEnd)) }
  ] as const
  await writeRecords(source[INTERNALS]().runner, [...asAtLevel6], undefined)
  await backup(source, directory)
  await restore(target, directory)
  const reader = readerOf(target, 'delayed')
  await vi.waitFor(async () => expect((await reader.state()).head.hasDelayClock).toBe(true), { timeout: 30_000 })
})

test('a schedule continues after a restore, and keeps a cluster from being overwritten', async () => {
  const [source, target, directory] = [await start(), await start(8), newPath()]
  await source.queue('jobs').schedule('often', 'tick', { cron: '* * * * * *' })
  await backup(source, directory)
  await expect(restore(source, directory)).rejects.toMatchObject({
    code: 'STORE_NOT_EMPTY',
    message: expect.stringContaining('schedules in') as string
  })
  await restore(target, directory, { keepTtl: true })
  expect(await target.queue('jobs').schedules()).toEqual(await source.queue('jobs').schedules())
  const times = new Set<unknown>()
  expect(await handle(target, 2, job => times.add(job.scheduledAt))).toEqual(['tick 1', 'tick 1'])
  expect(times.size).toBe(2)
})

describe('a full restore', () => {
  test.each(Object.entries(STATES))('refuses a cluster with one job: %s', async (id, add) => {
    const db = await start()
    await add(db)
    await expect(restore(db, FIXTURE)).rejects.toMatchObject(NOT_EMPTY)
    expect(await db.queue('jobs').get(id)).toMatchObject({ value: id })
  })

  test('keeps a job of a new queue that arrives after the first check', async () => {
    const db = await start()
    const queues = db.queues.bind(db)
    db.queues = async options => {
      db.queues = queues
      const names = await queues(options)
      await STATES.waiting(db)
      return names
    }
    await expect(restore(db, FIXTURE)).rejects.toMatchObject(NOT_EMPTY)
    expect(await handle(db, 1)).toEqual(['waiting 1'])
  })

  test('accepts a cluster whose queues are empty again', async () => {
    const db = await start()
    await STATES.waiting(db)
    await handle(db, 1)
    expect(await restore(db, FIXTURE)).toMatchObject({ complete: true })
  })
})

test('a removed queue stays removed after a restore, until it gets a job', async () => {
  const [source, target, directory] = [await start(), await start(8), newPath()]
  await STATES.dead(source)
  await source.queue('jobs').remove()
  await backup(source, directory)
  await restore(target, directory)
  expect(await target.queues()).toEqual([])
  await STATES.waiting(target)
  expect([await target.queues(), await handle(target, 1)]).toEqual([['jobs'], ['waiting 1']])
})
