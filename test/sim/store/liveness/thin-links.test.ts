/** Long operations on thin links: each finishes and sends its data once, and still notices loss and dead peers. */
import { EventEmitter } from 'node:events'
import { Readable } from 'node:stream'
import { describe, expect, test } from 'vitest'
import { CHANNELS } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { createSessionStore } from '../../../../store/adapters/express-session.ts'
import { CoterieRateLimitStore } from '../../../../store/adapters/express-rate-limit.ts'
import { CoterieKeyv } from '../../../../store/adapters/keyv.ts'
import { Importer } from '../../../../store/bulk/importer.ts'
import { WHILE_ARRIVING } from '../../../../store/client/calls/call.ts'
import { type Client, createService, type Queue } from '../../../../store/index.ts'
import { createTestWorld } from '../../../../store/testing/index.ts'

const NODES = ['a', 'b', 'c']
const CLIENT = 'client-1'
const PARTITIONS = 8
const PATIENT = { deadlineMs: 200_000 }

const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)
const put = (key: string, bytes: number) => ({ type: 'put' as const, key, value: 'x'.repeat(bytes) })
const puts = (count: number, bytes: number, prefix = 'k') => range(count).map(key => put(prefix + key, bytes))

async function setUp(replicas = 3) {
  const world = createTestWorld(1)
  return await world.run(async () => {
    const nodes = await world.startCluster(NODES, { partitions: PARTITIONS, replicas })
    const db = await world.connect()
    await db.waitFor('healthy')
    /** Returns a key whose partition the node leads. */
    const keyAt = (name: string): string =>
      range(100)
        .map(key => `k${key}`)
        .find(key => nodes[NODES.indexOf(name)]!.replicas.get(partitionOf(key, PARTITIONS))?.isLeading)!
    /** Loses the first message of over 10 KB on the client channel, and counts such messages. */
    const loseFirstPayload = (name: string): { count: number } => {
      const { transport } = world.environment(name)
      const [send, sent] = [transport.send.bind(transport), { count: 0 }]
      transport.send = (to, channel, message, stream) => {
        const isCalls = channel === CHANNELS.client && message instanceof Uint8Array
        const payload = isCalls ? message : (message as { message?: { state?: Uint8Array } }).message?.state
        if ((payload?.length ?? 0) < 10_000 || sent.count++ > 0) send(to, channel, message, stream)
      }
      return sent
    }
    return { world, nodes, db, keyAt, loseFirstPayload }
  })
}

type Scene = Awaited<ReturnType<typeof setUp>>
/** Prepares an operation on a fast network, and returns it. */
type Operation = (scene: Scene) => Promise<() => Promise<unknown>>

const scan =
  (hasSnapshot: boolean): Operation =>
  async ({ db }) => {
    await db.batch(puts(300, 10_000), { atomic: false })
    return async () => expect(await db.values(hasSnapshot ? { snapshot: db.snapshot() } : {}).all()).toHaveLength(300)
  }

const watch =
  (count: number, bytes: number): Operation =>
  async ({ world, db }) => {
    const [writer, changes] = [await world.connect(), await db.watch('k').ready()]
    return async () => {
      await writer.batch(puts(count, bytes), { atomic: false })
      let seen = 0
      for await (const _ of changes) if (++seen === count) break
    }
  }

const handover =
  (partitions: number, bytes: number): Operation =>
  async ({ world, nodes }) => {
    let arrived = 0
    const open = (index: number) =>
      createService<Uint8Array, null, null>(nodes[index]!, {
        name: 'service',
        partitions,
        acquire: (_, { state }) => {
          if (state !== undefined) arrived++
          return new Uint8Array(bytes)
        },
        release: (_, { held }) => held,
        call: () => null
      })
    const first = await open(0)
    await world.sleep(3000)
    return async () => {
      await open(1)
      await first.close()
      while (arrived < partitions) await world.sleep(10)
    }
  }

/** 1.6 MB, which takes longer than the default deadline at 1 Mbit/s. */
const BULK = Object.freeze({ count: 400, bytes: 4000 })
const bulkValues = (prefix = 'k') => puts(BULK.count, BULK.bytes, prefix)
const bulkKeys = (prefix = 'k') => range(BULK.count).map(key => put(`${prefix}${key}/`.padEnd(BULK.bytes, 'k'), 1))
const keysOf = (entries: readonly { key: string }[]): string[] => entries.map(({ key }) => key)

async function countOf(items: AsyncIterable<unknown>): Promise<number> {
  let count = 0
  for await (const _ of items) count++
  return count
}

/** An operation on stored entries that resolves to the number of entries that it has handled. */
const onEntries =
  (entries: ReturnType<typeof puts>, run: (db: Client) => Promise<number>): Operation =>
  async ({ db }) => {
    await db.batch(entries, { atomic: false })
    return async () => expect(await run(db)).toBe(entries.length)
  }

const clearing = (prefix: string, clear: (db: Client) => Promise<unknown>): Operation =>
  onEntries(bulkKeys(prefix), async db => {
    await clear(db)
    return BULK.count - (await db.count())
  })

const initialWatch = (entries: ReturnType<typeof puts>): Operation =>
  onEntries(entries, async db => {
    let count = 0
    for await (const { type } of db.watch('k', { initial: true })) {
      if (type === 'synced') break
      if (type === 'put') count++
    }
    return count
  })

const sessionsOf = (db: Client) =>
  createSessionStore({ Store: EventEmitter }, db) as EventEmitter &
    Record<'all' | 'clear', (done: (error: unknown, result?: object) => void) => void> & {
      set(id: string, session: object, done: (error: unknown) => void): void
    }

const calledBack = <Result>(call: (done: (error: unknown, result?: Result) => void) => void) =>
  new Promise<Result | undefined>((resolve, reject) =>
    call((error, result) => (error == null ? resolve(result) : reject(error as Error)))
  )

interface Jobs {
  readonly count: number
  readonly bytes: number
  readonly idOf: (index: number) => string
}

const JOBS = Object.freeze({
  spread: { count: 200, bytes: 10_000, idOf: index => `${index}` },
  oneShard: { count: 32, bytes: 50_000, idOf: index => `{tag}${index}` },
  longIds: { count: 500, bytes: 1, idOf: index => `{tag}${index}`.padEnd(200, '語') },
  one: { count: 1, bytes: 1.5e6, idOf: () => 'job' }
} satisfies Record<string, Jobs>)

const addAll = (queue: Queue, { count, bytes, idOf }: Jobs): Promise<unknown> =>
  Promise.all(range(count).map(index => queue.add('x'.repeat(bytes), { id: idOf(index) })))

/** Like `onEntries`. */
const onJobs =
  (jobs: Jobs, run: (queue: Queue, count: number) => Promise<number>): Operation =>
  async ({ db }) => {
    await addAll(db.queue('jobs'), jobs)
    return async () => expect(await run(db.queue('jobs'), jobs.count)).toBe(jobs.count)
  }

async function workOff(queue: Queue, count: number): Promise<number> {
  const stop = new AbortController()
  let runs = 0
  await queue.work(() => (++runs === count ? stop.abort() : undefined), { concurrency: count, signal: stop.signal })
  return runs
}

const countFound = async (found: Promise<unknown[]>): Promise<number> => (await found).filter(Boolean).length

/** The pages of a purge are a quarter of the usual size, so that it can meet this deadline. */
const HASTY = { deadlineMs: 2500 }

/**
 * With OPERATIONS, this lists every public operation that moves bulk data. Each row gives the megabytes that have to
 * cross the client's link. Only a call whose deadline covers data of the caller's choice may be PATIENT.
 *
 * Backups and restores need real files, so request-window.test.ts covers them. An export is a scan. The requests of
 * `count` and of taking a snapshot do not grow with the data.
 */
const CLIENT_OPERATIONS: [name: string, megabytes: number, Operation][] = [
  [
    'a put',
    1.5,
    async ({ db }) =>
      () =>
        db.put('k', 'x'.repeat(1.5e6), PATIENT)
  ],
  [
    'a batch',
    1.6,
    async ({ db }) =>
      () =>
        db.batch(bulkValues(), { ...PATIENT, atomic: false })
  ],
  ['a get', 1.5, onEntries([put('k', 1.5e6)], async db => (await db.get('k', PATIENT))!.length / 1.5e6)],
  ['a getMany', 1.6, onEntries(bulkValues(), db => countFound(db.getMany(keysOf(bulkValues()), PATIENT)))],
  [
    'a getMany of a snapshot',
    1.6,
    onEntries(bulkValues(), db => countFound(db.getMany(keysOf(bulkValues()), { ...PATIENT, snapshot: db.snapshot() })))
  ],
  // Across partitions, the keys travel again to be validated (rule X14).
  ['a hasMany', 3.2, onEntries(bulkKeys(), db => countFound(db.hasMany(keysOf(bulkKeys()), PATIENT)))],
  [
    'a scan in a transaction',
    1.6,
    onEntries(bulkValues('{tag}'), db => db.transaction(tx => countOf(tx.iterator({ prefix: '{tag}' })), PATIENT))
  ],
  ['a clear', 3.2, clearing('k', db => db.clear())],
  ['a clear of a sublevel in one partition', 3.2, clearing('!sub!{tag}', db => db.sublevel('sub').clear())],
  ['a clear of Keyv', 3.2, clearing('keyv//', db => new CoterieKeyv(db).clear())],
  ['a clear of sessions', 3.2, clearing('session/', db => calledBack(done => sessionsOf(db).clear(done)))],
  ['a reset of rate limits', 3.2, clearing('rate-limit/', db => new CoterieRateLimitStore(db).resetAll())],
  // It reads a value again for its TTL.
  ['an iterator of Keyv', 3.2, onEntries(bulkValues('keyv//'), db => countOf(new CoterieKeyv(db).iterator()))],
  [
    'a list of sessions',
    1.6,
    async ({ db }) => {
      const [store, session] = [sessionsOf(db), { cookie: {}, text: 'x'.repeat(40_000) }]
      await Promise.all(range(40).map(id => calledBack(done => store.set(`${id}`, session, done))))
      return async () => expect(Object.keys((await calledBack<object>(done => store.all(done)))!)).toHaveLength(40)
    }
  ],
  [
    'adding jobs',
    2,
    async ({ db }) =>
      () =>
        addAll(db.queue('jobs'), JOBS.spread)
  ],
  ['a worker', 1.6, onJobs(JOBS.oneShard, workOff)],
  ['a worker with a large job', 1.5, onJobs(JOBS.one, workOff)],
  ['a list of jobs', 1.6, onJobs(JOBS.oneShard, queue => countOf(queue.jobs('waiting')))],
  ['a purge', 0.65, onJobs(JOBS.longIds, queue => queue.purge('waiting', HASTY))],
  ['the removal of a queue', 0.7, onJobs(JOBS.longIds, async queue => (await queue.remove(HASTY)).count)],
  ['a watch of the contents', 1.6, initialWatch(bulkValues())],
  ['a watch of large contents', 1.5, initialWatch([put('k', 1.5e6)])]
]

/** The link separates the client from the nodes, or else the nodes from each other. */
const OPERATIONS: [name: string, behind: 'client' | 'nodes', mbit: number, Operation][] = [
  [
    'a batch of large values',
    'nodes',
    2,
    async ({ db, keyAt }) =>
      () =>
        db.batch(
          NODES.map(name => put(keyAt(name), 1.5e6)),
          PATIENT
        )
  ],
  [
    'a batch of small values',
    'nodes',
    1,
    async ({ db }) =>
      () =>
        db.batch(puts(200, 1500), PATIENT)
  ],
  [
    'many batches',
    'nodes',
    2,
    async ({ db }) =>
      () =>
        Promise.all(range(30).map(batch => db.batch(puts(3, 15_000, `${batch}/`), PATIENT)))
  ],
  [
    'an import',
    'client',
    2,
    async ({ db }) =>
      () =>
        new Importer(db).run(
          Readable.from(range(400).map(line => ({ key: Buffer.from(`k${line}`), value: Buffer.alloc(10_000), line })))
        )
  ],
  ['a scan', 'client', 1, scan(false)],
  ['a scan of a snapshot', 'client', 2, scan(true)],
  ['a watch of a large value', 'client', 1, watch(1, 5e6)],
  [
    'a relayed watch of a large value',
    'client',
    1,
    async ({ world, db, keyAt }) => {
      const key = keyAt('c')
      world.partition([CLIENT], ['c'])
      const [writer, changes] = [await world.connect(), await db.watch(key, PATIENT).ready()]
      return () => Promise.all([writer.put(key, 'x'.repeat(3e6)), changes[Symbol.asyncIterator]().next()])
    }
  ],
  ['a watch with a backlog', 'client', 1, watch(300, 10_000)],
  ['a handover of large states', 'nodes', 5, handover(2, 2e6)],
  ['a handover of small states', 'nodes', 2, handover(32, 50_000)]
]

/** Returns the bytes that an operation adds to the traffic of an idle cluster. */
async function carried(
  behind: 'client' | 'nodes',
  mbit: number,
  operation: Operation,
  isReported = true
): Promise<number> {
  const scene = await setUp()
  const { world } = scene
  if (!isReported)
    for (const name of [...NODES, CLIENT])
      Object.assign(world.environment(name).transport, { sinceProgressMs: undefined })
  return await world.run(async () => {
    const start = await operation(scene)
    const shape = { latencyMs: 20, bandwidthBytesPerMs: mbit * 125 }
    const links =
      behind === 'client'
        ? [world.link([CLIENT], NODES, shape)]
        : [world.link(['a', CLIENT], ['b', 'c'], shape), world.link(['b'], ['c'], shape)]
    const bytes = (): number => links.reduce((sum, link) => sum + link.bytes, 0)
    const began = world.now
    await world.sleep(2000)
    const idleBytesPerMs = bytes() / 2000
    await start()
    await world.sleep(5000)
    return bytes() - idleBytesPerMs * (world.now - began)
  })
}

describe('data travels once', () => {
  test.each(OPERATIONS)('%s, with the %s behind %i Mbit/s', async (_, behind, mbit, operation) => {
    expect((await carried(behind, mbit, operation)) / (await carried(behind, 10_000, operation))).toBeLessThan(1.15)
  })

  test.each(CLIENT_OPERATIONS)('%s (%f MB), with the client behind 1 Mbit/s', async (_, megabytes, operation) => {
    const scene = await setUp(1)
    const { world } = scene
    await world.run(async () => {
      const start = await operation(scene)
      const link = world.link([CLIENT], NODES, { latencyMs: 20, bandwidthBytesPerMs: 125 })
      await start()
      expect(link.bytes / 1e6 / megabytes).toBeLessThan(1.15)
    })
  })

  test.each(OPERATIONS.filter(([name]) => name.includes('large')))(
    '%s, if the transport reports no progress',
    async (_, behind, __, operation) => {
      expect((await carried(behind, 5, operation, false)) / (await carried(behind, 10_000, operation))).toBeLessThan(
        1.15
      )
    }
  )
})

describe('faults are noticed', () => {
  test.each([20_000, 200_000])('a lost part of %i bytes is resent within a second, and counted', async bytes => {
    const { world, nodes, db, keyAt, loseFirstPayload } = await setUp()
    const sent = loseFirstPayload('a')
    await world.run(() => db.batch([put(keyAt('a'), 2 * bytes), put(keyAt('b'), bytes)], { deadlineMs: 1000 }))
    expect([sent.count, nodes[0]!.status().bytesResent]).toEqual([2, bytes + keyAt('b').length])
  })

  test('a large part is relayed around a link that has gone silent', async () => {
    const { world, db, keyAt } = await setUp()
    world.disturb({ blocked: true }, 'a', 'b')
    await world.run(() => db.batch([put(keyAt('a'), 200_000), put(keyAt('b'), 100_000)], { deadlineMs: 3500 }))
  })

  test('a large batch frees its locks while a participant is down, and commits after the failover', async () => {
    const { world, db, keyAt } = await setUp()
    const [a, b, c] = NODES.map(keyAt) as [string, string, string]
    world.crash('c', { power: true })
    await world.run(async () => {
      const batch = db.batch([put(a, 200_000), put(b, 100_000), put(c, 100_000)])
      await world.sleep(200)
      expect(await db.get(b, { deadlineMs: 3000 })).toBeUndefined()
      await batch
    })
  })

  test.each([
    ['a hung disk', 5000],
    ['a hung disk', 200_000],
    ['a pause', 5000],
    ['a pause', 200_000]
  ])('after %s at a participant, a batch of %i bytes frees its other locks in time', async (fault, bytes) => {
    const { world, db, keyAt } = await setUp(1)
    const [a, b, c] = NODES.map(keyAt) as [string, string, string]
    await world.run(async () => {
      const other = await world.connect()
      await db.batch([put(a, 1), put(b, 1), put(c, 1)])
      if (fault === 'a pause') world.pause('c')
      else world.disk('c').slowness = 1e5
      const batch = db.batch([put(a, bytes), put(b, 1), put(c, bytes / 2)], { deadlineMs: 3000 })
      await world.sleep(100)
      await Promise.all([other.put(b, 'free', { deadlineMs: 1300 }), expect(batch).rejects.toThrow()])
    })
  })

  test.each([
    ['on time if it is an ordinary one', false],
    ['only once its node has died if it waits while data arrives', true]
  ])('a slow read misses its deadline %s', async (_, waits) => {
    const { world, db, keyAt } = await setUp(1)
    await world.run(async () => {
      await db.put(keyAt('c'), 'x'.repeat(1e6))
      const link = world.link([CLIENT], NODES, { bandwidthBytesPerMs: 125 })
      const options = { deadlineMs: 2000, [WHILE_ARRIVING]: waits }
      const outcome = db.get(keyAt('c'), options).catch((error: unknown) => ({ error, bytes: link.bytes }))
      await world.sleep(4000)
      world.crash('c', { power: true })
      expect(await outcome).toMatchObject({
        error: { code: 'STORE_DEADLINE_EXCEEDED' },
        bytes: expect.toSatisfy((bytes: number) => bytes > 400_000 === waits) as unknown
      })
    }, 7000)
  })

  test('a lost state is handed over again within a second', async () => {
    const scene = await setUp()
    const start = await scene.world.run(() => handover(1, 50_000)(scene))
    const sent = scene.loseFirstPayload('a')
    await scene.world.run(start, 1000)
    expect(sent.count).toBe(2)
  })

  test.each(['a', 'b'])('a relayed watch moves on if %s loses the node but keeps sending other data', async relay => {
    const { world, db, keyAt } = await setUp()
    const [key, large] = [keyAt('c'), keyAt(relay)]
    await world.run(async () => {
      const writer = await world.connect()
      await db.put(large, 'x'.repeat(200_000))
      world.partition([CLIENT], ['c'])
      const changes = await db.watch(key, PATIENT).ready()
      const seen: unknown[] = []
      void changes[Symbol.asyncIterator]()
        .next()
        .then(({ value }) => seen.push(value))
      world.link([CLIENT], [relay], { bandwidthBytesPerMs: 12_500 })
      world.partition([relay], ['c'])
      await writer.put(key, 'new')
      for (let round = 0; round < 30 && seen.length === 0; round++) await Promise.all([db.get(large), world.sleep(400)])
      expect(seen).toMatchObject([{ key }])
    })
  })

  test('a watch moves on if its node dies in the middle of a large value', async () => {
    const { world, db, keyAt } = await setUp()
    const key = keyAt('c')
    await world.run(async () => {
      const [writer, changes] = [await world.connect(), await db.watch('k').ready()]
      world.link([CLIENT], NODES, { bandwidthBytesPerMs: 250 })
      const next = changes[Symbol.asyncIterator]().next()
      await writer.put(key, 'x'.repeat(1e6))
      await world.sleep(2000)
      world.crash('c', { power: true })
      expect((await next).value).toMatchObject({ key })
    }, 15_000)
  })
})
