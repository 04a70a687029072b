/** Mutants of the limits that depend on the number of partitions. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('few partitions')
const test = 'test/sim/store/rebalance/few-partitions.test.ts'
const HOST = { rule: 'S9', file: 'store/server/partitions/host.ts', test }
const BATCHES = { rule: 'overload', file: 'store/client/writes/batches.ts', test }
const QUEUE = { ...BATCHES, file: 'store/client/writes/batch-queue.ts' }
const LIMITER = { ...BATCHES, file: 'store/client/calls/call-limiter.ts' }

export const PARTITION_COUNT_MUTANTS: readonly Mutant[] = [
  mutant('logs are as short as with many', HOST, 'defaultLogEntries(partitions)', 'LOG_ENTRIES.min'),
  mutant('the default overrides the option', HOST, 'this.#givenLogEntries ??', ''),
  mutant(
    'a quiet watch lags by more than a short log',
    { rule: 'watch', file: 'store/server/node/watch/handler.ts', test },
    'LOG_ENTRIES.min',
    'LOG_ENTRIES.max'
  ),
  mutant('an atomic batch weighs its parts', BATCHES, 'weight: weightOf(parts),', 'weight: parts.length,'),
  mutant('each write of a load weighs the same', BATCHES, 'weightOf([part])', '1'),
  mutant('a batch with a deadline waits its turn', QUEUE, 'if (options?.deadlineMs === undefined) return', 'return'),
  mutant('a load gets no more room at a distance', LIMITER, 'Math.min(needed, this.pace.provenWeight)', '0'),
  mutant('a load fills a slow link', LIMITER, 'Math.min(needed, this.pace.provenWeight)', 'needed')
]
