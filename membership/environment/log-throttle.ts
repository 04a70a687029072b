/**
 * Limits the rate of log lines that a peer can cause, so that it can neither fill the disk nor keep the process busy.
 *
 * Each topic has its own allowance, so a flood of one hides no other.
 */
import type { Clock, Log } from './environment.ts'

const WINDOW_MS = 10_000
const LINES_PER_WINDOW = 10
/** Maximum number of topics with an allowance. The oldest is dropped first. */
const TOPICS_MAX = 1000

interface Allowance {
  startedAt: number
  lines: number
  /** The lines that were not logged since the last line. The next line reports their number. */
  suppressed: number
}

export class LogThrottle {
  readonly #components: { readonly clock: Pick<Clock, 'now'>; readonly log: Log }
  readonly #allowances = new Map<string, Allowance>()

  constructor(components: { readonly clock: Pick<Clock, 'now'>; readonly log: Log }) {
    this.#components = components
  }

  /** @param topic the message by default */
  write(
    level: 'info' | 'warn' | 'error',
    fields: Readonly<Record<string, unknown>>,
    message: string,
    topic = message
  ): void {
    const allowance = this.#allowanceOf(topic, this.#components.clock.now())
    if (allowance.lines === LINES_PER_WINDOW) {
      allowance.suppressed++
      return
    }
    const { suppressed } = allowance
    allowance.lines++
    allowance.suppressed = 0
    this.#components.log[level](suppressed > 0 ? { ...fields, suppressed } : fields, message)
  }

  #allowanceOf(topic: string, now: number): Allowance {
    let allowance = this.#allowances.get(topic)
    if (allowance === undefined) {
      if (this.#allowances.size === TOPICS_MAX) this.#allowances.delete(this.#allowances.keys().next().value!)
      this.#allowances.set(topic, (allowance = { startedAt: now, lines: 0, suppressed: 0 }))
    } else if (now - allowance.startedAt >= WINDOW_MS) {
      allowance.startedAt = now
      allowance.lines = 0
    }
    return allowance
  }
}
