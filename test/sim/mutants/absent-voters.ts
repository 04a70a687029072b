/** Mutants of absent voters. */
import type { Mutant } from './mutant.ts'

const MODEL = 'test/unit/membership/consensus/absent-voters.test.ts'
const MEMBERSHIP = 'test/sim/membership/two-of-three.test.ts'
const STORE = 'test/sim/store/failures/two-of-three.test.ts'

export const ABSENT_VOTER_MUTANTS: readonly Mutant[] = [
  {
    name: 'an isolated member does not ask the absent voters',
    rule: 'M12',
    file: 'membership/view-change/catch-up.ts',
    find: 'configuration.absent?.map(',
    replace: 'configuration.absent?.slice(2).map(',
    test: 'test/sim/membership/search.test.ts'
  },
  {
    name: 'an isolated member asks only its first seeds',
    rule: 'M12',
    file: 'membership/view-change/catch-up.ts',
    find: 'this.#seedCursor++ % sorted.length',
    replace: '(left + 0 * this.#seedCursor) % sorted.length',
    test: 'test/sim/membership/search.test.ts'
  },
  {
    name: 'a failed third voter loses its vote',
    rule: 'M19',
    file: 'membership/model/absent-voters.ts',
    find: 'if (count === 0 || absent.length < count) return cut',
    replace: 'if (count === 0 || absent.length <= count) return cut',
    test: MEMBERSHIP
  },
  {
    name: 'a sole voter depends on two absent voters that may both be dead',
    rule: 'M19',
    file: 'membership/model/absent-voters.ts',
    find: 'count === 2 && size === ELECTORATE_MIN',
    replace: 'count === 2 && size >= ELECTORATE_MIN',
    test: MODEL
  },
  {
    name: 'a sole member decides in the fast round beside two absent voters',
    rule: 'M19',
    file: 'membership/model/voters.ts',
    find: 'Math.max(fastQuorum(this.#members.length), this.classicQuorum)',
    replace: 'fastQuorum(this.#members.length)',
    test: MODEL
  },
  {
    name: 'a coordinator takes the promise of an absent voter for that of a member',
    rule: 'M19',
    file: 'membership/consensus/coordinated-ballot.ts',
    find: 'absent.filter(voter => !this.#promises.has(voter)).length',
    replace: 'absent.length',
    test: MODEL
  },
  {
    name: 'a fetched decision may have the fast vote of an absent voter',
    rule: 'M19',
    file: 'membership/consensus/decision.ts',
    find: 'fast ? Electorate.of(configuration) : electorate',
    replace: 'electorate',
    test: MODEL
  },
  {
    name: 'a restart drops the absent voter from its cut',
    rule: 'M19',
    file: 'membership/restart/quorum.ts',
    find: 'withAbsentVoters(this.configuration, replacement, this.#keepsVote)',
    replace: 'replacement',
    test: MEMBERSHIP
  },
  {
    name: 'a voter that leaves keeps its vote',
    rule: 'M19',
    file: 'membership/member/member.ts',
    find: 'return !isLeaving && this.#history.keepsVote(voter)',
    replace: 'return this.#history.keepsVote(voter)',
    test: MEMBERSHIP
  },
  {
    name: 'members ignore the ballots of an absent voter',
    rule: 'M19',
    file: 'membership/member/inbox.ts',
    find: "isAbsent ? message.kind === 'consensus' :",
    replace: 'isAbsent ? false :',
    test: MEMBERSHIP
  },
  {
    name: 'an absent voter waits forever for members that are cut off from each other',
    rule: 'M19',
    file: 'membership/restart/quorum.ts',
    find: '(alive >= classicQuorum && !waitsForAdmission)',
    replace: 'alive >= classicQuorum',
    test: MEMBERSHIP
  },
  {
    name: 'an absent voter admits itself during its backoff',
    rule: 'M19',
    file: 'membership/restart/quorum.ts',
    find: 'isJoining && memberIndex(',
    replace: 'memberIndex(',
    test: MEMBERSHIP
  },
  {
    name: 'an absent voter does not vote during its backoff',
    rule: 'M19',
    file: 'membership/lifecycle.ts',
    find: 'isAbsent === true ? Math.min(pauseMs, this.#options.rejoinDelayMs) : pauseMs',
    replace: 'pauseMs',
    test: STORE
  },
  {
    name: 'a joiner that has become an absent voter without noticing keeps its ID',
    rule: 'M19',
    file: 'membership/joining/pending-member.ts',
    find: 'else if (isAbsentVoter(configuration, this.#components.self.id)) this.#succeedItself()',
    replace: '',
    test: MEMBERSHIP
  },
  {
    name: 'survivors do not look for an absent voter that was silent during their recovery',
    rule: 'M19',
    file: 'membership/view-change/abandoned-stores.ts',
    find: ', ...silent]',
    replace: ']',
    test: STORE
  },
  {
    name: 'a sole voter confirms its configuration beside two absent voters',
    rule: 'M19',
    file: 'membership/view-change/confirmation.ts',
    find: 'Electorate.withAbsent(configuration)',
    replace: 'Electorate.of(configuration)',
    test: MEMBERSHIP
  },
  {
    name: 'a voter keeps its vote at level 3',
    rule: 'M19',
    file: 'store/protocol/agreed-state.ts',
    find: 'controls.level >= ABSENT_VOTERS_LEVEL &&',
    replace: '',
    test: STORE
  },
  {
    name: 'a forced recovery does not exclude an abandoned absent voter',
    rule: 'M19',
    file: 'membership/model/recovery.ts',
    find: ', ...absent.filter(({ storeId }) => abandoned.includes(storeId))]',
    replace: ']',
    test: STORE
  },
  {
    name: 'status recommends a forced recovery although the absent voter is back',
    rule: 'M19',
    file: 'store/health/quorum-loss.ts',
    find: 'const voters = votersOf(quorum)',
    replace: 'const voters = quorum.members',
    test: STORE
  }
]
