/**
 * Mutants of queues, fences, ephemeral keys and the ranges of commands. The rules are in
 * store/docs/internals/queues.md.
 */
import type { Mutant } from './mutant.ts'

const DELIVERIES = 'store/server/commands/queue/deliveries.ts'
const ENDINGS = 'store/server/commands/queue/endings.ts'
const VERDICTS = 'store/protocol/queue/job-attempts.ts'
const LINK = 'store/client/queue/shard-link.ts'
const SLOTS = 'store/client/queue/slots.ts'
const GATE = 'store/client/queue/process-gate.ts'
const RUNNING = 'store/client/queue/running-job.ts'
const HANDLER = 'store/client/queue/job-handler.ts'
const FINDER = 'store/client/queue/fault-finder.ts'
const BLAME = 'store/client/calls/blame.ts'
const TRAITS = 'store/base/error-traits.ts'
const JOB_ERRORS = 'store/client/queue/job-errors.ts'
const HELD_LOCK = 'store/client/locks/held-lock.ts'
const RETRIES = 'store/server/commands/queue/retries.ts'
const SHARD = 'store/server/commands/queue/shard.ts'
const CLOCKS = 'store/server/commands/queue/clocks.ts'
const ADDITIONS = 'store/server/commands/queue/additions.ts'
const ENQUEUING = 'store/protocol/queue/enqueuing.ts'
const UPGRADE = 'store/server/node/watch/delay-upgrade.ts'
const CLOCK_RECORD = 'store/protocol/records/clock-record.ts'
const INSPECT = 'store/client/queue/inspect.ts'
const CLAIM = 'store/server/commands/built-in/claim.ts'
const WORKER = 'store/client/queue/worker.ts'
const NEWS = 'store/client/queue/news.ts'
const FOLLOWED = 'store/server/node/watch/followed-shard.ts'
const SCHEDULES = 'store/server/commands/queue/schedules.ts'
const SCHEDULE_TIME = 'store/server/commands/queue/schedule-time.ts'
const OCCURRENCES = 'store/server/commands/queue/occurrences.ts'
const ALARM = 'store/server/node/watch/schedule-alarm.ts'
const DISPATCHER = 'store/server/node/watch/dispatcher.ts'
const WAKES = 'store/server/node/watch/shard-wakes.ts'
const RETRY_LOOP = 'store/client/transactions/retry-loop.ts'
const GUARDED = 'store/client/transactions/guarded-commit.ts'
const LOCK_FENCE = 'store/client/requests/lock-fence.ts'
const SESSION = 'store/client/sessions/ephemeral-keys.ts'
const BATCHER = 'store/server/node/sessions/heartbeat-batcher.ts'
const REAPER = 'store/server/node/sessions/session-reaper.ts'
const LEADER = 'store/server/replication/leader'

const SIMULATED = 'test/sim/store/primitives/queues.test.ts'
const REPLACEMENT = 'test/sim/store/primitives/job-replacement.test.ts'
const RACES = 'test/sim/store/primitives/queue-races.test.ts'
const DELAYS = 'test/sim/store/failures/job-delays.test.ts'
const PERIODS = 'test/sim/store/primitives/once-per-clocks.test.ts'
const SCHEDULED = 'test/sim/store/primitives/schedules.test.ts'
const DECLARED = 'test/unit/store/client/queue/schedules.test.ts'
const ZONES = 'test/unit/store/server/commands/queue/occurrences.test.ts'
const UNRELATED = 'test/sim/store/failures/unrelated-failure.test.ts'
const MANY = 'test/sim/store/primitives/many-workers.test.ts'
const BROKEN = 'test/sim/store/primitives/broken-workers.test.ts'
const QUEUES = 'test/unit/store/client/queue/queue.test.ts'
const ATTEMPTS = 'test/unit/store/client/queue/attempts.test.ts'
const FAULTS = 'test/unit/store/client/queue/faults.test.ts'
const REMOVAL = 'test/unit/store/client/queue/removal.test.ts'
const ADMISSION = 'test/unit/store/client/queue/process-gate.test.ts'
const PROCESSES = 'test/process/embedding/job-worker.test.ts'
const LOOKAHEAD = 'test/unit/store/client/queue/lookahead.test.ts'
const FENCES = 'test/unit/store/client/writes/fenced-writes.test.ts'
const EPHEMERAL = 'test/unit/store/client/sessions/ephemeral-keys.test.ts'
const RENEWALS = 'test/unit/store/client/calls/renewals.test.ts'
const BATCHES = 'test/unit/store/server/node/sessions/heartbeat-batcher.test.ts'
const BACKUPS = 'test/unit/store/backup/queues.test.ts'
const LASTING = 'test/unit/store/backup/ephemeral-keys.test.ts'
const RANGES = 'test/unit/store/server/commands/ranges.test.ts'

const about =
  (subject: string) =>
  (rule: string, name: string, file: string, find: string, replace: string, test: string): Mutant => ({
    name: `${subject}: ${name}`,
    rule,
    file,
    find,
    replace,
    test
  })
const [jobs, fence, ephemeral, range] = [about('jobs'), about('fence'), about('ephemeral'), about('command range')]
const [once, schedules] = [about('oncePer'), about('schedules')]

export const QUEUE_MUTANTS: readonly Mutant[] = [
  jobs(
    'Q1',
    'an outcome ends any delivery of its ID',
    ENDINGS,
    'job?.delivery !== `${worker}/${token}`',
    'job === undefined',
    SIMULATED
  ),
  schedules(
    'Q17',
    'declaring one again plans it again',
    SCHEDULES,
    'old?.cron === cron &&',
    "old?.cron === '' &&",
    DECLARED
  ),
  schedules(
    'Q17',
    'another expression drops what was due',
    SCHEDULES,
    'backoffMs }, now)) ?? old',
    'backoffMs }, 0)) ?? old',
    DECLARED
  ),
  schedules(
    'Q18',
    'the later of two clocks decides',
    SCHEDULE_TIME,
    'medianNear(clocks, plannedAt)',
    'medianNear(clocks, Infinity + plannedAt)',
    SCHEDULED
  ),
  schedules(
    'Q18',
    'a leader does not wait for the other clocks',
    ALARM,
    'const readings = read()',
    'const readings = read().filter(Boolean)',
    SCHEDULED
  ),
  schedules(
    'Q18',
    'a declaration trusts a lone clock',
    SCHEDULES,
    'clocks.length === 1 &&',
    'clocks.length === 0 &&',
    SCHEDULED
  ),
  schedules(
    'Q18',
    'each caller chooses between two clocks',
    SCHEDULES,
    'shard.head.timetable?.plannedAt ?? nowMs',
    'nowMs',
    SCHEDULED
  ),
  schedules('Q19', 'a job precedes the declaration', SCHEDULE_TIME, 'time <= declaredAt &&', 'time <= 0 &&', SCHEDULED),
  schedules('Q19', 'an early run holds up another expression', SCHEDULE_TIME, 'to <= now ?', 'now > 0 ?', SCHEDULED),
  schedules('Q19', 'a corrected clock stalls them', SCHEDULES, 'nextAt < record.nextAt', 'nextAt < 0', SCHEDULED),
  schedules(
    'Q19',
    'a clock that goes back repeats occurrences',
    SCHEDULE_TIME,
    'from <= time && time <= to',
    'from > to && time <= to',
    SCHEDULED
  ),
  schedules(
    'Q20',
    'a repeated time occurs again',
    OCCURRENCES,
    'change === null ?',
    'change === null || time > 0 ?',
    ZONES
  ),
  schedules('Q20', 'a skipped time occurs early', OCCURRENCES, '!== local', '> local', ZONES),
  schedules(
    'Q21',
    'jobs pile up behind a busy worker',
    SCHEDULES,
    'job.scheduledAt === at &&',
    'job.scheduledAt !== at &&',
    DECLARED
  ),
  schedules(
    'Q14',
    'a locked job is read',
    SCHEDULES,
    'await shard.jobs([jobId])',
    'await shard.jobs([jobId, jobIdOf(id, last?.at ?? 0)])',
    UNRELATED
  ),
  schedules(
    'Q21',
    'workers are woken before the catch-up',
    FOLLOWED,
    'now() + PATIENCE_MS',
    'now() - PATIENCE_MS',
    SCHEDULED
  ),
  jobs('Q16', 'another value is dropped', ADDITIONS, 'replaces !== true ||', 'replaces === true ||', REPLACEMENT),
  jobs('Q16', 'an equal value runs again', ADDITIONS, 'bytes === value.length &&', 'bytes < 0 &&', REPLACEMENT),
  jobs(
    'Q16',
    'another value replaces a running job at once',
    ADDITIONS,
    "if (job?.state !== 'running') replace(",
    "if (job?.state !== 'new') replace(",
    REPLACEMENT
  ),
  jobs(
    'Q16',
    'a value is compared with the running one, not the latest',
    ADDITIONS,
    'successor === undefined ? [id, job]',
    'job !== undefined ? [id, job]',
    REPLACEMENT
  ),
  jobs(
    'Q16',
    'the end of a run leaves its successor in the inbox',
    ENDINGS,
    'if (successor !== undefined) shard.putInInbox',
    'if (successor === null) shard.putInInbox',
    REPLACEMENT
  ),
  jobs(
    'Q16',
    'a transaction drops another value',
    ENQUEUING,
    '  keepsExisting ||',
    '  replaces === true ||',
    REPLACEMENT
  ),
  jobs(
    'Q16',
    'level 6 drops another value',
    'store/client/queue/producer.ts',
    'if (!isSameValue(other, job.value)) throw',
    'if (other.length === 0) throw',
    REPLACEMENT
  ),
  jobs('Q1', 'an expired lease completes its jobs', ENDINGS, 'return lost(job, held)', 'return null', SIMULATED),
  jobs(
    'Q2',
    'job.transaction does not check the claim',
    RETRY_LOOP,
    'run.addFences(new Set([this.#companion.fence]))',
    '',
    QUEUES
  ),
  jobs(
    'Q2',
    'job.transaction does not delete the job',
    RETRY_LOOP,
    'run.writeRecords(this.#companion.writes)',
    '',
    SIMULATED
  ),
  jobs('Q3', 'a late round is applied', DELIVERIES, '((record ?? lapsed)?.round ?? 0) >= round', 'false', RACES),
  jobs('Q3', 'a job that is handed back loses an attempt', VERDICTS, 'job.attempt - 1', 'job.attempt', QUEUES),
  jobs(
    'Q3',
    'a claim with an unknown outcome is forgotten',
    LINK,
    '(work.limit + work.ahead > 0 && !isDefinite)',
    'false',
    RACES
  ),
  jobs(
    'Q4',
    'a shard uses the wall clock',
    CLOCKS,
    'shardTime(head, leftMs(0), leftMs(1))',
    '{ now: Math.floor(store.wallNow()), leaseNow: Math.floor(store.wallNow()) }',
    RACES
  ),
  jobs('Q4', 'a delay ends early', SHARD, 'clocks.after(delayMs)', 'clocks.after(delayMs >> 1)', SIMULATED),
  jobs('Q4', 'downtime extends a delay', CLOCK_RECORD, '(?:h\\/d|timer)', 'timer', DELAYS),
  jobs('Q4', 'downtime extends a delay in the inbox', CLOCK_RECORD, '(?:h\\/d|timer)', 'h\\/d', DELAYS),
  jobs('Q4', 'downtime ends a lease', CLOCK_RECORD, '(?:h\\/d|timer)', '(?:h\\/[cd]|timer)', DELAYS),
  jobs('Q4', 'a lease is judged by the delay clock', CLOCKS, 'this.leaseNow = leaseNow', 'this.leaseNow = now', DELAYS),
  jobs('Q4', 'level 6 has delay clocks', CLOCKS, 'this.#store.level >= DELAY_CLOCK_LEVEL', 'true', DELAYS),
  jobs('Q4', 'an idle shard of level 6 gets no delay clock', UPGRADE, 'head.delayed === 0 ||', 'true ||', DELAYS),
  jobs('Q1', 'a reader misses a claim between its reads', INSPECT, 'again?.equals(record) === true', 'true', ATTEMPTS),
  jobs('Q4', 'a due job is reported as delayed', INSPECT, 'isDue(job, now) || ', '', DELAYS),
  jobs(
    'Q4',
    'an earlier step of the clock counts toward a delay',
    `${LEADER}/command-reads.ts`,
    '&& isDelayKey(key)',
    '&& false',
    DELAYS
  ),
  jobs('Q4', 'a restored shard gets no delay clock', UPGRADE, ' || isRestoring(controls.restore)', '', BACKUPS),
  jobs(
    'Q4',
    'a skip within a term wakes no worker',
    'store/server/node/watch/handler.ts',
    'leader?.expiry.skips.at(-1) ?? ',
    '',
    DELAYS
  ),
  once('O1', 'a claim from the future blocks', CLAIM, ' && atMs <= horizon', '', PERIODS),
  once('O1', 'every clock sets the pace', CLAIM, 'caller.id === pacer.id ||', 'true ||', PERIODS),
  once('O1', 'the first clock keeps the pace', CLAIM, ' || isCloser', '', PERIODS),
  once('O1', 'the clock of the leader decides', CLAIM, 'store.nodeClocks()', '[store.wallNow()]', PERIODS),
  once('O1', 'nobody stands in', CLAIM, 'Math.min(goneInMs, freeInMs)', 'Math.min(1000, freeInMs)', PERIODS),
  once('O1', 'a step back repeats a period', CLAIM, 'EARLIER_MAX = 2', 'EARLIER_MAX = 0', PERIODS),
  once('O1', 'a late claim repeats a period', 'store/client/locks/once-per.ts', 'true && !isStale', 'true', PERIODS),
  jobs(
    'Q5',
    'a lease counts from the response',
    WORKER,
    '(round, sentAt, leftMs)',
    '(round, sentAt, startLease(clock, this.#leaseMs))',
    RACES
  ),
  jobs('Q5', 'a job starts after its lease', SLOTS, 'if (job.isAborted)', 'if (false)', RACES),
  jobs(
    'Q5',
    'a lease ends first at the shard',
    DELIVERIES,
    'Math.max(shard.clocks.leaseEnd(leaseMs)',
    'Math.max(shard.clocks.leaseEnd(leaseMs >> 2)',
    SIMULATED
  ),
  jobs('Q6', 'a job from the inbox loses its delay', ADDITIONS, 'jobs[index]!, leftMs)', 'jobs[index]!, 0)', QUEUES),
  jobs(
    'Q7',
    'a new timer causes no event',
    SHARD,
    'dueTime(head, clocks) !== this.#dueBefore',
    '(dueTime(head, clocks) === 0) !== (this.#dueBefore === 0)',
    QUEUES
  ),
  jobs('Q6', 'a leader ignores new jobs in the inbox', FOLLOWED, 'this.#inbox?.add(id)', '', RACES),
  jobs(
    'Q6',
    'a new leader ignores the inbox',
    FOLLOWED,
    'this.#listInbox(), at: 0',
    'this.#listInbox(), at: Infinity',
    RACES
  ),
  jobs('Q7', 'a new leader ignores the head', FOLLOWED, 'version >= this.#versions.due', 'false', RACES),
  jobs('Q7', 'a dead worker holds up a job', WAKES, 'SLOTS_PER_JOB[step] ?? Infinity', 'SLOTS_PER_JOB[0]', MANY),
  jobs('Q7', 'workers with a backlog are not woken', WAKES, 'wanted > 0 && working.length > 0', 'false', MANY),
  jobs('Q7', 'a leader keeps its timers after a skip', DISPATCHER, 'shard.term !== term', 'false', DELAYS),
  jobs('Q7', 'an early round cancels a wake', NEWS, '|| wakes.woken.has(link)', '', MANY),
  jobs('Q7', 'workers keep timers beside their leaders', NEWS, '{ ...due, inMs: null }', 'due', MANY),
  jobs('Q7', 'an older state replaces a newer one', LINK, 'version <= this.#version', 'false', RACES),
  jobs('Q5', 'blocking handlers start without a renewal', GATE, 'now < this.#startCheckAt', 'true', ADMISSION),
  jobs('Q5', 'blocking handlers end without a renewal', GATE, 'now < this.#endCheckAt', 'true', PROCESSES),
  jobs('Q8', 'a job that has not started is buried', VERDICTS, 'stage === STAGES.liable &&', '', RACES),
  jobs('Q8', 'a loss counts as a failure', VERDICTS, "count(failing, 'lost')", "count(failing, 'failures')", ATTEMPTS),
  jobs('Q8', 'a lost job loses its place', VERDICTS, "SHARED_DELAY_MS : 'place'", 'SHARED_DELAY_MS : 0', ATTEMPTS),
  jobs('Q8', 'the notice of a start stays in the process', WORKER, 'this.#components.runner.flush()', '', ATTEMPTS),
  jobs('Q8', 'a notice is never awaited', RUNNING, 'this.losses >= UNCONFIRMED_LOSSES_MAX', 'false', ATTEMPTS),
  jobs('Q8', 'a suspect is liable before it starts', GATE, 'job.losses >= UNCONFIRMED_LOSSES_MAX', 'true', ADMISSION),
  jobs('Q9', 'no suspect runs alone', VERDICTS, "? 'last' : 'alone'", "? 'last' : 'last'", QUEUES),
  jobs('Q9', 'a suspect starts beside running jobs', GATE, 'if (this.#running.size > 0)', 'if (false)', RACES),
  jobs('Q9', 'each worker has its own gate', GATE, 'getOrInsertComputed(key,', 'getOrInsertComputed({},', ATTEMPTS),
  jobs(
    'Q9',
    'a job starts beside a liable one',
    GATE,
    'if (this.#solo === undefined) return now',
    'return now',
    ATTEMPTS
  ),
  jobs('Q9', 'a late message takes a stage back', DELIVERIES, 'known > stage', 'false', RACES),
  jobs('Q10', 'the losses of live workers add up', VERDICTS, 'history.lost - 1', 'history.lost', ATTEMPTS),
  jobs('Q10', 'a buried delivery does not continue', ENDINGS, 'lapse?.[0] === `${worker}/${token}`', 'false', ATTEMPTS),
  jobs('Q10', 'a lease never grows', RUNNING, 'overruns - OVERRUNS_TOLERATED', '0', ATTEMPTS),
  jobs('Q11', 'an outage costs an attempt', HANDLER, "return 'refused'", 'return undefined', SIMULATED),
  jobs('Q11', 'a failed probe excuses no job', FINDER, 'errors.length === 0', 'true', FAULTS),
  jobs('Q11', 'an outage that is over excuses no job', FINDER, '|| runner.delays > delaysBefore', '', FAULTS),
  jobs('Q11', 'a worker does not back off', SLOTS, "outcome[2] === 'refused'", 'false', ATTEMPTS),
  jobs('Q11', 'a handler that swallows JOB_LOST completes its job', RUNNING, ': this.#loss', ': undefined', ATTEMPTS),
  jobs('Q12', 'a sealed shard takes jobs', SHARD, "this.#found === 'seal'", 'false', REMOVAL),
  jobs(
    'Q12',
    'a transaction ignores the seal',
    'store/client/queue/producer.ts',
    'run.writeIfPresent(enqueuing.prefix + SEAL_PATH, () => unsealWrites(enqueuing.prefix))',
    '',
    REMOVAL
  ),
  jobs('Q12', 'a removal deletes a newer name', 'store/client/queue/removal.ts', 'key, ifVersion }', 'key }', REMOVAL),
  jobs(
    'Q15',
    'a broken worker gets its retries back',
    RETRIES,
    '!triedBy(shard, job).includes(worker)',
    'true',
    BROKEN
  ),
  jobs('Q15', 'a retry is withheld from all workers', RETRIES, '(workers?.count ?? 0) - 1', 'WORKERS_MAX', BROKEN),
  jobs('Q15', 'a failing worker buries a burst', RETRIES, 'isFailing === true', 'false', BROKEN),
  jobs(
    'Q15',
    'each postponement waits for a busy worker',
    RETRIES,
    'isResting ? before.dueAt : dueAt',
    'dueAt',
    BROKEN
  ),
  jobs('Q15', 'a broken worker is woken first', WAKES, 'hasFailed === true', 'false', BROKEN),
  jobs('Q15', 'a refused worker sleeps through the next job', WAKES, 'this.#withheldAt >= 0', 'false', BROKEN),
  jobs('Q13', 'the code of an error excuses a job', FINDER, "'either' : 'caller'", "'either' : 'cluster'", SIMULATED),
  jobs(
    'Q13',
    'a suspect waits a lease for another queue',
    GATE,
    'Math.min(job.aloneMs, PATIENCE_MS)',
    'job.aloneMs',
    SIMULATED
  ),
  jobs(
    'Q11',
    'the cause of a lost lock is ignored',
    TRAITS,
    "LOCK_LOST: { fault: 'cause'",
    "LOCK_LOST: { fault: 'caller'",
    FAULTS
  ),
  jobs(
    'Q11',
    'the cause of a conflict is ignored',
    TRAITS,
    "CONFLICT: { fault: 'cause'",
    "CONFLICT: { fault: 'caller'",
    FAULTS
  ),
  jobs('Q11', 'the cause of a lapsed lock is dropped', HELD_LOCK, '= rejection === undefined', '= false', FAULTS),
  jobs('Q13', 'the cause of a released lock is an outage', JOB_ERRORS, '|| isDeliberate(error)', '', FAULTS),
  jobs(
    'Q13',
    'the cause of a wait for a reservation is an outage',
    BLAME,
    "payload.kind === 'reserve'",
    'now < 0',
    FAULTS
  ),
  jobs('Q13', 'another cluster excuses a job', BLAME, 'record?.cluster === cluster', 'record !== undefined', FAULTS),
  jobs('Q13', 'an old error excuses a job', BLAME, '&& record.serial > after', '', FAULTS),
  jobs('Q13', 'a doubt excuses a job without limit', VERDICTS, '&& refusals < LATE_MAX', '', FAULTS),
  jobs('Q13', 'a doubt pauses the worker', SLOTS, "outcome[2] === 'refused'", 'outcome[2] !== undefined', FAULTS),
  jobs('Q14', 'a round ends a locked job', RUNNING, 'this.mayBeLocked ||=', 'this.mayBeLocked &&=', UNRELATED),
  jobs(
    'Q14',
    'a locked job keeps a worker from stopping',
    WORKER,
    '&& now - link.lockedSince < this.#leaseMs',
    '',
    UNRELATED
  ),

  jobs('ahead', 'a last attempt is claimed ahead', DELIVERIES, 'index >= limit && isDelicate', 'false', LOOKAHEAD),
  jobs('ahead', 'jobs wait behind a slow handler', SLOTS, 'now >= this.#stalledAt', 'now < 0', LOOKAHEAD),

  fence('F1', 'a commit has no checks', GUARDED, '?? given), ...checks]', '?? given)]', FENCES),
  fence('F1', "a write adopts the next holder's version", LOCK_FENCE, '&& record.holder === holder', '', RACES),
  fence(
    'F1',
    'a renewal fails a write',
    LOCK_FENCE,
    'if (known > ifVersion) return true',
    'if (known > ifVersion) expire()',
    FENCES
  ),
  fence('F1', 'a clone of a lock does not fence', LOCK_FENCE, '?? fenceWithId(given?.fence)', '', FENCES),

  ephemeral(
    'E1',
    'an item does not name its session',
    `${LEADER}/guards/expiry.ts`,
    ', expires: ephemeralExpiry(session)',
    '',
    EPHEMERAL
  ),
  ephemeral(
    'E1',
    'keepTtl drops the session',
    `${LEADER}/guards/expiry.ts`,
    'value, expires: kept!.expires!',
    'value',
    EPHEMERAL
  ),
  ephemeral('E1', 'a backup has the keys', 'store/protocol/backup-page.ts', '!isEphemeral(expires)', 'true', LASTING),
  ephemeral('E1', 'an export has the keys', 'store/bulk/exporter.ts', "only: 'lasting',", '', LASTING),
  ephemeral(
    'E1',
    'a page of lasting keys has them',
    'store/server/storage/reads/page-reader.ts',
    "scan.only === 'lasting'",
    'false',
    LASTING
  ),
  ephemeral('E2', 'a put does not check its session', GUARDED, '[...distinct, session]', 'distinct', RACES),
  ephemeral('E2', 'a put has no tie', SESSION, ', ...ties]', ']', SIMULATED),
  ephemeral('E2', 'a heartbeat does not check its session', SESSION, '[this.#check, {', '[{', EPHEMERAL),
  ephemeral(
    'E3',
    'a session is ended despite a heartbeat',
    REAPER,
    "{ kind: 'check', key: leaseKey(session), ifVersion: 0 },",
    '',
    RACES
  ),
  ephemeral(
    'E3',
    'the keys of an open session are listed',
    REAPER,
    ", { kind: 'put', key: stateKey(session), value: ENDED }",
    '',
    SIMULATED
  ),
  ephemeral(
    'E3',
    'a new leader ignores expired sessions',
    REAPER,
    '!== leader) return this.#wake()',
    '!== leader) return',
    RACES
  ),
  ephemeral(
    'E4',
    'a participant deletes a key that was taken over',
    `${LEADER}/transactions/participant.ts`,
    'gate.effective(message.steps)',
    'message.steps',
    SIMULATED
  ),
  ephemeral(
    'E4',
    'the home deletes a key that was taken over',
    `${LEADER}/transactions/coordinator.ts`,
    'gate.effective(local.steps)',
    'local.steps',
    SIMULATED
  ),
  ephemeral('E4', 'the ties of live keys are pruned', SESSION, 'areStale[index]', 'true', EPHEMERAL),
  ephemeral(
    'E5',
    'renewals wait in the client',
    'store/client/calls/call-limiter.ts',
    'call.isRenewal ||',
    '',
    RENEWALS
  ),
  ephemeral(
    'E5',
    'renewals share the limits of the node',
    'store/server/node/handlers/data-handler.ts',
    '(request, account, bytes)',
    '(request, this.#accounts[kind], bytes)',
    RENEWALS
  ),
  ephemeral(
    'E5',
    'renewals share the limit of the partition',
    `${LEADER}/leader.ts`,
    '&& !isRenewal(request)',
    '',
    RENEWALS
  ),
  ephemeral(
    'E6',
    'renewals in a batch skip their checks',
    BATCHER,
    '({ steps }) => steps)',
    '({ steps }) => steps.slice(1))',
    BATCHES
  ),
  ephemeral('E6', 'renewals in a batch share its failure', BATCHER, "if (response.kind === 'committed')", '', BATCHES),

  range(
    'S10',
    'it is not validated',
    `${LEADER}/writes.ts`,
    '?? changedSinceRead(this.#term.data.log, ranges)',
    '',
    RANGES
  ),
  range(
    'S10',
    'it lacks uncommitted writes',
    `${LEADER}/guards/conditions.ts`,
    'seq > data.commit && isWithin',
    'false && isWithin',
    RANGES
  ),
  range(
    'S10',
    'its uncommitted writes are in log order',
    `${LEADER}/guards/conditions.ts`,
    'changes.sort((a, b) => compareKeys(a.key, b.key))',
    'changes',
    RANGES
  ),
  range(
    'X3',
    'it ignores locks',
    `${LEADER}/writes.ts`,
    '...overdue, ...ranges]',
    '...overdue]',
    'test/unit/store/server/commands/range-locks.test.ts'
  )
]
