/** Mutants of the timeouts that exclude local pauses. */
import type { Mutant } from './mutant.ts'

const PAUSES = { rule: 'S29', test: 'test/sim/store/liveness/local-pauses.test.ts' } as const

export const PAUSE_MUTANTS: readonly Mutant[] = [
  {
    ...PAUSES,
    name: 'pauses: a two-phase call counts a pause as silence',
    file: 'store/server/node/calls/call-exchange.ts',
    find: ' + this.#timer.pausedMs(call.aliveAt))',
    replace: ')',
    test: 'test/unit/store/server/node/calls/call-exchange.test.ts'
  },
  {
    ...PAUSES,
    name: 'pauses: a timer fires before the sockets are read',
    file: 'membership/environment/io-timeout.ts',
    find: 'overdueMs > LATE_MS',
    replace: 'overdueMs === Infinity'
  },
  {
    ...PAUSES,
    name: 'pauses: a process that is always late never times out',
    file: 'membership/environment/io-timeout.ts',
    find: 'this.#clock.now() + Math.max(STEP_MS, stepMs) + LATE_MS',
    replace: 'this.#clock.now()'
  }
]
