/** Mutants of scrubbing, and of changes to the number of replicas. */
import type { Mutant } from './mutant.ts'

const SCRUB = 'test/sim/store/scrub.test.ts'
const REPLICA_COUNT = 'test/sim/store/replica-count.test.ts'
const RESIZE = 'test/unit/ring/resize.test.ts'

export const SCRUB_MUTANTS: readonly Mutant[] = [
  {
    name: 'scrub: keys that changed during a page are compared',
    rule: 'D1',
    file: 'store/scrub/tally.ts',
    find: 'withoutKeys(page.fingerprints, changed)',
    replace: 'withoutKeys(page.fingerprints, new Set())',
    test: SCRUB
  },
  {
    name: "scrub: a follower reads before it has reached the leader's applied index",
    rule: 'D1',
    file: 'store/scrub/replica-pages.ts',
    find: '|| data.commit < message.commit',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: replicas are convicted without a majority',
    rule: 'D2',
    file: 'store/scrub/tally.ts',
    find: '.length >= this.#majority',
    replace: '.length >= Math.min(1, this.#majority)',
    test: SCRUB
  },
  {
    name: 'scrub: a leader rebuilds a marked follower without being known to be good',
    rule: 'D3',
    file: 'store/replication/transfer/damaged-members.ts',
    find: "if (!this.#members.has(member)) this.#members.set(member, 'reported')",
    replace: "this.#members.set(member, 'rebuild')",
    test: SCRUB
  },
  {
    name: 'scrub: a marked replica serves stale reads',
    rule: 'D3',
    file: 'store/replication/follower-reads.ts',
    find: 'isDamaged ||',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: the mark is lost in a restart',
    rule: 'D3',
    file: 'store/storage/layout.ts',
    find: 'if (state.isDamaged === true) record.damaged = true',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: a rebuilt replica forgets entries that it acknowledged',
    rule: 'D3',
    file: 'store/replication/transfer/receiver.ts',
    find: 'if (common && isDamaged && !carryOverLog(live, partial.data, writes)) return',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: the good replicas leave the group before the rebuild',
    rule: 'D3',
    file: 'store/replication/transfer/handover.ts',
    find: 'if (this.damaged.needLeader) return undefined',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: LevelDB opens a damaged table',
    rule: 'D4',
    file: 'store/storage/level-storage.ts',
    find: 'if (remaining !== undefined) throw',
    replace: 'if (remaining === null) throw',
    test: 'test/unit/store/storage/level-tables.test.ts'
  },
  {
    name: 'scrub: a damaged store stops while another member of its group is absent',
    rule: 'D5',
    file: 'store/scrub/replacement.ts',
    find: '|| !group!.members.every(isRunning)',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: a marked replica is a witness against an unmarked replica',
    rule: 'D2',
    file: 'store/scrub/tally.ts',
    find: '!page.isMarked && page.damage === undefined',
    replace: 'page.damage === undefined',
    test: SCRUB
  },
  {
    name: 'scrub: a marked leader serves scans',
    rule: 'D3',
    file: 'store/partitions/scan-server.ts',
    find: '&& !leader.handover.mustYield',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: two damaged stores stop together',
    rule: 'D5',
    file: 'store/scrub/scrubber.ts',
    find: 'isNextToStop(host.self, configuration) &&',
    replace: '',
    test: SCRUB
  },
  {
    name: 'replica count: shorter rows ignore the shares of the stores',
    rule: 'R2',
    file: 'ring/resize.ts',
    find: 'if (!isEnd(next)) continue',
    replace: 'if (next >= 0) continue',
    test: RESIZE
  },
  {
    name: 'replica count: dropped stores are not remembered as former holders',
    rule: 'R2',
    file: 'ring/resize.ts',
    find: 'kept === undefined ? after : withHistory(previous, after)',
    replace: 'after',
    test: RESIZE
  },
  {
    name: 'replica count: a node must name the number that the cluster was bootstrapped with',
    rule: 'C1',
    file: 'store/node/options.ts',
    find: 'partitions === undefined ? {} : { partitions }',
    replace: '{ ...(partitions === undefined ? {} : { partitions }), ...(replicas === undefined ? {} : { replicas }) }',
    test: REPLICA_COUNT
  }
]
