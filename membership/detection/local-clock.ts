/**
 * A clock that excludes the time during which this process was stalled, so that a slow process does not suspect healthy
 * members.
 *
 * When a timer fires late, responses have been waiting unread in the sockets for just as long, so that time must not
 * count towards any timeout. Dadgar et al., "Lifeguard: Local Health Awareness for More Accurate Failure Detection"
 * (DSN 2018), extend timeouts for the same reason. The clock runs at no less than 1/8 of real time (rule M10), so a
 * process that is always late still detects failures, decides and retries.
 *
 * Pure: real time is an argument.
 */
/** The minimum speed of this clock relative to real time. */
const RATE_MIN = 1 / 8
/** Timers are always slightly late. Delays up to this are ignored. */
const TOLERANCE_MS = 5
/** The number of stalls that `realTimeOf` knows. */
const STALLS_MAX = 256

/** @internal */
export class LocalClock {
  /** Invariant: never decreases, and grows by at most 7/8 of the real time between two readings. */
  #lostMs = 0
  #lastMs: number | undefined
  /** When the pending timer is due, in real time; Infinity if there is none. */
  #dueMs = Infinity
  /** The latest stalls, oldest first: the local time at which each ended, and the time excluded before it. */
  readonly #stalls: { readonly endMs: number; readonly lostBeforeMs: number }[] = []

  /** The total time excluded so far. */
  get lostMs(): number {
    return this.#lostMs
  }

  /**
   * Converts real time, which must be monotonic, to local time.
   * @param resolutionMs how late a timer may be although the process is idle
   */
  read(realMs: number, resolutionMs = 0): number {
    const lastMs = this.#lastMs ?? realMs
    this.#lastMs = realMs
    const lateMs = realMs - Math.max(this.#dueMs, lastMs)
    if (lateMs > TOLERANCE_MS + resolutionMs) {
      const lostBeforeMs = this.#lostMs
      this.#lostMs += Math.min(lateMs, (realMs - lastMs) * (1 - RATE_MIN))
      if (this.#stalls.push({ endMs: realMs - this.#lostMs, lostBeforeMs }) > STALLS_MAX) this.#stalls.shift()
    }
    return realMs - this.#lostMs
  }

  /** Converts a recent reading back to real time. Any time that leaves the machine must be converted. */
  realTimeOf(localMs: number): number {
    return localMs + (this.#stalls.find(({ endMs }) => endMs > localMs)?.lostBeforeMs ?? this.#lostMs)
  }

  /** Registers a timer for a local time, and returns the real time at which to fire it. */
  expect(localMs: number): number {
    this.#dueMs = localMs + this.#lostMs
    return this.#dueMs
  }
}
