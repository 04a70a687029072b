/**
 * Benchmark: three nodes on each of LevelDB, SQLite, LMDB and RocksDB. Puts are synced on two nodes, gets are
 * linearizable, and a scan reads all keys in order.
 *
 * The engines take turns, each time with a new cluster, so that background noise affects them equally. Ratios to
 * LevelDB are medians of the per-round ratios.
 */
import { type Client, connect } from '../../../store/index.ts'
import { ENGINES } from '../../../examples/engines/index.ts'
import { EngineCluster } from '../../process/harness/engine-cluster.ts'
import { UsageError } from '../../program.ts'
import { median, rounded } from '../samples.ts'
import { closedLoop } from './closed-loop.ts'
import { PARTITIONS } from '../partition-count.ts'

const NODES = 3
const KEYS = 20_000
const BATCH = 1000
const SCANS = 9
const CONCURRENCY = 64
const VALUE = new Uint8Array(100).fill(7)
const OPERATIONS = ['put', 'get', 'scan'] as const

type Operation = (typeof OPERATIONS)[number]

export interface EngineRow {
  readonly engine: string
  readonly operation: Operation
  readonly concurrency: number
  readonly valueBytes: number
  readonly rounds: number
  /** For a scan, keys per second. */
  readonly opsPerSecond: number
  /** For a scan, the time to read all keys. */
  readonly p50Ms: number
  readonly p99Ms: number
  readonly ratioToLevel: number
}

export interface EnginesBenchOptions {
  /** @default 5 */
  readonly rounds?: number | undefined
  /**
   * How long each operation is measured per round.
   * @default 3000
   */
  readonly windowMs?: number
  /** @default all */
  readonly engines?: readonly string[]
  readonly progress?: (text: string) => void
}

interface Speed {
  readonly opsPerSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
}
type Turn = Readonly<Record<Operation, Speed>>

const keyOf = (index: number): string => `key-${String(index).padStart(8, '0')}`

async function scans(client: Client<string, Uint8Array>, engine: string): Promise<Speed> {
  const tookMs: number[] = []
  for (let scan = 0; scan < SCANS; scan++) {
    const began = performance.now()
    const { length } = await client.keys().all()
    tookMs.push(performance.now() - began)
    if (length !== KEYS) throw new Error(`a scan of ${engine} found ${length} of ${KEYS} keys`)
  }
  const p50Ms = median(tookMs)
  return { opsPerSecond: (KEYS / p50Ms) * 1000, p50Ms, p99Ms: Math.max(...tookMs) }
}

async function measure(engine: string, windowMs: number): Promise<Turn> {
  const cluster = await EngineCluster.form(
    Array.from({ length: NODES }, () => engine),
    PARTITIONS
  )
  try {
    const client = await connect<string, Uint8Array>(cluster.addresses, { valueEncoding: 'view', deadlineMs: 60_000 })
    try {
      for (let from = 0; from < KEYS; from += BATCH) {
        await client.batch(
          Array.from({ length: BATCH }, (_, index) => ({
            type: 'put' as const,
            key: keyOf(from + index),
            value: VALUE
          })),
          { atomic: false }
        )
      }
      let turn = 0
      // A prime step visits the keys in an order without locality.
      const key = (): string => keyOf((turn = (turn + 7919) % KEYS))
      const loop = { concurrency: CONCURRENCY, warmUpMs: windowMs / 3, windowMs, windows: 1 }
      const get = await closedLoop(() => client.get(key()), loop)
      const put = await closedLoop(() => client.put(key(), VALUE), loop)
      return { put, get, scan: await scans(client, engine) }
    } finally {
      await client.close()
    }
  } finally {
    await cluster.close()
  }
}

/** Takes about four minutes. */
export async function enginesBench(options: EnginesBenchOptions = {}): Promise<EngineRow[]> {
  const { rounds = 5, windowMs = 3000, engines = ['level', ...Object.keys(ENGINES)], progress = () => {} } = options
  if (engines[0] !== 'level') throw new UsageError('the first engine must be level, with which the others are compared')
  const turns = new Map(engines.map(engine => [engine, [] as Turn[]]))
  for (let round = 0; round < rounds; round++) {
    for (const engine of engines) {
      const turn = await measure(engine, windowMs)
      turns.get(engine)!.push(turn)
      progress(
        `round ${round + 1} of ${rounds}, ${engine}: ${OPERATIONS.map(operation => `${Math.round(turn[operation].opsPerSecond)} ${operation}s/s`).join(', ')}`
      )
    }
  }
  const level = turns.get('level')!
  return OPERATIONS.flatMap(operation =>
    [...turns].map(([engine, all]): EngineRow => {
      const over = (value: (turn: Turn, round: number) => number): number => median(all.map(value))
      return {
        engine,
        operation,
        concurrency: operation === 'scan' ? 1 : CONCURRENCY,
        valueBytes: VALUE.length,
        rounds,
        opsPerSecond: Math.round(over(turn => turn[operation].opsPerSecond)),
        p50Ms: rounded(over(turn => turn[operation].p50Ms)),
        p99Ms: rounded(over(turn => turn[operation].p99Ms)),
        ratioToLevel: rounded(
          over((turn, round) => turn[operation].opsPerSecond / level[round]![operation].opsPerSecond)
        )
      }
    })
  )
}
