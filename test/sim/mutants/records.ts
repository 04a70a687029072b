/** Mutants of what moving a record involves: the batch in one buffer, the check of a copy (rule D6), and the limiter. */
import { type Mutant, mutantsOf } from './mutant.ts'

const SCRUB = 'test/sim/store/failures/scrub.test.ts'
const SENT_TEST = 'test/unit/store/server/log/sent-items.test.ts'
const CHECK = { rule: 'D6', file: 'store/server/scrub/copy-check.ts', test: SCRUB }
const SENT = { rule: 'D6', file: 'store/server/log/sent-items.ts', test: SENT_TEST }
const LIMIT = { rule: 'S18', test: 'test/sim/store/rebalance/replica-count.test.ts' }
const BATCH = { rule: 'S8', test: 'test/unit/store/server/storage/database/checkpoints.test.ts' }

const mutant = mutantsOf('records')

export const RECORD_MUTANTS: readonly Mutant[] = [
  mutant('a witness confirms any copy', CHECK, 'return isSame', 'return true'),
  mutant('a witness reads its values', CHECK, 'skipsValues: true', 'skipsValues: false'),
  mutant('only one of two copies is checked', CHECK, '!earlier.every(copy => copy.agreesWith(latest))', 'false'),
  mutant('keys that changed during the transfer are compared', CHECK, '[changed, changedIn', '[changedIn'),
  mutant(
    'a copy needs no witness',
    { ...CHECK, file: 'store/server/scrub/scrubber.ts' },
    'majorityOf(leader.group.members.length) - 1',
    '0'
  ),
  mutant(
    'a copy that differs counts as intact if its leader is',
    { ...CHECK, file: 'store/server/replication/transfer/handover.ts' },
    'sender.forgetSent(copiesDiffer)',
    'sender.forgetSent(false)'
  ),
  mutant('a chunk may be sent twice', SENT, 'this.#isComplete || !sameKey(after, this.#cursor)', 'false'),
  mutant('the changed keys have no limit', SENT, 'changed.size > SENT_MAX.changedKeys', 'false'),
  mutant('the fingerprints have no limit', SENT, 'this.#pages.length >= SENT_MAX.pages', 'false'),
  mutant(
    'a raised replica count is a repair',
    { ...LIMIT, file: 'store/server/partitions/transfers/transfer-schedule.ts' },
    'placement.replicas > replicasBefore',
    'false'
  ),
  mutant(
    'the log waits for a whole checkpoint',
    { ...BATCH, file: 'store/server/storage/database/store-index.ts' },
    'this.#onRoom?.()',
    ''
  ),
  mutant(
    'the memtable that is being written does not hold back the log',
    { ...BATCH, file: 'store/server/storage/database/store-index.ts' },
    'this.#frozenLeft = isLast ? 0 :',
    'this.#frozenLeft = true ? 0 :'
  ),
  mutant(
    'a replica is registered only with its first record',
    { ...BATCH, file: 'store/server/storage/database/store-index.ts' },
    'of memtable.replicas)',
    'of memtable.replicas.slice(0, 1))'
  )
]
