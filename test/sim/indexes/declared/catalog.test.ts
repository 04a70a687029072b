/** The life of a declared index's versions in a cluster: how callers change the catalog, and how nodes follow it. */
import { existsSync } from 'node:fs'
import { describe, expect, onTestFinished, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { BackupProgress } from '../../../../store/backup/progress.ts'
import { abortRestore } from '../../../../store/backup/restore.ts'
import type { Client } from '../../../../store/client/client.ts'
import { changeCatalog } from '../../../../store/client/indexes/catalog.ts'
import { listIndexVersions } from '../../../../store/client/index-versions.ts'
import { INTERNALS } from '../../../../store/client/internals.ts'
import type { Index, IndexDeclaration } from '../../../../store/index.ts'
import { CATALOG_KEY } from '../../../../store/protocol/indexes/catalog-record.ts'
import { planForce } from '../../../../store/server/admin/force.ts'
import { seedsToRun } from '../../../effort.ts'
import type { StoreClusterOptions } from '../../store/harness/cluster.ts'
import { backUpToMemory, memoryBackup, restoreOf } from '../../store/harness/memory-backup.ts'
import { DeclaredCluster } from './declared-cluster.ts'

const PARTITIONS = 4
const CATALOG_PARTITION = partitionOf(CATALOG_KEY, PARTITIONS)
const HOUR_MS = 3_600_000
const KEYS = 20
const ENTRIES = Array.from({ length: KEYS }, (_, id) => [`issue/{t${id}}/1`, `{"size":${id}}`] as const)
const UNKNOWN = { code: 'INDEX_UNKNOWN' }

const version = (number: number): IndexDeclaration => ({ prefix: 'issue/{*}/', fields: { [`f${number}`]: 'number' } })

/** A cluster and a client, with calls that run the simulation until they settle. */
class Setup {
  readonly cluster: DeclaredCluster
  readonly db: Client

  constructor(options: Partial<StoreClusterOptions> = {}) {
    this.cluster = new DeclaredCluster({ seed: 1, size: 3, partitions: PARTITIONS, ...options })
    this.db = this.cluster.client(10_000, { awaitRestore: false })
    onTestFinished(() => this.cluster[Symbol.dispose]())
  }

  static async formed(options: Partial<StoreClusterOptions> = {}, entries = ENTRIES): Promise<Setup> {
    const setup = new Setup(options)
    await setup.cluster.form()
    await setup.settle(setup.db.open())
    await setup.settle(Promise.all(entries.map(([key, value]) => setup.db.put(key, value))))
    return setup
  }

  /** Rejects with the error of `work` itself. */
  async settle<Result>(work: Promise<Result>): Promise<Result> {
    await this.cluster.simulation.settle(Promise.allSettled([work]))
    return await work
  }

  runFor(ms: number): Promise<unknown> {
    return this.cluster.simulation.runFor(ms)
  }

  create(number: number, name = 'issues'): Promise<Index> {
    return this.settle(this.db.createIndex(name, version(number)))
  }

  count(index: Index): Promise<number> {
    return this.settle(index.count({ allTags: true }))
  }

  async states(): Promise<string[]> {
    return (await this.settle(listIndexVersions(this.db))).map(({ state }) => state)
  }

  get catalogLeader(): number {
    return [...this.cluster.nodes].find(([, node]) => node.replicas.get(CATALOG_PARTITION)?.leader?.serving)![0]
  }

  /** Rises with every write to the catalog's partition, and with every view change. */
  get activity(): number[] {
    const node = this.cluster.nodes.get(this.catalogLeader)!
    return [node.replicas.get(CATALOG_PARTITION)!.data!.commit, node.status().epoch]
  }

  async restart(nodes: readonly number[], downMs = 0): Promise<void> {
    for (const node of nodes) this.cluster.crash(node, false, { losesUnsynced: false })
    await this.runFor(downMs)
    for (const node of nodes) this.cluster.start(node)
    await this.settle(Promise.all(this.cluster.starts.values()))
  }
}

describe('createIndex', () => {
  test('needs level 7, and works once the cluster is upgraded', async () => {
    const setup = await Setup.formed({ levels: { min: 6, max: 6 } })
    const { db, cluster } = setup
    for (const call of [() => db.createIndex('a', version(1)), () => db.openIndex('a'), () => db.dropIndex('a')])
      await expect(setup.settle<unknown>(call())).rejects.toMatchObject({ code: 'STORE_UPGRADE_REQUIRED' })
    expect(await setup.states()).toEqual([])
    for (const node of [0, 1, 2]) {
      cluster.levels.set(node, { min: 6, max: 7 })
      await setup.restart([node])
      await cluster.rest()
    }
    await setup.settle(cluster.nodes.get(0)!.upgrade())
    expect(await setup.count(await setup.create(1))).toBe(KEYS)
  })

  test('of a ready version writes nothing, and an idle cluster with an index stays idle', async () => {
    const setup = await Setup.formed()
    const index = await setup.create(1)
    await setup.runFor(130_000)
    const before = setup.activity
    expect((await setup.create(1)).fingerprint).toBe(index.fingerprint)
    await setup.runFor(130_000)
    expect(setup.activity).toEqual(before)
    for (let second = 0; second < 50; second++) {
      await setup.count(index)
      await setup.runFor(1000)
    }
    expect(setup.activity[0]! - before[0]!).toBeLessThanOrEqual(3)
    expect(setup.activity[1]).toBe(before[1])
  })

  test('fails for mostly invalid keys the first time only, for all who call it at once', async () => {
    const setup = await Setup.formed(
      {},
      ENTRIES.map(([key]) => [key, 'text' as never])
    )
    const outcomes = await setup.settle(Promise.allSettled([1, 2, 3].map(() => setup.db.createIndex('a', version(1)))))
    const reason = { code: 'INDEX_FAILED', message: expect.stringContaining('"issue/{t0}/1"') as string }
    expect(outcomes).toMatchObject([{ reason }, { reason }, { reason }])
    await setup.cluster.built([])
    await setup.settle(setup.db.clear())
    await setup.create(1, 'a')
    await setup.settle(setup.db.put('issue/{t0}/1', 'text'))
    expect(await setup.count(await setup.create(1, 'a'))).toBe(0)
  })

  test('outlasts an outage, and ends with its signal or its client', async () => {
    const setup = await Setup.formed()
    const { cluster, db } = setup
    const other = await cluster.connect()
    const stop = new AbortController()
    for (const node of [0, 1, 2]) cluster.crash(node)
    const [waiting, aborted, closed] = [
      db.createIndex('a', version(1)),
      db.createIndex('b', version(1), { signal: stop.signal }).catch((error: unknown) => error),
      other.createIndex('c', version(1)).catch((error: unknown) => error)
    ]
    await setup.runFor(100_000)
    const startedAt = cluster.simulation.nowMs
    stop.abort()
    await setup.settle(other.close())
    expect(await setup.settle(Promise.all([aborted, closed]))).toMatchObject([
      { code: 'STORE_ABORTED' },
      { code: 'STORE_CLOSED' }
    ])
    expect(cluster.simulation.nowMs - startedAt).toBeLessThan(100)
    for (const node of [0, 1, 2]) cluster.start(node)
    expect(await setup.count(await setup.settle(waiting))).toBe(KEYS)
  })

  test.each(seedsToRun(2))(
    'seed %i: races with drops and crashes, and the nodes end up with the catalog',
    async seed => {
      const setup = await Setup.formed({ seed, size: 4 })
      const { db, cluster } = setup
      const { random, clock } = cluster.simulation
      const failures: unknown[] = []
      const calls = Array.from({ length: 12 }, async () => {
        await new Promise<void>(resolve => clock.setTimer(random.below(400), resolve))
        if (random.chance(0.3)) await db.dropIndex('issues', { deadlineMs: 60_000 })
        else await db.createIndex('issues', version(random.below(2))).catch((error: unknown) => failures.push(error))
      })
      await setup.runFor(random.below(400))
      await setup.restart([random.chance(0.5) ? setup.catalogLeader : random.below(4)], random.below(3000))
      await setup.settle(Promise.all(calls))
      expect(failures).toMatchObject(
        failures.map(() => ({ ...UNKNOWN, message: expect.stringMatching(/dropped/) as string }))
      )
      expect((await setup.states()).filter(state => state !== 'ready')).toEqual([])
      await cluster.built(await setup.settle(listIndexVersions(db)))
    }
  )
})

describe('a node', () => {
  test('learns of the first index without a query: as a follower, after an absence, or when it joins', async () => {
    const setup = await Setup.formed({ size: 5, partitions: 1, replicas: 5 })
    const { cluster } = setup
    const absent = [...cluster.nodes].find(([, node]) => node.replicas.get(0)!.leader === undefined)![0]
    cluster.crash(absent)
    await setup.runFor(5000)
    const index = await setup.create(1)
    await cluster.built([index], 2000)
    cluster.start(absent)
    cluster.start(5)
    await setup.settle(Promise.all(cluster.starts.values()))
    await cluster.built([index], 5000)
  })

  test('keeps its files when all are killed, and has none once the index is dropped', async () => {
    const setup = await Setup.formed()
    const { cluster, db } = setup
    const copy = `${cluster.options.indexDirectory!(0)}/catalog.json`
    expect(existsSync(cluster.options.indexDirectory!(0))).toBe(false)
    const index = await setup.create(1)
    await cluster.built([index])
    await setup.runFor(3000)
    await setup.restart([0, 1, 2])
    expect(await setup.count(index)).toBe(KEYS)
    await cluster.built([index])
    expect([...cluster.nodes.values()].map(node => node.status().indexes![0]!.builds)).toEqual([0, 0, 0])
    expect(existsSync(copy)).toBe(true)
    await setup.settle(db.dropIndex('issues'))
    expect([0, 1, 2].flatMap(node => cluster.fingerprintsOf(node))).toEqual([])
    await expect(setup.count(index)).rejects.toMatchObject(UNKNOWN)
    await setup.runFor(2000)
    expect([await setup.states(), existsSync(copy)]).toEqual([[], false])
    expect(cluster.nodes.get(0)!.membership.state.controls).not.toHaveProperty('catalogDigest')
  })

  test.each(['lives', 'crashes'])('hears of a drop whose caller has ended, if the leader %s', async fate => {
    const setup = await Setup.formed()
    await setup.cluster.built([await setup.create(1)])
    await setup.runFor(3000)
    const leader = setup.catalogLeader
    await setup.settle(changeCatalog(setup.db[INTERNALS]().runner, { kind: 'drop', name: 'issues' }, {}))
    if (fate === 'crashes') setup.cluster.crash(leader)
    await setup.cluster.built([])
  })

  test('brings back a catalog that a forced recovery has lost', async () => {
    const setup = await Setup.formed({ replicas: 1 }, [])
    const { cluster, db } = setup
    // A drop before a restore must not count against a later declaration.
    await setup.create(1)
    await setup.settle(db.dropIndex('issues'))
    await setup.settle(restoreOf(db, memoryBackup(ENTRIES)).intoEmptyCluster(0))
    const [kept, dropped] = [await setup.create(1), await setup.create(2)]
    await setup.settle(db.dropIndex('issues', { fingerprint: dropped.fingerprint }))
    await setup.runFor(3000)
    const { storeId } = cluster.nodes.get(setup.catalogLeader)!
    cluster.crash(setup.catalogLeader, true)
    await setup.runFor(30_000)
    const survivors = [...cluster.nodes.values()]
    const plan = planForce(
      survivors.map(node => node.survey()),
      [storeId]
    )
    const others = survivors.map(node => node.storeId)
    for (const { partition } of plan.partitions) cluster.oracle.givenUp.set(partition, { others })
    await setup.settle(survivors[0]!.force(plan.order))
    await cluster.rest()
    await setup.runFor(3000)
    expect((await setup.settle(db.openIndex('issues'))).fingerprint).toBe(kept.fingerprint)
    expect(await setup.count(kept)).toBe(await setup.settle(db.count()))
    await expect(setup.count(dropped)).rejects.toMatchObject(UNKNOWN)
  })
})

describe('retirement', () => {
  /** Moves the wall clocks of some nodes by an hour at a time, and uses an index after each step. */
  async function passHours(setup: Setup, nodes: number[], hours: number, used: Index): Promise<void> {
    for (let hour = 1; hour <= hours; hour++) {
      for (const node of nodes) setup.cluster.host(node).setWallClock(hour * HOUR_MS)
      await setup.runFor(61_000)
      await setup.count(used)
    }
    await setup.runFor(1000)
  }

  test('removes a superseded version, which its handle declares again', async () => {
    const setup = await Setup.formed({ size: 1, replicas: 1 })
    const [old, current] = [await setup.create(1), await setup.create(2)]
    await passHours(setup, [0], 26, current)
    await setup.cluster.built([current])
    expect(await setup.count(old)).toBe(KEYS)
    await setup.runFor(1000)
    expect(await setup.states()).toEqual(['ready', 'ready'])
    expect((await setup.settle(setup.db.openIndex('issues'))).fingerprint).toBe(current.fingerprint)
  })

  test("does not follow the leader's clock alone", async () => {
    const setup = await Setup.formed()
    await setup.create(1)
    await passHours(setup, [setup.catalogLeader], 3, await setup.create(2))
    const [old] = await setup.settle(listIndexVersions(setup.db))
    expect(old!.idleMs).toBeLessThan(HOUR_MS / 10)
  })
})

describe('a restore', () => {
  const restored = (setup: Setup, backup = memoryBackup(ENTRIES)): Promise<unknown> =>
    setup.settle(restoreOf(setup.db, backup).intoEmptyCluster(0))

  async function abortedRestore(setup: Setup, backup = memoryBackup(ENTRIES)): Promise<void> {
    const stop = new AbortController()
    const onProgress = ({ phase }: BackupProgress): void => void (phase === 'restore' && stop.abort())
    const interrupted = restoreOf(setup.db, backup, { signal: stop.signal, onProgress, bytesPerSecond: 100 })
    await expect(setup.settle(interrupted.intoEmptyCluster(0))).rejects.toThrow()
    expect(await setup.settle(abortRestore(setup.db))).toBe(true)
  }

  test("builds the backup's indexes on every node, without a query", async () => {
    const source = await Setup.formed()
    const index = await source.create(1)
    const target = await Setup.formed({ seed: 2 }, [])
    const backup = await source.settle(backUpToMemory(source.db))
    // No node gets the request that hurries it.
    const { runner } = target.db[INTERNALS]()
    const ask = runner.ask.bind(runner)
    runner.ask = (address, body, options) =>
      body.kind === 'readCatalog' ? Promise.resolve() : ask(address, body, options)
    await restored(target, backup)
    await target.cluster.built([index])
    expect(await target.count(await target.settle(target.db.openIndex('issues')))).toBe(KEYS)
  })

  test('keeps the indexes that were declared before it, also through an abort', async () => {
    const source = await Setup.formed()
    const [backedUp, other] = [await source.create(1), await source.create(1, 'other')]
    const backup = await source.settle(backUpToMemory(source.db))
    const target = await Setup.formed({ seed: 2 }, [])
    const early = await target.create(2)
    await abortedRestore(target, backup)
    expect(await target.count(early)).toBe(0)
    await restored(target, backup)
    expect((await target.settle(target.db.openIndex('issues'))).fingerprint).toBe(early.fingerprint)
    expect(await target.count(early)).toBe(KEYS)
    await target.cluster.built([backedUp, other, early])
  })

  test.each([
    ['finishes', 0],
    ['is aborted', 1],
    ['is aborted twice', 2]
  ])('that %s brings back no index whose drop a node has missed', async (_, aborts) => {
    const setup = await Setup.formed({}, [])
    const { cluster, db } = setup
    await cluster.built([await setup.create(1)])
    cluster.crash(2, false, { losesUnsynced: false })
    await setup.settle(db.dropIndex('issues'))
    for (let abort = 0; abort < aborts; abort++) await abortedRestore(setup)
    if (aborts === 0) await restored(setup)
    cluster.start(2)
    await setup.settle(cluster.starts.get(2)!)
    await cluster.built([])
    expect(await setup.states()).toEqual([])
  })

  test('keeps an index that was declared again since an earlier one', async () => {
    const setup = await Setup.formed({}, [])
    await setup.create(1)
    await setup.settle(setup.db.dropIndex('issues'))
    await abortedRestore(setup)
    const index = await setup.create(1)
    await restored(setup)
    expect(await setup.count(index)).toBe(KEYS)
  })

  test('that a new cluster awaits holds createIndex back, and may come from a backup without indexes', async () => {
    const setup = new Setup()
    setup.cluster.start(0, {
      found: true,
      expect: 1,
      replicas: 1,
      partitions: PARTITIONS,
      awaitRestore: true,
      seeds: []
    })
    await setup.settle(setup.cluster.starts.get(0)!.then(() => setup.db.open()))
    const application = setup.cluster.client()
    const creations = [setup.db, application].map(db => db.createIndex('issues', version(1)))
    await setup.runFor(60_000)
    await restored(setup)
    for (const index of await setup.settle(Promise.all(creations))) expect(await setup.count(index)).toBe(KEYS)
  })
})
