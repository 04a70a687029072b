/**
 * Timeouts that exclude the time in which this process is paused: suspended, or blocked by a long event loop turn.
 *
 * After a pause, Node.js runs timers before it reads sockets. A plain timer could therefore give up on a response that
 * has already arrived, or on a request that has not even been sent. So a wait is a series of short timers, the process
 * reads its sockets in between, and a pause of any length counts as one of them. A process that is always late still
 * times out.
 *
 * This also gives the peer time. Node.js accepts one connection per event loop turn. When a whole cluster dials a busy
 * process, each connection waits one turn for every connection ahead of it. If all diallers gave up too early, the
 * process would accept only abandoned connections, and its cluster would never connect.
 *
 * Use `setIoTimeout` for one wait of a fixed length, and `IoTimer` for waits that count from a sign of life or share a
 * timer. Leases and the deadlines of users run in real time, and use neither.
 */
import type { CancelTimer, Clock } from './environment.ts'

/** The length of each timer in the series. */
const STEP_MS = 250
/** Minimum number of timers per timeout, however short it is. A handshake takes about half as many event loop turns. */
const STEPS_MIN = 8
/** Timers are this late without a pause. On Windows they fire only every 15.6 ms. */
const LATE_MS = 20
/** The number of pauses that an `IoTimer` remembers. A step lies between any two, so they span at least 16 s. */
const PAUSES_MAX = 64

/** Calls `onTimeout` after `timeoutMs`, not counting pauses, unless it is cancelled first. */
export function setIoTimeout(clock: Pick<Clock, 'setTimer'>, timeoutMs: number, onTimeout: () => void): CancelTimer {
  const steps = Math.max(STEPS_MIN, Math.ceil(timeoutMs / STEP_MS))
  let left = steps
  let cancel: CancelTimer
  const next = (): void => {
    cancel = clock.setTimer(timeoutMs / steps, () => {
      if (--left === 0) onTimeout()
      else next()
    })
  }
  next()
  return () => {
    cancel()
  }
}

/** Returns timers that are all I/O timeouts, for a `TimerSet` or for `unlessAborted`. */
export const ioTimeouts = (clock: Pick<Clock, 'setTimer'>): Pick<Clock, 'setTimer'> => ({
  setTimer: (timeoutMs, onTimeout) => setIoTimeout(clock, timeoutMs, onTimeout)
})

/** The pauses of this process, as far as a timer has seen them. */
export interface Pauses {
  /** For how long the process has been paused since a reading of its clock. */
  pausedMs(since: number): number
}

/**
 * The one timer of a module that waits for responses. It fires in real time, so that it can serve deadlines too, but
 * after a pause it first lets the process read its sockets. The module measures its waits with `elapsedMs`, or extends
 * them by `pausedMs`.
 */
export class IoTimer implements Pauses {
  readonly #clock: Pick<Clock, 'now' | 'setTimer'>
  readonly #onDue: (now: number) => void
  /** Oldest first. Invariant: length <= PAUSES_MAX, and no two overlap. */
  readonly #pauses: { readonly from: number; readonly to: number }[] = []
  #dueAt = Infinity
  /** The time from which the current step counts as a pause. Infinity if the timer is not set. */
  #pausedFrom = Infinity
  #cancelStep: CancelTimer = () => {}

  /** @param onDue receives the time, which is never before the due time, even if the clock's timer was early */
  constructor(clock: Pick<Clock, 'now' | 'setTimer'>, onDue: (now: number) => void) {
    this.#clock = clock
    this.#onDue = onDue
  }

  pausedMs(since: number): number {
    let pausedMs = Math.max(0, this.#clock.now() - Math.max(this.#pausedFrom, since))
    for (const { from, to } of this.#pauses) if (to > since) pausedMs += to - Math.max(from, since)
    return pausedMs
  }

  /** The time since a reading of the clock, not counting pauses. */
  elapsedMs(since: number): number {
    return this.#clock.now() - since - this.pausedMs(since)
  }

  /** Sets the timer for this time, unless it is set for an earlier one. */
  fireBy(dueAt: number): void {
    if (dueAt >= this.#dueAt) return
    this.cancel()
    this.#dueAt = dueAt
    this.#wait()
  }

  cancel(): void {
    this.#cancelStep()
    this.#endStep()
    this.#dueAt = Infinity
  }

  #wait(): void {
    const leftMs = Math.max(0, this.#dueAt - this.#clock.now())
    // A long wait starts with longer steps, so that an idle process rarely wakes up.
    const stepMs = leftMs > STEP_MS + LATE_MS ? Math.max(STEP_MS, leftMs / 2) : leftMs
    this.#startStep(stepMs, () => {
      const overdueMs = this.#clock.now() - this.#dueAt
      if (overdueMs > LATE_MS) this.#startStep(0, () => this.#fire())
      else if (overdueMs < 0 && stepMs < leftMs) this.#wait()
      else this.#fire()
    })
  }

  #fire(): void {
    const now = Math.max(this.#dueAt, this.#clock.now())
    this.#dueAt = Infinity
    this.#onDue(now)
  }

  #startStep(stepMs: number, then: () => void): void {
    this.#pausedFrom = this.#clock.now() + Math.max(STEP_MS, stepMs) + LATE_MS
    this.#cancelStep = this.#clock.setTimer(stepMs, () => {
      this.#endStep()
      then()
    })
  }

  #endStep(): void {
    const [from, to] = [this.#pausedFrom, this.#clock.now()]
    if (to > from && this.#pauses.push({ from, to }) > PAUSES_MAX) this.#pauses.shift()
    this.#pausedFrom = Infinity
  }
}
