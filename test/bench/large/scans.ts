/**
 * Benchmark: range scans on three nodes compared with etcd and `level`, what the key index adds to the cost of puts,
 * and the cost of a short scan as the cluster grows.
 *
 * etcd is driven through the `etcd3` package, so that both systems pay for a Node.js client. `ycsb --only E` uses the
 * Go client instead.
 */
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { Level } from 'level'
import { TestCluster } from '../../../store/testing/test-cluster.ts'
import { openSocialGraph, person } from '../../unit/store/client/social-graph.ts'
import { EtcdCluster } from '../peers/etcd-cluster.ts'
import { isInstalled } from '../peers/server.ts'
import { median, ratio } from '../samples.ts'
import { closedLoop, type LoopResult } from '../store/closed-loop.ts'
import { cpuTimeMs } from '../store/cpu-time.ts'
import { BATCH_RECORDS, indexesFrom, keyOf, randomBelow, randomValue, RECORD_BYTES, zipfian } from './records.ts'
import { repeat, type Row } from './report.ts'
import { CoterieSubject } from './subjects.ts'
import { sum, untilIdle } from './usage.ts'
import { mix } from './workloads.ts'
import { LARGE_PARTITIONS } from '../partition-count.ts'

export const SCAN_PARTS = ['short', 'E', 'full', 'beside', 'puts', 'quadstore', 'growth'] as const
type Part = (typeof SCAN_PARTS)[number]

export interface ScansOptions {
  /** @default 100,000 */
  readonly records?: number | undefined
  /** @default all */
  readonly parts?: readonly Part[] | undefined
  /** The length of the warm-up and of each of the three windows of a measurement. @default 2000 */
  readonly windowMs?: number | undefined
  /** @default 1 */
  readonly runs?: number | undefined
  readonly progress: (text: string) => void
}

const WINDOWS = 3
const CONCURRENCY = 64
const SHORT_KEYS = 10
const PEOPLE = 1000
const GROWTH = Object.freeze({
  sizes: [3, 30, 100],
  records: 5000,
  warmUpRequests: 3000,
  busyScans: 50,
  idleScans: 5,
  idleMs: 1000
})

/** What the measurements need from a system. */
interface System {
  readonly pids: readonly number[]
  put(key: string): Promise<unknown>
  get(key: string): Promise<unknown>
  /** Returns the number of records found. */
  scan(range: { readonly gte: string; readonly lt?: string; readonly limit?: number }): Promise<number>
  scanAll(): Promise<number>
}

function coterieSystem({ client, pids }: CoterieSubject): System {
  return {
    pids,
    put: key => client.put(key, randomValue()),
    get: key => client.get(key),
    scan: async range => (await client.iterator(range).all()).length,
    async scanAll() {
      const iterator = client.iterator({ prefix: 'user' })
      let count = 0
      for (let entries; (entries = await iterator.nextv(BATCH_RECORDS)).length > 0;) count += entries.length
      await iterator.close()
      return count
    }
  }
}

async function etcdSystem(cluster: EtcdCluster, records: number): Promise<System> {
  const put = (key: string) => ({ key: Buffer.from(key), value: randomValue() })
  const range = async (gte: string, lt = 'uses', limit = 0) =>
    (await cluster.leader.kv.range({ key: Buffer.from(gte), range_end: Buffer.from(lt), limit })).kvs
  for (let first = 0; first < records; first += BATCH_RECORDS)
    await cluster.leader.kv.txn({
      success: indexesFrom(first, records).map(index => ({ request_put: put(keyOf(index)) }))
    })
  await cluster.findLeader()
  return {
    pids: cluster.pids,
    put: key => cluster.leader.kv.put(put(key)),
    get: key => cluster.leader.get(key).buffer(),
    scan: async ({ gte, lt, limit }) => (await range(gte, lt, limit)).length,
    async scanAll() {
      let count = 0
      for (
        let from = 'user', page;
        (page = await range(from, undefined, BATCH_RECORDS)).length > 0;
        count += page.length
      )
        from = `${page.at(-1)!.key.toString()}\0`
      return count
    }
  }
}

class Run {
  readonly #records: number
  readonly #parts: readonly Part[]
  readonly #windowMs: number
  readonly #report: (row: Row) => void
  #inserted = 0

  constructor({ records = 100_000, parts = SCAN_PARTS, windowMs = 2000 }: ScansOptions, report: (row: Row) => void) {
    this.#records = records
    this.#parts = parts
    this.#windowMs = windowMs
    this.#report = report
  }

  async measure(): Promise<void> {
    if (this.#parts.some(part => part !== 'growth')) await this.#withSystems()
    if (this.#parts.includes('growth')) for (const nodes of GROWTH.sizes) await this.#growth(nodes)
  }

  async #withSystems(): Promise<void> {
    const needsEtcd = this.#parts.some(part => !['puts', 'quadstore', 'growth'].includes(part)) && isInstalled('etcd')
    const subject = await CoterieSubject.start()
    let etcd: EtcdCluster | undefined
    try {
      await subject.load(this.#records)
      etcd = needsEtcd ? await EtcdCluster.start() : undefined
      const coterie = coterieSystem(subject)
      const systems = etcd === undefined ? [coterie] : [coterie, await etcdSystem(etcd, this.#records)]
      const has = (part: Part): boolean => this.#parts.includes(part)
      if (has('short')) await this.#short(systems, subject)
      if (has('full')) await this.#compare(systems, 'full scan', 'MB/s', system => this.#fullScan(system))
      if (has('beside'))
        await this.#compare(systems, 'gets beside a scanner', 'of gets alone', system => this.#beside(system))
      if (has('E')) await this.#compare(systems, 'YCSB E', 'ops/s', system => this.#workloadE(system))
      if (has('puts')) await this.#puts(coterie)
      if (has('quadstore')) await this.#quadstore(subject)
    } finally {
      await Promise.all([subject.close(), etcd?.close()])
    }
  }

  /** Any failed operation ends the benchmark. */
  #loop(operation: () => Promise<unknown>, concurrency = 1): Promise<LoopResult> {
    return closedLoop(operation, { concurrency, warmUpMs: this.#windowMs, windowMs: this.#windowMs, windows: WINDOWS })
  }

  async #compare(
    systems: readonly System[],
    measure: string,
    unit: string,
    run: (system: System) => Promise<number>
  ): Promise<void> {
    const results: number[] = []
    for (const system of systems) {
      await untilIdle(
        systems.flatMap(({ pids }) => pids),
        10 * this.#windowMs
      )
      results.push(await run(system))
    }
    const [coterie, etcd] = results
    this.#report({ table: 'scans', measure, unit, coterie, etcd, ratioToEtcd: ratio(coterie, etcd) })
  }

  #anyKey(): string {
    return keyOf(randomBelow(this.#records))
  }

  async #short(systems: readonly System[], { client }: CoterieSubject): Promise<void> {
    const p50 = async (scan: () => Promise<unknown>): Promise<number> => (await this.#loop(scan)).p50Ms
    const width = Math.round((SHORT_KEYS * 2 ** 32) / this.#records)
    const bounded = (system: System) => (): Promise<number> => {
      const gte = this.#anyKey()
      return system.scan({ gte, lt: `user${String(Number(gte.slice(4)) + width).padStart(10, '0')}` })
    }
    await this.#compare(systems, 'ten keys by gte and limit', 'p50 ms', system =>
      p50(() => system.scan({ gte: this.#anyKey(), limit: SHORT_KEYS }))
    )
    await this.#compare(systems, 'ten keys by gte and lt', 'p50 ms', system => p50(bounded(system)))
    await client.batch(
      indexesFrom(0, 1000).map(index => ({ type: 'put', key: `a{${index % 100}}${index}`, value: randomValue() }))
    )
    await this.#compare(systems.slice(0, 1), 'ten keys in one tag', 'p50 ms', () =>
      p50(() => client.iterator({ prefix: `a{${randomBelow(100)}}` }).all())
    )
  }

  async #fullScan(system: System): Promise<number> {
    const rates: number[] = []
    for (let pass = 0; pass <= WINDOWS; pass++) {
      const startMs = performance.now()
      const count = await system.scanAll()
      if (count !== this.#records) throw new Error(`a full scan found ${count} of ${this.#records} records`)
      if (pass > 0) rates.push((count * RECORD_BYTES) / (performance.now() - startMs) / 1000)
    }
    return median(rates)
  }

  async #beside(system: System): Promise<number> {
    const gets = (): Promise<LoopResult> => this.#loop(() => system.get(this.#anyKey()), 4)
    const alone = await gets()
    const [beside] = await Promise.all([
      gets(),
      this.#loop(() => system.scan({ gte: this.#anyKey(), limit: SHORT_KEYS }))
    ])
    return beside.opsPerSecond / alone.opsPerSecond
  }

  #insert(system: System): Promise<unknown> {
    return system.put(keyOf(this.#records + this.#inserted++))
  }

  async #workloadE(system: System): Promise<number> {
    const rank = zipfian(this.#records)
    const scan = (): Promise<number> => system.scan({ gte: keyOf(rank()), limit: 1 + randomBelow(100) })
    return (
      await this.#loop(
        mix(0.95, scan, () => this.#insert(system)),
        CONCURRENCY
      )
    ).opsPerSecond
  }

  /**
   * Only a put of a new key changes the key index, so the difference from an overwrite bounds the cost of the index.
   */
  async #puts(system: System): Promise<void> {
    const cpuUsPerPut = async (put: () => Promise<unknown>): Promise<number> => {
      const cpuMs = (): number => sum(system.pids.map(pid => cpuTimeMs(pid) ?? 0))
      const beforeMs = cpuMs()
      const loop = { concurrency: CONCURRENCY, warmUpMs: 0, windowMs: this.#windowMs, windows: 1, drain: true }
      const { operations } = await closedLoop(put, loop)
      await untilIdle(system.pids, 10 * this.#windowMs)
      return (1000 * (cpuMs() - beforeMs)) / operations
    }
    const [overwrites, inserts]: [number[], number[]] = [[], []]
    for (let round = 0; round <= WINDOWS; round++) {
      overwrites.push(await cpuUsPerPut(() => system.put(this.#anyKey())))
      inserts.push(await cpuUsPerPut(() => this.#insert(system)))
    }
    const [overwriteCpuUs, insertCpuUs] = [median(overwrites.slice(1)), median(inserts.slice(1))]
    this.#report({ table: 'puts', overwriteCpuUs, insertCpuUs, insertOverOverwrite: insertCpuUs / overwriteCpuUs })
  }

  async #quadstore({ client }: CoterieSubject): Promise<void> {
    const queryMs = async (backend: object): Promise<number> => {
      const store = await openSocialGraph(backend, PEOPLE)
      return (await this.#loop(() => store.get({ subject: person(randomBelow(PEOPLE)) }))).p50Ms
    }
    const level = new Level(await mkdtemp(join(tmpdir(), 'level-')))
    const levelMs = await queryMs(level).finally(() => level.close())
    for (const sublevel of ['graph', '{graph}']) {
      const p50Ms = await queryMs(client.sublevel(sublevel))
      this.#report({ table: 'quadstore', sublevel, p50Ms, levelMs, timesLevel: p50Ms / levelMs })
    }
  }

  /**
   * Measures the CPU that a scan of ten keys takes from the client and all nodes together. They run in this process,
   * with their data in memory. On an idle cluster the nodes first have to request read leases.
   */
  async #growth(nodes: number): Promise<void> {
    const cluster = new TestCluster({})
    try {
      // All nodes share one CPU, so the test preset would mistake slow nodes for crashed nodes.
      const options = { membership: { preset: 'wan' } } as const
      const founder = cluster.startNode({ ...options, found: true, expect: nodes, partitions: LARGE_PARTITIONS })
      const others = Array.from({ length: nodes - 1 }, () => cluster.startNode({ ...options, seeds: ['node-1:7000'] }))
      await Promise.all([founder, ...others])
      const db = await cluster.connect({ deadlineMs: 120_000, attemptTimeoutMs: 30_000 })
      await db.batch(
        Array.from({ length: GROWTH.records }, (_, index) => ({
          type: 'put',
          key: keyOf(index),
          value: 'x'.repeat(1000)
        })),
        { atomic: false }
      )
      const scan = (): Promise<unknown> =>
        db.iterator({ gte: keyOf(randomBelow(GROWTH.records)), limit: SHORT_KEYS }).all()
      const medianCpuMs = async (scans: number, pauseMs: number): Promise<number> => {
        const samples: number[] = []
        while (samples.length < scans) {
          await delay(pauseMs)
          const before = process.cpuUsage()
          await scan()
          const { user, system } = process.cpuUsage(before)
          samples.push((user + system) / 1000)
        }
        return median(samples)
      }
      await medianCpuMs(GROWTH.warmUpRequests / nodes, 0)
      const busyCpuMs = await medianCpuMs(GROWTH.busyScans, 0)
      const idleCpuMs = await medianCpuMs(GROWTH.idleScans, GROWTH.idleMs)
      this.#report({
        table: 'growth',
        nodes,
        partitions: LARGE_PARTITIONS,
        busyCpuMs,
        busyCpuMsPerNode: busyCpuMs / nodes,
        idleCpuMs
      })
    } finally {
      await Promise.all(cluster.nodes.splice(0).map(node => node.kill()))
      await cluster.close()
    }
  }
}

export function scansBench(options: ScansOptions): Promise<Row[]> {
  return repeat(options.runs ?? 1, options.progress, report => new Run(options, report).measure())
}
