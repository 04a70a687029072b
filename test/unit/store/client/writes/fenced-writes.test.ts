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
  'an operation of a chained batch': (db, lock) => db.batch().put('key', 'new', { lock }).write(),
  delEntry: (db, lock) => db.delEntry('key', { lock }),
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

const COPIES: Record<string, (lock: Lock) => Lock> = {
  'a spread': lock => ({ ...lock }),
  'a spread with another signal': lock => ({ ...lock, signal: new AbortController().signal }),
  'Object.assign': lock => Object.assign({ worker: 'a' }, lock),
  'Object.create': lock => Object.create(lock) as Lock,
  'a proxy': lock => new Proxy(lock, {}),
  'a wrapper': lock => ({
    token: lock.token,
    signal: lock.signal,
    release: () => lock.release(),
    [Symbol.asyncDispose]: () => lock.release()
  }),
  structuredClone: lock => structuredClone(lock),
  JSON: lock => JSON.parse(JSON.stringify(lock)) as Lock
}

test.each(Object.entries(COPIES))('a copy by %s fences every kind of write', (_, copyOf) =>
  inWorld(async ({ world, db, connect, warnings }) => {
    const next = await connect()
    for (const [index, write] of Object.values(WRITES).entries()) {
      const kind = index % 2 === 0 ? 'lock' : 'elect'
      const lock = await db[kind]('a name', { ttlMs: 900 })
      const copy = copyOf(lock)
      await db.put('key', 'old')
      // Long enough for a renewal.
      await world.sleep(400)
      await write(db, copy)
      expect(await db.iterator().all()).not.toEqual([['key', 'old']])
      await expect(db.clear({ lock: copy } as never)).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
      await db.clear()
      await lock.release()
      const successor = await next[kind]('a name')
      await next.put('key', 'next', { lock: successor })
      await expect(write(db, copy)).rejects.toMatchObject(LOST)
      expect(await db.iterator().all()).toEqual([['key', 'next']])
      await successor.release()
    }
    expect(warnings).toEqual([])
  })
)

test('a batch whose operations each have their own clone of a lock commits between renewals', () =>
  inWorld(async ({ world, db }) => {
    const lock = await db.lock('name', { ttlMs: 300 })
    await world.sleep(200)
    await db.batch(range(500).map(n => ({ type: 'put', key: `${n}`, value: '', lock: structuredClone(lock) })))
    expect(await db.count()).toBe(500)
  }))

test('a proxy or a derived object releases the lock, and a spread disposes of it', () =>
  inWorld(async ({ db }) => {
    const ways = [
      (lock: Lock) => new Proxy(lock, {}).release(),
      (lock: Lock) => (Object.create(lock) as Lock).release(),
      (lock: Lock) => ({ ...lock })[Symbol.asyncDispose]()
    ]
    for (const release of ways) {
      await release(await db.elect('name', { value: 'a' }))
      expect(await db.elected('name')).toBeUndefined()
    }
  }))

test.each([undefined, null, false])('every kind of write refuses lock: %s', missing =>
  inWorld(async ({ db }) => {
    for (const [name, write] of Object.entries(WRITES))
      await expect((async () => await write(db, missing as never))(), name).rejects.toMatchObject({
        code: 'STORE_INVALID_OPTIONS'
      })
  })
)

test('a lock in place of the options of a write is refused', () =>
  inWorld(async ({ db }) => {
    db.hooks.prewrite.add(() => {})
    await expect(db.put('key', 'new', await db.lock('name'))).rejects.toThrow('use lock, with the result of db.lock()')
  }))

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

test.each(['a spread', 'JSON'])('a write with a copy by %s commits after a renewal by an earlier leader', copy =>
  inWorld(async ({ world, db, connect }) => {
    const writer = await connect()
    const lock = await db.lock('name', { ttlMs: 9000 })
    world.pause(writer)
    const put = writer.put('key', 'value', { lock: COPIES[copy]!(lock) })
    await world.sleep(4000)
    world.crash('a')
    await world.startNode('a')
    world.resume(writer)
    await put
    expect([await db.get('key'), lock.signal.aborted]).toEqual(['value', false])
  })
)

test('a small write that has lost its lock says so, even if its own condition fails too', () =>
  inWorld(async ({ db }) => {
    const lock = await db.lock('name')
    // A copy is not told of the release, so only the cluster can refuse its writes.
    const options = { lock: JSON.parse(JSON.stringify(lock)) as Lock, ifVersion: 99 }
    await expect(db.put('a', '', options)).rejects.toMatchObject({ code: 'CONDITION_FAILED' })
    await lock.release()
    await expect(db.put('a', '', options)).rejects.toMatchObject(LOST)
  }))

test('a condition keeps its index, and a mistaken lock is refused', () =>
  inWorld(async ({ db }) => {
    const lock = await db.lock('name')
    const operations = [
      { type: 'put', key: 'a', value: '' } as const,
      { type: 'del', key: 'b', ifVersion: 99 } as const
    ]
    await expect(db.batch(operations, { lock })).rejects.toMatchObject({ code: 'CONDITION_FAILED', operation: 1 })
    const refused = [
      db.batch([operations[0]!], { lock, atomic: false }),
      db.clear({ lock } as never),
      db.transaction(() => {}, { lock: 'name' as never }),
      ...[false, 'name', lock.token, { token: lock.token, fence: 'wood' }, Promise.resolve(lock)].flatMap(other => [
        db.put('a', '', { lock: other as never }),
        db.batch([{ type: 'put', key: 'a', value: '', lock: other as never }])
      ])
    ]
    for (const { reason } of (await Promise.allSettled(refused)) as PromiseRejectedResult[])
      expect(reason).toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
    expect(await db.has('a')).toBe(false)
  }))
