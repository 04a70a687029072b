/** Rule S36: dropping a manifest's history changes nothing that LevelDB recovers. LevelDB itself is the model. */
import { existsSync } from 'node:fs'
import { appendFile, cp, mkdir, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { SeededRandom } from '../../../../../../membership/environment/seeded-random.ts'
import { StoreError } from '../../../../../../store/base/errors.ts'
import { openDatabase } from '../../../../../../store/server/storage/directory/open.ts'
import { type LevelManifest, readLevelManifest } from '../../../../../../store/server/storage/leveldb/level-manifest.ts'
import type { Previews } from '../../../../../../store/server/storage/leveldb/level-preview.ts'
import {
  BLOCK_BYTES,
  fileOfRecord,
  RecordReader
} from '../../../../../../store/server/storage/leveldb/level-records.ts'
import { levelStorage } from '../../../../../../store/server/storage/leveldb/level-storage.ts'
import type { VerifiesTables } from '../../../../../../store/server/storage/leveldb/level-tables.ts'
import { dropHistory, HISTORY_BYTES_MAX } from '../../../../../../store/server/storage/leveldb/manifest-history.ts'
import { age, entriesOf, manifestOf, plainLevel, recoveredState } from './old-database.ts'

const OLD_BYTES = 1.5 * HISTORY_BYTES_MAX
const resolved = (): Promise<void> => Promise.resolve()

let root: string
let entries: [string, string][]
/** A copy of an old directory, and the path of its manifest. */
let directory: string
let manifest: string
let number = 0

async function build(path: string, seed: number, bytes: number): Promise<[string, string][]> {
  const database = plainLevel(path)
  const expected = await age(database, seed, bytes)
  await database.close()
  return expected
}

const read = async (): Promise<LevelManifest> => (await readLevelManifest(manifest, resolved)) as LevelManifest

async function sizes(): Promise<[string, number][]> {
  const names = (await readdir(directory)).filter(name => !name.startsWith('LOG')).sort()
  return await Promise.all(names.map(async name => [name, (await stat(join(directory, name))).size]))
}

async function expectEntries(): Promise<void> {
  const database = levelStorage(directory)
  await openDatabase(database, directory)
  await database.close()
  expect(await entriesOf(directory)).toEqual(entries)
}

beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), 'coterie-manifest-'))
  entries = await build(join(root, 'old'), 1, OLD_BYTES)
}, 120_000)
beforeEach(async () => {
  directory = join(root, `${number++}`)
  await cp(join(root, 'old'), directory, { recursive: true })
  manifest = await manifestOf(directory)
})
afterAll(() => rm(root, { recursive: true }))

test('LevelDB recovers the same tables, counters and entries without the history', async () => {
  const before = await recoveredState(directory)
  await dropHistory(directory, await read(), resolved)
  expect((await stat(manifest)).size).toBeLessThan(OLD_BYTES - HISTORY_BYTES_MAX)
  expect(await recoveredState(directory)).toBe(before)
  expect(await entriesOf(directory)).toEqual(entries)
})

test('a torn or damaged manifest is read as LevelDB reads it, and a short one is left alone', async () => {
  const path = join(root, 'young')
  await build(path, 2, 10 * BLOCK_BYTES)
  const file = await manifestOf(path)
  const intact = await readFile(file)
  await dropHistory(path, (await readLevelManifest(file, resolved)) as LevelManifest, resolved)
  expect((await readFile(file)).equals(intact)).toBe(true)

  const random = new SeededRandom(3)
  const pick = (count: number): number => Math.floor(random.next() * count)
  const blockStart = (): number => BLOCK_BYTES * pick(intact.length / BLOCK_BYTES)
  const flipped = (at: number): Buffer => Buffer.from(intact).fill(intact[at]! ^ (1 << pick(8)), at, at + 1)
  const padded = Buffer.concat([intact, Buffer.alloc(2 * BLOCK_BYTES - (intact.length % BLOCK_BYTES))])
  const changes = [
    () => intact.subarray(0, intact.length - pick(2 * BLOCK_BYTES)),
    () => intact.subarray(0, blockStart() + pick(9)),
    () => flipped(pick(intact.length)),
    () => flipped(Math.min(blockStart() + pick(7), intact.length - 1)),
    () => Buffer.from(intact).fill(0, blockStart()),
    () => Buffer.concat([intact, Buffer.alloc(pick(2 * BLOCK_BYTES))]),
    () => Buffer.concat([intact, Buffer.alloc(pick(20), pick(256))])
  ]
  // Records with valid checksums: a new sequence number, an unknown tag, an invalid level and a truncated edit.
  const appended = [
    [4, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x3f],
    [8, 0],
    [6, 7, 1],
    [5, 0, 9]
  ]
  const split = fileOfRecord(Buffer.alloc(BLOCK_BYTES))
  const variants = [
    // A record without its start, and one without its end.
    Buffer.concat([padded, split.subarray(BLOCK_BYTES)]),
    Buffer.concat([padded, split.subarray(0, BLOCK_BYTES), intact]),
    ...changes.flatMap(change => Array.from({ length: 6 }, change)),
    ...appended.map(record => Buffer.concat([padded, fileOfRecord(Buffer.from(record))]))
  ]
  const outcomes = new Set<string>()
  for (const [index, bytes] of variants.entries()) {
    await writeFile(file, bytes)
    const [expected, result] = [await recoveredState(path), await readLevelManifest(file, resolved)]
    if (typeof result !== 'string') await writeFile(file, result.snapshot)
    expect(typeof result === 'string' ? 'LEVEL_CORRUPTION' : await recoveredState(path), `${index}`).toBe(expected)
    outcomes.add(expected === 'LEVEL_CORRUPTION' ? expected : 'recovered')
  }
  expect(outcomes.size).toBe(2)
})

test('a record survives being split at any distance from the end of a block', () => {
  for (let length = 2 * BLOCK_BYTES - 16; length < 2 * BLOCK_BYTES; length++) {
    const record = Buffer.alloc(length, 'record of')
    const [file, reader] = [fileOfRecord(record), new RecordReader()]
    const records = [0, 1, 2].flatMap(at => [...reader.read(file.subarray(at * BLOCK_BYTES, (at + 1) * BLOCK_BYTES))])
    expect(records.map(found => found.equals(record))).toEqual([true])
  }
})

test('damage in the history is refused, and nothing is changed', async () => {
  await writeFile(manifest, (await readFile(manifest)).fill('?', 20 * BLOCK_BYTES + 7, 20 * BLOCK_BYTES + 11))
  const before = await sizes()
  await expect(expectEntries()).rejects.toMatchObject({
    code: 'STORE_DIRECTORY_DAMAGED',
    message: expect.stringMatching(/a record of MANIFEST-\d+ in the block at offset 655360/) as string
  })
  expect(await sizes()).toEqual(before)
})

test('a manifest that cannot be read is not damage', async () => {
  await rm(manifest)
  await mkdir(manifest)
  await expect(expectEntries()).rejects.toMatchObject({ code: 'STORE_DIRECTORY_INVALID' })
})

test('a preview sees the records, and its refusal keeps the history', async () => {
  const before = await sizes()
  const database = levelStorage(directory)
  ;(database as unknown as Previews).previewWith(async preview => {
    throw new StoreError('STORE_INVALID_OPTIONS', `${(await preview.keys().all()).length} keys`)
  })
  await expect(openDatabase(database, directory)).rejects.toThrow(`${entries.length} keys`)
  expect(await sizes()).toEqual(before)
})

test('the temporary files that power losses leave are ignored, and then deleted', async () => {
  const { snapshot } = await read()
  const leftovers = [Buffer.alloc(0), Buffer.alloc(5000), snapshot.subarray(0, 5000), snapshot]
  for (const [index, bytes] of leftovers.entries()) await writeFile(join(directory, `00000${index + 1}.dbtmp`), bytes)
  await expectEntries()
  expect(existsSync(join(directory, '000001.dbtmp'))).toBe(false)
})

test('a manifest that has grown since it was read is not replaced', async () => {
  const earlier = await read()
  await expect(dropHistory(directory, earlier, () => appendFile(manifest, '\0'))).rejects.toMatchObject({
    code: 'STORE_DIRECTORY_LOCKED'
  })
  expect((await stat(manifest)).size).toBe(earlier.bytes + 1)
})

test('a program that opens the database just before the replacement loses nothing', async () => {
  const [earlier, old] = [await read(), await readFile(manifest)]
  const database = plainLevel(directory)
  await database.put('later', 'write')
  // LevelDB has deleted the old manifest. With it restored, the replacement gets past its last check.
  await writeFile(manifest, old)
  await dropHistory(directory, earlier, resolved)
  await database.compactRange('0', 'z')
  await database.close()
  expect(await entriesOf(directory)).toEqual([...entries, ['later', 'write']])
})

test('a scrub verifies the live tables without reading the manifest', async () => {
  const database = levelStorage(directory)
  await openDatabase(database, directory)
  await (database as unknown as { compactRange(from: Buffer, to: Buffer): Promise<void> }).compactRange(
    Buffer.from('0'),
    Buffer.from('z')
  )
  const tables = (await readdir(directory)).filter(name => name.endsWith('.ldb'))
  for (const name of tables) await appendFile(join(directory, name), 'garbage')
  await writeFile(join(directory, 'CURRENT'), 'MANIFEST-999999\n')
  const found = await (database as unknown as VerifiesTables).verifyTables(resolved)
  await database.close()
  expect(tables).not.toEqual([])
  expect(found.map(({ message }) => message).sort()).toEqual(tables.sort().map(name => `${name} has an invalid footer`))
})
