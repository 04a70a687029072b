/** Rule Q16: the latest value of an ID is handled last, an equal value runs once, and two runs never overlap. */
import { expect, test } from 'vitest'
import type { Client } from '../../../../store/client/client.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { runCommand } from '../../../../store/client/requests/commands.ts'
import { GiveUpError, type Job, type JobOptions, type JobState, RetryLaterError } from '../../../../store/index.ts'
import type { RemovalInput } from '../../../../store/protocol/queue/queue-removal.ts'
import { successorOf } from '../../../../store/protocol/queue/queue-duplicates.ts'
import {
  QUEUE_COMMAND,
  type QueueInput,
  shardOfJob,
  shardPrefix
} from '../../../../store/protocol/queue/queue-records.ts'
import type { SimulatedHost } from '../../../../store/testing/world/host.ts'
import { seedsToRun } from '../../../effort.ts'
import { extendedTest } from '../../../extended.ts'
import { list, range } from '../../../unit/store/client/queue/world.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

/** Longer than any test, for delays and retries. */
const NEVER_MS = 86_400_000
const LEASE_MS = 10_000
const IDS = ['{a}1', '{a}2', 'b']
const STATES = ['waiting', 'delayed', 'running', 'dead'] as const
/** `orphan` is a transaction whose client dies before it has told the shard. */
const WAYS = ['add', 'transaction', 'orphan'] as const
const ENDINGS = ['return', 'throw', 'give up', 'postpone', 'commit', 'repeat'] as const

type Way = (typeof WAYS)[number]
interface Added {
  readonly value: unknown
  readonly delayMs?: number
}

/** A cluster, a client, and a worker whose handlers end on request. */
class Scene {
  readonly cluster: StoreCluster
  readonly starts: [id: string, value: unknown][] = []
  readonly #ends = new Map<string, (ending: (job: Job) => unknown) => void>()
  db!: Client
  #worker: SimulatedHost | undefined

  private constructor(options: StoreClusterOptions) {
    this.cluster = new StoreCluster(options)
  }

  static async start(options: Partial<StoreClusterOptions> = {}): Promise<Scene> {
    const scene = new Scene({ seed: 1, size: 3, partitions: 2, ...options })
    await scene.cluster.form()
    await scene.cluster.rest()
    scene.db = await scene.cluster.connect(60_000)
    return scene
  }

  get hasWorker(): boolean {
    return this.#worker !== undefined
  }

  settle<Result>(promise: Promise<Result>): Promise<Result> {
    return this.cluster.simulation.settle(promise)
  }

  sleep(ms: number): Promise<unknown> {
    return this.cluster.simulation.runFor(ms)
  }

  /** Adds all values without awaiting the earlier ones. A transaction also writes the key `data`. */
  async add(way: Way, id: string, added: readonly Added[], options: JobOptions = {}): Promise<void> {
    const optionsOf = ({ delayMs }: Added): JobOptions => ({
      id,
      delayMs,
      attempts: 99,
      backoffMs: NEVER_MS,
      ...options
    })
    if (way === 'add') {
      await this.settle(Promise.all(added.map(job => this.db.queue('jobs').add(job.value, optionsOf(job)))))
      return
    }
    const db = way === 'orphan' ? await this.cluster.connect(60_000) : this.db
    if (way === 'orphan') dropCommands(db)
    const host = this.#lastClient
    await this.settle(
      db.transaction(async tx => {
        await tx.put('data', JSON.stringify(added.length))
        await Promise.all(added.map(job => tx.enqueue('jobs', job.value, optionsOf(job))))
      })
    ).finally(() => way === 'orphan' && host.crash())
  }

  async runInShards(inputFor: (id: string) => QueueInput | RemovalInput): Promise<void> {
    for (const id of IDS) {
      const tag = shardPrefix('jobs', shardOfJob(id))
      await this.settle(runCommand(this.db[INTERNALS]().runner, QUEUE_COMMAND, inputFor(id), { tag }))
    }
  }

  get #lastClient(): SimulatedHost {
    return this.cluster.simulation.host(this.cluster.clientHosts.at(-1)!)
  }

  async startWorker(concurrency = 8): Promise<void> {
    const db = await this.cluster.connect(60_000)
    this.#worker = this.#lastClient
    const handler = async (job: Job): Promise<void> => {
      this.starts.push([job.id, job.value])
      const ending = await new Promise<(job: Job) => unknown>(resolve => this.#ends.set(job.id, resolve))
      await ending(job)
    }
    void db.queue('jobs').work(handler, { concurrency, leaseMs: LEASE_MS, onError: () => {} })
    await this.sleep(2000)
  }

  async crashWorker(): Promise<void> {
    this.#worker!.crash()
    this.#worker = undefined
    await this.sleep(LEASE_MS + 2000)
  }

  async end(id: string, ending: (job: Job) => unknown = () => {}): Promise<void> {
    this.#ends.get(id)!(ending)
    await this.sleep(2000)
  }
}

function dropCommands(db: Client): void {
  const { runner } = db[INTERNALS]()
  const perform = runner.perform.bind(runner)
  runner.perform = (payload, ...rest) => (payload.kind === 'run' ? new Promise(() => {}) : perform(payload, ...rest))
}

/** By ID, the value that is running, and the latest value if that is not the running one. */
class Model {
  readonly running = new Map<string, unknown>()
  readonly stored = new Map<string, { readonly value: unknown; readonly state: JobState }>()
  readonly starts: [id: string, value: unknown][] = []

  isRefused(id: string, { value }: Added): boolean {
    return this.stored.get(id)?.state === 'dead' && this.stored.get(id)!.value === value
  }

  add(id: string, { value, delayMs }: Added): void {
    if (value === (this.stored.get(id)?.value ?? this.running.get(id))) return
    this.stored.set(id, { value, state: delayMs === undefined ? 'waiting' : 'delayed' })
  }

  /** @param state what becomes of the job unless it has been replaced */
  end(id: string, state?: JobState): void {
    if (state !== undefined && !this.stored.has(id)) this.stored.set(id, { value: this.running.get(id), state })
    this.running.delete(id)
  }

  startJobs(): void {
    for (const [id, { value, state }] of this.stored) {
      if (state !== 'waiting' || this.running.has(id)) continue
      this.stored.delete(id)
      this.running.set(id, value)
      this.starts.push([id, value])
    }
  }

  get jobs(): { id: string; value: unknown; state: JobState }[] {
    return [
      ...Array.from(this.running, ([id, value]) => ({ id, value, state: 'running' as const })),
      ...Array.from(this.stored, ([id, job]) => ({ id, ...job }))
    ]
  }
}

const sorted = (items: readonly unknown[]): string[] => items.map(item => JSON.stringify(item)).sort()

async function compare(scene: Scene, model: Model): Promise<void> {
  if (scene.hasWorker) {
    model.startJobs()
    await scene.sleep(2000)
  }
  expect(sorted(scene.starts.splice(0))).toEqual(sorted(model.starts.splice(0)))
  const [queue, { jobs }] = [scene.db.queue('jobs'), model]
  const [counts, listed, found] = await scene.settle(
    Promise.all([
      queue.counts(),
      Promise.all(STATES.map(state => list(queue, state))),
      Promise.all(IDS.map(id => queue.get(id)))
    ])
  )
  expect(sorted(listed.flat().map(({ id, value, state }) => ({ id, value, state })))).toEqual(sorted(jobs))
  expect(STATES.map(state => counts[state])).toEqual(
    STATES.map(state => jobs.filter(job => job.state === state).length)
  )
  expect(found.map(job => job && { id: job.id, value: job.value, state: job.state })).toEqual(
    IDS.map(id => jobs.find(job => job.id === id))
  )
}

async function endRun(scene: Scene, model: Model, id: string, value: number): Promise<void> {
  const ending = scene.cluster.simulation.random.pick(ENDINGS)
  await scene.end(id, async job => {
    if (ending === 'throw') throw new Error('failed')
    if (ending === 'give up') throw new GiveUpError('failed')
    if (ending === 'postpone') throw new RetryLaterError(NEVER_MS)
    if (ending === 'commit') await job.transaction(tx => tx.put('effect', id))
    const options = { id, attempts: 99, backoffMs: NEVER_MS }
    if (ending === 'repeat') await job.transaction(tx => tx.enqueue('jobs', value, options))
  })
  const yields = model.stored.has(id) && value === model.running.get(id)
  model.end(id, ending === 'give up' ? 'dead' : ending === 'throw' || ending === 'postpone' ? 'delayed' : undefined)
  if (ending === 'repeat' && !yields) model.add(id, { value })
}

async function step(scene: Scene, model: Model): Promise<void> {
  const { cluster, db } = scene
  const [{ random }, queue] = [cluster.simulation, db.queue('jobs')]
  const id = random.pick(IDS)
  const draw = (): Added => ({ value: random.below(3), ...(random.chance(0.2) && { delayMs: NEVER_MS }) })
  const choice = random.below(20)
  if (choice < 5 && model.running.has(id)) await endRun(scene, model, id, random.below(3))
  else if (choice < 13) {
    const [way, added] = [random.pick(WAYS), range(random.pick([1, 1, 3])).map(draw)]
    if (model.isRefused(id, added[0]!))
      await expect(scene.add(way, id, added.slice(0, 1))).rejects.toMatchObject({ code: 'CONDITION_FAILED' })
    else {
      await scene.add(way, id, added)
      for (const job of added) model.add(id, job)
    }
  } else if (choice === 13) {
    const seen: unknown[] = []
    if (!model.stored.has(id) && !model.running.has(id)) return
    await scene.add(random.pick(WAYS), id, [draw()], { onDuplicate: ({ state }) => seen.push(state) })
    expect(seen.at(-1)).toBe(model.stored.get(id)?.state ?? 'running')
  } else if (choice === 14) {
    const isCancelled = model.stored.get(id)?.state !== 'dead' && model.stored.delete(id)
    expect(await scene.settle(queue.cancel(id))).toBe(isCancelled)
  } else if (choice === 15) {
    const state = random.pick(['waiting', 'delayed', 'dead'] as const)
    await scene.settle(queue.purge(state))
    for (const [id, job] of model.stored) if (job.state === state) model.stored.delete(id)
  } else if (choice === 16) {
    // A new leader may extend a lease that has expired, but that no command has ended.
    await scene.runInShards(() => ({ removal: { kind: 'expire' } }))
    const index = random.below(3)
    cluster.crash(index, true)
    cluster.start(index)
    await scene.settle(cluster.starts.get(index)!)
    await cluster.rest()
  } else if (!scene.hasWorker) {
    // Otherwise the worker may start an old value before the leader has found an orphan.
    await scene.runInShards(id => ({ inbox: [successorOf(id)] }))
    await scene.startWorker()
  } else if (choice === 17) {
    await scene.crashWorker()
    for (const id of model.running.keys()) model.end(id, 'waiting')
  }
}

extendedTest.each(seedsToRun(4))('runs, lists and counts follow a model through crashes, seed %i', async seed => {
  const [scene, model] = [await Scene.start({ seed }), new Model()]
  for (let steps = 0; steps < 100; steps++) {
    await step(scene, model)
    await compare(scene, model)
  }
  await scene.settle(scene.db.queue('jobs').remove())
  expect(await scene.settle(scene.db.queues())).toEqual([])
})

test.each(WAYS)('%s: the order of properties does not make another value', async way => {
  const scene = await Scene.start()
  await scene.startWorker()
  await scene.add('add', 'a', [{ value: { x: 1, y: [{ p: 1, q: 2 }] } }])
  await scene.sleep(1000)
  await scene.add(way, 'a', [{ value: { y: [{ q: 2, p: 1 }], x: 1 } }])
  await scene.end('a')
  expect(scene.starts).toHaveLength(1)
})

test('the running value runs again if it replaces a value that waits', async () => {
  const scene = await Scene.start()
  await scene.startWorker()
  for (const value of [1, 2, 1]) {
    await scene.add('add', 'a', [{ value }])
    await scene.sleep(1000)
  }
  await scene.end('a')
  expect(scene.starts.map(([, value]) => value)).toEqual([1, 1])
})

test.each(WAYS)('%s: the delay of a value that waits for a run counts from its add', async way => {
  const scene = await Scene.start()
  await scene.startWorker()
  await scene.add('add', 'a', [{ value: 1 }])
  await scene.sleep(1000)
  await scene.add(way, 'a', [{ value: 2, delayMs: 10_000 }])
  await scene.add(way, 'a', [{ value: 3, delayMs: 60_000 }])
  await scene.sleep(30_000)
  await scene.end('a')
  await scene.sleep(25_000)
  expect(scene.starts).toHaveLength(1)
  await scene.sleep(8000)
  expect(scene.starts.map(([, value]) => value)).toEqual([1, 3])
})

test.each(['add', 'transaction'] as const)('%s: a waiting job keeps its place', async way => {
  const scene = await Scene.start()
  for (const id of ['{a}1', '{a}2']) await scene.add('add', id, [{ value: 1 }])
  await scene.add(way, '{a}1', [{ value: 2 }])
  await scene.startWorker(1)
  expect(scene.starts).toEqual([['{a}1', 2]])
})

test('a delayed value may be repeated within one bulk add', async () => {
  const scene = await Scene.start()
  await scene.startWorker()
  await scene.add('add', 'a', [{ value: 1 }])
  await scene.sleep(1000)
  await scene.add(
    'add',
    'a',
    range(2).map(() => ({ value: 2, delayMs: NEVER_MS }))
  )
  expect(await scene.settle(scene.db.queue('jobs').counts())).toMatchObject({ running: 1, delayed: 1 })
})

test('the values that wait in one shard may exceed what a command can write', async () => {
  const scene = await Scene.start({ size: 1, replicas: 1 })
  const ids = range(5).map(number => `{a}${number}`)
  await scene.startWorker()
  for (const value of [null, new Uint8Array(4_000_000)]) {
    for (const id of ids) await scene.add('add', id, [{ value }])
    await scene.sleep(1000)
  }
  await scene.crashWorker()
  await scene.startWorker()
  await scene.sleep(5000)
  expect(scene.starts.filter(([, value]) => value !== null).map(([id]) => id)).toEqual(ids)
})

test.each(['add', 'transaction'] as const)('%s: level 6 refuses another value, and accepts a repeat', async way => {
  const scene = await Scene.start({ levels: { min: 6, max: 6 } })
  await scene.startWorker(1)
  for (const [id, delayMs] of Object.entries({ running: 0, waiting: 0, delayed: NEVER_MS })) {
    await scene.add('add', id, [{ value: 1, delayMs }])
    await scene.sleep(1000)
    await scene.add(way, id, [{ value: 1 }])
    await scene.add(way, id, [{ value: 2 }], { onDuplicate: () => {} })
    await scene.settle(scene.db.del('data'))
    const refusal = { code: 'STORE_UPGRADE_REQUIRED', definite: true }
    await expect(scene.add(way, id, [{ value: 2 }])).rejects.toMatchObject(refusal)
    expect(await scene.settle(scene.db.get('data'))).toBeUndefined()
    expect(await scene.settle(scene.db.queue('jobs').get(id))).toMatchObject({ value: 1, state: id })
  }
})
