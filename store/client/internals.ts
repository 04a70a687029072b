/** The key of the method through which backups and restores send their own requests over a client's connections. */
import type { Clock } from '../../membership/environment/index.ts'
import type { Runner } from './calls/runner.ts'

export const INTERNALS = Symbol('internals')

export interface ClientInternals {
  readonly runner: Runner
  readonly clock: Clock
  /** Aborted when the client closes. */
  readonly closing: AbortSignal
}
