/** Mutants of what an idle cluster costs, and of the cursors that outlive its entries. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('idle')
const where = (test: string) => (file: string) => ({
  rule: 'S37',
  file: `store/${file}.ts`,
  test: `test/${test}.test.ts`
})
const syncs = where('sim/store/costs/idle-syncs')
const cursors = where('sim/store/primitives/idle-cursors')
const keyless = where('unit/store/server/log/keyless')
const [ROUNDS, LOG] = [syncs('server/partitions/stamp-rounds'), keyless('server/log/log')]

export const IDLE_MUTANTS: readonly Mutant[] = [
  mutant('a stamp begins no round', ROUNDS, 'inMicrotask(() => this.#spread())', ''),
  mutant('a follower invites no leader', ROUNDS, 'this.#stampedAt.delete(store) invite(store)', ''),
  mutant(
    'each stamp has its own sync',
    syncs('server/partitions/disk/node-disk'),
    '#writer.persistLater(',
    '#writer.persist('
  ),
  mutant(
    'applying a stamp takes a batch',
    syncs('server/replication/state/disk'),
    'data.applying + 1',
    'data.applying'
  ),
  mutant(
    'stamps are rare',
    syncs('server/replication/leader/guards/expiry'),
    'options.expiryStampMs - this.#stampTimes.gatherMs',
    '2 * options.expiryStampMs'
  ),
  mutant(
    'a request waits for a round',
    syncs('server/replication/leader/leader'),
    'this.members.hurry(this.#state.now)',
    ''
  ),
  mutant(
    'the last stamp is never recorded as applied',
    where('unit/store/server/replication/leader/guards/expiry')('server/replication/replica'),
    'this.disk.tick(now)',
    ''
  ),
  mutant('a stale range is adopted', LOG, 'range?.to === this.compactedIndex', 'range !== undefined'),
  mutant('a range passes an evicted change', LOG, 'return this.#archive.isKeylessAt(seq)', 'return true'),
  mutant('a range is extended across a change', LOG, 'if (from === compactedIndex) from =', 'from ='),
  mutant(
    'a stream skips compacted changes',
    cursors('server/node/watch/publisher'),
    'data.log.hasCompactedChangesAfter(position)',
    'false'
  ),
  mutant('a restart drops the range', cursors('server/replication/state/replica-state'), 'state.keyless', 'undefined'),
  mutant('a transfer drops the range', cursors('server/replication/transfer/receiver'), 'message.keyless', 'undefined')
]
