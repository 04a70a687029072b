/** Mutants of the order in which replicas are copied (rule S18), and of an operator's control over it (C2). */
import type { Mutant } from './mutant.ts'

const SIMULATED = 'test/sim/store/rebalance/staggered-joins.test.ts'
const PLANNED = 'test/sim/store/operations/planned-changes.test.ts'
const WINDOW = 'test/unit/store/server/partitions/transfers/receive-order.test.ts'
const DEFERRAL = 'test/unit/store/server/replication/transfer/deferral.test.ts'
const ORDER = 'store/server/partitions/transfers/receive-order.ts'
const SENDER = 'store/server/replication/transfer/sender.ts'

const mutant = (name: string, file: string, find: string, replace: string, test: string): Mutant => ({
  name: `order: ${name}`,
  rule: 'S18',
  file,
  find,
  replace,
  test
})

const planned = (name: string, file: string, find: string, replace: string): Mutant => ({
  ...mutant(name, file, find, replace, PLANNED),
  rule: 'C2'
})

export const ORDER_MUTANTS: readonly Mutant[] = [
  planned(
    'an announcement holds nothing back',
    'store/protocol/agreed-state.ts',
    'withWeightsOf(ownerPlacementOf(before)!, configuration)',
    'configuration'
  ),
  planned(
    'an announcement delays a repair',
    'store/protocol/cluster/announcement.ts',
    'return isWaiting &&',
    'return false &&'
  ),
  planned(
    'an old timer ends a new announcement',
    'store/protocol/cluster/cluster-change.ts',
    'change.epoch !== undefined &&',
    'false &&'
  ),
  planned('a pause stops repairs', SENDER, '.length >= view.slots.length', '.length >= 0'),
  mutant(
    'replicas arrive in the order in which they are given up',
    'ring/keep-order.ts',
    'compareForShedding(b, a)',
    'compareForShedding(a, b)',
    'test/unit/ring/keep-order.test.ts'
  ),
  mutant(
    'senders ignore the order',
    'store/server/partitions/transfers/transfer-schedule.ts',
    'ranks.get(partition) ?? 0',
    '0',
    'test/unit/store/server/partitions/transfers/transfer-schedule.test.ts'
  ),
  mutant(
    'receivers ignore the order',
    'store/server/node/placement-tracker.ts',
    'keepOrder(placement, self)',
    '[]',
    SIMULATED
  ),
  mutant('the window never widens', ORDER, '2 * this.#active.size < this.#window', 'false', WINDOW),
  mutant('the window does not advance', ORDER, 'this.#advance(count)', 'void 0', WINDOW),
  mutant('a repair waits for its turn', SENDER, "'deferred' && this.isRepair", "'deferred' && false", DEFERRAL),
  mutant('a receiver cannot slow down a sender', SENDER, 'now < this.#nextChunkAt', 'false', DEFERRAL),
  mutant('a receiver slows down a repair', SENDER, '#nextChunkAt && !this.isRepair', '#nextChunkAt', DEFERRAL),
  mutant(
    'records cost no work',
    'store/server/partitions/transfers/transfer-rate.ts',
    'records * WORK_MS.record',
    '0 * records',
    'test/unit/store/server/partitions/transfers/transfer-schedule.test.ts'
  ),
  mutant(
    'a deferred transfer never asks again',
    SENDER,
    '.until) this.#requestProgress(now)',
    '.until) void 0',
    DEFERRAL
  )
]
