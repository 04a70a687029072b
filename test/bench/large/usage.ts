/**
 * What servers use, as the operating system reports it: disk space, bytes written and CPU. It does not depend on their
 * file layout.
 */
import { lstatSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { cpuTimeMs } from '../store/cpu-time.ts'

const BLOCK_BYTES = 512
const IDLE_POLL_MS = 400
/** A long quiet period is judged in this many parts, so that a short burst, such as a collection in V8, averages out. */
const QUIET_POLLS = 4
/** Servers count as idle when together they use no more than this share of one core. */
const IDLE_CORES = 0.15

export const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0)

/** The bytes that are allocated to a file or a directory tree, as `du` counts them. Files may be deleted meanwhile. */
export function diskBytes(path: string): number {
  try {
    const stats = lstatSync(path)
    return stats.isDirectory()
      ? sum(readdirSync(path).map(name => diskBytes(join(path, name))))
      : stats.blocks * BLOCK_BYTES
  } catch (error) {
    if ((error as { code?: unknown }).code === 'ENOENT') return 0
    throw error
  }
}

/** The bytes that processes have sent to the disk so far; undefined outside Linux. */
export function writtenBytes(pids: readonly number[]): number | undefined {
  if (process.platform !== 'linux') return undefined
  return sum(pids.map(pid => Number(/^write_bytes: (\d+)$/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1])))
}

/**
 * Waits until processes have finished their background work, such as compaction. Returns false at the timeout, and
 * outside Linux.
 * @param quietMs how long they must stay idle, because some of that work starts only after a delay
 */
export async function untilIdle(pids: readonly number[], timeoutMs: number, quietMs = 0): Promise<boolean> {
  if (process.platform !== 'linux') return false
  const usedMs = (): number => sum(pids.map(pid => cpuTimeMs(pid)!))
  const pollMs = Math.max(IDLE_POLL_MS, quietMs / QUIET_POLLS)
  const deadlineMs = performance.now() + timeoutMs
  let busyMs = performance.now()
  do {
    const [cpuBeforeMs, writtenBefore] = [usedMs(), writtenBytes(pids)!]
    await delay(pollMs)
    // A compaction that waits for a slow disk uses little CPU.
    if (usedMs() - cpuBeforeMs > IDLE_CORES * pollMs || writtenBytes(pids)! - writtenBefore >= 2 ** 20)
      busyMs = performance.now()
    else if (performance.now() - busyMs >= quietMs) return true
  } while (performance.now() < deadlineMs)
  return false
}
