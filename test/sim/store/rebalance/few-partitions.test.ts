/** With default options, the logs of few partitions reach back as far as those of 1,024, and batches weigh as much. */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import { CallLimiter } from '../../../../store/client/calls/call-limiter.ts'
import type { NodeOptions, StoreError } from '../../../../store/index.ts'
import { defaultLogEntries } from '../../../../store/server/log/log.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'

const KEY = '{tag}key'
/** The logs of release 0.4.0. */
const SHORT_LOGS = { replication: { logEntriesMax: 1024 } }

const outcomeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'ok',
    (error: unknown) => (error as StoreError).code
  )

async function sceneOf(world: TestWorld, names: string[], options: Partial<NodeOptions>) {
  const nodes = await world.startCluster(names, options)
  const db = await world.connect({ deadlineMs: 120_000 })
  await db.waitFor('balanced')

  /** Adds entries to the log of `KEY`, and gives the replicas time to compact. */
  async function fillLog(entries: number) {
    for (let left = entries; left > 0; left -= 100)
      await Promise.all(Array.from({ length: Math.min(100, left) }, (_, at) => db.put(`{tag}other ${at}`, `${left}`)))
    await world.sleep(4000)
    // A replica compacts only when it stores something, and only the entries that it had applied before.
    await db.put('{tag}other', 'last')
    await world.sleep(4000)
  }

  async function restartAll(options: Partial<NodeOptions>) {
    for (const name of names) world.crash(name)
    await Promise.all(names.map(name => world.startNode(name, options)))
  }

  /** Applies a put, cuts off its client before the response, and overwrites it. `retry` ends the outage. */
  async function loseResponse() {
    const client = await world.connect({ deadlineMs: 120_000 })
    await client.put(KEY, 'before')
    world.disturb({ lossProbability: 1 }, undefined, 'client-2')
    const outcome = outcomeOf(client.put(KEY, 'once'))
    while ((await db.get(KEY)) !== 'once') await world.sleep(1)
    world.disturb({ lossProbability: 1 }, 'client-2')
    await db.put(KEY, 'later')
    return async function retry() {
      world.heal()
      await outcome
      expect(await db.get(KEY)).toBe('later')
      return await outcome
    }
  }

  return { nodes, db, fillLog, restartAll, loseResponse }
}

describe('logs', () => {
  test('have 2^20 entries together, and 1,024 to 8,192 each', () => {
    expect([1, 128, 256, 512, 1024, 65_536].map(defaultLogEntries)).toEqual([8192, 8192, 4096, 2048, 1024, 1024])
  })

  const SHAPES = [
    { options: { partitions: 32 }, length: 8192 },
    { options: { partitions: 256 }, length: 4096 },
    { options: { partitions: 1024 }, length: 1024 },
    { options: { partitions: 32, ...SHORT_LOGS }, length: 1024 }
  ]

  test.each(seedsToRun(ifExtended(16, 5)))(
    'seed %i: retries, cursors and absent keys last as long as the log',
    async seed => {
      const { options, length } = SHAPES[seed % SHAPES.length]!
      const [isWithin, restarts] = [(seed & 4) === 0, (seed & 8) === 0]
      const world = createTestWorld(seed)
      await world.run(async () => {
        const { db, fillLog, restartAll, loseResponse } = await sceneOf(world, ['a'], options)
        const retry = await loseResponse()
        const watch = await db.watch('{tag}watched').ready()
        await db.put('{tag}watched', 'first')
        const { cursor } = (await watch.next()).value!
        await watch.return()
        let runs = 0
        await db.transaction(async tx => {
          await tx.get('{tag}absent')
          // A log may exceed its length by an eighth.
          if (++runs === 1) await fillLog(Math.round(length * ((isWithin ? 0.9 : 1.15) + 0.08 * world.random())))
          await tx.put('{tag}absent', 'taken')
        })
        if (restarts) await restartAll(options)
        await db.put('{tag}watched', 'second')
        const resumed = await outcomeOf(db.watch('{tag}watched', { since: cursor }).next())
        expect([await retry(), resumed, runs]).toEqual(
          isWithin ? ['ok', 'ok', 1] : ['OPERATION_EXPIRED', 'WATCH_TOO_OLD', 2]
        )
      })
    }
  )

  test('a restarted node catches up without a transfer', async () => {
    const world = createTestWorld(1)
    await world.run(async () => {
      const { nodes, db, fillLog } = await sceneOf(world, ['a', 'b', 'c'], { partitions: 4 })
      await db.put(KEY, 'x'.repeat(100_000))
      await nodes[2]!.close()
      world.crash('c')
      await world.sleep(20_000)
      await fillLog(8000)
      const restarted = await world.startNode('c')
      await db.waitFor('balanced')
      expect(restarted.replicas.get(partitionOf(KEY, 4))!.data!.commit).toBeGreaterThan(8000)
      expect(restarted.status().rebalanceTotals).toMatchObject({ bytes: 0, repaired: 0 })
    })
  })

  test('a new replica recognizes the retries of a full log', async () => {
    const world = createTestWorld(1)
    await world.run(async () => {
      const { nodes, fillLog, loseResponse } = await sceneOf(world, ['a'], { partitions: 4 })
      const retry = await loseResponse()
      await fillLog(8000)
      await world.startNode('b')
      await nodes[0]!.drain()
      expect(await retry()).toBe('ok')
    })
  })

  test.each([
    [900, 'ok'],
    [3000, 'OPERATION_EXPIRED']
  ])('after a rollback to short logs, a retry from %i writes ago is not applied twice', async (entries, outcome) => {
    const world = createTestWorld(1)
    await world.run(async () => {
      const { fillLog, restartAll, loseResponse } = await sceneOf(world, ['a', 'b', 'c'], { partitions: 4 })
      await fillLog(2000)
      const retry = await loseResponse()
      await fillLog(entries)
      await restartAll(SHORT_LOGS)
      await fillLog(1)
      await restartAll({})
      expect(await retry()).toBe(outcome)
    })
  })

  test('a quiet watch continues at a leader with a shorter log', async () => {
    const world = createTestWorld(1)
    await world.run(async () => {
      const { db, restartAll } = await sceneOf(world, ['a'], { partitions: 4 })
      const watch = await db.watch(KEY).ready()
      // Less than a quarter of the long log, and before the next heartbeat.
      for (let round = 0; round < 20; round++)
        await Promise.all(Array.from({ length: 100 }, (_, at) => db.put(`{tag}other ${at}`, 'v')))
      await restartAll(SHORT_LOGS)
      await db.put(KEY, 'seen')
      expect((await watch.next()).value).toMatchObject({ value: 'seen' })
    })
  })
})

const puts = (prefix: string, length: number) =>
  Array.from({ length }, (_, at) => ({ type: 'put' as const, key: `${prefix}/${at}`, value: 'v'.repeat(100) }))

describe('at a distance, with 16 partitions', () => {
  type Batch = (prefix: string, length: number, options?: object) => Promise<void>
  const several = (batch: Batch, count: number, length: number, options?: object) =>
    Array.from({ length: count }, (_, at) => batch(`${at}`, length, options))

  test.each<[string, (batch: Batch) => Promise<void>[]]>([
    ['large batches meet their own deadline', batch => several(batch, 10, 800, { deadlineMs: 800 })],
    ['small batches meet their own deadline', batch => several(batch, 60, 60, { deadlineMs: 800 })],
    ["a load meets the client's deadline", batch => several(batch, 120, 300, { atomic: false })],
    [
      'three keys do not wait for an import',
      batch => [...several(batch, 6, 800), batch('a', 3, { deadlineMs: 500 }), batch('b', 200, { deadlineMs: 500 })]
    ],
    [
      'three keys do not wait for an import that is not atomic',
      batch => [...several(batch, 30, 500, { atomic: false }), batch('a', 3, { atomic: false, deadlineMs: 250 })]
    ]
  ])('%s', async (_name, start) => {
    const world = createTestWorld(1, { network: { latencyMs: 40 } })
    await world.run(async () => {
      await sceneOf(world, ['a', 'b', 'c'], { partitions: 16 })
      const db = await world.connect({ deadlineMs: 1000 })
      await world.sleep(2000)
      await Promise.all(puts('warm', 100).map(({ key, value }) => db.put(key, value)))
      const batches = start((prefix, length, options = {}) => db.batch(puts(prefix, length), options))
      expect(new Set(await Promise.all(batches.map(outcomeOf)))).toEqual(new Set(['ok']))
    })
  })

  test('a small batch that passes an import still follows its write to the same key', async () => {
    const world = createTestWorld(1, { network: { latencyMs: 40 } })
    await world.run(async () => {
      const { db } = await sceneOf(world, ['a'], { partitions: 16 })
      const batches = Array.from({ length: 4 }, (_, at) => db.batch(puts(`${at}`, 800)))
      const later = puts('3', 3).map(put => ({ ...put, value: 'later' }))
      await Promise.all([...batches, db.batch(later, { deadlineMs: 3000 })])
      expect(await db.getMany(later.map(({ key }) => key))).toEqual(['later', 'later', 'later'])
    })
  })
})

test.each([
  { partitions: 16, count: 25, length: 1000 },
  { partitions: 1, count: 400, length: 60 }
])(
  'on a slow link, $count batches of $length keys do not hold up other writes',
  async ({ partitions, count, length }) => {
    const world = createTestWorld(1)
    await world.run(async () => {
      await world.startCluster(['a'], { partitions })
      const db = await world.connect({ deadlineMs: 3900 })
      await db.waitFor('balanced')
      world.link(['client-1'], ['a'], { bandwidthBytesPerMs: 1000 })
      const load = Promise.all(
        Array.from({ length: count }, (_, at) => db.batch(puts(`${at}`, length), { atomic: false }))
      )
      for (let put = 0; put < 4; put++) {
        await world.sleep(200)
        await db.put('other', 'v', { deadlineMs: 800 })
      }
      await load
      expect(await db.get(`${count - 1}/${length - 1}`)).toBeDefined()
    })
  }
)

describe.each([1, 32, 256])('batches in %i partitions', partitions => {
  test('take turns, and all commit although together they need several deadlines', async () => {
    const world = createTestWorld(1)
    await world.run(async () => {
      await world.startCluster(['a'], { partitions })
      const db = await world.connect({ deadlineMs: 1000 })
      // Each batch takes about 9 s, and its weight allows it 17.
      world.link(['client-1'], ['a'], { bandwidthBytesPerMs: 25 })
      await Promise.all(Array.from({ length: 4 }, (_, batch) => db.batch(puts(`${batch}`, 2000))))
      world.link(['client-1'], ['a'], {})
      expect(await db.keys().all()).toHaveLength(8000)
    })
  })

  /** Starts ten batches at once, and returns how many of their keys the client sends without waiting. */
  async function keysInFlight(prefixOf: (batch: number) => string, length: number, options: object): Promise<number> {
    const world = createTestWorld(1)
    return await world.run(async () => {
      const { db } = await sceneOf(world, ['a'], { partitions })
      const offer = vi.spyOn(CallLimiter.prototype, 'offer')
      onTestFinished(() => offer.mockRestore())
      offer.mockClear()
      world.pause('a')
      const batches = Array.from({ length: 10 }, (_, batch) => db.batch(puts(prefixOf(batch), length), options))
      await world.sleep(10)
      let keys = 0
      for (const [at, [, { payload }]] of offer.mock.calls.entries()) {
        if (offer.mock.results[at]!.value !== 'running') continue
        if (payload.kind === 'write') keys += payload.operations.length
        if (payload.kind === 'transaction') keys += payload.steps.length
      }
      world.resume('a')
      await Promise.all(batches)
      return keys
    })
  }

  test('that are not atomic have about as many keys in flight as with 1,024', async () => {
    // 1,000 keys fall into about 640 of 1,024 partitions, and 2,048 such writes may be in flight.
    const keys = await keysInFlight(String, 1000, { atomic: false })
    expect(keys).toBeGreaterThan(3000)
    expect(keys).toBeLessThanOrEqual(4000)
    // With its own deadline, a batch counts only the writes that it has.
    expect(await keysInFlight(String, 1000, { atomic: false, deadlineMs: 500 })).toBeGreaterThan(8000)
  })

  test.each([true, false])('do not wait if they are small or have one tag (atomic: %s)', async atomic => {
    expect(await keysInFlight(String, 100, { atomic })).toBe(1000)
    expect(await keysInFlight(batch => `{${batch}}`, 2000, { atomic })).toBe(20_000)
  })
})
