/** Mutants of the rule that downtime counts toward TTLs (S40). */
import { type Mutant, mutantsOf } from './mutant.ts'

const LEADER = 'store/server/replication/leader'
const DOWNTIME = { rule: 'S40', test: 'test/sim/store/failures/downtime.test.ts' }
const CLOCK = { ...DOWNTIME, file: `${LEADER}/guards/partition-clock.ts` }
const VOTE = { ...DOWNTIME, file: `${LEADER}/guards/clock-vote.ts` }
const EXPIRY = { ...DOWNTIME, file: `${LEADER}/guards/expiry.ts` }

const mutant = mutantsOf('downtime')

export const DOWNTIME_MUTANTS: readonly Mutant[] = [
  mutant('a new leader skips nothing', CLOCK, 'this.#base += Math.max(0, ms)', ''),
  mutant('the clock that is furthest ahead wins', VOTE, '(votes.length - 1) >> 1', 'votes.length - 1'),
  mutant('a clock that has run backwards keeps its vote', VOTE, 'votes.length === 2 && !isPossible(first)', 'false'),
  mutant(
    'a step of a peer goes unnoticed',
    { ...DOWNTIME, file: 'store/server/replication/state/wall-clocks.ts' },
    "this.#components.send(store, { kind: 'stepped' })",
    ''
  ),
  mutant('TTLs of level 5 get no record', EXPIRY, 'records.some(({ key }) => !isInternalKey(key))', 'false'),
  mutant(
    'a prepared TTL starts after the outage',
    EXPIRY,
    'skippedAfter(this.skips, preparedAt)',
    '0 * skippedAfter([], 0)'
  ),
  mutant(
    'a skip shortens leases',
    { ...DOWNTIME, file: 'store/protocol/records/clock-record.ts' },
    'expires + skippedAfter(skips, seq)',
    'expires + 0 * seq'
  ),
  mutant('the sweep forgets an extended lease', EXPIRY, 'this.#extended.set(record, deadline)', '')
]
