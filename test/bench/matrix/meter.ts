/** Measures the work of this process from outside the product. Linux only. */
import { opendirSync, readdirSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { exitedChildrenCpuMs } from '../store/cpu-time.ts'
import type { Job } from './row.ts'

export const FIGURES = ['cpuUs', 'ms', 'sends', 'bytes', 'reads'] as const
export type Cost = Record<(typeof FIGURES)[number], number>

/** These flags leave V8 one background thread, which only compiles. The meter does not count it. */
export const V8_FLAGS = ['--v8-pool-size=1', '--single-threaded-gc']

const costOf = (figure: (name: keyof Cost) => number): Cost =>
  Object.fromEntries(FIGURES.map(name => [name, figure(name)])) as Cost

/** Ends the turn of a job that mostly waits. */
const ELAPSED_FACTOR_MAX = 5
const IDLE_WINDOWS = 3

function ownUs(): number {
  const { user, system } = process.cpuUsage()
  return user + system
}

const threadUs = (pid: number, thread: string): number =>
  parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8')) / 1000

const processUs = (pid: number): number =>
  readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + threadUs(pid, thread), 0)

/** The kernel lists threads by age. V8's worker follows the main thread and the scheduler of delayed tasks. */
function findCompilerThread(): string {
  const threads = opendirSync('/proc/self/task')
  const [, , worker] = Array.from({ length: 3 }, () => threads.readSync()!.name)
  threads.closeSync()
  return worker!
}

/** Owns: the patches of `Socket` and of a checkout's LevelDB binding. A process has one meter. */
export class Meter {
  readonly #counts = { sends: 0, bytes: 0, reads: 0 }
  readonly #compiler = findCompilerThread()
  /** The CPU time that the process spends without a job. */
  #idleUsPerMs = 0

  constructor(root: string) {
    const counts = this.#counts
    const sockets: Pick<Socket, '_write' | '_writev'> = Socket.prototype
    const { _write: write, _writev: writeAll } = sockets
    sockets._write = function (chunk: string | Buffer, ...rest) {
      counts.sends++
      counts.bytes += chunk.length
      write.call(this, chunk, ...rest)
    }
    sockets._writev = function (chunks: { chunk: string | Buffer; encoding: BufferEncoding }[], callback) {
      counts.sends++
      for (const { chunk } of chunks) counts.bytes += chunk.length
      writeAll!.call(this, chunks, callback)
    }
    const binding = createRequire(join(root, 'package.json'))('classic-level/binding.js') as Record<
      string,
      (...args: unknown[]) => unknown
    >
    const counted = (result: unknown): unknown => {
      counts.reads += Array.isArray(result) ? result.length : 1
      return result
    }
    for (const name of ['db_get', 'db_get_sync', 'db_get_many', 'db_has', 'db_has_many', 'iterator_nextv']) {
      const read = binding[name]!
      binding[name] = (...args) => {
        const result = read(...args)
        return result instanceof Promise ? result.then(counted) : counted(result)
      }
    }
  }

  /** Measures the idle cluster in its quietest window. Later turns leave that much CPU time out. */
  async calibrate(durationMs: number): Promise<void> {
    const windows: Cost[] = []
    while (windows.length < IDLE_WINDOWS)
      windows.push(await this.turn({ run: () => delay(durationMs / IDLE_WINDOWS) }, 0))
    this.#idleUsPerMs = Math.min(...windows.map(({ cpuUs, ms }) => cpuUs / ms))
  }

  /** Runs a job at least once, and until this process has used `durationMs` of CPU time. Returns the cost of one run. */
  async turn({ arrange, run, runs = 1, pids = [] }: Job, durationMs: number): Promise<Cost> {
    const [endUs, endMs] = [ownUs() + 1000 * durationMs, performance.now() + ELAPSED_FACTOR_MAX * durationMs]
    const hasTime = (): boolean => ownUs() < endUs && performance.now() < endMs
    let [total, count] = [costOf(() => 0), 0]
    do {
      await arrange?.()
      const before = this.#read(pids)
      do {
        await run()
        count += runs
      } while (arrange === undefined && hasTime())
      const [after, sum] = [this.#read(pids), total]
      total = costOf(name => sum[name] + after[name] - before[name])
    } while (hasTime())
    total.cpuUs = Math.max(0, total.cpuUs - this.#idleUsPerMs * total.ms)
    return costOf(name => total[name] / count)
  }

  #read(pids: readonly number[]): Cost {
    const { pid } = process
    const exitedUs = 1000 * exitedChildrenCpuMs(pid)
    const othersUs = pids.reduce((sum, other) => sum + processUs(other), exitedUs) - threadUs(pid, this.#compiler)
    return { ...this.#counts, cpuUs: ownUs() + othersUs, ms: performance.now() }
  }
}
