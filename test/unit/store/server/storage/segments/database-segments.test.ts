/** Syncs of segments that are stored in a database, on an engine that skips batches without effect, as SQLite does. */
import { expect, test } from 'vitest'
import type { Database } from '../../../../../../membership/environment/index.ts'
import { DatabaseSegments } from '../../../../../../store/server/storage/segments/database-segments.ts'
import { BINARY } from '../../../../../../store/server/storage/base/layout.ts'
import { memoryDatabase, STILL } from '../store-harness.ts'
import { appendTo } from '../../../../../../store/server/storage/segments/segment-store.ts'

interface Hooks {
  _batch(operations: unknown[], options: { readonly sync?: boolean }): Promise<void>
}

/** `isDurable` tells whether a power failure would keep all that has been written. */
async function skippingDatabase(): Promise<{ database: Database; isDurable: () => boolean }> {
  const database = memoryDatabase()
  await database.open()
  const contents = async (): Promise<string> => JSON.stringify(await database.iterator(BINARY).all())
  const hooks = database as unknown as Hooks
  const batch = hooks._batch.bind(hooks)
  let isDurable = true
  hooks._batch = async (operations, options) => {
    const before = await contents()
    await batch(operations, options)
    if ((await contents()) !== before) isDurable = options.sync === true
  }
  return { database, isDurable: () => isDurable }
}

test('every sync makes the earlier writes durable, and leaves the contents alone', async () => {
  const { database, isDurable } = await skippingDatabase()
  const segments = new DatabaseSegments({ database, clock: STILL })
  const appender = await segments.append(1, 0)
  for (const [offset, letter] of [...'abc'].entries()) {
    await appendTo(appender, offset, Buffer.from(letter), false)
    expect(isDurable()).toBe(false)
    await appender.sync()
    expect(isDurable()).toBe(true)
  }
  const target = Buffer.alloc(4)
  expect(target.subarray(0, await segments.read(1, 0, target)).toString()).toBe('abc')
  expect(await segments.list()).toEqual(new Map([[1, 3]]))
})

test('reopening a segment makes the writes of the previous process durable', async () => {
  const { database, isDurable } = await skippingDatabase()
  for (let size = 0; size < 3; size++) {
    const appender = await new DatabaseSegments({ database, clock: STILL }).append(1, size)
    expect(isDurable()).toBe(true)
    await appendTo(appender, size, Buffer.from('a'), false)
  }
})
