/** The check of the key index, against random damage. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { Database } from '../../../../../../membership/environment/index.ts'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import { checkFiles } from '../../../../../../store/server/scrub/file-check.ts'
import { type DatabaseChange, writeBatch } from '../../../../../../store/server/storage/base/batches.ts'
import { encodeIndexRecord, type IndexEntry } from '../../../../../../store/server/storage/database/key-index.ts'
import { dataKey, encodeValue, indexKey } from '../../../../../../store/server/storage/base/layout.ts'
import type { DatabaseUpdate } from '../../../../../../store/server/storage/database/store-index.ts'
import { Inspector } from '../../../../../../store/server/storage/reads/inspector.ts'
import { KeyIndexCheck } from '../../../../../../store/server/storage/reads/key-index-check.ts'
import { memoryDatabase, STILL } from '../store-harness.ts'
import { keyIndexProblem } from './page-harness.ts'

const KEYS = 1500

/** A database in which every tenth key is in two replicas. */
async function indexed(database = memoryDatabase()) {
  const keys = Array.from({ length: KEYS }, (_, number) => {
    const key = Buffer.from(`key ${number}`)
    const entries = (number % 10 === 0 ? [1, 2] : [1]).map(dataId => ({ partition: number % 7, dataId, sizeClass: 0 }))
    return { key, entries }
  })
  for (const { key, entries } of keys) {
    await database.put(indexKey(key), encodeIndexRecord(indexKey(key), entries))
    for (const { partition, dataId } of entries) {
      const name = dataKey(partition, dataId, key)
      await database.put(name, encodeValue(name, 1, Buffer.alloc(100), undefined))
    }
  }
  const update = async (work: (update: Pick<DatabaseUpdate, 'read' | 'replace'>) => Promise<void>) => {
    const changes: DatabaseChange[] = []
    await work({ read: names => database.getMany(names), replace: (key, _before, after) => changes.push([key, after]) })
    await writeBatch(database, STILL, changes, false)
  }
  const getMany = vi.spyOn(database, 'getMany')
  const index = { recordBytes: 200 * KEYS, update, segments: { all: [] } } as never
  const check = (pace = async () => {}) => new KeyIndexCheck({ database, index }, pace).run()
  const lookups = () => getMany.mock.calls.flatMap(([names]) => names).length
  return { database, index, keys, check, lookups }
}

type Damage = (database: Database, key: Buffer, entries: IndexEntry[]) => Promise<void>

const rewritten =
  (change: (first: IndexEntry) => IndexEntry[]): Damage =>
  (database, key, [first, ...rest]) =>
    database.put(indexKey(key), encodeIndexRecord(indexKey(key), [...change(first!), ...rest]))

const DAMAGE: Damage[] = [
  (database, key) => database.del(indexKey(key)),
  (database, key) => database.put(indexKey(key), Buffer.from('garbage')),
  (database, key, [first]) => database.del(dataKey(first!.partition, first!.dataId, key)),
  rewritten(first => [{ ...first, sizeClass: 1 }]),
  rewritten(first => [{ ...first, dataId: 3 }]),
  rewritten(first => [{ ...first, partition: first.partition + 1 }]),
  rewritten(first => [first, { ...first, dataId: 9 }])
]

test('an intact index needs no lookup', async () => {
  const { check, lookups } = await indexed()
  expect(await check()).toBe(0)
  expect(lookups()).toBe(0)
})

test('on LevelDB, the checks of lookups and of the key index share one pass over the records', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-index-check-'))
  const level = new ClassicLevel<Uint8Array, Uint8Array>(directory, { keyEncoding: 'view', valueEncoding: 'view' })
  onTestFinished(async () => {
    await level.close()
    rmSync(directory, { recursive: true })
  })
  const { database, index, keys, lookups } = await indexed(level as Database)
  const records = await level.iterator().all()
  let bytesRead = 0
  const scrub = () =>
    checkFiles(
      { inspector: new Inspector({ database, index } as never) },
      vi.fn(),
      async bytes => void (bytesRead += bytes)
    )
  expect(await scrub()).toEqual([])
  expect(bytesRead).toBe(records.reduce((sum, [key, record]) => sum + key.length + record.length, 0))
  expect(lookups()).toBe(records.length)
  await level.del(indexKey(keys[1]!.key))
  expect(await scrub()).toMatchObject([{ kind: 'index', state: 'repaired' }])
  expect(await level.iterator().all()).toEqual(records)
})

test('deletes a corrupt index record of a key that has no data', async () => {
  const { database, check } = await indexed()
  const key = indexKey(Buffer.from('no such key'))
  await database.put(key, Buffer.from('garbage'))
  expect(await check()).toBe(1)
  expect(await database.get(key)).toBeUndefined()
})

test.each([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])('repairs every wrong key, and looks up few others: seed %i', async seed => {
  const random = new SeededRandom(seed)
  const { database, keys, check, lookups } = await indexed()
  const wrong = new Set(Array.from({ length: 3 * seed }, () => random.pick(keys)))
  for (const { key, entries } of wrong) await random.pick(DAMAGE)(database, key, entries)
  const repaired = await check()
  expect(repaired).toBeGreaterThanOrEqual(wrong.size)
  expect(repaired).toBeLessThanOrEqual([...wrong].flatMap(({ entries }) => entries).length)
  expect(keyIndexProblem(await database.iterator().all())).toBeUndefined()
  expect(lookups()).toBeLessThan(20 * wrong.size)
})

test('keys that are deleted during the check neither count as wrong nor hide a wrong key', async () => {
  const { database, keys, check } = await indexed()
  await database.del(indexKey(keys.pop()!.key))
  const deleteSome = () =>
    database.batch(
      keys
        .splice(0, 100)
        .flatMap(({ key, entries }) => [indexKey(key), ...entries.map(e => dataKey(e.partition, e.dataId, key))])
        .map(key => ({ type: 'del', key }))
    )
  expect(await check(deleteSome)).toBe(1)
  expect(keyIndexProblem(await database.iterator().all())).toBeUndefined()
})
