/** Mutants of replication over slow links (rules S24 and S25). */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('links')
const inFile = (file: string): Pick<Mutant, 'rule' | 'file' | 'test'> => ({
  rule: 'S24',
  file: `store/server/replication/${file}.ts`,
  test: 'test/sim/store/failures/links.test.ts'
})
const FOLLOWERS = inFile('leader/followers')
const SENDER = inFile('transfer/sender')

export const LINK_MUTANTS: readonly Mutant[] = [
  mutant(
    'a timeout resends appends',
    FOLLOWERS,
    'this.#probe(now, follower) } else if',
    'if (follower.match !== undefined) follower.rewind(follower.match + 1); this.#send(now, follower) } else if'
  ),
  mutant('a member without the base is sent entries', FOLLOWERS, 'this.#term.data.commit > follower.next', 'false'),
  mutant(
    'all partitions send their backlog at once',
    { ...FOLLOWERS, test: 'test/unit/store/server/replication/backlog.test.ts' },
    'if (next > data.commit) return false',
    'if (next > 0) return false'
  ),
  mutant('a progress request overtakes its chunk', SENDER, 'isBulk: true', 'isBulk: false'),
  mutant('a slow receiver is silent', SENDER, 'this.#out.send(this.target, { ...message, round: NO_ROUND })', ''),
  mutant(
    'a member is streamed entries beyond the base',
    { ...inFile('transfer/catch-up-stream'), test: 'test/unit/store/server/replication/transfer/returning.test.ts' },
    '? base : Infinity',
    '? Infinity : Infinity'
  ),
  mutant(
    'a new order voids a catch-up',
    { ...inFile('transfer/handover'), test: 'test/unit/store/server/replication/transfer/handover.test.ts' },
    'this.#term.members.isCatchingUp(store)',
    'false'
  ),
  mutant('the log drops what follows a first chunk', SENDER, ', ...(first ? { start } : {})', ''),
  mutant(
    'small entries fall behind with each chunk',
    { ...inFile('transfer/catch-up-stream'), rule: 'S25' },
    'to - from >= batchEntriesMax',
    'false'
  )
]
