/** Mutants of the hold of repairs. */
import type { Mutant } from './mutant.ts'

const HOLDS = { rule: 'S33', test: 'test/sim/store/rebalance/holds.test.ts' } as const

export const HOLD_MUTANTS: readonly Mutant[] = [
  {
    ...HOLDS,
    name: 'holds: a hold protects no store',
    file: 'store/server/replication/transfer/grace-period.ts',
    find: 'const isHeld = hold !== undefined &&',
    replace: 'const isHeld = hold !== undefined && now < 0 &&'
  },
  {
    ...HOLDS,
    name: 'holds: a view change ends the hold of a store that left long ago',
    file: 'store/server/replication/transfer/grace-period.ts',
    find: 'departed <= this.#expired && !isHeld',
    replace: 'departed <= this.#expired'
  },
  {
    ...HOLDS,
    name: 'holds: two absent members of five end a hold',
    file: 'store/server/replication/transfer/grace-period.ts',
    find: 'Math.min(...missing.map(holdOf))',
    replace: '-Infinity'
  },
  {
    ...HOLDS,
    name: 'holds: a leader expects two of five to wait beyond the hold',
    file: 'store/server/replication/transfer/grace-period.ts',
    find: 'isUrgent ? Infinity : urgentAt, ',
    replace: ''
  },
  {
    ...HOLDS,
    name: 'holds: a store that was repaired earlier delays a drain',
    file: 'store/server/replication/transfer/grace-period.ts',
    find: 'missing.includes(store) ?',
    replace: 'members.length > 0 ?'
  },
  {
    ...HOLDS,
    name: 'holds: a restarted leader waits for a replaced store',
    file: 'store/server/node/placement-tracker.ts',
    find: 'ownersOnly: state.ownership !== undefined',
    replace: 'ownersOnly: false'
  },
  {
    ...HOLDS,
    name: 'holds: a restart extends a hold',
    file: 'store/health/repair-hold.ts',
    find: 'Math.min(hold.until - clock.wallNow(), hold.durationMs)',
    replace: 'hold.durationMs'
  },
  {
    ...HOLDS,
    name: 'holds: a slow clock extends a hold',
    file: 'store/health/repair-hold.ts',
    find: 'Math.min(hold.until - clock.wallNow(), hold.durationMs)',
    replace: 'hold.until - clock.wallNow()'
  }
]
