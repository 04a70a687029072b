/** Mutants of the list of slow requests. */
import type { Mutant } from './mutant.ts'

const CAUSES = 'test/sim/store/operations/slow-requests.test.ts'
const KEPT = 'test/unit/store/server/meters/slow-log.test.ts'
const CLI = 'test/unit/store/cli/slow.test.ts'
const SAMPLER = 'store/server/meters/wait-sampler.ts'
const HANDLER = 'store/server/node/handlers/data-handler.ts'
const VIEW = 'store/server/access/slow-view.ts'

const of =
  (rule: string) =>
  (name: string, file: string, find: string, replace: string, test: string): Mutant => ({
    name: `slow requests: ${name}`,
    rule,
    file,
    find,
    replace,
    test
  })
const [s42, a3] = [of('S42'), of('A3')]

export const SLOW_REQUEST_MUTANTS: readonly Mutant[] = [
  s42(
    'the followers are blamed for the own disk',
    'store/server/replication/leader/leader.ts',
    "this.lane.durable > commit ? 'followers' : 'disk'",
    "'followers'",
    CAUSES
  ),
  s42('the first wait is the cause', SAMPLER, 'sum.ms > longest.ms ? sum : longest', 'sum && longest', CAUSES),
  s42('a stall counts for what it has interrupted', SAMPLER, 'inspection.hasBlocked(request)', 'true', CAUSES),
  s42('a blocking command is not blamed', SAMPLER, 'inspection.hasBlocked(request)', 'false', CLI),
  s42(
    'a stall is blamed for a later request',
    SAMPLER,
    'if (this.#stalledSince === since) this.#stalledSince = undefined',
    'void since',
    CAUSES
  ),
  s42('the timer never stops', SAMPLER, 'now + LINGER_MS', 'Infinity', CAUSES),
  s42(
    'an abandoned request is not recorded',
    HANDLER,
    'this.slow.ended(pending, this.#environment.clock.now(), this.#cancellation())',
    '',
    CAUSES
  ),
  s42(
    'a redirect counts as a failure',
    'store/server/node/handlers/slow-request-meter.ts',
    'traitsOf(response.code).redirect',
    'false',
    CAUSES
  ),
  a3('every monitor sees keys', VIEW, " && grants.key('read', key) === undefined", '', KEPT),
  a3("a session's secret is shown", VIEW, ' && !isSessionKey(key)', '', KEPT),
  a3(
    'HTTP shows all keys',
    'store/http/reports/slow-requests.ts',
    'visibleSlowRequest(grants, request)',
    'request',
    CLI
  ),
  a3(
    'a node sends all keys',
    'store/server/node/handlers/admin-handler.ts',
    'visibleSlowRequest(grants, slow)',
    'slow',
    CLI
  )
]
