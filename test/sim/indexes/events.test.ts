/** The ordinary events of a cluster's life are harmless to queries, and build no more than they must. Times are virtual. */
import { expect, test } from 'vitest'
import { extendedTest } from '../../extended.ts'
import { COUNTING, IndexedWorld } from './indexed-world.ts'

const DOCUMENTS = 4000
/** A build of a node takes about 2 s, in calls of 25 ms. */
const STORE = Object.freeze({ ...COUNTING, changeMs: 0.4, batchSize: 60 })
const SLOWER_MS_MAX = 150

extendedTest('no query is wrong, fails or is much slower than a scan, and only what is new is built', async () => {
  const cluster = new IndexedWorld(STORE)
  const { world, nodes, files } = cluster
  async function through(name: string, builds: number, event: () => Promise<unknown>): Promise<number> {
    const seen = await cluster.during(event)
    expect(seen.builds, `builds through ${name}`).toBe(builds)
    expect(seen.queryMs, `the slowest query through ${name}`).toBeLessThanOrEqual(seen.scanMs + SLOWER_MS_MAX)
    return seen.drops
  }
  const restart = async (name: string, afterMs: number, directory = 'data'): Promise<void> => {
    await world.sleep(afterMs)
    await cluster.start(name, { directory })
    await cluster.ready()
  }

  await cluster.run({ partitions: 64 }, async () => {
    await cluster.load(DOCUMENTS)
    await through('nothing', 0, () => world.sleep(1000))
    await through('a rolling restart', 0, () => cluster.rollingRestart())
    await through('a killed process', 0, () => (world.crash('a'), restart('a', 3000)))
    await through('a power failure', 0, () => (world.crash('b', { power: true }), restart('b', 8000)))
    await through('lost index files', 64, async () => {
      await nodes.get('a')!.close()
      files.delete('a 1')
      await restart('a', 0)
    })
    await through('a reindex', 64, () => cluster.reindex('b').then(() => cluster.settled()))
    cluster.behaviour = () => ({ ...STORE, version: 2 })
    await through('a new version', 192, () => cluster.rollingRestart())
    await through('a lost disk', 64, async () => {
      world.crash('c')
      files.delete('c 2')
      await restart('c', 2000, 'new disk')
      await cluster.settled()
    })

    const { epoch } = nodes.get('a')!.status()
    const moves = (): number => [...nodes.values()].reduce((sum, node) => sum + node.status().rebalanceTotals.done, 0)
    const movesBefore = moves()
    const drops = await through('a join', 48, () => cluster.start('d').then(() => cluster.settled()))
    expect({ drops, moves: moves() - movesBefore, epoch: nodes.get('a')!.status().epoch }).toEqual({
      drops: 48,
      moves: 48,
      epoch: epoch + 1
    })
    await through('eight joins', 128, () =>
      Promise.all([...'efghijkl'].map(name => cluster.start(name))).then(() => cluster.settled())
    )
  })
})

test('a handover waits for a slow index, so that no query takes a second when three nodes become twelve', async () => {
  const cluster = new IndexedWorld({ ...COUNTING, changeMs: 5 })
  await cluster.run({ partitions: 64 }, async () => {
    await cluster.load(4000)
    const { queryMs } = await cluster.during(() =>
      Promise.all([...'defghijkl'].map(name => cluster.start(name))).then(() => cluster.settled())
    )
    expect(queryMs).toBeLessThan(1000)
  })
})

test('readiness paces the rolling restart of a store in memory, so that queries stay fast', async () => {
  const cluster = new IndexedWorld({ ...COUNTING, changeMs: 2, inMemory: true })
  await cluster.run({}, async () => {
    await cluster.load(4000)
    const { queryMs, builds } = await cluster.during(() => cluster.rollingRestart())
    expect(builds).toBe(3 * 16)
    // A query waits 100 ms for the node that is building, before it asks another.
    expect(queryMs).toBeLessThan(150)
  })
})

test('a restart after many writes resumes from the log, although that has dropped their values', async () => {
  const cluster = new IndexedWorld(COUNTING)
  const options = { replication: { logBytesMax: 2000 } }
  await cluster.run(options, async () => {
    await cluster.load(4000)
    await cluster.nodes.get('a')!.close()
    for (let key = 0; key < 500; key++) await cluster.db.put(`docs/${key}`, 'changed'.repeat(50))
    await cluster.start('a', options)
    await cluster.ready()
    expect(cluster.status('a')).toMatchObject({ builds: 0, changes: 500, state: 'current' })
  })
})

test('a restart builds nothing after more writes to other keys than the log keeps', async () => {
  const cluster = new IndexedWorld(COUNTING)
  await cluster.run({ partitions: 1, replication: { logEntriesMax: 512 } }, async () => {
    await cluster.load(10)
    for (let key = 0; key < 1500; key++) await cluster.db.put(`other/${key}`, 'value')
    expect((await cluster.during(() => cluster.rollingRestart())).builds).toBe(0)
  })
})

test('an idle index sends nothing, and is not called', async () => {
  async function idleMinute(hasIndex: boolean): Promise<number> {
    let calls = 0
    const cluster = new IndexedWorld()
    cluster.behaviour = () => (hasIndex ? { duringApply: () => calls++ } : undefined)
    let sent = 0
    await cluster.run({}, async () => {
      await cluster.db.put('docs/1', 'value')
      await cluster.db.close()
      await cluster.world.sleep(60_000)
      for (const name of cluster.nodes.keys()) {
        const { transport } = cluster.world.environment(name)
        const send = transport.send.bind(transport)
        transport.send = (...parameters) => (sent++, send(...parameters))
      }
      calls = 0
      await cluster.world.sleep(60_000)
    })
    expect(calls).toBe(0)
    return sent
  }
  const without = await idleMinute(false)
  expect(without).toBeGreaterThan(0)
  expect(await idleMinute(true)).toBeLessThanOrEqual(without + 2)
})
