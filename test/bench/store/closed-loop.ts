/**
 * A closed-loop load generator: each worker starts its next operation when the previous operation completes. Results
 * are collected in windows, and reported as medians over the windows.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { median, quantile } from '../samples.ts'

export interface LoopResult {
  /** The median over the windows. */
  readonly opsPerSecond: number
  /** The throughput of the slowest window. */
  readonly slowestOpsPerSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly p999Ms: number
  /** The total over all windows. */
  readonly operations: number
}

export interface Measurement extends LoopResult {
  /** Failed operations by cause, including those of the warm-up and those in flight at the end. */
  readonly errors: Readonly<Record<string, number>>
}

export interface LoopOptions {
  readonly concurrency: number
  readonly warmUpMs: number
  readonly windowMs: number
  readonly windows: number
  /** For a single window: extends it until the operations in flight have completed, so that slow operations count. */
  readonly drain?: boolean
  /** Called at the start of the first window, and at the end of the last, so that work after it is not charged to it. */
  readonly edge?: () => void
  /** If given, a failed operation is reported here and left out of the result, and the loop continues. */
  readonly onError?: (error: unknown) => void
}

/** A worker pauses after a failure, so that a server that refuses requests does not cause a busy loop. */
const PAUSE_AFTER_FAILURE_MS = 10

/** @throws an operation's error, after the other workers have stopped, unless `onError` is given */
export async function closedLoop(operation: () => Promise<unknown>, options: LoopOptions): Promise<LoopResult> {
  const { concurrency, warmUpMs, windowMs, windows, drain = false, edge, onError } = options
  const tookMs: number[][] = Array.from({ length: windows }, () => [])
  const beganMs = performance.now() + warmUpMs
  const endsMs = beganMs + windowMs * windows
  let failed: unknown
  const worker = async (): Promise<void> => {
    for (;;) {
      const before = performance.now()
      if (before >= endsMs || failed !== undefined) return
      try {
        await operation()
      } catch (error) {
        if (onError === undefined) {
          failed = error
          return
        }
        onError(error)
        await delay(PAUSE_AFTER_FAILURE_MS)
        continue
      }
      const after = performance.now()
      if (after >= beganMs) tookMs[drain ? 0 : Math.floor((after - beganMs) / windowMs)]?.push(after - before)
    }
  }
  const workers = Promise.all(Array.from({ length: concurrency }, worker))
  await delay(warmUpMs)
  edge?.()
  const leftMs = Math.max(0, endsMs - performance.now())
  await (drain ? workers : Promise.race([workers, delay(leftMs, undefined, { ref: false })]))
  const elapsedMs = performance.now() - beganMs
  edge?.()
  await workers
  if (failed !== undefined) throw failed
  return summarize(
    tookMs.map(times => times.sort((a, b) => a - b)),
    drain ? elapsedMs : windowMs
  )
}

/** Runs a closed loop that counts failed operations and continues. */
export async function measure(operation: () => Promise<unknown>, options: LoopOptions): Promise<Measurement> {
  const errors: Record<string, number> = {}
  const onError = (error: unknown): void => {
    const { code, name } = error as { code?: unknown; name: string }
    const cause = typeof code === 'string' ? code : name
    errors[cause] = (errors[cause] ?? 0) + 1
  }
  return { ...(await closedLoop(operation, { ...options, onError })), errors }
}

/** @param sorted the latencies of each window in milliseconds, in ascending order */
export function summarize(sorted: readonly (readonly number[])[], windowMs: number): LoopResult {
  const over = (value: (times: readonly number[]) => number): number => median(sorted.map(value))
  return {
    opsPerSecond: over(times => (times.length / windowMs) * 1000),
    slowestOpsPerSecond: (Math.min(...sorted.map(({ length }) => length)) / windowMs) * 1000,
    p50Ms: over(times => quantile(times, 0.5)),
    p99Ms: over(times => quantile(times, 0.99)),
    p999Ms: over(times => quantile(times, 0.999)),
    operations: sorted.reduce((sum, { length }) => sum + length, 0)
  }
}
