/** Mutants of the store and the handle of declared indexes. */
import { type Mutant, mutantsOf } from './mutant.ts'

const at = (rule: string, file: string, test: string): Pick<Mutant, 'rule' | 'file' | 'test'> => ({
  rule,
  file: `store/${file.includes('/') ? file : `server/indexes/declared/${file}`}.ts`,
  test: `test/unit/store/server/indexes/declared/${test}.test.ts`
})

const mutant = mutantsOf('declared store')

export const DECLARED_STORE_MUTANTS: readonly Mutant[] = [
  mutant(
    'the client merges beyond the edge of a part',
    at('I8', 'client/indexes/handle', 'model'),
    'edge === undefined || place <= edge',
    "place !== ''"
  ),
  mutant(
    'a page has rows of partitions that were not asked for',
    at('I8', 'reader', 'model'),
    'if (scope.partitions.has(partitionOfId(id))) matches.push',
    'if (partitionOfId(id) >= 0) matches.push'
  ),
  mutant(
    'a record counts once for each of its elements in a list',
    at('I8', 'selection', 'model'),
    'choices.length < 2',
    'choices.length < 2000'
  ),
  mutant(
    'a cursor ignores the fields that a list has fixed',
    at('I8', 'ranges', 'model'),
    'if (own !== form) return',
    "if (own === '') return"
  ),
  mutant(
    'a query does not keep its snapshot',
    at('I3', 'snapshots', 'turns'),
    'if (snapshot.readers === 0) return this.#end(snapshot)',
    'if (snapshot.readers >= 0) return this.#end(snapshot)'
  ),
  mutant(
    'overlapping queries let the log grow',
    at('overload', 'snapshots', 'turns'),
    'while (this.#outdated.size > 0)',
    'while (this.#outdated.size < 0)'
  ),
  mutant(
    'a value that is not JSON fails the index',
    at('I9', 'record', 'model'),
    'if (error instanceof SyntaxError) return undefined',
    "if (error instanceof SyntaxError) throw new Error('apply has failed')"
  ),
  mutant(
    'a word may be syntax',
    at('I9', 'protocol/indexes/words', 'awkward'),
    'WORD.test(word)',
    "(WORD.test(word) || word !== '')"
  ),
  mutant(
    'a search reads all tags of the partition',
    at('I10', 'scan', 'rows-read'),
    '[...tagWords, ...words]',
    '[...tagWords.slice(1), ...words]'
  ),
  mutant(
    'a list of keys leads out of the tag',
    at('I10', 'ranges', 'rows-read'),
    'tests.every(test => test(cell))',
    'tests.every(test => test(cell) || true)'
  )
]
