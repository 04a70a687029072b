/**
 * Benchmark: three Coterie nodes with 256 partitions, compared with three-server clusters of etcd and Redis. The
 * systems take turns window by window, so that background noise affects them equally. The idle systems use almost no
 * CPU.
 */
import { median, rounded } from '../samples.ts'
import type { LoopResult } from '../store/closed-loop.ts'
import { cpuTimeMs } from '../store/cpu-time.ts'
import { EtcdDriver } from './etcd-driver.ts'
import { type Operation, startSystems, type System } from './systems.ts'
import { PARTITIONS } from '../partition-count.ts'

export interface PeerRow {
  readonly system: string
  readonly client: string
  readonly operation: Operation
  readonly concurrency: number
  /** Medians over the windows. */
  readonly opsPerSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  /** CPU time of all servers per operation. */
  readonly serversCpuUs?: number
  /** `opsPerSecond` divided by that of etcd with its Go client. */
  readonly ratioToEtcd?: number
  /** Why `ratioToEtcd` is missing. */
  readonly note?: string
  readonly promise: string
}

export const OPERATIONS: readonly Operation[] = ['put', 'get']
const CONCURRENCIES = [1, 64, 256]
const WARM_UP_MS = 10_000
const WINDOWS = 7
const WINDOW_MS = 2000
/**
 * Each window is preceded by this many window lengths of the same load. Coterie defers some work for up to three
 * seconds. Without the lead-in, that work would fall outside its window and slow down the next system.
 */
const LEAD_IN_WINDOWS = 1.5

interface Window extends LoopResult {
  readonly cpuUs: number | undefined
}

export interface PeersBenchOptions {
  readonly operations?: readonly Operation[] | undefined
  readonly concurrencies?: readonly number[] | undefined
  readonly warmUpMs?: number
  readonly windows?: number | undefined
  readonly windowMs?: number | undefined
  readonly progress?: (text: string) => void
}

/** Takes about a quarter of an hour with all systems. */
export async function peersBench(options: PeersBenchOptions = {}): Promise<PeerRow[]> {
  const {
    concurrencies = CONCURRENCIES,
    warmUpMs = WARM_UP_MS,
    windows = WINDOWS,
    windowMs = WINDOW_MS,
    progress = () => {}
  } = options
  const { operations = OPERATIONS } = options
  const { driver, note } = await EtcdDriver.build(progress)
  const systems = await startSystems(PARTITIONS, driver)
  const rows: PeerRow[] = []
  const run = async (
    system: System,
    operation: Operation,
    concurrency: number,
    leadInMs: number,
    ms: number
  ): Promise<Window> => {
    const usedMs: number[] = []
    const result = await system.run(operation, {
      concurrency,
      warmUpMs: leadInMs,
      windowMs: ms,
      windows: 1,
      edge: () => {
        usedMs.push(system.pids.reduce((sum, pid) => sum + (cpuTimeMs(pid) ?? NaN), 0))
      }
    })
    const cpuUs = ((usedMs[1]! - usedMs[0]!) * 1000) / result.operations
    return { ...result, cpuUs: Number.isNaN(cpuUs) ? undefined : cpuUs }
  }
  try {
    // Gets need keys to read.
    if (operations[0] !== 'put') for (const system of systems) await run(system, 'put', 64, warmUpMs, windowMs)
    for (const operation of operations) {
      for (const system of systems) {
        progress(`${system.name}: warming up with ${operation}s`)
        await run(system, operation, 64, warmUpMs, windowMs)
      }
      for (const concurrency of concurrencies) {
        const measured = new Map<System, Window[]>(systems.map(system => [system, []]))
        for (let window = 0; window < windows; window++) {
          for (const [system, results] of measured)
            results.push(await run(system, operation, concurrency, LEAD_IN_WINDOWS * windowMs, windowMs))
        }
        const over = (system: System, value: (window: Window) => number): number =>
          median(measured.get(system)!.map(value))
        const etcd = systems.find(({ name }) => name === 'etcd')
        for (const system of systems) {
          const opsPerSecond = over(system, window => window.opsPerSecond)
          const cpuUs = over(system, window => window.cpuUs ?? NaN)
          const row: PeerRow = {
            system: system.name,
            client: system.client,
            operation,
            concurrency,
            opsPerSecond: Math.round(opsPerSecond),
            p50Ms: rounded(over(system, ({ p50Ms }) => p50Ms)),
            p99Ms: rounded(over(system, ({ p99Ms }) => p99Ms)),
            ...(Number.isNaN(cpuUs) ? {} : { serversCpuUs: Math.round(cpuUs) }),
            ...(etcd === undefined
              ? {}
              : { ratioToEtcd: rounded(opsPerSecond / over(etcd, window => window.opsPerSecond)) }),
            ...(note === undefined ? {} : { note }),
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
