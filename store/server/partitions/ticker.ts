/**
 * Drives the regular ticks of a node's replicas. While no replica is active, up to ten ticks run at once, sharing a
 * wakeup with another timer if possible. Waking an idle process costs more than the ticks themselves.
 *
 * While the timer fires late, four ticks run at once. The process is then saturated, its retry delays are stretched
 * anyway (../liveness/evidence/slowdown.ts), and ticks would only delay the work that ends the overload.
 *
 * Owns its timer.
 */
import { type CancelTimer, type Clock, latenessBeyondResolution } from '../../../membership/environment/index.ts'

/** Maximum number of ticks that run at once while no replica is active. */
const TICKS_AT_REST = 10
/** The number of ticks that run at once after the timer was late by `LATE_TICKS` twice in a row. */
const TICKS_WHEN_LATE = 4
const LATE_TICKS = 0.5

export class Ticker {
  readonly #clock: Clock
  readonly #tickMs: number
  readonly #work: (ticks: number) => boolean
  /** When the last ticks ran. */
  #lastMs = 0
  /** Number of ticks that the timer will run, or 0 if no timer is set. */
  #planned = 0
  /** How many times in a row the timer has been late. */
  #lateRuns = 0
  #lateMs = 0
  #dueMs = Infinity
  #cancel: CancelTimer = () => {}
  #stopped = false

  /** @param work runs a number of ticks, and returns false if no replica is active */
  constructor(clock: Clock, tickMs: number, work: (ticks: number) => boolean) {
    this.#clock = clock
    this.#tickMs = tickMs
    this.#work = work
  }

  /** True while ticks keep running late. A single pause, such as a garbage collection, does not count. */
  get isLate(): boolean {
    return this.#lateRuns >= 2
  }

  /** How late the timer last fired, in milliseconds, beyond its resolution. */
  get lateMs(): number {
    return this.#lateMs
  }

  /** The latest time at which the timer should fire. */
  get dueMs(): number {
    return this.#dueMs
  }

  /** The number of ticks that run at once while a replica is active. */
  get #ticksWhenBusy(): number {
    return this.isLate ? TICKS_WHEN_LATE : 1
  }

  start(): void {
    this.#lastMs = this.#clock.now()
    this.#plan(1)
  }

  /** Called when a replica becomes active. Moves the next tick forward to its regular time. */
  wakeEarly(): void {
    if (this.#planned <= this.#ticksWhenBusy) return
    const next = 1 + Math.floor((this.#clock.now() - this.#lastMs) / this.#tickMs)
    if (next < this.#planned) this.#plan(next)
  }

  stop(): void {
    this.#stopped = true
    this.#cancel()
  }

  #plan(ticks: number): void {
    this.#cancel()
    this.#planned = ticks
    const slackMs = ticks === TICKS_AT_REST ? (ticks - 1) * this.#tickMs : 0
    const waitMs = this.#lastMs + ticks * this.#tickMs - slackMs - this.#clock.now()
    this.#dueMs = this.#clock.now() + Math.max(0, waitMs) + slackMs
    this.#cancel = this.#clock.setTimer(
      Math.max(0, waitMs),
      () => {
        const now = this.#clock.now()
        const passed = Math.min(ticks, Math.max(1, Math.round((now - this.#lastMs) / this.#tickMs)))
        const behindMs = latenessBeyondResolution(this.#clock, now - this.#lastMs - ticks * this.#tickMs)
        this.#lateRuns = behindMs >= LATE_TICKS * this.#tickMs ? this.#lateRuns + 1 : 0
        this.#lateMs = latenessBeyondResolution(this.#clock, now - this.#dueMs)
        this.#dueMs = Infinity
        this.#planned = 0
        this.#lastMs = now
        const isBusy = this.#work(passed)
        if (!this.#stopped) this.#plan(isBusy ? this.#ticksWhenBusy : TICKS_AT_REST)
      },
      slackMs
    )
  }
}
