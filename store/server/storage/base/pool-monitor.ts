/**
 * Finds out whether a slow write of the log waited for a thread of libuv's pool or for the disk.
 *
 * libuv does not report how long a request was queued. So the monitor queues a probe next to the write: a task that
 * needs a thread, but no disk. The pool is to blame if both waited long and then finished together. A write that spent
 * its time on the disk, or that bypassed the pool through io_uring or a plugin, does not finish with its probe.
 *
 * A slow disk can fill the pool with the nodes' own requests. These are counted, and a probe is only sent while they
 * leave half of the threads free. The queue is first in, first out, so later requests cannot delay the probe.
 *
 * Waits are counted in timer ticks, not in elapsed time. A blocked event loop or a suspended process misses its ticks.
 *
 * Owns: one timer, which runs only while the log is being written.
 */
import { ShortSet } from '../../../base/short-map.ts'
import type { Clock } from '../../../../membership/environment/index.ts'
import { asError, type Completion } from './completions.ts'

const TICK_MS = 20
/** A write is slow once it has been in flight for a whole tick. */
const SLOW_TICKS = 2
/** A shorter wait for a thread is not worth a warning. */
const WAIT_TICKS_MIN = 5
/** The write and its probe have finished together if the gap is at most this share of the time that both waited. */
const GAP_SHARE_MAX = 1 / 3

export interface PoolComponents {
  readonly clock: Pick<Clock, 'setTimer'>
  /** Queues a task that takes no time. */
  readonly probe: (done: () => void) => void
  /** Its only element is the number of the nodes' own requests in flight. Threads may share it. */
  readonly ownRequests: Int32Array
  /** The pool has at least this many threads. */
  readonly threads: number
}

/** Starts one request to the pool, and returns its promise. */
export type PoolRequest = <Result>(start: () => Promise<Result>) => Promise<Result>

/** Like `PoolRequest`, with callbacks. `done` also gets an error that `start` throws. */
export type PoolCall = <Result>(start: (ended: Completion<Result>) => void, done: Completion<Result>) => void

/** All times are tick numbers. */
interface Write {
  readonly report: () => void
  readonly startedAt: number
  endedAt?: number
  probeStartedAt?: number
  probeEndedAt?: number
}

export class PoolMonitor {
  readonly #components: PoolComponents
  /** The writes that are in flight, or whose probe is. */
  readonly #writes = new ShortSet<Write>()
  #ticks = 0
  #isTicking = false

  constructor(components: PoolComponents) {
    this.#components = components
  }

  /** Runs a request of a node, so that it is not mistaken for the application's work. */
  readonly own: PoolRequest = start => {
    this.#reserve()
    try {
      const request = start()
      request.then(this.#release, this.#release)
      return request
    } catch (error) {
      this.#release()
      throw error
    }
  }

  /** Like `own`, with callbacks. */
  readonly ownCall: PoolCall = (start, done) => {
    const ended: typeof done = (error, result) => {
      this.#release()
      done(error, result)
    }
    this.#reserve()
    try {
      start(ended)
    } catch (error) {
      ended(asError(error))
    }
  }

  /**
   * Returns a function like `ownCall` for the writes of one log. `delayed` is called once, when the pool has delayed one.
   */
  watch(delayed: () => void): PoolCall {
    let hasReported = false
    let wasSlow = true
    const report = (): void => {
      if (!hasReported) delayed()
      hasReported = true
    }
    return (start, done) => {
      if (hasReported) return this.ownCall(start, done)
      const write: Write = { report, startedAt: this.#ticks }
      this.#writes.add(write)
      this.#keepTicking()
      // A probe ahead of the write measures its wait exactly, but is too costly for every write.
      if (wasSlow) this.#probe(write)
      this.ownCall(start, (error, result) => {
        write.endedAt = this.#ticks
        wasSlow = write.endedAt - write.startedAt >= SLOW_TICKS
        this.#judge(write)
        done(error, result)
      })
    }
  }

  /** How many more own requests may start before a probe would prove nothing. */
  get #room(): number {
    return Math.floor(this.#components.threads / 2) - Atomics.load(this.#components.ownRequests, 0)
  }

  /** Counts an own request. If it takes the last room, this is the last chance to probe. */
  #reserve(): void {
    if (this.#room === 0) for (const write of this.#writes.values()) this.#probe(write)
    Atomics.add(this.#components.ownRequests, 0, 1)
  }

  readonly #release = (): void => {
    Atomics.sub(this.#components.ownRequests, 0, 1)
  }

  #probe(write: Write): void {
    if (write.probeStartedAt !== undefined || this.#room < 0) return
    write.probeStartedAt = this.#ticks
    this.#components.probe(() => {
      write.probeEndedAt = this.#ticks
      this.#judge(write)
    })
  }

  #judge(write: Write): void {
    const { endedAt, probeStartedAt, probeEndedAt } = write
    if (probeStartedAt === undefined) this.#writes.delete(write)
    if (probeStartedAt === undefined || probeEndedAt === undefined || endedAt === undefined) return
    this.#writes.delete(write)
    const waited = Math.min(endedAt, probeEndedAt) - probeStartedAt
    if (waited >= WAIT_TICKS_MIN && Math.abs(endedAt - probeEndedAt) <= waited * GAP_SHARE_MAX) write.report()
  }

  #keepTicking(): void {
    if (this.#isTicking || this.#writes.size === 0) return
    this.#isTicking = true
    this.#components.clock.setTimer(TICK_MS, () => {
      this.#isTicking = false
      this.#ticks++
      for (const write of this.#writes.values()) if (this.#ticks - write.startedAt >= SLOW_TICKS) this.#probe(write)
      this.#keepTicking()
    })
  }
}
