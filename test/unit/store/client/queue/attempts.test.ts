/** Rules Q8 to Q11: what costs a job an attempt. */
import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import { type Client, GiveUpError, type Job, RetryLaterError } from '../../../../../store/index.ts'
import { seedsToRun } from '../../../../effort.ts'
import { inWorld, list, never, range, type Scene } from './world.ts'

const EXTRA_RUN: unknown = expect.stringContaining('may run more often than its attempts')
const leaseMs = 1000
const onError = (): void => {}

/** Restarts a process whenever it has crashed, until the queues have only dead letters. */
async function supervise(
  { world, db, connect }: Scene,
  queues: Record<string, number>,
  handler: (job: Job<number>, crash: () => Promise<never>, sleep: (ms: number) => Promise<void>) => unknown
): Promise<void> {
  let client: Client | undefined
  for (;;) {
    const counts = await Promise.all(Object.keys(queues).map(name => db.queue(name).counts()))
    if (counts.every(({ waiting, delayed, running }) => waiting + delayed + running === 0)) return
    if (client === undefined) {
      // Later jobs would overtake those that the dead process still holds.
      await world.sleep(leaseMs + 100)
      const own = (client = await connect())
      const crash = (): Promise<never> => {
        // The process stops first, or its reset could overtake an announcement, which allows an extra run (rule Q8).
        world.pause(own)
        void world.sleep(20).then(() => world.crash(own))
        client = undefined
        return never()
      }
      const sleep = (ms: number): Promise<void> => world.sleep(ms).then(() => (client === own ? undefined : never()))
      for (const [name, concurrency] of Object.entries(queues))
        void own.queue<number>(name).work(job => handler(job, crash, sleep), { concurrency, leaseMs, onError })
    }
    await world.sleep(3000)
  }
}

describe('crashes', () => {
  test.each(seedsToRun(12))('each job gets the runs that the model gives it, in its order: seed %i', seed =>
    inWorld(async scene => {
      const random = new SeededRandom(seed)
      const queues = { a: random.pick([1, 4, 32]), b: random.pick([1, 8]) }
      const jobs = range(40).map(number => ({
        queue: random.pick(['a', 'b']),
        id: `{${random.below(2)}}${number}`,
        kind: number === 10 + (seed % 20) ? 'kills' : random.chance(0.15) ? 'throws' : 'healthy',
        attempts: seed % 3 === 0 ? 5 : random.pick([1, 2, 3, 5]),
        ms: random.pick(seed % 2 === 0 ? [0, 0, 2] : [0, 30, 700]),
        runs: 0,
        ends: 0
      }))
      for (const [number, { queue, id, attempts }] of jobs.entries())
        await scene.db.queue(queue).add(number, { id, attempts, backoffMs: 10 })
      const firstStarts: Record<string, number[]> = {}
      await supervise(scene, queues, async ({ value }, crash, sleep) => {
        const job = jobs[value]!
        if (job.runs++ === 0) (firstStarts[job.queue + job.id[1]] ??= []).push(value)
        if (job.ms > 0) await sleep(job.ms)
        if (job.kind === 'kills') await crash()
        job.ends++
        if (job.kind === 'throws') throw new Error('failed')
      })
      for (const starts of Object.values(firstStarts)) expect(starts).toEqual([...starts].sort((a, b) => a - b))
      for (const job of jobs) {
        const { queue, id, kind, attempts, runs, ends } = job
        const [dead, about] = [await scene.db.queue(queue).get(id), JSON.stringify(job)]
        if (kind === 'kills') expect([runs, dead?.error?.code], about).toEqual([attempts, 'WORKER_LOST'])
        else if (kind === 'healthy' && attempts > 1) expect([ends > 0, dead], about).toEqual([true, undefined])
        else if (attempts === 1) expect(runs, about).toBe(1)
        else expect([runs >= attempts, dead?.state], about).toEqual([true, 'dead'])
      }
    })
  )

  test.each([
    { poisonMs: 100, healthyMs: 4000, crashesMax: 5 },
    { poisonMs: 3000, healthyMs: 4000, crashesMax: 5 },
    { poisonMs: 100, healthyMs: 50_000, crashesMax: 6 },
    { poisonMs: 20_000, healthyMs: 50_000, crashesMax: 8 }
  ])('handlers that outlast the lease are told apart: %o', ({ poisonMs, healthyMs, crashesMax }) =>
    inWorld(async scene => {
      const { db } = scene
      await Promise.all([db.queue('a').add(healthyMs), db.queue('b').add(poisonMs)])
      let crashes = 0
      await supervise(scene, { a: 1, b: 1 }, async ({ value }, crash, sleep) => {
        await sleep(value)
        if (value === poisonMs) await (crashes++, crash())
      })
      expect([await db.queue('a').counts(), await db.queue('b').counts()]).toMatchObject([{ dead: 0 }, { dead: 1 }])
      expect(crashes).toBeLessThanOrEqual(crashesMax)
      if (poisonMs > leaseMs) expect(scene.warnings.join()).toContain('has waited longer than leaseMs')
    })
  )

  test('jobs that were running in a crash come back with the next number', () =>
    inWorld(async scene => {
      await Promise.all(range(100).map(number => scene.db.queue('a').add(number, { id: `{t}${number}` })))
      const attempts: number[] = []
      await supervise(scene, { a: 100 }, ({ attempt }, crash) => {
        const runs = attempts.push(attempt)
        return runs < 100 ? never() : runs === 100 && crash()
      })
      expect(attempts).toEqual(range(200).map(run => (run < 100 ? 1 : 2)))
    }))

  test('a suspect that yields to another job is not buried for its crash', () =>
    inWorld(async scene => {
      const { db } = scene
      await db.queue('a').add(0, { attempts: 2 })
      let runs = 0
      await supervise(scene, { a: 1, b: 1 }, async ({ value }, crash) => {
        if (value === 1 || ++runs === 1) await crash()
        if (runs === 2) await db.queue('b').add(1, { attempts: 1 }).then(never)
      })
      expect(runs).toBe(3)
    }))

  test('suspects leave other queues half of the time, and do not make them wait for a long handler', () =>
    inWorld(async ({ world, db, connect, work, until, warnings }) => {
      await Promise.all(range(20).map(number => db.queue('jobs').add(number, { attempts: 2 })))
      const dying = await connect()
      let [started, waitMsMax] = [0, 0]
      work(() => (started++, never()), { leaseMs, concurrency: 20 }, dying)
      await until(() => started === 20)
      world.crash(dying)
      await db.queue('long').add(1)
      void db.queue('long').work(() => world.sleep(5500))
      void db.queue<number>('quick').work(({ value }) => (waitMsMax = Math.max(waitMsMax, world.now - value)))
      work(() => (started++, world.sleep(500)), { leaseMs, concurrency: 20 })
      while (started < 40) await Promise.all([db.queue('quick').add(world.now), world.sleep(200)])
      await world.sleep(2000)
      expect(waitMsMax).toBeLessThan(2 * leaseMs)
      expect(warnings).toEqual([])
    }))

  test('a job that postpones itself does not collect the crashes of its lifetime', () =>
    inWorld(async scene => {
      await scene.db.queue('a').add(0, { attempts: 2 })
      let runs = 0
      await supervise(
        scene,
        { a: 1 },
        (_, crash) => ++runs < 7 && (runs % 2 === 1 ? crash() : Promise.reject(new RetryLaterError(10)))
      )
      expect(runs).toBe(7)
    }))

  test.each([
    { flushes: true, expected: 1 },
    { flushes: false, expected: 3 }
  ])('a job is buried although a crash loses the queued messages: %o', ({ flushes, expected }) =>
    inWorld(async ({ world, db, connect, work, warnings }) => {
      await db.queue('jobs').add('v', { id: 'x', attempts: 1 })
      let runs = 0
      for (const index of range(5)) {
        const client = await connect()
        const { transport } = world.environment(`client-${index + 2}`)
        const send = transport.send.bind(transport)
        const queued: Parameters<typeof send>[] = []
        const flush = (): void => queued.splice(0).forEach(args => send(...args))
        transport.send = (...args) => (queued.push(args), queueMicrotask(flush))
        if (flushes) transport.flushNow = flush
        work(() => (runs++, queued.splice(0), world.crash(client), never()), { leaseMs }, client)
        await world.sleep(3000)
      }
      expect([runs, (await db.queue('jobs').get('x'))?.state]).toEqual([expected, 'dead'])
      expect(warnings).toEqual(range(expected - 1).map(() => EXTRA_RUN))
    })
  )

  test('readers and operators see an expired lease without a worker', () =>
    inWorld(async ({ world, db, connect, work, until }) => {
      const [queue, dying] = [db.queue('jobs'), await connect()]
      for (const number of range(12)) await queue.add(number, { id: `{t}${number}`, attempts: number < 2 ? 1 : 5 })
      let started = 0
      for (const _ of range(12)) work(() => (started++, never()), { leaseMs }, dying)
      await until(() => started === 12)
      await world.sleep(3000)
      expect([await queue.cancel('{t}11'), await queue.counts()]).toMatchObject([false, { running: 12 }])
      world.crash(dying)
      await world.sleep(60_000)
      const counts = await queue.counts()
      expect(counts).toMatchObject({ running: 0, waiting: 10, dead: 2 })
      expect(counts.oldestAgeMs).toBeGreaterThan(60_000)
      for (const state of ['running', 'waiting', 'dead'] as const)
        expect(await list(queue, state)).toHaveLength(counts[state])
      expect(await queue.get('{t}0')).toMatchObject({ state: 'dead', error: { code: 'WORKER_LOST' } })
      const states: string[] = []
      for (const id of ['{t}0', '{t}2'])
        await db.transaction(tx => tx.enqueue(queue, 0, { id, onDuplicate: ({ state }) => states.push(state) }))
      expect(states).toEqual(['dead', 'waiting'])
      for (const number of range(12).reverse())
        expect(await queue[number < 2 ? 'delete' : 'cancel'](`{t}${number}`)).toBe(true)
      expect(await queue.counts()).toMatchObject({ running: 0, waiting: 0, dead: 0 })
    }))

  test('a job does not go back to an earlier state for a reader that overlaps with a claim', () =>
    inWorld(async ({ world, db, connect, work, until }) => {
      const [queue, dying] = [db.queue('jobs'), await connect()]
      await queue.add(0, { id: '{t}lost', attempts: 1 })
      let isStarted = false
      work(() => ((isStarted = true), never()), { leaseMs }, dying)
      await until(() => isStarted)
      await world.sleep(3000)
      world.crash(dying)
      await db.transaction(tx => tx.enqueue(queue, 1, { id: '{t}due', delayMs: 1000 }))
      await world.sleep(60_000)
      const seen = new Set<string>()
      const read = async (id: string, state: string): Promise<void> => {
        for (const _ of range(50)) seen.add(`${id} ${(await queue.get(id))!.state.replace(state, 'waiting')}`)
      }
      const readers = range(8).flatMap(() => [read('{t}lost', 'waiting'), read('{t}due', 'running')])
      work(never, { leaseMs })
      await Promise.all(readers)
      expect(await queue.get('{t}due')).toMatchObject({ state: 'running' })
      expect(seen).toEqual(new Set(['{t}lost dead', '{t}due waiting']))
    }))
})

describe('workers that come back', () => {
  test('partitions do not add up, and the worker hears of each run that was in vain', () =>
    inWorld(async ({ world, db, connect, work, until }) => {
      const queue = db.queue('jobs')
      const [runs, errors]: [{ name: string; finish: (value?: unknown) => void }[], unknown[]] = [[], []]
      for (const name of ['client-2', 'client-3'])
        work(
          () => new Promise(finish => runs.push({ name, finish })),
          { leaseMs, onError: error => errors.push(error) },
          await connect()
        )
      await queue.add('v', { id: 'x' })
      await until(() => runs.length === 1)
      for (const index of range(7)) {
        world.partition(['a'], [runs[index]!.name])
        await world.sleep(40_000)
        expect(runs).toHaveLength(index + 2)
        if (index % 2 === 0) runs[index]!.finish()
        world.heal()
        await world.sleep(20_000)
        runs[index]!.finish()
      }
      runs[7]!.finish()
      await until(async () => (await queue.get('x')) === undefined)
      expect(errors).toMatchObject(range(7).map(() => ({ code: 'JOB_LOST' })))
    }))

  test.each([
    ['completes', 1, async () => {}],
    ['runs again if it swallows JOB_LOST', 2, (job: Job) => job.transaction(tx => tx.put('k', 'v')).catch(() => {})]
  ])('a job that was buried during a partition %s', (_, expected, finish) =>
    inWorld(async ({ world, db, connect, work, until }) => {
      const queue = db.queue('jobs')
      let runs = 0
      work(job => (runs++, world.sleep(20_000).then(() => finish(job))), { leaseMs, onError }, await connect())
      await queue.add('v', { id: 'x', attempts: 1 })
      await until(() => runs === 1)
      await world.sleep(100)
      world.partition(['a'], ['client-2'])
      await world.sleep(3000)
      expect([await queue.cancel('x'), (await queue.get('x'))?.state]).toEqual([false, 'dead'])
      world.heal()
      await world.sleep(60_000)
      expect([runs, await queue.get('x')]).toEqual([expected, undefined])
    })
  )

  test('a handler that always outlasts its lease gets a longer one', () =>
    inWorld(async ({ world, db, connect, work }) => {
      let runs = 0
      for (const client of [await connect(), await connect()]) {
        const handler = async (job: Job): Promise<void> => {
          runs++
          world.pause(client)
          await world.sleep(3000)
          world.resume(client)
          await job.transaction(tx => tx.put('done', 'yes'))
        }
        work(handler, { leaseMs, onError }, client)
      }
      await db.queue('jobs').add('v')
      await world.sleep(60_000)
      expect([await db.get('done'), (await db.queue('jobs').counts()).dead]).toEqual(['yes', 0])
      expect(runs).toBeLessThan(8)
    }))
})

describe('errors', () => {
  test.each<[string, (cause: unknown) => unknown]>([
    ['as it is', cause => cause],
    ['as a cause', cause => new Error('wrapped', { cause })],
    ['in an aggregate', cause => new AggregateError([cause])]
  ])('the error of an outage costs no attempt, and the worker backs off: %s', (_, wrap) =>
    inWorld(async ({ world, db, work, warnings }) => {
      const [queue, second] = [db.queue('jobs'), await world.connect({ deadlineMs: 300, attemptTimeoutMs: 100 })]
      await Promise.all(range(100).map(number => queue.add(number, { attempts: 1 })))
      let runs = 0
      world.partition(['a'], ['client-2'])
      work(() => (runs++, second.get('k').catch(error => Promise.reject(wrap(error)))), { concurrency: 2, onError })
      await world.sleep(60_000)
      expect(runs).toBeLessThan(100)
      expect(warnings).toEqual([EXTRA_RUN])
      world.heal()
      await world.sleep(60_000)
      expect(await queue.counts()).toMatchObject({ waiting: 0, delayed: 0, dead: 0 })
    })
  )

  test("the store's errors about the handler's own calls cost an attempt", () =>
    inWorld(async ({ world, db, work }) => {
      const calls = [
        () => db.put('k', 'v', { ifVersion: 7 }),
        (job: Job) => job.transaction(never),
        () => db.lock('held', { waitMs: 100 })
      ]
      await db.lock('held')
      for (const index of calls.keys()) await db.queue('jobs').add(index, { attempts: 1 })
      work<number>(job => calls[job.value]!(job), { onError })
      await world.sleep(30_000)
      expect(await db.queue('jobs').counts()).toMatchObject({ dead: 3 })
    }))

  test('the deadline at a stalled node is free without limit', () =>
    inWorld(async ({ world, db, work, until }) => {
      let runs = 0
      const handler = async (): Promise<void> => {
        runs++
        world.pause('a')
        await db.put('key', 'v', { deadlineMs: 3000 }).finally(() => world.resume('a'))
      }
      work(handler, { onError })
      await db.queue('jobs').add('v', { attempts: 1 })
      await until(() => runs > 11)
    }))

  test("renewals do not wait behind the application's calls", () =>
    inWorld(
      async ({ world, db, work, until }) => {
        const client = await world.connect({ operationsInFlightMax: 2 })
        let job: Job | undefined
        work(started => ((job = started), never()), { leaseMs }, client)
        await db.queue('jobs').add('v')
        await until(() => job)
        await Promise.allSettled(range(50).map(tag => client.run('hang', null, { tag: `${tag}` })))
        expect(job!.signal.aborted).toBe(false)
      },
      { commands: { hang: never } }
    ))

  test('a handler postpones its job without using an attempt, and then gives up', () =>
    inWorld(async ({ world, db, work }) => {
      const [starts, errors]: [[number, number][], unknown[]] = [[], []]
      const reason = new GiveUpError('no such user', { cause: new RangeError('404') })
      await db.queue('jobs').add('v', { id: 'x', attempts: 2 })
      const before = world.now
      work(
        ({ attempt }) => {
          throw starts.push([attempt, Math.floor((world.now - before) / 1000)]) < 4
            ? new RetryLaterError(4999.5)
            : reason
        },
        { onError: error => errors.push(error) }
      )
      await world.sleep(60_000)
      expect(starts).toEqual([0, 5, 10, 15].map(seconds => [1, seconds]))
      expect(errors).toEqual([reason])
      expect(await db.queue('jobs').get('x')).toMatchObject({
        state: 'dead',
        attempt: 1,
        error: { name: 'GiveUpError', message: 'no such user', cause: { name: 'RangeError', message: '404' } }
      })
    }))
})
