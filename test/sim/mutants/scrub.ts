/** Mutants of scrubbing, and of changes to the number of replicas. */
import { type Mutant, mutantsOf } from './mutant.ts'

const SCRUB = 'test/sim/store/failures/scrub.test.ts'
const REPLICA_COUNT = 'test/sim/store/rebalance/replica-count.test.ts'
const VERIFICATION = 'test/unit/store/server/replication/transfer/verification.test.ts'
const NEXT_GROUP = 'test/unit/store/server/replication/transfer/next-group.test.ts'
const HANDOVER = 'store/server/replication/transfer/handover.ts'
const RESIZE = 'test/unit/ring/resize.test.ts'
const DAMAGED = 'test/process/storage/damaged-directories.test.ts'
const MISPLACED = { rule: 'D7', file: 'store/server/storage/leveldb/misplaced-versions.ts', test: DAMAGED }
const LOOKUPS = { rule: 'D8', file: 'store/server/storage/reads/lookup-check.ts', test: DAMAGED }
const undone = mutantsOf('undone writes')

export const SCRUB_MUTANTS: readonly Mutant[] = [
  undone('a split key is not rewritten', MISPLACED, 'run.table !== table ||', ''),
  undone('a repair hides a later write in the log', MISPLACED, 'if (logged.has(newest.key)) continue', ''),
  undone(
    'the segments are not recounted',
    { rule: 'D7', file: 'store/server/storage/segments/segment-table.ts', test: DAMAGED },
    'usage.live = weights.get(usage.segment) ?? 0',
    ''
  ),
  undone('scrubbing does not look up deleted keys', LOOKUPS, 'yield* deletionsIn(level, pace)', ''),
  {
    name: 'scrub: keys that changed during a page are compared',
    rule: 'D1',
    file: 'store/server/scrub/tally.ts',
    find: 'const changed = changedIn(pages.values())',
    replace: 'const changed = changedIn([])',
    test: SCRUB
  },
  {
    name: "scrub: a follower reads before it has reached the leader's applied index",
    rule: 'D1',
    file: 'store/server/scrub/replica-pages.ts',
    find: '|| data.commit < message.commit',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: replicas are found damaged without a majority',
    rule: 'D2',
    file: 'store/server/scrub/tally.ts',
    find: '.length >= this.#majority',
    replace: '.length >= Math.min(1, this.#majority)',
    test: SCRUB
  },
  {
    name: 'scrub: a leader rebuilds a marked follower without being known to be good',
    rule: 'D3',
    file: 'store/server/replication/transfer/damaged-members.ts',
    find: "if (!this.#members.has(member)) this.#members.set(member, 'reported')",
    replace: "this.#members.set(member, 'rebuild')",
    test: SCRUB
  },
  {
    name: 'scrub: a marked replica serves stale reads',
    rule: 'D3',
    file: 'store/server/replication/follower-reads.ts',
    find: 'isDamaged ||',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: the mark is lost in a restart',
    rule: 'D3',
    file: 'store/server/storage/base/layout.ts',
    find: 'if (state.isDamaged === true) record.damaged = true',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: a rebuilt replica forgets entries that it acknowledged',
    rule: 'D3',
    file: 'store/server/replication/transfer/receiver.ts',
    find: 'if (common && isDamaged && !carryOverLog(live, partial.data, writes)) return',
    replace: '',
    test: SCRUB
  },
  {
    name: 'verification: the members change without a comparison',
    rule: 'D6',
    file: HANDOVER,
    find: 'this.#isReordering(next) ||',
    replace: 'next.length > 0 ||',
    test: SCRUB
  },
  {
    name: 'verification: a doubt is judged without the members that were left out',
    rule: 'D6',
    file: 'store/server/scrub/comparison.ts',
    find: 'this.#stopsAtDoubt = true',
    replace: '',
    test: SCRUB
  },
  {
    name: 'verification: the good replicas leave the group before the rebuild',
    rule: 'D6',
    file: 'store/server/replication/transfer/verification.ts',
    find: 'next.filter(isIntact).length >= majorityOf(next.length)',
    replace: 'members.some(isIntact)',
    test: VERIFICATION
  },
  {
    name: 'verification: a conflict is settled by copying the leader',
    rule: 'D6',
    file: 'store/server/scrub/tally.ts',
    find: 'this.isDisputed ||=',
    replace: 'this.isDisputed &&=',
    test: SCRUB
  },
  {
    name: "verification: a receiver's old replica counts as a copy of the leader's",
    rule: 'D6',
    file: 'store/server/replication/transfer/sender.ts',
    find: "return this.#isComplete && this.#delivery === 'fromScratch' &&",
    replace: 'return this.#isComplete &&',
    test: SCRUB
  },
  {
    name: 'verification: a receiver that ignores a first chunk counts as a copy',
    rule: 'D6',
    file: 'store/server/replication/transfer/sender.ts',
    find: 'first && this.#progress === undefined',
    replace: 'first',
    test: 'test/unit/store/server/replication/transfer/copies.test.ts'
  },
  {
    name: 'verification: a forced store releases the other replicas at once',
    rule: 'D6',
    file: 'store/server/replication/transfer/replica-release.ts',
    find: 'if (group.generation === group.forced && settledEpoch === 0) return false',
    replace: '',
    test: VERIFICATION
  },
  {
    name: 'interim group: a full store holds back the other new stores',
    rule: 'S16',
    file: 'store/server/replication/transfer/next-group.ts',
    find: 'if (unable.length === added.length) return undefined',
    replace: 'if (unable.length > 0) return undefined',
    test: NEXT_GROUP
  },
  {
    name: 'interim group: no member stands in for a full store',
    rule: 'S16',
    file: 'store/server/replication/transfer/next-group.ts',
    find: 'members.filter(store => !slots.includes(store))',
    replace: 'members.filter(() => false)',
    test: NEXT_GROUP
  },
  {
    name: 'interim group: generations outrun epochs',
    rule: 'S16',
    file: 'store/server/replication/transfer/next-group.ts',
    find: 'group.generation + 2 <= epoch',
    replace: 'group.generation <= epoch',
    test: NEXT_GROUP
  },
  {
    name: 'interim group: a member that misses the next group never asks for it',
    rule: 'S16',
    file: 'store/server/replication/election.ts',
    find: 'view.epoch >= group.epoch &&',
    replace: 'view.epoch > group.epoch &&',
    test: NEXT_GROUP
  },
  {
    name: 'an unreachable receiver takes a transfer permit',
    rule: 'S16',
    file: 'store/server/replication/transfer/sender.ts',
    find: 'this.#hasResponded && !this.#isComplete',
    replace: '!this.#isComplete',
    test: NEXT_GROUP
  },
  {
    name: 'a handover waits for a full member that needs only entries',
    rule: 'S16',
    file: 'store/server/replication/transfer/handover.ts',
    find: 'isFull(store) && this.#senders.has(store)',
    replace: 'isFull(store) && this.#senders.get(store)?.matchIndex === -1',
    test: NEXT_GROUP
  },
  {
    name: 'a full member keeps its transfer permit',
    rule: 'S16',
    file: 'store/server/replication/transfer/sender.ts',
    find: 'if (this.#state.quotas.isFull(this.target) && !this.#isReading) this.#releasePermit()',
    replace: '',
    test: 'test/sim/store/rebalance/space.test.ts'
  },
  {
    name: 'scrub: LevelDB opens a damaged table',
    rule: 'D4',
    file: 'store/server/storage/leveldb/level-storage.ts',
    find: 'if (remaining !== undefined) throw',
    replace: 'if (remaining === null) throw',
    test: 'test/unit/store/server/storage/leveldb/level-tables.test.ts'
  },
  {
    name: 'scrub: a damaged store stops while another member of its group is absent',
    rule: 'D5',
    file: 'store/server/scrub/replacement.ts',
    find: '|| !group!.members.every(isRunning)',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: a marked replica is a witness against an unmarked replica',
    rule: 'D2',
    file: 'store/server/scrub/tally.ts',
    find: '!page.isMarked && page.damage === undefined',
    replace: 'page.damage === undefined',
    test: SCRUB
  },
  {
    name: 'scrub: a marked leader serves scans',
    rule: 'D3',
    file: 'store/server/partitions/reads/scan-server.ts',
    find: '&& !leader.handover.mustYield',
    replace: '',
    test: SCRUB
  },
  {
    name: 'scrub: two damaged stores stop together',
    rule: 'D5',
    file: 'store/server/scrub/scrubber.ts',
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
    file: 'store/server/node/setup/options.ts',
    find: 'partitions === undefined ? {} : { partitions }',
    replace: '{ ...(partitions === undefined ? {} : { partitions }), ...(replicas === undefined ? {} : { replicas }) }',
    test: REPLICA_COUNT
  }
]
