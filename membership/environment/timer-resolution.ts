/**
 * Measures the resolution of a clock's timers, so that a coarse timer is not mistaken for a busy event loop.
 *
 * Windows wakes an idle process only at a tick of the system, every 15.6 ms, so its timers are late by up to that much
 * without any load. Short timers that are set one after another show this: each takes one tick, whatever its delay. A
 * busy event loop does not pass for that, because it is not idle during the wait.
 *
 * Owns one timer while it measures.
 */
import type { CancelTimer, Clock } from './environment.ts'

/** The resolutions that are recognized. Finer ones do no harm. */
const COARSE_MS = Object.freeze({ min: 8, max: 20 })
const JITTER_MS = 2
/** They differ by more than the jitter, so timers that are all equally late do not take equally long. */
const DELAYS_MS = [1, 5] as const
/** This many timers in a row must agree. A message wakes the process between two ticks, and so breaks the run. */
const RUN_LENGTH = 5
const TIMERS_MAX = 32
/** The time between two measurements. */
const PAUSE_MS = Object.freeze({ exact: 3000, coarse: 30_000 })

const resolutions = new WeakMap<Clock, number>()

/** How late the timers of an idle process may be. It is 0 unless a `ResolutionMeter` has found them to be coarse. */
export const timerResolutionMs = (clock: Clock): number => resolutions.get(clock) ?? 0

/** The part of a timer's lateness that the resolution does not explain. */
export const latenessBeyondResolution = (clock: Clock, lateMs: number): number =>
  Math.max(0, lateMs - timerResolutionMs(clock))

interface Wait {
  readonly delayMs: number
  readonly tookMs: number
  readonly busyMs: number
}

/** Returns undefined if the waits prove nothing. */
function resolutionOf(run: readonly Wait[]): number | undefined {
  if (run.length < RUN_LENGTH) return undefined
  if (run.every(({ delayMs, tookMs }) => tookMs - delayMs <= JITTER_MS)) return 0
  const times = run.map(({ tookMs }) => tookMs)
  const [least, most] = [Math.min(...times), Math.max(...times)]
  const isSteady = least >= COARSE_MS.min && most <= COARSE_MS.max && most - least <= JITTER_MS
  return isSteady && run.every(({ busyMs }) => busyMs <= JITTER_MS) ? most : undefined
}

export class ResolutionMeter {
  readonly #clock: Clock
  #measuredAt = -Infinity
  #cancel: CancelTimer = () => {}

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Called when a timer has fired. A process whose timers have always been punctual never measures. */
  fired(lateMs: number): void {
    const state = timerResolutionMs(this.#clock) === 0 ? 'exact' : 'coarse'
    if (state === 'exact' && (lateMs <= JITTER_MS || lateMs > COARSE_MS.max)) return
    const now = this.#clock.now()
    if (now - this.#measuredAt < PAUSE_MS[state]) return
    this.#measuredAt = now
    this.#cancel()
    this.#measure([])
  }

  stop(): void {
    this.#cancel()
  }

  #measure(waits: Wait[]): void {
    const clock = this.#clock
    const delayMs = DELAYS_MS[waits.length % DELAYS_MS.length]!
    const [startedAt, busyBeforeMs] = [clock.now(), clock.busyMs?.() ?? 0]
    this.#cancel = clock.setTimer(delayMs, () => {
      waits.push({ delayMs, tookMs: clock.now() - startedAt, busyMs: (clock.busyMs?.() ?? 0) - busyBeforeMs })
      const resolutionMs = resolutionOf(waits.slice(-RUN_LENGTH))
      if (resolutionMs !== undefined) resolutions.set(clock, resolutionMs)
      else if (waits.length < TIMERS_MAX) this.#measure(waits)
    })
  }
}
