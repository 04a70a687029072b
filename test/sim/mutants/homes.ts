/** Mutants of services with data. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('homes')
const SEEDS = 'test/sim/service/homes/homes.test.ts'
const RACES = 'test/sim/service/homes/races.test.ts'
const SITUATIONS = 'test/sim/service/own-data.test.ts'

const where = (rule: string, file: string, test: string): Pick<Mutant, 'rule' | 'file' | 'test'> => ({
  rule,
  file: `store/service/${file}.ts`,
  test
})

export const HOME_MUTANTS: readonly Mutant[] = [
  mutant(
    'a home serves without a lease',
    where('T10', 'ownership-driver', RACES),
    'this.#protocol.leaseLeftMs(this.#moment) : 0',
    'Infinity : 0'
  ),
  mutant(
    'an instance acts on the claim of an earlier one',
    where('T11', 'homes/table', RACES),
    "record?.instance === instance && record.state === 'active'",
    "record?.state === 'active'"
  ),
  mutant(
    'the last export does not wait for release',
    where('T12', 'homes/departures', RACES),
    'await this.#components.released(partition, abortable.signal)',
    ''
  ),
  mutant(
    'a home serves while its switch is in flight',
    where('T12', 'homes/departures', RACES),
    "if (!isCopied) departure.state = 'copying'",
    "departure.state = 'copying'"
  ),
  mutant(
    'a move that was abandoned can switch',
    where('T12', 'homes/table', RACES),
    'if (!hasMove(table, move)) return table',
    'if (table.homes[move.partition] === move.to) return table'
  ),
  mutant(
    'an import may leave chunks unread',
    where('T12', 'homes/receiver', SEEDS),
    "if (rest.done !== true) throw new Error('it returned before it had read all chunks')",
    'while ((await chunks.next()).done !== true);'
  ),
  mutant(
    'the target of an abandoned move keeps its rows',
    where('T13', 'homes/table', RACES),
    '=> withLeftover(next, to, partition), rest)',
    '=> next, rest)'
  ),
  mutant(
    'a drop does not wait for an import that ignores its signal',
    where('T13', 'homes/local-data', RACES),
    'this.#running.set(partition, ended)',
    ''
  ),
  mutant(
    'a plan does not start from the current homes',
    where('T14', 'homes/plan', SEEDS),
    'movable.map(partition => homes[partition])',
    'movable.map(() => undefined)'
  ),
  mutant(
    'a plan does not wait for the services of other joiners',
    where('T14', 'homes/keeper', SITUATIONS),
    'incomplete: 5',
    'incomplete: 1 / 2'
  ),
  mutant(
    'a home loses its partitions before its lease has expired',
    where('T15', 'homes/keeper', RACES),
    'expiredBy(now, leaseMs)',
    'now'
  ),
  mutant(
    'a store that was given up drops its data unasked',
    where('T15', 'homes/table', RACES),
    'leftovers: [], strays: [...new Set(held)]',
    'leftovers: [...new Set(held)], strays: []'
  ),
  mutant(
    'an aborted acquire counts as a rebuild',
    where('T15', 'homes/home-ownership', SITUATIONS),
    '!signal.aborted && isClaimed(table, claim)',
    'this.owns(partition) && isClaimed(table, claim)'
  ),
  mutant(
    'a table with a lower revision is trusted',
    where('T16', 'homes/table', RACES),
    'seen !== undefined && stored.revision < seen.revision',
    'false'
  ),
  mutant(
    'a restored table is trusted',
    where('T16', 'homes/table', 'test/unit/store/service/home-table.test.ts'),
    '&& stored.history.base >= history.base',
    ''
  )
]
