/** Mutants of increments in transactions (rule X17), and of the jobs of commands (rule Q22). */
import type { Mutant } from './mutant.ts'

const LOAD = 'test/sim/store/data/counters.test.ts'
const INCREMENTS = 'test/unit/store/client/transactions/increments.test.ts'
const JOBS = 'test/unit/store/server/commands/enqueue.test.ts'
const ACCESS = 'store/server/replication/leader/guards/access.ts'
const COORDINATOR = 'store/server/replication/leader/transactions/coordinator.ts'
const LOCKS = 'store/server/replication/leader/guards/locks.ts'
const RUNNER = 'store/server/commands/runner.ts'

const of =
  (rule: string) =>
  (name: string, file: string, find: string, replace: string, test: string): Mutant => ({
    name: `counters: ${name}`,
    rule,
    file,
    find,
    replace,
    test
  })
const [x17, q22] = [of('X17'), of('Q22')]

export const COUNTER_MUTANTS: readonly Mutant[] = [
  x17('increments take turns', ACCESS, 'access.#increment(step)', 'access.write(step.key)', LOAD),
  x17('a read passes a prepared increment', ACCESS, ' || other.#readsAnyOf(counters)', '', INCREMENTS),
  x17(
    'a put passes a prepared increment',
    ACCESS,
    'other.#writes?.intersects(counters) === true',
    'other.#writes === counters',
    INCREMENTS
  ),
  x17(
    'prepared increments do not count toward the limit',
    'store/server/replication/leader/transactions/gate.ts',
    'sums.largest + this.#locks.addsAtMost',
    'sums.largest',
    INCREMENTS
  ),
  x17(
    'new increments keep a command from its counter',
    LOCKS,
    'meetsIncrements ? keepPlace',
    'meetsIncrements && access.addsAtMost < 0 ? keepPlace',
    INCREMENTS
  ),
  x17(
    'new increments keep a read waiting for an old lock',
    LOCKS,
    ' && !access.incrementsKeyOf(waiting)',
    '',
    INCREMENTS
  ),
  x17(
    'a snapshot lacks a decided increment',
    'store/server/partitions/reads/pinned-partitions.ts',
    'incremented(key, before?.value, by)',
    'incremented(key, before?.value, 0 * by)',
    LOAD
  ),
  x17(
    "a batch's increment overtakes an earlier write of its client",
    'store/client/calls/write-order.ts',
    'earlier.unfinished > 0',
    'earlier.unfinished < 0',
    INCREMENTS
  ),
  q22(
    'a command waits until its predecessor is logged',
    'store/server/commands/chain.ts',
    'const LINKS_MAX = 256',
    'const LINKS_MAX = 1',
    LOAD
  ),
  q22(
    'a command is logged although its predecessor has failed',
    COORDINATOR,
    'if (log.findOperation(predecessor) === undefined) return undefined',
    'void predecessor',
    JOBS
  ),
  q22(
    'what a command has read from its predecessor is not checked',
    COORDINATOR,
    '[...checks, ...local.steps]',
    'local.steps',
    JOBS
  ),
  q22(
    'a later add overtakes the job of a command',
    RUNNER,
    'await remotely(job, jobs.committed())',
    'await void jobs.committed()',
    JOBS
  ),
  q22(
    'a duplicate is not checked at the commit',
    'store/server/commands/run-jobs.ts',
    "steps.push({ kind: 'check', key, ifVersion: version })",
    'void [key, version]',
    JOBS
  ),
  of('U2')(
    'a command adds jobs below level 7',
    'store/server/commands/run-jobs.ts',
    'if (refusal !== undefined) throw new StoreError(refusal.code, refusal.message)',
    'void refusal',
    'test/sim/store/upgrade/command-jobs.test.ts'
  )
]
