/** Mutants of the table that tells a quiet client's new write from a late retry. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('past writers')
const unit = (file: string) => ({
  rule: 'S9',
  file: `store/server/log/${file}.ts`,
  test: 'test/unit/store/server/log/past-writers.test.ts'
})
const simulated = (file: string) => ({
  rule: 'S9',
  file: `store/${file}.ts`,
  test: 'test/sim/store/costs/quiet-clients.test.ts'
})
const [TABLE, LOG] = [unit('past-writers'), unit('log')]

export const PAST_WRITER_MUTANTS: readonly Mutant[] = [
  mutant('a base before the table is accepted', TABLE, 'if (base < this.from) return true', ''),
  mutant('the entry at the base counts', TABLE, 'this.#indexAt(row) > base', 'this.#indexAt(row) >= base'),
  mutant('an old row is dropped without a trace', TABLE, 'else from = this.#indexAt(row)', ''),
  mutant('a new row is dropped without a trace', TABLE, 'else from = seq', ''),
  mutant("a row has its client's first index", TABLE, 'if (added.has(client)) continue', ''),
  mutant('a table that ends before the log is adopted', LOG, 'writers.to >= this.compactedIndex &&', ''),
  mutant('a large table is rewritten at every compaction', LOG, '(this.#writers.size >> 1)', '0'),
  mutant('an evicted entry loses its client', unit('entry-list'), 'this.writerAt(seq),', '0,'),
  mutant(
    'a loaded entry loses its client',
    simulated('server/log/entry-summary'),
    'encodedClientHash(body, 3, clientEnd)',
    '0'
  ),
  mutant('the table on disk is stale', simulated('server/storage/wal/journal'), 'a.writers === b.writers &&', ''),
  mutant(
    'a base outlives a write with an unknown outcome',
    simulated('client/calls/client-core'),
    'call.hasOperationId && !error.definite',
    'false'
  ),
  mutant(
    'a transfer drops the table',
    simulated('server/replication/transfer/receiver'),
    'message.writers',
    'undefined'
  )
]
