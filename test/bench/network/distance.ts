/** What distance alone costs, with unlimited bandwidth: the round trips of operations, and the time of a move. */
import type { Client } from '../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../store/testing/index.ts'
import { median } from '../samples.ts'
import { CLIENTS, fill, GET, linkSites, OLD, type SmallRequest, startLoad } from './sites.ts'

/** The rate and the chunks are scaled down with the data, so that the move is long and yet quick to simulate. */
const SCALED = Object.freeze({ transferBytesPerSecondMax: 128 * 1024, chunkBytes: 16 * 1024 })

/** The seconds that growing from three to five nodes takes, alone or beside 30 requests per second. */
export function moveSeconds(seed: number, sites: readonly string[][], request?: SmallRequest): Promise<number> {
  const world = createTestWorld(seed)
  const start = (name: string): ReturnType<TestWorld['startNode']> =>
    world.startNode(name, { replication: SCALED, ...(name === 'a' ? { expect: 3, partitions: 32 } : {}) })
  return world.run(async () => {
    await Promise.all(OLD.map(start))
    const db = await world.connect()
    linkSites(world, sites, Infinity)
    await fill(world, db, 6e6, 4000)
    const stopLoad = request === undefined ? undefined : startLoad(world, db, 30, request)
    await world.sleep(10_000)
    const startedAt = world.now
    await Promise.all(['d', 'e'].map(start))
    await db.waitFor('balanced', { deadlineMs: 500_000 })
    const seconds = (world.now - startedAt) / 1000
    await stopLoad?.()
    return seconds
  })
}

/** Long enough for the disks not to count. */
const FAR_MS = 150
const SAMPLES = 15

/** Runs an operation on a key, and passes the part that counts to `timed`. */
type Operation = (
  db: Client,
  key: string,
  timed: <Result>(work: Promise<Result>) => Promise<Result>,
  world: TestWorld
) => Promise<unknown>

const OPERATIONS: Readonly<Record<string, Operation>> = {
  'first put to a partition': (db, key, timed) => timed(db.put(key, '0')),
  put: (db, key, timed) => timed(db.put(key, '1')),
  increment: (db, key, timed) => timed(db.increment(key)),
  'get, rare': (db, key, timed) => timed(db.get(key)),
  async 'get, frequent'(db, key, timed, world) {
    const stopLoad = startLoad(world, db, 100, () => GET(db, key))
    await world.sleep(1000)
    await timed(db.get(key))
    await stopLoad()
  },
  'get, stale': (db, key, timed) => timed(db.get(key, { consistency: 'stale' })),
  'get, session': (db, key, timed) => timed(db.get(key, { consistency: 'session' })),
  'batch of two keys': (db, key, timed) =>
    timed(db.batch([key, `other ${key}`].map(key => ({ type: 'put', key, value: '2' })))),
  'transaction on two keys': (db, key, timed) =>
    timed(
      db.transaction(async transaction => {
        const keys = [key, `other ${key}`]
        await transaction.getMany(keys)
        for (const key of keys) await transaction.put(key, '3')
      })
    ),
  scan: (db, key, timed) => timed(db.iterator({ gte: key, limit: 10 }).all()),
  lock: async (db, key, timed) => await (await timed(db.lock(key))).release(),
  async 'put until its watch event'(db, key, timed, world) {
    const watch = await db.watch(key).ready()
    await world.sleep(1000)
    await Promise.all([timed(watch.next()), db.put(key, '4')])
    await watch.return()
  },
  async 'job until it starts'(db, key, timed, world) {
    const [queue, stop] = [db.queue(key), new AbortController()]
    let onStart = (): void => {}
    const started = new Promise<void>(resolve => (onStart = resolve))
    const worker = queue.work(() => onStart(), { signal: stop.signal })
    await world.sleep(3000)
    await Promise.all([timed(started), queue.add(1)])
    stop.abort()
    await worker
  },
  async snapshot(db, _key, timed, world) {
    await world.sleep(4000)
    const snapshot = db.snapshot()
    await timed(snapshot.ready())
    await snapshot.close()
  }
}

/** The round trips of each operation, with one node on each of three sites and the client on one of them. */
export function roundTrips(seed: number): Promise<object[]> {
  const world = createTestWorld(seed)
  return world.run(async () => {
    linkSites(world, [['a', ...CLIENTS], ['b'], ['c']], Infinity, FAR_MS)
    await world.startCluster(OLD)
    const db = await world.connect()
    await db.waitFor('balanced')
    const rows: object[] = []
    for (const [operation, run] of Object.entries(OPERATIONS)) {
      const counts: number[] = []
      const timed = async <Result>(work: Promise<Result>): Promise<Result> => {
        const start = world.now
        const result = await work
        counts.push(Math.round((world.now - start) / FAR_MS))
        return result
      }
      for (let index = 0; index < SAMPLES; index++, await world.sleep(1000)) await run(db, `key-${index}`, timed, world)
      rows.push({
        table: 'round trips',
        operation,
        min: Math.min(...counts),
        median: median(counts),
        max: Math.max(...counts)
      })
    }
    return rows
  }, Infinity)
}
