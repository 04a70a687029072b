/** Keeping the order of a client's writes (rule S19) makes them wait no longer than it must. Times are virtual. */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client, Commands } from '../../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'

const PARTITIONS = 4
const KEYS = Array.from({ length: 12_000 }, (_, index) => `cache/${String(index).padStart(5, '0')}`)
const ROUND_TRIP_MS = 40

/** Runs `body` on a slow network, with one replica of each partition and the keys `filled`. */
async function onCluster(filled: readonly string[], body: (db: Client, world: TestWorld) => Promise<void>) {
  const world = createTestWorld(1)
  await world.run(async () => {
    await world.startCluster(['node-1', 'node-2', 'node-3'], { partitions: PARTITIONS, replicas: 1 })
    const db = await world.connect()
    await db.batch(
      filled.map(key => ({ type: 'put', key, value: '7' })),
      { atomic: false }
    )
    world.disturb({ latencyMs: ROUND_TRIP_MS }, 'client-1')
    await body(db, world)
  })
}

test('writes of every kind to one key share their round trips', () =>
  onCluster(['{t}hot'], async (db, world) => {
    const writes = {
      put: () => db.put('{t}hot', '1'),
      keepTtl: () => db.put('{t}cold', '1', { keepTtl: true, ttlMs: 3_600_000 }),
      batch: (index: number) => db.batch(['{t}hot', `{t}${index}`].map(key => ({ type: 'put', key, value: '1' }))),
      increment: () => db.increment('{t}counter')
    }
    for (const [kind, write] of Object.entries(writes)) {
      const startedAt = world.now
      await Promise.all(Array.from({ length: 200 }, (_, index) => write(index)))
      expect(world.now - startedAt, kind).toBeLessThan(2 * ROUND_TRIP_MS)
    }
  }))

test('writes that each check a new key share their disk reads and commits', async () => {
  const world = createTestWorld(1, { disk: { readMs: 5, syncMs: 20 } })
  await world.run(async () => {
    await world.startCluster(['node-1'])
    const db = await world.connect()
    await db.put('{log}head', '')
    const append = async (value: string): Promise<number> => {
      const entry = { type: 'put', key: `{log}${value}`, value, ifAbsent: true } as const
      return (await db.batchEntries([{ type: 'put', key: '{log}head', value }, entry]))[0]!
    }
    const startedAt = world.now
    const versions = await Promise.all(Array.from({ length: 500 }, (_, index) => append(String(index))))
    expect(versions).toEqual(versions.toSorted((a, b) => a - b))
    expect(world.now - startedAt).toBeLessThan(500)
  })
})

/** Runs `body` with a command that takes the given time, and returns how many have run before it. */
async function withSlowCommand(body: (run: (ms: number, deadlineMs?: number) => Promise<unknown>) => Promise<void>) {
  const world = createTestWorld(1)
  let runs = 0
  const commands: Commands = { slow: (_store, ms: number) => world.sleep(ms).then(() => runs++) }
  await world.run(async () => {
    await world.startCluster(['node-1'], {}, { commands })
    const db = await world.connect()
    await db.put('t', '')
    await body((ms, deadlineMs) => db.run('slow', ms, { tag: 't', deadlineMs }).catch(() => 'failed'))
  })
}

test('commands keep their order after half of their deadline', () =>
  withSlowCommand(async run => {
    expect(await Promise.all([run(70), run(1, 130), run(1)])).toEqual([0, 1, 2])
  }))

test('once a command has missed its deadline, late commands give way', () =>
  withSlowCommand(async run => {
    expect(await Promise.all([run(70), run(1, 30), run(1, 130), run(1)])).toEqual([0, 'failed', 2, 1])
  }))

test('writes keep their order through a relay', () =>
  onCluster([], async (db, world) => {
    const keys = KEYS.slice(0, 12)
    world.disturb({ lossProbability: 1 }, 'client-1', 'node-2')
    await Promise.all(keys.map(key => db.put(key, '')))
    const rounds = await Promise.all(
      Array.from({ length: 20 }, () => Promise.all(keys.map(key => db.putEntry(key, ''))))
    )
    for (const index of keys.keys()) {
      const versions = rounds.map(round => round[index]!)
      expect(versions).toEqual(versions.toSorted((a, b) => a - b))
    }
  }))

test('a write does not have its key cleared by each of many equal clears', () =>
  onCluster(KEYS.slice(0, 100), async (_, world) => {
    // One step for each pair of a clear and a later write would exceed these limits.
    const db = await world.connect({ operationsInFlightMax: 500, operationsWaitingMax: 2000 })
    const sums = KEYS.slice(0, 100).flatMap(key => [db.clear({ prefix: 'cache/' }).then(() => 1), db.increment(key)])
    expect(new Set(await Promise.all(sums))).toEqual(new Set([1]))
    expect(await db.keys().all()).toEqual([KEYS[99]])
  }))

test.each([{}, { reverse: true }])('writes follow a clear %o without waiting for it, at any time', options =>
  onCluster(KEYS, async (db, world) => {
    let isCleared = false
    const clearing = db.clear({ prefix: 'cache/', ...options }).then(() => (isCleared = true))
    const expected = new Map<string, string>()
    const writes: Promise<void>[] = []
    for (let index = 0; !isCleared; await world.sleep(2)) {
      const key = KEYS[(++index * 7919) % KEYS.length]!
      const startedAt = world.now
      expected.set(key, '1')
      const write = [() => db.put(key, '1'), () => db.put(key, '1', { ifAbsent: true }), () => db.increment(key)]
      writes.push(write[index % 3]!().then(() => expect(world.now - startedAt).toBeLessThan(4 * ROUND_TRIP_MS)))
    }
    await Promise.all([clearing, ...writes])
    expect(writes.length * 2, 'the clear took much longer than a write').toBeGreaterThan(7 * ROUND_TRIP_MS)
    expect(new Map(await db.iterator().all())).toEqual(expected)
  })
)

test.each([-1, 10])('a clear with limit %i that is stuck on one partition does not delay new keys in others', limit =>
  onCluster(KEYS.slice(0, 100), async (db, world) => {
    world.crash('node-3')
    const isReadable = (key: string): Promise<boolean> =>
      db.has(key, { deadlineMs: 1000 }).then(
        () => true,
        () => false
      )
    const readable = await Promise.all(KEYS.slice(100, 140).map(isReadable))
    const [healthy, lost] = [true, false].map(value => KEYS[100 + readable.indexOf(value)]!) as [string, string]
    expect(partitionOf(healthy, PARTITIONS)).not.toBe(partitionOf(lost, PARTITIONS))
    const stuck = [db.put(lost, ''), db.clear({ limit })].map(write => write.catch((error: unknown) => error))
    await db.put(healthy, 'new', { deadlineMs: 1000 })
    expect(await Promise.all(stuck)).toMatchObject([{ code: 'STORE_DEADLINE_EXCEEDED' }, { definite: true }])
    expect(await db.get(healthy)).toBe('new')
  })
)

test('a watch sees what it would see if the clear had been awaited', () =>
  onCluster(['{t}old', '{t}refused'], async db => {
    const watcher = await db.watch('{t}').ready()
    const writes = [db.clear(), db.put('{t}new', ''), db.put('{t}old', ''), db.put('{t}refused', '', { ifVersion: 1 })]
    expect((await Promise.allSettled(writes)).map(({ status }) => status).lastIndexOf('rejected')).toBe(3)
    await db.put('{t}zz', '')
    const seen: string[] = []
    for await (const { key, type } of watcher) if (seen.push(`${key} ${type}`) > 0 && key === '{t}zz') break
    const byKey = seen.toSorted((a, b) => a.split(' ')[0]!.localeCompare(b.split(' ')[0]!))
    expect(byKey).toEqual(['{t}new put', '{t}old del', '{t}old put', '{t}refused del', '{t}zz put'])
  }))

test('a clear of a snapshot takes only the keys of that snapshot from later writes', () =>
  onCluster(['before'], async db => {
    const snapshot = db.snapshot()
    await db.put('after', '7')
    const results = await Promise.all([db.clear({ snapshot }), db.increment('before'), db.increment('after')])
    expect(results).toEqual([undefined, 1, 8])
    await snapshot.close()
  }))

test("a clear never deletes a key a second time, after another client's write", () =>
  onCluster(KEYS, async (db, world) => {
    const other = await world.connect()
    let isCleared = false
    const clearing = db.clear().then(() => (isCleared = true))
    for (let looks = 0; looks < 10_000 && (await other.has(KEYS[0]!)); looks++);
    await other.put(KEYS[0]!, '100')
    expect(isCleared).toBe(false)
    expect(await db.increment(KEYS[0]!)).toBe(101)
    await clearing
  }))
