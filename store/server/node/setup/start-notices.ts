/**
 * Logs what a starting node is waiting for, when a step makes no progress. Membership reports its own waits for other
 * nodes.
 *
 * Owns one timer for each step in progress, until `stop`.
 */
import type { CancelTimer, Environment } from '../../../../membership/environment/index.ts'
import { WaitingNotice } from '../../../../membership/internal.ts'

/** A step that takes less time than this, or advances within it, is normal. */
const QUIET_MS = 5000
const CHECK_MS = 1000

export class StartNotices {
  readonly #environment: Pick<Environment, 'clock' | 'log'>
  readonly #timers = new Map<Promise<unknown>, CancelTimer>()
  #isStopped = false

  constructor(environment: Pick<Environment, 'clock' | 'log'>) {
    this.#environment = environment
  }

  /**
   * Watches a step, and returns its result.
   * @param what completes "waiting for"
   * @param progress returns a value that changes while a long step advances
   */
  during<Result>(what: string, step: Result | Promise<Result>, progress: () => unknown = () => 0): Promise<Result> {
    const result = Promise.resolve(step)
    if (this.#isStopped) return result
    const { clock, log } = this.#environment
    const startedAt = clock.now()
    const notice = new WaitingNotice(startedAt)
    let advanced = { to: progress(), at: startedAt }
    const check = (): void => {
      const now = clock.now()
      if (progress() !== advanced.to) advanced = { to: progress(), at: now }
      if (now - advanced.at >= QUIET_MS && notice.due(now) !== undefined)
        log.warn({ seconds: Math.round((now - startedAt) / 1000) }, `the start is waiting for ${what}`)
      this.#timers.set(result, clock.setTimer(CHECK_MS, check))
    }
    const end = (): void => {
      this.#timers.get(result)?.()
      this.#timers.delete(result)
    }
    this.#timers.set(result, clock.setTimer(CHECK_MS, check))
    result.then(end, end)
    return result
  }

  /** Ends the notices of all present and future steps. */
  stop(): void {
    this.#isStopped = true
    for (const cancel of this.#timers.values()) cancel()
    this.#timers.clear()
  }
}
