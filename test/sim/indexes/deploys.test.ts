/** What new code, rejected keys and damaged files do to queries and to readiness (rules I6 and I7). Times are virtual. */
import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { INTERNALS } from '../../../store/client/internals.ts'
import type { CoterieNode, IndexStore, IndexUpdate } from '../../../store/index.ts'
import { createTestWorld } from '../../../store/testing/index.ts'
import { COUNTING, IndexedWorld, totalOf } from './indexed-world.ts'
import { IndexFiles, simulatedIndex } from './simulated-index.ts'

const refusing =
  (isBad: (key: string) => boolean) =>
  (value: Buffer, key: string): string => {
    if (isBad(key)) throw new Error('no such field')
    return value.toString()
  }

async function restart(cluster: IndexedWorld, name: string): Promise<boolean> {
  await cluster.nodes.get(name)!.close()
  const node = await cluster.start(name)
  await cluster.world.sleep(15_000)
  return (await node.readiness()).ok
}

test('during a deploy, all parts have one fingerprint, unless the caller accepts any', async () => {
  const cluster = new IndexedWorld({ ...COUNTING, fingerprint: 'euros' })
  await cluster.run({}, async () => {
    const { db } = cluster
    await cluster.load(100)
    cluster.behaviour = () => ({ query: (_input, rows) => 100 * rows.length, fingerprint: 'cents' })
    expect(await restart(cluster, 'a')).toBe(true)
    await cluster.settled()
    const fingerprints = async (options = {}): Promise<number> =>
      new Set((await db.query('search', null, options)).parts.map(({ fingerprint }) => fingerprint)).size
    expect([100, 10_000]).toContain(totalOf(await db.query('search')))
    expect([await fingerprints(), await fingerprints({ anyVersion: true })]).toEqual([1, 2])
  })
})

test('if no version has all partitions, a query says so, and a partial one has the parts of one', async () => {
  const cluster = new IndexedWorld()
  cluster.behaviour = name => ({ version: name === 'a' ? 2 : 1 })
  await cluster.run({ replicas: 1 }, async () => {
    await expect(cluster.db.query('search')).rejects.toMatchObject({
      code: 'STORE_DEADLINE_EXCEEDED',
      message: expect.stringContaining('different versions') as string
    })
    const { parts, missing } = await cluster.db.query('search', null, { partial: true })
    expect(parts.map(({ version }) => version)).toEqual([1, 1])
    expect(missing).toHaveLength(cluster.nodes.get('a')!.status().partitions.leading)
  })
})

test('new code that rejects most keys never answers and is not ready, also after a restart, until the keys fit', async () => {
  const cluster = new IndexedWorld(COUNTING)
  await cluster.runAlone({}, async () => {
    const { db, world } = cluster
    await cluster.load(100)
    const isBad = (key: string): boolean => /^docs\/\d+$/.test(key) && Number(key.slice(5)) >= 10
    cluster.behaviour = () => ({ ...COUNTING, version: 2, changeMs: 20, batchSize: 10, parse: refusing(isBad) })
    await cluster.nodes.get('a')!.close()
    await cluster.start('a')
    const failure = {
      code: 'INDEX_FAILED',
      message: expect.stringMatching(/most of its keys.*no such field/) as string
    }
    for (const options of [{ tag: 'docs/50' }, {}])
      await expect(db.query('search', null, options)).rejects.toMatchObject(failure)

    // Writes of the few keys that it accepts prove nothing.
    for (let times = 0; times < 100; times++) await Promise.all([db.put('docs/1', 'again'), world.sleep(100)])
    expect(await restart(cluster, 'a')).toBe(false)
    expect(cluster.status('a')).toMatchObject({ state: 'failed', rejected: 90, builds: 0 })

    for (let key = 20; key < 100; key++) await db.del(`docs/${key}`)
    await cluster.ready()
    expect(totalOf(await db.query('search'))).toBe(10)
  })
})

test('a proven copy answers however many keys it rejects, and counts each once through restarts and rebuilds', async () => {
  const cluster = new IndexedWorld({ ...COUNTING, parse: refusing(key => key.includes('bad')) })
  await cluster.runAlone({}, async () => {
    const { db } = cluster
    const counts = async (): Promise<number[]> => {
      const result = await db.query('search')
      return [totalOf(result), result.parts[0]!.rejected, cluster.status('a').rejected]
    }
    await cluster.load(2)
    for (let times = 0; times < 2; times++) {
      for (let key = 0; key < 7; key++) await db.put(`docs/bad ${key}`, 'text')
      expect(await counts()).toEqual([2, 7, 7])
    }
    expect(await restart(cluster, 'a')).toBe(true)
    expect(await counts()).toEqual([2, 7, 7])
    await db.del('docs/bad 0')
    await cluster.reindex('a')
    expect(await counts()).toEqual([2, 6, 6])
    await db.clear({ prefix: 'docs/bad' })
    expect(await counts()).toEqual([2, 0, 0])
  })
})

test('a key that apply throws on leaves the nodes ready after a power failure', async () => {
  function duringApply(updates: readonly IndexUpdate<string>[]): void {
    if (updates.some(({ changes }) => changes.some(({ value }) => value === 'poison'))) throw new Error('no poison')
  }
  const cluster = new IndexedWorld({ duringApply })
  await cluster.world.run(async () => {
    // No readiness probe runs before the crash.
    await cluster.start('a', { replicas: 1 })
    await cluster.world.sleep(2000)
    await (await cluster.world.connect()).put('docs/1', 'poison')
    cluster.world.crash('a', { power: true })
    const node = await cluster.start('a')
    await cluster.world.sleep(5000)
    expect([(await node.readiness()).ok, cluster.status('a').state]).toEqual([true, 'failed'])
  })
})

test.each([
  ['is built again if its file is damaged', 'file', false],
  ['is built again if its ledger is damaged too', 'all files', false],
  ['is kept while a service that it needs is down', 'service', true]
] as const)('a copy that cannot be opened %s', async (_, fault, isKept) => {
  const world = createTestWorld(1)
  let [own, isDown] = ['', false]
  function open({ directory }: { directory: string }): IndexStore {
    const file = join(directory, 'rows')
    if (isDown || (existsSync(file) && readFileSync(file, 'utf8') !== 'whole')) throw new Error('cannot open')
    writeFileSync(file, 'whole')
    own ||= directory
    return { apply() {}, drop() {}, query: () => 1 }
  }
  const plugins = { indexes: { search: { prefix: '', open } } }
  await world.run(async () => {
    const first = await world.startNode('a', { replicas: 1, partitions: 4 }, plugins)
    await world.sleep(2000)
    await first.close()
    writeFileSync(join(own, 'witness'), '')
    isDown = fault === 'service'
    if (!isDown) writeFileSync(join(own, 'rows'), '\0')
    if (fault === 'all files') writeFileSync(join(own, '../ledger.db'), 'x'.repeat(8192))
    const node = await world.startNode('a', {}, plugins)
    await world.sleep(60_000)
    expect((await node.readiness()).ok).toBe(true)
    isDown = false
    expect(totalOf(await world.sleep(10_000).then(async () => (await world.connect()).query('search')))).toBe(1)
    expect(existsSync(join(own, 'witness'))).toBe(isKept)
  })
})

test.each([
  ['is built again if its file is damaged', 'file', false],
  ['is kept while a service that it needs is down', 'service', true],
  ['is kept if a key conflicts with its rows', 'key', true]
] as const)('a copy whose apply throws %s', async (_, fault, isKept) => {
  const world = createTestWorld(1)
  let [own, isFaulty] = ['', false]
  function open({ directory }: { directory: string }): IndexStore {
    own ||= directory
    function apply(updates: readonly IndexUpdate[]): void {
      const isOld = existsSync(join(directory, 'witness'))
      const hasKeys = updates.some(({ changes }) => changes.length > 0)
      if (isFaulty && { file: isOld, service: true, key: isOld && hasKeys }[fault]) throw new Error('cannot apply')
    }
    return { apply, drop() {}, query: () => 1 }
  }
  await world.run(async () => {
    const node = await world.startNode(
      'a',
      { replicas: 1, partitions: 4 },
      { indexes: { search: { prefix: '', open } } }
    )
    const db = await world.connect()
    await db.query('search')
    writeFileSync(join(own, 'witness'), '')
    isFaulty = true
    for (let key = 0; key < 20; key++) await db.put(`key ${key}`, 'value')
    await world.sleep(60_000)
    expect(node.status().indexes![0]).toMatchObject({ state: isKept ? 'failed' : 'current', restarts: isKept ? 0 : 1 })
    expect(existsSync(join(own, 'witness'))).toBe(isKept)
  })
})

test('with its own fingerprint, other code gets the rejected keys again', async () => {
  const world = createTestWorld(1)
  const files = new IndexFiles()
  const accepting = (value: Buffer): string => value.toString()
  function start(parse: (value: Buffer, key: string) => string): Promise<CoterieNode> {
    const options = { ...COUNTING, prefix: '', fingerprint: 'same', parse, files: () => files, violated: expect.fail }
    const open = (context: { directory: string }) =>
      simulatedIndex({ ...options, clock: world.environment('a').clock }).open(context)
    const search = { ...options, open }
    return world.startNode('a', { replicas: 1, partitions: 4 }, { indexes: { search } })
  }
  await world.run(async () => {
    const first = await start(refusing(key => key === 'bad'))
    const db = await world.connect()
    for (const key of ['good', 'fine', 'bad']) await db.put(key, 'text')
    expect(totalOf(await db.query('search'))).toBe(2)
    await first.close()
    const second = await start(accepting)
    expect(totalOf(await db.query('search'))).toBe(3)
    expect(second.status().indexes![0]).toMatchObject({ rejected: 0, builds: 1 })
  })
})

test('a reindex of a declared index fails no query, and leaves one copy', async () => {
  const world = createTestWorld(1)
  let indexes = ''
  function open({ directory }: { directory: string }): IndexStore {
    indexes = join(directory, '../..')
    return { apply() {}, drop() {}, query() {} }
  }
  await world.run(async () => {
    const node = await world.startNode(
      'a',
      { replicas: 1, partitions: 2 },
      { indexes: { other: { prefix: '-', open } } }
    )
    const db = await world.connect()
    await db.batch(Array.from({ length: 4000 }, (_, key) => ({ type: 'put', key: `docs/${key}`, value: '{"a":1}' })))
    const index = await db.createIndex('docs', { prefix: 'docs/', fields: { a: 'number' } })
    const counting = index.count({ where: { 'a !=': 2 } })
    while (node.status().indexes![1]!.running!.length === 0) await world.sleep(0.5)
    await db[INTERNALS]().runner.ask(node.address, { kind: 'reindex', reindex: 'docs' })
    expect(await counting).toBe(4000)
    expect(readdirSync(join(indexes, `docs.${index.fingerprint}`))).toEqual([index.fingerprint])
  })
})

test('new code that cannot be opened is not ready, although it keeps its fingerprint', async () => {
  const world = createTestWorld(1)
  async function isReadyWith(open: () => IndexStore): Promise<boolean> {
    const search = { prefix: '', fingerprint: 'same', open }
    const node = await world.startNode('a', { replicas: 1, partitions: 2 }, { indexes: { search } })
    await world.sleep(5000)
    const { ok } = await node.readiness()
    await node.close()
    return ok
  }
  await world.run(async () => {
    expect(await isReadyWith(() => ({ apply() {}, drop() {}, query() {} }))).toBe(true)
    expect(await isReadyWith(() => expect.fail('broken'))).toBe(false)
  })
})
