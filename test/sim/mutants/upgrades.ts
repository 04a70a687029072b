/** Mutants of cluster levels and of the compatibility between releases. */
import type { Mutant } from './mutant.ts'

const LEVELS = 'store/protocol/cluster/levels.ts'
const SIMULATION = 'test/sim/store/upgrade/upgrade.test.ts'
const LEVEL_FLOOR = 'test/sim/store/upgrade/level-floor.test.ts'
const LATER_RELEASES = 'test/unit/store/protocol/cluster/levels.test.ts'

export const UPGRADE_MUTANTS: readonly Mutant[] = [
  {
    name: 'upgrade: a level is ordered although a member does not support it',
    rule: 'U5',
    file: LEVELS,
    find: 'return older.length === 0 ?',
    replace: 'return older.length < members.length ?',
    test: LATER_RELEASES
  },
  {
    name: 'upgrade: a level takes effect once one member has recorded it',
    rule: 'U5',
    file: LEVELS,
    find: '!members.every(member => hasRecorded(member, nextLevel))',
    replace: '!members.some(member => hasRecorded(member, nextLevel))',
    test: LATER_RELEASES
  },
  {
    name: 'upgrade: old joiners are admitted between the two steps',
    rule: 'U5',
    file: LEVELS,
    find: 'if (levels.max < required)',
    replace: 'if (levels.max < cluster.level)',
    test: LATER_RELEASES
  },
  {
    name: 'upgrade: a new cluster starts at the level of its newest member',
    rule: 'U4',
    file: LEVELS,
    find: 'isComplete ? Math.min(',
    replace: 'isComplete ? Math.max(',
    test: LATER_RELEASES
  },
  {
    name: 'upgrade: a feature may be used as soon as its level is ordered',
    rule: 'U2',
    file: LEVELS,
    find: 'if (level <= cluster.level) return undefined',
    replace: 'if (level <= requiredLevel(cluster)) return undefined',
    test: LATER_RELEASES
  },
  {
    name: 'upgrade: a member advertises a level before it is on disk',
    rule: 'U5',
    file: 'store/server/node/level-recorder.ts',
    find: 'try { await this.#identity.update({ level })',
    replace: 'try { this.#advertise(level); await this.#identity.update({ level })',
    test: 'test/unit/store/server/node/level-recorder.test.ts'
  },
  {
    name: 'upgrade: a joiner advertises a level that is already in effect',
    rule: 'U5',
    file: 'store/server/node/level-recorder.ts',
    find: 'if (level > cluster.level) this.#advertise(level)',
    replace: 'this.#advertise(level)',
    test: SIMULATION
  },
  {
    name: 'upgrade: a joiner applies its view before the level is on disk',
    rule: 'U5',
    file: 'store/server/node/level-recorder.ts',
    find: ' && this.#held[0]!.level <= this.#recorded',
    replace: '',
    test: SIMULATION
  },
  {
    name: 'upgrade: an old release opens a directory of a higher level',
    rule: 'U5',
    file: 'store/server/storage/directory/open.ts',
    find: 'checkLevel(directory, known, levels)',
    replace: '',
    test: SIMULATION
  },
  {
    name: 'upgrade: members do not object to an old joiner',
    rule: 'U6',
    file: 'store/protocol/agreed-state.ts',
    find: 'mismatchOf(state, levelsOf(joiner)) ?? ',
    replace: '',
    test: LATER_RELEASES
  },
  {
    name: 'upgrade: the store gets a view below the lowest level',
    rule: 'U8',
    file: 'store/server/node/node.ts',
    find: 'if (change.state.controls.level >= levels.min) ',
    replace: '',
    test: LEVEL_FLOOR
  },
  {
    name: 'upgrade: a node does not wait for an older member to be removed',
    rule: 'U8',
    file: 'store/server/node/setup/level-floor.ts',
    find: 'ms: OLDER_MEMBER_MS',
    replace: 'ms: 0',
    test: LEVEL_FLOOR
  },
  {
    name: 'upgrade: nodes raise an older cluster to their highest level',
    rule: 'U8',
    file: 'store/server/node/node.ts',
    find: 'const { min } = this.#plugins.levels',
    replace: 'const min = this.#plugins.levels.max',
    test: LEVEL_FLOOR
  },
  {
    name: 'upgrade: a restarted old node stores the state of a higher level',
    rule: 'U7',
    file: 'store/server/node/running-node.ts',
    find: 'fold: restrictToLevels(fold, plugins.levels),',
    replace: 'fold,',
    test: SIMULATION
  },
  {
    name: 'upgrade: a client treats a later error code as an invalid response',
    rule: 'U3',
    file: 'store/protocol/client-messages.ts',
    find: "? 'STORE_NOT_SUPPORTED'",
    replace: "? wire.fail('unknown code')",
    test: LATER_RELEASES
  },
  {
    name: 'upgrade: a release raises a wire version',
    rule: 'U1',
    file: 'membership/base/versions.ts',
    find: 'connection: 8',
    replace: 'connection: 9',
    test: 'test/unit/wire-format.test.ts'
  }
]
