/** Which replicas a client's `stale` and `session` reads go to, by the distances of the nodes. */
import { describe, expect, test } from 'vitest'
import { CACHE_LIMITS } from '../../../../store/server/storage/database/record-cache.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'

const NODES = ['a', 'b', 'c']
const CLIENT = 'client-1'

/** Starts three nodes at these round trips from a client. */
async function setUp(seed: number, roundTripsMs: readonly number[], jitterMs = 0.2, value = 'value') {
  const world = createTestWorld(seed)
  const db = await world.run(async () => {
    await world.startCluster(NODES, { partitions: 4 })
    const client = await world.connect()
    await client.waitFor('healthy')
    await client.put('key', value)
    // Until a replica has applied the put, it reads the value from memory.
    await world.sleep(15_000)
    return client
  })
  const place = (times: readonly number[]): void =>
    NODES.forEach((node, index) => {
      world.disturb({ latencyMs: times[index]! / 2, jitterMs }, CLIENT, node)
      world.disturb({ latencyMs: times[index]! / 2, jitterMs }, node, CLIENT)
    })
  place(roundTripsMs)
  let sent = { reads: [0, 0, 0], probes: 0 }
  const { transport } = world.environment(CLIENT)
  const send = transport.send.bind(transport)
  transport.send = (to, channel, message, stream) => {
    const { kind } = message as { kind?: string }
    if (kind === 'check') sent.probes++
    else if (kind !== 'view' && kind !== 'cancel') sent.reads[NODES.indexOf(to[0]!)]!++
    send(to, channel, message, stream)
  }
  /** Reads one after another, and counts the messages. */
  const read = (count: number, pauseMs = 10, consistency: 'stale' | 'session' = 'stale') =>
    world.run(async () => {
      sent = { reads: [0, 0, 0], probes: 0 }
      for (let done = 0; done < count; done++) {
        expect(await db.get('key', { consistency })).toBe(value)
        await world.sleep(pauseMs)
      }
      return sent
    })
  return { world, db, place, read }
}

describe.each(seedsToRun(ifExtended(2, 1)))('seed %i', seed => {
  test.each([
    { roundTripsMs: [1, 80, 150], pauseMs: 10, consistency: 'stale' },
    { roundTripsMs: [1, 12, 12], pauseMs: 0, consistency: 'session' },
    { roundTripsMs: [40, 100, 300], pauseMs: 500, consistency: 'stale' }
  ] as const)('$consistency reads stay near at $roundTripsMs ms', async ({ roundTripsMs, pauseMs, consistency }) => {
    const { read } = await setUp(seed, roundTripsMs)
    expect((await read(50, pauseMs, consistency)).reads[0]).toBeGreaterThanOrEqual(48)
  })

  test.each([
    { roundTripsMs: [0.1, 0.5, 1], jitterMs: 1, near: 3 },
    { roundTripsMs: [0.1, 0.1, 0.1], jitterMs: 20, near: 3 },
    { roundTripsMs: [70, 80, 90], jitterMs: 2, near: 3 },
    { roundTripsMs: [1, 2, 80], jitterMs: 1, near: 2 }
  ])('reads spread at $roundTripsMs ms with $jitterMs ms of jitter', async ({ roundTripsMs, jitterMs, near }) => {
    const { read } = await setUp(seed, roundTripsMs, jitterMs)
    const { reads } = await read(900, 0)
    for (const count of reads.slice(0, near)) expect(count).toBeGreaterThan((0.75 * 900) / near)
  })

  test('reads follow a change of the distances, and probes stay rare', async () => {
    const { read, place } = await setUp(seed, [80, 80, 80])
    await read(30)
    expect((await read(50)).probes).toBe(0)
    for (const roundTripsMs of [
      [1, 80, 80],
      [80, 20, 80],
      [80, 20, 1]
    ]) {
      place(roundTripsMs)
      await read(50, 100)
      const { reads, probes } = await read(100)
      expect(reads[roundTripsMs.indexOf(Math.min(...roundTripsMs))]).toBe(100)
      expect(probes).toBeLessThan(10)
    }
  })

  test('reads move to the next nearest replica while the nearest is out of reach', async () => {
    const { world, read, place } = await setUp(seed, [1, 20, 150])
    await read(20)
    world.disturb({ lossProbability: 1 }, 'a', CLIENT)
    expect((await read(50)).reads[1]).toBeGreaterThanOrEqual(49)
    world.heal()
    place([1, 20, 150])
    await read(60, 100)
    expect((await read(50)).reads).toEqual([50, 0, 0])
    world.crash('a')
    expect((await read(50)).reads[1]).toBeGreaterThanOrEqual(49)
  })

  test('reads avoid a near replica while its disk is slow', async () => {
    // A smaller value would be read from the cache.
    const { world, read } = await setUp(seed, [1, 10, 10], 0.2, 'x'.repeat(CACHE_LIMITS.recordBytes))
    world.disk('a').slowness = 3000
    expect((await read(90)).reads[0]).toBeLessThan(10)
    world.disk('a').slowness = 1
    await read(60, 100)
    expect((await read(50)).reads).toEqual([50, 0, 0])
  })

  test('reads of a large value stay near', async () => {
    const { world, read } = await setUp(seed, [1, 20, 20], 0.2, 'x'.repeat(100_000))
    for (const node of NODES)
      world.disturb({ latencyMs: node === 'a' ? 0.5 : 10, bandwidthBytesPerMs: 1000 }, node, CLIENT)
    expect((await read(100)).reads[0]).toBeGreaterThan(85)
  })

  test('a session read pays one near round trip for a near replica that lags', async () => {
    const { world, db, read } = await setUp(seed, [1, 80, 80])
    await read(20)
    for (const from of ['b', 'c']) world.disturb({ latencyMs: 200 }, from, 'a')
    await world.run(async () => {
      for (let key = 0; key < 10; key++) {
        await db.put(`key ${key}`, 'new')
        const start = world.now
        expect(await db.get(`key ${key}`, { consistency: 'session' })).toBe('new')
        expect(world.now - start).toBeLessThan(90)
      }
    })
  })
})
