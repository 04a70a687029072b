/** Rules Q17 to Q19 and Q21: the jobs of schedules through failovers, outages and wrong clocks. */
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import type { Client, Job } from '../../../../store/index.ts'
import { shardPrefix } from '../../../../store/protocol/queue/queue-records.ts'
import { CLOCK_CHECK_MS, shardOfSchedule } from '../../../../store/protocol/queue/queue-schedules.ts'
import type { SimulatedHost } from '../../../../store/testing/world/host.ts'
import { seedsToRun } from '../../../effort.ts'
import { ifExtended } from '../../../extended.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

const [MINUTE_MS, HOUR_MS, YEAR_MS] = [60_000, 3_600_000, 365 * 86_400_000]
const PERIOD_MS = 20_000
const CRON = '*/20 * * * * *'
/** How long a healthy worker may take to start a job. */
const START_MS = 1000
const PARTITIONS = 2

interface Run {
  readonly id: string
  readonly scheduledAt: number
  /** The true time of the start. */
  readonly startedAt: number
}

/** The occurrences after `from` and up to `to`. */
function occurrences(from: number, to: number): number[] {
  const first = Math.floor(from / PERIOD_MS) + 1
  const length = Math.max(0, Math.floor(to / PERIOD_MS) - first + 1)
  return Array.from({ length }, (_, index) => (first + index) * PERIOD_MS)
}

class Scene {
  readonly cluster: StoreCluster
  readonly all: readonly number[]
  /** The runs whose transactions have committed, so a job that was delivered twice counts once. */
  readonly runs: Run[] = []
  /** A host whose clock is never set. */
  readonly #reference: SimulatedHost

  private constructor(options: StoreClusterOptions) {
    this.cluster = new StoreCluster(options)
    this.all = [...Array(options.size).keys()]
    this.cluster.simulation.client('reference')
    this.#reference = this.cluster.simulation.host('reference')
  }

  static async start(options: Partial<StoreClusterOptions> = {}): Promise<Scene> {
    const scene = new Scene({ seed: 1, size: 3, partitions: PARTITIONS, driftPercent: 0, ...options })
    await scene.cluster.form()
    await scene.cluster.rest()
    return scene
  }

  get now(): number {
    return this.#reference.machine.wallMs
  }

  sleep(ms: number): Promise<unknown> {
    return this.cluster.simulation.runFor(ms)
  }

  setClock(index: number, errorMs: number): void {
    this.cluster.simulation.host(this.cluster.addressOf(index)).setWallClock(errorMs)
  }

  leaderOf(id: string): number {
    const partition = partitionOf(shardPrefix('jobs', shardOfSchedule(id)), PARTITIONS)
    return [...this.cluster.nodes].find(([, node]) => node.replicas.get(partition)?.leader !== undefined)![0]
  }

  async connect(errorMs = 0): Promise<{ db: Client; host: SimulatedHost }> {
    const db = await this.cluster.connect(MINUTE_MS)
    const host = this.cluster.simulation.host(this.cluster.clientHosts.at(-1)!)
    host.setWallClock(errorMs)
    return { db, host }
  }

  async withClient<Result>(work: (db: Client) => Promise<Result>, errorMs = 0): Promise<Result> {
    const { db, host } = await this.connect(errorMs)
    const result = await this.cluster.simulation.settle(work(db))
    host.crash()
    return result
  }

  declare(id: string, errorMs = 0, cron = CRON): Promise<void> {
    return this.withClient(db => db.queue('jobs').schedule(id, id, { cron }), errorMs)
  }

  /** Starts a worker. @returns a function that stops it */
  async work(errorMs = 0): Promise<() => Promise<void>> {
    const { db, host } = await this.connect(errorMs)
    const handler = async (job: Job<string>): Promise<void> => {
      const run = { id: job.value, scheduledAt: job.scheduledAt!, startedAt: this.now }
      await job.transaction(() => {})
      this.runs.push(run)
    }
    const stop = new AbortController()
    const working = db.queue<string>('jobs').work(handler, { concurrency: 8, signal: stop.signal, onError: () => {} })
    return async () => {
      stop.abort()
      await this.cluster.simulation.settle(working)
      host.crash()
    }
  }

  async restart(indexes: readonly number[]): Promise<void> {
    for (const index of indexes) this.cluster.start(index)
    await this.cluster.simulation.settle(Promise.all(indexes.map(index => this.cluster.starts.get(index)!)))
    await this.cluster.rest()
  }

  timesOf(id: string, from = -Infinity, to = Infinity): number[] {
    const times = this.runs.filter(run => run.id === id).map(run => run.scheduledAt)
    return times.filter(time => from < time && time <= to).sort((a, b) => a - b)
  }

  /** Expects each occurrence in the next while to start on time. */
  async checkHealthy(ids: readonly string[], ms = 2 * PERIOD_MS): Promise<void> {
    const from = this.now
    await this.sleep(ms + START_MS)
    for (const id of ids) expect(this.timesOf(id, from, from + ms), id).toEqual(occurrences(from, from + ms))
    expect(this.runs.filter(run => run.scheduledAt > from && run.startedAt > run.scheduledAt + START_MS)).toEqual([])
  }

  expectNoRepeats(): void {
    const names = this.runs.map(({ id, scheduledAt }) => `${id} ${scheduledAt}`)
    expect(names).toEqual([...new Set(names)])
  }
}

const IDS = ['a', 'b', 'c', 'd']

test.each(seedsToRun(ifExtended(12, 1)))('each occurrence adds one job through faults, seed %i', async seed => {
  const random = new SeededRandom(seed)
  const scene = await Scene.start({ seed, driftPercent: 2 })
  const { cluster, all } = scene
  const pickError = (): number => random.pick([0, 7000, -7000, HOUR_MS, -HOUR_MS, YEAR_MS, -YEAR_MS])
  const declaredAt = scene.now
  for (const id of IDS) await scene.declare(id, pickError())
  let stop = await scene.work(pickError())
  /** One node at a time has a wrong clock, from a start on or by a step. */
  const skew = (index: number): void => all.forEach(each => scene.setClock(each, each === index ? pickError() : 0))
  const wrong = random.pick(all)
  for (let round = 0; round < 6; round++) {
    // Faults often strike just around an occurrence.
    await scene.sleep(PERIOD_MS - (scene.now % PERIOD_MS) + random.pick([0, 2, 5, 10, PERIOD_MS - 300, 9000]))
    const fault = random.pick(['failover', 'outage', 'no worker', 'step', 'declare'] as const)
    const from = scene.now
    if (fault === 'step') skew(wrong)
    else if (fault === 'declare') for (const id of IDS) await scene.declare(id, pickError())
    else if (fault === 'failover') {
      // Two clocks cannot outvote each other, so the wrong one goes down, or is far off.
      const index = random.pick(all)
      if (index !== wrong) scene.setClock(wrong, random.pick([0, YEAR_MS, -YEAR_MS]))
      cluster.crash(index, random.next() < 0.5)
      await scene.sleep(random.between(1000, 45_000))
      await scene.restart([index])
    } else {
      await stop()
      const stoppedAt = scene.now
      if (fault === 'outage') for (const index of all) cluster.crash(index, true)
      await scene.sleep(random.pick([MINUTE_MS, fault === 'outage' ? 50 * HOUR_MS : 3 * MINUTE_MS]))
      skew(wrong)
      if (fault === 'outage') await scene.restart(all)
      await scene.sleep(PERIOD_MS - (scene.now % PERIOD_MS) + 1000)
      const backAt = scene.now
      stop = await scene.work(pickError())
      await scene.sleep(5000)
      for (const id of IDS) expect(scene.timesOf(id, stoppedAt)).toEqual([occurrences(stoppedAt, backAt).at(-1)])
    }
    // A job that was claimed just before the fault waits for its lease.
    await scene.sleep(15_000)
    await scene.checkHealthy(IDS)
    if (fault === 'step' || fault === 'declare')
      for (const id of IDS) expect(scene.timesOf(id, from, from + 30_000)).toEqual(occurrences(from, from + 30_000))
  }
  scene.expectNoRepeats()
  const isImpossible = ({ scheduledAt, startedAt }: Run): boolean =>
    scheduledAt % PERIOD_MS !== 0 || scheduledAt <= declaredAt || startedAt < scheduledAt - 100
  expect(scene.runs.filter(isImpossible)).toEqual([])
})

test.each([YEAR_MS, -YEAR_MS])('a leader whose clock is off by %i ms is outvoted, even by one node', async errorMs => {
  const scene = await Scene.start()
  const leader = scene.leaderOf('a')
  scene.setClock(leader, errorMs)
  await scene.declare('a')
  await scene.work()
  await scene.checkHealthy(['a'])
  scene.cluster.crash((leader + 1) % 3)
  await scene.sleep(30_000)
  await scene.checkHealthy(['a'])
  expect(scene.runs.filter(run => Math.abs(run.startedAt - run.scheduledAt) > MINUTE_MS)).toEqual([])
})

/**
 * A leader asks for the other clocks when its term starts, so it lacks those of the nodes that join later.
 * @param before runs while the leader is alone
 * @returns the ID of a schedule in a shard that it still leads
 */
async function withLateNodes(before: (scene: Scene) => Promise<void>): Promise<[Scene, string]> {
  const scene = await Scene.start({ size: 1, replicas: 1 })
  await before(scene)
  for (const index of [1, 2]) scene.cluster.start(index, { seeds: [scene.cluster.addressOf(0)] })
  await scene.cluster.simulation.settle(Promise.all(scene.cluster.starts.values()))
  await scene.cluster.rest()
  // The other clocks then arrive later than the leader's own command would read them.
  scene.cluster.simulation.network.faults.setEverywhere({ latencyMs: 20 })
  scene.setClock(0, YEAR_MS)
  return [scene, IDS.find(id => scene.leaderOf(id) === 0)!]
}

test('a declaration waits for the other clocks if the leader disagrees with the caller', async () => {
  const [scene, id] = await withLateNodes(() => Promise.resolve())
  await scene.declare(id)
  const [schedule] = await scene.withClient(db => db.queue('jobs').schedules())
  expect(Math.abs(schedule!.nextRunAt - scene.now)).toBeLessThanOrEqual(PERIOD_MS)
})

test('a leader waits for the other clocks, and replaces a waiting job before it wakes a worker', async () => {
  const [scene, id] = await withLateNodes(async scene => {
    for (const id of IDS) await scene.declare(id)
    const { db, host } = await scene.connect()
    await scene.cluster.simulation.settle(db.queue('jobs').add('long'))
    void db.queue('jobs').work(() => new Promise(() => {}))
    await scene.sleep(PERIOD_MS + START_MS)
    host.crash()
  })
  await scene.sleep(2 * PERIOD_MS - (scene.now % PERIOD_MS) + 1000)
  await scene.work()
  await scene.sleep(5000)
  expect(scene.timesOf(id)).toEqual([scene.now - (scene.now % PERIOD_MS)])
})

test('schedules continue once the only clock is corrected, and repeat no occurrence', async () => {
  const scene = await Scene.start({ size: 1, replicas: 1 })
  // More than one command plans in a shard.
  const ids = Array.from({ length: 400 }, (_, index) => `s${index}`).filter(id => shardOfSchedule(id) === 0)
  expect(ids.length).toBeGreaterThan(16)
  for (const id of ids) await scene.declare(id)
  await scene.work()
  await scene.checkHealthy(ids)
  for (const errorMs of [5 * MINUTE_MS, -30_000]) {
    scene.setClock(0, errorMs)
    await scene.sleep(45_000)
    scene.setClock(0, 0)
    await scene.sleep(CLOCK_CHECK_MS)
    await scene.checkHealthy(ids)
  }
  // This passes the occurrences that have run early.
  const since = scene.now
  await scene.sleep(4 * MINUTE_MS)
  scene.expectNoRepeats()
  expect(scene.timesOf(ids[0]!, since, scene.now - START_MS)).toEqual(occurrences(since, scene.now - START_MS))
})

test('a clock that was behind for a while adds no job for a time before the declaration', async () => {
  const scene = await Scene.start({ size: 1, replicas: 1 })
  await scene.declare('a', 0, '0 0 1 6 *')
  await scene.work()
  for (const errorMs of [-2 * YEAR_MS, 0]) {
    scene.setClock(0, errorMs)
    await scene.sleep(CLOCK_CHECK_MS + START_MS)
  }
  expect(scene.runs).toEqual([])
})

test('an occurrence that has run early does not hold up another expression', async () => {
  const scene = await Scene.start({ size: 1, replicas: 1 })
  await scene.declare('a', 0, '@hourly')
  await scene.work()
  for (const errorMs of [HOUR_MS, 2 * HOUR_MS, HOUR_MS + MINUTE_MS]) {
    scene.setClock(0, errorMs)
    await scene.sleep(CLOCK_CHECK_MS + START_MS)
  }
  expect(scene.runs).toHaveLength(2)
  await scene.declare('a', HOUR_MS + MINUTE_MS)
  await scene.sleep(2 * PERIOD_MS)
  expect(scene.runs.length).toBeGreaterThan(2)
})

test.each([YEAR_MS, -YEAR_MS])('of two clocks, a caller does not choose one that is off by %i ms', async errorMs => {
  const scene = await Scene.start({ size: 2, replicas: 2 })
  const ids = Array.from({ length: 100 }, (_, index) => `s${index}`).filter(id => shardOfSchedule(id) === 0)
  scene.setClock(0, errorMs)
  await scene.sleep(CLOCK_CHECK_MS)
  await scene.declare(ids[0]!)
  await scene.work()
  await scene.declare(ids[1]!, errorMs, '0 0 1 6 *')
  await scene.checkHealthy([ids[0]!])
  expect(scene.timesOf(ids[1]!)).toEqual([])
})

test('an idle schedule writes nothing, and its occurrence may be years away', async () => {
  const scene = await Scene.start()
  await scene.declare('leap', 0, '0 0 29 2 *')
  const stop = await scene.work()
  await scene.sleep(5000)
  const commits = (): unknown[] => [...scene.cluster.nodes.get(0)!.replicas.values()].map(({ data }) => data!.commit)
  const before = commits()
  await scene.sleep(3 * MINUTE_MS)
  expect([commits(), scene.runs]).toEqual([before, []])
  await stop()
  const leapDay = Date.UTC(2028, 1, 29)
  for (const index of scene.all) scene.setClock(index, leapDay - scene.now - 30_000)
  await scene.work()
  await scene.sleep(25_000)
  expect(scene.runs).toEqual([])
  await scene.sleep(6000)
  expect(scene.timesOf('leap')).toEqual([leapDay])
})

test('the calls fail below level 7, and work after the upgrade', async () => {
  const scene = await Scene.start({ size: 1, replicas: 1, levels: { min: 6, max: 6 } })
  const codes = await scene.withClient(async db => {
    const queue = db.queue('jobs')
    const calls = [queue.schedule('a', 1, { cron: CRON }), queue.unschedule('a'), queue.schedules()]
    const errors = await Promise.all(calls.map(call => call.catch((error: unknown) => error)))
    return [errors, await db.queues()]
  })
  expect(codes).toMatchObject([Array(3).fill({ code: 'STORE_UPGRADE_REQUIRED', definite: true }), []])
  const { db } = await scene.connect()
  scene.cluster.levels.set(0, { min: 6, max: 7 })
  scene.cluster.crash(0)
  await scene.restart([0])
  await scene.cluster.simulation.settle(scene.cluster.nodes.get(0)!.upgrade())
  await scene.cluster.simulation.settle(db.queue('jobs').schedule('a', 'a', { cron: CRON }))
  await scene.work()
  await scene.checkHealthy(['a'])
})
