/** Mutants of the limits that depend on the number of partitions. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('few partitions')
const test = 'test/sim/store/few-partitions.test.ts'
const HOST = { rule: 'S9', file: 'store/partitions/host.ts', test }
const BATCHES = { rule: 'overload', file: 'store/client/writes/batches.ts', test }

export const PARTITION_COUNT_MUTANTS: readonly Mutant[] = [
  mutant('logs are as short as with many', HOST, 'defaultLogEntries(partitions)', 'LOG_ENTRIES.min'),
  mutant('the default overrides the option', HOST, 'this.#givenLogEntries ??', ''),
  mutant(
    'a quiet watch lags by more than a short log',
    { rule: 'watch', file: 'store/node/watch/handler.ts', test },
    'LOG_ENTRIES.min',
    'LOG_ENTRIES.max'
  ),
  mutant('an atomic batch weighs its parts', BATCHES, 'run(weightOf(parts),', 'run(parts.length,'),
  mutant('each write of a load weighs the same', BATCHES, 'weightOf([part])', '1')
]
