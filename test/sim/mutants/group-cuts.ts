/** Mutants of the store's handling of cuts between groups. */
import type { Mutant } from './mutant.ts'

const ELECTION = { rule: 'S38', test: 'test/unit/store/server/replication/stranded.test.ts' } as const

export const GROUP_CUT_MUTANTS: readonly Mutant[] = [
  {
    ...ELECTION,
    name: 'group cuts: a candidate asks only the members beyond the cut',
    file: 'store/server/replication/leader/candidacy.ts',
    find: 'asksAgain ? peers : silent',
    replace: 'silent'
  },
  {
    ...ELECTION,
    name: 'group cuts: a stranded leader stays in office',
    file: 'store/server/replication/replica.ts',
    find: 'this.#leader !== undefined && this.#election.isStranded',
    replace: 'this.#leader?.serving === false && this.#election.isStranded'
  },
  {
    ...ELECTION,
    name: 'group cuts: the ends of a broken link depose each other',
    file: 'store/server/replication/election.ts',
    find: 'this.#beyondCut = highestBallot',
    replace: 'this.#beyondCut = undefined'
  },
  {
    ...ELECTION,
    name: 'group cuts: a stranded store ignores requests to lead',
    file: 'store/server/replication/election.ts',
    find: 'highestBallot) < 0 || this.isStranded',
    replace: 'highestBallot) < 0'
  },
  {
    rule: 'S38',
    name: 'group cuts: a node in an outage blames its peers',
    file: 'store/server/liveness/evidence/contacts.ts',
    find: ': -TIMING.path.stepMs',
    replace: ': TIMING.path.stepMs',
    test: 'test/unit/store/server/liveness/broken-paths.test.ts'
  },
  {
    rule: 'S38',
    name: 'group cuts: only calls find the paths that no member observes',
    file: 'store/server/liveness/base/timing.ts',
    find: 'surveyAfterMs: 5000',
    replace: 'surveyAfterMs: 500_000',
    test: 'test/sim/store/failures/group-cuts.test.ts'
  },
  {
    rule: 'S38',
    name: 'group cuts: a relay that has failed is chosen again',
    file: 'store/server/liveness/detours.ts',
    find: '?.failed.add(relay)',
    replace: '?.failed.delete(relay)',
    test: 'test/sim/store/failures/group-cuts.test.ts'
  }
]
