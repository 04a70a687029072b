/** Counts the messages and bytes that common uses of the adapters, of watches and of HTTP cost in a cluster of three. */
import { afterEach, expect, test, vi } from 'vitest'
import { partitionOf } from '../../../ring/index.ts'
import { CoterieRateLimitStore } from '../../../store/adapters/express-rate-limit.ts'
import type { Client } from '../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../store/testing/index.ts'
import { SimulatedNetwork } from '../../../store/testing/world/network.ts'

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

test('100 watchers lag at most 20 ms at 100 puts a second, and cost at most 7.5 messages per put at 2,000', () =>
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
  }))
