/**
 * Logs refused connections and requests at a limited rate, so that a stranger cannot fill the disk.
 *
 * Each token name has its own allowance, and all callers without a verified name share one. A flood from one caller
 * therefore hides no refusal of another.
 */
import type { Clock, Log } from '../../environment/environment.ts'

const WINDOW_MS = 10_000
const LINES_PER_WINDOW = 10
/** Maximum number of names with an allowance. The oldest is dropped first. */
const NAMES_MAX = 1000

interface Allowance {
  startedAt: number
  lines: number
  /** The refusals that were not logged since the last line. The next line reports their number. */
  suppressed: number
}

export class RefusalLog {
  readonly #components: { readonly clock: Pick<Clock, 'now'>; readonly log: Log }
  readonly #allowances = new Map<string | undefined, Allowance>()
  #count = 0

  constructor(components: { readonly clock: Pick<Clock, 'now'>; readonly log: Log }) {
    this.#components = components
  }

  /** The number of refusals so far, logged or not. */
  get count(): number {
    return this.#count
  }

  /** @param token the name of the caller's token, if its signature was verified */
  add(token: string | undefined, fields: Readonly<Record<string, unknown>>, message: string): void {
    this.#count++
    const allowance = this.#allowanceOf(token, this.#components.clock.now())
    if (allowance.lines === LINES_PER_WINDOW) {
      allowance.suppressed++
      return
    }
    const { suppressed } = allowance
    allowance.lines++
    allowance.suppressed = 0
    this.#components.log.warn(
      { action: 'refuse', ...(token === undefined ? {} : { token }), ...fields, ...(suppressed > 0 && { suppressed }) },
      message
    )
  }

  #allowanceOf(token: string | undefined, now: number): Allowance {
    let allowance = this.#allowances.get(token)
    if (allowance === undefined) {
      if (this.#allowances.size === NAMES_MAX) this.#allowances.delete(this.#allowances.keys().next().value)
      this.#allowances.set(token, (allowance = { startedAt: now, lines: 0, suppressed: 0 }))
    } else if (now - allowance.startedAt >= WINDOW_MS) {
      allowance.startedAt = now
      allowance.lines = 0
    }
    return allowance
  }
}
