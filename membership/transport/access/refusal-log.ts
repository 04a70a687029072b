/**
 * Logs refused connections and requests at a limited rate, so that a stranger cannot fill the disk.
 *
 * Each token name has its own allowance, and all callers without a verified name share one. A flood from one caller
 * therefore hides no refusal of another.
 */
import type { Clock, Log } from '../../environment/environment.ts'
import { LogThrottle } from '../../environment/log-throttle.ts'

export class RefusalLog {
  readonly #lines: LogThrottle
  #count = 0

  constructor(components: { readonly clock: Pick<Clock, 'now'>; readonly log: Log }) {
    this.#lines = new LogThrottle(components)
  }

  /** The number of refusals so far, logged or not. */
  get count(): number {
    return this.#count
  }

  /** @param token the name of the caller's token, if its signature was verified */
  add(token: string | undefined, fields: Readonly<Record<string, unknown>>, message: string): void {
    this.#count++
    this.#lines.write(
      'warn',
      { action: 'refuse', ...(token === undefined ? {} : { token }), ...fields },
      message,
      token ?? ''
    )
  }
}
