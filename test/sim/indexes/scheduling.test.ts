/** How calls are sized and ordered, whatever they cost, and when a query ends. Times are virtual. */
import { expect, test } from 'vitest'
import { whenAborted } from '../../../membership/base/index.ts'
import { SeededRandom } from '../../../membership/environment/index.ts'
import type { IndexQueryContext, IndexUpdate } from '../../../store/index.ts'
import { createTestWorld } from '../../../store/testing/index.ts'
import { seedsToRun } from '../../effort.ts'
import { COUNTING, IndexedWorld, rowsOf, totalOf } from './indexed-world.ts'

const sizeOf = (updates: readonly IndexUpdate[]): number =>
  updates.reduce((sum, { changes }) => sum + changes.length, 0)

/** Puts new keys at a steady rate, and queries with default options. */
async function underWrites({ db, world }: IndexedWorld, perSecond: number, random: SeededRandom): Promise<void> {
  let [started, acknowledged] = [0, 0]
  const end = world.now + 20_000
  const write = async (): Promise<void> => {
    while (world.now < end) {
      const puts = Array.from({ length: perSecond / 10 }, () =>
        db.put(`docs/${started++}`, 'text').then(() => acknowledged++)
      )
      await Promise.all([...puts, world.sleep(100)])
    }
  }
  const query = async (): Promise<void> => {
    while (world.now < end) {
      const floor = acknowledged
      expect(totalOf(await db.query('search'))).toBeGreaterThanOrEqual(floor)
      await world.sleep(random.between(0, 2000))
    }
  }
  await Promise.all([write(), query()])
}

test.each([
  ['2 s per call', 3, { callMs: 2000 }, 100],
  ['2 s per call', 1, { callMs: 2000 }, 100],
  ['2 ms per change', 3, { changeMs: 2 }, 300]
])('a store that needs %s keeps up and answers on %i nodes', async (_, nodes, cost, perSecond) => {
  for (const seed of seedsToRun(1)) {
    const cluster = new IndexedWorld({ ...COUNTING, ...cost }, seed)
    const work = async (): Promise<void> => {
      await underWrites(cluster, perSecond, new SeededRandom(seed))
      expect(cluster.status('a')).toMatchObject({ state: 'current', builds: 16 })
      expect(cluster.status('a').lagMs).toBeLessThan(8000)
    }
    await (nodes === 1 ? cluster.runAlone({}, work) : cluster.run({}, work))
  }
})

test('empty partitions share their first call, so that a slow store is soon built', async () => {
  const cluster = new IndexedWorld({ callMs: 2000 })
  await cluster.runAlone({ partitions: 256 }, async () => expect(cluster.world.now).toBeLessThan(15_000))
})

test('a call gets all that is pending up to the batch size, half after a throw, and all again after a success', async () => {
  const sizes: number[] = []
  let throws = 0
  function duringApply(updates: readonly IndexUpdate[]): void {
    if (sizeOf(updates) > 0) sizes.push(sizeOf(updates))
    if (throws-- > 0) throw new Error('too many requests')
  }
  const cluster = new IndexedWorld({ ...COUNTING, batchSize: 400, callMs: 100, duringApply })
  await cluster.runAlone({}, async () => {
    throws = 2
    await cluster.db.batch(Array.from({ length: 1000 }, (_, key) => ({ type: 'put', key: `docs/${key}`, value: '' })))
    expect(totalOf(await cluster.db.query('search'))).toBe(1000)
    expect(sizes).toEqual([400, 200, 100, 400, 400, 100])
  })
})

test('after an outage of the store, all partitions share their calls again', async () => {
  let [isDown, calls] = [false, 0]
  const duringApply = (): unknown => (isDown ? Promise.reject(new Error('down')) : calls++)
  const cluster = new IndexedWorld({ ...COUNTING, callMs: 10, duringApply })
  await cluster.runAlone({ partitions: 64 }, async () => {
    isDown = true
    await cluster.db.batch(Array.from({ length: 600 }, (_, key) => ({ type: 'put', key: `docs/${key}`, value: '' })))
    await cluster.until(() => cluster.status('a').partitions.failed === 64)
    ;[isDown, calls] = [false, 0]
    await cluster.until(() => cluster.status('a').state === 'current' && cluster.status('a').lagEntries === 0)
    expect(calls).toBeLessThanOrEqual(3)
  })
})

test('a concurrent store gets 64 queries at once, also during apply', async () => {
  let [running, most] = [0, 0]
  async function query(): Promise<number> {
    most = Math.max(most, ++running)
    await cluster.world.sleep(1000)
    return running--
  }
  const duringApply = (updates: readonly IndexUpdate[]): unknown => sizeOf(updates) > 0 && cluster.world.sleep(30_000)
  const cluster: IndexedWorld = new IndexedWorld({ concurrent: true, query, duringApply })
  await cluster.runAlone({}, async () => {
    const { db, world } = cluster
    await db.put('docs/{other}', 'text')
    await world.sleep(1000)
    const queries = Promise.all(Array.from({ length: 100 }, () => db.query('search', null, { tag: 'ada' })))
    await world.sleep(500)
    expect(cluster.status('a').running).toHaveLength(64)
    await queries
    expect(most).toBe(64)
  })
})

test.each(['aborts', 'closes'] as const)('a query gets its signal when its caller %s', async how => {
  let aborts = 0
  const query = (_input: never, _rows: unknown, { signal }: IndexQueryContext): Promise<unknown> =>
    new Promise(resolve => whenAborted(signal, () => resolve(aborts++)))
  const cluster = new IndexedWorld({ query })
  await cluster.run({}, async () => {
    const { db, world } = cluster
    const aborting = new AbortController()
    const outcome = db.query('search', null, { signal: aborting.signal }).catch(({ code }: { code: string }) => code)
    await world.sleep(3000)
    expect([aborts, cluster.total('queries')]).toEqual([0, 3])
    if (how === 'aborts') aborting.abort()
    else await db.close()
    await world.sleep(1000)
    expect([aborts, await outcome]).toEqual([3, how === 'aborts' ? 'STORE_ABORTED' : 'STORE_CLOSED'])
  })
})

test('a query ends at its deadline, even if the node hears no more of its caller', async () => {
  let endedAt = Infinity
  const query = (_input: never, _rows: unknown, { signal }: IndexQueryContext): Promise<unknown> =>
    new Promise(resolve => whenAborted(signal, () => resolve((endedAt = cluster.world.now))))
  const cluster: IndexedWorld = new IndexedWorld({ query })
  await cluster.runAlone({}, async () => {
    const { db, world } = cluster
    const startedAt = world.now
    const outcome = db.query('search', null, { deadlineMs: 1000 }).catch(String)
    await world.sleep(100)
    world.partition(['client-1'], ['a'])
    await Promise.all([outcome, world.sleep(2000)])
    expect(endedAt - startedAt).toBeGreaterThanOrEqual(1000)
    expect(endedAt - startedAt).toBeLessThan(1100)
  })
})

test('a query has no expired keys, and does not wait for the removal of others', async () => {
  const cluster = new IndexedWorld()
  await cluster.run({ partitions: 2 }, async () => {
    const { db, world } = cluster
    const expiring = (prefix: string, count: number, ttlMs: number): Promise<unknown> =>
      db.batch(Array.from({ length: count }, (_, key) => ({ type: 'put', key: `${prefix}${key}`, value: '', ttlMs })))
    await db.put('docs/lasting', 'text')
    await expiring('docs/', 5000, 3000)
    await world.sleep(3001)
    expect(rowsOf(await db.query('search'))).toEqual({ 'docs/lasting': 'text' })

    for (let turn = 0; turn < 10; turn++) {
      await expiring('sessions/', 10, 300)
      await world.sleep(301 + 20 * turn)
      const startedAt = world.now
      await db.query('search')
      expect(world.now - startedAt).toBeLessThan(50)
    }
  })
})

test('a prefix with {*} has the keys of every tag, and a query must say which it wants', async () => {
  const query = (_input: never, rows: [string, string][], { tag }: IndexQueryContext): unknown =>
    rows.map(([key]) => [key, tag ?? 'all'])
  const cluster = new IndexedWorld({ prefix: 'a/{*}/b', query: query as never })
  await cluster.runAlone({}, async () => {
    const { db } = cluster
    for (const key of ['a/{x}/b', 'a/{{y}/b}', 'a/{x}/c', 'a/{}/b', 'a/{x', 'a/x/b', 'a/{x}/']) await db.put(key, '')
    expect(rowsOf(await db.query('search', null, { allTags: true }))).toEqual({ 'a/{x}/b': 'all', 'a/{{y}/b}': 'all' })
    for (const tag of ['x', '{x}', Buffer.from('x')])
      expect(rowsOf(await db.query('search', null, { tag }))).toMatchObject({ 'a/{x}/b': 'x' })
    for (const options of [{}, { allTags: false }, { tag: 'x', allTags: true }, { tag: Buffer.from([255]) }])
      await expect(db.query('search', null, options)).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  })
})

test('a partition is built again if the log has dropped changes that it has not read', async () => {
  const { promise: resumed, resolve: resume } = Promise.withResolvers<void>()
  const cluster = new IndexedWorld({ ...COUNTING, duringApply: updates => sizeOf(updates) > 0 && resumed })
  await cluster.runAlone({ partitions: 1, replication: { logEntriesMax: 64 } }, async () => {
    for (let key = 0; key < 400; key++) await Promise.all([cluster.db.put(`docs/${key}`, ''), cluster.world.sleep(10)])
    resume()
    expect(totalOf(await cluster.db.query('search'))).toBe(400)
    expect(cluster.status('a').builds).toBe(2)
  })
})

test('a stale query is answered without a majority', async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    await Promise.all(['a', 'b', 'c'].map(name => world.startNode(name, name === 'a' ? { expect: 3 } : {})))
    const db = await world.connect()
    await db.put('docs/1', '{}')
    const index = await db.createIndex('docs', { prefix: 'docs/' })
    await world.sleep(3000)
    for (const name of ['a', 'b']) world.crash(name)
    for (const pauseMs of [0, 20_000]) {
      await world.sleep(pauseMs)
      expect(await index.count({ consistency: 'stale' })).toBe(1)
    }
    await expect(index.count()).rejects.toMatchObject({ code: 'PARTITION_UNAVAILABLE' })
  })
})

test('a query waits only for the writes before it, although the index stays behind', async () => {
  const cluster = new IndexedWorld({ ...COUNTING, changeMs: 20, batchSize: 5 })
  await cluster.runAlone({ partitions: 1 }, async () => {
    const { db, world } = cluster
    let puts = 0
    const put = (): Promise<unknown> => db.put(`docs/${puts++}`, '')
    // The index needs 3 s for these, and then gets as many changes as it can take.
    await Promise.all(Array.from({ length: 150 }, put))
    const startedAt = world.now
    const answered = db.query('search').then(result => [totalOf(result), world.now - startedAt] as const)
    while (puts < 500) await Promise.all([put(), world.sleep(20)])
    const [total, tookMs] = await answered
    expect(total).toBeGreaterThanOrEqual(150)
    expect(tookMs).toBeLessThan(3500)
  })
})

test('a store that hangs does not keep a query from replicas that are slow to catch up', async () => {
  const cluster = new IndexedWorld()
  const never = new Promise(() => {})
  cluster.behaviour = name => ({
    ...COUNTING,
    ...(name === 'a' ? { duringApply: updates => sizeOf(updates) > 0 && never } : { changeMs: 20, batchSize: 2 })
  })
  await cluster.run({}, async () => {
    await cluster.db.batch(Array.from({ length: 250 }, (_, key) => ({ type: 'put', key: `docs/${key}`, value: '' })))
    expect(totalOf(await cluster.db.query('search'))).toBe(250)
  })
})
