/**
 * Logs that the cluster cannot survive the loss of a machine or zone: once, and again only after the layout has been
 * safe in between.
 *
 * Owns the timer for the next check.
 */
import type { CancelTimer, Environment } from '../../../membership/environment/index.ts'
import { type Layout, layoutWarning } from '../../health/fault-tolerance.ts'

/** A missing node is replaced without a view change, so the notice polls for that. */
const CHECK_MS = 10_000

export class LayoutNotice {
  readonly #environment: Pick<Environment, 'clock' | 'log'>
  readonly #hasMissing: () => boolean
  #isLogged = false
  #cancel: CancelTimer = () => {}

  /** @param hasMissing true while a node is missing. The layout is then temporary, as in a rolling restart. */
  constructor(environment: Pick<Environment, 'clock' | 'log'>, hasMissing: () => boolean) {
    this.#environment = environment
    this.#hasMissing = hasMissing
  }

  changeView(layout: Layout): void {
    this.stop()
    const warning = layoutWarning(layout)
    if (this.#isLogged === (warning !== undefined)) return
    const { clock, log } = this.#environment
    const check = (): void => {
      if (this.#hasMissing()) {
        this.#cancel = clock.setTimer(CHECK_MS, check)
        return
      }
      this.#isLogged = warning !== undefined
      if (warning !== undefined) log.warn({ kind: 'failure-domain', next: warning.next }, warning.message)
    }
    check()
  }

  stop(): void {
    this.#cancel()
  }
}
