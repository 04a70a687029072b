/** Counts the messages and bytes that common uses of the adapters, of watches and of HTTP cost in a cluster of three. */
import { afterEach, expect, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { CoterieRateLimitStore } from '../../../../store/adapters/express-rate-limit.ts'
import { scanPage } from '../../../../store/http/data/entry-lists.ts'
import { listKeys } from '../../../../store/http/data/key-browser.ts'
import { type ByteClient, KeyRoutes } from '../../../../store/http/data/keys.ts'
import type { BodyStream } from '../../../../store/http/base/body-stream.ts'
import type { Client } from '../../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { SimulatedNetwork } from '../../../../store/testing/world/network.ts'
import { extendedTest } from '../../../extended.ts'
import { ManualClock } from '../../../unit/store/client/fixture.ts'
import { NEW, UpgradingCluster } from '../scenarios/upgrading.ts'

const NODES = ['a', 'b', 'c']
const PARTITIONS = 16

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

afterEach(() => void vi.restoreAllMocks())

interface Scene {
  readonly world: TestWorld
  readonly db: Client
  readonly leaderOf: (key: string) => string
  /** Returns what the whole network has carried during `work`. */
  readonly traffic: (work: () => Promise<unknown>) => Promise<{ messages: number; bytes: number }>
}

function inCluster(work: (scene: Scene) => Promise<void>): Promise<void> {
  const world = createTestWorld(1)
  return world.run(async () => {
    const nodes = await world.startCluster(NODES, { partitions: PARTITIONS })
    const db = await world.connect()
    await db.waitFor('balanced')
    const send = vi.spyOn(SimulatedNetwork.prototype, 'send')
    await db.batch(range(100).map(key => ({ type: 'put', key: `warm/${key}`, value: '' })))
    const { statistics } = send.mock.contexts[0] as SimulatedNetwork
    send.mockRestore()
    await world.sleep(1000)
    const traffic: Scene['traffic'] = async measured => {
      const { sent, bytes } = statistics
      await measured()
      return { messages: statistics.sent - sent, bytes: statistics.bytes - bytes }
    }
    const leaderOf = (key: string): string =>
      NODES[nodes.findIndex(node => node.replicas.get(partitionOf(key, PARTITIONS))?.isLeading)]!
    await work({ world, db, leaderOf, traffic })
  })
}

test('a flood of 500 hits at the rate limiter takes at most 20 KB, and each hit gets its own total', () =>
  inCluster(async ({ db, traffic }) => {
    const store = new CoterieRateLimitStore(db)
    const { bytes } = await traffic(async () => {
      const windows = await Promise.all(range(500).map(() => store.increment('ip')))
      expect(windows.map(({ totalHits }) => totalHits)).toEqual(range(500).map(index => index + 1))
    })
    expect(bytes).toBeLessThanOrEqual(20_000)
  }))

test('hits that alternate with refunds share their writes too', () =>
  inCluster(async ({ db, traffic }) => {
    const store = new CoterieRateLimitStore(db)
    const flood = () => Promise.all(range(500).flatMap(() => [store.increment('ip'), store.decrement('ip')]))
    expect((await traffic(flood)).bytes).toBeLessThanOrEqual(20_000)
    expect(await store.get('ip')).toMatchObject({ totalHits: 0 })
  }))

test('flooded limiters on several servers count each hit once, although the leader crashes', () =>
  inCluster(async ({ world, leaderOf }) => {
    const stores = []
    for (const _ of range(3)) stores.push(new CoterieRateLimitStore(await world.connect({ deadlineMs: 60_000 })))
    const hits = []
    for (const index of range(300)) {
      hits.push(stores[index % 3]!.increment('ip'))
      if (index === 150) await world.crash(leaderOf('rate-limit/ip'))
      await world.sleep(world.random())
    }
    const totals = (await Promise.all(hits)).map(({ totalHits }) => totalHits)
    expect(totals.sort((a, b) => a - b)).toEqual(range(300).map(index => index + 1))
  }))

extendedTest(
  '100 watchers lag at most 20 ms at 100 puts a second, and cost at most 7.5 messages per put at 2,000',
  () =>
    inCluster(async ({ world, db, traffic }) => {
      const lags: number[] = []
      const follow = async (watch: AsyncIterable<{ type: string; value?: string | undefined }>): Promise<void> => {
        for await (const { value } of watch) lags.push(world.now - Number(value))
      }
      const followers = []
      for (const _ of range(100)) followers.push(follow(await db.watch('w/').ready()))
      const write = async (perSecond: number, puts: number): Promise<void> => {
        lags.length = 0
        const writes = []
        for (const index of range(puts)) {
          writes.push(db.put(`w/${index}`, String(world.now)))
          await world.sleep((-Math.log(1 - world.random()) * 1000) / perSecond)
        }
        await Promise.all(writes)
        await world.sleep(300)
        expect(lags).toHaveLength(100 * puts)
      }
      await write(100, 150)
      expect(lags.sort((a, b) => a - b)[lags.length / 2]).toBeLessThanOrEqual(20)
      expect((await traffic(() => write(2000, 3000))).messages / 3000).toBeLessThanOrEqual(7.5)
      await Promise.allSettled([...followers, db.close()])
    })
)

/** Serves a request for the key `large` as a node does, and returns what it responds. */
async function serve(routes: KeyRoutes, method: string): Promise<{ status: number; headers: object; bytes: number }> {
  const reply = { status: 0, headers: {}, bytes: 0 }
  const bodyStream = {
    request: { method, headers: {} },
    response: { writeHead: (status: number, headers: object) => Object.assign(reply, { status, headers }), end() {} },
    signal: new AbortController().signal,
    blockedSinceMs: Infinity,
    end: (body: Buffer) => (reply.bytes = body.length)
  }
  await routes.serve('large', new URLSearchParams(), bodyStream as unknown as BodyStream, () => {})
  return reply
}

function routesOf(client: Client): KeyRoutes {
  const components = { connect: async () => client as unknown as ByteClient, clock: new ManualClock() }
  const limits = { uploadBytesMax: 2 ** 24, operationBytesMax: 2 ** 24, downloadBytesMax: 2 ** 24 }
  return new KeyRoutes({ ...components, closing: new AbortController().signal }, limits)
}

/** Checks that HEAD has the headers of GET, also while both run at once. */
async function expectSameHeaders(routes: KeyRoutes, bytes: number): Promise<void> {
  const replies = await Promise.all(['HEAD', 'HEAD', 'GET', 'HEAD'].map(method => serve(routes, method)))
  const get = replies[2]!
  expect(get).toMatchObject({ status: 200, headers: { 'content-length': String(bytes) }, bytes })
  expect(replies).toEqual([0, 0, bytes, 0].map(bodyBytes => ({ ...get, bytes: bodyBytes })))
}

test.each(['directly', 'through a relay'])('HEAD moves no value when it reaches the leader %s', path =>
  inCluster(async ({ world, db, leaderOf, traffic }) => {
    const routes = routesOf(db)
    await expect(serve(routes, 'HEAD')).rejects.toMatchObject({ status: 404 })
    if (path === 'through a relay') world.partition(['client-1'], [leaderOf('large')])
    for (const bytes of [0, 10, 1_000_000]) {
      await db.put('large', 'x'.repeat(bytes), bytes === 10 ? { ttlMs: 3_600_000 } : {})
      await expectSameHeaders(routes, bytes)
    }
    await world.sleep(1000)
    expect((await traffic(() => serve(routes, 'HEAD'))).bytes).toBeLessThan(10_000)
  })
)

test('a page of /scan takes one request per node, and a page of /keys one more per partition', () =>
  inCluster(async ({ world, db, traffic }) => {
    await db.batch(range(500).map(key => ({ type: 'put', key: `page/${key}`, value: '' })))
    await world.sleep(10_000)
    const client = (await world.connect({ keyEncoding: 'buffer', valueEncoding: 'buffer' })) as unknown as ByteClient
    const [query, { signal }] = [{ prefix: Buffer.from('page/'), after: undefined, limit: 200 }, new AbortController()]
    const scan = async () => expect((await scanPage(client, query, signal)).entries).toHaveLength(200)
    const list = async () => expect((await listKeys(client, query, signal)).keys).toHaveLength(200)
    await list()
    expect((await traffic(scan)).messages).toBeLessThanOrEqual(2 * NODES.length)
    expect((await traffic(list)).messages).toBeLessThanOrEqual(2 * (NODES.length + PARTITIONS))
  }))

test('a batch with a TTL sends little more than one without, and expires', async () => {
  const cluster = await UpgradingCluster.of([NEW, NEW, NEW], { partitions: 16 })
  const db = await cluster.connect()
  const { simulation } = cluster
  const bytesOf = async (options: { ttlMs?: number }): Promise<number> => {
    const { bytes } = simulation.network.statistics
    const puts = range(48).map(key => ({ type: 'put' as const, key: `key/${key}`, value: 'x'.repeat(50) }))
    await simulation.settle(db.batch(puts, { atomic: false, ...options }))
    return simulation.network.statistics.bytes - bytes
  }
  await bytesOf({ ttlMs: 60_000 })
  const ratio = 1 / ((await bytesOf({})) / (await bytesOf({ ttlMs: 1000 })))
  expect(ratio).toBeGreaterThan(1)
  expect(ratio).toBeLessThan(1.3)
  await simulation.runFor(3000)
  expect(await simulation.settle(db.keys().all())).toEqual([])
  await cluster.compareData()
})
