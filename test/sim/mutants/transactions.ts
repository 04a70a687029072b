/**
 * Mutants of two-phase commit. A number in a name is one of these interleavings, which the rules of
 * store/docs/internals/transactions.md prevent. T writes `a` at its home H, and `b` at P.
 *
 * 1. H commits, and a get sees the new `a` and then the old `b` (X3, X5).
 * 2. T checks `b`, a put or an expiry removes it, and T commits. Or a command reads the old `b` after H commits
 *    (X2, X3).
 * 3. P votes for a record that its next leader does not have (X4).
 * 4. The decision waits for the disk, the attempt times out, P aborts, and then the decision is logged (X4).
 * 5. P asks a deposed leader of H, or a leader whose decision is not committed yet (X5).
 * 6. The client sends T twice, and the second request overwrites a later put (X6).
 * 7. A duplicate prepare arrives after the finish, while H still has its decision (X6).
 * 8. A deposed leader of P reports a finish, or H forgets after the first of two finishes (X7).
 * 9. One of two keys always exists, but a reader finds both absent, twice (X8).
 * 10. A client that coordinates commits after it has aborted. This is why the home coordinates.
 * 11. A slow P logs each repeated abort, and no attempt ends in time (X10).
 * 12. H is away until the prepare has left P's dedup window (X7).
 * 13. The client is answered at the decision although P writes, and reads `b` from a follower (X7).
 * 14. A scan arrives, T commits, a later put lands in the range, and the page has the put but not T (X3).
 * 15. P is handed over between prepare and finish, or H between prepare and decision (X1, X4).
 * 16. H is forced onto a replica with an uncommitted decision, after P has aborted. This is not prevented (X13).
 *
 * Interleaving 10 needs a client that coordinates, and 16 is not prevented, so neither has a mutant.
 */
import type { Mutant } from './mutant.ts'

const LEADER = 'store/server/replication/leader'
const COMMITS = `${LEADER}/transactions/commits.ts`
const COORDINATOR = `${LEADER}/transactions/coordinator.ts`
const DECISIONS = `${LEADER}/transactions/decisions.ts`
const GATE = `${LEADER}/transactions/gate.ts`
const LOCKS = `${LEADER}/guards/locks.ts`
const PARTICIPANT = `${LEADER}/transactions/participant.ts`
const READ_LOCKS = `${LEADER}/transactions/read-locks.ts`
const ATOMIC_READ = 'store/client/transactions/atomic-read.ts'
const RESERVATIONS = `${LEADER}/transactions/reservations.ts`
const STALE_READS = `${LEADER}/guards/stale-reads.ts`
const TRANSACTIONS = `${LEADER}/transactions/transactions.ts`
const EXCHANGE = 'store/server/node/calls/call-exchange.ts'
const PARTITION_CALLS = 'store/server/node/calls/partition-calls.ts'
const SCAN_SERVER = 'store/server/partitions/reads/scan-server.ts'

const STAGED = 'test/unit/store/server/replication/leader/transactions/transactions.test.ts'
const STAGED_READS = 'test/unit/store/server/replication/leader/transactions/reads.test.ts'
const EXPIRED_CONDITIONS = 'test/sim/store/data/expired-conditions.test.ts'
const READS = 'test/sim/store/data/atomic-reads.test.ts'
const EXCHANGED = 'test/unit/store/server/node/calls/call-exchange.test.ts'
const BLOCKS = 'test/sim/store/data/call-blocks.test.ts'
const TRIPS = 'test/sim/store/costs/transaction-trips.test.ts'
const UNRELATED = 'test/sim/store/failures/unrelated-failure.test.ts'
const SCANS = 'test/unit/store/server/partitions/reads/scan-server.test.ts'

const MUTANTS: readonly (Omit<Mutant, 'test'> & Partial<Mutant>)[] = [
  {
    name: '1: a get ignores write locks',
    rule: 'X3',
    file: `${LEADER}/reads.ts`,
    find: 'if (!this.#locks.isFree && this.#waitsForLocks(request, () => this.#read(request, false, time))) return',
    replace: ''
  },
  {
    name: '1: a lock is released when the finish is logged',
    rule: 'X3',
    file: PARTICIPANT,
    find: 'whenDurable(term, prepared.finishSeq, () => { this.#prepared.delete',
    replace: 'whenDurable(term, 0, () => { this.#prepared.delete'
  },
  {
    name: '1: a deposed participant releases its lock when the home has forgotten the transaction',
    rule: 'X3',
    file: PARTICIPANT,
    find: 'whenDurable(term, this.#erase(prepared), () => locks.release(prepared))',
    replace: 'this.#erase(prepared); locks.release(prepared)'
  },
  {
    name: 'a record is erased with the decision whose slot it has taken',
    rule: 'X2',
    file: DECISIONS,
    find: 'this.#spareSlots.shift()?.slot',
    replace: 'this.#spareSlots[0]?.slot',
    test: STAGED
  },
  {
    name: 'a write takes the place of a check, but not its version',
    rule: 'X8',
    file: 'store/client/requests/commit.ts',
    find: 'withVersion(write, ifVersion)',
    replace: 'write',
    test: 'test/sim/store/costs/transaction-costs.test.ts'
  },
  {
    name: '2: a checked key is not locked',
    rule: 'X2',
    file: `${LEADER}/guards/access.ts`,
    find: "else if (step.kind === 'check') access.#read(step.key)",
    replace: "else if (step.kind === 'check') continue"
  },
  {
    name: '2: expiry ignores locks',
    rule: 'X3',
    file: `${LEADER}/guards/expiry.ts`,
    find: 'this.#locks.isFree || !this.#locks.blocks(Access.of([deletion]))',
    replace: 'true'
  },
  {
    name: '2: a locked value never expires',
    rule: 'X3',
    file: `${LEADER}/guards/expiry.ts`,
    find: "else this.#locked.set(record, 'due') } const deferred",
    replace: '} const deferred'
  },
  {
    name: '2: a finish keeps an expiry time that the search has passed',
    rule: 'X12',
    file: `${LEADER}/guards/expiry.ts`,
    find: 'Math.max(wanted, time + 1)',
    replace: 'wanted'
  },
  {
    name: '2: the reads of a command ignore locks',
    rule: 'X3',
    file: `${LEADER}/writes.ts`,
    find: '.read(reads.map(({ key }) => key))',
    replace: ''
  },
  {
    name: '2: a new leader serves before it has loaded the records',
    rule: 'X2',
    file: LOCKS,
    find: 'return this.#isLoaded && this.#held.size === 0',
    replace: 'return this.#held.size === 0'
  },
  {
    name: '3: a participant votes when its record is logged',
    rule: 'X4',
    file: PARTICIPANT,
    find: "whenDurable(this.#context.term, seq, () => this.#respond(request, { kind: 'done', seq }))",
    replace: "this.#respond(request, { kind: 'done', seq })"
  },
  {
    name: '4: an aborted attempt is committed when the disk responds',
    rule: 'X4',
    file: COORDINATOR,
    find: 'attempt.entry?.leave()',
    replace: ''
  },
  {
    name: '5: a deposed home responds to a resolve',
    rule: 'X5',
    file: TRANSACTIONS,
    find: 'term.confirm(() => { const aborted',
    replace: 'this.#context.commits.after(0, () => { const aborted'
  },
  {
    name: '5: a resolve ignores open attempts',
    rule: 'X5',
    file: TRANSACTIONS,
    find: '!this.#coordinator.isOpen(attempt) &&',
    replace: ''
  },
  {
    name: '5: a resolve ignores a decision that is not committed yet',
    rule: 'X5',
    file: DECISIONS,
    find: '({ record }) => record.attempt === attempt',
    replace: '({ record, seq: at }) => at <= this.#context.term.data.commit && record.attempt === attempt'
  },
  {
    name: '5: a new home does not finish the decisions that it finds',
    rule: 'X5',
    file: TRANSACTIONS,
    find: 'this.#decisions.inherit(record, slot, seq)',
    replace: ''
  },
  {
    name: "6: the decision does not carry the client's operation id",
    rule: 'X6',
    file: DECISIONS,
    find: 'records.append({ id, operations, outcome, store',
    replace: 'records.append({ operations, outcome, store'
  },
  {
    name: '6: a failed condition is not logged under the operation id',
    rule: 'X6',
    file: COORDINATOR,
    find: 'records.append({ id: transaction.requests[0].id, failed })',
    replace: 'records.append({ failed })'
  },
  {
    name: '6: a repeated finish reports the commit index as the version',
    rule: 'X6',
    file: PARTICIPANT,
    find: 'this.#findFinish(finishId(message), 0, respond)',
    replace: 'respond(term.data.commit)'
  },
  {
    name: '7: a finish applies the record of a duplicate prepare',
    rule: 'X6',
    file: PARTICIPANT,
    find: 'if (prepared?.seq !== message.seq)',
    replace: 'if (prepared === undefined)'
  },
  {
    name: '8: a deposed participant without the record reports that it has finished',
    rule: 'X7',
    file: PARTICIPANT,
    find: 'term.confirm(() => this.#findFinish(finishId(message), 0, respond))',
    replace: 'this.#findFinish(finishId(message), 0, respond)'
  },
  {
    name: '8: the home forgets its decision after the first finish',
    rule: 'X7',
    file: DECISIONS,
    find: 'return decision.finished.size < decision.record.votes.size',
    replace: 'return decision.finished.size > 1'
  },
  {
    name: '9: an absent key is validated only by its version',
    rule: 'X8',
    file: STALE_READS,
    find: 'return (changes.get(keyText(step.key))?.seq ?? 0) > since',
    replace: 'return false'
  },
  {
    name: '9: a read counts as current when the log cannot tell',
    rule: 'X8',
    file: STALE_READS,
    find: 'since < knownAfter ||',
    replace: ''
  },
  {
    name: '9: a validation reports the effect of uncommitted entries',
    rule: 'X9',
    file: TRANSACTIONS,
    find: "verdict.kind === 'failed' || steps.some(expectsAbsence)",
    replace: 'false'
  },
  {
    name: '11: an abort without a record is logged',
    rule: 'X10',
    file: PARTICIPANT,
    find: 'if (prepared?.isFinishing === false) {',
    replace: 'if (prepared === undefined) this.#context.records.append({}); else if (!prepared.isFinishing) {'
  },
  {
    name: '11: every attempt gets the same time',
    rule: 'X10',
    file: COORDINATOR,
    find: 'transaction.timeoutMs *= 2',
    replace: ''
  },
  {
    name: 'the younger transaction waits for the older',
    rule: 'X10',
    file: LOCKS,
    find: 'lock.age <= age && !lock.isFinishing',
    replace: 'false'
  },
  {
    name: 'a full leader refuses a finish',
    rule: 'X11',
    file: `${LEADER}/leader.ts`,
    find: "!(request.kind === 'twoPhase' && this.serving)",
    replace: 'true'
  },
  {
    name: '12: a finish is refused once its prepare has left the dedup window',
    rule: 'X7',
    file: PARTICIPANT,
    find: 'if (!prepared.isFinishing) { if (term.phase',
    replace:
      "if (message.seq < term.data.log.compactedIndex) return this.#reject(request, 'NOT_READY'); " +
      'if (!prepared.isFinishing) { if (term.phase'
  },
  {
    name: '13: the client gets its response at the decision',
    rule: 'X7',
    file: DECISIONS,
    find: 'decision.requests.set(request, state.now)',
    replace: 'out.respond(request.ticket, committed(seq, decision.finished, false))'
  },
  {
    name: 'checks: the client does not wait for a participant that writes beside one that only checks',
    rule: 'X7',
    file: DECISIONS,
    find: 'remote.some(({ steps }) => steps.some(isWrite))',
    replace: 'remote.every(({ steps }) => steps.some(isWrite))'
  },
  {
    name: "checks: the client gets its response before the decision is synced, with durability 'os'",
    rule: 'X12',
    file: DECISIONS,
    find: 'whenDurable(term, seq, () => { if (requests.delete(request))',
    replace: ';((then: () => void) => then())(() => { if (requests.delete(request))'
  },
  {
    name: 'checks: a late retry reports no log index of a participant',
    rule: 'X7',
    file: DECISIONS,
    find: 'decision.slot === undefined || hasRemoteWrites(request)',
    replace: 'hasRemoteWrites(request)'
  },
  {
    name: 'checks: a participant that only checks makes the version inexact',
    rule: 'X6',
    file: DECISIONS,
    find: 'isInexact && hasRemoteWrites(request)',
    replace: 'isInexact'
  },
  {
    name: 'checks: a write lock is released with the shared locks, when the finish is logged',
    rule: 'X3',
    file: PARTICIPANT,
    find: 'if (operations.length === 0) locks.release(prepared)',
    replace: 'locks.release(prepared)'
  },
  {
    name: 'fences: the written partition is the home of a small put',
    rule: 'F2',
    file: 'store/protocol/transaction-parts.ts',
    find: 'part.bytes += stepBytes(step)',
    replace: "if (step.kind !== 'check') part.bytes += stepBytes(step)",
    test: UNRELATED
  },
  {
    name: 'fences: a renewal waits for a prepared check',
    rule: 'F2',
    file: `${LEADER}/writes.ts`,
    find: 'operation !== renewal',
    replace: 'operation !== undefined',
    test: UNRELATED
  },
  {
    name: 'fences: a release passes a prepared check',
    rule: 'F1',
    file: `${LEADER}/writes.ts`,
    find: 'isRenewal === true ? operations.find',
    replace: 'isRenewal !== undefined ? operations.find'
  },
  {
    name: "fences: a worker's round passes a prepared check",
    rule: 'X2',
    file: `${LEADER}/writes.ts`,
    find: 'isLockKey(key)',
    replace: 'key.length > 0'
  },
  {
    name: 'fences: a renewal fails a check',
    rule: 'F2',
    file: `${LEADER}/transactions/gate.ts`,
    find: 'return { ...step, ifVersion }',
    replace: 'return step',
    test: UNRELATED
  },
  {
    name: 'fences: a check follows only one renewal',
    rule: 'F2',
    file: `${LEADER}/transactions/gate.ts`,
    find: 'while (this.#renewals.has(ifVersion))',
    replace: 'if (this.#renewals.has(ifVersion))',
    test: UNRELATED
  },
  {
    name: 'fences: a leader remembers every renewal',
    rule: 'F2',
    file: `${LEADER}/transactions/gate.ts`,
    find: 'this.#renewals.size > RENEWALS_MAX',
    replace: 'false'
  },
  {
    name: "fences: the next holder's renewal revives the home's check",
    rule: 'F1',
    file: `${LEADER}/transactions/gate.ts`,
    find: 'this.#renewals.set(before, after)',
    replace: 'this.#renewals.set(before - 1, after).set(before, after)'
  },
  {
    name: 'turns: the home ends a reservation when it logs the decision',
    rule: 'X10',
    file: COORDINATOR,
    find: 'if (seq === undefined) return this.#retryLater(transaction)',
    replace:
      'if (seq === undefined) return this.#retryLater(transaction); this.#context.reservations.end(transaction.age)'
  },
  {
    name: 'turns: a participant keeps the reservation until the client releases it',
    rule: 'X10',
    file: PARTICIPANT,
    find: 'reservations.end(prepared.age)',
    replace: '',
    test: TRIPS
  },
  {
    name: 'turns: a commit drops a waiting request of the same age',
    rule: 'X10',
    file: RESERVATIONS,
    find: 'reservation === undefined || reservation.request !== undefined',
    replace: 'reservation === undefined'
  },
  {
    name: '14: locks are tested only when a scan arrives',
    rule: 'X3',
    file: SCAN_SERVER,
    find: 'if (this.#servingLeader(anchor) === undefined) this.#probe(scan, [anchor])',
    replace:
      'if (this.#servingLeader(anchor)?.locks.isFree) scan.access = new Access(); ' +
      'if (this.#servingLeader(anchor) === undefined) this.#probe(scan, [anchor])',
    test: SCANS
  },
  {
    name: 'new locks overtake a waiting scan',
    rule: 'X10',
    file: LOCKS,
    find: 'this.#cordons.some(cordon => cordon.access.conflictsWith(access)) ||',
    replace: '',
    test: SCANS
  },
  {
    name: '15: the first leader of a generation does not load the records',
    rule: 'X1',
    file: `${LEADER}/leader.ts`,
    find: 'this.#transactions.load() this.resume(',
    replace: 'this.locks.markLoaded(); this.resume('
  },
  {
    name: '15: a home logs a decision while it pauses for a handover',
    rule: 'X4',
    file: GATE,
    find: "this.#term.phase !== 'serving'",
    replace: '!this.#term.serving'
  },
  {
    name: "a step is reported before it is synced, with durability 'os'",
    rule: 'X12',
    file: COMMITS,
    find: 'if (term.members.isStable(seq)) then()',
    replace: 'if (seq >= 0) then()'
  },
  {
    name: 'atomicity is switched off: each partition commits its part on its own',
    rule: 'X2',
    file: 'store/client/requests/commit.ts',
    find: 'const home = parts[0]!.partition',
    replace:
      'const one = (part: SizedPart) => commit(runner, { steps: part.steps, parts: [part], startedAt }, options); ' +
      'if (parts.length > 1) return Promise.all(parts.map(one)).then(([first]) => first!); const home = parts[0]!.partition',
    test: 'test/sim/store/data/list-append.test.ts'
  },
  {
    name: 'a forced home that has lost its decision leaves the participant locked',
    rule: 'X13',
    file: 'store/server/replication/leader/transactions/participant.ts',
    find: "if (response.kind !== 'resolved' || !response.aborted ||",
    replace: "if (response.kind !== 'resolved' || !response.aborted || response.forced === true ||",
    test: 'test/sim/store/data/transactions.test.ts'
  },
  {
    name: 'a check trusts a version that was overwritten while a client read it',
    rule: 'S10',
    file: `${LEADER}/guards/conditions.ts`,
    find: 'this.#term.data.log.last !== commit',
    replace: 'this.#term.data.log.last < commit',
    test: 'test/unit/store/server/replication/leader/guards/conditions.test.ts'
  },
  {
    name: 'a decision that is not due at the first tick is never erased',
    rule: 'X7',
    file: DECISIONS,
    find: 'let earliest = this.#spareSlots[0]?.eraseAt ?? Infinity',
    replace: 'let earliest = Infinity'
  },
  {
    name: 'call blocks: a restarted home takes a vote that was meant for its earlier process',
    rule: 'X4',
    file: EXCHANGE,
    find: 'Math.floor(random.next() * 2 ** 52)',
    replace: '0 * random.next()',
    test: EXCHANGED
  },
  {
    name: 'call blocks: any node can respond to a call',
    rule: 'X4',
    file: EXCHANGE,
    find: 'if (open?.to !== from) continue',
    replace: 'if (open === undefined) continue',
    test: EXCHANGED
  },
  {
    name: 'call blocks: a call of another cluster is served',
    rule: 'S13',
    file: EXCHANGE,
    find: 'cluster !== responder.cluster || !this.#members.has(from)',
    replace: '!this.#members.has(from)',
    test: EXCHANGED
  },
  {
    name: 'call blocks: a call of a stranger is served',
    rule: 'A3',
    file: EXCHANGE,
    find: ' || !this.#members.has(from))',
    replace: ')',
    test: EXCHANGED
  },
  {
    name: 'call blocks: only the earliest call times out',
    rule: 'X5',
    file: EXCHANGE,
    find: 'this.#timer.fireBy(next)',
    replace: 'this.#timer.fireBy(next + Infinity)',
    test: EXCHANGED
  },
  {
    name: 'call blocks: a call outlives its connection',
    rule: 'X10',
    file: EXCHANGE,
    find: "if (kind !== 'opened')",
    replace: "if (kind === 'refused')",
    test: EXCHANGED
  },
  {
    name: 'call blocks: the fields of a call are not validated',
    rule: 'X1',
    file: 'store/server/node/calls/call-block.ts',
    find: "if (problem !== undefined) return { kind: 'invalid'",
    replace: "if (problem === '') return { kind: 'invalid'",
    test: 'test/unit/store/server/node/calls/call-block.test.ts'
  },
  {
    name: 'call blocks: a prepare may name a record, or a key of another partition',
    rule: 'X1',
    file: PARTITION_CALLS,
    find: 'if (refusal !== undefined) return respond(refusal)',
    replace: '',
    test: BLOCKS
  },
  {
    name: 'call blocks: a relayed call is only redirected',
    rule: 'X10',
    file: PARTITION_CALLS,
    find: 'hintIn(response) !== relay.to',
    replace: 'hintIn(response) !== undefined',
    test: 'test/sim/store/data/transactions.test.ts'
  },
  {
    name: 'atomic reads: a response mixes memory and a later disk',
    rule: 'X14',
    file: `${LEADER}/reads.ts`,
    find: 'lookup.catchUp()',
    replace: '',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a read retains no changes',
    rule: 'X14',
    file: `${LEADER}/reads.ts`,
    find: 'this.#term.data.retainChanges()',
    replace: '() => {}',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a read that catches up ignores new locks',
    rule: 'X14',
    file: `${LEADER}/reads.ts`,
    find: 'this.#waitsForLocks(request, () => this.#respond(fetch))',
    replace: 'false',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a read across partitions is not validated',
    rule: 'X14',
    file: ATOMIC_READ,
    find: 'if (keys.some(key => router.partitionOf(key) !== partition)) return false',
    replace: 'if (keys.some(key => router.partitionOf(key) !== partition)) return true',
    test: READS
  },
  {
    name: 'atomic reads: the responses of one partition count as one state',
    rule: 'X14',
    file: ATOMIC_READ,
    find: 'logIndex === lowest ||',
    replace: 'logIndex >= lowest ||',
    test: READS
  },
  {
    name: 'atomic reads: writes pass read locks',
    rule: 'X15',
    file: LOCKS,
    find: '(age === OLDEST || lock.age < age)',
    replace: 'lock.age < age',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a read lock holds back older transactions',
    rule: 'X15',
    file: LOCKS,
    find: '(age === OLDEST || lock.age < age) &&',
    replace: '',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a transaction keeps its locks while it waits for a reader',
    rule: 'X15',
    file: LOCKS,
    find: "if (this.#isRead(claim)) return holdsLocks ? 'backOff' : 'wait'",
    replace: "if (this.#isRead(claim)) return 'wait'",
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a read lock holds back the removal that its read waits for',
    rule: 'X15',
    file: LOCKS,
    find: 'passesReaders !== true &&',
    replace: '',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: read locks overtake waiting writes',
    rule: 'X15',
    file: READ_LOCKS,
    find: 'youngest < lock.age &&',
    replace: 'false &&',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a reader waits for younger readers',
    rule: 'X15',
    file: READ_LOCKS,
    find: 'youngest < lock.age &&',
    replace: '',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a read lock is granted before earlier writes commit',
    rule: 'X15',
    file: READ_LOCKS,
    find: 'whenDurable(term, term.data.log.last,',
    replace: 'whenDurable(term, 0,',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a read lock never expires',
    rule: 'X15',
    file: READ_LOCKS,
    find: 'state.now + lock.holdMs',
    replace: 'Infinity',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a read lock overlooks a change of its keys',
    rule: 'X15',
    file: LOCKS,
    find: '|| changed.conflictsWith(lock.access)',
    replace: '',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a read lock vouches for keys that it does not cover',
    rule: 'X15',
    file: LOCKS,
    find: '&& access.covers(step)',
    replace: '',
    test: STAGED_READS
  },
  {
    name: 'atomic reads: a reader stays younger than a clock that is behind',
    rule: 'X15',
    file: 'store/client/transactions/read-locker.ts',
    find: 'const FAIR_ATTEMPTS = 2',
    replace: 'const FAIR_ATTEMPTS = Infinity',
    test: READS
  },
  {
    name: "atomic reads: a locked read waits for its client's limits",
    rule: 'X15',
    file: 'store/client/calls/call-limiter.ts',
    find: "|| call.purpose === 'readLocked'",
    replace: '',
    test: READS
  },
  {
    name: "expiry: a write's condition is taken for a read",
    rule: 'X16',
    file: GATE,
    find: '|| isCondition(step, index) ',
    replace: '',
    test: EXPIRED_CONDITIONS
  },
  {
    name: 'expiry: a put revives a key that has expired since it was read',
    rule: 'X16',
    file: GATE,
    find: "step.kind === 'put' || isIncrement(step)",
    replace: "'keepTtl' in step || isIncrement(step)",
    test: EXPIRED_CONDITIONS
  },
  {
    name: 'an alarm that is snoozed never rings',
    rule: 'X5',
    file: 'store/server/partitions/host.ts',
    find: 'else if (waitMs < Infinity) this.#wake(partition, waitMs, snooze)',
    replace: '',
    test: 'test/sim/store/liveness/steady-leaders.test.ts'
  },
  {
    name: 'the home commits before the last vote',
    rule: 'X4',
    file: COORDINATOR,
    find: 'return votes.size < this.transaction.requests[0].remote.length',
    replace: 'return votes.size > 1'
  },
  {
    name: 'a vote for an aborted attempt is only recorded',
    rule: 'X5',
    file: COORDINATOR,
    find: "response.kind !== 'done' || !this.isWanted",
    replace: "response.kind !== 'done'"
  },
  {
    name: 'a conditional write passes the gate untested',
    rule: 'X2',
    file: GATE,
    find: 'isOperation(step) && !needsState(step) &&',
    replace: 'isOperation(step) &&'
  },
  {
    name: 'the mask of a range lacks the bits of its keys',
    rule: 'X2',
    file: `${LEADER}/guards/access.ts`,
    find: 'this.#readMask = ALL_BITS',
    replace: 'this.#readMask |= bitOf(range.from)',
    test: 'test/unit/store/server/replication/leader/guards/access.test.ts'
  },
  {
    name: 'call blocks: a finish gets the operation of the call before it',
    rule: 'X6',
    file: 'store/server/node/calls/call-block.ts',
    find: ' && operation === this.#operation',
    replace: '',
    test: 'test/unit/store/server/node/calls/call-block.test.ts'
  },
  {
    name: 'call blocks: names are omitted at level 6',
    rule: 'U2',
    file: 'store/server/node/calls/call-block.ts',
    find: 'if (this.#level >= PACKED_CALL_LEVEL) this.#attempt',
    replace: 'this.#attempt',
    test: 'test/unit/store/server/node/calls/call-block.test.ts'
  },
  {
    name: 'expiry: a commit judges reads again',
    rule: 'X16',
    file: GATE,
    find: 'withoutReads(steps) :',
    replace: 'steps :',
    test: 'test/sim/store/data/overdue.test.ts'
  }
]

export const TRANSACTION_MUTANTS: readonly Mutant[] = MUTANTS.map(mutant => ({
  test: STAGED,
  ...mutant,
  name: `transactions, ${mutant.name}`
}))
