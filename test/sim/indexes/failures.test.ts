/** What happens when the user's code, its keys or the cluster misbehave. Times are virtual. */
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { partitionOf } from '../../../ring/index.ts'
import { type IndexStore, type IndexUpdate, planForce } from '../../../store/index.ts'
import { createTestWorld } from '../../../store/testing/index.ts'
import { StoreCluster } from '../store/harness/cluster.ts'
import { COUNTING, IndexedWorld, rowsOf, totalOf } from './indexed-world.ts'
import { simulatedIndex } from './simulated-index.ts'

const NEVER = new Promise<never>(() => {})

function refusePoison(updates: readonly IndexUpdate<string>[]): void {
  if (updates.some(({ changes }) => changes.some(({ value }) => value === 'poison'))) throw new Error('no poison')
}

test('a key that apply throws on fails only its partition, at once and by name, until it is overwritten', async () => {
  const cluster = new IndexedWorld({ ...COUNTING, duringApply: refusePoison })
  await cluster.run({}, async () => {
    const { db, world, nodes } = cluster
    await cluster.load(1000)
    const puts = Array.from({ length: 500 }, (_, key) => ({
      type: 'put' as const,
      key: `docs/${key}`,
      value: key === 333 ? 'poison' : 'fine'
    }))
    await db.batch(puts)
    const startedAt = world.now
    await expect(db.query('search')).rejects.toMatchObject({
      code: 'INDEX_FAILED',
      message: expect.stringContaining('at the key "docs/333": no poison') as string
    })
    expect(world.now - startedAt).toBeLessThan(2000)
    expect((await db.query('search', null, { partial: true })).missing).toEqual([
      partitionOf(Buffer.from('docs/333'), 16)
    ])

    // The status is visible without the permission to read keys.
    expect(cluster.status('a')).toMatchObject({ state: 'failed', partitions: { current: 15, failed: 1 } })
    expect(JSON.stringify(cluster.status('a'))).not.toContain('docs/')
    expect(cluster.logged.filter(line => line.includes('docs/333'))).toHaveLength(3)
    expect(await nodes.get('a')!.readiness()).toMatchObject({ ok: true })
    const { findings, state } = await db.waitFor('healthy')
    expect([state, ...findings.map(({ kind }) => kind)]).toEqual(expect.arrayContaining(['healthy', 'index-failed']))

    // The cure comes long after the poison in the log.
    for (let times = 0; times < 20; times++) await db.batch(puts.filter(({ value }) => value === 'fine'))
    await db.put('docs/333', 'cured')
    expect(totalOf(await db.query('search'))).toBe(1000)
    await cluster.until(() => [...nodes.keys()].every(name => cluster.status(name).state === 'current'))
    expect(cluster.total('builds')).toBe(3 * 16)
  })
})

test('a key that parse throws on is left out, counted and logged, and so is one that is not text', async () => {
  const cluster = new IndexedWorld({ parse: value => (JSON.parse(value.toString()) as { text?: string }).text })
  await cluster.run({}, async () => {
    const { db } = cluster
    for (const key of ['good', 'bad', 'nul\0a', 'nul\0b', '\ufffd']) await db.put(`docs/${key}`, '{"text":"found"}')
    await db.query('search')
    await db.put('docs/bad', '{')
    await db.put('docs/filtered', '{}')
    const binary = Buffer.from('docs/\xff', 'latin1')
    await db.put(binary, '{"text":"binary"}', { keyEncoding: 'buffer' })
    await cluster.world.sleep(2000)
    await db.del(binary, { keyEncoding: 'buffer' })
    expect(Object.keys(rowsOf(await db.query('search'))).sort()).toEqual([
      'docs/good',
      'docs/nul\0a',
      'docs/nul\0b',
      'docs/\ufffd'
    ])
    expect(cluster.status('a')).toMatchObject({ state: 'current', rejected: 2 })
    expect(cluster.logged.join()).toMatch(/docs\/bad|not UTF-8/)
  })
})

test('an index has the keys of transactions, loses expired and ephemeral ones, and never sees internal ones', async () => {
  const cluster = new IndexedWorld({ prefix: '' })
  await cluster.run({}, async () => {
    const { db, world } = cluster
    const other = await world.connect()
    await other.put('online', 'yes', { ephemeral: true })
    await db.put('brief', 'yes', { ttlMs: 5000 })
    await db.transaction(async tx => ['one', 'two', 'three'].forEach(key => tx.put(key, 'yes')))
    await db.queue('jobs').add('job')
    const lock = await db.lock('lock')
    const lasting = { one: 'yes', two: 'yes', three: 'yes' }
    expect(rowsOf(await db.query('search'))).toEqual({ ...lasting, online: 'yes', brief: 'yes' })
    cluster.behaviour = () => ({ prefix: '', version: 2 })
    await other.close()
    await world.sleep(8000)
    expect(rowsOf(await db.query('search'))).toEqual(lasting)
    await cluster.rollingRestart()
    const built = await db.query('search')
    expect(rowsOf(built)).toEqual(lasting)
    expect(new Set(built.parts.map(({ version }) => version))).toEqual(new Set([2]))
    await lock.release()
  })
})

test('another prefix is built again, although the version and the files are the same', async () => {
  const cluster = new IndexedWorld()
  await cluster.run({}, async () => {
    await cluster.db.put('notes/1', 'text')
    await cluster.load(100)
    cluster.behaviour = () => ({ prefix: 'notes/' })
    await cluster.rollingRestart()
    expect(rowsOf(await cluster.db.query('search'))).toEqual({ 'notes/1': 'text' })
  })
})

test.each([
  ['hangs', () => NEVER],
  ['throws', () => Promise.reject(new Error('broken'))]
])('while apply %s on one node, others answer at once, and only new code is not ready', async (_, fault) => {
  let isBroken = false
  const cluster = new IndexedWorld()
  cluster.behaviour = name => ({ ...COUNTING, duringApply: () => isBroken && 'ad'.includes(name) && fault() })
  await cluster.run({}, async () => {
    await cluster.load(200)
    isBroken = true
    const { queryMs } = await cluster.during(() => cluster.world.sleep(5000))
    expect(queryMs).toBeLessThan(300)
    async function restart(): Promise<void> {
      await cluster.nodes.get('a')!.close()
      await cluster.start('a')
      await cluster.world.sleep(20_000)
    }
    await restart()
    expect(await cluster.nodes.get('a')!.readiness()).toMatchObject({ ok: true })

    // Only the failure of new code stops a deploy.
    const { behaviour } = cluster
    cluster.behaviour = name => ({ ...behaviour(name), version: 2 })
    await restart()
    expect(await cluster.nodes.get('a')!.readiness()).toMatchObject({
      ok: false,
      reason: expect.stringContaining("The index 'search'") as string
    })
    await expect(cluster.db.waitFor('healthy', { deadlineMs: 2000 })).rejects.toThrow('Index search on a:')
  })
})

test.each([
  ['hangs', () => NEVER],
  ['throws', () => Promise.reject(new Error('broken'))]
])('a drain does not wait for an index that %s on the only next replica', async (_, fault) => {
  const cluster = new IndexedWorld()
  cluster.behaviour = name => ({ duringApply: () => name === 'b' && fault() })
  await cluster.world.run(async () => {
    const first = await cluster.start('a', { replicas: 1 })
    await (await cluster.world.connect()).put('docs/1', 'text')
    const second = await cluster.start('b')
    await first.drain()
    expect(second.status().partitions.leading).toBe(16)
  })
})

test('a drain does not wait for a build that the writes outrun', async () => {
  const cluster = new IndexedWorld()
  cluster.behaviour = name => (name === 'b' ? { changeMs: 40, batchSize: 1 } : {})
  const options = { replicas: 1, partitions: 2, replication: { logEntriesMax: 64 } }
  await cluster.world.run(async () => {
    const first = await cluster.start('a', options)
    cluster.db = await cluster.world.connect()
    await cluster.load(200)
    let isDrained = false
    const draining = cluster.start('b', options).then(() => first.drain())
    const writing = async (): Promise<void> => {
      for (let key = 0; key < 4000 && !isDrained; key++)
        await Promise.all([cluster.db.put(`docs/new ${key}`, 'text'), cluster.world.sleep(5)])
      expect(isDrained).toBe(true)
    }
    await Promise.all([draining.then(() => (isDrained = true)), writing()])
  })
})

test('with one replica, a handover waits for the index, so that no query waits for a build', async () => {
  const cluster = new IndexedWorld({ ...COUNTING, changeMs: 5, batchSize: 10 })
  await cluster.run({ replicas: 1 }, async () => {
    await cluster.load(4000)
    const { queryMs } = await cluster.during(() => cluster.nodes.get('a')!.drain())
    expect(queryMs).toBeLessThan(300)
  })
})

test('a query that is slower than any timeout is answered by a follower while the leader lacks the index', async () => {
  const cluster = new IndexedWorld()
  const slow = async (): Promise<number> => (await cluster.world.sleep(4000), 1)
  cluster.behaviour = name => (name === 'c' ? { query: slow } : undefined)
  await cluster.run({ partitions: 1 }, async () => {
    await cluster.nodes.get('c')!.close()
    await cluster.start('c', { weight: 1 })
    await cluster.ready()
    const [partition] = cluster.nodes.get('c')!.replicas.values()
    if (partition!.isLeading) throw new Error('choose another node for the index')
    expect(totalOf(await cluster.db.query('search'))).toBe(1)
    expect(cluster.status('c').queries).toBe(1)
    expect((await cluster.db.waitFor('healthy')).findings).toContainEqual(
      expect.objectContaining({ kind: 'index-missing', nodes: expect.not.arrayContaining(['c:7000']) as string[] })
    )
  })
})

test('a partial query may take as much of its deadline as any other', async () => {
  const cluster: IndexedWorld = new IndexedWorld({ query: () => cluster.world.sleep(700) })
  await cluster.run({}, async () => {
    expect((await cluster.db.query('search', null, { partial: true, deadlineMs: 1000 })).missing).toEqual([])
  })
})

test('an index serves after a reindex, also if a slow query has outlasted the old run', async () => {
  const cluster: IndexedWorld = new IndexedWorld({ query: (ms: number) => cluster.world.sleep(ms).then(() => 1) })
  await cluster.world.run(async () => {
    const { world } = cluster
    await cluster.start('a')
    const db = (cluster.db = await world.connect())
    await db.query('search', 0)
    const slow = db.query('search', 8000)
    await world.sleep(100)
    await db.put('docs/1', 'text')
    await cluster.reindex('a')
    await slow
    await world.sleep(2000)
    expect(totalOf(await db.query('search', 0))).toBe(1)
  })
})

test('queries are answered although the index is always behind the writes', async () => {
  const cluster = new IndexedWorld({ ...COUNTING, changeMs: 20, batchSize: 5 })
  await cluster.run({ partitions: 4 }, async () => {
    let [puts, isDone] = [0, false]
    const writing = (async () => {
      while (!isDone)
        await Promise.all([cluster.db.put(`docs/${puts}`, 'text').then(() => puts++), cluster.world.sleep(15)])
    })()
    await cluster.world.sleep(4000)
    const floor = puts
    // A third of the writes is left over, so the oldest of them is about a second old.
    expect(cluster.status('a').lagMs).toBeGreaterThan(500)
    expect(cluster.status('a').lagMs).toBeLessThan(3000)
    expect(totalOf(await cluster.db.query('search'))).toBeGreaterThanOrEqual(floor)
    isDone = true
    await writing
  })
})

test('errors of a query say at once what is wrong', async () => {
  const query = (input: string): unknown => {
    if (input === 'throw') throw Object.assign(new Error('bad syntax'), { code: 'SYNTAX' })
    return input === 'large' ? 'x'.repeat(2 ** 20) : input === 'function' ? () => {} : undefined
  }
  const cluster = new IndexedWorld({ query })
  await cluster.run({}, async () => {
    const { db, world } = cluster
    const startedAt = world.now
    await expect(db.query('search', 'throw', { partial: true })).rejects.toMatchObject({
      code: 'QUERY_FAILED',
      cause: { code: 'SYNTAX', message: 'bad syntax' }
    })
    await expect(db.query('search', 'large')).rejects.toMatchObject({
      code: 'QUERY_FAILED',
      message: expect.stringContaining('the limit is 1048576') as string
    })
    await expect(db.query('search', 'function')).rejects.toMatchObject({ code: 'QUERY_FAILED' })
    await expect(db.query('serach', 1, { partial: true })).rejects.toMatchObject({
      code: 'INDEX_UNKNOWN',
      message: expect.stringContaining("only 'search'") as string
    })
    await expect(db.query('search', Buffer.alloc(2 ** 23))).rejects.toMatchObject({ code: 'STORE_INVALID_VALUE' })
    await expect(db.query('search', 1, { signal: AbortSignal.abort() })).rejects.toMatchObject({
      code: 'STORE_ABORTED'
    })
    for (const options of [{ tag: undefined }, { tag: 1 }, { partial: 'yes' }, { limit: 10 }, { consistency: 'stale' }])
      await expect(db.query('search', 1, options as object)).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
    await expect(db.query('../x')).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
    expect(world.now - startedAt).toBeLessThan(1000)
    expect(await db.query('search', 'nothing', { tag: 'ada' })).toEqual({
      parts: [
        {
          value: null,
          partitions: [partitionOf(Buffer.from('x{ada}y'), 16)],
          version: 1,
          fingerprint: cluster.status('a').fingerprint,
          rejected: 0
        }
      ],
      missing: []
    })
  })
})

test('another replica answers if query throws on one node, as it does on damaged files', async () => {
  const cluster = new IndexedWorld()
  cluster.behaviour = name => (name === 'a' ? { query: () => Promise.reject(new Error('malformed')) } : COUNTING)
  await cluster.run({}, async () => {
    await cluster.load(100)
    expect(totalOf(await cluster.db.query('search'))).toBe(100)
  })
})

test('a query that waits for a build ends at its deadline, on its signal, and with its client', async () => {
  const cluster = new IndexedWorld({ duringApply: () => NEVER })
  await cluster.world.run(async () => {
    await cluster.start('a')
    const db = await cluster.world.connect()
    await expect(db.query('search', 1, { deadlineMs: 3000 })).rejects.toMatchObject({
      code: 'STORE_DEADLINE_EXCEEDED',
      message: expect.stringContaining('16 partitions') as string
    })
    expect(await db.query('search', 1, { deadlineMs: 3000, partial: true })).toEqual({
      parts: [],
      missing: [...Array(16).keys()]
    })
    const aborting = new AbortController()
    const outcomes = [{ signal: aborting.signal }, {}].map(options =>
      db.query('search', 1, options).catch(({ code }: { code: string }) => code)
    )
    await cluster.world.sleep(500)
    aborting.abort()
    expect(await outcomes[0]).toBe('STORE_ABORTED')
    await db.close()
    expect(await outcomes[1]).toBe('STORE_CLOSED')
  })
})

test('a query is relayed to a leader that the client cannot reach', async () => {
  const cluster = new IndexedWorld(COUNTING)
  await cluster.run({}, async () => {
    await cluster.load(100)
    cluster.world.partition(['client-1'], ['a'])
    for (let times = 0; times < 3; times++) expect(totalOf(await cluster.db.query('search'))).toBe(100)
  })
})

test('without a majority, a query fails or lists exactly the lost partitions, and force builds only those', async () => {
  const cluster = new IndexedWorld()
  await cluster.run({ replication: { rereplicateAfterMs: 0 } }, async () => {
    const { db, world, nodes } = cluster
    await Promise.all([cluster.start('d'), cluster.start('e')])
    await cluster.settled()
    await cluster.load(500)
    const held = (name: string): number[] =>
      [...nodes.get(name)!.replicas].filter(([, { isMember }]) => isMember).map(([partition]) => partition)
    const lost = held('d')
      .filter(partition => held('e').includes(partition))
      .sort((a, b) => a - b)
    expect(lost.length).toBeGreaterThan(0)
    await db.batch(
      Array.from({ length: 100 }, (_, key) => ({ type: 'put', key: `docs/${key}`, value: 'last' })),
      { atomic: false }
    )
    const stores = ['d', 'e'].map(name => nodes.get(name)!.storeId)
    for (const name of ['d', 'e']) {
      world.crash(name)
      nodes.delete(name)
    }
    await world.sleep(20_000)
    await expect(db.query('search')).rejects.toMatchObject({ code: 'PARTITION_UNAVAILABLE' })
    expect((await db.query('search', null, { partial: true })).missing).toEqual(lost)

    const { order } = planForce(
      [...nodes.values()].map(node => node.survey()),
      stores
    )
    const [builds, others] = [cluster.total('builds'), [...nodes.keys()].flatMap(held).length - lost.length]
    await nodes.get('a')!.force(order!)
    const rows = rowsOf(await db.query('search'))
    expect(rows).toEqual(Object.fromEntries(await db.iterator().all()))
    expect(Object.keys(rows)).toHaveLength(500)
    await cluster.settled()
    // The other replicas that the three nodes had keep their rows.
    expect(cluster.total('builds') - builds).toBe(3 * 16 - others)
  })
})

test("with durability 'os', an index forgets the writes that a power failure of all nodes has lost", async () => {
  const cluster = new IndexedWorld()
  const options = { durability: 'os' } as const
  await cluster.run(options, async () => {
    const { world, nodes } = cluster
    await cluster.load(100)
    await world.sleep(10_000)
    await Promise.all(Array.from({ length: 100 }, (_, key) => cluster.db.put(`docs/${key}`, 'unsynced')))
    expect(new Set(Object.values(rowsOf(await cluster.db.query('search'))))).toEqual(new Set(['unsynced']))
    for (const name of nodes.keys()) world.crash(name, { power: true })
    await Promise.all(
      [...nodes.keys()].map(name => cluster.start(name, { ...options, found: false, seeds: ['a:7000'] }))
    )
    const db = await world.connect({ deadlineMs: 60_000 })
    const keys = Object.fromEntries(await db.iterator().all())
    expect(Object.values(keys).filter(value => value !== 'unsynced').length).toBeGreaterThan(0)
    expect(rowsOf(await db.query('search'))).toEqual(keys)
    // New entries take the log indexes of the lost ones.
    for (let key = 0; key < 200; key++) await db.put(`other/${key}`, 'value')
    await world.sleep(3000)
    for (const name of nodes.keys())
      expect(Object.fromEntries([...cluster.files.get(`${name} 1`)!.rows.values()].flatMap(rows => [...rows]))).toEqual(
        keys
      )
  })
})

test.each([
  ['os', true, []],
  ['os', false, ['rows']],
  ['sync', true, ['rows']]
] as const)(
  'with durability %s and a power failure %s, an index finds the files %j',
  async (durability, power, kept) => {
    const world = createTestWorld(1)
    const found: string[][] = []
    function open({ directory }: { directory: string }): IndexStore {
      found.push(readdirSync(directory))
      writeFileSync(join(directory, 'rows'), '')
      return { apply() {}, drop() {}, query() {} }
    }
    const plugins = { indexes: { search: { prefix: '', open } } }
    await world.run(async () => {
      await world.startNode('a', { durability, found: true, replicas: 1, partitions: 4 }, plugins)
      await (await world.connect()).put('key', 'value')
      world.crash('a', { power })
      await world.startNode('a', { durability }, plugins)
      await world.sleep(1000)
    })
    expect(found).toEqual([[], kept])
  }
)

test('one call of apply has a bounded size, whatever the log and the values hold', async () => {
  let largest = 0
  const duringApply = (updates: readonly IndexUpdate<string>[]): void => {
    largest = Math.max(
      largest,
      updates.flatMap(({ changes }) => changes).reduce((sum, { value = '' }) => sum + value.length, 0)
    )
  }
  const cluster = new IndexedWorld({ ...COUNTING, changeMs: 0, duringApply })
  await cluster.run({ partitions: 1 }, async () => {
    await cluster.load(2000)
    await cluster.nodes.get('a')!.close()
    for (let key = 0; key < 40; key++) await cluster.db.put(`docs/${key}`, 'x'.repeat(2 ** 19))
    await cluster.start('a')
    await cluster.ready()
    expect(cluster.status('a')).toMatchObject({ builds: 0, changes: 40 })
    expect(largest).toBeLessThanOrEqual(2 ** 21)
  })
})

const oneIndex: NonNullable<StoreCluster['options']['indexes']> = (_node, { clock }) => ({
  search: simulatedIndex({ clock, prefix: 'key', ...COUNTING, violated: sentence => expect.fail(sentence) })
})

test('an index takes no values within the margin of a nearly full disk, and continues once there is room', async () => {
  const [totalBytes, reserveBytes] = [2 ** 30, 0.06 * 2 ** 30]
  let freeBytes = totalBytes
  const gauge = () => ({
    capacity: () => Promise.resolve({ totalBytes, freeBytes }),
    usedBytes: () => Promise.resolve(totalBytes - freeBytes)
  })
  const cluster = await StoreCluster.formed({ seed: 1, size: 3, partitions: 2, gauge, indexes: oneIndex })
  const { simulation } = cluster
  const client = await cluster.connect()
  await simulation.runFor(10_000)
  freeBytes = reserveBytes + 40 * 2 ** 20
  await simulation.runFor(10_000)
  await cluster.fill(client, 20, 'value')
  await expect(simulation.settle(client.query('search'))).rejects.toMatchObject({
    code: 'INDEX_FAILED',
    message: expect.stringContaining('nearly full') as string
  })
  freeBytes = totalBytes
  await simulation.runFor(10_000)
  expect(totalOf(await simulation.settle(client.query('search')))).toBe(20)
})
