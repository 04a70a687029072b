/** Rule Q4: downtime counts toward the delays of jobs, and never toward the leases of workers. */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/index.ts'
import type { Client } from '../../../../store/client/client.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { ShardReader } from '../../../../store/client/queue/inspect.ts'
import { type Job, type JobState, RetryLaterError, type WorkOptions } from '../../../../store/index.ts'
import { shardOfJob, shardPrefix, TIMER_SLACK_MS } from '../../../../store/protocol/queue/queue-records.ts'
import type { SimulatedHost } from '../../../../store/testing/world/host.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { list } from '../../../unit/store/client/queue/world.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'
import { NEW } from '../scenarios/upgrading.ts'

const [MINUTE_MS, HOUR_MS, YEAR_MS] = [60_000, 3_600_000, 365 * 86_400_000]
/** What a delay may gain with each fault, and how long a worker may take to start a due job. */
const [GAIN_MS, START_MS] = [2000, 3000]
const LEVEL_6 = Object.freeze({ min: 6, max: 6 })

/** `orphan` is a transaction whose client dies before it has told the shard. */
type Way = 'add' | 'transaction' | 'orphan'

/** The value of a job is how long its first run postpones it, or 0. */
type Value = number

/** The real time at which a job becomes due. */
interface DueTime {
  readonly earliest: number
  latest: number
}

/** A cluster, and a model of the jobs that have yet to run. */
class Scene {
  readonly cluster: StoreCluster
  readonly all: readonly number[]
  readonly due = new Map<string, DueTime>()
  readonly earlyRuns: string[] = []
  readonly #postponed = new Set<string>()
  #added = 0

  private constructor(options: StoreClusterOptions) {
    this.cluster = new StoreCluster(options)
    this.all = [...Array(options.size).keys()]
  }

  static async start(options: Partial<StoreClusterOptions> = {}): Promise<Scene> {
    const scene = new Scene({ seed: 1, size: 3, partitions: 2, driftPercent: 0, ...options })
    await scene.cluster.form()
    await scene.cluster.rest()
    return scene
  }

  get now(): number {
    return this.cluster.simulation.nowMs
  }

  sleep(ms: number): Promise<unknown> {
    return this.cluster.simulation.runFor(ms)
  }

  node(index: number): SimulatedHost {
    return this.cluster.simulation.host(this.cluster.addressOf(index))
  }

  async connect(): Promise<{ db: Client; host: SimulatedHost }> {
    const db = await this.cluster.connect(MINUTE_MS)
    return { db, host: this.cluster.simulation.host(this.cluster.clientHosts.at(-1)!) }
  }

  async withClient<Result>(work: (db: Client) => Promise<Result>): Promise<Result> {
    const { db, host } = await this.connect()
    const result = await this.cluster.simulation.settle(work(db))
    host.crash()
    return result
  }

  /** Jobs with the same tag share a shard. */
  async add(way: Way, delayMs: number, { tag = 'a', retryMs = 0 } = {}): Promise<string> {
    const options = { id: `{${tag}}${this.#added++}`, delayMs }
    await this.withClient(async db => {
      const due = { earliest: this.now + delayMs, latest: Infinity }
      this.due.set(options.id, due)
      if (way === 'orphan') dropCommands(db)
      if (way === 'add') await db.queue('jobs').add(retryMs, options)
      else await db.transaction(tx => tx.enqueue('jobs', retryMs, options))
      due.latest = this.now + delayMs + TIMER_SLACK_MS
      // The commands of a shard keep their order, so this one returns after the job is listed.
      if (way === 'transaction') await db.queue('jobs').add(0, options)
    })
    return options.id
  }

  /** Starts a worker. @returns a function that stops it */
  async work(): Promise<() => Promise<void>> {
    const { db, host } = await this.connect()
    const handler = ({ id, value }: Job<Value>): void => {
      const earliest = this.due.get(id)?.earliest ?? 0
      if (this.now < earliest) this.earlyRuns.push(`${id} by ${earliest - this.now} ms`)
      this.due.delete(id)
      if (value === 0 || this.#postponed.has(id)) return
      this.#postponed.add(id)
      this.due.set(id, { earliest: this.now + value, latest: this.now + value + GAIN_MS })
      throw new RetryLaterError(value)
    }
    const stop = new AbortController()
    const working = db.queue<Value>('jobs').work(handler, { concurrency: 8, signal: stop.signal })
    return async () => {
      stop.abort()
      await this.cluster.simulation.settle(working)
      host.crash()
    }
  }

  allowGain(ms: number): void {
    for (const due of this.due.values()) due.latest += ms
  }

  /** Cuts the power of all nodes for `ms`, calls `meanwhile`, and starts them again. */
  async outage(ms: number, meanwhile = (): void => {}): Promise<void> {
    for (const index of [...this.cluster.nodes.keys()]) this.cluster.crash(index, true)
    await this.sleep(ms)
    meanwhile()
    await this.restart(this.all)
  }

  async restart(indexes: readonly number[]): Promise<void> {
    for (const index of indexes) this.cluster.start(index)
    await this.cluster.simulation.settle(Promise.all(indexes.map(index => this.cluster.starts.get(index)!)))
    await this.cluster.rest()
    this.allowGain(GAIN_MS)
  }

  /** Compares all that reports the states of jobs with the model. No worker may be running. */
  async checkStates(): Promise<void> {
    const [from, ids] = [this.now, [...this.due.keys()]]
    const reports = await this.withClient(async db => {
      const queue = db.queue('jobs')
      const listed = async (state: JobState) => (await list(queue, state)).map(({ id }) => id)
      const duplicateOf = async (id: string): Promise<JobState | undefined> => {
        let state: JobState | undefined
        await db.transaction(tx => tx.enqueue(queue, 0, { id, onDuplicate: other => void (state = other.state) }))
        return state
      }
      return {
        counts: await queue.counts(),
        delayed: await listed('delayed'),
        waiting: await listed('waiting'),
        states: await Promise.all(ids.map(async id => [(await queue.get(id))?.state, await duplicateOf(id)]))
      }
    })
    const certainly = { waiting: 0, delayed: 0 }
    for (const [index, id] of ids.entries()) {
      const { earliest, latest } = this.due.get(id)!
      const state = this.now < earliest ? 'delayed' : from > latest ? 'waiting' : undefined
      if (state === undefined) continue
      certainly[state]++
      const lists = (['waiting', 'delayed'] as const).filter(list => reports[list].includes(id))
      expect([...reports.states[index]!, ...lists], id).toEqual([state, state, state])
    }
    expect(reports.counts.waiting).toBeGreaterThanOrEqual(certainly.waiting)
    expect(reports.counts.delayed).toBeGreaterThanOrEqual(certainly.delayed)
    expect(reports.counts.waiting + reports.counts.delayed).toBe(ids.length)
  }

  /** Expects a running worker to start the jobs that are due, and no others. */
  async checkRuns(waitMs = START_MS): Promise<void> {
    const from = this.now
    await this.sleep(waitMs)
    const lateSince = Math.max(from, this.now - START_MS)
    expect(this.earlyRuns).toEqual([])
    expect([...this.due].filter(([, { latest }]) => latest <= lateSince)).toEqual([])
  }
}

function dropCommands(db: Client): void {
  const { runner } = db[INTERNALS]()
  const perform = runner.perform.bind(runner)
  runner.perform = (payload, ...rest) => (payload.kind === 'run' ? new Promise(() => {}) : perform(payload, ...rest))
}

const stateOfShard = (db: Client, id: string): ReturnType<ShardReader['state']> =>
  new ShardReader(db[INTERNALS]().runner, shardPrefix('jobs', shardOfJob(id))).state()

/** Starts a worker whose handlers never end. @returns the attempts that have started */
function hold(db: Client, options: WorkOptions = {}): number[] {
  const attempts: number[] = []
  void db.queue('jobs').work(({ attempt }) => new Promise(() => attempts.push(attempt)), options)
  return attempts
}

test.each(seedsToRun(ifExtended(6, 1)))('delays follow real time through outages, seed %i', async seed => {
  const random = new SeededRandom(seed)
  const scene = await Scene.start({ seed, ...(seed % 3 === 0 && { size: 1, replicas: 1 }) })
  const { cluster, all } = scene
  const pickMs = (): number => random.pick([0, 4000, 20_000, 5 * MINUTE_MS, 30 * MINUTE_MS, 2 * HOUR_MS])
  for (let round = 0; round < 6; round++) {
    for (let job = 0; job < 5; job++) {
      const way = random.pick<Way>(['add', 'transaction', 'orphan'])
      await scene.add(way, pickMs(), { tag: random.pick(['a', 'b', 'c']), retryMs: pickMs() })
    }
    // An idle worker must be woken by the next leader.
    let stop = random.next() < 0.5 ? await scene.work() : undefined
    await scene.sleep(random.between(0, 3000))
    if (all.length > 1 && random.next() < 0.3) {
      const index = random.pick(all)
      scene.node(index).setWallClock(random.pick([0, YEAR_MS, -YEAR_MS]))
      cluster.crash(index, true)
      await scene.sleep(10_000)
      await scene.restart([index])
    } else await scene.outage(random.pick([2000, 4 * MINUTE_MS, 10 * MINUTE_MS, HOUR_MS]))
    if (stop === undefined) {
      await scene.checkStates()
      stop = await scene.work()
    }
    // A job that was claimed just before the fault waits for its lease.
    await scene.checkRuns(random.between(15_000, 30_000))
    await stop()
    await scene.checkStates()
  }
})

test.each<Way>(['add', 'transaction', 'orphan'])('a delay ends on time after an outage: %s', async way => {
  const scene = await Scene.start()
  const id = await scene.add(way, HOUR_MS + 40_000)
  await scene.outage(HOUR_MS)
  await scene.checkStates()
  await scene.work()
  await scene.checkRuns(scene.due.get(id)!.latest - scene.now + START_MS)
  expect(scene.due.size).toBe(0)
})

test('the backoff of a failed job ends in an outage', async () => {
  const scene = await Scene.start()
  const { db, host } = await scene.connect()
  const attempts: number[] = []
  await scene.cluster.simulation.settle(db.queue('jobs').add('', { backoffMs: 12 * HOUR_MS }))
  const fail = ({ attempt }: Job): Promise<void> => Promise.reject(new Error(String(attempts.push(attempt))))
  void db.queue('jobs').work(fail, { onError: () => {} })
  await scene.sleep(3000)
  await scene.outage(HOUR_MS)
  await scene.sleep(15_000)
  expect(attempts).toEqual([1])
  await scene.outage(12 * HOUR_MS, () => host.crash())
  expect(await scene.withClient(other => other.queue('jobs').counts())).toMatchObject({ waiting: 1, delayed: 0 })
})

test('a lease outlasts an outage that ends a delay in its shard, and then ends on time', async () => {
  const scene = await Scene.start()
  const held = await scene.add('add', 0)
  const { db, host } = await scene.connect()
  hold(db, { leaseMs: MINUTE_MS, concurrency: 1 })
  await scene.sleep(1000)
  const delayed = await scene.add('add', 30 * MINUTE_MS)
  await scene.outage(HOUR_MS, () => host.crash())
  const states = (): Promise<unknown[]> =>
    scene.withClient(other => Promise.all([held, delayed].map(async id => (await other.queue('jobs').get(id))?.state)))
  expect(await states()).toEqual(['running', 'waiting'])

  await scene.work()
  await scene.sleep(20_000)
  expect(await states()).toEqual(['running', undefined])
  await scene.sleep(45_000)
  expect(await states()).toEqual([undefined, undefined])
  // Clients of 0.8.0 know only the lease clock, so it must not lag for good.
  const { head, now, leaseNow } = await scene.withClient(other => stateOfShard(other, held))
  expect([head.hasDelayClock, now - leaseNow]).toEqual([undefined, 0])
  expect(now).toBeGreaterThan(30 * MINUTE_MS)
})

test('the delays of level 6 count downtime from the upgrade on, although their shards get no command', async () => {
  const scene = await Scene.start({ levels: LEVEL_6 })
  // This TTL makes both partitions skip the first outage, which the delays below must not be charged for.
  await scene.withClient(db => Promise.all([...'abcdefgh'].map(key => db.put(key, '', { ttlMs: YEAR_MS }))))
  await scene.add('add', 10 * HOUR_MS)
  await scene.outage(2 * HOUR_MS)
  scene.allowGain(2 * HOUR_MS + MINUTE_MS)
  for (const way of ['add', 'transaction', 'orphan'] as const)
    for (const delayMs of [30 * MINUTE_MS, 2 * HOUR_MS])
      await scene.add(way, delayMs, { tag: way === 'add' ? 'a' : way })
  const { head } = await scene.withClient(db => stateOfShard(db, '{a}'))
  expect(head.hasDelayClock).toBeUndefined()
  for (const index of scene.all) scene.cluster.levels.set(index, NEW)
  await scene.outage(0)
  await scene.cluster.simulation.settle(scene.cluster.nodes.get(0)!.upgrade())
  await scene.sleep(3000)
  scene.allowGain(MINUTE_MS)
  await scene.outage(HOUR_MS)
  await scene.checkStates()
  await scene.work()
  await scene.checkRuns()
  expect(scene.due.size).toBe(4)
})

test('a suspend of the machine counts toward earlier delays only', async () => {
  const scene = await Scene.start({ size: 1, replicas: 1, partitions: 1 })
  await scene.add('add', 30 * MINUTE_MS, { tag: 'b' })
  await scene.add('add', 10 * HOUR_MS)
  await scene.work()
  // A worker on the same machine keeps its stream, so the leader does not read the shards for a new subscription.
  const hosts = [scene.node(0), scene.cluster.simulation.host(scene.cluster.clientHosts.at(-1)!)]
  const { db } = await scene.connect()
  await scene.cluster.simulation.settle(db.queue('jobs').add(0))
  await scene.sleep(3000)
  for (const host of hosts) host.suspend()
  await scene.sleep(HOUR_MS)
  scene.due.set('{a}later', { earliest: scene.now + MINUTE_MS, latest: Infinity })
  const adding = db.queue('jobs').add(0, { id: '{a}later', delayMs: MINUTE_MS })
  for (const host of hosts) host.resume()
  await scene.cluster.simulation.settle(adding)
  await scene.checkRuns(15_000)
  expect(scene.due.size).toBe(2)
})

test('a clock that is set ahead just before an outage does not end a new delay', async () => {
  const scene = await Scene.start({ size: 1, replicas: 1, partitions: 1 })
  // The new delay then starts on a running clock, and writes no TTL.
  await scene.add('add', 10 * HOUR_MS)
  const { db, host } = await scene.connect()
  await scene.cluster.simulation.settle(db.queue('jobs').add(0))
  await scene.sleep(3000)
  scene.node(0).setWallClock(HOUR_MS)
  scene.due.set('{a}later', { earliest: scene.now + 30 * MINUTE_MS, latest: Infinity })
  await scene.cluster.simulation.settle(db.queue('jobs').add(0, { id: '{a}later', delayMs: 30 * MINUTE_MS }))
  host.crash()
  await scene.outage(1000)
  await scene.work()
  await scene.checkRuns()
  expect(scene.due.size).toBe(2)
})

test('undelayed jobs need neither a delay clock nor the clock record', async () => {
  const scene = await Scene.start({ size: 1, replicas: 1, partitions: 1 })
  const id = await scene.add('transaction', 0)
  const { db } = await scene.connect()
  const attempts = hold(db)
  await scene.sleep(3000)
  expect(attempts).toEqual([1])
  await scene.outage(HOUR_MS)
  expect(scene.cluster.nodes.get(0)!.replicas.get(0)!.leader!.expiry.skips).toEqual([])
  expect((await scene.withClient(other => stateOfShard(other, id))).head.hasDelayClock).toBeUndefined()
})
