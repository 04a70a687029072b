/** Mutants of the rules of indexes. */
import { type Mutant, mutantsOf } from './mutant.ts'

const [RANDOM, EVENTS, FAILURES, SCHEDULING, DEPLOYS] = ['random', 'events', 'failures', 'scheduling', 'deploys'].map(
  name => `test/sim/indexes/${name}.test.ts`
)
const at = (rule: string, file: string, test: string | undefined) => ({ rule, file: `store/${file}.ts`, test: test! })

const mutant = mutantsOf('indexes')

export const INDEX_MUTANTS: readonly Mutant[] = [
  mutant(
    'a query ignores its floor',
    at('I3', 'server/indexes/partition-feed', RANDOM),
    'this.#position.seq >= floor &&',
    'floor >= 0 &&'
  ),
  mutant(
    'an unfinished build answers',
    at('I3', 'server/indexes/partition-feed', RANDOM),
    'return this.#position.next === null && this.#reader',
    'return this.#reader'
  ),
  mutant(
    'a follower gets no floor',
    at('I3', 'client/index-coverage', RANDOM),
    'Math.min(known.floor ?? floor, floor)',
    '0'
  ),
  mutant(
    'floors rise with every round',
    at('I3', 'client/index-coverage', SCHEDULING),
    'Math.min(known.floor ?? floor, floor)',
    'floor'
  ),
  mutant(
    'an answered partition is offered again',
    at('I2', 'client/index-coverage', RANDOM),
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
    at('I1', 'server/indexes/change-reader', SCHEDULING),
    'if (log.hasCompactedChangesAfter(seq)) return undefined',
    ''
  ),
  mutant(
    'a build keeps the old rows',
    at('I1', 'server/indexes/feed', RANDOM),
    'await runtime.calls.drop(partition)',
    'undefined'
  ),
  mutant(
    'unapplied changes are not read',
    at('I3', 'server/indexes/change-reader', RANDOM),
    'keys.map(key => data.unappliedChange(key))',
    'keys.map(() => undefined)'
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
    'if (this.isTroubled || this.#isStopped) return false',
    'if (this.#isStopped) return false'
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
    "return this.#advance(steps[0]!, 'stored')"
  ),
  mutant(
    'a node is ready before its index',
    at('I6', 'server/indexes/start-review', EVENTS),
    '!this.#holdsEverywhere(feed, isSettled)',
    'false'
  ),
  mutant(
    'a partition answers in the middle of an entry',
    at('I3', 'server/indexes/partition-feed', RANDOM),
    '&& this.#newestRow() <= this.#position.seq',
    ''
  ),
  mutant(
    'a floor leaves out the removals that are due',
    at('I3', 'server/indexes/floors', RANDOM),
    'leader?.expiry.backlog(now)',
    'undefined'
  ),
  mutant(
    'only the first expired keys are removed',
    at('I3', 'server/indexes/floors', SCHEDULING),
    'if (due.length < RECORDS_MAX) return',
    'return'
  ),
  mutant(
    'a result mixes codes',
    at('I7', 'client/query', DEPLOYS),
    'if (versions.size <= 1) return mixed',
    'return mixed'
  ),
  mutant(
    'a query outlasts its deadline',
    at('I11', 'server/indexes/query-service', SCHEDULING),
    'clock.setTimer(remainingMs, () => cancelling.abort())',
    'undefined'
  ),
  mutant(
    'a query is not cancelled',
    at('I11', 'server/node/handlers/data-handler', SCHEDULING),
    'query?.cancelling.abort()',
    '{}'
  ),
  mutant(
    'a store is not told that its caller has gone',
    at('I11', 'server/indexes/opened-index', RANDOM),
    '[...partitions], { tag, signal })',
    '[...partitions], { tag, signal: new AbortController().signal })'
  ),
  mutant(
    'a module is not told the tag',
    at('I10', 'server/indexes/opened-index', RANDOM),
    '[...partitions], { tag, signal })',
    '[...partitions], { tag: undefined, signal })'
  ),
  mutant(
    'a forgotten tag means all tags',
    at('I10', 'server/indexes/query-service', SCHEDULING),
    'isPerTag && tag === undefined && allTags !== true',
    'false'
  ),
  mutant(
    'a query stays queued until its deadline',
    at('I11', 'server/indexes/query-service', SCHEDULING),
    '(remainingMs ?? Infinity) / 2',
    'Infinity'
  ),
  mutant(
    'a query never stays queued',
    at('I11', 'client/index-coverage', SCHEDULING),
    'WAITS[round] ?? WAITS[3]',
    'WAITS[0]'
  ),
  mutant(
    'an outage leaves the partitions apart',
    at('I5', 'server/indexes/feed', SCHEDULING),
    'this.#gather([failed], 1))) this.#afterOutage()',
    'this.#gather([failed], 1))) this.#afterSuccess()'
  ),
  mutant(
    'a suspect copy is trusted',
    at('I6', 'server/indexes/ledger', DEPLOYS),
    'totalOf(rejected) > totalOf(accepted)',
    'false'
  ),
  mutant(
    'a proven copy is suspected',
    at('I6', 'server/indexes/ledger', DEPLOYS),
    'isSuspect: this.proof === undefined &&',
    'isSuspect:'
  ),
  mutant(
    'a copy forgets that it is proven',
    at('I6', 'server/indexes/opened-index', DEPLOYS),
    'this.#ledger!.prove(this.#code.proof())',
    ''
  ),
  mutant(
    'new code counts as proven',
    at('I6', 'server/indexes/opened-index', DEPLOYS),
    'proof !== undefined && this.#code.matches(proof)',
    'proof !== undefined'
  ),
  mutant(
    'any failure discards the copy',
    at('I6', 'server/indexes/damage-check', DEPLOYS),
    'trying().catch(() => false)',
    'trying().catch(() => true)'
  ),
  mutant(
    'an index fills the disk',
    at('space', 'server/indexes/feed', FAILURES),
    'bytes === 0 || host.space.admitsDerived(bytes)',
    'true'
  )
]
