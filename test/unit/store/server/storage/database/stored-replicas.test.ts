/** Which slots of transactions a checkpoint may change without reading them. */
import { expect, test } from 'vitest'
import { StoredReplicas } from '../../../../../../store/server/storage/database/stored-replicas.ts'

const SLOT = 'coterie.transaction/0'

function restored(): StoredReplicas {
  const stored = new StoredReplicas()
  stored.restore(new Map([0, 1].map(partition => [partition, { dataId: 1 }])))
  return stored
}

test('a slot is known to be empty only after its deletion', () => {
  const stored = restored()
  const deletions = [true, true, false, false, true, false, true, true]
  const known = deletions.map(isDeletion => stored.add(0, 1, SLOT, isDeletion))
  expect(known).toEqual([false, ...deletions.slice(0, -1)])
})

test("a deletion tells nothing about another slot, another partition or a user's key", () => {
  const stored = restored()
  for (const name of [SLOT, `${SLOT}x`]) stored.add(0, 1, name, true)
  expect([
    stored.add(0, 1, 'coterie.transaction/1', true),
    stored.add(1, 1, SLOT, true),
    stored.add(0, 1, `${SLOT}x`, true)
  ]).toEqual([false, false, false])
})
