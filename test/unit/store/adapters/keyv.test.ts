import { serialize } from 'node:v8'
import { expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { CoterieKeyv } from '../../../../store/adapters/keyv.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { HOUR_MS, startClient, times } from './client.ts'

const db = await startClient()

async function entriesOf(store: CoterieKeyv): Promise<[string, string][]> {
  const entries = []
  for await (const entry of store.iterator()) entries.push(entry)
  return entries
}

test('no method finds an entry after the expiry time in its value, although its key still exists', async () => {
  const store = new CoterieKeyv(db)
  const expires = Date.now() + HOUR_MS
  const permanent = JSON.stringify({ value: { expires } })
  await store.set('permanent', permanent)
  await store.set('a', JSON.stringify({ value: 1, expires }), HOUR_MS)
  await store.set('b', JSON.stringify({ expires }), HOUR_MS)
  vi.useFakeTimers({ toFake: ['Date'], now: expires })
  expect(await store.hasMany(['a', 'b'])).toEqual([true, true])
  vi.setSystemTime(expires + 1)
  expect([await store.has('a'), await store.get('a')]).toEqual([false, undefined])
  expect(await store.hasMany(['a', 'b', 'permanent'])).toEqual([false, false, true])
  expect(await store.getMany(['a', 'permanent'])).toEqual([undefined, permanent])
  expect(await entriesOf(store)).toEqual([['permanent', permanent]])
  expect([await store.delete('a'), await store.deleteMany(['b'])]).toEqual([false, [false]])
  expect(await db.count()).toBe(1)
})

test('a value without a readable expiry time gets a TTL that is not rounded up, and ends with it', async () => {
  const store = new CoterieKeyv(db)
  const ttlMs = 1000 * HOUR_MS
  await store.set('a', 'encrypted', 2 * ttlMs)
  await store.set('a', 'encrypted', ttlMs)
  await store.set('b', 'encrypted', 1)
  expect((await db.getEntry('keyv//a'))!.ttlMs).toBeLessThanOrEqual(ttlMs)
  expect([await store.get('b'), await entriesOf(store)]).toEqual([undefined, [['a', 'encrypted']]])
})

test.each([0, NaN, null])('a TTL of %s means none', async ttl => {
  await new CoterieKeyv(db).set('a', 'value', ttl as number)
  expect(await db.getEntry('keyv//a')).toEqual({ value: 'value', version: expect.any(Number) as number })
})

test.each([
  ['bytes that are not UTF-8', serialize({ value: 200 })],
  ['a string with a lone surrogate', 'a\ud800'],
  ['an object', { value: 1 }]
])('refuses %s, and keeps the old value', async (_, value) => {
  const store = new CoterieKeyv(db)
  await store.set('a', 'old')
  await expect(store.set('a', value)).rejects.toMatchObject({ code: 'STORE_INVALID_VALUE', definite: true })
  expect(await store.get('a')).toBe('old')
})

test('accepts text as bytes', async () => {
  const store = new CoterieKeyv(db)
  await store.set('a', new TextEncoder().encode('-é😀').subarray(1))
  await store.set('b', '😀')
  expect(await store.getMany(['a', 'b'])).toEqual(['é😀', '😀'])
})

test('setMany stores nothing if one entry is invalid', async () => {
  const store = new CoterieKeyv(db)
  const entries = ['a', 'b'.repeat(5000)].map(key => ({ key, value: 'value' }))
  await expect(store.setMany(entries)).rejects.toMatchObject({ code: 'STORE_INVALID_KEY' })
  expect(await store.has('a')).toBe(false)
})

test('bulk methods report each key, across pages', async () => {
  const store = new CoterieKeyv(db)
  const keys = Array.from({ length: 1002 }, (_, index) => String(index))
  await store.setMany(keys.slice(1).map(key => ({ key, value: key })))
  const existing = keys.map(key => key !== '0')
  expect(await entriesOf(store)).toHaveLength(1001)
  expect(await store.hasMany(keys)).toEqual(existing)
  expect(await store.deleteMany(keys)).toEqual(existing)
})

test('calls take effect in their order, even if they are not awaited', async () => {
  const store = new CoterieKeyv(db)
  const calls = [store.set('a', '1'), store.get('a'), store.delete('a'), store.has('a'), store.delete('a')]
  expect(await Promise.all(calls)).toEqual([true, '1', true, false, false])
  await store.set('a', '1')
  await Promise.all([store.delete('a'), store.set('a', '2')])
  expect(await store.get('a')).toBe('2')
  await Promise.all([store.set('b', '1'), store.clear()])
  expect(await db.count()).toBe(0)
})

test('only one of several adapters reports that it has deleted a key', async () => {
  await new CoterieKeyv(db).set('token', 'value')
  expect((await times(10, () => new CoterieKeyv(db).delete('token'))).filter(Boolean)).toHaveLength(1)
})

test('deleteMany reads once, and writes once for each partition', async () => {
  const store = new CoterieKeyv(db)
  const keys = Array.from({ length: 200 }, (_, key) => String(key))
  await store.setMany(keys.map(key => ({ key, value: 'value' })))
  const calls = (['getEntries', 'getEntry', 'batch', 'del'] as const).map(method => vi.spyOn(db, method))
  expect(await store.deleteMany([...keys, '0', 'absent'])).toEqual([...keys.map(() => true), false, false])
  expect(calls.map(({ mock }) => mock.calls.length)).toEqual([1, 0, db[INTERNALS]().runner.router.partitions, 0])
  for (const spy of calls) spy.mockRestore()
  expect(await db.count()).toBe(0)
})

test('deleteMany works on a sublevel', async () => {
  const store = new CoterieKeyv(db.sublevel('cache') as unknown as typeof db)
  await store.setMany(['a', 'b', 'c'].map(key => ({ key, value: 'value' })))
  expect(await store.deleteMany(['a', 'b', 'c', 'd'])).toEqual([true, true, true, false])
})

test('of several adapters that delete overlapping keys, one reports each', async () => {
  const keys = Array.from({ length: 60 }, (_, key) => String(key))
  await new CoterieKeyv(db).setMany(keys.map(key => ({ key, value: 'value' })))
  const reported = await Promise.all(
    [keys.slice(0, 40), keys.slice(20), keys].map(async some => {
      const existed = (await new CoterieKeyv(db).deleteMany(some)) as boolean[]
      return some.filter((_, index) => existed[index])
    })
  )
  expect(reported.flat().sort()).toEqual([...keys].sort())
  expect(await db.count()).toBe(0)
})

test('Keyvs of version 5 that share an adapter keep their own keys, and cannot clear it', async () => {
  const store = new CoterieKeyv(db)
  /** Does what the constructor of Keyv 5 does. */
  const adopt = (namespace: string): CoterieKeyv => {
    store.on('error', () => {}).namespace = namespace
    expect(store.opts.dialect).toBe('etcd')
    return store
  }
  await adopt('ada').set('ada:plan', 'free')
  await adopt('ben').set('ben:plan', 'paid')
  await expect(store.clear()).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  await expect(store.get('plan')).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  expect(await store.getMany(['ada:plan', 'ben:plan'])).toEqual(['free', 'paid'])
  expect(await db.keys().all()).toEqual(['keyv/ada/ada:plan', 'keyv/ben/ben:plan'])
})

test('opts is a property that wrappers can extend or replace', () => {
  const store = new CoterieKeyv(db)
  Object.assign(store.opts, { url: 'a' })
  store.opts = { ...store.opts, dialect: 'redis' }
  expect(store.opts).toEqual({ url: 'a', dialect: 'redis' })
})

test('setMany is one batch, with the TTLs that set gives, in which the last entry of a key wins', async () => {
  const store = new CoterieKeyv(db)
  const ttl = 1000 * HOUR_MS
  const dated = JSON.stringify({ value: 1, expires: Date.now() + ttl })
  await store.set('hidden', 'old', 2 * ttl)
  const [put, batch] = [vi.spyOn(db, 'put'), vi.spyOn(db, 'batch')]
  const entries = [
    { key: 'twice', value: 'first', ttl },
    { key: 'hidden', value: 'encrypted', ttl },
    { key: 'dated', value: dated, ttl },
    { key: 'twice', value: 'second' }
  ]
  expect(await store.setMany(entries)).toEqual([true, true, true, true])
  expect([put.mock.calls.length, batch.mock.calls.length]).toEqual([0, 1])
  const [twice, hidden, withDate] = await db.getEntries(['keyv//twice', 'keyv//hidden', 'keyv//dated'])
  expect([twice!.value, twice!.ttlMs, hidden!.value, withDate!.value]).toEqual([
    'second',
    undefined,
    'encrypted',
    dated
  ])
  expect(hidden!.ttlMs).toBeLessThanOrEqual(ttl)
  expect(withDate!.ttlMs).toBeGreaterThan(ttl / 2)
  expect(await store.setMany([])).toEqual([])
})

test('setMany accepts more bytes for one partition than a batch does', async () => {
  const store = new CoterieKeyv(db)
  const value = 'x'.repeat(6 * 2 ** 20)
  await store.setMany(['{tag}a', '{tag}b', '{tag}c'].map(key => ({ key, value })))
  expect(await db.count()).toBe(3)
})

test.each([1, 2, 3])('setMany keeps its place among calls that are not awaited: seed %i', async seed => {
  const [store, random, model] = [new CoterieKeyv(db), new SeededRandom(seed), new Map<string, string>()]
  const [calls, expected]: [Promise<unknown>[], unknown[]] = [[], []]
  const keys = ['a', 'b', 'c', 'd', 'e']
  for (let step = 0; step < 100; step++) {
    const [some, value] = [keys.filter(() => random.chance(0.4)), String(step)]
    if (random.chance(0.6)) {
      calls.push(store.setMany(some.map(key => ({ key, value, ttl: random.chance(0.5) ? HOUR_MS : 0 }))))
      expected.push(some.map(key => model.set(key, value).has(key)))
    } else {
      calls.push(store.deleteMany(some))
      expected.push(some.map(key => model.delete(key)))
    }
    if (random.chance(0.8)) continue
    expect(await store.getMany(keys)).toEqual(keys.map(key => model.get(key)))
  }
  expect(await Promise.all(calls)).toEqual(expected)
})
