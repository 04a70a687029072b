/** The tables of a LevelDB directory are verified before it opens, and single flipped bits are corrected. */
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { levelStorage } from '../../../../../../store/server/storage/leveldb/level-storage.ts'
import { type TableDamage, verifyLevelTables } from '../../../../../../store/server/storage/leveldb/level-tables.ts'
import { blockTypeOffsets } from '../../../../../bad-input/table-blocks.ts'

const FOOTER_BYTES = 48
let directory: string
let path: string
let intact: Buffer

async function reopen(): Promise<void> {
  const database = levelStorage(directory)
  await database.open()
  await database.close()
}

const verify = (): Promise<TableDamage[]> =>
  verifyLevelTables(directory, [Number.parseInt(basename(path))], () => Promise.resolve())

async function flip(offset: number, mask: number): Promise<void> {
  await writeFile(path, Buffer.from(intact).fill(intact[offset]! ^ mask, offset, offset + 1))
}

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'coterie-tables-'))
  const database = levelStorage(directory)
  await database.open()
  const batch = database.batch()
  // Enough blocks that LevelDB compresses the index block too.
  for (let index = 0; index < 2000; index++) batch.put(Buffer.from(`key ${index}`), Buffer.alloc(100, `${index}`))
  await batch.write()
  await database.close()
  await reopen()
  path = join(directory, (await readdir(directory)).find(name => name.endsWith('.ldb'))!)
  intact = await readFile(path)
})
beforeEach(() => writeFile(path, intact))
afterAll(() => rm(directory, { recursive: true }))

test('finds nothing in an intact table whose index block is compressed', async () => {
  expect(intact[blockTypeOffsets(intact).at(-1)!]).toBe(1)
  expect(await verify()).toEqual([])
})

test('corrects a flipped bit in any block, compression type or checksum', async () => {
  const types = blockTypeOffsets(intact)
  const offsets = [0, ...[types[0]!, ...types.slice(-4)].flatMap(type => [type - 3, type, type + 1, type + 4])]
  expect(offsets.at(-1)).toBe(intact.length - FOOTER_BYTES - 1)
  for (const [index, offset] of offsets.entries()) {
    await flip(offset, 1 << (index % 8))
    expect(await verify()).toEqual([
      { isCorrected: true, message: expect.stringMatching(`offset ${offset}$`) as string }
    ])
    expect((await readFile(path)).equals(intact)).toBe(true)
  }
})

test('refuses to open a directory with other damage, and leaves the table unchanged', async () => {
  for (const offset of [100, intact.length - FOOTER_BYTES - 10, intact.length - FOOTER_BYTES, intact.length - 1]) {
    await flip(offset, 0x55)
    const before = await readFile(path)
    await expect(reopen()).rejects.toMatchObject({
      cause: { code: 'STORE_DIRECTORY_DAMAGED', message: expect.stringContaining('.ldb has') as string }
    })
    expect((await readFile(path)).equals(before)).toBe(true)
  }
})
