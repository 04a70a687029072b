/**
 * Benchmark: two nodes join three, in this checkout and in other built checkouts. Each checkout loads a data set once.
 * The checkouts then take turns, and every move starts from a copy of the loaded directories.
 *
 * The clients are those of growth.ts. `cpuMs` ends with the last handover, and `cpuUntilIdleMs` includes deleting the
 * old replicas and collecting their garbage. For the cost per record, subtract that of the empty move.
 */
import { cp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { type Client, connect } from '../../../store/index.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { cliOf, findCheckout, THIS_CHECKOUT } from '../compare/checkout.ts'
import { medianRows, ratio } from '../samples.ts'
import { cpuTimeMs } from '../store/cpu-time.ts'
import { Traffic, WARM_UP_MS } from '../store/traffic.ts'
import { BASELINE_MS, CLIENT_INTERVAL_MS, CLIENTS, JOINERS, untilBalanced } from './growth.ts'
import { keyOf, randomBelow, randomValue } from './records.ts'
import type { Row } from './report.ts'
import { sum, untilIdle } from './usage.ts'
import { mix, writeBatches } from './workloads.ts'
import { PARTITIONS } from '../partition-count.ts'

const DATA_SETS = Object.freeze({
  empty: { records: 0, valueBytes: 0, clients: [0] },
  '1kb': { records: 200_000, valueBytes: 1000, clients: [0, CLIENTS] },
  '100b': { records: 500_000, valueBytes: 100, clients: [0, CLIENTS] }
})
type DataSet = (typeof DATA_SETS)[keyof typeof DATA_SETS]

export const MOVE_PARTS = Object.keys(DATA_SETS) as readonly (keyof typeof DATA_SETS)[]

export interface MovesOptions {
  /** The directories of other built checkouts. */
  readonly against?: readonly string[] | undefined
  /** @default all */
  readonly parts?: typeof MOVE_PARTS | undefined
  /** The most records in a data set. */
  readonly recordsMax?: number | undefined
  /** @default 3 */
  readonly runs?: number | undefined
  /** @default 256 */
  readonly partitions?: number
  /** How long clients run before their baseline. @default 10,000 */
  readonly warmUpMs?: number
  /** How long the clients' baseline is measured before a move. @default 5000 */
  readonly baselineMs?: number
  /** How long a node keeps the garbage in its segments after it has started. @default 30,000 */
  readonly retentionMs?: number
  readonly progress?: (text: string) => void
}

const FOUNDERS = [0, 1, 2]
export const IDLE_TIMEOUT_MS = 120_000
/** Old replicas are deleted 2 s after the last transfer. */
const QUIET_MS = 3000

type Waits = Pick<MovesOptions, 'warmUpMs' | 'baselineMs' | 'retentionMs'>

const pidsOf = (cluster: ProcessCluster, nodes: readonly number[]): number[] =>
  nodes.map(index => cluster.node(index).pid)

/** Owns: one checkout's cluster, which runs only while it is loaded or measured. */
class Subject {
  readonly name: string
  readonly #cluster: ProcessCluster
  readonly #data: DataSet

  constructor(name: string, cluster: ProcessCluster, data: DataSet) {
    this.name = name
    this.#cluster = cluster
    this.#data = data
  }

  #template(index: number): string {
    return join(this.#cluster.root, `template-${index}`)
  }

  async #withClient<Result>(use: (client: Client<string, Uint8Array>) => Promise<Result>): Promise<Result> {
    const seeds = FOUNDERS.map(index => this.#cluster.address(index))
    const client = await connect<string, Uint8Array>(seeds, { valueEncoding: 'view' })
    try {
      await this.#cluster.settled(client, FOUNDERS)
      return await use(client)
    } finally {
      await client.close()
    }
  }

  async load(): Promise<void> {
    const { records, valueBytes } = this.#data
    await this.#withClient(client =>
      writeBatches(client, records, index => ({ type: 'put', key: keyOf(index), value: randomValue(valueBytes) }))
    )
    await untilIdle(pidsOf(this.#cluster, FOUNDERS), IDLE_TIMEOUT_MS)
    await this.#cluster.killAll()
    for (const index of FOUNDERS) await cp(this.#cluster.directory(index), this.#template(index), { recursive: true })
  }

  async move(clients: number, waits: Waits): Promise<Record<string, number | undefined>> {
    const cluster = this.#cluster
    for (let index = 0; index < cluster.size; index++)
      await rm(cluster.directory(index), { recursive: true, force: true })
    for (const index of FOUNDERS) await cp(this.#template(index), cluster.directory(index), { recursive: true })
    await Promise.all(FOUNDERS.map(index => cluster.restart(index).event('ready')))
    const result = await this.#withClient(client => measureMove(cluster, client, this.#data, clients, waits))
    await cluster.killAll()
    return result
  }
}

/** Adds two nodes to three that hold the given records, and measures the move. */
export async function measureMove(
  cluster: ProcessCluster,
  client: Client<string, Uint8Array>,
  { records, valueBytes }: { readonly records: number; readonly valueBytes: number },
  clients: number,
  { warmUpMs = WARM_UP_MS, baselineMs = BASELINE_MS, retentionMs = 30_000 }: Waits
): Promise<Record<string, number | undefined>> {
  const startedMs = performance.now()
  const cpuMsOf = (nodes: readonly number[]): number => sum(pidsOf(cluster, nodes).map(pid => cpuTimeMs(pid) ?? NaN))
  await untilIdle(pidsOf(cluster, FOUNDERS), IDLE_TIMEOUT_MS)
  const read = async (): Promise<void> => {
    await client.get(keyOf(randomBelow(records)))
  }
  const write = (): Promise<void> => client.put(keyOf(randomBelow(records)), randomValue(valueBytes))
  const traffic = new Traffic(mix(0.5, read, write), clients, CLIENT_INTERVAL_MS)
  try {
    if (clients > 0) await delay(warmUpMs)
    const warmUp = traffic.take()
    if (clients > 0) await delay(baselineMs)
    const before = traffic.take()
    const [beganMs, cpuBeforeMs] = [performance.now(), cpuMsOf(FOUNDERS)]
    const nodes = [...FOUNDERS, ...Array.from({ length: JOINERS }, (_, index) => cluster.size + index)]
    await cluster.grow(JOINERS)
    await untilBalanced(cluster, client, nodes)
    const cost = { ms: performance.now() - beganMs, cpuMs: cpuMsOf(nodes) - cpuBeforeMs }
    const during = traffic.take()
    if (clients === 0) {
      if (records > 0) await delay(Math.max(0, startedMs + retentionMs - performance.now()))
      await untilIdle(pidsOf(cluster, nodes), IDLE_TIMEOUT_MS, QUIET_MS)
      return { ...cost, cpuUntilIdleMs: cpuMsOf(nodes) - cpuBeforeMs }
    }
    return {
      ...cost,
      clientRateBefore: before.opsPerSecond,
      clientRateRatio: ratio(during.opsPerSecond, before.opsPerSecond),
      clientP99Ratio: ratio(during.p99Ms, before.p99Ms),
      errors: warmUp.failed + before.failed + during.failed
    }
  } finally {
    await traffic.stop()
  }
}

/** In a row, `timeRatio` divides this checkout's time by the system's time in the same round. */
export async function movesBench(options: MovesOptions = {}): Promise<Row[]> {
  const { against = [], parts = MOVE_PARTS, recordsMax = Infinity, runs = 3, partitions = PARTITIONS } = options
  const { progress = () => {} } = options
  const checkouts = new Map([['this', THIS_CHECKOUT], ...against.map(path => [path, findCheckout(path)] as const)])
  const rows: Row[] = []
  for (const part of parts) {
    const data = { ...DATA_SETS[part], records: Math.min(recordsMax, DATA_SETS[part].records) }
    const clusters: ProcessCluster[] = []
    try {
      const subjects: Subject[] = []
      for (const [name, root] of checkouts) {
        const nodes = FOUNDERS.length
        clusters.push(await ProcessCluster.form({ nodes, partitions, cli: cliOf(root), waitsForMissingNodes: true }))
        subjects.push(new Subject(name, clusters.at(-1)!, data))
        await subjects.at(-1)!.load()
      }
      for (const clients of data.clients) {
        const rounds: Row[][] = []
        for (let run = 1; run <= runs; run++) {
          const round: Row[] = []
          for (const subject of subjects) {
            const result = await subject.move(clients, options)
            const timeRatio = ratio((round[0]?.ms as number | undefined) ?? result.ms, result.ms)
            round.push({ table: 'moves', data: part, clients, system: subject.name, ...result, timeRatio })
            progress(`run ${run} of ${runs}: ${JSON.stringify(medianRows([round]).at(-1))}`)
          }
          rounds.push(round)
        }
        rows.push(...medianRows(rounds))
      }
    } finally {
      for (const cluster of clusters) await cluster.close()
    }
  }
  return rows
}
