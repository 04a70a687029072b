/**
 * Benchmark: a declared index on three real nodes, beside one PostgreSQL server with the same data and indexes.
 *
 * - `indexing`: CPU per record and copy. `import` is what the index adds to an import, measured against a cluster without
 *   it, and `build` is `createIndex` on stored records. PostgreSQL's figure is that of its inserts, with the heap and the log.
 * - `wait`: how long an import takes, and how long a count of all tags that begins at its end waits.
 * - `queries`: CPU per query, after a warm-up. The two systems take turns. `cpuMs` is that of all nodes,
 *   of which `threadMs` is that of their index threads. `clientMs` is not included, and neither is that of `psql`.
 * - `memory`: a node's mean resident set, in MiB, and its growth since before the first index. By then, each node has
 *   read as many records as a build does, because any reading makes its main heap grow.
 *
 * The figures include the CPU time that both systems use at rest. Linux only.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { Readable } from 'node:stream'
import { type Client, connect, Importer, type Index } from '../../../store/index.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { PARTITIONS } from '../partition-count.ts'
import { median, rounded } from '../samples.ts'
import { cpuTimeMs, threadCpuMs } from '../store/cpu-time.ts'
import { memoryOf } from '../store/process-memory.ts'
import {
  DECLARATION,
  insertionOf,
  type Issue,
  type IssueQuery,
  type IssueRecord,
  issuesOf,
  QUERIES,
  SCHEMA
} from './issues.ts'
import { Postgres } from './postgres.ts'

export interface DeclaredBenchOptions {
  readonly file?: string | undefined
  readonly count?: number | undefined
  /** The directory of PostgreSQL's programs. */
  readonly postgres?: string | undefined
  readonly progress: (text: string) => void
}

type Row = Readonly<Record<string, string | number | undefined>>

/** The CPU time of some work in milliseconds, and its duration. */
interface Cost {
  readonly cpuMs: number
  readonly threadMs: number
  readonly clientMs: number
  readonly wallMs: number
}

const NODES = 3
const BATCH_RECORDS = 2000
const GETS = 3000
const TURNS = 3
const REPORTS = 64
const INDEXES = 3

class Nodes {
  readonly db: Client
  readonly #cluster: ProcessCluster
  readonly #pids: readonly number[]

  static async start(): Promise<Nodes> {
    const cluster = await ProcessCluster.form({ nodes: NODES, partitions: PARTITIONS })
    const nodes = new Nodes(cluster, await connect(cluster.addresses, { deadlineMs: 600_000 }))
    await nodes.db.waitFor('balanced')
    await nodes.settle()
    return nodes
  }

  private constructor(cluster: ProcessCluster, db: Client) {
    this.db = db
    this.#cluster = cluster
    this.#pids = cluster.addresses.map((_, index) => cluster.node(index).pid)
  }

  get residentMib(): number {
    return Math.round(this.#total(pid => memoryOf(pid).resident) / NODES)
  }

  async cost(work: () => Promise<unknown>): Promise<Cost> {
    const read = (): Cost => {
      const { user, system } = process.cpuUsage()
      const [cpuMs, threadMs] = [this.#total(pid => cpuTimeMs(pid)!), this.#total(indexThreadCpuMs)]
      return { cpuMs, threadMs, clientMs: (user + system) / 1000, wallMs: performance.now() }
    }
    const before = read()
    await work()
    const after = read()
    const since = (name: keyof Cost): number => after[name] - before[name]
    return { cpuMs: since('cpuMs'), threadMs: since('threadMs'), clientMs: since('clientMs'), wallMs: since('wallMs') }
  }

  import(records: readonly IssueRecord[]): Promise<void> {
    const input = Readable.from(records).map(([key, issue]: IssueRecord) => ({
      key: Buffer.from(key),
      value: Buffer.from(JSON.stringify(issue)),
      line: 0
    }))
    return new Importer(this.db).run(input)
  }

  async read(records: readonly IssueRecord[]): Promise<void> {
    for (let at = 0; at < records.length; at += BATCH_RECORDS)
      await this.db.getMany(records.slice(at, at + BATCH_RECORDS).map(([key]) => key))
  }

  /** Waits until every replica has all records, and every copy of an index too. */
  async settle(): Promise<void> {
    await this.#cluster.idle(this.db)
    await eventually(10 * WAIT_TIMEOUT_MS, async () => {
      const indexes = (await this.#cluster.statuses(this.db)).flatMap(status => status.indexes ?? [])
      const isBehind = indexes.some(({ state, lagEntries }) => state !== 'current' || lagEntries > 0)
      return isBehind ? 'an index is behind' : undefined
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.db.close()
    await this.#cluster.close()
  }

  #total(measure: (pid: number) => number): number {
    return this.#pids.reduce((sum, pid) => sum + measure(pid), 0)
  }
}

function indexThreadCpuMs(pid: number): number {
  const nameOf = (thread: string): string => readFileSync(`/proc/${pid}/task/${thread}/comm`, 'utf8')
  const thread = readdirSync(`/proc/${pid}/task`).find(thread => nameOf(thread).startsWith('coterie indexes'))
  return thread === undefined ? 0 : threadCpuMs(pid, Number(thread))
}

async function repeat(count: number, work: () => Promise<unknown>): Promise<void> {
  for (let run = 0; run < count; run++) await work()
}

/** Returns the CPU time. */
async function loadPostgres(postgres: Postgres, records: readonly IssueRecord[]): Promise<number> {
  await postgres.run(SCHEMA)
  const before = postgres.cpuMs
  for (let at = 0; at < records.length; at += BATCH_RECORDS)
    await postgres.run(insertionOf(records.slice(at, at + BATCH_RECORDS)))
  const cpuMs = postgres.cpuMs - before
  await postgres.run('VACUUM ANALYZE issues; CHECKPOINT; SET max_parallel_workers_per_gather = 0;')
  return cpuMs
}

async function compareQuery(nodes: Nodes, index: Index<Issue>, postgres: Postgres, query: IssueQuery): Promise<Row> {
  const { name, runs, concurrency = 1, sql } = query
  const turns: (Cost & { readonly postgresMs: number })[] = []
  for (let turn = 0; turn <= TURNS; turn++) {
    const cost = await nodes.cost(() =>
      Promise.all(Array.from({ length: concurrency }, () => repeat(runs, () => query.run(index))))
    )
    const before = postgres.cpuMs
    await repeat(runs, () => postgres.run(sql.repeat(concurrency)))
    if (turn > 0) turns.push({ ...cost, postgresMs: postgres.cpuMs - before })
  }
  const figures = (['cpuMs', 'threadMs', 'clientMs', 'postgresMs'] as const).map(figure => [
    figure,
    rounded(median(turns.map(turn => turn[figure])) / runs / concurrency)
  ])
  return {
    table: 'queries',
    query: name,
    ...(await query.run(index)),
    postgresReturned: (await postgres.run(sql)).length,
    ...Object.fromEntries(figures),
    ratio: rounded(median(turns.map(({ cpuMs, postgresMs }) => cpuMs / postgresMs)))
  }
}

/** Adds indexes to a cluster that has the records, and returns the cost of the first and the rows of the memory. */
async function addIndexes(nodes: Nodes, records: readonly IssueRecord[]): Promise<{ build: Cost; memory: Row[] }> {
  const memory: Row[] = [{ table: 'memory', after: 'the import', residentMib: nodes.residentMib }]
  await repeat(NODES, () => nodes.read(records))
  const without = nodes.residentMib
  const note = (after: string, residentMib = nodes.residentMib): void =>
    void memory.push({ table: 'memory', after, residentMib, addedMib: residentMib - without })
  note('reading the records')
  const indexes: Index<Issue>[] = []
  const add = async (): Promise<void> => {
    indexes.push(await nodes.db.createIndex<Issue>(`issues-${indexes.length}`, DECLARATION))
    await nodes.settle()
  }
  const build = await nodes.cost(add)
  note('building one index')
  await repeat(INDEXES - 1, add)
  note(`building ${INDEXES} indexes`)
  let peak = 0
  const sampling = setInterval(() => (peak = Math.max(peak, nodes.residentMib)), 20)
  const reports: Promise<unknown>[] = []
  for (let at = 0; at < REPORTS; at++) {
    // The writes keep the reports from sharing their snapshots.
    const [key, issue] = records[Math.floor((at * records.length) / REPORTS)]!
    await nodes.db.put(key, JSON.stringify({ ...issue, size: 0 }))
    reports.push(QUERIES.at(-1)!.run(indexes[at % INDEXES]!))
  }
  await Promise.all(reports)
  clearInterval(sampling)
  note(`${REPORTS} reports at once, at the peak`, peak)
  return { build, memory }
}

export async function declaredIndexesBench(options: DeclaredBenchOptions): Promise<Row[]> {
  const { file, count = 63_000, progress } = options
  const records = issuesOf(file, count)
  await using postgres = await Postgres.start(options.postgres ?? '')
  const [version] = await postgres.run('SHOW server_version;')
  progress(`${records.length} records, PostgreSQL ${version}`)
  const postgresMs = await loadPostgres(postgres, records)
  const indexing = (way: string, cpuMs: number, threadMs: number): Row => ({
    table: 'indexing',
    way,
    records: records.length,
    cpuUs: Math.round((1000 * cpuMs) / NODES / records.length),
    threadUs: Math.round((1000 * threadMs) / NODES / records.length),
    postgresUs: Math.round((1000 * postgresMs) / records.length),
    ratio: rounded(cpuMs / NODES / postgresMs)
  })

  progress('importing without an index, and then building indexes')
  const { plain, build, memory } = await (async () => {
    await using nodes = await Nodes.start()
    const plain = await nodes.cost(() => nodes.import(records).then(() => nodes.settle()))
    return { plain, ...(await addIndexes(nodes, records)) }
  })()

  progress('importing with the index')
  await using nodes = await Nodes.start()
  const index = await nodes.db.createIndex<Issue>('issues', DECLARATION)
  await nodes.settle()
  let wait: Row = {}
  const indexed = await nodes.cost(async () => {
    const { wallMs: importMs } = await nodes.cost(() => nodes.import(records))
    const { wallMs: waitMs } = await nodes.cost(async () => {
      const counted = await index.count({ allTags: true })
      if (counted !== records.length) throw new Error(`the index has ${counted} of ${records.length} records`)
    })
    wait = {
      table: 'wait',
      importMs: Math.round(importMs),
      waitMs: Math.round(waitMs),
      ratio: rounded(waitMs / importMs)
    }
    await nodes.settle()
  })

  const gets = await nodes.cost(() => repeat(GETS, () => nodes.db.get(records[0]![0])))
  const queries: Row[] = []
  for (const query of QUERIES) {
    progress(query.name)
    queries.push(await compareQuery(nodes, index, postgres, query))
  }
  return [
    indexing('import', indexed.cpuMs - plain.cpuMs, indexed.threadMs),
    indexing('build', build.cpuMs, build.threadMs),
    indexing('import, with storing the records', indexed.cpuMs, indexed.threadMs),
    wait,
    ...queries,
    { table: 'queries', query: 'a get, for comparison', cpuMs: rounded(gets.cpuMs / GETS) },
    ...memory
  ]
}
