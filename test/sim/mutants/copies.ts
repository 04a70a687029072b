/** Mutants of the guards against copied and rolled-back disks (rule M20). */
import { type Mutant, mutantsOf } from './mutant.ts'

const COPIES = { rule: 'M20', test: 'test/sim/membership/copies.test.ts' }
const CLONES = { rule: 'M20', test: 'test/sim/store/failures/clones.test.ts' }
const JOINER = { ...COPIES, file: 'membership/restart/copy-guard.ts' }
const PENDING = { ...COPIES, file: 'membership/joining/pending-member.ts' }
const MEMBER = { ...COPIES, file: 'membership/restart/successor-guard.ts' }
const VOTES = { ...MEMBER, test: 'test/unit/membership/restart/successor-guard.test.ts' }
const MONITOR = { ...COPIES, file: 'membership/detection/monitor.ts' }
const MARKS = {
  rule: 'M20',
  file: 'store/server/peers/write-marks.ts',
  test: 'test/unit/store/server/peers/write-marks.test.ts'
}

const mutant = mutantsOf('copies')

export const COPY_MUTANTS: readonly Mutant[] = [
  mutant('a clone announces itself during its check', PENDING, 'if (this.#copyGuard.isHolding) return', ''),
  mutant('an adopted configuration is not checked', PENDING, 'this.#copyGuard.enter(now, configuration)', ''),
  mutant('a clone ignores its original', JOINER, 'if (isFromTwin(reply, this.#self, configuration))', 'if (false)'),
  mutant('a restart waits for a silent address', JOINER, 'lost ? PATIENCE.lost :', 'lost ? PATIENCE.alone :'),
  mutant(
    'a clone trusts an observer with a broken link',
    JOINER,
    'this.#self.id) this.#release()',
    'this.#self.id || reply.lost) this.#release()'
  ),
  mutant(
    'a refused clone stays the successor',
    { ...COPIES, file: 'membership/member/inbox.ts' },
    'if (reply.member.id === reply.to && joinHandler.guard.reinstate(member))',
    'if (false)'
  ),
  mutant('a waiting clone refuses its original', MEMBER, 'if (isOriginal && ', 'if (false && '),
  mutant(
    "a clone may advertise its original's address",
    { ...COPIES, file: 'membership/lifecycle.ts' },
    'throw addressTakenError(transport.address!)',
    'void addressTakenError'
  ),
  mutant(
    'a transport takes itself for another process',
    {
      rule: 'M20',
      file: 'membership/transport/websocket/peers.ts',
      test: 'test/unit/membership/transport/websocket/address-taken.test.ts'
    },
    '&& hello.run !== own.#run',
    ''
  ),
  mutant('an announcement proves a crash', MEMBER, 'if (this.#isGone(predecessor, member))', 'if (true)'),
  mutant(
    'a member accepts its own clone',
    MEMBER,
    'if (member.storeId === self.storeId && member.id !== self.id)',
    'if (false)'
  ),
  mutant('a short pause counts as a crash', MONITOR, "'shielded' : 'observed'", "'shielded' : 'lost'"),
  mutant('a stand-in is no protection', MONITOR, "? 'shielded'", "? 'observed'"),
  mutant('a closed connection is no evidence', MONITOR, 'if (hasClosed ||', 'if ('),
  mutant('a vanished predecessor is awaited forever', MEMBER, "if (standing === 'lost' || (", 'if (false && ('),
  mutant('any process may vote for a member', VOTES, 'voter.address === sender.address &&', ''),
  mutant('a rolled-back disk votes', VOTES, '&& !this.#isRolledBack(voter, mark)', ''),
  mutant('an earlier response refuses a newcomer', VOTES, '=> sequence === reply.sequence', '=> sequence > 0'),
  mutant(
    'a rolled-back disk is admitted',
    { ...MEMBER, ...CLONES },
    'if (this.#isRolledBack(member, mark))',
    'if (false)'
  ),
  mutant(
    'a second process replaces a running successor',
    { ...MEMBER, ...CLONES },
    'const predecessor = this.#accepted.get(former.id) ?? former',
    'const predecessor = { ...former, address: member.address }'
  ),
  mutant('marks outlast a forced recovery', MARKS, 'recovery === this.#recovery ? this.#peers', 'true ? this.#peers'),
  mutant('a process that rejoins counts as rolled back', MARKS, '(known.run !== run || known.start !== start) &&', '')
]
