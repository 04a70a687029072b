/** Mutants of the pace of transfers, and of the reports on their progress. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('moves')
const PROGRESS = { rule: 'S25', test: 'test/sim/store/rebalance/move-progress.test.ts' }
const PACE = {
  rule: 'S18',
  file: 'store/server/partitions/host.ts',
  test: 'test/sim/store/rebalance/move-pace.test.ts'
}
const SENDER = 'store/server/replication/transfer/sender.ts'
const COPY = {
  rule: 'health',
  file: 'store/server/replication/transfer/copy-progress.ts',
  test: 'test/unit/store/server/replication/transfer/copy-progress.test.ts'
}

export const MOVE_MUTANTS: readonly Mutant[] = [
  mutant(
    'streamed entries take the whole rate',
    { ...PROGRESS, file: 'store/server/partitions/transfers/token-bucket.ts' },
    'added / 2',
    'added'
  ),
  mutant(
    'a chunk waits for the latest entry',
    { ...PROGRESS, file: SENDER },
    'progress?.cursorPosition ?? 0',
    'Math.max(progress?.cursorPosition ?? 0, progress?.position ?? 0)'
  ),
  mutant('chunks chase inserts', { ...PROGRESS, file: SENDER }, 'seqMax: this.#startMax,', ''),
  mutant(
    'chunks leave out what was written while the transfer waited',
    { rule: 'S6', file: SENDER, test: 'test/unit/store/server/replication/transfer/handover.test.ts' },
    'Math.max(this.#startMax, applied)',
    'this.#startMax + 0'
  ),
  mutant(
    'a comparison chases inserts',
    { ...PROGRESS, file: 'store/server/scrub/scrubber.ts' },
    'pageBytes - recentBytes',
    'pageBytes - 0 * recentBytes'
  ),
  mutant('a queue for the disk is ignored', PACE, 'rate.committed(tookMs)', 'rate.committed(0 * tookMs)'),
  mutant(
    'a slow disk counts as load',
    { ...PACE, file: 'store/server/partitions/transfers/transfer-rate.ts' },
    'return meanMs - DELAY_SPREAD * normalMs',
    'return meanMs'
  ),
  mutant(
    'streamed writes count as progress',
    COPY,
    'Math.min(position, this.#neededIndex)',
    'Math.max(position, this.#neededIndex)'
  ),
  mutant(
    'a late page is requested again',
    { rule: 'S24', file: 'store/server/scrub/replica-pages.ts', test: PROGRESS.test },
    'isProbing = !wait.signal.aborted',
    'isProbing = false'
  )
]
