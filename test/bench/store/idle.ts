/**
 * Benchmark: the CPU and memory use of three idle nodes, compared with an empty Node.js process.
 *
 * Only the second half of the run counts, because V8 is still compiling and releasing memory during the first minute.
 * `residentMiB` includes the shared pages of the Node.js executable, and `allocatedMiB` is the process's private
 * memory.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { UsageError } from '../../program.ts'
import { median, rounded } from '../samples.ts'
import { cpuTimeMs } from './cpu-time.ts'
import { memoryOf } from './process-memory.ts'
import { PARTITIONS } from '../partition-count.ts'

/** The figures for nodes are medians. */
export interface IdleRow {
  readonly process: 'node of a cluster' | 'empty Node.js'
  readonly cpuMsPerSecond: number
  readonly residentMiB: number
  readonly allocatedMiB: number
}

const NODES = 3

async function measure(name: IdleRow['process'], pids: readonly number[], seconds: number): Promise<IdleRow> {
  const halfSeconds = seconds / 2
  await delay(halfSeconds * 1000)
  const beforeMs = pids.map(pid => cpuTimeMs(pid)!)
  await delay(halfSeconds * 1000)
  const memories = pids.map(memoryOf)
  return {
    process: name,
    cpuMsPerSecond: rounded(median(pids.map((pid, index) => (cpuTimeMs(pid)! - beforeMs[index]!) / halfSeconds))),
    residentMiB: median(memories.map(({ resident }) => resident)),
    allocatedMiB: median(memories.map(({ allocated }) => allocated))
  }
}

/** @throws {UsageError} outside Linux */
export async function idleBench(seconds = 120): Promise<IdleRow[]> {
  if (process.platform !== 'linux') throw new UsageError('idle needs Linux: it reads its figures from /proc')
  const cluster = await ProcessCluster.form({ nodes: NODES, partitions: PARTITIONS })
  // The process exits when its stdin closes, so it cannot outlive this process.
  const empty = spawn(process.execPath, ['--eval', 'process.stdin.resume()'], { stdio: ['pipe', 'ignore', 'inherit'] })
  const ended = once(empty, 'exit')
  try {
    const pids = Array.from({ length: NODES }, (_, index) => cluster.node(index).pid)
    return await Promise.all([
      measure('node of a cluster', pids, seconds),
      measure('empty Node.js', [empty.pid!], seconds)
    ])
  } finally {
    empty.stdin.end()
    await Promise.all([ended, cluster.close()])
  }
}
