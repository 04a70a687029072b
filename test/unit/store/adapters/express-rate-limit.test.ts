import { expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { CoterieRateLimitStore } from '../../../../store/adapters/express-rate-limit.ts'
import { StoreError } from '../../../../store/base/errors.ts'
import { beforePuts, HOUR_MS, startClient, times } from './client.ts'

const db = await startClient()
const KEY = 'rate-limit/a'

function open(windowMs = HOUR_MS): CoterieRateLimitStore {
  const store = new CoterieRateLimitStore(db)
  store.init({ windowMs })
  return store
}

test('a window keeps its end when its count returns to zero', async () => {
  await open().increment('a')
  const store = open(100 * HOUR_MS)
  await store.decrement('a')
  const { totalHits, resetTime } = await store.increment('a')
  expect(totalHits).toBe(1)
  expect(resetTime.getTime()).toBeLessThanOrEqual(Date.now() + HOUR_MS)
})

test('a second limiter cannot change the window of a store', async () => {
  const store = open()
  store.init({ windowMs: HOUR_MS })
  expect(() => store.init({ windowMs: 1000 })).toThrow(expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' }))
  expect((await store.increment('a')).resetTime.getTime()).toBeGreaterThan(Date.now() + HOUR_MS / 2)
})

test('decrement does not start a window', async () => {
  await open().decrement('a')
  expect(await db.count()).toBe(0)
})

test('concurrent decrements never store a negative count', async () => {
  await times(3, () => open().increment('a'))
  const watcher = db.watch(KEY)
  await watcher.ready()
  await times(10, () => open().decrement('a'))
  await db.del(KEY)
  const counts = []
  for await (const event of watcher) {
    if (event.type !== 'put') break
    counts.push(event.value)
  }
  expect(counts).toEqual(['2', '1', '0'])
})

test('servers that count and take back requests lose none', async () => {
  const stores = [open(), open(), open()]
  await times(60, async index => {
    await stores[index % 3]!.increment('a')
    if (index % 4 > 0) await stores[index % 3]!.decrement('a')
  })
  expect(await db.get(KEY)).toBe('15')
})

test('a request does not overtake an earlier decrement', async () => {
  const store = open()
  await store.increment('a')
  const [, { totalHits }] = await Promise.all([store.decrement('a'), store.increment('a')])
  expect(totalHits).toBe(1)
})

test('a decrement does not reach the next window', async () => {
  await open().increment('a')
  beforePuts(db, 1, () =>
    open()
      .resetKey('a')
      .then(() => open(2 * HOUR_MS).increment('a'))
  )
  await open().decrement('a')
  expect(await db.get(KEY)).toBe('1')
})

test('a decrement completes while other servers keep incrementing', async () => {
  let hits = (await open().increment('a')).totalHits
  beforePuts(db, 100, async () => ({ totalHits: hits } = await open().increment('a')))
  await open().decrement('a')
  expect(hits).toBeLessThan(10)
  expect(await db.get(KEY)).toBe(String(hits - 1))
})

test('a reset during the decrement of a busy counter leaves no credit', async () => {
  await open().increment('a')
  beforePuts(db, 100, () => open().increment('a'))
  const increment = db.increment.bind(db)
  vi.spyOn(db, 'increment').mockImplementation(async (key, by, options) => {
    if (by! < 0) await db.putEntry(KEY, '0', { ttlMs: HOUR_MS })
    return await increment(key, by, options)
  })
  await open().decrement('a')
  expect(await db.get(KEY)).toBe('0')
})

test('a counter without a TTL gets one', async () => {
  await db.put(KEY, '7')
  expect((await open().increment('a')).totalHits).toBe(8)
  expect(await db.getEntry(KEY)).toHaveProperty('ttlMs')
})

test.each([1, 2, 3, 4, 5])('calls that are not awaited count as if they ran one by one: seed %i', async seed => {
  const [store, random] = [open(), new SeededRandom(seed)]
  const [calls, expected]: [Promise<unknown>[], unknown[]] = [[], []]
  let count = 0
  for (let step = 0; step < 300; step++) {
    if (random.chance(0.5)) {
      calls.push(store.increment('a').then(({ totalHits }) => totalHits))
      expected.push(++count)
    } else {
      const isReset = random.chance(0.05)
      calls.push(isReset ? store.resetKey('a') : store.decrement('a'))
      expected.push(undefined)
      count = isReset ? 0 : Math.max(0, count - 1)
    }
    if (random.chance(0.05)) await calls.at(random.chance(0.5) ? -1 : -5)
  }
  expect(await Promise.all(calls)).toEqual(expected)
  expect((await store.get('a'))?.totalHits ?? 0).toBe(count)
})

test.each([
  ['STORE_DEADLINE_EXCEEDED', 'rejected', 1],
  ['STORE_DISK_FULL', 'fulfilled', 2]
] as const)('after a hit fails with %s, waiting calls are %s, and later ones count', async (code, status, next) => {
  const store = open()
  vi.spyOn(db, 'increment').mockRejectedValueOnce(new StoreError(code, 'failed'))
  const calls = [store.increment('a'), store.decrement('a'), store.increment('a')]
  expect((await Promise.allSettled(calls)).map(outcome => outcome.status)).toEqual(['rejected', status, status])
  expect((await store.increment('a')).totalHits).toBe(next)
})
