import { expect, test } from 'vitest'
import type { Client, Lock } from '../../../../../store/index.ts'
import { inWorld, range } from '../queue/world.ts'

const LOST = { code: 'LOCK_LOST', definite: true }

const WRITES: Record<string, (db: Client, lock: Lock) => Promise<unknown>> = {
  put: (db, lock) => db.put('key', 'new', { lock }),
  putEntry: (db, lock) => db.putEntry('key', 'new', { lock }),
  del: (db, lock) => db.del('key', { lock }),
  batch: (db, lock) =>
    db.batch(
      range(9).map(n => ({ type: 'put', key: n === 0 ? 'key' : `${n}`, value: 'new' })),
      { lock }
    ),
  'an operation of a batch': (db, lock) => db.batch([{ type: 'put', key: 'key', value: 'new', lock }]),
  'a check of a batch': (db, lock) =>
    db.batch([{ type: 'check', key: 'x', ifAbsent: true, lock } as never, { type: 'put', key: 'key', value: 'new' }]),
  'a chained batch': (db, lock) => db.batch().put('key', 'new').write({ lock }),
  'a sublevel': (db, lock) => db.sublevel('s').put('key', 'new', { lock }),
  'a batch of a sublevel': (db, lock) => db.sublevel('s').batch([{ type: 'put', key: 'key', value: 'new' }], { lock }),
  transaction: (db, lock) => db.transaction(async tx => tx.put('key', `${await tx.get('key')}+`), { lock }),
  'a put in a transaction': (db, lock) => db.transaction(tx => tx.put('key', 'new', { lock }))
}

test.each(Object.entries(WRITES))('%s commits under its lock, and not after it', (_, write) =>
  inWorld(async ({ db }) => {
    await db.put('key', 'old')
    const lock = await db.lock('name')
    await write(db, lock)
    expect(await db.iterator().all()).not.toEqual([['key', 'old']])
    await db.clear()
    await db.put('key', 'old')
    await lock.release()
    await expect(write(db, lock)).rejects.toMatchObject(LOST)
    expect(await db.iterator().all()).toEqual([['key', 'old']])
  })
)

test.each(Object.entries(WRITES))('%s that is delayed until the lock has a new holder has no effect', (_, write) =>
  inWorld(async ({ world, db, connect }) => {
    const [writer, next] = [await connect(), await connect()]
    await db.put('key', 'old')
    const lock = await db.elect('name')
    world.pause(writer)
    const outcome = expect(write(writer, lock)).rejects.toMatchObject(LOST)
    await world.sleep(1)
    await lock.release()
    await next.elect('name')
    world.resume(writer)
    await outcome
    expect(await db.iterator().all()).toEqual([['key', 'old']])
  })
)

test('renewals neither fail fenced writes nor run a transaction twice', () =>
  inWorld(
    async ({ world, db }) => {
      const lock = await db.lock('name', { ttlMs: 300 })
      let [runs, commits] = [0, 0]
      const until = world.now + 3000
      await Promise.all(
        range(4).map(async key => {
          for (; world.now < until; commits++) await db.transaction(tx => tx.put(`${key}`, `${++runs}`), { lock })
        })
      )
      expect(lock.signal.aborted).toBe(false)
      expect(runs).toBe(commits)
    },
    { nodes: ['a', 'b', 'c'] }
  ))

test('a condition keeps its index, and a mistaken lock is refused or reported', () =>
  inWorld(async ({ db, warnings }) => {
    const lock = await db.lock('name')
    const operations = [
      { type: 'put', key: 'a', value: '' } as const,
      { type: 'del', key: 'b', ifVersion: 99 } as const
    ]
    await expect(db.batch(operations, { lock })).rejects.toMatchObject({ code: 'CONDITION_FAILED', operation: 1 })
    const refused = [
      db.batch([operations[0]!], { lock, atomic: false }),
      db.clear({ lock } as never),
      db.transaction(() => {}, { lock: 'name' as never })
    ]
    for (const { reason } of (await Promise.allSettled(refused)) as PromiseRejectedResult[])
      expect(reason).toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
    // Release 0.2.0 left these options to hooks.
    for (const other of [false, 'name', lock.token, { ...lock }, Promise.resolve(lock)]) {
      await db.put('a', '', { lock: other as never })
      await db.batch([operations[0]!], { lock: other as never })
    }
    await db.batch([{ type: 'put', key: 'a', value: '', lock: 'a field' as never }])
    const hooked = db.sublevel('hooked')
    hooked.hooks.prewrite.add(() => {})
    await hooked.open()
    await hooked.put('a', '', { lock: 'name' as never, ephemeral: 'yes' as never })
    expect(warnings.sort()).toEqual([expect.stringContaining("'ephemeral'"), expect.stringContaining("'lock'")])
  }))
