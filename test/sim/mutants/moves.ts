/** Mutants of the pace of transfers, and of the reports on their progress. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('moves')
const PROGRESS = { rule: 'S25', test: 'test/sim/store/move-progress.test.ts' }

export const MOVE_MUTANTS: readonly Mutant[] = [
  mutant(
    'streamed entries take the whole rate',
    { ...PROGRESS, file: 'store/partitions/token-bucket.ts' },
    'added / 2',
    'added'
  )
]
