/** `db.snapshot()` on a node in this process: every engine, and what abstract-level's own suite does not cover. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import {
  type Database,
  SeededRandom,
  silentLog,
  type StorageFactory
} from '../../../../../membership/environment/index.ts'
import { usingDirectory } from '../../../../../store/base/files.ts'
import { lmdbStorage } from '../../../../../store/engines/lmdb.ts'
import { sqliteStorage } from '../../../../../store/engines/sqlite.ts'
import { type Client, connect, type CoterieNode, startNode } from '../../../../../store/index.ts'
import { compactable } from '../../../../../store/server/storage/database/compactor.ts'
import { BINARY, ranges } from '../../../../../store/server/storage/base/layout.ts'
import { levelStorage } from '../../../../../store/server/storage/leveldb/level-storage.ts'
import { UNDO_MEMORY_BYTES } from '../../../../../store/server/storage/reads/undo-log.ts'
import { extendedTest } from '../../../../extended.ts'
import { memoryDatabase } from '../../server/storage/store-harness.ts'

const withCode = (code: string): Error => expect.objectContaining({ code }) as Error

const ENGINES: Record<string, StorageFactory> = {
  LevelDB: levelStorage,
  SQLite: sqliteStorage,
  LMDB: lmdbStorage,
  'memory-level': memoryDatabase
}

test.each(Object.keys(ENGINES))('keeps old values after the database has changed, with %s', async name => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-snapshot-'))
  const start = (): Promise<CoterieNode> =>
    startNode(
      { directory, found: true, partitions: 2, replicas: 1 },
      { log: silentLog, ...(name === 'LevelDB' ? {} : { storage: ENGINES[name]! }) }
    )
  const node = await start()
  const db = await connect([node.address])
  onTestFinished(async () => {
    await db.close()
    await node.close()
    await rm(directory, { recursive: true })
  })
  // Each round is larger than the memtable, so it reaches the database.
  const keys = Array.from({ length: 5000 }, (_, index) => `key ${10_000 + index}`)
  const valueOf = (round: string, index: number): string => round.repeat(index % 50 === 0 ? 200 : 1)
  const write = (round: string): Promise<void> =>
    db.batch(
      keys.map((key, index) => ({ type: 'put', key, value: valueOf(round, index) })),
      { atomic: false }
    )
  await write('older')
  await write('old')
  const snapshot = db.snapshot()
  await write('new')
  await db.clear({ lt: keys[4500]! })
  await db.put('other', 'new')
  const expected = keys.map((_, index) => valueOf('old', index))
  expect(await db.values({ snapshot }).all()).toEqual(expected)
  expect(await db.getMany(keys.slice(0, 100), { snapshot })).toEqual(expected.slice(0, 100))
  expect(await db.keys({ snapshot, reverse: true, limit: 2 }).all()).toEqual(keys.slice(-2).reverse())
  expect(await db.count()).toBe(501)
})

extendedTest.each(['LevelDB', 'SQLite', 'LMDB'])(
  'keeps old values on the disk only while it is open, with %s',
  async name => {
    const directory = await mkdtemp(join(tmpdir(), 'coterie-snapshot-'))
    let database!: Database
    const node = await startNode(
      { directory, found: true, partitions: 4, replicas: 1 },
      { log: silentLog, storage: usingDirectory(path => (database = ENGINES[name]!(path))) }
    )
    const db = await connect([node.address], { deadlineMs: 60_000 })
    onTestFinished(async () => {
      await db.close()
      await node.close()
      await rm(directory, { recursive: true })
    })
    // Random keys do not compress, and keys are never moved into segments.
    const random = new SeededRandom(1)
    const keyOf = (): string => Array.from({ length: 100 }, () => random.id()).join('')
    const keys = Array.from({ length: Math.ceil((1.25 * UNDO_MEMORY_BYTES) / keyOf().length) }, keyOf).sort()
    // One batch of all keys could exceed its deadline on a busy machine.
    const write = async (value: string): Promise<void> => {
      for (let at = 0; at < keys.length; at += 500)
        await db.batch(
          keys.slice(at, at + 500).map(key => ({ type: 'put', key, value })),
          { atomic: false }
        )
    }
    await write('old')
    const snapshot = db.snapshot()
    await write('new')
    const stored = async (): Promise<number> => (await database.keys({ ...ranges.undo, ...BINARY }).all()).length
    const patience = { timeout: 60_000, interval: 200 }
    await expect.poll(stored, patience).toBeGreaterThan(keys.length / 8)
    expect(await db.values({ snapshot }).all()).toEqual(keys.map(() => 'old'))
    await snapshot.close()
    await expect.poll(stored, patience).toBe(0)
    const tables = compactable(database)
    if (tables !== undefined) {
      const { gte, lt } = ranges.undo
      await expect.poll(() => tables.approximateSize(gte, lt, BINARY), patience).toBeLessThan(UNDO_MEMORY_BYTES / 10)
    }
  }
)

describe('a snapshot', () => {
  let node: CoterieNode
  let db: Client

  beforeAll(async () => {
    node = await startNode(
      { directory: 'memory', found: true, partitions: 8 },
      { storage: memoryDatabase, log: silentLog }
    )
    db = await connect([node.address])
  })
  afterAll(async () => {
    await db.close()
    await node.close()
  })

  test('serves versions, TTLs, existence and counts, also through a sublevel', async () => {
    const users = db.sublevel('users')
    const version = await users.putEntry('ada', 'old', { ttlMs: 600_000 })
    const snapshot = users.snapshot()
    await users.batch([
      { type: 'del', key: 'ada' },
      { type: 'put', key: 'bob', value: 'new' },
      { type: 'put', key: 'cy', value: 'new' }
    ])
    const entry = await users.getEntry('ada', { snapshot })
    expect(entry).toEqual({ value: 'old', version, ttlMs: expect.any(Number) as number })
    expect(await db.getEntries(['!users!bob', '!users!ada'], { snapshot })).toEqual([undefined, entry])
    expect([await users.has('ada', { snapshot }), await users.hasMany(['ada', 'bob'], { snapshot })]).toEqual([
      true,
      [true, false]
    ])
    expect([await users.count({ snapshot }), await users.count()]).toEqual([1, 2])
    await users.close()
    await expect(db.count({ snapshot })).rejects.toThrow(withCode('LEVEL_SNAPSHOT_NOT_OPEN'))
  })

  test('is also used if it is passed in place of the options', async () => {
    await db.put('bare', 'old')
    const snapshot = db.snapshot()
    await db.put('bare', 'new')
    expect(await db.get('bare', snapshot as never)).toBe('old')
    expect(await db.values(snapshot as never).all()).toContain('old')
    await snapshot.close()
  })

  test('has no later command or transaction, and no record of a lock', async () => {
    const lock = await db.lock('report')
    const snapshot = db.snapshot()
    await Promise.all([db.increment('late 1'), db.transaction(tx => tx.put('late 2', 'new')), lock.release()])
    expect(await db.getMany(['late 1', 'late 2', 'coterie.lock/{report}'], { snapshot })).toEqual([
      undefined,
      undefined,
      undefined
    ])
    expect(await db.keys({ prefix: 'coterie', snapshot }).all()).toEqual([])
    await snapshot.close()
  })

  test('can be sought before it has been taken, and reads values that are larger than a page', async () => {
    const large = 'x'.repeat(5 * 1024 * 1024)
    const keys = ['seek 1', 'seek 2', 'seek 3', 'seek 4']
    for (const key of keys) await db.put(key, key === 'seek 1' ? 'small' : large)
    const snapshot = db.snapshot()
    const iterator = db.iterator({ prefix: 'seek', snapshot })
    iterator.seek('seek 3')
    expect((await iterator.all()).map(([key, value]) => [key, value.length])).toEqual(
      keys.slice(2).map(key => [key, large.length])
    )
    expect((await db.getMany(keys, { snapshot })).map(value => value!.length)).toEqual([
      5,
      large.length,
      large.length,
      large.length
    ])
    await snapshot.close()
  })

  test('is shared by concurrent calls, which can exceed the limit of a node', async () => {
    await db.put('shared', 'old')
    const snapshots = Array.from({ length: 1000 }, () => db.snapshot())
    await db.put('shared', 'new')
    const last = snapshots.pop()!
    await Promise.all(snapshots.map(snapshot => snapshot.close()))
    expect(await db.get('shared', { snapshot: last })).toBe('old')
    await last.close()
  })

  test('of a tag rejects other keys and ranges', async () => {
    await db.put('cart{ada}1', 'old')
    const snapshot = db.snapshot({ tag: 'ada' })
    await db.put('cart{ada}2', 'new')
    expect(await db.keys({ prefix: 'cart{ada}', snapshot }).all()).toEqual(['cart{ada}1'])
    await expect(db.get('cart{bob}1', { snapshot })).rejects.toThrow(withCode('STORE_INVALID_KEY'))
    for (const prefix of ['cart', 'cart{bob}'])
      await expect(db.keys({ prefix, snapshot }).all()).rejects.toThrow(withCode('STORE_INVALID_OPTIONS'))
    await snapshot.close()
  })

  test('rejects invalid options, and the snapshots of other databases', async () => {
    const invalid = withCode('STORE_INVALID_OPTIONS')
    for (const options of ['ada', { tag: '' }, { tag: '{ada}' }, { tag: 7 }, { tags: 'ada' }, { deadlineMs: 0 }])
      expect(() => db.snapshot(options as object)).toThrow(invalid)
    const other = await connect([node.address])
    const snapshot = other.snapshot()
    await expect(db.get('key', { snapshot })).rejects.toThrow(invalid)
    await expect(db.count({ snapshot })).rejects.toThrow(invalid)
    await expect(db.clear({ snapshot })).rejects.toThrow(invalid)
    await expect(other.get('key', { snapshot, signal: AbortSignal.abort() })).rejects.toThrow(withCode('STORE_ABORTED'))
    await other.close()
  })
})
