/** Batched deletions. */
import { MemoryLevel } from 'memory-level'
import { expect, test, vi } from 'vitest'
import type { Database } from '../../../../../../membership/environment/index.ts'
import { deleteRange } from '../../../../../../store/server/storage/base/batches.ts'
import { ManualClock } from '../../../client/fixture.ts'

test('deletes a range without reading the deleted part again', async () => {
  const database = new MemoryLevel()
  await database.batch(['a', 'b', 'c', 'd'].map(key => ({ type: 'put', key, value: '' })))
  const reads = vi.spyOn(database, 'keys')
  const [gte, lt] = [Buffer.from('b'), Buffer.from('d')]
  await deleteRange(database as unknown as Database, new ManualClock(), { gte, lt })
  expect(reads.mock.calls).toMatchObject([[{ gte, lt }], [{ gt: Buffer.from('c'), lt }]])
  expect(await database.keys().all()).toEqual(['a', 'd'])
})
