/**
 * Rule S35: garbage pays for its compaction, and is compacted once it does.
 */
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import { MemoryLevel } from 'memory-level'
import { describe, expect, onTestFinished, test } from 'vitest'
import type { Database } from '../../../../../../membership/environment/environment.ts'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import { LOG_BYTES } from '../../../../../../store/server/storage/base/batch-chain.ts'
import { priceOf, writtenBetween } from '../../../../../../store/server/storage/database/compaction-cost.ts'
import {
  compactable,
  compactIfLarge,
  Compactor,
  CREDIT
} from '../../../../../../store/server/storage/database/compactor.ts'
import {
  checkpointKey,
  dataKey,
  indexKey,
  isDataKey,
  positionsKey,
  ranges,
  type RecordRange,
  userKeyOfIndex
} from '../../../../../../store/server/storage/base/layout.ts'

const MIB = 1024 * 1024

const keyOf = (partition: number, index: number): Uint8Array =>
  dataKey(partition, 1, Buffer.from(String(index).padStart(6, '0')))
const partitionOf = (key: Uint8Array): number => (key[1]! << 8) | key[2]!

/**
 * A fake database with a given table size per partition, which records the ranges that it compacts.
 * @param compact returns how many MiB a compaction writes. Without it, the database does not report that.
 */
function sized(
  sizes: number[],
  compact?: (first: number, last: number) => number
): { database: Database; compacted: [number, number][] } {
  const compacted: [number, number][] = []
  let written = 0
  const spanOf = (start: Uint8Array, end: Uint8Array): [number, number] => [
    start.length > 1 ? partitionOf(start) : 0,
    end.length > 1 ? partitionOf(end) : sizes.length - 1
  ]
  const database = {
    approximateSize: async (start: Uint8Array, end: Uint8Array) => {
      const [first, last] = spanOf(start, end)
      return start[0] === 0 || isDataKey(start) ? sum(sizes.slice(first, last + 1)) : 0
    },
    compactRange: async (start: Uint8Array, end: Uint8Array) => {
      compacted.push(spanOf(start, end))
      written += compact?.(...spanOf(start, end)) ?? 0
    },
    getProperty: () => (compact === undefined ? '' : `Write(MB)\n  1  1  0  0  0  ${written}\n`)
  } as unknown as Database
  return { database, compacted }
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)
const filled = (length: number, value: number): number[] => Array.from({ length }, () => value)

/** Runs the compactor if it is due at a time when deletions have long stopped. */
async function settle(compactor: Compactor): Promise<void> {
  if (compactor.due(60_000)) await compactor.run(() => 0)
}

function deleteMany(compactor: Compactor, partitions: number, each: number, now = 0): void {
  for (let partition = 0; partition < partitions; partition++) {
    for (let index = 0; index < each; index++) compactor.deleted(now, keyOf(partition, index))
  }
}

test('compacts deleted ranges of many partitions together once deletions stop', async () => {
  const { database, compacted } = sized(filled(1024, 1000))
  const compactor = new Compactor(database)
  deleteMany(compactor, 1024, 50)
  expect([compactor.due(0), compactor.due(10_000)]).toEqual([false, true])
  await compactor.run(() => 10_000)
  expect(compacted).toEqual([[0, 1023]])
  expect(compactor.due(20_000)).toBe(false)
})

test('skips ranges with many live keys, but still compacts their neighbours', async () => {
  const { database, compacted } = sized(filled(8, 1e9).with(3, 10_000))
  const compactor = new Compactor(database)
  for (let partition = 0; partition < 8; partition++) compactor.deleted(0, keyOf(partition, 0), undefined, 50_000)
  await compactor.run(() => 0)
  expect(compacted).toEqual([[3, 3]])
})

test('ignores a few deletions, and waits much longer between compactions while deletions continue', async () => {
  const { database, compacted } = sized([1])
  const compactor = new Compactor(database)
  deleteMany(compactor, 1, 900)
  expect(compactor.due(10_000)).toBe(false)
  deleteMany(compactor, 1, 900)
  const times = [10_000, 11_000]
  await compactor.run(() => times.shift()!)
  expect(compacted).toHaveLength(1)
  deleteMany(compactor, 1, 5000, 11_000)
  expect([compactor.due(12_999), compactor.due(13_000)]).toEqual([false, true])
  for (const [now, isDue] of [
    [30_999, false],
    [31_000, true]
  ] as const) {
    compactor.deleted(now, keyOf(0, 0), keyOf(0, 99_999), 100_000)
    expect(compactor.due(now)).toBe(isDue)
  }
  compactor.stop()
  expect(compactor.due(40_000)).toBe(false)
})

test('is due after ten seconds if deletions never pause', () => {
  const compactor = new Compactor(sized([0]).database)
  for (let now = 50_000; now <= 60_000; now += 100) {
    deleteMany(compactor, 1, 100, now)
    expect(compactor.due(now)).toBe(now === 60_000)
  }
})

test('compacts after a few large deletions, unless most of the range is live', async () => {
  const { database, compacted } = sized([20e6, 1e9])
  const compactor = new Compactor(database)
  for (const partition of [0, 1])
    for (let index = 0; index < 20; index++) compactor.deleted(0, keyOf(partition, index), undefined, 1, 1e6)
  await settle(compactor)
  expect(compacted).toEqual([[0, 0]])
})

test('frees all of a large database whose partitions are too small to pay alone', async () => {
  const sizes = filled(256, 4e6)
  const { database, compacted } = sized(sizes)
  const compactor = new Compactor(database)
  compactor.wrote(LOG_BYTES)
  for (const [partition, bytes] of sizes.entries()) compactor.deleted(0, keyOf(partition, 0), undefined, 4, bytes)
  await settle(compactor)
  expect(sum(compacted.map(([first, last]) => last + 1 - first))).toBe(sizes.length)
  expect(compacted.length).toBeGreaterThan(4)
})

test('keeps track of what is deleted in one range while another is being compacted', async () => {
  const late = keyOf(2, 999_999)
  const { database } = sized([1000, 1e9, 1000])
  const compactor = new Compactor(database)
  const ends: Uint8Array[] = []
  const compactRange = async (_: Uint8Array, end: Uint8Array): Promise<void> => {
    if (ends.push(end) === 1) compactor.deleted(0, keyOf(2, 100_000), late, 900_000)
  }
  Object.assign(database, { compactRange })
  for (const partition of [0, 2]) compactor.deleted(0, keyOf(partition, 0), keyOf(partition, 99_999), 100_000)
  await settle(compactor)
  await settle(compactor)
  expect(Buffer.compare(ends.at(-1)!, late)).toBe(1)
})

test.each([
  ['other tables', 15 * MIB, 0, 7680],
  ['two levels of other tables', 150 * MIB, 0, 25_600],
  ['a memtable', MIB, 10 * MIB, 10_752]
])('a small range pays for %s', async (_, tableBytes, memtableBytes, deletions) => {
  const compactor = new Compactor(sized([0, tableBytes]).database)
  compactor.wrote(memtableBytes)
  deleteMany(compactor, 1, deletions - 1)
  await settle(compactor)
  expect(compactor.compactions).toBe(0)
  deleteMany(compactor, 1, 1000)
  await settle(compactor)
  expect(compactor.compactions).toBe(1)
})

test('leaves fewer tombstones at the head of a list if compactions cost less than their price', async () => {
  const compactor = new Compactor(sized([0, 1e9], () => 5).database)
  const waited: number[] = []
  for (let tombstones = 1000; waited.length < 20; tombstones += 1000) {
    deleteMany(compactor, 1, 1000)
    await settle(compactor)
    if (compactor.compactions === waited.length) continue
    waited.push(tombstones)
    tombstones = 0
  }
  expect(waited).toEqual([26_000, ...filled(19, 4000)])
})

test('a full disk frees garbage that could not pay, once, and only in ranges that are not mostly live', async () => {
  const { database, compacted } = sized([2e6, 1e9])
  const compactor = new Compactor(database)
  for (const partition of [0, 1]) compactor.deleted(0, keyOf(partition, 0), undefined, 20, 2e6)
  compactor.limitGarbage(5e6)
  await settle(compactor)
  expect(compacted).toEqual([])
  compactor.limitGarbage(0)
  await settle(compactor)
  expect([compacted, compactor.due(60_000)]).toEqual([[[0, 0]], false])
})

test.each([
  ['little garbage', [2e6, 2e6, 500e6], 0],
  ['garbage in one large partition', [2e6, 2e6, 620e6], 1],
  ['mostly garbage', [8e6, 8e6, 1200e6], 1]
])('a series of restarts with %s compacts at most once', async (_, before, expected) => {
  const live = [2e6, 2e6, 400e6]
  const sizes = [...before]
  const { database } = sized(sizes, (first, last) => {
    for (let partition = first; partition <= last; partition++) sizes[partition] = live[partition]!
    return 1
  })
  let starts = 0
  for (let start = 0; start < 5; start++) {
    const compactor = new Compactor(database)
    await compactor.estimate(0, [0, 1, 2], sum(live))
    await settle(compactor)
    starts += Math.min(1, compactor.compactions)
  }
  expect([starts, sizes[2]]).toEqual([expected, expected === 0 ? before[2] : live[2]])
})

test.each(Array.from({ length: 40 }, (_, seed) => seed))(
  'writes no more than deletions have earned, and leaves no range that could pay (seed %i)',
  async seed => {
    const random = new SeededRandom(seed)
    const partitions = random.pick([1, 16, 256])
    const sizes = filled(partitions, random.pick([1000, 15e6, 150e6, 15e9]) / partitions)
    const live = [...sizes]
    const credits = filled(partitions, 0)
    const [errorMin, errorMax] = random.pick([
      [0.1, 0.3],
      [0.1, 2],
      [1.5, 2]
    ] as const)
    let [earned, written, debt, memtableBytes] = [0, 0, 0, 0]
    const price = (bytes: number): number => priceOf(bytes, { tableBytes: sum(sizes), memtableBytes })
    const { database } = sized(sizes, (first, last) => {
      const predicted = price(sum(sizes.slice(first, last + 1)))
      const cost = Math.ceil((predicted * (errorMin + random.next() * (errorMax - errorMin))) / MIB)
      expect(written + predicted).toBeLessThanOrEqual(earned)
      written += cost * MIB
      debt = Math.max(debt, (cost + 1) * MIB - predicted)
      for (let partition = first; partition <= last; partition++) sizes[partition] = live[partition]!
      credits.fill(0, first, last + 1)
      memtableBytes = 0
      return cost
    })
    const compactor = new Compactor(database)
    const hot = Array.from({ length: random.pick([1, 4, 256]) }, () => random.below(partitions))
    const recordBytes = random.pick([30, 300, 30_000])
    for (let step = 0; step < 200; step++) {
      const [partition, count] = [random.pick(hot), random.pick([1, 10, 1000, 20_000])]
      const bytes = count * recordBytes
      const credit = Math.max(count * CREDIT.perRecord, bytes * CREDIT.perByte)
      sizes[partition]! += bytes
      credits[partition]! += credit
      earned += credit
      memtableBytes = Math.min(LOG_BYTES, memtableBytes + bytes)
      compactor.wrote(bytes)
      compactor.deleted(0, keyOf(partition, 0), undefined, count, bytes)
      const due = price(sizes[partition]!)
      await settle(compactor)
      // The last deletions may be too few to start a run.
      expect(credits[partition]).toBeLessThan(due + debt + 5 * MIB)
    }
  }
)

test('does nothing without compactRange', async () => {
  const compactor = new Compactor(new MemoryLevel({ storeEncoding: 'view' }) as unknown as Database)
  deleteMany(compactor, 2, 5000)
  await compactor.run(() => 0)
  expect([compactor.compactions, compactor.due(10_000)]).toEqual([0, false])
})

describe('on LevelDB', () => {
  /** Opens a database that has 6 MB of data in partition 1, unless it is new. */
  async function open(isNew = false) {
    const directory = await mkdtemp(join(tmpdir(), 'coterie-compactor-'))
    const level = new Level<Uint8Array, Uint8Array>(directory, { keyEncoding: 'view', valueEncoding: 'view' })
    onTestFinished(async () => {
      await level.close()
      await rm(directory, { recursive: true })
    })
    const database = level as unknown as Database
    const able = compactable(database)!
    let compactor = new Compactor(database)
    const random = new SeededRandom(1)
    const noise = (bytes: number): Uint8Array =>
      new Uint8Array(Uint32Array.from({ length: bytes / 4 }, () => random.word()).buffer)
    /** Like a checkpoint, it also writes records at both ends of the keys. */
    const put = async (keys: Uint8Array[], bytes: number): Promise<void> => {
      const batch = keys.map(key => ({ type: 'put' as const, key, value: noise(bytes) }))
      compactor.wrote(keys.length * (keys[0]!.length + bytes))
      await level.batch([...batch, ...[checkpointKey, positionsKey(0)].map(key => ({ ...batch[0]!, key }))])
    }
    const remove = async (keys: Uint8Array[], bytes: number): Promise<void> => {
      await level.batch(keys.map(key => ({ type: 'del', key })))
      compactor.wrote(keys.length * keys[0]!.length)
      for (const key of keys) compactor.deleted(0, key, key, 1, bytes)
      await settle(compactor)
    }
    const sizeOf = ({ gte, lt }: RecordRange): Promise<number> => able.approximateSize(gte, lt, { keyEncoding: 'view' })
    const flush = (): Promise<void> => able.compactRange(Uint8Array.of(0), Uint8Array.of(0), { keyEncoding: 'view' })
    /** The bytes of all tables that LevelDB has written, according to its `LOG`. */
    const written = async (): Promise<number> => {
      const lines = (await readFile(join(directory, 'LOG'), 'latin1')).matchAll(/table #\d+.* (\d+) bytes/g)
      return sum([...lines].map(([, bytes]) => Number(bytes)))
    }
    const stats = (): unknown => able.getProperty!('leveldb.stats')
    if (!isNew) await put(keysOf(1, 0, 1500), 4000)
    await flush()
    // As after a restart, which empties the memtable.
    compactor = new Compactor(database)
    return { level, database, compactor, put, remove, sizeOf, flush, written, stats }
  }

  const keysOf = (partition: number, from: number, count: number): Uint8Array[] =>
    Array.from({ length: count }, (_, index) => keyOf(partition, from + index))
  const FIRST: RecordRange = { gte: keyOf(0, 0), lt: keyOf(1, 0) }

  test('bursts of deletions at the head of a list pay for all tables written, and their tombstones go', async () => {
    const { compactor, put, remove, sizeOf, written, stats } = await open()
    const before = { written: await written(), stats: stats() }
    for (let from = 0; from < 20_000; from += 1000) {
      const { compactions } = compactor
      await put(keysOf(0, from, 1000), 20)
      await remove(keysOf(0, from, 1000), 20)
      expect((await written()) - before.written).toBeLessThanOrEqual((from + 1000) * CREDIT.perRecord)
      if (compactor.compactions > compactions) expect(await sizeOf(FIRST)).toBe(0)
    }
    expect(compactor.compactions).toBeGreaterThanOrEqual(4)
    const error = writtenBetween(before.stats, stats())! - ((await written()) - before.written)
    expect(error).toBeGreaterThanOrEqual(0)
    expect(error).toBeLessThan(6 * MIB)
  })

  test.each([
    [10_000, 100],
    [8, 500_000]
  ])('space returns after the deletion of %i values of %i bytes', async (count, bytes) => {
    const { put, remove, sizeOf, flush } = await open()
    await put(keysOf(0, 0, count), bytes)
    await flush()
    expect(await sizeOf(FIRST)).toBeGreaterThan(0.8 * count * bytes)
    await remove(keysOf(0, 0, count), bytes)
    expect(await sizeOf(FIRST)).toBe(0)
  })

  test('space returns if the database had no table yet', async () => {
    const { compactor, put, remove, sizeOf } = await open(true)
    await put(keysOf(0, 0, 2000), 100)
    await remove(keysOf(0, 0, 2000), 100)
    expect([compactor.compactions, await sizeOf(FIRST)]).toEqual([1, 0])
  })

  test('only the first start compacts a range that a migration has emptied', async () => {
    const { level, database, sizeOf, written } = await open()
    await level.clear(ranges.data)
    await compactIfLarge(database, ranges.data)
    expect(await sizeOf(ranges.data)).toBe(0)
    const before = await written()
    await level.put(checkpointKey, checkpointKey)
    await compactIfLarge(database, ranges.data)
    expect(await written()).toBe(before)
  })
})

test('compacts the part of the key index that a clear has emptied, and not the parts with scattered deletions', async () => {
  const KEYS = 10_000_000
  const keyAt = (position: number): Uint8Array => indexKey(Buffer.from(String(position).padStart(8, '0')))
  const positionOf = (key: Uint8Array): number => Number.parseInt(Buffer.from(userKeyOfIndex(key)).toString())
  const compacted: [number, number][] = []
  const compactor = new Compactor({
    approximateSize: async (start: Uint8Array, end: Uint8Array) =>
      30 * (start[0] === 0 ? KEYS : positionOf(end) - positionOf(start)),
    compactRange: async (start: Uint8Array, end: Uint8Array) =>
      void compacted.push([positionOf(start), positionOf(end)])
  } as unknown as Database)
  for (let position = 0; position < KEYS; position += 5000) compactor.deletedFromIndex(0, keyAt(position))
  for (let offset = 0; offset < 50_000; offset++)
    compactor.deletedFromIndex(0, keyAt(KEYS / 2 + ((offset * 7919) % 50_000)))
  await compactor.run(() => 0)
  const within = (from: number, to: number): number =>
    compacted.reduce((sum, [first, last]) => sum + Math.max(0, Math.min(to, last) - Math.max(from, first)), 0)
  expect(within(KEYS / 2, KEYS / 2 + 50_000)).toBeGreaterThan(45_000)
  expect(within(0, KEYS)).toBeLessThan(KEYS / 5)
})
