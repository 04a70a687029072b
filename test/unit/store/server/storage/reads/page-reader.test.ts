/**
 * Pages of a storage engine, compared with a sorted map: changes in the database, in the memtable and in unapplied
 * entries, with other replicas' keys in between. engine-crashes.test.ts reads pages during crashes and collections.
 */
import * as fc from 'fast-check'
import { describe, expect, test, vi } from 'vitest'
import type { Database } from '../../../../../../membership/environment/index.ts'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import type { PageSource } from '../../../../../../store/server/storage/reads/page-reader.ts'
import { BodyBytes } from '../../../../../../store/server/log/body-bytes.ts'
import { isEmpty, isWithin, upTo } from '../../../../../../store/protocol/records/key-range.ts'
import type { StorageEngine } from '../../../../../../store/server/storage/engine.ts'
import { BINARY, dataKey } from '../../../../../../store/server/storage/base/layout.ts'
import type { PageContents } from '../../../../../../store/protocol/scan-messages.ts'
import { scaled, seedsToRun } from '../../../../../effort.ts'
import { keyIndexProblem, readPage, readRange, unpackPage } from './page-harness.ts'
import { memoryDatabase, opened } from '../store-harness.ts'

type Write = readonly [key: string, value: string | null]

const bytes = (text: string): Buffer => Buffer.from(text, 'latin1')
const texts = (items: Buffer[][]): string[] => items.map(item => item.map(part => part.toString('latin1')).join('='))
/** Partitions 0 and 1 are covered, and 2 is only followed. */
const COVERED = new Map([
  [0, 1],
  [1, 1]
])
const partitionOf = (key: string): number => bytes(key).reduce((sum, byte) => sum + byte, key.length) % 3
const numbered = (count: number, value: string | null): Write[] =>
  Array.from({ length: count }, (_, index) => [`key ${String(index).padStart(4, '0')}`, value])

const unappliedOf = (writes: readonly Write[], replicas = COVERED): PageSource['unapplied'] =>
  [...replicas.keys()].map(partition => ({
    partition,
    changes: [...new Map(writes)]
      .filter(([key]) => partitionOf(key) === partition)
      .map(([key, value]) => ({ key: bytes(key), value: value === null ? null : bytes(value), seq: 2 }))
  }))

async function open(): Promise<{ database: Database; engine: StorageEngine }> {
  const database = memoryDatabase()
  // Synchronous reads would bypass the `getMany` that these tests observe.
  Object.assign(database.supports, { getSync: false })
  return { database, engine: (await opened(database, { logDiskBytes: 2 ** 30 })).engine }
}

/** Writes to the log and the memtable. */
async function write(engine: StorageEngine, writes: readonly Write[], dataId = 1): Promise<void> {
  for (const [key, value] of writes) {
    const item = { kind: 'item', dataId, key: bytes(key), value: value === null ? null : bytes(value), seq: 1 } as const
    engine.journal.add(partitionOf(key), [item], new BodyBytes())
  }
  await engine.journal.commit(true)
}

async function store(engine: StorageEngine, writes: readonly Write[], dataId = 1): Promise<void> {
  await write(engine, writes, dataId)
  await engine.checkpoint()
}

test('the pages of a range have exactly its keys, whichever layers their changes are in', async () => {
  const key = fc.string({ unit: fc.constantFrom('a', 'b', '\0', '\xff'), maxLength: 3 })
  const writes = fc.array(fc.tuple(key, fc.option(fc.constantFrom('', '1', '22'), { freq: 3 })), {
    maxLength: 30,
    size: 'max'
  })
  const request = fc.record({
    from: key.map(bytes),
    to: fc.option(key.map(bytes), { freq: 2 }),
    reverse: fc.boolean(),
    returns: fc.constantFrom('entries' as const, 'keys' as const),
    limit: fc.constantFrom(1, 2, 5, 100),
    bytesMax: fc.constantFrom(0, 6, 1000)
  })
  const property = fc.property(
    fc.tuple(writes, writes, writes, writes),
    request,
    fc.boolean(),
    async (layers, scan, isSingle) => {
      fc.pre(!isEmpty(scan))
      const [stored, otherReplica, buffered, unapplied] = layers
      const { database, engine } = await open()
      await store(engine, stored)
      await store(engine, otherReplica, 2)
      await write(engine, buffered)
      await write(
        engine,
        otherReplica.slice(0, 3).map(([key]) => [key, 'other']),
        2
      )
      const replicas = isSingle ? new Map([[0, 1]]) : COVERED
      const changes = unappliedOf(unapplied, replicas)
      const expected = [...new Map([...stored, ...buffered, ...unapplied])]
        .filter(([key, value]) => value !== null && replicas.has(partitionOf(key)) && isWithin(bytes(key), scan))
        .sort(([a], [b]) => (a < b === scan.reverse ? 1 : -1))
        .map(([key, value]) => (scan.returns === 'keys' ? key : `${key}=${value}`))
      expect(texts(await readRange(engine, replicas, scan, changes))).toEqual(expected)
      const counted = await readPage(engine, replicas, { ...scan, returns: 'count', limit: 1000 }, changes)
      expect(counted).toMatchObject({ count: expected.length, lengths: [], next: null })
      engine.deleter.add(0, 2)
      await engine.deleter.run()
      expect(keyIndexProblem(await database.iterator<Uint8Array, Uint8Array>(BINARY).all())).toBeUndefined()
    }
  )
  await fc.assert(property, { numRuns: scaled(600) })
})

test('a checkpoint waits for a page that started before it, so the page sees none of its changes', async () => {
  const { database, engine } = await open()
  await store(engine, numbered(6, 'old'))
  const getMany = database.getMany.bind(database)
  /** Resolves, when the page looks up its records, with a function that lets it continue. */
  const stalled = new Promise<() => void>(onStall => {
    vi.spyOn(database, 'getMany').mockImplementationOnce(async (keys, options) => {
      await new Promise<void>(onStall)
      return await getMany(keys, options)
    })
  })
  const valuesOf = async (read: Promise<PageContents>): Promise<Set<string>> =>
    new Set(unpackPage(await read, 'entries').map(([, value]) => value!.toString()))
  const page = readPage(engine, COVERED)
  const resume = await stalled
  await write(engine, numbered(6, 'new'))
  const checkpoint = engine.checkpoint()
  // A database in memory needs only a few turns for a checkpoint that does not wait.
  for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate)
  expect(await valuesOf(readPage(engine, COVERED)), 'a page that starts meanwhile').toEqual(new Set(['new']))
  resume()
  expect(await valuesOf(page)).toEqual(new Set(['old']))
  await checkpoint
})

describe('the work for a page', () => {
  test('is one iterator and one lookup, and no write, although the memtable has changes', async () => {
    const { database, engine } = await open()
    await store(engine, numbered(300, 'v'))
    await write(engine, numbered(2, 'changed'))
    const calls = (['iterator', 'getMany', 'batch'] as const).map(name => vi.spyOn(database, name))
    const page = await readPage(engine, COVERED, { limit: 10 })
    expect(page.count).toBe(numbered(10, '').filter(([key]) => COVERED.has(partitionOf(key))).length)
    expect(calls.map(({ mock }) => mock.calls.length)).toEqual([1, 1, 0])
    await readPage(engine, COVERED, { returns: 'keys' })
    await readPage(engine, new Map([[0, 1]]))
    expect(calls[1]).toHaveBeenCalledTimes(1)
  })

  test('includes the records of a count only in partitions that may have overdue values', async () => {
    const { database, engine } = await open()
    const writes = numbered(300, 'v')
    await store(engine, writes)
    const getMany = vi.spyOn(database, 'getMany')
    const keysIn = (partition: number): number => writes.filter(([key]) => partitionOf(key) === partition).length
    const page = await readPage(engine, COVERED, { returns: 'count', limit: 1000 }, [], new Map([[1, 5]]))
    expect(page).toMatchObject({ count: keysIn(0) + keysIn(1), next: null })
    expect(getMany.mock.calls.flatMap(([keys]) => keys)).toHaveLength(keysIn(1))
  })

  test.each([false, true])('ends after a few MiB of overdue values, with reverse %s', async reverse => {
    const { engine } = await open()
    const value = new Uint8Array(2 ** 20)
    const changes = numbered(10, '').map(([key]) => ({ key: bytes(key), seq: 1, value, expires: 5 }))
    const unapplied = [{ partition: 0, changes }]
    const read = (time: number): ReturnType<typeof readPage> =>
      readPage(engine, COVERED, { returns: 'keys', reverse }, unapplied, new Map([[0, time]]))
    const { overdue, next } = await read(5)
    const first = (reverse ? changes.toReversed() : changes).slice(0, 4)
    expect(overdue).toEqual(first.map(({ key }) => ({ partition: 0, key })))
    expect(Buffer.from(next!)).toEqual(bytes(reverse ? 'key 0006' : 'key 0003\0'))
    expect(await read(4)).not.toHaveProperty('overdue')
  })

  test('skips keys that were just deleted, instead of returning empty pages', async () => {
    const { engine } = await open()
    await store(engine, numbered(600, 'v'))
    await write(engine, numbered(500, null))
    expect((await readPage(engine, COVERED, { limit: 5 })).count).toBeGreaterThan(0)
  })

  test('loads few large values beyond the page, even if they follow small ones', async () => {
    const { database, engine } = await open()
    await store(engine, numbered(60, 'small'))
    await store(engine, numbered(60, 'x'.repeat(100_000)).slice(10))
    const getMany = vi.spyOn(database, 'getMany')
    const page = await readPage(engine, COVERED, { bytesMax: 1000 })
    expect(page.nextBytes).toBe(100_008)
    expect(getMany.mock.calls.flatMap(([keys]) => keys).length).toBeLessThanOrEqual(page.count + 4)
  })
})

test.each(seedsToRun(6))('seed %i: pages that skip deleted keys see every later write among them', async seed => {
  const random = new SeededRandom(seed)
  const { engine } = await open()
  const keys = numbered(24, '').map(([key]) => key)
  const model = new Map<string, string | null>()
  let unapplied: Write[] = []
  for (let step = 0; step < 400; step++) {
    const written: Write = [random.pick(keys), random.chance(0.75) ? null : String(step)]
    model.set(...written)
    unapplied.push(written)
    if (random.chance(0.3)) await write(engine, unapplied.splice(0, 1 + random.below(8)))
    if (random.chance(0.02)) unapplied = await write(engine, unapplied).then(() => [])
    const checkpoint = random.chance(0.08) ? engine.checkpoint() : undefined
    for (let reads = 0; reads < 3; reads++) {
      const replicas = random.pick([COVERED, COVERED, new Map([[0, 1]]), new Map([...COVERED, [2, 1]])])
      const [from, to] = [random.pick(['', '', ...keys.slice(0, 8)]), random.pick([null, null, ...keys.slice(8)])]
      const range = { from: bytes(from), to: to === null ? null : bytes(to) }
      const returns = random.pick(['keys', 'entries'] as const)
      const scan = { ...range, returns, reverse: random.chance(0.5), limit: random.pick([1, 3, 100]) }
      const expected = [...model]
        .filter(([key, value]) => value !== null && replicas.has(partitionOf(key)) && isWithin(bytes(key), range))
        .sort(([a], [b]) => (a < b === scan.reverse ? 1 : -1))
        .map(([key, value]) => (returns === 'keys' ? key : `${key}=${value}`))
      expect(texts(await readRange(engine, replicas, scan, unappliedOf(unapplied, replicas)))).toEqual(expected)
    }
    await checkpoint
  }
})

test('a page shows one moment, although a later page has found more keys deleted', async () => {
  const { engine } = await open()
  const deletions = numbered(300, null)
  await store(engine, [...numbered(300, 'old'), ['l', 'moved']])
  const first = readPage(engine, COVERED, { limit: 1 }, unappliedOf(deletions))
  const moved = unappliedOf([...deletions, ['l', null], ['x', 'moved']])
  const later = readPage(engine, COVERED, { limit: 500 }, moved)
  expect(texts(unpackPage(await later, 'entries'))).toEqual(['x=moved'])
  expect(texts(unpackPage(await first, 'entries'))).toEqual(['l=moved'])
})

describe('a long page', () => {
  const keyOf = (number: number): string => `key ${String(number).padStart(5, '0')}`

  test.each(seedsToRun(4))('seed %i: has exactly its keys, in any layers and however they are spread', async seed => {
    const random = new SeededRandom(seed)
    const { engine } = await open()
    const some = (count: number): Write[] =>
      Array.from({ length: count }, () => [keyOf(random.below(4000)), random.chance(0.3) ? null : `${random.next()}`])
    // One replica has far more keys here than the one that decides where a page ends.
    const dense = numbered(4000, 'dense')
      .map(([key, value]): Write => [`${keyOf(random.pick([900, 2500]))} ${key}`, value])
      .filter(([key]) => seed % 2 === 0 && partitionOf(key) === 1)
    const [stored, buffered, unapplied] = [[...some(6000), ...dense], some(seed % 4 < 2 ? 200 : 0), some(seed % 3)]
    await store(engine, stored)
    await store(engine, some(300), 2)
    await write(engine, buffered)
    const changes = unappliedOf(unapplied)
    const all = [...new Map([...stored, ...buffered, ...unapplied])]
      .filter(([key, value]) => value !== null && COVERED.has(partitionOf(key)))
      .sort(([a], [b]) => (a < b ? -1 : 1))
    for (let round = 0; round < 8; round++) {
      const range = { from: bytes(keyOf(random.below(1000))), to: random.pick([null, bytes(keyOf(3500))]) }
      const [reverse, returns] = [round % 2 === 1, round % 4 < 2 ? 'entries' : 'keys'] as const
      const scan = {
        ...range,
        reverse,
        returns,
        limit: 600 + random.below(900),
        bytesMax: random.pick([9000, 2 ** 20])
      }
      const expected = all
        .filter(([key]) => isWithin(bytes(key), range))
        .map(([key, value]) => (returns === 'keys' ? key : `${key}=${value}`))
      expect(texts(await readRange(engine, COVERED, scan, changes))).toEqual(reverse ? expected.reverse() : expected)
      const { count, next } = await readPage(engine, COVERED, { ...scan, returns: 'count', limit: 2000 }, changes)
      expect(count).toBe(all.filter(([key]) => isWithin(bytes(key), upTo(range, reverse, next))).length)
    }
  })

  test('finds the overdue values of all replicas', async () => {
    const { engine } = await open()
    const keys = numbered(900, '').map(([key]) => key)
    for (const [index, key] of keys.entries()) {
      const expires = index % 100 === 99 ? 5 : 9
      const item = { kind: 'item', dataId: 1, key: bytes(key), value: bytes('v'), seq: 1, expires } as const
      engine.journal.add(partitionOf(key), [item], new BodyBytes())
    }
    await engine.journal.commit(true)
    await engine.checkpoint()
    const times = new Map([...COVERED.keys()].map(partition => [partition, 5]))
    const { overdue } = await readPage(engine, COVERED, { returns: 'count', limit: 5000 }, [], times)
    const expected = keys.filter((key, index) => index % 100 === 99 && COVERED.has(partitionOf(key)))
    expect(overdue!.map(({ key }) => Buffer.from(key).toString())).toEqual(expected)
  })
})

test('an indexed key without a data record is reported as damage', async () => {
  const { database, engine } = await open()
  const [key] = numbered(3, '').find(([key]) => partitionOf(key) === 0)!
  await store(engine, [[key, 'v']])
  await database.del(dataKey(0, 1, bytes(key)), BINARY)
  await expect(readPage(engine, COVERED)).rejects.toMatchObject({ code: 'STORE_DIRECTORY_DAMAGED' })
})
