/** Background client load, for benchmarks that measure how another activity affects clients. */
import { setTimeout as delay } from 'node:timers/promises'
import { quantile } from '../samples.ts'

/**
 * How long clients run before their baseline is measured. Until the JIT compiler has optimized the request path, nodes
 * serve a fraction of their normal rate, and a baseline from that time hides most of a disturbance.
 */
export const WARM_UP_MS = 10_000

export interface TrafficSample {
  readonly opsPerSecond: number
  readonly p99Ms: number
  readonly failed: number
}

export class Traffic {
  readonly #workers: Promise<void[]>
  #stopped = false
  #sinceMs = performance.now()
  #tookMs: number[] = []
  #failed = 0

  /**
   * @param intervalMs minimum time between the starts of two operations of one worker; the pause is not part of the
   * latency
   */
  constructor(operation: () => Promise<unknown>, workers: number, intervalMs = 0) {
    this.#workers = Promise.all(
      Array.from({ length: workers }, async () => {
        while (!this.#stopped) {
          const began = performance.now()
          try {
            await operation()
            this.#tookMs.push(performance.now() - began)
          } catch (error) {
            if (!('code' in (error as object))) throw error
            this.#failed++
          }
          const pauseMs = began + intervalMs - performance.now()
          if (pauseMs > 0) await delay(pauseMs)
        }
      })
    )
  }

  /** Returns the figures since the previous call. */
  take(): TrafficSample {
    const now = performance.now()
    const sorted = this.#tookMs.sort((a, b) => a - b)
    const sample = {
      opsPerSecond: (sorted.length / (now - this.#sinceMs)) * 1000,
      p99Ms: quantile(sorted, 0.99),
      failed: this.#failed
    }
    this.#sinceMs = now
    this.#tookMs = []
    this.#failed = 0
    return sample
  }

  /** Waits for the operations in flight. */
  async stop(): Promise<void> {
    this.#stopped = true
    await this.#workers
  }
}
