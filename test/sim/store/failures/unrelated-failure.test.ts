/**
 * A partition loses its majority during writes under leases that other partitions keep (rules F2 and Q14). The writes
 * start at different times before the failure, so it meets them at every step of their commits.
 */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client, Lock } from '../../../../store/index.ts'
import { SESSIONS_PREFIX } from '../../../../store/protocol/records/ephemeral-records.ts'
import { shardOfJob, shardPrefix } from '../../../../store/protocol/queue/queue-records.ts'
import { shardOfSchedule } from '../../../../store/protocol/queue/queue-schedules.ts'
import { PART_BYTES_MAX } from '../../../../store/protocol/transaction-parts.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'

const NAMES = ['a', 'b', 'c', 'd', 'e']
const PARTITIONS = 16
const HOP_MS = 5
/** A commit across partitions takes at most twelve hops. */
const COMMIT_MS = 13 * HOP_MS
const LEASE_MS = 3000
/** Longer than the deadline of a write, and than any lease after it. */
const OUTAGE_MS = 25_000
const VALUE = 'x'.repeat(1000)

interface Scene {
  readonly world: TestWorld
  readonly db: Client
  readonly other: Client
  /** Returns a new tag whose partition fails. */
  readonly doomed: () => string
  /** Returns a new name for which the partition of `keyOf(name)` loses no replica. */
  readonly spared: (keyOf?: (name: string) => string) => string
  /** Starts each task at another time within one commit before the failure, and returns after the outage. */
  readonly failDuring: (tasks: readonly (() => Promise<unknown>)[]) => Promise<void>
  readonly recover: () => Promise<unknown>
}

function inScene(seed: number, work: (scene: Scene) => Promise<void>): Promise<void> {
  const world = createTestWorld(seed, { network: { latencyMs: HOP_MS } })
  return world.run(async () => {
    const nodes = await world.startCluster(NAMES, { partitions: PARTITIONS })
    const [db, other] = [await world.connect(), await world.connect()]
    await db.waitFor('healthy')
    await db.batch(Array.from({ length: 100 }, (_, index) => ({ type: 'put', key: `warm${index}`, value: '' })))
    const { placement } = nodes[0]!.membership.state
    const holders = (key: string | Uint8Array): string[] =>
      placement!.seats(partitionOf(key, PARTITIONS)).map(id => NAMES[nodes.findIndex(node => node.storeId === id)]!)
    const victims = NAMES.filter(name => !holders(SESSIONS_PREFIX).includes(name))
    const lostReplicas = (key: string): number => holders(key).filter(name => victims.includes(name)).length
    let serial = 0
    const find = (isFit: (name: string) => boolean): string => {
      for (const end = serial + 1000; ++serial < end;) if (isFit(`${serial}`)) return `${serial}`
      throw new Error('no partition has these replicas')
    }
    await work({
      world,
      db,
      other,
      doomed: () => `{${find(name => lostReplicas(name) === 2)}}`,
      spared: (keyOf = name => name) => find(name => lostReplicas(keyOf(name)) === 0),
      failDuring: async tasks => {
        // Any outcome is possible, and the tests look at the leases.
        for (const [index, task] of tasks.entries())
          void Promise.allSettled([world.sleep((COMMIT_MS * (index + world.random())) / tasks.length).then(task)])
        await world.sleep(COMMIT_MS)
        for (const name of victims) world.crash(name, { power: seed % 2 === 0 })
        await world.sleep(OUTAGE_MS)
      },
      recover: () => Promise.all(victims.map(name => world.startNode(name)))
    })
  })
}

type Write = (scene: Scene, lock: Lock) => Promise<unknown>

/** Their keys and values are shorter than the key of their lock. */
const SMALL: Record<string, Write> = {
  put: ({ db, doomed }, lock) => db.put(doomed(), '1', { lock }),
  del: ({ db, doomed }, lock) => db.del(doomed(), { lock }),
  batch: ({ db, doomed, spared }, lock) => db.batch().put(doomed(), '1').del(spared()).write({ lock }),
  transaction: ({ db, doomed }, lock) => db.transaction(tx => tx.put(doomed(), '1'), { lock })
}

const LARGE: Record<string, Write> = {
  put: ({ db, doomed }, lock) => db.put(doomed(), VALUE, { lock }),
  del: ({ db, doomed }, lock) => db.del(doomed() + VALUE, { lock }),
  batch: ({ db, doomed }, lock) => db.batch().put(doomed(), VALUE.repeat(10)).put(doomed(), VALUE).write({ lock }),
  'batch with a sound home': ({ db, doomed, spared }, lock) =>
    db.batch().put(spared(), VALUE).put(doomed(), '1').write({ lock }),
  transaction: ({ db, doomed, spared }, lock) =>
    db.transaction(tx => tx.get(spared()).then(() => tx.put(doomed(), VALUE)), { lock })
}

const STEPS = 13

/** Takes a lock or a leadership for each write at each step of a commit, and makes the partitions fail. */
async function failUnderLocks(scene: Scene, writes: Record<string, Write>) {
  const { db, other, spared, failDuring } = scene
  const cases = await Promise.all(
    Array.from({ length: STEPS }, (_, step) =>
      Object.entries(writes).map(async ([kind, write]) => {
        const [name, method] = [spared(), step % 2 === 0 ? ('lock' as const) : ('elect' as const)]
        const lock = await db[method](name, { ttlMs: LEASE_MS })
        const succeed = (waitMs: number): Promise<Lock> => other[method](name, { waitMs })
        return { title: `${kind} at step ${step}`, lock, succeed, write: () => write(scene, lock) }
      })
    ).flat()
  )
  await failDuring(cases.map(({ write }) => write))
  expect(cases.filter(({ lock }) => lock.signal.aborted).map(({ title }) => title)).toEqual([])
  return cases
}

test.each(seedsToRun(ifExtended(2, 1)))(
  'a lock with a small write is kept, and passes on during the outage: seed %i',
  seed =>
    inScene(seed, async scene => {
      const cases = await failUnderLocks(scene, SMALL)
      await Promise.all(cases.map(({ lock }) => lock.release()))
      await Promise.all(cases.map(({ succeed }) => succeed(1000)))
    })
)

test.each(seedsToRun(ifExtended(2, 1)))(
  'F2: a lock with a large write is kept, and passes on after the outage: seed %i',
  seed =>
    inScene(seed, async scene => {
      const cases = await failUnderLocks(scene, LARGE)
      let taken = 0
      const successors = cases.map(({ succeed }) => succeed(60_000).then(() => taken++))
      await Promise.allSettled(cases.map(({ lock }) => lock.release()))
      // A write that may still commit keeps its lock from changing hands (rule F1).
      expect(taken).toBeLessThan(cases.length)
      await scene.recover()
      await Promise.all(successors)
    })
)

test('F2: a lock is kept with a write that is too large for a participant', () =>
  inScene(1, async ({ db, doomed, spared, failDuring }) => {
    const lock = await db.lock(spared(), { ttlMs: LEASE_MS })
    const [key, value] = [doomed(), 'x'.repeat(PART_BYTES_MAX)]
    await db.put(key, VALUE, { lock })
    await failDuring(Array.from({ length: 3 }, () => () => db.put(doomed(), value, { lock })))
    expect(lock.signal.aborted).toBe(false)
  }))

test('F2: small and large writes commit although each takes longer than the interval of renewals', () =>
  inScene(1, async ({ world, db, doomed, spared }) => {
    world.disturb({ latencyMs: 50 })
    const lock = await db.lock(spared(), { ttlMs: 1000 })
    for (const value of ['1', VALUE, '2', VALUE, '3']) await db.put(doomed(), value, { lock })
    expect(lock.signal.aborted).toBe(false)
  }))

test('F2: a write commits although several renewals overtake its upload', () =>
  inScene(1, async ({ world, db, doomed, spared }) => {
    world.link(['client-1'], NAMES, { latencyMs: HOP_MS, bandwidthBytesPerMs: 200 })
    const lock = await db.lock(spared(), { ttlMs: LEASE_MS })
    await db.put(doomed(), VALUE.repeat(600), { lock })
    expect(lock.signal.aborted).toBe(false)
  }))

test.each(seedsToRun(ifExtended(2, 1)))("Q14: a job's transaction holds up no other job of its shard: seed %i", seed =>
  inScene(seed, async ({ world, db, other, doomed, spared, failDuring, recover }) => {
    const name = spared(queue => shardPrefix(queue, shardOfJob('{tag}')))
    const queue = db.queue<string>(name)
    const [stop, starts, applied] = [new AbortController(), new Map<string, () => void>(), new Map<string, string>()]
    const signals: AbortSignal[] = []
    const working = queue.work(
      async job => {
        if (job.value === 'long') signals.push(job.signal)
        if (!starts.has(job.value)) await new Promise<void>(resolve => starts.set(job.value, resolve))
        const key = applied.get(job.value)
        if (key !== undefined) await job.transaction(tx => tx.put(key, VALUE))
      },
      { concurrency: STEPS + 1, leaseMs: LEASE_MS, signal: stop.signal, onError: () => {} }
    )
    for (let step = 0; step < STEPS; step++) applied.set(`${step}`, doomed())
    for (const value of ['long', ...applied.keys()]) await queue.add(value, { id: `{tag}${value}` })
    await world.sleep(1000)
    await failDuring([...applied.keys()].map(value => () => Promise.resolve(starts.get(value)!())))
    expect(signals.map(({ aborted }) => aborted)).toEqual([false])

    starts.set('later', () => {})
    await other.queue<string>(name).add('later', { id: '{tag}later' })
    await world.sleep(OUTAGE_MS)
    expect(await queue.get('{tag}later')).toBeUndefined()

    starts.get('long')!()
    await recover()
    await world.sleep(60_000)
    expect(await queue.counts()).toMatchObject({ waiting: 0, delayed: 0, running: 0, dead: 0 })
    expect(await db.getMany([...applied.values()])).toEqual(Array(STEPS).fill(VALUE))
    stop.abort()
    await working
  })
)

test('Q14: a locked job holds up neither its schedule nor its shard', () =>
  inScene(1, async ({ world, db, doomed, spared, failDuring }) => {
    const queue = db.queue<string>(spared(name => shardPrefix(name, 0)))
    const ids = Array.from({ length: 400 }, (_, index) => `${index}`).filter(id => shardOfSchedule(id) === 0)
    const [stop, starts, later] = [new AbortController(), new Map<string, () => void>(), new Set<string>()]
    const working = queue.work(
      async job => {
        if (starts.has(job.value)) return void later.add(job.value)
        await new Promise<void>(resolve => starts.set(job.value, resolve))
        await job.transaction(tx => tx.put(doomed(), VALUE))
      },
      { concurrency: 2 * STEPS, leaseMs: LEASE_MS, signal: stop.signal, onError: () => {} }
    )
    await Promise.all(ids.slice(0, STEPS).map(id => queue.schedule(id, id, { cron: '*/20 * * * * *' })))
    while (starts.size < STEPS) await world.sleep(1000)
    await failDuring([...starts.values()].map(start => () => Promise.resolve(start())))
    expect(later.size).toBe(STEPS)
    stop.abort()
    await working
  }))

test('Q14: a worker stops although one of its jobs stays locked', () =>
  inScene(1, async ({ world, db, doomed, spared, failDuring }) => {
    const queue = db.queue<string>(spared(name => shardPrefix(name, shardOfJob('{tag}'))))
    const [stop, starts] = [new AbortController(), [] as (() => void)[]]
    const working = queue.work(
      async job => {
        await new Promise<void>(resolve => starts.push(resolve))
        stop.abort()
        await job.transaction(tx => tx.put(doomed(), VALUE))
      },
      { concurrency: STEPS, leaseMs: LEASE_MS, signal: stop.signal, onError: () => {} }
    )
    for (let step = 0; step < STEPS; step++) await queue.add('', { id: `{tag}${step}` })
    await world.sleep(1000)
    await failDuring(starts.map(start => () => Promise.resolve(start())))
    expect(await Promise.race([working.then(() => 'stopped'), world.sleep(1)])).toBe('stopped')
  }))

test('a session outlasts the failure of a partition to which it is writing ephemeral keys', () =>
  inScene(1, async ({ db, other, doomed, spared, failDuring }) => {
    const key = spared()
    await db.put(key, 'here', { ephemeral: true })
    await failDuring(Array.from({ length: STEPS }, () => () => db.put(doomed(), VALUE, { ephemeral: true })))
    expect(await other.get(key)).toBe('here')
    await db.put(spared(), 'too', { ephemeral: true })
  }))
