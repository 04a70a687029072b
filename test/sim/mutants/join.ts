/**
 * Mutants of the paths of a join: relayed requests (rule M22), the tree (M18), pushes (S20), untouched groups (S21) and
 * yielding (M10).
 */
import { type Mutant, mutantsOf } from './mutant.ts'

const TREE = { rule: 'M18', file: 'membership/dissemination/tree.ts', test: 'test/sim/membership/tree.test.ts' }
const DELAY = { rule: 'M6', file: 'membership/cut-detection/proposal-delay.ts' }
const PUSH_TEST = 'test/unit/store/server/replication/transfer/push.test.ts'
const PUSH = { rule: 'S20', file: 'store/server/replication/transfer/sender.ts', test: PUSH_TEST }
const UNTOUCHED = { rule: 'S21', file: 'store/server/replication/state/replica-state.ts', test: PUSH_TEST }
const PROBES = { rule: 'M10', test: 'test/unit/membership/detection/monitor.test.ts' }
const REJOIN = { rule: 'M12', test: 'test/sim/membership/rejoin.test.ts' }
const RELAY = {
  rule: 'M22',
  file: 'membership/joining/join-relay.ts',
  test: 'test/sim/membership/relayed-joins.test.ts'
}
const RELAY_STORE = 'test/sim/store/failures/broken-link-joins.test.ts'
const COST = 'test/sim/store/rebalance/join-cost.test.ts'

const mutant = mutantsOf('join')

export const JOIN_MUTANTS: readonly Mutant[] = [
  mutant('a member with a broken link consents to a joiner', RELAY, 'if (this.#callbacks.reachesAll()) ', ''),
  mutant(
    'one consent stands in for two reports',
    RELAY,
    'missing?.length === 1',
    'missing !== undefined && missing.length > 0'
  ),
  mutant(
    'a late consent admits a dead joiner',
    RELAY,
    'this.#callbacks.verify(relayed.joiner)',
    'this.reached(member)'
  ),
  mutant('joins are relayed at every level', { ...RELAY, test: RELAY_STORE }, ' || !this.#callbacks.relaysJoins()', ''),
  mutant(
    'a relayed request hides the write mark',
    { ...RELAY, test: RELAY_STORE },
    "kind: 'join-relay', ask,",
    "kind: 'join-relay', ask: { ...ask, mark: { run: 0, start: Number.MAX_SAFE_INTEGER } },"
  ),
  mutant(
    'a lost report is not repeated for a relayed request',
    { ...RELAY, file: 'membership/joining/join-handler.ts' },
    'this.#callbacks.repeatJoin(ask.member)',
    ''
  ),
  mutant(
    'the tree waits for a silent root',
    TREE,
    "this.#state === 'tree' && now >= this.#silentAtMs",
    'now < 0 && !(this.#silentAtMs = Infinity)'
  ),
  mutant(
    'the tree ignores members that gossip',
    TREE,
    '!children.includes(via)) return false',
    '!children.includes(via)) return true'
  ),
  mutant('the quorum does not travel down', TREE, 'this.#sendVotesDown(true)', ''),
  mutant(
    'every member waits out the delay again',
    { ...TREE, file: 'membership/cut-detection/alerting.ts' },
    'cutDigest(cut) === rootVote',
    'false'
  ),
  mutant(
    'a slow cluster does not wait for further joiners',
    { ...DELAY, test: 'test/sim/membership/scarce-cpu.test.ts' },
    'factor: 8',
    'factor: 0'
  ),
  mutant(
    'a small cluster does not wait for further joiners',
    { ...DELAY, test: TREE.test },
    'minDirect: 4',
    'minDirect: 0'
  ),
  mutant(
    'a pushed chunk counts without a request',
    PUSH,
    'ack.round === this.#pushed?.chunk && !this.#hasResponded',
    'false'
  ),
  mutant(
    'a receiver with old data counts as a copy',
    PUSH,
    "if (position < 0) this.#delivery = 'fromScratch'",
    "this.#delivery = 'fromScratch'"
  ),
  mutant(
    'a deferred transfer asks again when it is due',
    PUSH,
    "this.#admission = { kind: 'ready', epoch: this.#term.view.epoch }",
    'if (now >= 0) return this.#requestProgress(now)'
  ),
  mutant('a large replica is pushed', PUSH, 'read.isPush && !this.#hasPermit', 'false'),
  mutant('a later leader pushes again', PUSH, 'ballot.epoch < this.#slotEpoch &&', ''),
  mutant(
    'a comparison counts although its receiver is no copy',
    { rule: 'D6', file: 'store/server/replication/transfer/verification.ts', test: PUSH_TEST },
    'copyOf(store) === sent',
    'true'
  ),
  mutant('a confirmation lasts across a gap', UNTOUCHED, 'after.epoch === before.epoch + 1 &&', ''),
  mutant('a confirmation outlasts a process', UNTOUCHED, 'after.live.get(store) === before.live.get(store)', 'true'),
  mutant(
    'an untouched group is confirmed again',
    { ...UNTOUCHED, file: 'store/server/replication/leader/leader.ts', test: COST },
    'wasSettled && isUntouched(before, this.view)',
    'false'
  ),
  mutant(
    'packets before the first view are lost',
    { rule: 'S20', file: 'store/server/peers/early-packets.ts', test: COST },
    'packets: 256',
    'packets: 0'
  ),
  mutant(
    'an unanswered probe leaves the clock slow',
    { ...PROBES, file: 'membership/detection/monitor.ts' },
    '&& failing === 0 && this.#unanswered.size === 0',
    ''
  ),
  mutant(
    'a single pause slows the probes',
    { ...PROBES, file: 'membership/detection/probe-clock.ts' },
    'LATE_PERIODS = 2',
    'LATE_PERIODS = 1'
  ),
  mutant(
    'the refusal of an earlier ID stops a process',
    { ...REJOIN, file: 'membership/joining/pending-member.ts' },
    'answer.member !== this.#components.self.id',
    'false'
  ),
  mutant(
    'a joiner that was only probed keeps its removed ID',
    { ...REJOIN, file: 'membership/joining/join-protocol.ts' },
    "if (clusterId !== '') this.#mayBeAdmitted = true",
    ''
  )
]
