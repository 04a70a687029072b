/** The calls for schedules, and what becomes of their jobs in a healthy cluster (rules Q17 and Q21). */
import { expect, test } from 'vitest'
import { INTERNALS } from '../../../../../store/client/internals.ts'
import { runScheduleStep } from '../../../../../store/client/queue/schedules.ts'
import { runCommand } from '../../../../../store/client/requests/commands.ts'
import { readRecord, writeRecords } from '../../../../../store/client/requests/records.ts'
import { type Job, RetryLaterError } from '../../../../../store/index.ts'
import { QUEUE_COMMAND, shardPrefix } from '../../../../../store/protocol/queue/queue-records.ts'
import { SCHEDULE_PATHS, shardOfSchedule } from '../../../../../store/protocol/queue/queue-schedules.ts'
import { inWorld, list, never, range, type Scene } from './world.ts'

const PERIOD_MS = 10_000
const OFTEN = { cron: '*/10 * * * * *' }
const QUIET = { onError: (): void => {} }

const wallNow = ({ db }: Scene): number => db[INTERNALS]().runner.clock.wallNow()

/** Sleeps until shortly after the next occurrence, or shortly before it. @returns the occurrence */
async function untilNext(scene: Scene, offsetMs = 500): Promise<number> {
  const next = (Math.floor(wallNow(scene) / PERIOD_MS) + 1) * PERIOD_MS
  await scene.world.sleep(next + offsetMs - wallNow(scene))
  return next
}

const record =
  (runs: unknown[]) =>
  ({ value, scheduledAt }: Job): void =>
    void runs.push([value, scheduledAt])

test('a schedule lists its queue, adds jobs that know their time, and ends with unschedule', () =>
  inWorld(async scene => {
    const [queue, runs] = [scene.db.queue('jobs'), [] as unknown[]]
    const start = await untilNext(scene)
    await queue.schedule('b/é', { n: 1n }, OFTEN)
    await queue.schedule('a', null, { cron: '@yearly', timeZone: 'Asia/Tokyo' })
    const often = { id: 'b/é', value: { n: 1n }, ...OFTEN, timeZone: 'UTC' }
    const yearly = {
      id: 'a',
      value: null,
      cron: '@yearly',
      timeZone: 'Asia/Tokyo',
      nextRunAt: Date.UTC(2025, 11, 31, 15)
    }
    expect(await queue.schedules()).toEqual([yearly, { ...often, nextRunAt: start + PERIOD_MS }])
    expect(await scene.db.queues()).toEqual(['jobs'])
    expect(await queue.counts()).toEqual({ waiting: 0, delayed: 0, running: 0, dead: 0, oldestAgeMs: 0 })
    expect([await queue.purge('delayed'), await queue.purge('waiting')]).toEqual([0, 0])

    scene.work(record(runs))
    const times = [await untilNext(scene), await untilNext(scene)]
    expect((await queue.schedules())[1]).toEqual({ ...often, lastRunAt: times[1], nextRunAt: times[1]! + PERIOD_MS })
    expect([await queue.unschedule('b/é'), await queue.unschedule('b/é')]).toEqual([true, false])
    await untilNext(scene)
    expect(runs).toEqual(times.map(time => [{ n: 1n }, time]))
    expect(await queue.schedules()).toEqual([yearly])
  }))

test('a schedule without a worker ages like a waiting job, until it runs or is deleted', () =>
  inWorld(async scene => {
    const queue = scene.db.queue('jobs')
    const ageMs = async (): Promise<number> => (await queue.counts()).oldestAgeMs
    await untilNext(scene)
    // The yearly one keeps the timetable of the shard.
    const yearly = range(100).find(n => shardOfSchedule(`y${n}`) === shardOfSchedule('often'))
    await queue.schedule(`y${yearly}`, null, { cron: '@yearly' })
    await queue.schedule('often', null, OFTEN)
    const first = await untilNext(scene)
    await untilNext(scene)
    const [before, age, after] = [wallNow(scene), await ageMs(), wallNow(scene)]
    expect(age).toBeGreaterThanOrEqual(Math.floor(before - first))
    expect(age).toBeLessThanOrEqual(after - first)
    await queue.unschedule('often')
    expect(await ageMs()).toBe(0)

    await queue.schedule('often', null, OFTEN)
    await untilNext(scene)
    expect(await ageMs()).toBeGreaterThan(0)
    scene.work(() => {})
    await untilNext(scene)
    expect(await ageMs()).toBe(0)
  }))

test('declaring it again writes nothing, and loses no occurrence that is due', () =>
  inWorld(async scene => {
    const [queue, runs] = [scene.db.queue('jobs'), [] as unknown[]]
    await untilNext(scene)
    await queue.schedule('a', { x: 1, y: 2 }, OFTEN)
    const key = Buffer.from(shardPrefix('jobs', shardOfSchedule('a')) + SCHEDULE_PATHS.record('a'))
    const before = await readRecord(scene.db[INTERNALS]().runner, key)
    const times = [await untilNext(scene)]
    await queue.schedule('a', { y: 2, x: 1 }, OFTEN)
    expect(await readRecord(scene.db[INTERNALS]().runner, key)).toEqual(before)
    scene.work(record(runs))
    await scene.until(() => runs.length > 0)
    // Instances start all around the next occurrences.
    for (const _ of range(2)) {
      times.push(await untilNext(scene, -20))
      await Promise.all(
        range(40).map(ms => scene.world.sleep(ms).then(() => queue.schedule('a', { x: 1, y: 2 }, OFTEN)))
      )
      await scene.world.sleep(500)
    }
    expect(runs).toEqual(times.map(time => [{ x: 1, y: 2 }, time]))
  }))

test('each change of the value or the expression applies, and keeps what was due', () =>
  inWorld(async scene => {
    const [queue, runs, expected] = [scene.db.queue('jobs'), [] as unknown[], [] as unknown[]]
    await untilNext(scene)
    const stop = scene.work(record(runs))
    for (const value of ['first', 'second', 'third']) {
      if (value === 'third') await queue.unschedule('a')
      await queue.schedule('a', value, OFTEN)
      expected.push([value, await untilNext(scene)])
    }
    await stop()
    expected.push(['yearly', await untilNext(scene)])
    await queue.schedule('a', 'yearly', { cron: '@yearly' })
    scene.work(record(runs))
    await untilNext(scene)
    await queue.schedule('a', 'again', OFTEN)
    expected.push(['again', await untilNext(scene)])
    expect(runs).toEqual(expected)
  }))

test('missed occurrences become one job, whatever else the shard does', () =>
  inWorld(async scene => {
    const [queue, runs] = [scene.db.queue('jobs'), [] as unknown[]]
    await queue.schedule('a', 'tick', OFTEN)
    let latest = 0
    for (const index of range(3)) {
      latest = await untilNext(scene)
      await queue.add('other', { id: `{a}${index}` })
    }
    scene.work(record(runs))
    await scene.world.sleep(2000)
    expect(runs).toEqual([...range(3).map(() => ['other', undefined]), ['tick', latest]])
  }))

test('behind a long run, one job waits, keeps its place and stands for the latest occurrence', () =>
  inWorld(async scene => {
    const [queue, runs, release] = [scene.db.queue('jobs'), [] as unknown[], Promise.withResolvers<void>()]
    await untilNext(scene)
    await queue.schedule('a', 'tick', { ...OFTEN, attempts: 2 })
    scene.work(job => {
      record(runs)(job)
      return release.promise
    })
    const first = await untilNext(scene)
    await untilNext(scene)
    await queue.add('other', { id: '{a}other' })
    const scheduledAt = await untilNext(scene)
    const id = `{a}${new Date(scheduledAt).toISOString().slice(0, 19)}Z`
    const job = { id, value: 'tick', state: 'waiting', attempt: 0, attempts: 2, scheduledAt }
    expect(await list(queue, 'waiting')).toEqual([job, expect.objectContaining({ value: 'other' })])
    expect([await queue.get(id), await queue.counts()]).toMatchObject([job, { waiting: 2, running: 1 }])
    release.resolve()
    await scene.world.sleep(2000)
    expect(runs).toEqual([
      ['tick', first],
      ['tick', scheduledAt],
      ['other', undefined]
    ])
  }))

test('with free slots, runs overlap, and a job that is dead or will be retried holds up no other', () =>
  inWorld(async scene => {
    const [queue, runs] = [scene.db.queue('jobs'), [] as number[]]
    await untilNext(scene)
    await queue.schedule('a', 'tick', { ...OFTEN, attempts: 1 })
    const outcomes = [never, () => Promise.reject(new Error('no data')), () => Promise.reject(new RetryLaterError(1e6))]
    scene.work(job => outcomes[runs.push(job.scheduledAt!) - 1]?.(), { concurrency: 2, ...QUIET })
    const times: number[] = []
    for (const _ of range(4)) times.push(await untilNext(scene))
    expect(runs).toEqual(times)
    expect(await list(queue, 'dead')).toMatchObject([{ scheduledAt: times[1] }])
  }))

test('a job that has run and waits again is not replaced', () =>
  inWorld(async scene => {
    const queue = scene.db.queue('jobs')
    await untilNext(scene)
    await queue.schedule('a', 'tick', { ...OFTEN, attempts: 1 })
    scene.work(job => (job.value === 'tick' ? Promise.reject(new Error('no data')) : never()), QUIET)
    const first = await untilNext(scene)
    await queue.add('blocks the worker')
    await scene.world.sleep(1000)
    await queue.retry((await list(queue, 'dead'))[0]!.id)
    const second = await untilNext(scene)
    expect(await list(queue, 'waiting')).toMatchObject([{ scheduledAt: first }, { scheduledAt: second }])
  }))

test('remove deletes the schedules, and a new one lists the queue again', () =>
  inWorld(async scene => {
    const [queue, other, runs] = [scene.db.queue('jobs'), await scene.connect(), [] as unknown[]]
    await Promise.all(range(40).map(id => other.queue('jobs').schedule(String(id), id, OFTEN)))
    expect(await queue.remove()).toEqual({ count: 0, found: true, removed: true })
    expect([await scene.db.queues(), await queue.schedules()]).toEqual([[], []])
    await untilNext(scene)
    await other.queue('jobs').schedule('1', 'new', OFTEN)
    expect(await scene.db.queues()).toEqual(['jobs'])
    // This is what a client of 0.8.0 sends, which knows no schedules.
    const tag = shardPrefix('jobs', shardOfSchedule('1'))
    const sealing = runCommand(scene.db[INTERNALS]().runner, QUEUE_COMMAND, { removal: { kind: 'seal' } }, { tag })
    expect((await sealing).value).toBe('hasJobs')
    scene.work(record(runs))
    const time = await untilNext(scene)
    expect(runs).toEqual([['new', time]])
  }))

test('a schedule whose time zone the leader lacks stops no other in its shard', () =>
  inWorld(async scene => {
    const [queue, runs, { runner }] = [scene.db.queue('jobs'), [] as unknown[], scene.db[INTERNALS]()]
    const neighbour = String(range(200).find(id => shardOfSchedule(String(id)) === shardOfSchedule('a')))
    await untilNext(scene)
    for (const id of ['a', neighbour]) await queue.schedule(id, id, OFTEN)
    const key = Buffer.from(shardPrefix('jobs', shardOfSchedule('a')) + SCHEDULE_PATHS.record(neighbour))
    const value = Buffer.from(String((await readRecord(runner, key)).value).replace('UTC', 'Mars/Phobos'))
    await writeRecords(runner, [{ kind: 'put', key, value }])
    scene.work(record(runs))
    const times = [await untilNext(scene), await untilNext(scene)]
    expect(runs).toEqual(times.map(time => ['a', time]))
  }))

test('bad input is refused with a code, by the client or by the node', () =>
  inWorld(async ({ db }) => {
    const queue = db.queue('jobs')
    const bad = [
      ...['', '{a}', 'a\n', 'x'.repeat(161), 7].map(id => [id, OFTEN]),
      ...[undefined, '@daily', {}, { cron: 5 }, { cron: '0 0 30 2 *' }, { cron: '0,'.repeat(200) }].map(o => ['a', o]),
      ...[{ timeZone: 'Mars/Phobos' }, { timeZone: '' }, { tz: 'UTC' }, { attempts: 0 }].map(o => [
        'a',
        { ...OFTEN, ...o }
      ])
    ]
    for (const [id, options] of bad)
      await expect(queue.schedule(id as never, 1, options as never)).rejects.toMatchObject({
        code: 'STORE_INVALID_OPTIONS',
        definite: true
      })
    for (const value of [undefined, 'x'.repeat(65_536)])
      await expect(queue.schedule('a', value, OFTEN)).rejects.toMatchObject({ code: 'STORE_INVALID_VALUE' })

    const valid = { kind: 'declare', id: 'a', value: Uint8Array.of(1), ...OFTEN, timeZone: 'UTC' }
    const tag = shardPrefix('jobs', shardOfSchedule('a'))
    const changes = [{ id: 'b' }, { cron: ' '.repeat(300) }, { value: 'text' }, { value: new Uint8Array(70_000) }]
    for (const change of [...changes, { attempts: 0 }, { nowMs: null }, { kind: 'other' }]) {
      const step = { ...valid, attempts: 1, backoffMs: 0, nowMs: 0, ...change }
      await expect(runScheduleStep(db[INTERNALS]().runner, tag, step as never, undefined)).rejects.toMatchObject({
        cause: { code: 'STORE_INVALID_MESSAGE' }
      })
    }
    expect(await queue.schedules()).toEqual([])
  }))
