/**
 * Tests that a LevelDB directory with missing files is refused, with the files named, before LevelDB can delete the
 * rest. Anything that a killed process leaves behind must open: test/process/storage/killed-writer.test.ts checks that
 * with real kills, and this file checks the intermediate states of creating a database.
 *
 * The tests catch the following mutations: not checking for a missing CURRENT, a missing log or a table of the wrong
 * size; not reading LevelDB's info log; not checking whether the directory is locked.
 */
import { cp, mkdir, mkdtemp, readdir, readFile, rename, rm, stat, symlink, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import { levelStorage } from '../../../../../../store/launch/start.ts'
import { LOG_BYTES } from '../../../../../../store/server/storage/base/batch-chain.ts'
import { BINARY } from '../../../../../../store/server/storage/base/layout.ts'
import { openDatabase } from '../../../../../../store/server/storage/directory/open.ts'

const KEYS = 12
/** A few values of this size fill a LevelDB log. */
const VALUE_BYTES = LOG_BYTES / 4

let root: string
/** A directory with tables and a log, as a killed process leaves it. */
let killed: string
let directory: string
let number = 0

const key = (index: number): Buffer => Buffer.from(`key ${index}`)

/** Values that LevelDB cannot compress. */
function valueOf(index: number): Buffer {
  const value = Buffer.alloc(VALUE_BYTES)
  for (let position = 0, word = index + 1; position < VALUE_BYTES; position += 4) {
    word = (Math.imul(word ^ (word >>> 15), 0x2c1b_3c6d) + 0x6d2b_79f5) | 0
    value.writeInt32LE(word, position)
  }
  return value
}

async function write(path: string, indexes: readonly number[]): Promise<ReturnType<typeof levelStorage>> {
  const database = levelStorage(path)
  await openDatabase(database, path)
  for (const index of indexes) await database.put(key(index), valueOf(index), BINARY)
  return database
}

const all = Array.from({ length: KEYS }, (_, index) => index)

async function expectWhole(path: string, indexes: readonly number[] = all): Promise<void> {
  const database = levelStorage(path)
  await openDatabase(database, path)
  const values = (await database.getMany(indexes.map(key), BINARY)) as (Uint8Array | undefined)[]
  await database.close()
  expect(
    indexes.filter((index, place) => values[place] === undefined || Buffer.compare(values[place], valueOf(index)) !== 0)
  ).toEqual([])
}

beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), 'coterie-level-'))
  killed = join(root, 'killed')
  const first = await write(killed, all.slice(0, 8))
  await first.close()
  const running = await write(killed, all.slice(8))
  await cp(killed, `${killed}-copy`, { recursive: true, filter: source => !source.endsWith('LOCK') })
  await running.close()
  killed = `${killed}-copy`
  await writeFile(join(killed, 'LOCK'), '')
})

afterAll(async () => {
  await rm(root, { recursive: true })
})

beforeEach(async () => {
  directory = join(root, `${number++}`)
  await cp(killed, directory, { recursive: true })
})

/** Every file except LevelDB's info log, which is rotated on every open attempt. */
async function contents(): Promise<Record<string, number>> {
  const names = (await readdir(directory)).filter(name => !name.startsWith('LOG')).sort()
  return Object.fromEntries(
    await Promise.all(names.map(async name => [name, (await stat(join(directory, name))).size] as const))
  )
}

/** Expects every open attempt to be refused without changing the directory. */
async function expectRefusal(message: RegExp, code = 'STORE_DIRECTORY_DAMAGED'): Promise<void> {
  const before = await contents()
  for (let attempt = 0; attempt < 3; attempt++) {
    await expect(openDatabase(levelStorage(directory), directory)).rejects.toMatchObject({
      code,
      message: expect.stringMatching(message) as string
    })
  }
  expect(await contents()).toEqual(before)
}

const only = async (keep: (name: string) => boolean): Promise<void> => {
  for (const name of await readdir(directory)) if (!keep(name)) await rm(join(directory, name))
}
const named = async (pattern: RegExp): Promise<string[]> => {
  const names = (await readdir(directory)).filter(name => pattern.test(name)).sort()
  expect(names).not.toEqual([])
  return names
}

test('the directory of a killed process is complete', async () => {
  await named(/\.ldb$/)
  await named(/\.log$/)
  await expectWhole(directory)
  await expectWhole(directory)
})

describe('missing files are named, and nothing is deleted', () => {
  test('CURRENT', async () => {
    await rm(join(directory, 'CURRENT'))
    await expectRefusal(/CURRENT is missing.*--repair/)
  })

  test('each table, and each unflushed log', async () => {
    for (const name of await named(/\.(ldb|log)$/)) {
      await rename(join(directory, name), join(root, name))
      await expectRefusal(name.endsWith('.log') ? /log is missing/ : new RegExp(`${name} is missing`))
      await rename(join(root, name), join(directory, name))
    }
    await expectWhole(directory)
  })

  test('the manifest', async () => {
    const [name] = await named(/^MANIFEST/)
    await rm(join(directory, name!))
    await expectRefusal(new RegExp(`${name!} is missing, although CURRENT names it`))
  })

  test.each([
    ['everything but LOCK', /LOCK shows/, (name: string) => name === 'LOCK'],
    ['everything but LOG', /LOG shows that there was a database/, (name: string) => name === 'LOG'],
    [
      'everything but LOG and LOCK',
      /LOG shows that there was a database/,
      (name: string) => name === 'LOG' || name === 'LOCK'
    ],
    ['everything but the logs', /CURRENT is missing/, (name: string) => name.endsWith('.log')],
    ['all tables', /000005.ldb is missing/, (name: string) => !name.endsWith('.ldb')],
    [
      'everything but CURRENT and LOCK',
      /is missing, although CURRENT names it/,
      (name: string) => name === 'CURRENT' || name === 'LOCK'
    ]
  ])('%s', async (_name, message, keep) => {
    await only(keep)
    await expectRefusal(message)
  })

  test('a partly copied file with a different name', async () => {
    const [name] = await named(/\.ldb$/)
    await rename(join(directory, name!), join(directory, `.${name!}.Xa81bQ`))
    await expectRefusal(new RegExp(`${name!} is missing`))
  })

  test('files that were moved to another directory', async () => {
    const elsewhere = join(directory, 'old')
    await mkdir(elsewhere)
    for (const name of await named(/^(CURRENT|MANIFEST.*|.*\.ldb)$/))
      await rename(join(directory, name), join(elsewhere, name))
    await expectRefusal(/CURRENT is missing/)
  })

  test('names in the wrong letter case', async () => {
    for (const name of await named(/^(CURRENT|MANIFEST.*)$/))
      await rename(join(directory, name), join(directory, name.toLowerCase()))
    await expectRefusal(/CURRENT is missing.*'current'/)
  })
})

describe('empty files, as after a power failure', () => {
  test('CURRENT', async () => {
    await truncate(join(directory, 'CURRENT'))
    await expectRefusal(/CURRENT is empty/)
  })

  test('CURRENT with invalid contents', async () => {
    await writeFile(join(directory, 'CURRENT'), '\0'.repeat(16))
    await expectRefusal(/CURRENT does not name a manifest/)
  })

  test('the manifest', async () => {
    const [name] = await named(/^MANIFEST/)
    await truncate(join(directory, name!))
    await expectRefusal(/./)
  })

  test('a table', async () => {
    const [name] = await named(/\.ldb$/)
    await truncate(join(directory, name!))
    await expectRefusal(new RegExp(`${name!} has 0 bytes instead of \\d+`))
  })
})

test('the newer of two logs, while the older is being flushed', async () => {
  // Recreate the state that LevelDB leaves at that point, using this directory's file numbers.
  const [table] = (await named(/\.ldb$/)).slice(-1)
  const [log] = (await named(/\.log$/)).slice(-1)
  const next = Math.max(Number.parseInt(table!), Number.parseInt(log!)) + 1
  const newest = `${String(next).padStart(6, '0')}.log`
  await writeFile(join(directory, newest), '')
  await writeFile(
    join(directory, 'LOG'),
    `${await readFile(join(directory, 'LOG'), 'latin1')}2026/01/01-00:00:00.000000 7f Level-0 table #${next + 1}: started\n`
  )
  const whole = `${directory}-whole`
  await cp(directory, whole, { recursive: true })
  await rm(join(directory, newest))
  await expectRefusal(/the newest log is missing/)
  await expectWhole(whole)
})

describe('directories that are not damaged', () => {
  test.each([
    [
      'an empty directory',
      async () => {
        await only(() => false)
      }
    ],
    [
      'no directory',
      async () => {
        await rm(directory, { recursive: true })
      }
    ],
    [
      'a new file system',
      async () => {
        await only(() => false)
        await mkdir(join(directory, 'lost+found'))
      }
    ],
    [
      'files of others',
      async () => {
        await only(() => false)
        for (const name of ['.DS_Store', '.keep', 'notes.txt']) await writeFile(join(directory, name), 'x')
      }
    ],
    [
      'a start that ended before LOCK',
      async () => {
        await only(() => false)
        await writeFile(join(directory, 'LOG'), '')
      }
    ],
    [
      'one that ended before the manifest',
      async () => {
        await only(() => false)
        for (const name of ['LOG', 'LOG.old', 'LOCK']) await writeFile(join(directory, name), '')
      }
    ],
    [
      'one that ended before CURRENT',
      async () => {
        await only(() => false)
        for (const name of ['LOG', 'LOCK', 'MANIFEST-000001', '000001.dbtmp'])
          await writeFile(join(directory, name), name === '000001.dbtmp' ? 'MANIF' : '')
      }
    ],
    [
      'one that lost its power before the first manifest was on the disk',
      async () => {
        await only(() => false)
        for (const name of ['LOG', 'LOCK', 'MANIFEST-000001', '000003.log']) await writeFile(join(directory, name), '')
        await writeFile(join(directory, 'CURRENT'), 'MANIFEST-000001\n')
      }
    ]
  ])('%s becomes a database', async (_name, prepare) => {
    await prepare()
    await (await write(directory, [1, 2])).close()
    await expectWhole(directory, [1, 2])
  })

  test("with unrelated files next to LevelDB's", async () => {
    for (const name of ['.DS_Store', '._CURRENT', 'notes.txt', '000005.ldb.bak'])
      await writeFile(join(directory, name), 'x')
    await mkdir(join(directory, 'lost+found'))
    await expectWhole(directory)
    expect(await readdir(directory)).toEqual(
      expect.arrayContaining(['.DS_Store', '._CURRENT', 'notes.txt', '000005.ldb.bak', 'lost+found'])
    )
  })
})

describe('foreign files with LevelDB-like names', () => {
  const NOTES = 'notes of that day\n'
  const DATED = {
    '20260301.log': NOTES,
    '202603.log': '',
    '20260302.log': '\xff\xfen\0o\0t\0e\0',
    '1772323200000.log': NOTES
  }

  test.each([
    ['a database', () => true],
    ['a new directory', () => false]
  ])('logs named by date are preserved in %s', async (_name, keep) => {
    await only(keep)
    for (const [name, text] of Object.entries(DATED)) await writeFile(join(directory, name), text, 'latin1')
    const database = await write(directory, [1])
    // A compaction deletes every file that LevelDB considers obsolete.
    await (database as unknown as { compactRange(from: Buffer, to: Buffer): Promise<void> }).compactRange(
      key(1),
      key(1)
    )
    await database.close()
    await expectWhole(directory, [1])
    for (const [name, text] of Object.entries(DATED)) expect(await readFile(join(directory, name), 'latin1')).toBe(text)
  })

  test('a log that was hidden when startup was killed is restored', async () => {
    await writeFile(join(directory, '20260301.log.hidden-from-leveldb'), NOTES)
    await expectWhole(directory, [])
    expect(await readFile(join(directory, '20260301.log'), 'utf8')).toBe(NOTES)
  })

  test('files that a running LevelDB would delete are refused by name', async () => {
    for (const name of [
      '1.log',
      '2026.log',
      '000001.log',
      '000900.log',
      '20260301.ldb',
      '20260301.sst',
      '7.dbtmp',
      'MANIFEST-1'
    ]) {
      await writeFile(join(directory, name), NOTES)
      await expectRefusal(new RegExp(`LevelDB did not write ${name}`), 'STORE_DIRECTORY_INVALID')
      await rm(join(directory, name))
    }
    await only(() => false)
    await writeFile(join(directory, 'LOG'), NOTES)
    await expectRefusal(/LevelDB did not write LOG/, 'STORE_DIRECTORY_INVALID')
  })
})

test('reports an open directory as locked under any of its paths, even if files are missing', async () => {
  const link = `${directory}-link`
  await symlink(directory, link, 'junction')
  const database = await write(directory, [])
  const locked = expect.objectContaining({ code: 'STORE_DIRECTORY_LOCKED' }) as Error
  for (const name of [directory, `${directory}/`, link, relative(process.cwd(), directory)]) {
    await expect(openDatabase(levelStorage(name), name)).rejects.toEqual(locked)
  }
  await rm(join(directory, 'CURRENT'))
  await expect(openDatabase(levelStorage(directory), directory)).rejects.toEqual(locked)
  await database.close()
})

describe('paths that are not directories', () => {
  test('a file', async () => {
    await rm(directory, { recursive: true })
    await writeFile(directory, 'mine')
    await expect(openDatabase(levelStorage(directory), directory)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_INVALID',
      message: expect.stringMatching(/is a file/) as string
    })
    expect(await readFile(directory, 'utf8')).toBe('mine')
  })

  test('a dangling link, such as to an unmounted disk', async () => {
    await rm(directory, { recursive: true })
    await symlink(join(root, 'unmounted'), directory, 'junction')
    await expectInvalid(/symbolic link to .*unmounted, which does not exist/)
  })

  const expectInvalid = async (message: RegExp): Promise<void> => {
    await expect(openDatabase(levelStorage(directory), directory)).rejects.toMatchObject({
      code: 'STORE_DIRECTORY_INVALID',
      message: expect.stringMatching(message) as string
    })
  }
})
