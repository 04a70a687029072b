/** Tests the memory of what is known about each stored replica. */
import { expect, test } from 'vitest'
import { KeyHasher } from '../../../../../../store/server/storage/database/key-hasher.ts'
import { StoredReplicas } from '../../../../../../store/server/storage/database/stored-replicas.ts'
import { countSurvivors } from '../../../../../garbage.ts'

/** Uses up the current slab of Node's buffer pool, and returns the next one. */
function nextSlab(): WeakRef<object> {
  const current = Buffer.allocUnsafe(1).buffer
  for (;;) {
    const { buffer } = Buffer.allocUnsafe(1024)
    if (buffer !== current) return new WeakRef(buffer)
  }
}

test('the highest key of a replica keeps no slab of the buffer pool alive', async () => {
  const hasher = new KeyHasher('0302010007060504')
  const stored = new StoredReplicas()
  const add = (partition: number): boolean => stored.add(hasher.ofItem(partition, 1, Buffer.from('key'), 0, 3))
  stored.restore(new Map())
  const slabs: WeakRef<object>[] = []
  for (let partition = 0; partition < 8; partition++) {
    slabs.push(nextSlab())
    stored.register(partition, 1)
    expect(add(partition)).toBe(true)
  }
  nextSlab()
  expect(await countSurvivors(slabs)).toBe(0)
  expect(add(0)).toBe(false)
})
