/** `store.enqueue` adds a job if and only if its command commits (rule Q22). */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../../membership/environment/index.ts'
import { shardOfJob, shardPrefix } from '../../../../../store/protocol/queue/queue-records.ts'
import type { Client, DuplicateJob, JobOptions } from '../../../../../store/index.ts'
import { list, never, range } from '../../client/queue/world.ts'
import { type Body, causeOf, withCommands } from './command-world.ts'

const KEYS = ['{t}key 1', '{t}key 2', '{t}key 3']

const valuesOf = async (db: Client, state: 'waiting' | 'delayed' = 'waiting'): Promise<unknown[]> =>
  (await list(db.queue('jobs'), state)).map(({ value }) => value).sort()

test('only the run that commits adds its jobs, whether or not it awaits them', () =>
  withCommands(async ({ db, connect }, run) => {
    const other = await connect()
    const failing = run(async store => {
      await store.enqueue('jobs', 'failed')
      throw Object.assign(new Error('no'), { code: 'NO' })
    })
    expect([await causeOf(failing), await db.queues()]).toEqual(['COMMAND_FAILED NO', []])

    let runs = 0
    const id = await run(async store => {
      const seen = await store.get('{t}key')
      if (++runs === 1) await other.put('{t}key', 'new')
      const value = { seen }
      void store.enqueue('jobs', `named ${seen}`, { id: `named ${runs}`, delayMs: 60_000 })
      const added = store.enqueue('jobs', value)
      value.seen = 'changed later'
      return await added
    })
    expect(await db.queue('jobs').get(id as string)).toMatchObject({ state: 'waiting', value: { seen: 'new' } })
    expect([await valuesOf(db), await valuesOf(db, 'delayed')]).toEqual([[{ seen: 'new' }], ['named new']])
    expect([runs, await db.queues()]).toEqual([2, ['jobs']])
  }))

test('a job that cannot be added fails the command, even if it ignores or catches the error', () =>
  withCommands(async ({ db }, run) => {
    const large = Buffer.alloc(3 * 2 ** 20)
    const calls: [Body, string][] = [
      [store => store.enqueue('{jobs}', 1), 'STORE_INVALID_OPTIONS'],
      [store => store.enqueue('jobs', undefined), 'STORE_INVALID_VALUE'],
      [store => store.enqueue('jobs', 1, { delay: 1 } as JobOptions), 'STORE_INVALID_OPTIONS'],
      [store => store.enqueue('jobs', 1, { attempts: 0 }).catch(() => {}), 'STORE_INVALID_OPTIONS'],
      [store => Promise.all(range(1001).map(() => store.enqueue('jobs', 1))), 'STORE_INVALID_VALUE'],
      [
        store =>
          Promise.all(
            range(1000).map(index =>
              store.enqueue('jobs', large.subarray(0, 3000), { id: `{o}${index}`.padEnd(200, '語') })
            )
          ),
        'STORE_INVALID_VALUE'
      ],
      [store => Promise.all(['a', 'b'].map(id => store.enqueue('jobs', large, { id }))), 'STORE_INVALID_VALUE']
    ]
    for (const [call, code] of calls) {
      const command = run(store => {
        store.put('{t}key', 'written')
        void Promise.allSettled([call(store)])
        return store.get('{t}other')
      })
      expect(await causeOf(command)).toBe(`COMMAND_FAILED ${code}`)
    }
    expect([await db.count(), await valuesOf(db)]).toEqual([0, []])
  }))

test('an ID means what it means to `add`', () =>
  withCommands(async ({ world, work, connect }, run) => {
    const add = (value: unknown, options: JobOptions): Promise<unknown> =>
      causeOf(run(store => store.enqueue('jobs', value, options)))
    const dying = await connect()
    await add(0, { id: 'lost', attempts: 1 })
    void dying.queue('jobs').work(never, { leaseMs: 2000 })
    await world.sleep(500)
    world.crash(dying)
    await world.sleep(15_000)
    expect(await add(0, { id: 'lost' })).toBe('COMMAND_FAILED CONDITION_FAILED')

    const [handled, seen]: [unknown[], DuplicateJob[]] = [[], []]
    const gate = Promise.withResolvers<void>()
    const stop = work(async ({ value }) => {
      handled.push(value)
      await gate.promise
    })
    await add('first', { id: 'a' })
    await world.sleep(500)
    for (const value of ['first', 'second', 'third']) expect(await add(value, { id: 'a' })).toBe('a')
    await run(store => Promise.all(['early', 'late'].map(value => store.enqueue('jobs', value, { id: 'b' }))))
    await add('ignored', { id: 'b', onDuplicate: job => seen.push(job) })
    gate.resolve()
    await world.sleep(2000)
    await stop()
    expect([handled.sort(), seen.at(-1)]).toEqual([['first', 'late', 'third'], { id: 'b', state: 'waiting' }])
  }))

test('a command whose job was a duplicate runs again if that job has ended meanwhile', () =>
  withCommands(async ({ db }, run) => {
    await db.queue('jobs').add('refresh', { id: 'a' })
    let runs = 0
    await run(async store => {
      await store.enqueue('jobs', 'refresh', { id: 'a' })
      if (++runs === 1) await db.queue('jobs').cancel('a')
    })
    expect([runs, await valuesOf(db)]).toEqual([2, ['refresh']])
  }))

test('jobs of one tag start in the order of their commands, and of later adds', () =>
  withCommands(async ({ db, work, until }, run) => {
    for (const index of range(12)) {
      const options = { id: `{order}${index}` }
      if (index % 2 === 1) await db.queue('jobs').add(index, options)
      else await run(store => store.enqueue('jobs', index, options), `tag ${index}`)
    }
    const handled: unknown[] = []
    const stop = work(({ value }) => handled.push(value))
    await until(() => handled.length === 12)
    await stop()
    expect(handled).toEqual(range(12))
  }))

test.each([1, 2, 3])(
  'commands that are not awaited end as if each had been, although other writes interfere: seed %i',
  seed =>
    withCommands(async ({ db, world, connect }, run) => {
      const random = new SeededRandom(seed)
      const other = await connect()
      const model = new Map<string, string>()
      const [calls, results, jobs]: [Promise<unknown>[], unknown[], string[]] = [[], [], []]
      let isDone = false
      const interfere = async (): Promise<void> => {
        while (!isDone) await Promise.all([other.put('{t}noise', ''), world.sleep(random.between(5, 30))])
      }
      const interference = interfere()
      for (const index of range(150)) {
        const [from, to] = [random.pick(KEYS), random.pick(KEYS)]
        const [isNoisy, readsRange, adds, deletes, fails] = [0.1, 0.1, 0.6, 0.2, 0.1].map(share => random.chance(share))
        const id = random.chance(0.3) ? `{id}${index}` : undefined
        const seen = readsRange ? JSON.stringify([...model].sort()) : (model.get(from) ?? null)
        const call = run(async store => {
          if (isNoisy) await store.get('{t}noise')
          const found = readsRange ? JSON.stringify(await store.getRange({ prefix: '{t}key' })) : await store.get(from)
          if (deletes) store.del(to)
          else store.put(to, index)
          if (adds) await store.enqueue('jobs', `${index} ${found ?? null}`, { id })
          if (fails) throw Object.assign(new Error('no'), { code: found ?? 'null' })
          return found
        })
        calls.push(causeOf(call))
        results.push(fails ? `COMMAND_FAILED ${seen}` : seen)
        if (!fails && adds) jobs.push(`${index} ${seen}`)
        if (!fails && deletes) model.delete(to)
        else if (!fails) model.set(to, String(index))
        if (random.chance(0.1)) await world.sleep(random.between(0, 10))
      }
      expect(await Promise.all(calls)).toEqual(results)
      isDone = true
      await interference
      expect([await db.getMany(KEYS), await valuesOf(db)]).toEqual([KEYS.map(key => model.get(key)), jobs.sort()])
    })
)

test('a plain write between two commands makes the second run again', () =>
  withCommands(async ({ db, connect }, run) => {
    const other = await connect()
    // A client sends its commands back to back only once it knows the leader.
    await run(store => store.enqueue('jobs', 0))
    const first = run(store => Promise.all([store.put('{t}key', 'first'), store.enqueue('jobs', 1)]))
    const seen: unknown[] = []
    await run(async store => {
      if (seen.push(await store.get('{t}key')) === 1) await first.then(() => other.put('{t}key', 'plain'))
      store.put('{t}copy', seen.at(-1))
    })
    expect([seen, await db.get('{t}copy')]).toEqual([['first', 'plain'], 'plain'])
  }))

test('Q12: a command lists a queue again after its removal', () =>
  withCommands(async ({ db }, run) => {
    for (const _ of range(2)) {
      for (const id of ['{s}1', '{s}2']) await run(store => store.enqueue('jobs', id, { id }))
      expect([await db.queues(), await valuesOf(db)]).toEqual([['jobs'], ['{s}1', '{s}2']])
      await db.queue('jobs').remove()
      expect(await db.queues()).toEqual([])
    }
  }))

test("a pause of the job's shard does not count toward the command's time limit", () =>
  withCommands(
    async ({ db, world, holderOf }, run) => {
      const holder = holderOf(shardPrefix('jobs', shardOfJob('a')))
      const tag = range(50)
        .map(String)
        .find(tag => holderOf(tag) !== holder)!
      world.pause(holder)
      const command = run(store => store.enqueue('jobs', 'late', { id: 'a' }), tag)
      await world.sleep(1800)
      world.resume(holder)
      expect([await command, await valuesOf(db)]).toEqual(['a', ['late']])
    },
    { replicas: 1 }
  ))
