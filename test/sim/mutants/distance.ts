/** Mutants of how calls, watches, scans, services and joins cope with distance and thin links. */
import type { Mutant } from './mutant.ts'

export const DISTANCE_MUTANTS: readonly Mutant[] = [
  {
    name: 'distance: reads ignore distance',
    rule: 'S10',
    file: 'store/client/routing/distances.ts',
    find: 'return !isFar',
    replace: 'return true',
    test: 'test/sim/store/liveness/nearby.test.ts'
  },
  {
    name: 'distance: a far replica is never measured again',
    rule: 'S10',
    file: 'store/client/routing/distances.ts',
    find: 'isFar || node.isInDoubt',
    replace: 'node.isInDoubt',
    test: 'test/sim/store/liveness/nearby.test.ts'
  },
  {
    name: 'distance: a worker takes distance for an outage',
    rule: 'Q11',
    file: 'store/client/calls/blame.ts',
    find: 'Math.floor(roundTripMs)',
    replace: '0 * roundTripMs',
    test: 'test/unit/store/client/queue/faults.test.ts'
  },
  {
    name: 'distance: a large attempt times out while its parts travel',
    rule: 'X10',
    file: 'store/server/replication/leader/transactions/coordinator.ts',
    find: 'asked.size === 0 ||',
    replace: 'asked.size >= 0 ||',
    test: 'test/sim/store/liveness/thin-links.test.ts'
  },
  {
    name: 'distance: a large attempt keeps its locks for a dead participant',
    rule: 'X10',
    file: 'store/server/replication/leader/transactions/coordinator.ts',
    find: 'if (hasStalled || ',
    replace: 'if (',
    test: 'test/unit/store/server/replication/leader/transactions/transactions.test.ts'
  },
  {
    name: 'distance: a large attempt keeps its locks without progress',
    rule: 'X10',
    file: 'store/server/replication/leader/transactions/coordinator.ts',
    find: 'timeoutMs * IDLE_SHARE',
    replace: 'timeoutMs * IDLE_SHARE * Infinity',
    test: 'test/sim/store/liveness/thin-links.test.ts'
  },
  {
    name: 'distance: a large transaction is resent during its finishes',
    rule: 'X7',
    file: 'store/server/replication/leader/transactions/decisions.ts',
    find: 'failedAt >= dueAt',
    replace: 'failedAt < dueAt',
    test: 'test/sim/store/liveness/thin-links.test.ts'
  },
  {
    name: 'distance: the probe of a call overtakes it',
    rule: 'X10',
    file: 'store/server/node/calls/call-exchange.ts',
    find: 'PROBE }, call.stream)',
    replace: 'PROBE }, 0)',
    test: 'test/sim/store/liveness/thin-links.test.ts'
  },
  {
    name: 'distance: a call at a leader without a quorum never ends',
    rule: 'X10',
    file: 'store/server/node/calls/local-calls.ts',
    find: 'silentMs + REVIEW_MS / 2',
    replace: 'REVIEW_MS / 2',
    test: 'test/unit/store/server/node/calls/local-calls.test.ts'
  },
  {
    name: 'distance: a watch drops a stream whose data is moving',
    rule: 'S24',
    file: 'store/client/watch/stream.ts',
    find: 'aliveAt > since',
    replace: 'aliveAt > Infinity',
    test: 'test/sim/store/liveness/thin-links.test.ts'
  },
  {
    name: 'distance: a timer resends the state of a service',
    rule: 'T8',
    file: 'store/service/ownership-protocol.ts',
    find: '> UNPROBED_BYTES_MAX',
    replace: '> Infinity',
    test: 'test/sim/store/liveness/thin-links.test.ts'
  },
  {
    name: 'distance: a scan ignores the rate of its link',
    rule: 'S24',
    file: 'store/client/ranges/scan.ts',
    find: 'pace?.bytes ?? Infinity',
    replace: 'Infinity',
    test: 'test/sim/store/liveness/thin-links.test.ts'
  },
  {
    name: 'distance: every observer sends a joiner the configuration',
    rule: 'M11',
    file: 'membership/member/inbox.ts',
    find: 'configuration.recovery !== undefined && !history',
    replace: 'configuration.recovery === undefined || !history',
    test: 'test/sim/membership/thin-link.test.ts'
  },
  {
    name: 'distance: a joiner keeps asking for a configuration that is arriving',
    rule: 'M11',
    file: 'membership/joining/join-requests.ts',
    find: '< Math.min(this.#stallMs, now - sinceMs)',
    replace: '< Math.min(this.#stallMs, now - sinceMs, 0)',
    test: 'test/sim/membership/thin-link.test.ts'
  }
]
