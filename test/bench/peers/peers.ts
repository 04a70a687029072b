/**
 * Benchmark: three nodes as `coterie start` founds them, beside etcd and Redis Cluster with three servers each. All are used in turn,
 * window by window, so that what else happens on this machine meets all of them. The idle ones take next to no processor time.
 */
import { median, rounded } from '../samples.ts'
import { closedLoop, type LoopResult } from '../store/closed-loop.ts'
import { cpuTimeMs } from '../store/cpu-time.ts'
import { startSystems, type System } from './systems.ts'

export interface PeerRow {
  readonly system: string
  readonly operation: 'put' | 'get'
  readonly concurrency: number
  /** Medians over the windows. */
  readonly opsPerSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  /** Processor time of all servers, for each operation. */
  readonly serversCpuUs?: number
  /** `opsPerSecond` over that of etcd; left out without etcd. */
  readonly ratioToEtcd?: number
  readonly promise: string
}

const PARTITIONS = 1024
const KEYS = 10_000
const VALUE = Buffer.alloc(100, 7)
const CONCURRENCIES = [1, 64, 256]
const WARM_UP_MS = 10_000
const WINDOWS = 7
const WINDOW_MS = 2000
/**
 * Each window begins after this many times its length under the same load. Our nodes put some work off for up to three seconds. Without the
 * lead-in, that work would be missing in their window, and slow the next system down.
 */
const LEAD_IN_WINDOWS = 1.5

interface Window extends LoopResult { readonly cpuUs: number | undefined }

export interface PeersBenchOptions {
  readonly concurrencies?: readonly number[]
  readonly warmUpMs?: number
  readonly windows?: number
  readonly windowMs?: number
  readonly progress?: (text: string) => void
}

/** Takes about twelve minutes. */
export async function peersBench (options: PeersBenchOptions = {}): Promise<PeerRow[]> {
  const { concurrencies = CONCURRENCIES, warmUpMs = WARM_UP_MS, windows = WINDOWS, windowMs = WINDOW_MS, progress = () => {} } = options
  const systems = await startSystems(PARTITIONS)
  const rows: PeerRow[] = []
  let turn = 0
  // Keys in an order without a pattern, each as often as the others.
  const key = (): string => `key-${(turn = (turn + 7919) % KEYS)}`
  const run = async (system: System, operation: PeerRow['operation'], concurrency: number, leadInMs: number, ms: number): Promise<Window> => {
    const usedMs: number[] = []
    const result = await closedLoop(operation === 'put' ? () => system.put(key(), VALUE) : () => system.get(key()), {
      concurrency,
      warmUpMs: leadInMs,
      windowMs: ms,
      windows: 1,
      edge: () => { usedMs.push(system.pids.reduce((sum, pid) => sum + (cpuTimeMs(pid) ?? NaN), 0)) }
    })
    const cpuUs = (usedMs[1]! - usedMs[0]!) * 1000 / result.operations
    return { ...result, cpuUs: Number.isNaN(cpuUs) ? undefined : cpuUs }
  }
  try {
    for (const operation of ['put', 'get'] as const) {
      for (const system of systems) {
        progress(`${system.name}: warming up with ${operation}s`)
        await run(system, operation, 64, warmUpMs, windowMs)
      }
      for (const concurrency of concurrencies) {
        const measured = new Map<System, Window[]>(systems.map(system => [system, []]))
        for (let window = 0; window < windows; window++) {
          for (const [system, results] of measured) results.push(await run(system, operation, concurrency, LEAD_IN_WINDOWS * windowMs, windowMs))
        }
        const over = (system: System, value: (window: Window) => number): number => median(measured.get(system)!.map(value))
        const etcd = systems.find(({ name }) => name === 'etcd')
        for (const system of systems) {
          const opsPerSecond = over(system, window => window.opsPerSecond)
          const cpuUs = over(system, window => window.cpuUs ?? NaN)
          const row: PeerRow = {
            system: system.name,
            operation,
            concurrency,
            opsPerSecond: Math.round(opsPerSecond),
            p50Ms: rounded(over(system, ({ p50Ms }) => p50Ms)),
            p99Ms: rounded(over(system, ({ p99Ms }) => p99Ms)),
            ...Number.isNaN(cpuUs) ? {} : { serversCpuUs: Math.round(cpuUs) },
            ...etcd === undefined ? {} : { ratioToEtcd: rounded(opsPerSecond / over(etcd, window => window.opsPerSecond)) },
            promise: system.promise
          }
          progress(`${row.system}, ${operation}, ${concurrency} at once: ${row.opsPerSecond}/s`)
          rows.push(row)
        }
      }
    }
    return rows
  } finally {
    await Promise.all(systems.map(system => system.close()))
  }
}
