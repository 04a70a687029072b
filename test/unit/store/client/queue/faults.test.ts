/** Rules Q11 and Q13: the same calls cost an attempt on a healthy cluster, and none in an outage. */
import { describe, expect, test } from 'vitest'
import { Client, type Job, type Lock, StoreError } from '../../../../../store/index.ts'
import { inWorld, never, range, type Scene } from './world.ts'

type Handler = (job: Job) => unknown
const commands = { hang: never, quick: () => null }

async function connectTo({ world }: Scene, seed: string): Promise<Client> {
  const { transport, clock, random, log } = world.environment(`host-${Math.floor(world.random() * 1e9)}`)
  const client = new Client({ transport, clock, random, log }, { seeds: [seed], deadlineMs: 300 })
  await client.open()
  return client
}

const readForever = (job: Job, deadlineMs: number): Promise<never> =>
  job.transaction(
    async tx => {
      for (let key = 0; ; key++) await tx.get(`${key}`)
    },
    { deadlineMs }
  )

/** Returns the number of runs after which a job with two attempts is buried. */
async function runsUntilDead({ world, db, work }: Scene, handler: Handler): Promise<number> {
  let runs = 0
  await db.queue('jobs').add('v', { id: 'x', attempts: 2, backoffMs: 0 })
  work(job => (runs++, handler(job)))
  while ((await db.queue('jobs').get('x'))!.state !== 'dead' && runs <= 10) await world.sleep(1000)
  return runs
}

/** Fails the first run with `handler`, and returns its error's code and whether that cost the job's only attempt. */
async function firstRun(
  { world, db, work, until }: Scene,
  handler: Handler,
  heal: () => unknown = () => {}
): Promise<{ code: string | undefined; isBuried: boolean }> {
  let code: string | undefined
  await db.queue('jobs').add('v', { attempts: 1 })
  work(job => code ?? handler(job), { leaseMs: 60_000, onError: error => void (code ??= (error as StoreError).code) })
  await until(() => code)
  await heal()
  await world.sleep(20_000)
  return { code, isBuried: (await db.queue('jobs').counts()).dead === 1 }
}

/** A transaction that conflicts in every run. */
const conflict = (db: Client, deadlineMs: number, during: (run: number) => unknown = () => {}): Promise<void> => {
  let runs = 0
  return db.transaction(
    async tx => {
      await tx.get('k')
      await during(++runs)
      await db.put('k', 'outside')
      await tx.put('k', 'inside')
    },
    { deadlineMs }
  )
}

describe('on a healthy cluster', () => {
  const failures: Record<string, (scene: Scene) => Handler | Promise<Handler>> = {
    'a wrong seed': scene => () => connectTo(scene, 'nowhere:7000'),
    'a wrong node': scene => () => scene.db.nodeStatus('nowhere:7000'),
    'another cluster of the same name that is gone': async scene => {
      await scene.world.startNode('other', { found: true, seeds: [], partitions: 1, replicas: 1 })
      const other = await connectTo(scene, 'other:7000')
      scene.world.crash('other')
      return () => other.put('k', 'v')
    },
    'a cached error of an earlier outage': async ({ world, db }) => {
      world.pause('a')
      const read = db.get('k')
      await expect(read).rejects.toThrow()
      world.resume('a')
      return () => read
    },
    'an error that it has constructed': () => () => Promise.reject(new StoreError('STORE_DISK_FULL', 'full')),
    'a closed client': async ({ connect }) => {
      const client = await connect()
      await client.close()
      return () => client.refresh()
    },
    'an aborted signal': scene => () => scene.db.get('k', { signal: AbortSignal.abort() }),
    'a lock that was released':
      ({ db }) =>
      async () => {
        const lock = await db.lock('lock')
        await lock.release()
        await db.put('k', 'v', { lock })
      },
    'a lock that was lost in an earlier outage': async ({ world, db, until }) => {
      const lock = await db.lock('lock')
      world.pause('a')
      await until(() => lock.signal.aborted)
      world.resume('a')
      return () => db.put('k', 'v', { lock })
    },
    'a transaction that conflicts with itself': scene => () => conflict(scene.db, 500),
    'a command that times out': scene => job =>
      scene.db.run('hang', null, { tag: `${job.attempt}`, deadlineMs: 60_000 }),
    'a slow transaction': () => job => readForever(job, 100),
    'a slow command': scene => job => scene.db.run('hang', null, { tag: `${job.attempt}`, deadlineMs: 900 }),
    'a short deadline of a new client': scene => async () => (await scene.connect()).put('k', 'v', { deadlineMs: 1 }),
    'a short deadline of add': scene => () => scene.db.queue('other').add(1, { deadlineMs: 1 }),
    'a short deadline of a snapshot': scene => () => scene.db.snapshot({ deadlineMs: 1 }).ready(),
    'more calls than its client queues': async ({ world }) => {
      const client = await world.connect({ operationsInFlightMax: 1, operationsWaitingMax: 0 })
      return () => Promise.all(range(3).map(key => client.get(`${key}`)))
    }
  }

  test.each(Object.keys(failures))('a job pays for %s', name =>
    inWorld(async scene => expect(await runsUntilDead(scene, await failures[name]!(scene))).toBe(2), { commands })
  )

  test.each([
    { far: ['a', 'b', 'c'], deadlineMs: 1 },
    { far: ['a', 'b', 'c'], deadlineMs: 400 },
    { far: ['b', 'c'], deadlineMs: 280 }
  ])('a job pays for a deadline of $deadlineMs ms if $far are 300 ms away', ({ far, deadlineMs }) =>
    inWorld(
      async scene => {
        for (const node of far) {
          const others = ['a', 'b', 'c', 'client-1'].filter(other => other !== node)
          scene.world.link([node], others, { latencyMs: 150 })
        }
        expect(await runsUntilDead(scene, () => scene.db.put('k', 'v', { deadlineMs }))).toBe(2)
      },
      { nodes: ['a', 'b', 'c'] }
    )
  )

  test('an error that either side can cause is free eight times, and does not pause the worker', () =>
    inWorld(async ({ world, db, work, until }) => {
      const snapshot = db.snapshot()
      await snapshot.ready()
      world.crash('a')
      await world.startNode('a', { replicas: 1 })
      await Promise.all(range(7).map(number => db.queue('jobs').add(number, { attempts: 1 })))
      let runs = 0
      work(() => (runs++, db.get('k', { snapshot })))
      await until(() => runs > 0)
      await world.sleep(900)
      expect(runs).toBe(7)
      await world.sleep(85_000)
      expect([runs, (await db.queue('jobs').counts()).dead]).toEqual([63, 7])
    }))
})

describe('an outage costs no attempt', () => {
  const callsOf = (scene: Scene, db: Client, deadlineMs: number): Handler[] => [
    () => db.get('k', { deadlineMs }),
    () => db.put('k', 'v', { deadlineMs }),
    () => db.put('k', 'behind the other', { deadlineMs }),
    () => db.put('large', 'v'.repeat(70_000), { deadlineMs }),
    () => db.put('own', 'v', { ephemeral: true, deadlineMs }),
    () =>
      db.batch(
        range(4).map(key => ({ type: 'del', key: `${key}` })),
        { atomic: false, deadlineMs }
      ),
    () => db.run('quick', null, { tag: 't', deadlineMs }),
    () => db.queue('other').add(1, { deadlineMs }),
    () => db.count({ deadlineMs }),
    () => {
      const timeout = new AbortController()
      void scene.world.sleep(deadlineMs).then(() => timeout.abort())
      return db.get('k', { signal: timeout.signal })
    },
    () => db.refresh({ deadlineMs }),
    () => db.watch('', { deadlineMs }).ready(),
    () => db.lock('lock', { waitMs: deadlineMs }),
    () => db.snapshot({ deadlineMs }).ready(),
    () => db.waitFor('available', { deadlineMs }),
    () => connectTo(scene, 'a:7000'),
    job => readForever(job, deadlineMs)
  ]
  const cases = (['pause', 'crash'] as const).flatMap(fault =>
    [20, 4000].flatMap(deadlineMs => [false, true].map(isSecondClient => ({ fault, deadlineMs, isSecondClient })))
  )

  test.each(cases)('in any call: %o', ({ fault, deadlineMs, isSecondClient }) =>
    inWorld(
      async scene => {
        const { world, db, connect, work, until } = scene
        const calls = callsOf(scene, isSecondClient ? await connect() : db, deadlineMs)
        await Promise.all(calls.map((_, index) => db.queue('jobs').add(index, { attempts: 1 })))
        let [runs, errors, isDown] = [0, 0, false]
        work<number>(job => ++runs <= calls.length && until(() => isDown).then(() => calls[job.value]!(job)), {
          concurrency: calls.length,
          leaseMs: 60_000,
          onError: () => void errors++
        })
        await until(() => runs === calls.length)
        world[fault]('a')
        isDown = true
        await until(() => errors === calls.length)
        if (fault === 'pause') world.resume('a')
        else await world.startNode('a', { replicas: 1 }, { commands })
        await world.sleep(20_000)
        expect([runs, (await db.queue('jobs').counts()).dead]).toEqual([2 * calls.length, 0])
      },
      { commands }
    )
  )

  test('if it has used up most of a deadline, and is over', () =>
    inWorld(async scene => {
      const { world } = scene
      let isFirst = true
      const runs = await runsUntilDead(scene, job => {
        if (!isFirst) throw new Error('failed')
        isFirst = false
        world.pause('a')
        void world.sleep(1900).then(() => world.resume('a'))
        return readForever(job, 2000)
      })
      expect(runs).toBe(3)
    }))
})

describe('a wrapped error is judged by its cause', () => {
  const fenced: Record<string, (db: Client, lock: Lock) => Promise<unknown>> = {
    put: (db, lock) => db.put('k', 'v', { lock }),
    batch: (db, lock) =>
      db.batch(
        range(4).map(key => ({ type: 'del', key: `${key}` })),
        { lock }
      ),
    'chained batch': (db, lock) => db.batch().put('k', 'v').write({ lock }),
    sublevel: (db, lock) => db.sublevel('sub').put('k', 'v', { lock }),
    transaction: (db, lock) => db.transaction(tx => tx.put('k', 'v'), { lock })
  }
  const losses = Object.keys(fenced).flatMap(write => [false, true].map(isOver => ({ write, isOver })))

  test.each(losses)('a lock that an outage took costs no attempt: %o', ({ write, isOver }) =>
    inWorld(async scene => {
      const { world, connect, until } = scene
      const db = await connect()
      const handler = async (): Promise<void> => {
        const lock = await db.lock('lock', { ttlMs: 3000 })
        world.pause('a')
        await until(() => lock.signal.aborted)
        if (isOver) world.resume('a')
        await fenced[write]!(db, lock)
      }
      expect(await firstRun(scene, handler, () => isOver || world.resume('a'))).toEqual({
        code: 'LOCK_LOST',
        isBuried: false
      })
    })
  )

  test.each([false, true])('a lock that the handler has released costs an attempt (outage: %s)', isDown =>
    inWorld(async scene => {
      const { world, db } = scene
      const handler = async (): Promise<void> => {
        const lock = await db.lock('lock')
        await lock.release()
        if (isDown) world.pause('a')
        await db.put('k', 'v', { lock })
      }
      expect(await firstRun(scene, handler, () => isDown && world.resume('a'))).toEqual({
        code: 'LOCK_LOST',
        isBuried: true
      })
    })
  )

  test('an outage after one conflict costs no attempt', () =>
    inWorld(async scene => {
      const { world, db } = scene
      const handler = (): Promise<void> => conflict(db, 800, run => run === 2 && world.pause('a'))
      expect(await firstRun(scene, handler, () => world.resume('a'))).toEqual({
        code: 'TRANSACTION_CONFLICT',
        isBuried: false
      })
    }))

  test.each([100, 600, 1500, 4000, 8000])('waiting %i ms for an older transaction costs an attempt', deadlineMs =>
    inWorld(
      async scene => {
        const { world, db, connect } = scene
        // From its second run on, the rival has reserved the key.
        conflict(await connect(), 600_000, () => world.sleep(15_000)).catch(() => {})
        await world.sleep(16_000)
        const handler = (): Promise<void> =>
          db.transaction(async tx => tx.put('k', `${await tx.get('k')}!`), { deadlineMs })
        expect(await firstRun(scene, handler)).toEqual({ code: 'TRANSACTION_CONFLICT', isBuried: true })
      },
      { nodes: ['a', 'b', 'c'] }
    )
  )

  test('each conflict over hot keys costs an attempt', () =>
    inWorld(
      async ({ world, db, work }) => {
        await Promise.all(range(30).map(number => db.queue('jobs').add(number, { attempts: 1 })))
        let conflicts = 0
        const update = (job: Job): Promise<void> =>
          job.transaction(async tx => {
            await tx.getMany(['x', 'y', 'z'])
            await world.sleep(500)
            for (const key of ['x', 'y', 'z']) await tx.put(key, job.id)
          })
        work(update, { concurrency: 30, onError: () => void conflicts++ })
        await world.sleep(40_000)
        expect(conflicts).toBeGreaterThan(0)
        expect((await db.queue('jobs').counts()).dead).toBe(conflicts)
      },
      { nodes: ['a', 'b', 'c'] }
    ))
})
