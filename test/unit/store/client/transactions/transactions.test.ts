/** `db.transaction` on a real cluster: what it reads and writes, when it runs again, and how it fails. */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import { silentLog } from '../../../../../membership/environment/index.ts'
import type { Client, Transaction } from '../../../../../store/index.ts'
import { startTestCluster, type TestCluster } from '../../../../../store/testing/index.ts'

let cluster: TestCluster
let db: Client
let warnings: string[]

beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 1, partitions: 8 })
  db = await cluster.connect({
    log: { ...silentLog, warn: (_: object, message: string) => void warnings.push(message) },
    deadlineMs: 60_000
  })
})
beforeEach(async () => {
  warnings = []
  await db.clear()
})
afterAll(() => cluster.close())

const store = (entries: Record<string, string>): Promise<void> =>
  db.batch(Object.entries(entries).map(([key, value]) => ({ type: 'put', key, value })))
const contents = async (): Promise<object> => Object.fromEntries(await db.iterator().all())
const forever = new Promise<never>(() => {})

/** Runs a transaction that reads and then writes, with `interfere` in between on the first run. Counts the runs. */
async function runsWith(
  read: (tx: Transaction) => Promise<unknown>,
  interfere: () => Promise<unknown>
): Promise<number> {
  let runs = 0
  await db.transaction(async tx => {
    await read(tx)
    if (++runs === 1) await interfere()
    await tx.put('result', String(runs))
  })
  expect(await db.get('result')).toBe(String(runs))
  return runs
}

describe('reads and writes', () => {
  test('sees its own writes, and hides them from others until the commit', async () => {
    await store({ a: '1', b: '2' })
    const result = await db.transaction(async tx => {
      const before = tx.get('a')
      void tx.put('a', '10')
      await tx.del('b')
      await tx.put('c', '30', { ttlMs: 60_000 })
      await tx.put('c', '31', { keepTtl: true })
      return [await before, await tx.getMany(['a', 'b', 'c', 'd']), await tx.has('b'), await contents()]
    })
    expect(result).toEqual(['1', ['10', undefined, '31', undefined], false, { a: '1', b: '2' }])
    expect(await contents()).toEqual({ a: '10', c: '31' })
    expect((await db.getEntry('c'))!.ttlMs).toBeGreaterThan(0)
  })

  test('repeats the reads of keys and ranges within a run', async () => {
    await store({ '{t}a': '1', '{t}b': '1', '{t}z': '1' })
    const seen: unknown[] = []
    await db.transaction(async tx => {
      await tx.get('{t}z')
      await tx.iterator({ prefix: '{t}', lt: '{t}y' }).all()
      if (seen.length === 0) await db.batch().put('{t}a', '2').del('{t}b').put('{t}c', '2').del('{t}z').write()
      seen.push([await tx.getMany(['{t}a', '{t}c']), await tx.keys({ prefix: '{t}' }).all()])
    })
    expect(seen).toEqual([
      [
        ['1', undefined],
        ['{t}a', '{t}b', '{t}z']
      ],
      [
        ['2', '2'],
        ['{t}a', '{t}c']
      ]
    ])
  })

  test('copies buffers, so the caller may reuse them', async () => {
    const value = Buffer.from('a')
    await db.transaction(async tx => {
      await tx.put('k', value, { valueEncoding: 'buffer' })
      value.fill('b')
      ;(await tx.get<string, Buffer>('k', { valueEncoding: 'buffer' }))!.fill('c')
    })
    expect(await db.get('k')).toBe('a')
  })

  test('applies the encodings and hooks of sublevels, and emits one write event per level after the commit', async () => {
    const users = db.sublevel<string, { email: string }>('users', { valueEncoding: 'json' })
    const emails = db.sublevel('emails')
    users.hooks.prewrite.add((operation: { key: string; value: { email: string } }, batch) => {
      batch.add({ type: 'put', sublevel: emails as never, key: operation.value.email, value: operation.key })
    })
    const events: string[][] = []
    const record = (operations: { key: unknown }[]): void => void events.push(operations.map(({ key }) => String(key)))
    users.on('write', record)
    db.on('write', record)
    let runs = 0
    await db.transaction(async tx => {
      await tx.getMany(['guard'])
      if (++runs === 1) await db.put('guard', '')
      await tx.sublevel(users).put('ada', { email: 'a@x' })
      await tx.put('bob', { email: 'b@x' }, { sublevel: users })
      expect(await tx.get('a@x', { sublevel: emails })).toBe('ada')
      expect(events).toEqual([['guard']])
    })
    db.off('write', record)
    expect(events.slice(1)).toEqual([
      ['!users!ada', '!emails!a@x', '!users!bob', '!emails!b@x'],
      ['ada', 'bob']
    ])
    expect(await users.transaction(tx => tx.get('bob'))).toEqual({ email: 'b@x' })
  })

  test('fails without a rerun if the condition of a write is false', async () => {
    await store({ taken: '1' })
    const failing = db.transaction(async tx => {
      await tx.getMany(['x', 'y'])
      await tx.put('other', '2')
      await tx.put('taken', '2', { ifAbsent: true })
    })
    await expect(failing).rejects.toMatchObject({ code: 'CONDITION_FAILED', definite: true })
    expect(await contents()).toEqual({ taken: '1' })
  })
})

describe('iterators', () => {
  test('merge stored keys and own writes over several pages, in both directions', async () => {
    const keys = Array.from({ length: 200 }, (_, index) => `{t}${100 + index}`)
    await store(Object.fromEntries([...keys, '{u}1'].map(key => [key, 'old'])))
    const expected = ['{t}0', ...keys.slice(0, 63), '{t}162x', ...keys.slice(65), '{t}9']
    await db.transaction(async tx => {
      for (const key of ['{t}9', '{t}162x', '{t}0', '{u}2']) await tx.put(key, 'new')
      for (const key of keys.slice(63, 65)) await tx.del(key)
      expect(await tx.keys({ prefix: '{t}', reverse: true }).all()).toEqual([...expected].reverse())
      expect(await tx.values({ gt: '{t}161', lte: '{t}165' }).nextv(9)).toEqual(['old', 'new', 'old'])
      const sought = tx.iterator({ prefix: '{t}', limit: 2 })
      sought.seek('{t}299')
      expect(await sought.all()).toEqual([
        ['{t}299', 'old'],
        ['{t}9', 'new']
      ])
      const visited: string[] = []
      for await (const key of tx.keys({ prefix: '{t}' })) {
        visited.push(key)
        await tx.put(`${key}+`, 'not visited')
      }
      expect(visited).toEqual(expected)
    })
  })

  test('read a value that is larger than a page, in a sublevel whose name has the tag', async () => {
    const level = db.sublevel('{shop}')
    await level.open()
    await level.batch().put('a', 'x').put('b', 'x'.repeat(1_100_000)).put('c', 'x').write()
    const values = await level.transaction(tx => tx.values().all())
    expect(values.map(({ length }) => length)).toEqual([1, 1_100_000, 1])
  })

  test('reject a range that does not fix a tag', async () => {
    for (const range of [undefined, { prefix: 'a' }, { gte: '{t}' }, { gte: '{t}', lt: '{u}' }]) {
      await expect(db.transaction(tx => tx.iterator(range).all())).rejects.toMatchObject({
        code: 'STORE_INVALID_OPTIONS',
        message: expect.stringContaining('within one {tag}') as string
      })
    }
  })
})

describe('conflicts', () => {
  const flicker = (key: string) => () => db.put(key, '1').then(() => db.del(key))
  const first = (reverse: boolean) => (tx: Transaction) => tx.keys({ prefix: '{t}', reverse }).next()
  test.each<[string, number, (tx: Transaction) => Promise<unknown>, () => Promise<unknown>]>([
    ['a key that it read is rewritten', 2, tx => tx.get('{t}b'), () => db.put('{t}b', '1')],
    ['a key that it read is deleted', 2, tx => tx.has('{t}b'), () => db.del('{t}b')],
    ['an absent key is created and deleted', 2, tx => tx.get('none'), flicker('none')],
    ['another key changes', 1, tx => tx.getMany(['{t}a', '{t}b']), () => db.put('{t}c', '2')],
    ['a key appears at the end of a range', 2, tx => tx.keys({ prefix: '{t}' }).all(), flicker('{t}z')],
    ['a key appears in an empty range', 2, tx => tx.keys({ prefix: '{e}' }).all(), flicker('{e}1')],
    ['a key appears before the first key', 2, first(false), flicker('{t}a')],
    ['a key appears beyond what it consumed', 1, first(false), flicker('{t}c')],
    ['a key appears after the last key', 2, first(true), flicker('{t}e')],
    ['a key appears below what it consumed in reverse', 1, first(true), flicker('{t}c')]
  ])('if %s, the function runs %i times', async (_, runs, read, interfere) => {
    await store({ '{t}b': '1', '{t}d': '1' })
    expect(await runsWith(read, interfere)).toBe(runs)
  })

  test.each(['returns', 'throws'])('discards a run that %s after reading a state that never existed', async how => {
    await store({ a: '1', b: '1' })
    let runs = 0
    const result = await db.transaction(async tx => {
      const a = await tx.get('a')
      if (++runs === 1) await store({ a: '2', b: '2' })
      const b = await tx.get('b')
      if (how === 'throws' && a !== b) throw new Error('inconsistent')
      return [a, b]
    })
    expect(result).toEqual(['2', '2'])
  })

  test('commits each of many concurrent increments exactly once', async () => {
    const increment = async (tx: Transaction): Promise<void> => {
      for (const key of ['a', 'b', 'c']) await tx.put(key, String(Number((await tx.get(key)) ?? 0) + 1))
    }
    await Promise.all(Array.from({ length: 16 }, () => db.transaction(increment)))
    expect(await contents()).toEqual({ a: '16', b: '16', c: '16' })
  })
})

test('lets a slow function commit although fast functions keep changing its key', async () => {
  let isDone = false
  const increment = async (tx: Transaction): Promise<void> => tx.put('n', String(Number((await tx.get('n')) ?? 0) + 1))
  const fast = async (): Promise<void> => {
    while (!isDone) await db.transaction(increment)
  }
  const others = Promise.all([fast(), fast()])
  let runs = 0
  await db.transaction(async tx => {
    runs++
    await increment(tx)
    for (let index = 0; index < 10; index++) await db.put('delay', '')
  })
  isDone = true
  await others
  // It can still lose to the two transactions that are older than itself, and to a commit that was in flight.
  expect(runs).toBeLessThanOrEqual(6)
})

describe('failures', () => {
  test("passes on the function's error and writes nothing", async () => {
    const error = new Error('out of stock')
    const failing = db.transaction(async tx => {
      await tx.getMany(['a', 'b'])
      await tx.put('a', '1')
      throw error
    })
    await expect(failing).rejects.toBe(error)
    expect(await contents()).toEqual({})
  })

  test('ends at its deadline, on its signal or when the client closes, even if the function hangs', async () => {
    const hang = (tx: Transaction): Promise<never> => tx.put('a', '1').then(() => forever)
    const [abort, other] = [new AbortController(), await cluster.connect()]
    const errors = Promise.all(
      [
        db.transaction(hang, { deadlineMs: 1 }),
        db.transaction(hang, { signal: abort.signal }),
        other.transaction(hang)
      ].map(result => result.catch((error: unknown) => error))
    )
    abort.abort()
    await other.close()
    const codes = ['STORE_DEADLINE_EXCEEDED', 'STORE_ABORTED', 'STORE_CLOSED']
    expect(await errors).toMatchObject(codes.map(code => ({ code, definite: true })))
    expect(await contents()).toEqual({})
  })

  test('rejects a tx that is used after its function has returned, and warns of a late write', async () => {
    const tx = await db.transaction(given => given)
    const closed = { code: 'TRANSACTION_CLOSED', definite: true }
    void tx.del('a')
    await expect(tx.put('a', '1')).rejects.toMatchObject(closed)
    await expect(tx.get('a')).rejects.toMatchObject(closed)
    await expect(tx.iterator({ prefix: '{t}' }).all()).rejects.toMatchObject(closed)
    expect([await contents(), warnings]).toEqual([{}, [expect.stringContaining('already ended')]])
  })

  test.each<[string, (tx: Transaction) => Promise<unknown>]>([
    ['a read', tx => tx.get('a')],
    ['an iterator', tx => tx.keys({ prefix: '{t}' }).all()],
    ['a write', tx => tx.put('a', '1')]
  ])('writes nothing if the function returns while a helper awaits %s', async (_, first) => {
    const failing = db.transaction(tx => {
      void first(tx).then(() => tx.put('b', '1'))
      void tx.put('c', '1')
    })
    await expect(failing).rejects.toMatchObject({ code: 'TRANSACTION_CLOSED', definite: true })
    expect(await contents()).toEqual({})
  })

  test('writes nothing if a write fails that was not awaited', async () => {
    const failing = db.transaction(tx => {
      void tx.put('a', '1')
      void tx.put('b', '1', { ttlMs: -1 })
    })
    await expect(failing).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
    expect(await contents()).toEqual({})
  })

  test('rejects a value that was not awaited', async () => {
    const forgetful = db.transaction(async tx => {
      const value = tx.get('source')
      await value
      await tx.put('forgotten', value as never)
    })
    await expect(forgetful).rejects.toMatchObject({ code: 'STORE_INVALID_VALUE' })
    expect(await db.has('forgotten')).toBe(false)
  })

  test('rejects invalid arguments and oversized transactions', async () => {
    const invalid = { code: 'STORE_INVALID_OPTIONS' }
    await expect(db.transaction(undefined as never)).rejects.toMatchObject(invalid)
    await expect(db.sublevel('s').transaction(5 as never)).rejects.toMatchObject(invalid)
    await expect(db.transaction(() => {}, { retries: 3 } as never)).rejects.toMatchObject(invalid)
    await expect(db.transaction(tx => tx.sublevel('users' as never))).rejects.toMatchObject(invalid)
    await expect(db.transaction(tx => tx.get('a', { consistency: 'stale' } as never))).rejects.toMatchObject(invalid)
    const large = db.transaction(async tx => {
      for (const key of 'ab') await tx.put(key, 'x'.repeat(7 << 20))
    })
    await expect(large).rejects.toMatchObject({ code: 'TRANSACTION_TOO_LARGE', definite: true })
  })
})
