/**
 * Benchmark: what an index costs beyond its own store, on three real nodes with the FTS5 index of the example.
 *
 * The same documents go to a cluster without the index, to one with it, and straight into a local store in batches of
 * 1,000. `indexCpuMs` is what the index adds to each node, its own process included. Queries then take turns between the
 * local store and the cluster. Linux only.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import * as search from '../../../examples/search/search.ts'
import { SeededRandom } from '../../../membership/environment/index.ts'
import { partitionOf } from '../../../ring/index.ts'
import { type Client, connect, type IndexChange, type IndexStore } from '../../../store/index.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { PARTITIONS } from '../partition-count.ts'
import { median, rounded } from '../samples.ts'
import { cpuTimeMs } from './cpu-time.ts'

export type IndexRow = Readonly<Record<string, string | number>>

type Document = readonly [key: string, value: string]

const MODULE = fileURLToPath(new URL('../../../examples/search/search.js', import.meta.url))
const NODES = 3
const CONCURRENCY = 256
const LOCAL_BATCH = 1000
const QUERIES = 300
const ALL = Array.from({ length: PARTITIONS }, (_, partition) => partition)

/** One document for each line of a file, or else 40 words each, whose frequencies follow Zipf's law. */
function documentsOf(file: string | undefined, count: number): Document[] {
  const random = new SeededRandom(1)
  const word = (): string => `w${Math.floor(50_000 ** random.next()).toString(36)}`
  const texts =
    file === undefined
      ? Array.from({ length: count }, () => Array.from({ length: 40 }, word).join(' '))
      : readFileSync(file, 'utf8').trimEnd().split('\n')
  return texts.map((text, number) => [`docs/${number}`, JSON.stringify({ text })])
}

async function insertLocally(store: IndexStore<string>, documents: readonly Document[]): Promise<number> {
  const before = process.cpuUsage()
  for (let from = 0; from < documents.length; from += LOCAL_BATCH) {
    const changes = ALL.map((): IndexChange<string>[] => [])
    for (const [key, value] of documents.slice(from, from + LOCAL_BATCH))
      changes[partitionOf(key, PARTITIONS)]!.push({ key, tag: key, value: search.parse(Buffer.from(value)) })
    await store.apply(changes.map((own, partition) => ({ partition, changes: own, position: '' })))
  }
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1000
}

/** Returns the CPU time of a node and of its index's process, on average, until all have applied every document. */
async function putAll(
  cluster: ProcessCluster,
  db: Client,
  documents: readonly Document[]
): Promise<{ nodeMs: number; childMs: number }> {
  await db.waitFor('balanced')
  const children = (await cluster.statuses(db)).flatMap(({ indexes }) => indexes?.[0]!.pid ?? [])
  const nodes = cluster.addresses.map((_, index) => cluster.node(index).pid)
  const used = (pids: readonly number[]): number => pids.reduce((sum, pid) => sum + cpuTimeMs(pid)!, 0) / NODES
  const before = [used(nodes), used(children)] as const
  const remaining = documents.values()
  const putRemaining = async (): Promise<void> => {
    for (const [key, value] of remaining) await db.put(key, value)
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, putRemaining))
  await cluster.idle(db)
  await eventually(WAIT_TIMEOUT_MS, async () => {
    const indexes = (await cluster.statuses(db)).flatMap(status => status.indexes ?? [])
    return indexes.every(({ state, lagEntries }) => state === 'current' && lagEntries === 0)
      ? undefined
      : 'an index is behind'
  })
  return { nodeMs: used(nodes) - before[0], childMs: used(children) - before[1] }
}

function matchesOf(store: IndexStore<string>, words: string, tag: string | undefined): search.Match[] {
  const partitions = tag === undefined ? ALL : [partitionOf(tag, PARTITIONS)]
  return store.query(words as never, partitions, { tag, signal: new AbortController().signal }) as search.Match[]
}

async function timeQueries(
  store: IndexStore<string>,
  db: Client,
  words: string,
  tag: string | undefined
): Promise<IndexRow> {
  const [local, remote]: [number[], number[]] = [[], []]
  let matches = 0
  for (let turn = 0; turn < 2 * QUERIES; turn++) {
    const startedAt = performance.now()
    matches = matchesOf(store, words, tag)[0]?.total ?? 0
    const between = performance.now()
    await db.query('search', words, tag === undefined ? {} : { tag })
    local.push(between - startedAt)
    remote.push(performance.now() - between)
  }
  const [storeMs, queryMs] = [median(local.slice(QUERIES)), median(remote.slice(QUERIES))]
  return {
    table: 'queries',
    nodes: tag === undefined ? NODES : 1,
    matches,
    storeMs: rounded(storeMs),
    queryMs: rounded(queryMs),
    addedMs: rounded(queryMs - storeMs)
  }
}

async function onCluster<Result>(
  args: string[],
  work: (cluster: ProcessCluster, db: Client) => Promise<Result>
): Promise<Result> {
  const cluster = await ProcessCluster.form({ nodes: NODES, partitions: PARTITIONS, args })
  try {
    await using db = await connect(cluster.addresses, { deadlineMs: 120_000 })
    return await work(cluster, db)
  } finally {
    await cluster.close()
  }
}

/** @param file has one document on each line */
export async function indexesBench(file: string | undefined, count = 63_642): Promise<IndexRow[]> {
  const documents = documentsOf(file, count)
  const words = file === undefined ? 'w3uw' : 'fortran compiler'
  const directory = mkdtempSync(join(tmpdir(), 'coterie-index-bench-'))
  const store = search.open({ directory })
  try {
    const localMs = await insertLocally(store, documents)
    const plain = await onCluster([], (cluster, db) => putAll(cluster, db, documents))
    return await onCluster(['--index', MODULE], async (cluster, db) => {
      const { nodeMs, childMs } = await putAll(cluster, db, documents)
      const indexMs = nodeMs - plain.nodeMs + childMs
      const cpu = { putsCpuMs: plain.nodeMs, localCpuMs: localMs, processCpuMs: childMs, indexCpuMs: indexMs }
      const figures = Object.fromEntries(Object.entries(cpu).map(([name, ms]) => [name, Math.round(ms)]))
      const [best] = matchesOf(store, words, undefined)
      return [
        { table: 'indexing', documents: documents.length, ...figures, ratio: rounded(indexMs / localMs) },
        await timeQueries(store, db, words, undefined),
        // A key without braces is its own tag.
        await timeQueries(store, db, words, best?.key ?? 'tag')
      ]
    })
  } finally {
    store.close?.()
    rmSync(directory, { recursive: true })
  }
}
