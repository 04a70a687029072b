/** Mutants of the forced recovery without a quorum, and of the detection of rolled-back directories. */
import type { Mutant } from './mutant.ts'

export const RECOVERY_MUTANTS: readonly Mutant[] = [
  {
    name: 'a recovery without a quorum skips no epochs',
    rule: 'M17',
    file: 'store/server/admin/recovery.ts',
    find: ': newlyLost * EPOCHS_PER_LOST_STORE',
    replace: ': Math.min(newlyLost, 1)',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'a repeated recovery without a quorum reuses the epoch of the first',
    rule: 'M17',
    file: 'store/server/admin/recovery.ts',
    find: 'newlyLost * EPOCHS_PER_LOST_STORE',
    replace: 'Math.min(newlyLost, 1) * EPOCHS_PER_LOST_STORE',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'a repeated recovery without a quorum reuses the versions of the first',
    rule: 'S14',
    file: 'store/server/admin/recovery.ts',
    find: 'Math.floor((epoch - order.epoch) / EPOCHS_PER_LOST_STORE)',
    replace: '0',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'survivors of a recovery do not look for the lost nodes',
    rule: 'M17',
    file: 'membership/view-change/abandoned-stores.ts',
    find: 'if (now < this.nextAtMs) return',
    replace: 'if (now < this.nextAtMs) return\n    this.#addresses = []',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'an abandoned node forgets the recovery when it restarts',
    rule: 'M17',
    file: 'membership/lifecycle.ts',
    find: 'storeId !== undefined && isAbandoned(stored.configuration, storeId)',
    replace: 'storeId !== undefined && isAbandoned(stored.configuration, storeId) && stored.configuration.epoch < 0',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'a survivor of a recovery follows a later configuration of the lost nodes',
    rule: 'M17',
    file: 'membership/view-change/view-changer.ts',
    find: 'if (isRival(mine, configuration)) return',
    replace: '',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'the lost nodes can halt a survivor of a recovery',
    rule: 'M17',
    file: 'membership/member/inbox.ts',
    find: 'if (this.#view.configuration.recovery !== undefined && this.#view.member(sender.id) === undefined) return false',
    replace: '',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'a recovery applies although the quorum has returned',
    rule: 'S14',
    file: 'store/server/admin/recovery.ts',
    find: "membership.status !== 'isolated' && membership.status !== 'joining'",
    replace: "membership.status === 'closed'",
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'a recovery is planned although a majority of the voters is restarting',
    rule: 'S14',
    file: 'store/server/admin/recovery.ts',
    find: 'hasQuorum(quorum, new Set(voting.map(({ storeId }) => storeId)))',
    replace: 'false',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'a recovery drops a silent member that was not named',
    rule: 'S14',
    file: 'store/server/admin/recovery.ts',
    find: '!addresses.has(storeId) && !abandoned.includes(storeId)',
    replace: 'false',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'a recovery is planned beside a silent voter that was not named',
    rule: 'S14',
    file: 'store/server/admin/recovery.ts',
    find: 'of quorum.absent ?? []',
    replace: 'of quorum.absent?.slice(0, 0) ?? []',
    test: 'test/sim/store/failures/two-of-three.test.ts'
  },
  {
    name: 'a forced replica serves reads before its log is applied',
    rule: 'S12',
    file: 'store/server/replication/generations.ts',
    find: 'forced.data.beginInstall()',
    replace: '(): void => {}',
    test: 'test/sim/store/failures/forced-reads.test.ts'
  },
  {
    name: 'a recovery ignores a stop sign that leads to the lost stores',
    rule: 'S14',
    file: 'store/server/admin/force.ts',
    find: 'next !== undefined && next.filter',
    replace: 'next?.length === 0 && next.filter',
    test: 'test/unit/store/server/admin/recovery.test.ts'
  },
  {
    name: 'a recovery ignores a former holder that may be in a later group',
    rule: 'S14',
    file: 'store/health/survey.ts',
    find: '<= (groupEpoch ?? 0)',
    replace: '<= (groupEpoch ?? 0) + 1',
    test: 'test/unit/store/server/admin/recovery.test.ts'
  },
  {
    name: 'a recovery ignores partitions that wait for a lost store that an earlier recovery chose',
    rule: 'S12',
    file: 'store/server/admin/force.ts',
    find: 'forcedTo !== undefined && lost.has(forcedTo)',
    replace: 'forcedTo !== undefined && lost.size === 0',
    test: 'test/sim/store/failures/file-snapshots.test.ts'
  },
  {
    name: 'a second recovery from snapshots skips fewer epochs if it abandons fewer stores',
    rule: 'S14',
    file: 'store/server/admin/recovery.ts',
    find: 'quorum.members.length * EPOCHS_PER_LOST_STORE',
    replace: 'newlyLost * EPOCHS_PER_LOST_STORE',
    test: 'test/sim/store/failures/file-snapshots.test.ts'
  },
  {
    name: 'a client follows the lost nodes after a recovery',
    rule: 'S14',
    file: 'store/client/routing/router.ts',
    find: 'if (Object.keys(view.addresses).some(storeId => this.#abandoned.has(storeId))) return false',
    replace: '',
    test: 'test/unit/store/server/admin/recovery.test.ts'
  },
  {
    name: 'a recovery from snapshots forces only partitions without a majority',
    rule: 'S14',
    file: 'store/server/admin/force.ts',
    find: 'if (!isAffected && !forcesAll) continue',
    replace: 'if (!isAffected) continue',
    test: 'test/sim/store/failures/file-snapshots.test.ts'
  },
  {
    name: 'a second recovery from the same snapshots reuses versions',
    rule: 'S14',
    file: 'store/server/admin/recovery.ts',
    find: 'seconds * VERSIONS_PER_SECOND',
    replace: '0 * VERSIONS_PER_SECOND',
    test: 'test/sim/store/failures/file-snapshots.test.ts'
  },
  {
    name: 'a recovery from snapshots keeps the incarnations that were rolled back',
    rule: 'S14',
    file: 'store/server/admin/recovery.ts',
    find: 'incarnations.get(record.store) ?? record.incarnation',
    replace: 'Math.max(incarnations.get(record.store) ?? 0, record.incarnation)',
    test: 'test/sim/store/failures/file-snapshots.test.ts'
  },
  {
    name: 'the marks from before a recovery refuse the restored nodes',
    rule: 'S15',
    file: 'store/server/peers/write-marks.ts',
    find: 'this.#peers.clear()',
    replace: '',
    test: 'test/sim/store/failures/file-snapshots.test.ts'
  },
  {
    name: 'a rolled-back node is accepted by its peers',
    rule: 'S15',
    file: 'store/server/peers/write-marks.ts',
    find: 'if (known !== undefined && start < known.mark) return false',
    replace: '',
    test: 'test/unit/store/server/peers/channel.test.ts'
  },
  {
    name: 'the marks that expose a rolled-back node are not stored',
    rule: 'S15',
    file: 'store/server/partitions/disk/node-disk.ts',
    find: 'if (marks !== undefined) journal.put(marksKey, marks)',
    replace: '',
    test: 'test/sim/store/failures/file-snapshots.test.ts'
  },
  {
    name: 'a late message makes a node stop as rolled-back',
    rule: 'S15',
    file: 'store/server/peers/channel.ts',
    find: 'rolledBack.run === marks.run &&',
    replace: '',
    test: 'test/unit/store/server/peers/channel.test.ts'
  },
  {
    name: 'a client accepts a rolled-back partition silently',
    rule: 'S15',
    file: 'store/client/calls/attempts.ts',
    find: 'call.seenIndex = this.#components.seenIndexes.get(call.partition) ?? 0',
    replace: 'call.seenIndex = 0',
    test: 'test/sim/store/failures/file-snapshots.test.ts'
  }
]
