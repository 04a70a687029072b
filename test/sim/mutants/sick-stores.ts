/** Mutants of the code that sets sick stores aside. */
import type { Mutant } from './mutant.ts'

const SICK = { rule: 'S32', test: 'test/sim/store/liveness/sick-stores.test.ts' } as const

export const SICK_STORE_MUTANTS: readonly Mutant[] = [
  {
    ...SICK,
    name: 'sick stores: slowness alone counts',
    file: 'store/server/admin/sick-stores.ts',
    find: 'this.#suspects().filter(isStuck)',
    replace: 'this.#suspects()'
  },
  {
    ...SICK,
    name: 'sick stores: an orderly stop counts as a crash',
    file: 'store/server/admin/sick-stores.ts',
    find: 'host.liveness.roster.mayHaveClosed(storeId)',
    replace: 'false'
  },
  {
    ...SICK,
    name: 'sick stores: a hold is ignored',
    file: 'store/server/admin/sick-stores.ts',
    find: 'if (areRepairsHeld())',
    replace: 'if (false)'
  },
  {
    ...SICK,
    name: 'sick stores: one crash is a loop',
    file: 'store/server/admin/store-debts.ts',
    find: 'CRASHES_MIN = 4',
    replace: 'CRASHES_MIN = 1'
  },
  {
    ...SICK,
    name: 'sick stores: a relapse does not prolong the wait',
    file: 'store/server/admin/store-debts.ts',
    find: '4 ** relapses',
    replace: '1'
  },
  {
    ...SICK,
    name: 'sick stores: several members are set aside',
    file: 'store/protocol/cluster/repair-controls.ts',
    find: 'others.some(member => aside.includes(member.storeId))',
    replace: 'false'
  },
  {
    ...SICK,
    name: 'sick stores: a pause holds back the replacement',
    file: 'store/server/replication/transfer/sender.ts',
    find: '!loans.some(chain => chain.includes(member))',
    replace: 'true'
  },
  {
    ...SICK,
    name: 'sick stores: a hung store keeps its service partitions',
    file: 'store/protocol/service/service-tags.ts',
    find: '? [] : aside',
    replace: '? [] : []'
  }
]
