/** What clients publish on their tracing channels, and the trace context that a job carries. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { tracingChannel } from 'node:diagnostics_channel'
import { EventEmitter } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { RECORDS } from '../../../../store/client/calls/call.ts'
import {
  type Client,
  type Commands,
  createService,
  type Job,
  type JobTrace,
  type OperationTrace
} from '../../../../store/index.ts'
import { Router } from '../../../../store/client/routing/router.ts'
import { PATHS, QUEUE_COMMAND, shardOfJob, shardPrefix } from '../../../../store/protocol/queue/queue-records.ts'
import { createTestWorld, type TestWorld } from '../../../../store/testing/index.ts'

type Context = OperationTrace & JobTrace & { readonly runs?: number }

interface Recorded {
  readonly channel: string
  readonly context: Context
  /** The trace, or the caller's label, that was current at the start. */
  readonly parent: Recorded | string | undefined
  readonly events: string[]
}

interface Scene {
  readonly world: TestWorld
  readonly db: Client
  readonly traces: Recorded[]
  /** Returns the traces that start during the call. */
  readonly during: (call: () => unknown) => Promise<Recorded[]>
  readonly until: (condition: () => boolean) => Promise<void>
}

const storage = new AsyncLocalStorage<Recorded | string>()
const as = <Result>(label: string, call: () => Result): Result => storage.run(label, call)
const pathOf = (trace: Recorded | string | undefined): string =>
  typeof trace === 'object' ? `${pathOf(trace.parent)}/${trace.context.operation}` : (trace ?? '')
const range = (length: number): number[] => Array.from({ length }, (_, index) => index)

async function collect(items: AsyncIterable<unknown>): Promise<unknown[]> {
  const all: unknown[] = []
  for await (const item of items) all.push(item)
  return all
}

/** Records all traces. A new job gets the path of its call as its trace context, unless `supply` says otherwise. */
function subscribe(supply: (trace: Recorded) => unknown): Recorded[] {
  const traces = new Map<Context, Recorded>()
  const list: Recorded[] = []
  for (const name of ['operation', 'transaction', 'query', 'job']) {
    const channel = tracingChannel<Context, Recorded | string>(`coterie:${name}`)
    channel.start.bindStore(storage, context => {
      const trace: Recorded = { channel: name, context, parent: storage.getStore(), events: [] }
      if (/^(?:queue\.add|tx\.enqueue)$/.test(context.operation)) context.traceContext = supply(trace) as string
      traces.set(context, trace)
      list.push(trace)
      return trace
    })
    const events = ['start', 'end', 'error', 'asyncStart', 'asyncEnd']
    const handlers = Object.fromEntries(
      events.map(event => [event, (context: Context) => void traces.get(context)?.events.push(event)])
    )
    channel.subscribe(handlers)
    onTestFinished(() => {
      channel.unsubscribe(handlers)
      channel.start.unbindStore(storage)
      // Tracking contexts would slow down the other tests of this process.
      storage.disable()
    })
  }
  return list
}

const commands: Commands = {
  echo: (_store, input) => input,
  send: (store, input) => store.enqueue('jobs', input)
}

async function inWorld(
  body: (scene: Scene) => Promise<void>,
  { supply = pathOf }: { supply?: (trace: Recorded) => unknown } = {}
): Promise<void> {
  const world = createTestWorld(1)
  await world.run(async () => {
    await world.startNode('a', { replicas: 1, partitions: 2 }, { commands })
    const db = await world.connect()
    const traces = subscribe(supply)
    const during = async (call: () => unknown): Promise<Recorded[]> => {
      const from = traces.length
      await call()
      return traces.slice(from)
    }
    const until = async (condition: () => boolean): Promise<void> => {
      while (!condition()) await world.sleep(50)
    }
    await body({ world, db, traces, during, until })
  })
}

/** Runs a worker until it has made this many attempts, and returns their traces. */
async function work(
  { db, traces, until }: Scene,
  attempts: number,
  handler: (job: Job) => unknown = () => {},
  concurrency = 1
): Promise<Recorded[]> {
  const [stop, from] = [new AbortController(), traces.length]
  const jobs = (): Recorded[] => traces.slice(from).filter(({ channel }) => channel === 'job')
  const options = { signal: stop.signal, concurrency, onError: (): void => {} }
  const working = as('worker', () => db.queue('jobs').work(handler, options))
  await until(() => jobs().filter(({ events }) => events.includes('asyncEnd')).length >= attempts)
  stop.abort()
  await working
  return jobs()
}

const carried = (jobs: readonly Recorded[]): unknown[] => jobs.map(({ context }) => context.traceContext)

// Coverage

type Calls = Record<string, () => unknown>

/** The names of all methods of an object that are not private by their names. */
function methodsOf(object: object): string[] {
  const names = new Set<string>()
  const foreign: unknown[] = [Object.prototype, EventEmitter.prototype]
  for (let owner = object; !foreign.includes(owner); owner = Object.getPrototypeOf(owner) as object)
    for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(owner)))
      if (typeof value === 'function' && !/^(?:_|constructor$)/.test(name)) names.add(name)
  return [...names].sort()
}

const SECRET = 'secret'

const keyCalls = (level: Client): Calls => ({
  put: () => level.put(SECRET, SECRET),
  putEntry: () => level.putEntry(SECRET, SECRET),
  get: () => level.get(SECRET),
  getMany: () => level.getMany([SECRET, 'b']),
  getEntry: () => level.getEntry(SECRET),
  getEntries: () => level.getEntries([SECRET, 'b']),
  has: () => level.has(SECRET),
  hasMany: () => level.hasMany([SECRET]),
  touch: () => level.touch(SECRET, { ttlMs: 1000 }),
  count: () => level.count(),
  increment: () => level.increment('n'),
  incrementEntry: () => level.incrementEntry('n'),
  batch: () =>
    level.batch([
      { type: 'put', key: 'a', value: SECRET },
      { type: 'increment', key: 'n' }
    ]),
  batchEntries: () => level.batchEntries([{ type: 'del', key: 'a' }]),
  del: () => level.del('a'),
  delEntry: () => level.delEntry('a'),
  transaction: () => level.transaction(tx => tx.put('a', SECRET).then(() => SECRET)),
  clear: () => level.clear({ prefix: 'n' })
})

/** They make no request, or return an object whose methods do. */
const LOCAL_TO_LEVELS = `addListener attachResource defer deferAsync detachResource emit getSync iterator keyEncoding
  keys on prefixKey prependListener snapshot sublevel valueEncoding values watch`

test('every method that makes requests has one trace, without keys and values', () =>
  inWorld(async ({ world, db, during, traces }) => {
    /** @param others the methods that need no trace */
    const cover = async (object: object, prefix: string, calls: Calls, others: string): Promise<void> => {
      expect([...Object.keys(calls), ...(others.match(/\w+/g) ?? [])].sort()).toEqual(methodsOf(object))
      for (const [name, call] of Object.entries(calls))
        expect((await during(call)).map(pathOf), name).toEqual([`/${prefix}${name}`])
    }
    const [address] = Object.values(db.view!.addresses)
    const declaration = { prefix: 'item/', fields: { n: 'number' } } as const
    const unknownIndex = (): Promise<void> =>
      expect(db.query('none', SECRET)).rejects.toMatchObject({ code: 'INDEX_UNKNOWN' })
    const clientCalls: Calls = {
      ...keyCalls(db),
      refresh: () => db.refresh(),
      nodeStatus: () => db.nodeStatus(address!),
      nodeSurvey: () => db.nodeSurvey(address!),
      waitFor: () => db.waitFor('available'),
      check: () => db.check(),
      run: () => db.run('echo', SECRET, { tag: SECRET }),
      runEntry: () => db.runEntry('echo', SECRET, { tag: SECRET }),
      createIndex: () => db.createIndex('items', declaration),
      openIndex: () => db.openIndex('items'),
      dropIndex: () => db.dropIndex('other'),
      query: unknownIndex,
      lock: () => db.lock('held'),
      elect: () => db.elect('led', { value: SECRET }),
      elected: () => db.elected('led'),
      queues: () => db.queues()
    }
    // The test of jobs covers `oncePer`, and `open` and `close` follow below.
    await cover(db, '', clientCalls, `${LOCAL_TO_LEVELS} checkInvariants close oncePer open queue whenOpen`)
    const sublevel = db.sublevel('a').sublevel('b') as unknown as Client
    await cover(sublevel, '', keyCalls(sublevel), `${LOCAL_TO_LEVELS} close open path`)

    const batch = sublevel.batch().put(SECRET, SECRET).increment('n')
    await cover(batch, 'batch.', { write: () => batch.write() }, 'check clear close del increment put')
    const iterator = sublevel.values()
    const reads = { next: () => iterator.next(), nextv: () => iterator.nextv(1), all: () => iterator.all() }
    await cover(iterator, 'iterator.', reads, 'close seek')
    const snapshot = db.snapshot()
    await cover(snapshot, 'snapshot.', { ready: () => snapshot.ready(), close: () => snapshot.close() }, 'ref unref')
    const watcher = db.watch('', { initial: true })
    await cover(watcher, 'watch.', { ready: () => watcher.ready() }, 'abort next return')
    const lock = await db.lock('name')
    await cover(lock, 'lock.', { release: () => lock.release() }, '')

    const index = await db.openIndex('items')
    const queries: Calls = {
      find: () => index.find({ limit: 1 }),
      iterate: () => collect(index.iterate()),
      count: () => index.count(),
      aggregate: () => index.aggregate(),
      status: () => index.status()
    }
    await cover(index, 'index.', queries, 'findText report')

    const queue = db.queue('jobs')
    const queueCalls: Calls = {
      add: () => queue.add(SECRET, { id: 'id' }),
      get: () => queue.get('id'),
      counts: () => queue.counts(),
      jobs: () => queue.jobs('waiting').next(),
      cancel: () => queue.cancel('id'),
      retry: () => queue.retry('id'),
      delete: () => queue.delete('id'),
      purge: () => queue.purge('dead'),
      schedule: () => queue.schedule('nightly', SECRET, { cron: '0 3 * * *' }),
      schedules: () => queue.schedules(),
      unschedule: () => queue.unschedule('nightly'),
      remove: () => queue.remove()
    }
    await cover(queue, 'queue.', queueCalls, 'work')

    await db.transaction(async tx => {
      const calls: Calls = {
        get: () => tx.get(SECRET),
        getMany: () => tx.getMany([SECRET]),
        has: () => tx.has(SECRET),
        enqueue: () => tx.enqueue(queue, SECRET)
      }
      const local = ['del', 'increment', 'iterator', 'keys', 'put', 'sublevel', 'values']
      expect([...Object.keys(calls), ...local].sort()).toEqual(methodsOf(tx))
      for (const [name, call] of Object.entries(calls))
        expect((await during(call)).map(pathOf)).toEqual([`/transaction/${name.replace('enqueue', 'tx.enqueue')}`])
    })
    expect((await during(async () => (await world.connect()).close())).map(pathOf)).toEqual(['/open', '/close'])

    expect(JSON.stringify(traces.map(({ context }) => context))).not.toContain(SECRET)
    for (const { events, context } of traces)
      expect(events).toEqual(['start', 'end', ...('error' in context ? ['error'] : []), 'asyncStart', 'asyncEnd'])
    const names = new Set(traces.map(({ channel, context }) => `${channel} ${context.operation} ${context.name}`))
    for (const name of [
      'operation get !a!!b!',
      'operation run echo',
      'operation tx.enqueue jobs',
      'operation lock.release name',
      'query query none',
      'query index.find items'
    ])
      expect(names).toContain(name)
  }))

test('a call that waits, becomes a batch or passes through hooks has one trace, and a call of a hook has its own', () =>
  inWorld(async ({ db, during }) => {
    const paths = async (call: () => unknown): Promise<string[]> => (await during(call)).map(pathOf)
    // A new sublevel is still opening.
    for (const name of Object.keys(keyCalls(db)))
      expect(await paths(keyCalls(db.sublevel('a').sublevel('b') as unknown as Client)[name]!)).toEqual([`/${name}`])
    expect(await paths(() => db.sublevel('a').keys().all())).toEqual(['/iterator.all'])
    const [sublevel, lock] = [db.sublevel('a'), await db.lock('name')]
    expect(await paths(() => db.put('key', '', { sublevel }))).toEqual(['/put'])
    expect(await paths(() => sublevel.put('key', '', { lock, ephemeral: true }))).toEqual(['/put'])
    expect(await paths(() => sublevel.batch().check('none', { ifAbsent: true }).write())).toEqual(['/batch.write'])

    const reads: Promise<unknown>[] = []
    for (const level of [db, sublevel]) level.hooks.prewrite.add(() => void reads.push(db.has('key')))
    db.once('write', () => void reads.push(db.get('key')))
    expect(await paths(() => sublevel.putEntry('key', ''))).toEqual([
      '/putEntry',
      '/putEntry/has',
      '/putEntry/has',
      '/putEntry/get'
    ])
    expect(await paths(() => db.transaction(tx => tx.put('key', '')))).toEqual(['/transaction', '/transaction/has'])
    await Promise.all(reads)
  }))

test('a loop over an iterator has a trace for each page, and leaves none open', () =>
  inWorld(async ({ db, during }) => {
    await db.batch(range(500).map(number => ({ type: 'put', key: `{t}${number}`, value: '' })))
    const loops = [() => collect(db.keys()), () => db.transaction(tx => collect(tx.iterator({ prefix: '{t}' })))]
    for (const loop of loops) {
      const pages = (await during(async () => expect(await loop()).toHaveLength(500))).filter(
        ({ channel }) => channel === 'operation'
      )
      expect(pages.map(({ context }) => context.operation)).toEqual(['iterator.next', 'iterator.next', 'iterator.next'])
    }
    const [abandoned] = await during(() => db.iterator().next())
    expect(abandoned!.events).toContain('asyncEnd')
  }))

test('the background work of locks, workers, watches, sessions and services has no traces', () =>
  inWorld(async ({ world, db, traces }) => {
    const stop = new AbortController()
    const node = await world.startNode('b', { replicas: 1, partitions: 2 }, { commands })
    const service = await createService(node, { name: 's', partitions: 2, acquire: () => {}, call: () => {} })
    await db.put('key', '', { ephemeral: true })
    await db.lock('name')
    const waiting = db.lock('name', { waitMs: 1000 }).catch(() => {})
    const watched = db.watch('', { initial: true }).next()
    const working = db.queue('jobs').work(() => {}, { signal: stop.signal })
    await world.sleep(30_000)
    stop.abort()
    await Promise.all([waiting, watched, working, service.call('key', null)])
    expect(traces.map(pathOf).filter(path => path !== '/open')).toEqual(['/put', '/lock', '/lock', '/watch.ready'])
  }))

// Contexts and errors

test('calls that share a request keep their own contexts', () =>
  inWorld(async ({ db, traces }) => {
    const ended: string[] = []
    const { asyncEnd } = tracingChannel('coterie:operation')
    const onEnd = (context: unknown): void => {
      if (storage.getStore() !== traces.find(trace => trace.context === context)) ended.push('in another context')
    }
    asyncEnd.subscribe(onEnd)
    onTestFinished(() => void asyncEnd.unsubscribe(onEnd))
    const request = async (label: string): Promise<void> => {
      await db.increment('n')
      await db.queue('jobs').add(label, { id: 'id', onDuplicate: () => db.has('key') })
      await using _lock = await db.lock('name')
      await db.put('key', '')
      ended.push(pathOf(storage.getStore()))
    }
    const labels = ['a', 'b', 'c']
    await Promise.all(labels.map(label => as(label, () => request(label))))
    expect(ended).toEqual(labels)
    for (const label of labels) {
      const calls = [
        'increment',
        'queue.add',
        ...(label === 'a' ? [] : ['queue.add/has']),
        'lock',
        'put',
        'lock.release'
      ]
      expect(traces.map(pathOf).filter(path => path.startsWith(label))).toEqual(calls.map(call => `${label}/${call}`))
    }
  }))

test('a transaction has the reads of all its runs', () =>
  inWorld(async ({ db, during }) => {
    let runs = 0
    const traces = await during(() =>
      db.transaction(async tx => {
        await tx.get('key')
        if (runs++ === 0) await as('rival', () => db.put('key', 'other'))
        await tx.put('key', 'own')
      })
    )
    expect(traces.map(pathOf)).toEqual(['/transaction', '/transaction/get', 'rival/put', '/transaction/get'])
    expect(traces[0]!.context.runs).toBe(2)
  }))

test('each job starts from the context of its worker, and has the calls of its handler', () =>
  inWorld(async scene => {
    const { db, traces, until } = scene
    for (const id of ['a', 'b', 'c']) await as(id, () => db.queue('jobs').add(null, { id }))
    const jobs = await work(scene, 3, async job => {
      const read = db.get('key')
      await job.transaction(tx => tx.has('key'))
      await read
      storage.enterWith('an earlier job')
    })
    for (const job of jobs) {
      expect(job.context).toEqual({
        operation: 'work',
        name: 'jobs',
        id: job.context.id,
        attempt: 1,
        traceContext: `${job.context.id}/queue.add`
      })
      expect(traces.filter(({ parent }) => parent === job).map(pathOf)).toEqual([
        'worker/work/get',
        'worker/work/job.transaction'
      ])
    }
    expect(traces.map(pathOf).filter(path => path === 'worker/work/job.transaction/has')).toHaveLength(3)

    const [stop, from] = [new AbortController(), traces.length]
    const repeating = db.oncePer('tick', 1000, () => db.get('key'), { signal: stop.signal })
    await until(() => traces.length >= from + 4)
    stop.abort()
    await repeating
    expect(traces.slice(from, from + 4).map(pathOf)).toEqual(['/oncePer', '/oncePer/get', '/oncePer', '/oncePer/get'])
  }))

test("a trace has its caller's error, whose stack names the caller", () =>
  inWorld(async ({ db, traces }) => {
    await db.put('key', '')
    const own = new Error('own')
    const failures = [
      () => db.put('key', '', { ifAbsent: true }),
      () => db.get('key', { deadlineMs: -1 }),
      () => db.run({ value: SECRET } as never, null, { tag: 't' }),
      () => db.queue('jobs').add(undefined),
      () => db.transaction(tx => tx.put('key', '', { ifAbsent: true })),
      () => db.transaction(null as never),
      () => db.transaction(() => Promise.reject(own))
    ]
    for (const fail of failures) {
      async function theCaller(): Promise<void> {
        await fail()
      }
      const from = traces.length
      const error = (await theCaller().catch((thrown: unknown) => thrown)) as Error
      expect(
        traces.slice(from).map(({ context }) => context.error === error && context.name !== Object(context.name))
      ).toEqual([true])
      if (fail === failures.at(-1)) expect(error).toBe(own)
      else expect(error.stack).toContain('theCaller')
    }
  }))

test('a rejection is unhandled once if its caller ignores it, and otherwise never', async () => {
  const [others, unhandled] = [process.listeners('unhandledRejection'), [] as unknown[]]
  process.removeAllListeners('unhandledRejection').on('unhandledRejection', error => unhandled.push(error))
  onTestFinished(() => {
    process.removeAllListeners('unhandledRejection')
    for (const listener of others) process.on('unhandledRejection', listener)
  })
  const expected: unknown[] = []
  await inWorld(async ({ world, db, during }) => {
    const failures = [
      () => db.sublevel('a').put('key', '', { ifVersion: 1 }),
      () => db.run('none', null, { tag: 't' }),
      () => db.query('none'),
      () => db.queue('jobs').add(undefined),
      // The transaction reports the error of a write that was not awaited.
      () => db.transaction(tx => void tx.enqueue('jobs', undefined))
    ]
    for (const fail of failures) {
      await expect(fail()).rejects.toThrow()
      const [ignored] = await during(() => void fail())
      await world.sleep(30_000)
      expected.push(ignored!.context.error)
    }
  })
  // Node.js reports rejections between the turns of the real event loop.
  await setImmediate()
  expect(unhandled).toEqual(expected)
})

test('the traces of calls and jobs end when the client closes', () =>
  inWorld(async ({ world, db, traces, until }) => {
    await db.queue('jobs').add(null)
    await db.lock('name')
    const working = db
      .queue('jobs')
      .work(({ signal }) => new Promise(resolve => (signal.onabort = resolve)), { onError: () => {} })
    await until(() => traces.some(({ channel }) => channel === 'job'))
    world.crash('a')
    const calls = [
      db.get('key'),
      db.lock('name'),
      db.keys().all(),
      db.transaction(tx => tx.get('key')),
      db.queue('jobs').add(1)
    ]
    await Promise.allSettled([working, ...calls, db.close()])
    await world.sleep(1)
    expect(traces.filter(({ events }) => !events.includes('asyncEnd')).map(pathOf)).toEqual([])
  }))

// The trace context of a job

test('a job keeps its trace context through retries and as a dead letter', () =>
  inWorld(async scene => {
    const { db } = scene
    await as('a', () => db.transaction(tx => tx.enqueue('jobs', null, { id: 'id', attempts: 2, delayMs: 100 })))
    const failed = await work(scene, 2, () => Promise.reject(new Error('failed')))
    expect(failed.map(({ context }) => [context.attempt, String(context.error)])).toEqual([
      [1, 'Error: failed'],
      [2, 'Error: failed']
    ])
    await db.queue('jobs').retry('id')
    expect(carried([...failed, ...(await work(scene, 1))])).toEqual(range(3).map(() => 'a/transaction/tx.enqueue'))
  }))

test.each(['add', 'enqueue'])('the trace context goes with the value, and is no part of it: %s', way =>
  inWorld(
    async scene => {
      const { db } = scene
      const add = (label: string, value: number): Promise<string> =>
        as(label, () =>
          way === 'add'
            ? db.queue('jobs').add(value, { id: 'id' })
            : db.transaction(tx => tx.enqueue('jobs', value, { id: 'id' }))
        )
      await add('replaced', 1)
      await add('first', 2)
      await add('repeat', 2)
      const values: unknown[] = []
      const jobs = await work(scene, 2, async ({ value }) => {
        values.push(value)
        if (value !== 2) return
        await add('repeat', 2)
        await add('successor', 3)
      })
      expect([values, carried(jobs)]).toEqual([
        [2, 3],
        ['first', 'successor']
      ])
    },
    { supply: trace => pathOf(trace).split('/')[0] }
  )
)

test('a claim has room for the longest trace contexts', () =>
  inWorld(
    async scene => {
      const queue = scene.db.queue('jobs')
      await Promise.all(range(700).map(number => queue.add(null, { id: `{t}${number}`.padEnd(34, '語') })))
      const jobs = await work(scene, 700, () => {}, 64)
      expect(carried(jobs)).toEqual(range(700).map(() => 'x'.repeat(128)))
    },
    { supply: () => 'x'.repeat(128) }
  ))

test('a job is added without a trace context that is invalid, with one warning', () => {
  const invalid = ['', 'x'.repeat(129), 'é', 'a\n', 1, { traceparent: '' }]
  const warning = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  onTestFinished(() => warning.mockRestore())
  const left = [...invalid]
  return inWorld(
    async scene => {
      for (const _ of invalid) await scene.db.queue('jobs').add(null)
      expect(carried(await work(scene, invalid.length))).toEqual(invalid.map(() => undefined))
      expect(warning.mock.calls).toEqual([[expect.stringContaining('1 to 128 printable ASCII'), 'CallbackWarning']])
    },
    { supply: () => left.shift() }
  )
})

test('a node refuses an invalid trace context, and does not deliver one from a record', () =>
  inWorld(async scene => {
    const { db } = scene
    const [tag, traceContext] = [shardPrefix('jobs', shardOfJob('id')), 'x'.repeat(100_000)]
    const job = { id: 'id', value: Uint8Array.of(0), delayMs: 0, attempts: 1, backoffMs: 0, traceContext }
    await expect(db.run(QUEUE_COMMAND, { add: [job] }, { tag, ...RECORDS })).rejects.toThrow('trace context')
    await db.queue('jobs').add(null, { id: 'id' })
    const options = { valueEncoding: 'json', ...RECORDS } as const
    const record = await db.get<string, object>(tag + PATHS.job('id'), options)
    await db.put(tag + PATHS.job('id'), { ...record, traceContext }, options)
    expect(carried(await work(scene, 1))).toEqual([undefined])
  }))

test("a command's job has no trace context", () =>
  inWorld(async scene => {
    await scene.db.run('send', 1, { tag: 't' })
    expect(carried(await work(scene, 1))).toEqual([undefined])
  }))

test('a client sends no trace context at level 6', () =>
  inWorld(async scene => {
    const level = vi.spyOn(Router.prototype, 'level', 'get').mockReturnValue(6)
    onTestFinished(() => level.mockRestore())
    await scene.db.queue('jobs').add(null)
    await scene.db.transaction(tx => tx.enqueue('jobs', null))
    expect(carried(await work(scene, 2))).toEqual([undefined, undefined])
  }))
