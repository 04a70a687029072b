/** Mutants of the rules of indexes. */
import { type Mutant, mutantsOf } from './mutant.ts'

const [RANDOM, EVENTS, FAILURES] = ['random', 'events', 'failures'].map(name => `test/sim/indexes/${name}.test.ts`)
const at = (rule: string, file: string, test: string | undefined) => ({ rule, file: `store/${file}.ts`, test: test! })

const mutant = mutantsOf('indexes')

export const INDEX_MUTANTS: readonly Mutant[] = [
  mutant(
    'a query ignores its floor',
    at('I3', 'server/indexes/partition-feed', RANDOM),
    'seq >= floor && next === null',
    'floor >= 0 && seq >= 0 && next === null'
  ),
  mutant(
    'an unfinished build answers',
    at('I3', 'server/indexes/partition-feed', RANDOM),
    'floor && next === null &&',
    'floor && next !== undefined &&'
  ),
  mutant('a follower gets no floor', at('I3', 'client/query', RANDOM), 'Math.min(known.floor ?? floor, floor)', '0'),
  mutant(
    'floors rise with every round',
    at('I3', 'client/query', FAILURES),
    'Math.min(known.floor ?? floor, floor)',
    'floor'
  ),
  mutant(
    'an answered partition is offered again',
    at('I2', 'client/query', RANDOM),
    'of answer.partitions) this.#unanswered.delete',
    'of answer.partitions.slice(answer.partitions.length > 1 ? 1 : 0)) this.#unanswered.delete'
  ),
  mutant(
    'any position belongs to the replica',
    at('I1', 'server/indexes/position', FAILURES),
    'source !== expectedSource ||',
    "source === '' || expectedSource === '' ||"
  ),
  mutant(
    'a position with another ballot is valid',
    at('I1', 'server/indexes/position', FAILURES),
    "(logged ?? ballot) === ballot ? 'valid' : 'invalid'",
    "'valid'"
  ),
  mutant(
    'a position ahead of the replica is valid',
    at('I1', 'server/indexes/position', FAILURES),
    "return logged === ballot || !isComplete ? 'undecided' : 'invalid'",
    "return 'valid'"
  ),
  mutant(
    'a position ahead of the replica is invalid',
    at('I1', 'server/indexes/position', EVENTS),
    "return logged === ballot || !isComplete ? 'undecided' : 'invalid'",
    "return 'invalid'"
  ),
  mutant(
    'compacted changes are skipped',
    at('I1', 'server/indexes/change-reader', RANDOM),
    'if (log.hasCompactedChangesAfter(after)) return undefined',
    ''
  ),
  mutant(
    'a build keeps the old rows',
    at('I1', 'server/indexes/feed', RANDOM),
    'await this.#components.runtime.calls.drop(feed.partition)',
    ''
  ),
  mutant(
    'unapplied changes are not read',
    at('I3', 'server/indexes/change-reader', RANDOM),
    'this.data.unappliedChange(key)',
    'key && undefined'
  ),
  mutant(
    'a quiet position is never stored',
    at('I1', 'server/indexes/partition-feed', EVENTS),
    'return seq - this.#storedSeq < QUIET.entries && log.bytesBetween(this.#storedSeq, seq) < QUIET.bytes',
    'return true'
  ),
  mutant(
    'a handover ignores the index',
    at('I4', 'server/replication/transfer/sender', FAILURES),
    'this.isWarming = ack.warming === true',
    ''
  ),
  mutant(
    'a handover waits for a stuck index',
    at('I4', 'server/indexes/index-runner', FAILURES),
    'if (this.#busyMs >= STUCK_MS || feed?.failure',
    'if (feed?.failure'
  ),
  mutant(
    'a handover waits for a build that the writes outrun',
    at('I4', 'server/indexes/partition-feed', FAILURES),
    'this.isOutrun = true',
    ''
  ),
  mutant(
    'a change that throws is skipped',
    at('I5', 'server/indexes/feed', FAILURES),
    'return this.#fail(steps[0]!.feed, error, steps[0])',
    'return this.#advance(steps[0]!, true)'
  ),
  mutant(
    'a node is ready before its index',
    at('I6', 'server/indexes/node-indexes', EVENTS),
    'if (!floors.every(hasReached)) continue',
    ''
  ),
  mutant(
    'an index fills the disk',
    at('space', 'server/indexes/feed', FAILURES),
    'bytes === 0 || host.space.admitsDerived(bytes)',
    'true'
  )
]
