/** Mutants of the early response to a transaction (rules X17 to X19, and its part of B4). */
import type { Mutant } from './mutant.ts'

const REPLICATION = 'store/server/replication'
const COORDINATOR = `${REPLICATION}/leader/transactions/coordinator.ts`
const DECISIONS = `${REPLICATION}/leader/transactions/decisions.ts`
const FENCES = `${REPLICATION}/leader/transactions/fences.ts`
const HOME_PARTS = `${REPLICATION}/leader/transactions/home-parts.ts`
const PARTICIPANT = `${REPLICATION}/leader/transactions/participant.ts`
const TRANSACTIONS = `${REPLICATION}/leader/transactions/transactions.ts`
const WRITES = `${REPLICATION}/leader/writes.ts`
const EARLY_PARTS = `${REPLICATION}/early-parts.ts`

const STAGED = 'test/unit/store/server/replication/leader/transactions/early.test.ts'
const QUIET = 'test/sim/store/costs/quiet-clients.test.ts'
const OBSERVERS = 'test/sim/store/data/early-response.test.ts'

const mutant = (rule: string, name: string, file: string, find: string, replace: string, test = STAGED): Mutant => ({
  rule,
  name: `early response: ${name}`,
  file,
  find,
  replace,
  test
})

export const EARLY_RESPONSE_MUTANTS: readonly Mutant[] = [
  mutant(
    'X17',
    "it does not wait for the home's part",
    COORDINATOR,
    'whenDurable(term, early.seq,',
    'whenDurable(term, 0,'
  ),
  mutant(
    'X17',
    "the home's part is not synced",
    COORDINATOR,
    'whenDurable(term, early.seq,',
    'term.whenCommitted(early.seq,'
  ),
  mutant(
    'X17',
    "the home's keys are unlocked before the decision commits",
    HOME_PARTS,
    'logged(attempt.endSeq)',
    'locks.release(part); logged(attempt.endSeq)'
  ),
  mutant('X17', 'it is given at the previous level', COORDINATOR, '< EARLY_RESPONSE_LEVEL', '< 0'),
  mutant('X17', 'it is given to a caller that needs versions', COORDINATOR, 'needsNoVersions !== true', 'false'),
  mutant('X17', 'it is given by a home that only checks', COORDINATOR, 'local.steps.some(isWrite) &&', ''),
  mutant(
    'X18',
    'a participant is told that an inherited attempt is over',
    TRANSACTIONS,
    '|| this.#homeParts.has(attempt)',
    ''
  ),
  mutant('X18', 'a fence refuses nothing', PARTICIPANT, 'this.#context.fences.refuses(home, attempt)', 'false'),
  mutant('X18', 'a new leader forgets the fences', TRANSACTIONS, 'this.#context.fences.load(fences)', ';'),
  mutant(
    'X17',
    'an abort is announced before it commits',
    HOME_PARTS,
    'whenDurable(term, attempt.endSeq, () => { attempt.part',
    'whenDurable(term, 0, () => { attempt.part'
  ),
  mutant('X17', 'a late vote is aborted at once', COORDINATOR, "=== 'done' && !isEarly", "=== 'done'"),
  mutant(
    'X17',
    'a logged part gets a definite error',
    COORDINATOR,
    '...error, definite: false',
    '...error, definite: true'
  ),
  mutant(
    'X18',
    'a later term aborts without asking',
    HOME_PARTS,
    'this.#inquire(attempt, part))',
    'this.abort(attempt, record.participants))'
  ),
  mutant('X18', 'a fence refuses later terms too', FENCES, '<= fence', '< Infinity'),
  mutant(
    'X18',
    'an inquiry is answered before the fence commits',
    PARTICIPANT,
    'whenDurable(term, term.data.log.last, () => this.#respond(request, response))',
    'this.#respond(request, response)'
  ),
  mutant(
    'X6',
    'a retry runs beside the inherited attempt',
    COORDINATOR,
    'this.#homeParts.ofOperation(name)',
    'undefined'
  ),
  mutant(
    'X13',
    'a failure is reported before the parts are revoked',
    HOME_PARTS,
    'else this.#revoke(attempt, participants)',
    'else { this.#end(attempt); this.#revoke(attempt, participants) }'
  ),
  mutant(
    'X13',
    'a revocation leaves no fence',
    PARTICIPANT,
    '!this.#prepared.has(attempt) && !this.#entering.has(attempt)',
    'false'
  ),
  mutant('X13', 'a prepare is sent again', COORDINATOR, '!REFUSALS.has(response.code) && isEarly', 'false'),
  mutant(
    'X13',
    'a part is aborted although its forced home may have responded',
    PARTICIPANT,
    'response.forced === true && prepared.isEarly',
    'false'
  ),
  mutant(
    'X13',
    'a forced home takes a finished part for a missing one',
    HOME_PARTS,
    'if (!isForced && intact.some',
    'if (intact.some'
  ),
  mutant('X13', 'the answer of a forced participant counts', HOME_PARTS, 'forced !== true', 'true'),
  mutant(
    'X13',
    'a recovery counts for the attempts after it',
    `${REPLICATION}/leader/transactions/attempts.ts`,
    'earlyStartOf(attempt)?.epoch ??',
    ''
  ),
  mutant('B4', 'it passes a barrier', COORDINATOR, 'if (term.isBehindBarrier)', 'if (false)'),
  mutant('B4', 'a barrier leaves out an uncommitted decision', DECISIONS, '&& partSeq === undefined', ''),
  mutant('B4', "a barrier leaves out the home's part", TRANSACTIONS, ', ...this.#homeParts.lockedParts()', ''),
  mutant(
    'X13',
    'a revoked prepare is handed back',
    PARTICIPANT,
    'isEarlyAttempt(attempt) && !this.#entering.has(attempt)',
    'this.#prepared.has(attempt)'
  ),
  mutant(
    'X13',
    'a relay passes on a prepare that it has logged',
    'store/server/node/calls/partition-calls.ts',
    'if (mustNotRepeat(message, response))',
    'if (false)',
    'test/unit/store/server/node/calls/partition-calls.test.ts'
  ),
  mutant(
    'X13',
    'a forced participant prepares an attempt from before',
    PARTICIPANT,
    '(isEarlyAttempt(attempt) && wasForcedSince(term, attempt))',
    'false'
  ),
  mutant(
    'S9',
    "the decision has the client's name",
    HOME_PARTS,
    'earlyDecisionId(part.record.id)',
    'part.record.id',
    QUIET
  ),
  mutant('S9', "a finish has the client's name", PARTICIPANT, 'prepared.isEarly ? undefined :', '', QUIET),
  mutant('S9', 'a retry overlooks the decision', WRITES, '?? (early && data.log.findOperation(early))', ''),
  mutant(
    'S9',
    'a retry overlooks an evicted decision',
    WRITES,
    'this.#archivedCandidate(request, early)',
    'Infinity',
    QUIET
  ),
  mutant(
    'S9',
    'a retry overlooks a compacted decision',
    HOME_PARTS,
    'id: earlyPartId(record.id, term.data.log.last + 1),',
    '',
    QUIET
  ),
  mutant('X19', 'a write passes a part of its tag', COORDINATOR, 'remote.some(writesTaggedKey)', 'false', OBSERVERS),
  mutant(
    'X19',
    'a write passes the key that is its tag',
    `${REPLICATION}/leader/guards/locks.ts`,
    'access.writesUnder(lock.access)',
    'false',
    OBSERVERS
  ),
  mutant(
    'B4',
    'a home with inherited attempts lists its decisions',
    TRANSACTIONS,
    '!this.#homeParts.hasInherited',
    'true'
  ),
  mutant(
    'X19',
    'a session read ignores open parts',
    `${REPLICATION}/follower-reads.ts`,
    "if (parts === 'open') return false",
    ''
  ),
  mutant('X19', 'a follower overlooks a later part', EARLY_PARTS, '&& !hasRecord', ''),
  mutant('X19', 'a session read waits for a later part', EARLY_PARTS, 'part.seq <= seq &&', ''),
  mutant(
    'X19',
    "a sole replica's stale read ignores open parts",
    `${REPLICATION}/follower-reads.ts`,
    'members.length === 1',
    'members.length === 0',
    OBSERVERS
  ),
  mutant(
    'X19',
    'a new watch reports the transaction',
    'store/server/node/watch/publisher.ts',
    'key => stream.matches(key)',
    '() => false',
    OBSERVERS
  ),
  mutant(
    'X19',
    'an index query misses the transaction',
    'store/server/indexes/floors.ts',
    'request.isStale ?',
    'true ?',
    OBSERVERS
  ),
  mutant(
    'X19',
    'a snapshot lacks the final versions',
    'store/server/partitions/reads/snapshot-server.ts',
    '() => true, FINISH_MS_MAX',
    '() => false, FINISH_MS_MAX',
    OBSERVERS
  )
]
