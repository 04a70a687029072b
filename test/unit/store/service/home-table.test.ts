/** The table of homes after a restore (rule T16). */
import { expect, test } from 'vitest'
import type { StoreId } from '../../../../membership/model/index.ts'
import { claim, emptyTable, giveUp, isClaimed, recordOf, trusted } from '../../../../store/service/homes/table.ts'

const HISTORY = { clusterId: 'one', base: 5 }
const CLAIM = { storeId: 'a' as StoreId, address: 'a:1', instance: 'first', epoch: 3, leaseMs: 2000 }
const TABLE = claim(emptyTable(2, HISTORY), CLAIM)

test.each([
  ['the same cluster', { clusterId: 'one', base: 6 }],
  ['another cluster', { clusterId: 'two', base: 5 }]
])('a store cannot claim a table that was restored into %s, and may hold any partition', (_, history) => {
  const restored = trusted(TABLE, undefined, history)
  const next = { ...CLAIM, instance: 'second' }
  expect([isClaimed(restored, CLAIM), isClaimed(claim(restored, next), next)]).toEqual([false, false])
  expect(recordOf(giveUp(restored, CLAIM.storeId), CLAIM.storeId)).toMatchObject({ leftovers: [], strays: [0, 1] })
})

test('a table is trusted in its own history, and by a process that has yet to learn of that history', () => {
  for (const base of [5, 4]) expect(trusted(TABLE, TABLE, { ...HISTORY, base })).toBe(TABLE)
})
