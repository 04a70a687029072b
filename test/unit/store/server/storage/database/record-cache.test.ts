/** Reads and checkpoints find recent records in memory, and never an outdated one. */
import { expect, test, vi } from 'vitest'
import { dataKey, encodeValue } from '../../../../../../store/server/storage/base/layout.ts'
import { KeyHasher } from '../../../../../../store/server/storage/database/key-hasher.ts'
import { CACHE_LIMITS, RecordCache } from '../../../../../../store/server/storage/database/record-cache.ts'
import { NO_ROW, RecordTable } from '../../../../../../store/server/storage/database/record-table.ts'
import type { StorageEngine } from '../../../../../../store/server/storage/engine.ts'
import { BodyBytes } from '../../../../../../store/server/log/body-bytes.ts'
import type { StoreWrite } from '../../../../../../store/server/log/store-writes.ts'
import { commit, memoryDatabase, opened } from '../store-harness.ts'

const KEY = Buffer.from('key')
const WANTED = { partition: 0, dataId: 1, keys: [KEY] }
const hasher = new KeyHasher('0302010007060504')

const item = (value: string | null, seq: number, key = KEY): StoreWrite[] => [
  { kind: 'item', dataId: 1, key, value: value === null ? null : Buffer.from(value), seq }
]
const read = (engine: StorageEngine): string | undefined => {
  const [found] = engine.reader.fetchSync(WANTED)
  return found == null ? undefined : Buffer.from(found.value).toString()
}

test('a key is looked up once, however often it is read, written and deleted', async () => {
  const database = memoryDatabase()
  const { engine } = await opened(database)
  const [getSync, getMany] = [vi.spyOn(database, 'getSync'), vi.spyOn(database, 'getMany')]
  expect([read(engine), read(engine)]).toEqual([undefined, undefined])
  for (const [seq, value] of ['one', 'second', null, null, 'three'].entries()) {
    await commit(engine, 0, item(value, seq))
    expect([read(engine), engine.liveBytes]).toEqual([value ?? undefined, value === null ? 0 : 3 + value.length])
  }
  expect(await engine.reader.fetch([WANTED])).toEqual([[{ value: Buffer.from('three'), seq: 4 }]])
  expect([getSync.mock.calls.length, getMany.mock.calls.length]).toEqual([1, 0])
})

test.each(['in the database', 'being written'])(
  'a slow read does not bring back a value whose successor is %s',
  async state => {
    const database = memoryDatabase()
    const { engine } = await opened(database)
    await commit(engine, 0, item('old', 1))
    const slow = Promise.withResolvers<void>()
    const old = await database.get(dataKey(0, 1, KEY))
    vi.spyOn(database, 'getMany').mockImplementationOnce(() => slow.promise.then(() => [old]))
    const reading = engine.reader.fetch([WANTED])
    engine.journal.add(0, item('new', 2), new BodyBytes())
    await engine.journal.commit(true)
    if (state === 'being written')
      vi.spyOn(engine.pins, 'beforeWrite').mockImplementationOnce(async () => {
        slow.resolve()
        await reading
      })
    await engine.checkpoint()
    slow.resolve()
    expect(await reading).toEqual([[{ value: Buffer.from('old'), seq: 1 }]])
    expect(read(engine)).toBe('new')
  }
)

test.each(['replace', 'rewrite', 'remove'] as const)('a read sees what an update has done with %s', async method => {
  const { engine } = await opened(memoryDatabase())
  await commit(engine, 0, item('old', 1))
  const key = dataKey(0, 1, KEY)
  await engine.update(update => {
    const [before, after] = [encodeValue(key, 1, Buffer.from('old')), encodeValue(key, 1, Buffer.from('new'))]
    if (method === 'replace') update.replace(key, before, after)
    else if (method === 'rewrite') update.rewrite(key, after)
    else update.remove([[key, before]])
    expect(read(engine)).toBe('old')
  })
  expect(read(engine)).toBe(method === 'remove' ? undefined : 'new')
})

test('a record that is too large to keep hides its predecessor', () => {
  const cache = new RecordCache()
  const record = new Uint8Array(CACHE_LIMITS.recordBytes + 1)
  cache.set(hasher.of(KEY), record, 0, 10)
  cache.set(hasher.of(KEY), record, 0, record.length)
  expect(cache.find(hasher.of(KEY))).toBeUndefined()
})

test.each([0, CACHE_LIMITS.recordBytes])('the cache is bounded with records of %i bytes', length => {
  const cache = new RecordCache()
  const record = new Uint8Array(length)
  const count = Math.min(CACHE_LIMITS.records, CACHE_LIMITS.bytes / length) + 1
  for (let dataId = 1; dataId <= count; dataId++) cache.set(hasher.ofItem(0, dataId, KEY, 0, 0), record, 0, length)
  const isKept = (dataId: number): boolean => cache.find(hasher.ofItem(0, dataId, KEY, 0, 0)) !== undefined
  expect([isKept(1), isKept(count)]).toEqual([false, true])
})

test('a table tells keys with the same hash apart', () => {
  const table = new RecordTable()
  const keys = ['', 'a', 'ab', 'b', 'c'].map(text => ({
    bytes: Buffer.from(text),
    keyStart: 0,
    keyEnd: text.length,
    hash: 7
  }))
  for (const key of keys.slice(0, -1)) table.reserve(key, 0)
  expect(keys.map(key => table.find(key))).toEqual([0, 1, 2, 3, NO_ROW])
})

test('the hash is HalfSipHash-1-3, and depends on the secret', () => {
  // From an implementation that reproduces the published vectors of HalfSipHash-2-4.
  const expected = { 200: 0xe328_fbce, 7: 0x9d38_d9d6, 4: 0x7e05_9ea6, 3: 0x0153_9939, 1: 0xe7e8_64ca, 0: 0x5814_c896 }
  for (const [length, hash] of Object.entries(expected).reverse())
    expect(hasher.of(Uint8Array.from({ length: Number(length) }, (_, index) => index)).hash).toBe(hash >>> 1)
  expect(new KeyHasher('0302010007060505').of(KEY).hash).not.toBe(hasher.of(KEY).hash)
})
