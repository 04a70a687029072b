/** `backup` against an in-memory cluster. */
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, describe, expect, test, vi } from 'vitest'
import { backup, type BackupProgress, checkBackup, type Client, restore } from '../../../../store/index.ts'
import { DataFileWriter } from '../../../../store/backup/data-file.ts'
import { MANIFEST, MANIFEST_COPY } from '../../../../store/backup/manifest.ts'
import { startTestCluster, type TestCluster } from '../../../../store/testing/index.ts'
import { contentsOf, fill, FIXTURE, scratchPaths } from './scratch.ts'

const newPath = scratchPaths()
const KEYS = 2000
let cluster: TestCluster
let db: Client

beforeAll(async () => {
  cluster = await startTestCluster({ partitions: 16 })
  db = cluster.db
  await fill(db, Object.fromEntries(Array.from({ length: KEYS }, (_, key) => [`key ${key}`, `${key}`.padEnd(100)])))
})
afterAll(() => cluster.close())
afterEach(() => void vi.restoreAllMocks())

async function expectCurrent(directory: string): Promise<void> {
  const target = await startTestCluster({ partitions: 2 })
  try {
    await restore(target.db, directory)
    expect(await contentsOf(target.db)).toEqual(await contentsOf(db))
  } finally {
    await target.close()
  }
}

const dataFiles = (directory: string): string[] =>
  readdirSync(directory).flatMap(name => (name.endsWith('.data') ? join(directory, name) : []))

describe('backup', () => {
  test('writes a directory that passes the check, and reports its progress', async () => {
    const directory = join(newPath(), 'with', 'parents')
    const reports: BackupProgress[] = []
    const result = await backup(db, directory, { onProgress: progress => reports.push(progress) })
    expect(result).toMatchObject({ ...(await checkBackup(directory)), keys: KEYS, snapshots: 1, warnings: [] })
    expect(readdirSync(directory).filter(name => !name.endsWith('.data'))).toEqual([
      'manifest.copy.json',
      'manifest.json'
    ])
    expect(reports.at(-1)).toEqual({ phase: 'backup', keys: KEYS, bytes: result.bytes, fraction: 1, leftMs: 0 })
  })

  test('takes a tenth of the bytes after 1% of the keys changed, and outlives the earlier backup', async () => {
    const [first, second] = [newPath(), newPath()]
    const full = await backup(db, first)
    for (let key = 0; key < KEYS / 100; key++)
      await (key % 4 === 0 ? db.del(`key ${key}`) : db.put(`key ${key}`, 'new'))
    const { transferredBytes, writtenBytes } = await backup(db, second, { from: first })
    expect(transferredBytes).toBeLessThan(full.transferredBytes / 10)
    expect(writtenBytes).toBeLessThan(full.writtenBytes / 10)
    expect(dataFiles(second).filter(path => statSync(path).nlink === 2)).toHaveLength(16)
    rmSync(first, { recursive: true })
    await expectCurrent(second)
  })

  test('warns about a damaged file of the earlier backup, and reads that partition again', async () => {
    const [first, second] = [newPath(), newPath()]
    await backup(db, first)
    const [damaged] = dataFiles(first) as [string]
    writeFileSync(damaged, readFileSync(damaged).fill(0, 50, 60))
    expect((await backup(db, second, { from: first })).warnings).toEqual([expect.stringContaining(damaged)])
    await checkBackup(second)
  })

  test('resumes at a new moment, without reading the finished partitions again', async () => {
    const directory = newPath()
    const stop = new AbortController()
    const onProgress = ({ fraction = 0 }: BackupProgress): void => void (fraction > 0.7 && stop.abort())
    await expect(backup(db, directory, { signal: stop.signal, onProgress })).rejects.toMatchObject({
      code: 'STORE_ABORTED'
    })
    await expect(checkBackup(directory)).rejects.toMatchObject({ code: 'BACKUP_NOT_FOUND' })
    // A kill can tear the last line of the journal.
    const journal = join(directory, 'unfinished.jsonl')
    truncateSync(journal, statSync(journal).size - 30)
    for (let key = 100; key < 140; key++) await (key % 2 === 0 ? db.del(`key ${key}`) : db.put(`key ${key}`, 'later'))
    const { transferredBytes, bytes } = await backup(db, directory)
    expect(transferredBytes).toBeLessThan(bytes * 0.8)
    await expectCurrent(directory)
  })

  test.each([10, 17, 18])('reports a disk that is full at write %i, and resumes once it has room', async failing => {
    const directory = newPath()
    const handle = await open(FIXTURE)
    const prototype = Object.getPrototypeOf(handle) as typeof handle
    await handle.close()
    const { writeFile } = prototype
    let writes = 0
    // Each of the 16 partitions takes one write, and the two files of the manifest are next.
    const spy = vi.spyOn(prototype, 'writeFile').mockImplementation(async function (this: typeof handle, data) {
      if (++writes >= failing) throw Object.assign(new Error('no space left on device'), { code: 'ENOSPC' })
      await writeFile.call(this, data)
    })
    const message = expect.stringContaining('the disk is full') as string
    await expect(backup(db, directory)).rejects.toMatchObject({ code: 'BACKUP_IO_FAILED', message })
    expect(readdirSync(directory).filter(name => !name.endsWith('.data'))).toEqual(['unfinished.jsonl'])
    spy.mockRestore()
    const { transferredBytes, bytes } = await backup(db, directory)
    expect(transferredBytes).toBeLessThan(bytes * 0.8)
    await checkBackup(directory)
  })

  test('changes nothing in a directory that has a finished backup or other files', async () => {
    const [finished, used] = [newPath(), newPath()]
    const { id } = await backup(db, finished)
    mkdirSync(used)
    writeFileSync(join(used, 'notes.txt'), 'mine')
    for (const path of [finished, used, join(used, 'notes.txt')])
      await expect(backup(db, path)).rejects.toMatchObject({ code: 'BACKUP_EXISTS' })
    expect(await checkBackup(finished)).toMatchObject({ id })
    expect(readdirSync(used)).toEqual(['notes.txt'])
  })

  test('leaves one intact backup if two calls write to the same directory', async () => {
    const directory = newPath()
    const results = await Promise.allSettled([backup(db, directory), backup(db, directory)])
    const finished = results.flatMap(result => (result.status === 'fulfilled' ? result.value.id : []))
    expect(finished).toEqual([(await checkBackup(directory)).id])
    expect(results.find(({ status }) => status === 'rejected')).toMatchObject({ reason: { code: 'BACKUP_EXISTS' } })
  })

  test.each([1, 8, 16])('fails with BACKUP_EXISTS if it is overtaken at its file number %i', async number => {
    const directory = newPath()
    const change = (value: string): Promise<void> =>
      fill(db, Object.fromEntries(Array.from({ length: 200 }, (_, key) => [`key ${key}`, value.padEnd(100)])))
    let files = 0
    let faster: Promise<unknown> | undefined
    const { finish } = DataFileWriter.prototype
    vi.spyOn(DataFileWriter.prototype, 'finish').mockImplementation(async function (this: DataFileWriter) {
      const isOvertaken = ++files === number
      const file = await finish.call(this)
      if (isOvertaken) await (faster = change(`overtaken at ${number}`).then(() => backup(db, directory)))
      return file
    })
    await expect(backup(db, directory)).rejects.toMatchObject({ code: 'BACKUP_EXISTS' })
    await faster
    await expectCurrent(directory)
    const manifest = readFileSync(join(directory, MANIFEST), 'utf8')
    const strays = readdirSync(directory).filter(name => !manifest.includes(/[\da-f]{16}/.exec(name)?.[0] ?? name))
    expect(strays.sort()).toEqual([MANIFEST, MANIFEST_COPY].sort())
  })

  test('refuses an earlier backup that is gone or from another cluster, and bad arguments', async () => {
    const directory = newPath()
    await expect(backup(db, directory, { from: newPath() })).rejects.toMatchObject({ code: 'BACKUP_NOT_FOUND' })
    await expect(backup(db, directory, { from: FIXTURE })).rejects.toMatchObject({ code: 'STORE_WRONG_CLUSTER' })
    const invalid = { code: 'STORE_INVALID_OPTIONS' }
    for (const options of [{ form: 'x' }, { from: 1 }, { bytesPerSecond: 0 }, { onProgress: true }, null])
      await expect(backup(db, directory, options as never)).rejects.toMatchObject(invalid)
    await expect(backup(db.sublevel('a') as never, directory)).rejects.toMatchObject(invalid)
    expect(() => statSync(directory)).toThrow(/ENOENT/)
  })

  test('keeps the largest values, across several pages and blocks', async () => {
    const large = await startTestCluster({ partitions: 1 })
    const [first, second] = [newPath(), newPath()]
    try {
      const values = { a: 'a'.repeat(8 * 1024 * 1024), b: 'b', c: 'c'.repeat(1_500_000), d: 'd' }
      for (const [key, value] of Object.entries(values)) await large.db.put(key, value)
      await backup(large.db, first)
      await large.db.del('b')
      await backup(large.db, second, { from: first })
      await large.db.clear()
      await restore(large.db, second)
      const { b: _, ...rest } = values
      expect(JSON.stringify(await contentsOf(large.db)) === JSON.stringify(rest)).toBe(true)
    } finally {
      await large.close()
    }
  })
})
