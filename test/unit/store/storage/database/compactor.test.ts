/**
 * Tests that compactions after deletions run only where they pay off, rarely, and not while deletions continue.
 *
 * The tests catch the following mutations: compacting a mostly live range; no delay after a compaction; compacting
 * neighbouring ranges separately.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import { MemoryLevel } from 'memory-level'
import { expect, test } from 'vitest'
import type { Database } from '../../../../../membership/environment/environment.ts'
import { Compactor } from '../../../../../store/storage/database/compactor.ts'
import { replicaRange, dataKey, indexKey, userKeyOfIndex } from '../../../../../store/storage/database/layout.ts'

const keyOf = (partition: number, index: number): Uint8Array =>
  dataKey(partition, 1, Buffer.from(String(index).padStart(6, '0')))
const partitionOf = (key: Uint8Array): number => (key[1]! << 8) | key[2]!

/** A fake database with a given table size per partition, which records the ranges that it compacts. */
function sized(bytesOf: (partition: number) => number): { database: Database; compacted: [number, number][] } {
  const compacted: [number, number][] = []
  const database = {
    approximateSize: (start: Uint8Array, end: Uint8Array) => {
      let bytes = 0
      for (let partition = partitionOf(start); partition <= partitionOf(end); partition++) bytes += bytesOf(partition)
      return Promise.resolve(bytes)
    },
    compactRange: (start: Uint8Array, end: Uint8Array) => {
      compacted.push([partitionOf(start), partitionOf(end)])
      return Promise.resolve()
    }
  } as unknown as Database
  return { database, compacted }
}

function deleteMany(compactor: Compactor, partitions: number, each: number, now = 0): void {
  for (let partition = 0; partition < partitions; partition++) {
    for (let index = 0; index < each; index++) compactor.deleted(now, keyOf(partition, index))
  }
}

test('compacts deleted ranges of many partitions together once deletions stop', async () => {
  const { database, compacted } = sized(() => 1000)
  const compactor = new Compactor(database)
  deleteMany(compactor, 1024, 50)
  expect([compactor.due(0), compactor.due(10_000)]).toEqual([false, true])
  await compactor.run(() => 10_000)
  expect(compacted).toEqual([[0, 1023]])
  expect(compactor.due(20_000)).toBe(false)
})

test('skips ranges with many live keys, but still compacts their neighbours', async () => {
  const { database, compacted } = sized(partition => (partition === 3 ? 10_000 : 1e9))
  const compactor = new Compactor(database)
  deleteMany(compactor, 8, 2000)
  await compactor.run(() => 0)
  expect(compacted).toEqual([[3, 3]])
})

test('ignores a few deletions, and waits much longer between compactions while deletions continue', async () => {
  const { database, compacted } = sized(() => 0)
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

test('compacts after a few large deletions, unless most of the range is live', async () => {
  const { database, compacted } = sized(partition => (partition === 0 ? 3e6 : 1e9))
  const compactor = new Compactor(database)
  for (const partition of [0, 1])
    for (let index = 0; index < 20; index++) compactor.deleted(0, keyOf(partition, index), undefined, 1, 100_000)
  expect(compactor.due(10_000)).toBe(true)
  await compactor.run(() => 10_000)
  expect(compacted).toEqual([[0, 0]])
})

test('does nothing without compactRange', async () => {
  const compactor = new Compactor(new MemoryLevel({ storeEncoding: 'view' }) as unknown as Database)
  deleteMany(compactor, 2, 5000)
  await compactor.run(() => 0)
  expect([compactor.compactions, compactor.due(10_000)]).toEqual([0, false])
})

test('leaves no tombstones in LevelDB', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-compactor-'))
  const database = new Level<Uint8Array, Uint8Array>(directory, { keyEncoding: 'view', valueEncoding: 'view' })
  try {
    await database.open()
    const compactor = new Compactor(database as unknown as Database)
    const keys = Array.from({ length: 5000 }, (_, index) => keyOf(index % 4, index))
    // Data has no measurable size until it is flushed to a table.
    const [{ gte }, { lt }] = [replicaRange('data', 0, 1), replicaRange('data', 3, 1)]
    const size = async (): Promise<number> => {
      const { approximateSize } = database as unknown as {
        approximateSize: (...range: Uint8Array[]) => Promise<number>
      }
      return await approximateSize.call(database, gte, lt)
    }
    await database.batch(keys.map(key => ({ type: 'put', key, value: Buffer.alloc(100, 1) })))
    await (database as unknown as { compactRange: (...range: Uint8Array[]) => Promise<void> }).compactRange(gte, lt)
    expect(await size()).toBeGreaterThan(0)
    await database.batch(keys.map(key => ({ type: 'del', key })))
    for (const key of keys) compactor.deleted(0, key)
    await compactor.run(() => 0)
    expect(compactor.compactions).toBe(1)
    expect(await size()).toBe(0)
  } finally {
    await database.close()
    await rm(directory, { recursive: true })
  }
})

test('compacts the part of the key index that a clear has emptied, and not the parts with scattered deletions', async () => {
  const KEYS = 10_000_000
  const keyAt = (position: number): Uint8Array => indexKey(Buffer.from(String(position).padStart(8, '0')))
  const positionOf = (key: Uint8Array): number => Number.parseInt(Buffer.from(userKeyOfIndex(key)).toString())
  const compacted: [number, number][] = []
  const compactor = new Compactor({
    approximateSize: async (start: Uint8Array, end: Uint8Array) => 30 * (positionOf(end) - positionOf(start)),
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
