/** Mutants of the removal of overdue values that requests meet. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('overdue')

const LEADER = 'store/server/replication/leader'
const staged = (file: string): Pick<Mutant, 'rule' | 'file' | 'test'> => ({
  rule: 'S10',
  file: `${LEADER}/${file}`,
  test: 'test/unit/store/server/replication/leader/guards/overdue.test.ts'
})
const simulated = (file: string): Pick<Mutant, 'rule' | 'file' | 'test'> => ({
  rule: 'S10',
  file,
  test: 'test/sim/store/data/overdue.test.ts'
})

export const OVERDUE_MUTANTS: readonly Mutant[] = [
  mutant('a get returns the value', staged('reads.ts'), 'if (overdue.length > 0)', 'if (overdue.length < 0)'),
  mutant(
    'a get hides the value without removing it',
    simulated(`${LEADER}/reads.ts`),
    'return this.#removeOverdue(lookup.request, overdue, time)',
    `return this.#out.respond(lookup.request.ticket, {
      kind: 'values',
      values: lookup.request.keys.map(() => null),
      versions: lookup.request.keys.map(() => 0),
      seq: lookup.commit
    })`
  ),
  mutant(
    'a value is removed under a shared lock',
    staged('guards/expiry.ts'),
    'if (!this.#locks.isFree && this.#locks.blocksClaim(removalClaim(Access.of(deletions)))) return false',
    ''
  ),
  mutant('a check passes', staged('transactions/gate.ts'), 'this.#expiry.tryRemove(overdue)', ''),
  mutant(
    'a scan shows the value',
    simulated('store/server/partitions/reads/scan-server.ts'),
    'overdueTimes.set(partition, overdueTime)',
    'overdueTimes.clear()'
  )
]
