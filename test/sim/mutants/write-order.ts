/** Mutants of the order of one client's writes (rule S19). */
import type { Mutant } from './mutant.ts'

const MODEL = 'test/sim/store/data/write-order.test.ts'
const WAITS = 'test/sim/store/rebalance/write-waits.test.ts'
const PLACES = 'test/unit/store/server/commands/client-order.test.ts'
const TURNS = 'test/unit/store/client/calls/write-order.test.ts'
const NODE = 'store/server/commands/client-order.ts'
const CLIENT = 'store/client/calls/write-order.ts'
const CLEAR = 'store/client/ranges/clear.ts'

const mutant = (name: string, file: string, find: string, replace: string, test = MODEL): Mutant => ({
  name: `write order: ${name}`,
  rule: 'S19',
  file,
  find,
  replace,
  test
})

export const WRITE_ORDER_MUTANTS: readonly Mutant[] = [
  mutant(
    'a parked write is overtaken',
    'store/server/node/handlers/data-handler.ts',
    'this.#order.delayed(request)',
    'void 0'
  ),
  mutant(
    'a write overtakes a group of increments',
    CLIENT,
    'if (this.#deferred.size > 0)',
    'if (false)',
    'test/sim/store/data/shared-increments.test.ts'
  ),
  mutant('a parked command is overtaken', 'store/server/commands/runner.ts', 'else order.delayed(job)', ''),
  mutant('a write that waited too long for a lock loses its place', NODE, "code === 'NOT_READY' ||", ''),
  mutant('a write with an old base takes no place', NODE, 'this.delayed(request)', 'void 0', PLACES),
  mutant(
    'writes are resent in any order',
    'store/client/calls/attempts.ts',
    '&& wouldOvertake(call, to)',
    '&& false',
    TURNS
  ),
  mutant(
    'a command overtakes the writes in its tag',
    CLIENT,
    '?? []) this.#link(earlier, turn)',
    '?? []) void earlier'
  ),
  mutant('a write overtakes one whose resend is late', NODE, 'this.#resume(waiting, false)', 'void waiting', PLACES),
  mutant(
    'a relay reorders writes',
    'store/server/node/calls/client-relay.ts',
    'isOrdered(request) ?',
    'false ?',
    WAITS
  ),
  mutant('a command overtakes a clear of its tag', CLIENT, '|| sameKey(tagOfRange(range) ?? null, routing)', '', TURNS),
  mutant(
    'clears with limits run side by side',
    CLIENT,
    'isLimited ? this.#clears.keys() : this.#limited',
    '[] as Turn[]',
    TURNS
  ),
  mutant('a clear deletes the keys of later writes', CLEAR, 'this.#claimed.size === 0 ?', 'true ?', WAITS),
  mutant('a write overtakes a deletion in flight', CLEAR, 'await this.#sent.get(partition)?.write', 'void 0', TURNS),
  mutant(
    'a write overtakes a clear that takes no claims',
    CLIENT,
    'has(earlier)) this.#link(earlier, turn)',
    'has(earlier)) void 0',
    WAITS
  ),
  mutant(
    'a late command is overtaken',
    'store/server/commands/runner.ts',
    'lane.isOverloaded ? now : -Infinity',
    'now',
    WAITS
  ),
  mutant('a clear deletes a key twice', CLEAR, '!this.#wasSent(key)', 'true', WAITS)
]
