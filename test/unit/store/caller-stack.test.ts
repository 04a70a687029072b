/** The stack of every rejected call names the function that awaited it, and no other caller. */
import { tracingChannel } from 'node:diagnostics_channel'
import { EventEmitter } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { types } from 'node:util'
import { expect, onTestFinished, test, vi } from 'vitest'
import { CoterieRateLimitStore } from '../../../store/adapters/express-rate-limit.ts'
import { createSessionStore } from '../../../store/adapters/express-session.ts'
import { CoterieKeyv } from '../../../store/adapters/keyv.ts'
import { forCaller } from '../../../store/base/caller-stack.ts'
import {
  abortRestore,
  backup,
  BackupDamagedError,
  checkBackup,
  Client,
  connect,
  CoterieLevel,
  type CoterieNode,
  createService,
  Importer,
  readRecords,
  restore,
  StoreError,
  type Transaction
} from '../../../store/index.ts'
import { createTestWorld, type TestWorld } from '../../../store/testing/index.ts'
import { seedsToRun } from '../../effort.ts'
import { freeAddress } from '../../real-io.ts'

type Call = () => Promise<unknown>
type CallOptions = { readonly signal?: AbortSignal; readonly deadlineMs?: number }
type Calls = Record<string, Call>

async function firstCaller(call: Call): Promise<void> {
  await call()
}

/** Awaits through a helper that only returns the promise, which V8 links one microtask later. */
async function secondCaller(call: Call): Promise<void> {
  await new Promise(resolve => resolve(call()))
}

const errorOf = (promise: Promise<unknown>): Promise<Error | undefined> =>
  promise.then(
    () => undefined,
    (error: Error) => error
  )

/** Makes each call from two functions at once, and checks the stacks. @returns the calls that did not fail */
async function check(calls: Calls): Promise<string[]> {
  const succeeded = await Promise.all(
    Object.entries(calls).map(async ([name, call]) => {
      const callers = [firstCaller, secondCaller]
      const errors = await Promise.all(callers.map(caller => errorOf(caller(call))))
      for (const [index, error] of errors.entries()) {
        const named = callers.filter(caller => error?.stack!.includes(caller.name))
        if (error !== undefined) expect.soft(named, `${name}: ${error.stack}`).toEqual([callers[index]])
      }
      return errors.includes(undefined) ? [name] : []
    })
  )
  return succeeded.flat()
}

async function drain(items: AsyncIterable<unknown>): Promise<void> {
  // This function is the one that awaits. Its own caller must be linked to it before the loop fails.
  await Promise.resolve().then()
  for await (const _ of items);
}

const under = (prefix: string, calls: Calls): Calls =>
  Object.fromEntries(Object.entries(calls).map(([name, call]) => [`${prefix}.${name}`, call]))

const levelCalls = (db: Client, key: string, options: CallOptions): Calls => ({
  get: () => db.get(key, options),
  getMany: () => db.getMany([key, 'b'], options),
  getEntry: () => db.getEntry(key, options),
  getEntries: () => db.getEntries([key], options),
  has: () => db.has(key, options),
  hasMany: () => db.hasMany([key], options),
  put: () => db.put(key, 'v', options),
  putEntry: () => db.putEntry(key, 'v', options),
  del: () => db.del(key, options),
  delEntry: () => db.delEntry(key, options),
  batch: () =>
    db.batch(
      [key, 'b', 'c'].map(key => ({ type: 'del', key })),
      options
    ),
  batchEntries: () => db.batchEntries([{ type: 'del', key }], options),
  chained: () => db.batch().put(key, 'v').write(options),
  checks: () => db.batch().check(key, { ifAbsent: true }).write(options),
  ephemeral: () => db.put(key, 'v', { ...options, ephemeral: true }),
  clear: () => db.clear(options),
  count: () => db.count(options),
  increment: () => db.increment(key, 1, options),
  incrementEntry: () => db.incrementEntry(key, 1, options),
  touch: () => db.touch(key, { ...options, ttlMs: 1000 }),
  iterator: () => db.iterator(options).next(),
  keys: () => db.keys(options).nextv(2),
  values: () => db.values(options).all(),
  loop: () => drain(db.iterator(options)),
  transaction: () => db.transaction(tx => tx.put(key, 'v'), options),
  readingTransaction: () => db.transaction(tx => tx.get(key), options),
  watch: () => db.watch(key, options).ready(),
  watchLoop: () => drain(db.watch(key, options)),
  snapshot: () => db.snapshot({ deadlineMs: options.deadlineMs }).ready(),
  snapshotRead: () => db.get(key, { ...options, snapshot: db.snapshot() })
})

function clientCalls(db: Client, key: string, options: CallOptions): Calls {
  const queue = db.queue('jobs')
  const [keyv, limits] = [new CoterieKeyv(db), new CoterieRateLimitStore(db)]
  const sessions = createSessionStore({ Store: EventEmitter }, db)
  vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  const { signal } = options
  return {
    ...levelCalls(db, key, options),
    ...under('sublevel', levelCalls(db.sublevel('a').sublevel('b').sublevel('c') as unknown as Client, key, options)),
    refresh: () => db.refresh(options),
    nodeStatus: () => db.nodeStatus('a:7000', options),
    waitFor: () => db.waitFor('healthy', options),
    check: () => db.check(options),
    query: () => db.query('unknown', null, options),
    createIndex: () => db.createIndex(key, { prefix: 't' }, { signal }),
    openIndex: () => db.openIndex('unknown', options),
    dropIndex: () => db.dropIndex(key, options),
    run: () => db.run('unknown', null, { ...options, tag: key }),
    runEntry: () => db.runEntry('unknown', null, { ...options, tag: key }),
    lock: () => db.lock(key, { signal, waitMs: 500 }),
    elect: () => db.elect(key, { signal, waitMs: 500 }),
    elected: () => db.elected(key, options),
    oncePer: () => db.oncePer(key, 1000, () => {}),
    queues: () => db.queues(options),
    abortRestore: () => abortRestore(db, options),
    backup: () => backup(db, join(tmpdir(), 'coterie-never-written'), options),
    ...under('queue', {
      add: () => queue.add(1, options),
      work: () => queue.work(() => {}),
      schedule: () => queue.schedule('nightly', 1, { ...options, cron: '@daily' }),
      unschedule: () => queue.unschedule('nightly', options),
      schedules: () => queue.schedules(options),
      counts: () => queue.counts(options),
      get: () => queue.get(key, options),
      jobs: () => drain(queue.jobs('dead', options)),
      cancel: () => queue.cancel(key, options),
      retry: () => queue.retry(key, options),
      delete: () => queue.delete(key, options),
      purge: () => queue.purge('dead', options),
      remove: () => queue.remove(options)
    }),
    ...under('keyv', {
      get: () => keyv.get(key),
      getMany: () => keyv.getMany([key]),
      has: () => keyv.has(key),
      hasMany: () => keyv.hasMany([key]),
      set: () => keyv.set(key, 'v'),
      setMany: () => keyv.setMany([{ key, value: 'v' }]),
      delete: () => keyv.delete(key),
      deleteMany: () => keyv.deleteMany([key]),
      clear: () => keyv.clear(),
      iterator: () => drain(keyv.iterator())
    }),
    ...under('limits', {
      get: () => limits.get(key),
      increment: () => limits.increment(key),
      decrement: () => limits.decrement(key),
      resetKey: () => limits.resetKey(key),
      resetAll: () => limits.resetAll()
    }),
    ...under('sessions', {
      get: () => sessions.get(key),
      destroy: () => sessions.destroy(key),
      all: () => sessions.all()
    })
  }
}

function inWorld(body: (db: Client, world: TestWorld, node: CoterieNode) => Promise<void>, seed = 1): Promise<void> {
  const world = createTestWorld(seed)
  return world.run(async () => {
    const node = await world.startNode('a', { replicas: 1, partitions: 2 })
    const db = await world.connect({ deadlineMs: 2000 })
    await db.put('taken', 'text')
    await body(db, world, node)
  })
}

test('the table of calls has every public method that returns a promise', () =>
  inWorld(async db => {
    const methodsOf = (object: object, prefix: string): string[] =>
      Object.entries(Object.getOwnPropertyDescriptors(Object.getPrototypeOf(object)))
        .filter(([name, { value }]) => typeof value === 'function' && !/^(?:_|defer|constructor)/.test(name))
        .flatMap(([name]) => (name in EventEmitter.prototype ? [] : [prefix + name]))
    const methods = [
      ...methodsOf(db, ''),
      ...methodsOf(db.sublevel('a'), 'sublevel.'),
      ...methodsOf(db.queue('jobs'), 'queue.'),
      ...methodsOf(new CoterieKeyv(db), 'keyv.'),
      ...methodsOf(new CoterieRateLimitStore(db), 'limits.')
    ]
    const calls = clientCalls(db, 'k', {})
    const shared = ['attachResource', 'detachResource'].flatMap(name => [name, `sublevel.${name}`])
    const synchronous = ['queue', 'sublevel', 'sublevel.sublevel', 'limits.init', ...shared]
    const internal = ['checkInvariants', 'nodeSurvey', 'whenOpen']
    // `close` has neither a deadline nor a signal, and needs no node.
    expect(new Set(methods.filter(name => !(name in calls)))).toEqual(new Set([...synchronous, ...internal, 'close']))
  }))

const WAYS = [
  'deadline',
  'abort',
  'aborted',
  'close',
  'closed',
  'null key',
  'long key',
  'bad option',
  'opening'
] as const

/** Tracing adds frames, and promises between the call and its caller. */
function subscribe(): void {
  for (const name of ['operation', 'transaction', 'query']) {
    const [channel, subscribers] = [tracingChannel(`coterie:${name}`), { start: (): void => {} }]
    channel.subscribe(subscribers)
    onTestFinished(() => void channel.unsubscribe(subscribers))
  }
}

test.each(WAYS.flatMap(way => [[way, 'untraced'] as const, [way, 'traced'] as const]))(
  'every call names its caller: %s, %s',
  (way, tracing) =>
    inWorld(async (open, world) => {
      if (tracing === 'traced') subscribe()
      world.crash('a')
      const { transport, clock, random, log } = world.environment('b')
      const db = way === 'opening' ? new Client({ transport, clock, random, log }, { seeds: ['a:7000'] }) : open
      const stop = new AbortController()
      const key = way === 'null key' ? (null as never) : 'k'.repeat(way === 'long key' ? 100_000 : 1)
      const calls = clientCalls(db, key, { signal: stop.signal, deadlineMs: way === 'bad option' ? -1 : 500 })
      if (way !== 'opening') await world.sleep(1)
      if (way === 'aborted') stop.abort()
      if (way === 'closed') await db.close()
      const checked = check(calls)
      await world.sleep(100)
      if (way === 'abort') stop.abort()
      // Workers, watches and periodic jobs outlast an outage.
      if (way !== 'close') await world.sleep(30_000)
      await db.close()
      expect(await checked).toEqual([])
    })
)

test('refusals, locks, jobs and services', () =>
  inWorld(async (db, world, node) => {
    const options = { name: 'service', partitions: 2, acquire: () => 1 }
    const service = await createService(node, options)
    const [lost, ...held] = await Promise.all(['x', 'y', 'z'].map(name => db.lock(name)))
    await lost!.release()
    const calls: Calls = {
      condition: () => db.put('taken', 'v', { ifAbsent: true }),
      command: () => db.increment('taken'),
      decoding: () => db.get('taken', { valueEncoding: 'json' }),
      encoding: () => db.sublevel('opening').put('k', 1n, { valueEncoding: 'json' }),
      fenced: () => db.put('k', 'v', { lock: lost! }),
      unawaited: () => db.transaction(tx => void tx.get('k')),
      range: () => db.transaction(tx => tx.keys({ limit: 'x' as never }).all()),
      call: () => service.call('k', 1),
      createService: () => createService(node, options)
    }
    expect(await check(calls)).toEqual([])
    const stop = new AbortController()
    await db.queue('jobs').add(1)
    await db.queue('jobs').work(
      async job => {
        stop.abort()
        expect
          .soft(await check({ job: () => job.transaction(tx => tx.put('taken', 'v', { ifAbsent: true })) }))
          .toEqual([])
      },
      { signal: stop.signal }
    )
    world.crash('a')
    expect(await check({ release: () => held.pop()!.release() })).toEqual([])
  }))

test('calls inside a transaction, and after it', () =>
  inWorld(async db => {
    const json = { valueEncoding: 'json', prefix: '{t}' }
    await db.put('{t}', 'text')
    const calls = (tx: Transaction): Calls => ({
      get: () => tx.get('taken', { valueEncoding: 'json' }),
      getMany: () => tx.getMany(['taken'], { valueEncoding: 'json' }),
      has: () => tx.has(null as never),
      put: () => tx.put('k', null as never),
      del: () => tx.del(null as never),
      enqueue: () => tx.enqueue('{', 1),
      next: () => tx.iterator(json).next(),
      nextv: () => tx.values(json).nextv(1),
      all: () => tx.values(json).all(),
      loop: () => drain(tx.iterator(json))
    })
    let late: Calls = {}
    const transaction = db.transaction(async tx => expect.soft(await check((late = calls(tx)))).toEqual([]))
    await expect(transaction).rejects.toMatchObject({ definite: true })
    expect(await check(late)).toEqual([])
  }))

test('connecting, opening, importing and restoring', async () => {
  const [address, options] = [await freeAddress(), { deadlineMs: 50 }]
  const empty = mkdtempSync(join(tmpdir(), 'coterie-stack-'))
  onTestFinished(() => rmSync(empty, { recursive: true }))
  const level = (name = '') => new CoterieLevel(address + name, options) as object as Client
  const load = (text: string): Promise<void> =>
    new Importer(level()).run(readRecords(Readable.from([Buffer.from(text)])))
  const calls: Calls = {
    connect: () => connect([address], options),
    invalid: () => connect(['no port']),
    open: () => level().open(),
    passive: () => level().open({ passive: true }),
    withSublevel: () => level().sublevel('a').parent.open(),
    named: () => level('/name').open(),
    deferred: () => level('/name').get('k'),
    load: () => load('key,value\na,b\n'),
    malformed: () => load('{"key": oops}\n'),
    checkBackup: () => checkBackup(empty),
    restore: () => restore(level(), empty)
  }
  expect(await check(calls)).toEqual([])
})

test.each([new Error('own'), new StoreError('CONDITION_FAILED', 'own'), Object.freeze(new TypeError('own'))])(
  "the application's %s keeps its identity and its stack",
  own =>
    inWorld(async db => {
      const { stack } = own
      const fail = (): never => {
        throw own
      }
      await db.queue('jobs').add(1)
      await expect(db.sublevel('a').transaction(fail)).rejects.toBe(own)
      await expect(db.oncePer('job', 1000, fail)).rejects.toBe(own)
      await expect(db.waitFor('available', { onProgress: fail })).rejects.toBe(own)
      await expect(db.queue('jobs').work(fail, { onError: fail })).rejects.toBe(own)
      await expect(db.once('write', fail).put('k', 'v')).rejects.toBe(own)
      expect((await errorOf(db.get('k', { signal: AbortSignal.abort(own) })))?.cause).toBe(own)
      expect(own.stack).toBe(stack)
    })
)

test("a rejection that passes through a transaction's function names both callers", () =>
  inWorld(async db => {
    let inner: unknown
    const body = (tx: Transaction): Promise<void> =>
      secondCaller(() => tx.del(null as never)).catch((error: unknown) => {
        throw (inner = error)
      })
    const error = await errorOf(firstCaller(() => db.transaction(body)))
    expect(error).toBe(inner)
    expect(error?.stack).toMatch(/secondCaller.*firstCaller/s)
  }))

test.each([
  new StoreError('CONDITION_FAILED', 'text', { definite: false, cause: {}, failed: { operation: 1, version: 2 } }),
  new BackupDamagedError({ damagedFiles: [{ path: 'a', problem: 'is missing' }], missingPartitions: [] })
])('a copy has the class and the fields of $code', error => {
  const copy = forCaller(error)
  const fieldsOf = (object: unknown): object => ({ ...Object.getOwnPropertyDescriptors(object), stack: undefined })
  expect(copy).toBeInstanceOf(error.constructor)
  expect(types.isNativeError(copy)).toBe(true)
  expect(fieldsOf(copy)).toEqual(fieldsOf(error))
})

test('a call that succeeds captures no stack', () =>
  inWorld(async db => {
    const capture = vi.spyOn(Error, 'captureStackTrace')
    const construct = vi.fn((target: ErrorConstructor, args: []) => new target(...args))
    onTestFinished(() => void vi.unstubAllGlobals())
    vi.stubGlobal('Error', new Proxy(Error, { construct }))
    const calls = levelCalls(db, 'k', {})
    for (const name of ['increment', 'put', 'get', 'batch', 'loop', 'transaction']) await calls[name]!()
    expect(capture).not.toHaveBeenCalled()
    expect(construct.mock.results.map(({ value }) => (value as Error).stack)).toEqual([])
    await errorOf(db.increment('taken'))
    expect(construct).toHaveBeenCalled()
  }))

test.each(seedsToRun(5))('successes and failures settle in the order of their responses, seed %i', seed =>
  inWorld(async (db, world) => {
    const responses: (() => void)[] = []
    const [expected, settled]: [string[], string[]] = [[], []]
    const shared = new StoreError('STORE_CLOSED', 'closed')
    db._get =
      db._put =
      db._del =
        (key: Uint8Array) =>
          new Promise<undefined>((resolve, reject) => {
            responses.splice(world.random() * (responses.length + 1), 0, () => {
              const fails = world.random() < 0.5
              expected.push(`${String(key)} ${fails}`)
              if (fails) reject(shared)
              else resolve(undefined)
            })
          })
    const calls = Array.from({ length: 60 }, async (_, index) => {
      const error = await errorOf(levelCalls(db, String(index), {})[['get', 'put', 'del'][index % 3]!]!())
      settled.push(`${index} ${error !== undefined}`)
    })
    for (const respond of responses) respond()
    await Promise.all(calls)
    expect(settled).toEqual(expected)
  }, seed)
)

test('frames of Node.js and abstract-level do not crowd out the caller', () =>
  inWorld(async db => {
    await db.close()
    const { stackTraceLimit } = Error
    onTestFinished(() => {
      Error.stackTraceLimit = stackTraceLimit
    })
    // Depending on what runs the microtasks, Node.js itself takes up to half of the default 10 frames.
    Error.stackTraceLimit = 5
    expect(await check({ iterator: () => drain(new CoterieKeyv(db).iterator()) })).toEqual([])
  }))
