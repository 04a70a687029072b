/**
 * Counts the round trips that transactions take in sequence, the client's included (rules X7 and X10). Every message
 * takes the same virtual time, and disks take next to none.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client, Lock } from '../../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'

const HOP_MS = 5
const PARTITIONS = 8
const LOCK = 'a name that is longer than the keys'

const partitionFor = (key: string): number => partitionOf(key, PARTITIONS)
/** One key in each partition, so that the tests meet every arrangement of leaders. */
const KEYS = Array.from({ length: PARTITIONS }, (_, partition) => {
  let number = 0
  while (partitionFor(`k${number}`) !== partition) number++
  return `k${number}`
})
const APART_FROM_LOCK = KEYS.filter(key => partitionFor(key) !== partitionFor(`{${LOCK}}`))

interface Scene {
  readonly world: TestWorld
  readonly db: Client
  readonly names: readonly string[]
  readonly trips: (work: () => Promise<unknown>) => Promise<number>
}

function inCluster(nodes: number, work: (scene: Scene) => Promise<void>, seed = 1): Promise<void> {
  const world = createTestWorld(seed, {
    network: { latencyMs: HOP_MS, jitterMs: 0 },
    disk: { readMs: 0, writeMs: 0, syncMs: 0.001, jitterFactor: 0 }
  })
  const names = Array.from({ length: nodes }, (_, index) => `n${index}`)
  const trips: Scene['trips'] = async timed => {
    const start = world.now
    await timed()
    return Math.round((world.now - start) / HOP_MS) / 2
  }
  return world.run(async () => {
    await world.startCluster(names, { partitions: PARTITIONS })
    const db = await world.connect({ deadlineMs: 60_000 })
    await db.waitFor('balanced')
    // Opens all connections, and tells the client each partition's log index.
    await db.batch(KEYS.map(key => ({ type: 'put', key, value: '0' })))
    await db.keys().all()
    await work({ world, db, names, trips })
  })
}

test.each([3, 5])('contenders for two keys commit once per 6.5 round trips, in two runs each: %i nodes', nodes =>
  inCluster(nodes, async ({ db, trips }) => {
    const [callers, turns] = [8, 3]
    for (let first = 0; first < PARTITIONS; first += 2) {
      const keys = KEYS.slice(first, first + 2)
      let runs = 0
      const contend = async (): Promise<void> => {
        for (let turn = 0; turn < turns; turn++)
          await db.transaction(async tx => {
            runs++
            const values = await tx.getMany(keys)
            for (const [index, key] of keys.entries()) await tx.put(key, String(Number(values[index]) + 1))
          })
      }
      const total = await trips(() => Promise.all(Array.from({ length: callers }, contend)))
      const commits = callers * turns
      expect(await db.getMany(keys)).toEqual([`${commits}`, `${commits}`])
      expect(total / commits).toBeLessThanOrEqual(6.5)
      expect(runs / commits).toBeLessThanOrEqual(2)
    }
  })
)

const FENCED_WRITES: Record<string, (db: Client, key: string, value: string, lock: Lock) => Promise<unknown>> = {
  'a put': (db, key, value, lock) => db.put(key, value, { lock }),
  'a delete': (db, key, value, lock) => db.del(`{${key}}${value}`, { lock }),
  'a batch': (db, key, value, lock) => db.batch().put(`{${key}}a`, value).del(`{${key}}b`).write({ lock }),
  'a transaction': (db, key, value, lock) => db.transaction(tx => tx.put(key, value), { lock })
}
/** Makes the written partition the home, because it is longer than the lock's key. */
const PADDING = 'x'.repeat(100)

test.each([3, 5])('a write under a lock takes 4 round trips, a tiny one 6, and the release 2: %i nodes', nodes =>
  inCluster(nodes, async ({ db, trips }) => {
    for (const key of APART_FROM_LOCK) {
      const lock = await db.lock(LOCK, { ttlMs: 600_000 })
      // Opens the connection between the two leaders.
      const version = await db.putEntry(key, 'first', { lock })
      expect(await db.getEntry(key)).toMatchObject({ value: 'first', version })
      for (const [value, limit] of [
        ['x', 6],
        [PADDING, 4]
      ] as const)
        for (const [name, write] of Object.entries(FENCED_WRITES))
          expect(await trips(() => write(db, key, value, lock)), `${name} of ${key}`).toBeLessThanOrEqual(limit)
      expect(await trips(() => lock.release())).toBeLessThanOrEqual(2)
    }
  })
)

test('a write under a lock is in the past for every reader, whether it has one partition or two', () =>
  inCluster(3, async ({ world, db, names }) => {
    const other = await world.connect()
    await other.keys().all()
    const lock = await db.lock(LOCK, { ttlMs: 600_000 })
    // A sync takes 80 ms, so the readers would overtake a finish that the client has not waited for.
    for (const name of names) world.disk(name).slowness = 80_000
    for (const [index, key] of APART_FROM_LOCK.entries()) {
      const keys = index % 2 === 0 ? [key] : [key, APART_FROM_LOCK[0]!]
      const value = `${PADDING}${index}`
      const versions = await db.batchEntries(
        keys.map(written => ({ type: 'put', key: written, value })),
        { lock }
      )
      const snapshot = index % 4 < 2 ? db.snapshot() : undefined
      const [watch, ...reads] = await Promise.all([
        other.watch('k').ready(),
        db.getEntries(keys, { consistency: 'session' }),
        other.getEntries(keys),
        db.getEntries(keys, { snapshot })
      ])
      await snapshot?.close()
      for (const entries of reads) expect(entries).toMatchObject(versions.map(version => ({ value, version })))
      await db.put(key, 'later')
      expect((await watch.next()).value).toMatchObject({ key, value: 'later' })
      await watch.return()
    }
  }))

test.each(seedsToRun(3))('puts under a lock keep their versions through power failures: seed %i', seed =>
  inCluster(
    3,
    async ({ world, db, names }) => {
      for (const name of names) {
        const lock = await db.lock(LOCK, { ttlMs: 600_000 })
        const value = PADDING + name
        const writes = APART_FROM_LOCK.map(async key => {
          // The crash meets each put at another step, or just after its response.
          await world.sleep(12 * HOP_MS * world.random())
          return await db.putEntry(key, value, { lock })
        })
        await world.sleep(12 * HOP_MS)
        world.crash(name, { power: true })
        const versions = await Promise.all(writes)
        await lock.release()
        expect(await db.getEntries(APART_FROM_LOCK)).toMatchObject(versions.map(version => ({ value, version })))
        await world.startNode(name)
        await db.waitFor('balanced')
      }
    },
    seed
  )
)
