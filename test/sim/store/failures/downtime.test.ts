/** Rule S40: downtime counts toward TTLs, wall clocks are its last measure, and it never counts toward leases. */
import { describe, expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../../membership/environment/index.ts'
import { RECORDS } from '../../../../store/client/calls/call.ts'
import type { Client } from '../../../../store/client/client.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import { writeOne } from '../../../../store/client/requests/requests.ts'
import { takeClusterSnapshot } from '../../../../store/client/snapshot/backup-snapshot.ts'
import { decodeRecords } from '../../../../store/protocol/backup-page.ts'
import { CLOCK_KEY } from '../../../../store/protocol/records/clock-record.ts'
import { isInternalKey } from '../../../../store/protocol/records/internal-keys.ts'
import { PartitionClock } from '../../../../store/server/replication/leader/guards/partition-clock.ts'
import type { Leader } from '../../../../store/server/replication/leader/leader.ts'
import type { NodeOptions } from '../../../../store/server/node/setup/options.ts'
import { extendedCases, ifExtended } from '../../../extended.ts'
import { expectMarks } from '../../../expect-marks.ts'
import { seedsToRun } from '../../../effort.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'
import { Disaster } from '../scenarios/disaster.ts'

const [MINUTE_MS, HOUR_MS, YEAR_MS] = [60_000, 3_600_000, 365 * 86_400_000]
/** The monotonic clocks of the nodes run up to 1% fast or slow. */
const [EARLY, LATE] = [0.99, 1.01]
/** What a key may gain with each fault, which can cause several elections. */
const GAIN_MS = 3000

interface Lifetime {
  readonly earliest: number
  latest: number
}

/** A cluster, and a model of when each key expires in real time. */
class Scene {
  readonly cluster: StoreCluster
  readonly all: readonly number[]
  readonly #lifetimes = new Map<string, Lifetime>()
  #written = 0

  constructor(options: StoreClusterOptions) {
    this.cluster = new StoreCluster(options)
    this.all = [...Array(options.size).keys()]
  }

  static async start(options: Partial<StoreClusterOptions> = {}): Promise<Scene> {
    const scene = new Scene({ seed: 1, size: 3, partitions: 4, ...options })
    await scene.cluster.form()
    await scene.cluster.rest()
    return scene
  }

  get now(): number {
    return this.cluster.simulation.nowMs
  }

  get leaders(): Leader[] {
    return [...this.cluster.nodes.values()].flatMap(node => [...node.replicas.values()].flatMap(r => r.leader ?? []))
  }

  sleep(ms: number): Promise<unknown> {
    return this.cluster.simulation.runFor(ms)
  }

  settle<Result>(work: Promise<Result>): Promise<Result> {
    return this.cluster.simulation.settle(work)
  }

  stepClock(index: number, byMs: number): void {
    const host = this.cluster.simulation.host(this.cluster.addressOf(index))
    host.setWallClock(host.wallOffsetMs + byMs)
  }

  async withClient<Result>(work: (db: Client) => Promise<Result>): Promise<Result> {
    const db = await this.cluster.connect(MINUTE_MS)
    const result = await this.settle(work(db))
    this.cluster.simulation.host(this.cluster.clientHosts.at(-1)!).crash()
    return result
  }

  /** Writes six keys for each TTL, either one by one or in one transaction across the partitions. */
  async write(ttlsMs: readonly number[], isAtomic = false): Promise<void> {
    const puts = ttlsMs.flatMap(ttlMs =>
      Array.from({ length: 6 }, () => ({ type: 'put' as const, key: `key ${this.#written++}`, value: '', ttlMs }))
    )
    const startedAt = this.now
    await this.withClient<unknown>(db =>
      isAtomic ? db.batch(puts) : Promise.all(puts.map(({ key, ttlMs }) => db.put(key, '', { ttlMs })))
    )
    for (const { key, ttlMs } of puts)
      this.#lifetimes.set(key, { earliest: startedAt + ttlMs * EARLY, latest: this.now + ttlMs * LATE })
  }

  allowGain(ms: number): void {
    for (const lifetime of this.#lifetimes.values()) lifetime.latest += ms
  }

  /** Cuts the power of all nodes for `ms`, calls `meanwhile`, and starts the nodes in `returning`. */
  async outage(ms: number, meanwhile = (): void => {}, returning = this.all): Promise<void> {
    for (const index of [...this.cluster.nodes.keys()]) this.cluster.crash(index, true)
    await this.sleep(ms)
    meanwhile()
    await this.start(returning)
  }

  /** Ends a node's process, but not its machine. */
  async stop(index: number, how: 'closed' | 'killed'): Promise<void> {
    if (how === 'closed') await this.settle(this.cluster.nodes.get(index)!.close())
    this.cluster.crash(index, false, { losesUnsynced: false })
  }

  stepAllClocks(byMs: number): void {
    for (const index of this.all) this.stepClock(index, byMs)
  }

  async start(indexes: readonly number[], options: Partial<NodeOptions> = {}): Promise<void> {
    for (const index of indexes) this.cluster.start(index, options)
    await this.settle(Promise.all(indexes.map(index => this.cluster.starts.get(index)!)))
  }

  /** Compares gets, a scan and the remaining TTLs with the model. */
  async check(): Promise<void> {
    const from = this.now
    const keys = [...this.#lifetimes.keys()]
    const [entries, scanned] = await this.withClient(db =>
      Promise.all([Promise.all(keys.map(key => db.getEntry(key))), db.keys().all()])
    )
    keys.forEach((key, index) => {
      const { earliest, latest } = this.#lifetimes.get(key)!
      const entry = entries[index]
      for (const exists of [entry !== undefined, scanned.includes(key)]) {
        if (exists) expect(from, `${key} has outlived its TTL`).toBeLessThan(latest)
        else expect(this.now, `${key} has expired early`).toBeGreaterThanOrEqual(earliest)
      }
      if (entry === undefined) this.#lifetimes.set(key, { earliest: 0, latest: 0 })
      else {
        expect(this.now + entry.ttlMs!, `${key} will expire early`).toBeGreaterThanOrEqual(earliest)
        expect(from + entry.ttlMs!, `${key} will outlive its TTL`).toBeLessThanOrEqual(latest)
      }
    })
  }
}

const TTLS_MS = [20_000, 2 * MINUTE_MS, 2 * HOUR_MS]
const KEYS = Array.from({ length: 12 }, (_, index) => `in a batch ${index}`)
/** A test can stop a transaction between two steps, and a leader ticks while it asks for clocks. */
const DISTANT = { network: { latencyMs: 40, jitterMs: 0 } }

test.each(seedsToRun(ifExtended(6, 1)))(
  'TTLs follow real time while one clock at a time goes wrong, seed %i',
  async seed => {
    const random = new SeededRandom(seed)
    const scene = await Scene.start({ seed, size: 3 + (seed % 2), replicas: [3, 3, 2, 1][seed % 4]! })
    const { cluster, all } = scene
    const isRedundant = cluster.options.replicas === 3
    /** Returns a function that makes one clock wrong, or corrects it. */
    const stepOne = (): (() => void) => {
      const index = random.pick(all)
      const { wallOffsetMs } = cluster.simulation.host(cluster.addressOf(index))
      const steps = [YEAR_MS, -YEAR_MS, 10 * MINUTE_MS, ...(Math.abs(wallOffsetMs) > HOUR_MS ? [-wallOffsetMs] : [])]
      return () => scene.stepClock(index, random.pick(steps))
    }
    for (let round = 0; round < 8; round++) {
      await scene.write(TTLS_MS, random.next() < 0.5)
      const fault = random.pick(['step', 'outage', 'outage', ...(isRedundant ? ['majority', 'crash'] : [])])
      const [missing, downMs] = [random.pick(all), random.pick([2000, 30_000, 10 * MINUTE_MS, HOUR_MS])]
      const others = all.filter(index => index !== missing)
      if (fault === 'step') {
        stepOne()()
        await scene.sleep(5000)
      } else if (fault === 'crash') {
        stepOne()()
        cluster.crash(missing, true)
      } else await scene.outage(downMs, stepOne(), fault === 'majority' ? others : all)
      scene.allowGain(GAIN_MS)
      await scene.check()
      if (!cluster.nodes.has(missing)) await scene.start([missing])
      await cluster.rest()
      await scene.sleep(random.between(3000, 10_000))
      await scene.check()
    }
  }
)

describe.each([
  ['ahead', YEAR_MS],
  ['behind', -YEAR_MS]
])('a clock that is a year %s', (_, errorMs) => {
  test.each(['always', 'until the outage', 'since the outage'])(
    '%s changes nothing in a majority of two',
    async when => {
      const scene = await Scene.start()
      if (when !== 'since the outage') scene.stepClock(0, errorMs)
      await scene.sleep(3000)
      await scene.write(TTLS_MS)
      const stepMs = { 'until the outage': -errorMs, 'since the outage': errorMs }[when] ?? 0
      await scene.outage(HOUR_MS, () => scene.stepClock(0, stepMs), [0, 1])
      scene.allowGain(GAIN_MS)
      await scene.check()
    }
  )

  test('all the time changes nothing on a single node', async () => {
    const scene = await Scene.start({ size: 1, replicas: 1 })
    await scene.write(TTLS_MS)
    scene.stepClock(0, errorMs)
    await scene.sleep(3000)
    await scene.check()
    await scene.outage(HOUR_MS)
    scene.allowGain(GAIN_MS)
    await scene.check()
  })
})

test('clocks that are set one after the other while the cluster runs do not count as downtime', async () => {
  const scene = await Scene.start({ driftPercent: 0, partitions: 1 })
  await scene.write(TTLS_MS)
  const leader = scene.all.find(index => scene.cluster.nodes.get(index)!.replicas.get(0)!.isLeading)
  for (const index of scene.all.filter(one => one !== leader)) {
    scene.stepClock(index, YEAR_MS)
    await scene.sleep(3000)
  }
  await scene.outage(1000)
  scene.allowGain(GAIN_MS)
  await scene.check()
})

test('a node that was cut off still notices the clocks that are set after its return', async () => {
  const scene = await Scene.start({ driftPercent: 0, partitions: 1 })
  const { cluster } = scene
  const { faults } = cluster.simulation.network
  await scene.write([YEAR_MS])
  const leader = scene.all.find(index => cluster.nodes.get(index)!.replicas.get(0)!.isLeading)!
  const others = scene.all.filter(index => index !== leader)
  faults.partition(
    [cluster.addressOf(leader)],
    others.map(index => cluster.addressOf(index))
  )
  await cluster.simulation.run({ until: () => cluster.nodes.get(others[0]!)!.status().members === 2, everyMs: 100 })
  faults.heal()
  await cluster.rest()
  await scene.sleep(10_000)
  expect(cluster.nodes.get(leader)!.replicas.get(0)!.isLeading).toBe(true)
  await scene.write(TTLS_MS)
  for (const index of others) {
    scene.stepClock(index, YEAR_MS)
    await scene.sleep(3000)
  }
  await scene.outage(1000)
  scene.allowGain(2 * GAIN_MS)
  await scene.check()
})

describe.each([
  ['ahead', 2 * YEAR_MS],
  ['back', -HOUR_MS]
])('all clocks are set %s', (_, stepMs) => {
  test.each([1, 3].flatMap(size => (['closed', 'killed'] as const).map(how => [size, how] as const)))(
    'while the processes of %i nodes are %s and down, and TTLs follow the uptime',
    async (size, how) => {
      const scene = await Scene.start({ size, replicas: size })
      await scene.write(TTLS_MS)
      scene.stepAllClocks(stepMs)
      for (const index of scene.all) await scene.stop(index, how)
      await scene.sleep(HOUR_MS)
      scene.stepAllClocks(stepMs)
      await scene.start(scene.all)
      scene.allowGain(1000)
      await scene.check()
    }
  )

  test('in an outage that one machine of three survives, and TTLs follow its uptime', async () => {
    const scene = await Scene.start()
    await scene.write(TTLS_MS)
    await scene.stop(2, 'killed')
    await scene.outage(HOUR_MS, () => scene.stepAllClocks(stepMs))
    scene.allowGain(1000)
    await scene.check()
  })

  test('just before each of many failovers, and TTLs lose next to nothing', async () => {
    const scene = await Scene.start({ driftPercent: 0 })
    const { cluster } = scene
    await scene.write(TTLS_MS)
    for (const index of [...scene.all, ...scene.all]) {
      scene.stepAllClocks(stepMs)
      cluster.crash(index, true)
      scene.allowGain(10)
      await scene.check()
      await scene.start([index])
      await cluster.rest()
    }
    await scene.check()
  })

  test.each([1, 3])('just before %i nodes close and reboot, and that is no downtime', async size => {
    const scene = await Scene.start({ size, replicas: size })
    await scene.write(TTLS_MS)
    await scene.sleep(1500)
    scene.stepAllClocks(stepMs / 4)
    await scene.settle(Promise.all([...scene.cluster.nodes.values()].map(node => node.close())))
    await scene.outage(30_000)
    scene.allowGain(1000)
    await scene.check()
  })
})

test('a suspend of all machines counts toward TTLs, but not toward a lock', async () => {
  const scene = await Scene.start({ size: 1, replicas: 1, driftPercent: 0 })
  const { cluster } = scene
  await scene.write(TTLS_MS)
  const [db, other] = [await cluster.connect(MINUTE_MS), await cluster.connect(MINUTE_MS)]
  await scene.settle(db.lock('lock', { ttlMs: MINUTE_MS }))
  cluster.simulation.host(cluster.clientHosts.at(-2)!).crash()
  const host = cluster.simulation.host(cluster.addressOf(0))
  host.suspend()
  await scene.sleep(HOUR_MS)
  host.resume()
  await scene.write(TTLS_MS)
  scene.allowGain(100)
  await scene.check()
  await expect(scene.settle(other.lock('lock', { waitMs: 0 }))).rejects.toMatchObject({
    code: 'STORE_DEADLINE_EXCEEDED'
  })
})

describe.each([1, 3])('%i nodes on one machine that reboots nine years later', size => {
  const IN_DOUBT = {
    code: 'STORE_CLOCK_IN_DOUBT',
    definite: true,
    message: expect.stringMatching(/--confirm-date 2034-/)
  }

  async function inDoubt(ttlsMs = TTLS_MS, seed = 1) {
    const scene = await onOneMachine(size, seed)
    const { machine } = scene.cluster.simulation.host(scene.cluster.addressOf(0))
    await scene.write(ttlsMs)
    await scene.withClient(db => db.put('plain', 'kept'))
    await scene.sleep(3000)
    await scene.outage(10 * MINUTE_MS, () => scene.stepClock(0, 9 * YEAR_MS))
    await scene.cluster.rest()
    return { scene, machine }
  }

  test.each(seedsToRun(1))('are degraded, and say what to do, until the clock is corrected, seed %i', async seed => {
    expectMarks('expiry: doubts the wall clock')
    const { scene } = await inDoubt(TTLS_MS, seed)
    await expect(scene.withClient(db => db.get('key 11'))).rejects.toMatchObject(IN_DOUBT)
    expect(await scene.withClient(db => db.waitFor('available'))).toMatchObject({
      state: 'degraded',
      summary: expect.stringMatching(/^A clock shows 2034-.* \d+ partitions?\. Keys with a TTL cannot be read/),
      findings: expect.arrayContaining([expect.objectContaining({ kind: 'clock-doubt', next: IN_DOUBT.message })])
    })
    scene.stepClock(0, -9 * YEAR_MS)
    await scene.withClient(db => db.waitFor('healthy'))
  })

  test('neither serve nor delete the keys with a TTL, until the clock is corrected', async () => {
    const { scene } = await inDoubt([2 * MINUTE_MS, 2 * HOUR_MS])
    const key = 'key 11'
    const refused: ((db: Client) => Promise<unknown>)[] = [
      db => db.get(key),
      db => db.keys().all(),
      db => db.count(),
      db => db.put(key, '', { ifAbsent: true }),
      db => db.put('new', '', { ttlMs: HOUR_MS }),
      db => db.batch(KEYS.map(other => ({ type: 'put', key: other, value: '', ttlMs: HOUR_MS }))),
      db => db.touch(key, { ttlMs: HOUR_MS }),
      db => db.transaction(tx => tx.get(key))
    ]
    // The doubt outlasts a second reboot, and the leaders that follow it.
    for (let round = 0; round < 2; round++) {
      for (const call of refused)
        await scene.withClient(db => expect(call(db), String(call)).rejects.toMatchObject(IN_DOUBT))
      await scene.withClient(async db => {
        await db.put('plain', `${await db.get('plain')}!`)
        await (await db.lock('lock')).release()
      })
      await scene.outage(1000)
      await scene.cluster.rest()
    }
    scene.stepClock(0, -9 * YEAR_MS)
    await scene.sleep(3000)
    scene.allowGain(1000)
    await scene.check()
    await scene.write(TTLS_MS)
    await scene.check()
  })

  test('delete them once that very date is confirmed', async () => {
    const { scene, machine } = await inDoubt([2 * HOUR_MS])
    const restart = async (daysAgo: number): Promise<void> => {
      for (const index of scene.all) await scene.stop(index, 'closed')
      const confirmDate = new Date(machine.wallMs - daysAgo * 24 * HOUR_MS).toISOString().slice(0, 10)
      await scene.start(scene.all, { confirmDate })
    }
    await restart(2)
    await scene.withClient(db => expect(db.get('key 0')).rejects.toMatchObject(IN_DOUBT))
    await restart(0)
    expect(await scene.withClient(db => db.keys().all())).toEqual(['plain'])
  })

  test('have no doubt if no key has a TTL', async () => {
    const { scene } = await inDoubt([100])
    await scene.write(TTLS_MS)
    await scene.check()
  })
})

test('two machines prove an outage of years', async () => {
  const scene = await Scene.start()
  await scene.write(TTLS_MS)
  await scene.outage(2 * YEAR_MS, undefined, [0, 1])
  await scene.check()
})

test('time that two clocks disagreed about is not taken from later TTLs', async () => {
  const scene = await Scene.start({ driftPercent: 0 })
  await scene.write([YEAR_MS])
  await scene.outage(HOUR_MS, () => scene.stepClock(0, -HOUR_MS), [0, 1])
  scene.allowGain(HOUR_MS + GAIN_MS)
  await scene.write(TTLS_MS)
  await scene.outage(1000)
  scene.allowGain(GAIN_MS)
  await scene.check()
})

test('short outages add up', async () => {
  const scene = await Scene.start({ driftPercent: 0 })
  await scene.write([2 * MINUTE_MS])
  for (let outage = 0; outage < 12; outage++) {
    await scene.outage(4000)
    scene.allowGain(100)
    await scene.check()
  }
})

test.each(seedsToRun(1))(
  'downtime counts toward the TTLs of a transaction that was committed, but not finished, seed %i',
  async seed => {
    expectMarks('expiry: a TTL runs out while prepared')
    const scene = await Scene.start({ ...DISTANT, seed })
    const { simulation } = scene.cluster
    await scene.write(TTLS_MS)
    const db = await scene.cluster.connect(MINUTE_MS)
    const ttlOf = (at: number): number => (at % 2 === 0 ? 2 * HOUR_MS : MINUTE_MS)
    db.batch(KEYS.map((key, at) => ({ type: 'put', key, value: '', ttlMs: ttlOf(at) }))).catch(() => {})
    await simulation.run({ until: () => scene.leaders.some(leader => leader.transactions.decidedParts().length > 0) })
    await scene.outage(HOUR_MS, () => simulation.host(scene.cluster.clientHosts.at(-1)!).crash())
    const entries = await scene.withClient(other => other.getEntries(KEYS))
    const hoursLeft = entries.map(entry => entry && Math.round(entry.ttlMs! / HOUR_MS))
    expect(hoursLeft).toEqual(KEYS.map((_, at) => (ttlOf(at) > HOUR_MS ? 1 : undefined)))
  }
)

test('a prepared transaction is unlocked although the next leader has to wait for clocks', async () => {
  const scene = await Scene.start(DISTANT)
  const { simulation } = scene.cluster
  await scene.write(TTLS_MS)
  const db = await scene.cluster.connect(MINUTE_MS)
  const batch = db.batch(KEYS.map(key => ({ type: 'put', key, value: '', ttlMs: HOUR_MS })))
  await simulation.run({ until: () => scene.leaders.some(leader => leader.transactions.preparedParts().length > 0) })
  await scene.outage(1000)
  await scene.settle(batch)
  await scene.sleep(5000)
  expect(scene.leaders.flatMap(({ locks }) => [...locks.held])).toHaveLength(0)
  expect(await scene.settle(db.getMany(KEYS))).toEqual(KEYS.map(() => ''))
})

test('the keys that expired in an outage are deleted without being read', async () => {
  const scene = await Scene.start()
  await scene.write([2 * MINUTE_MS])
  await scene.outage(HOUR_MS)
  await scene.sleep(5000)
  const keys = await scene.withClient(async db => await db.keys({ snapshot: db.snapshot() }).all())
  expect(keys).toEqual([])
})

test('downtime counts toward the TTLs of level 5 once the cluster is upgraded', async () => {
  // Level 5 logged no clock record.
  const spies = (['beforeTtl', 'watch'] as const).map(name =>
    vi.spyOn(PartitionClock.prototype, name).mockReturnValue()
  )
  const scene = await Scene.start({})
  await scene.write([10 * MINUTE_MS, 2 * HOUR_MS])
  await scene.outage(0, () => spies.forEach(spy => spy.mockRestore()))
  await scene.cluster.rest()
  scene.allowGain(scene.now)
  await scene.sleep(3000)
  await scene.outage(HOUR_MS)
  await scene.check()
})

test.each(seedsToRun(1))('leases outlast a jump of all clocks, and then end on time, seed %i', async seed => {
  expectMarks('expiry: a skip has extended a deadline')
  const scene = await Scene.start({ seed, partitions: 1, driftPercent: 0 })
  const { cluster } = scene
  const [db, other] = [await cluster.connect(MINUTE_MS), await cluster.connect(MINUTE_MS)]
  const runs: string[] = []
  const stop = new AbortController()
  await scene.settle(db.put('session', '', { ttlMs: HOUR_MS }))
  await scene.settle(db.put('presence', 'here', { ephemeral: true }))
  const lock = await scene.settle(db.lock('lock', { ttlMs: MINUTE_MS }))
  await scene.settle(db.queue('jobs').add('long'))
  const handler = ({ value }: { value: unknown }): Promise<void> => new Promise(() => runs.push(value as string))
  void db.queue('jobs').work(handler, { concurrency: 4, signal: stop.signal })
  await scene.sleep(1000)

  await scene.outage(100, () => scene.all.forEach(index => scene.stepClock(index, YEAR_MS)))
  await scene.sleep(3000)
  expect(await scene.settle(other.getMany(['session', 'presence']))).toEqual([undefined, 'here'])
  await expect(scene.settle(other.lock('lock', { waitMs: 0 }))).rejects.toMatchObject({
    code: 'STORE_DEADLINE_EXCEEDED'
  })
  await scene.settle(db.put('fenced', '', { lock }))
  expect(await scene.settle(other.queue('jobs').counts())).toMatchObject({ running: 1, waiting: 0 })
  expect(runs).toEqual(['long'])

  // The holder dies in a second outage, so its leases are never renewed after the skip.
  await scene.outage(100, () => {
    cluster.simulation.host(cluster.clientHosts[0]!).crash()
    for (const index of scene.all) scene.stepClock(index, YEAR_MS)
  })
  await scene.sleep(15_000)
  expect(await scene.settle(other.get('presence'))).toBeUndefined()
  await scene.settle(other.lock('lock', { waitMs: MINUTE_MS }))
})

test('a node refuses a write of the clock record, which its next leader could not read', async () => {
  const scene = await Scene.start({ partitions: 1 })
  const writing = scene.withClient(db =>
    writeOne(db[INTERNALS]().runner, { kind: 'put', key: CLOCK_KEY, value: Buffer.from('nonsense') }, RECORDS)
  )
  await expect(writing).rejects.toMatchObject({ code: 'STORE_INVALID_KEY' })
})

test('a backup has the downtime in the delay clock of a queue but not in its lease clock, also if it is incremental', async () => {
  const scene = await Scene.start({ partitions: 1 })
  const readClock = (since: number) =>
    scene.withClient(async db => {
      const { signal } = new AbortController()
      const snapshot = await takeClusterSnapshot(db[INTERNALS]().runner, { deadlineMs: MINUTE_MS, signal })
      const { page } = await snapshot.readPage(0, new Uint8Array(0), { since, fingerprints: false })
      await snapshot.close()
      const clocks = decodeRecords(page.records)!.filter(({ key, expires }) => isInternalKey(key) && expires > 0)
      return {
        hoursLeft: clocks.map(({ expires }) => Math.round((expires - snapshot.times[0]!) / HOUR_MS)),
        version: snapshot.highestVersion
      }
    })
  await scene.write([YEAR_MS])
  await scene.withClient(db => db.queue('jobs').add('delayed', { delayMs: 2 * HOUR_MS }))
  const { version } = await readClock(0)
  await scene.outage(HOUR_MS)
  await scene.cluster.rest()
  expect((await readClock(0)).hoursLeft).toEqual([2, 1])
  // The downtime has not changed the record of the delay clock.
  expect((await readClock(version)).hoursLeft).toEqual([2])
})

/** Writes keys with a long TTL. Returns a function that says by how much the end of their TTLs has moved at most. */
async function watchEnds(scene: Scene): Promise<() => Promise<number>> {
  await scene.withClient(db => Promise.all(KEYS.map(key => db.put(key, '', { ttlMs: YEAR_MS }))))
  const ends = (): Promise<number[]> =>
    scene.withClient(async db => {
      await db.getEntries(KEYS)
      return (await db.getEntries(KEYS)).map(entry => scene.now + entry!.ttlMs!)
    })
  const before = await ends()
  return async () => Math.max(...(await ends()).map((end, index) => Math.abs(end - before[index]!)))
}

async function onOneMachine(size: number, seed = 1): Promise<Scene> {
  const scene = new Scene({ seed, size, replicas: size, partitions: 4 })
  const { cluster } = scene
  const { machine } = cluster.simulation.host(cluster.addressOf(0))
  for (const index of scene.all.slice(1)) cluster.simulation.host(cluster.addressOf(index), { machine })
  await cluster.form()
  await cluster.rest()
  return scene
}

describe('twelve rounds of a fault move the end of a TTL by little:', () => {
  type Fault = (scene: Scene, index: number) => Promise<void>
  const separate = (): Promise<Scene> => Scene.start({ driftPercent: 0 })
  const restart: Fault = async (scene, index) => {
    await scene.stop(index, 'closed')
    await scene.start([index])
  }
  const crash: Fault = async (scene, index) => {
    scene.cluster.crash(index, true)
    await scene.withClient(db => db.getMany(KEYS))
    await scene.sleep(8000)
    await scene.start([index])
  }
  /** Some partitions get a leader before their last one is back. */
  const restartAll: Fault = async (scene, last) => {
    for (const index of scene.all) await scene.stop(index, 'killed')
    await scene.start(scene.all.filter(index => index !== last))
    await scene.sleep(8000)
    await scene.start([last])
  }
  const resize: Fault = async (scene, index) => {
    await scene.settle(scene.cluster.nodes.get(0)!.configure({ kind: 'replicas', replicas: 1 + index }))
    await scene.sleep(1000)
  }
  const restartAllUnderLoad: Fault = async (scene, last) => {
    for (let second = 0; second < 3; second++) {
      await scene.withClient(db => Promise.all(KEYS.map(key => db.put(`another ${key}`, '', { ttlMs: HOUR_MS }))))
      await scene.sleep(1000)
    }
    await restartAll(scene, last)
  }

  test.each<readonly [string, number, () => Promise<Scene>, Fault]>([
    ['restarts of a single node', 5, () => onOneMachine(1), restart],
    ['crashes', 10, separate, crash],
    ['restarts of all nodes', 35, separate, restartAll],
    ['restarts of all nodes of one machine under load', 15, () => onOneMachine(3), restartAllUnderLoad],
    ...extendedCases(
      ['a rolling deploy', 10, separate, restart],
      ['changes of the number of replicas', 10, separate, resize],
      ['restarts of all nodes under load', 80, separate, restartAllUnderLoad]
    )
  ])('%s, by %i ms each', async (_, lossMs, start, fault) => {
    const scene = await start()
    const movedMs = await watchEnds(scene)
    for (let round = 0; round < 12; round++) {
      await fault(scene, round % scene.all.length)
      await scene.cluster.rest()
      await scene.sleep(7300)
    }
    expect(await movedMs()).toBeLessThan(12 * lossMs)
  })
})

test('the first TTL after a quiet time does not leave the record with the bounds of old samples', async () => {
  const scene = await Scene.start({ driftPercent: 0 })
  await scene.sleep(20 * MINUTE_MS)
  const movedMs = await watchEnds(scene)
  await scene.sleep(3000)
  for (const index of scene.all) await scene.stop(index, 'killed')
  await scene.start([0, 1])
  expect(await movedMs()).toBeLessThan(500)
})

test.each([0.4, 10])('a leader that stalls after %d ms still waits for a machine that has not rebooted', async ms => {
  const scene = await Scene.start({ driftPercent: 0, partitions: 1 })
  const { cluster } = scene
  const { simulation } = cluster
  await scene.write(TTLS_MS)
  const leader = scene.all.find(index => cluster.nodes.get(index)!.replicas.get(0)!.isLeading)!
  const survivor = (leader + 1) % 3
  await scene.stop(survivor, 'killed')
  for (const index of [...cluster.nodes.keys()]) cluster.crash(index, true)
  scene.stepAllClocks(HOUR_MS)
  simulation.network.faults.setLink(cluster.addressOf(survivor), cluster.addressOf(leader), { latencyMs: 20 })
  for (const index of scene.all) cluster.start(index)
  await simulation.run({ until: () => scene.leaders.some(({ phase }) => phase === 'recovering') })
  const host = simulation.host(cluster.addressOf(leader))
  await scene.sleep(ms)
  host.pause()
  await scene.sleep(2100)
  host.resume()
  await cluster.rest()
  scene.allowGain(1000)
  await scene.check()
})

test('a forced recovery takes the outage from the uptime of the survivor', async () => {
  const disaster = await Disaster.form(1, 3)
  const { cluster, simulation, client } = disaster
  await simulation.settle(Promise.all(KEYS.map(key => client.put(key, '', { ttlMs: 2 * HOUR_MS }))))
  await simulation.runFor(3000)
  for (const index of [0, 1, 2]) cluster.crash(index, true, { losesUnsynced: index > 0 })
  await simulation.runFor(HOUR_MS)
  simulation.host(cluster.addressOf(0)).setWallClock(YEAR_MS / 2)
  disaster.start(0)
  await simulation.settle(disaster.apply(await disaster.followAdvice(0)))
  await simulation.runFor(10_000)
  const entries = await simulation.settle((await cluster.connect(MINUTE_MS)).getEntries(KEYS))
  expect(entries.map(entry => Math.round(entry!.ttlMs! / HOUR_MS))).toEqual(KEYS.map(() => 1))
})

describe('a single node in doubt', () => {
  async function rebootedLater(ttlMs: number): Promise<Scene> {
    const scene = await Scene.start({ size: 1, replicas: 1, partitions: 1 })
    await scene.write([ttlMs])
    await scene.sleep(3000)
    scene.cluster.crash(0, true)
    scene.stepClock(0, 9 * YEAR_MS)
    scene.cluster.start(0)
    return scene
  }

  test.each(['stale', 'session'] as const)('refuses a %s read of a key with a TTL', async consistency => {
    const scene = await rebootedLater(HOUR_MS)
    await scene.cluster.rest()
    await scene.withClient(async db => {
      await expect(db.get('key 0', { consistency })).rejects.toMatchObject({ code: 'STORE_CLOCK_IN_DOUBT' })
      expect(await db.get('other', { consistency })).toBeUndefined()
    })
  })

  test('holds back the initial contents of a watch until the clock is corrected', async () => {
    const scene = await rebootedLater(HOUR_MS)
    await scene.cluster.rest()
    const db = await scene.cluster.connect(MINUTE_MS)
    const types: string[] = []
    const watching = (async () => {
      for await (const { type } of db.watch('key 0', { initial: true })) if (types.push(type) === 3) break
    })()
    await scene.sleep(5000)
    expect(types).toEqual(['reset'])
    scene.stepClock(0, -9 * YEAR_MS)
    await scene.settle(watching)
    expect(types).toEqual(['reset', 'put', 'synced'])
  })

  test('names the date that the clock shows now', async () => {
    const scene = await rebootedLater(HOUR_MS)
    await scene.cluster.rest()
    scene.stepClock(0, -7 * YEAR_MS)
    await scene.sleep(2000)
    await expect(scene.withClient(db => db.get('key 0'))).rejects.toThrow('--confirm-date 2027-')
  })

  test('gives up a gap that no key depends on, although a handover has interrupted the search', async () => {
    const scene = await rebootedLater(100)
    const { simulation } = scene.cluster
    await simulation.run({ until: () => scene.leaders[0]?.serving === true })
    const leader = scene.leaders[0]!
    const found = leader.expiry.found.bind(leader.expiry)
    vi.spyOn(leader.expiry, 'found').mockImplementationOnce((token, records) => {
      leader.pause()
      found(token, records)
      leader.resume(scene.cluster.nodes.get(0)!.replicas.get(0)!.state.now)
    })
    await scene.write(TTLS_MS)
    await scene.check()
  })
})
