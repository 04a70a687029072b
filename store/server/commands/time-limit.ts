/**
 * The time limit of one run of a command, which does not count the pauses of its node.
 *
 * A run is observed by a timer and whenever it uses its store. A long gap between two observations is a *stall*: the
 * process was suspended, or some code blocked the event loop. A stall counts as a short step, so that a run still ends
 * on a node that is always late. It counts with its CPU time only if it ends in the command's own code, which has then
 * probably caused it. That cannot be known, so the runner repeats a run that has timed out after a stall, once.
 *
 * Owns its timer.
 */
import type { CancelTimer, Clock } from '../../../membership/environment/index.ts'

/** The number of times that the timer fires within the limit. A gap of over two of its intervals is a stall. */
const TICKS = 16

/** Hands out the CPU time of the node's thread, so that only one of the runs that see a stall is charged for it. */
export class CpuMeter {
  readonly #clock: Clock
  #takenAt = -Infinity
  #takenMs = 0

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Returns the CPU time since it was last taken, or 0 if that was within `intervalMs`. Reading it is a system call. */
  take(now: number, intervalMs: number): number {
    if (now - this.#takenAt < intervalMs) return 0
    const beforeMs = this.#takenMs
    this.#takenAt = now
    this.#takenMs = this.#clock.cpuMs?.() ?? 0
    return this.#takenMs - beforeMs
  }
}

export class TimeLimit {
  readonly #clock: Clock
  readonly #cpu: CpuMeter
  readonly #tickMs: number
  readonly #onExceeded: () => void
  #leftMs: number
  #observedAt: number
  #hasStalled = false
  /** The number of pending requests to other partitions. */
  #waits = 0
  #cancelTick: CancelTimer

  constructor(clock: Clock, cpu: CpuMeter, limitMs: number, onExceeded: () => void) {
    this.#clock = clock
    this.#cpu = cpu
    this.#tickMs = limitMs / TICKS
    this.#onExceeded = onExceeded
    this.#leftMs = limitMs
    this.#observedAt = clock.now()
    cpu.take(this.#observedAt, this.#tickMs)
    this.#cancelTick = clock.setTimer(this.#tickMs, this.#tick)
  }

  get hasStalled(): boolean {
    return this.#hasStalled
  }

  /**
   * Counts the time since the last observation.
   * @param after whose code has just run
   * @returns true if the limit is exceeded
   */
  observe(after: 'command' | 'node'): boolean {
    const [now, stepMs] = [this.#clock.now(), 2 * this.#tickMs]
    const [gapMs, cpuMs] = [now - this.#observedAt, this.#cpu.take(now, this.#tickMs)]
    this.#observedAt = now
    this.#hasStalled ||= gapMs > stepMs
    if (this.#waits === 0 || after === 'command')
      this.#leftMs -= Math.min(gapMs, after === 'command' ? Math.max(stepMs, cpuMs) : stepMs)
    return this.#leftMs <= 0
  }

  /** Does not count the wait for another partition, whose failover would otherwise fail the command for good. */
  async excluding<Result>(request: () => Promise<Result>): Promise<Result> {
    this.observe('node')
    this.#waits++
    try {
      return await request()
    } finally {
      this.observe('node')
      this.#waits--
    }
  }

  cancel(): void {
    this.#cancelTick()
  }

  readonly #tick = (): void => {
    if (this.observe('node')) this.#onExceeded()
    else this.#cancelTick = this.#clock.setTimer(Math.min(this.#tickMs, Math.ceil(this.#leftMs)), this.#tick)
  }
}
