/** Rule B5: a backup survives any damage to one file of its manifest, and never believes a damaged file. */
import { copyFileSync, cpSync, mkdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { findManifest, type Manifest, readManifest } from '../../../../store/backup/manifest.ts'
import { backup, checkBackup, restore } from '../../../../store/index.ts'
import { startTestCluster, type TestCluster } from '../../../../store/testing/index.ts'
import { scratchPaths } from './scratch.ts'

const NAMES = ['manifest.json', 'manifest.copy.json']
const newPath = scratchPaths()
const [earlier, original] = [newPath(), newPath()]
let cluster: TestCluster
let manifest: Manifest

// The later backup has all files of the earlier one, whose manifest would therefore pass a check in its directory.
beforeAll(async () => {
  cluster = await startTestCluster({ partitions: 1 })
  await cluster.db.put('old', 'x'.repeat(1000))
  await backup(cluster.db, earlier)
  await cluster.db.put('new', 'value')
  await backup(cluster.db, original, { from: earlier })
  manifest = await readManifest(original)
  expect(manifest.partitions[0]!.files).toHaveLength(2)
})

afterAll(() => cluster.close())

function copy(): string {
  const directory = newPath()
  cpSync(original, directory, { recursive: true })
  return directory
}

const edit = (path: string, from: RegExp, to: string): void =>
  writeFileSync(path, readFileSync(path, 'utf8').replace(from, to))

test('the copy is a file of its own', () => {
  const [first, second] = NAMES.map(name => join(original, name)) as [string, string]
  expect([readFileSync(second), statSync(second).nlink]).toEqual([readFileSync(first), 1])
})

describe.each(NAMES)('%s', name => {
  test.each<[string, (path: string) => void]>([
    ['empty', path => truncateSync(path)],
    ['truncated', path => truncateSync(path, 100)],
    ['a directory', path => (rmSync(path), mkdirSync(path))],
    ['valid JSON with another value', path => edit(path, /"keys":2/, '"keys":3')],
    ['valid JSON with a later format', path => edit(path, /"formatVersion":1/, '"formatVersion":3')],
    ['from an earlier backup', path => copyFileSync(join(earlier, name), path)],
    ...(name === NAMES[0] ? [['missing', rmSync] as [string, (path: string) => void]] : [])
  ])('may be %s', async (_, damage) => {
    const { db } = cluster
    const directory = copy()
    const path = join(directory, name)
    damage(path)
    await expect(checkBackup(directory)).rejects.toMatchObject({ damagedFiles: [{ path }], missingPartitions: [] })
    await expect(backup(db, directory)).rejects.toMatchObject({ code: 'BACKUP_EXISTS' })
    expect((await backup(db, newPath(), { from: directory })).warnings).toEqual([expect.stringContaining(path)])
    await db.clear()
    expect(await restore(db, directory, { prefix: '' })).toMatchObject({ complete: true, damagedFiles: [{ path }] })
    expect(await db.keys().all()).toEqual(['new', 'old'])
  })

  test('may have any one byte changed', async () => {
    const directory = copy()
    const path = join(directory, name)
    const bytes = readFileSync(path)
    for (let at = 0; at < bytes.length; at++) {
      writeFileSync(path, bytes.with(at, bytes[at]! ^ (1 << (at % 8))))
      expect(await findManifest(directory), `byte ${at}`).toMatchObject({ manifest, damagedFiles: [{ path }] })
    }
  })
})

test('a backup needs no copy', async () => {
  const directory = copy()
  rmSync(join(directory, NAMES[1]!))
  expect(await checkBackup(directory)).toEqual(await checkBackup(original))
})

test('if both files are damaged, the error names both', async () => {
  const directory = copy()
  const damagedFiles = NAMES.map(name => ({ path: join(directory, name) }))
  for (const { path } of damagedFiles) truncateSync(path, 100)
  await expect(restore(cluster.db, directory)).rejects.toMatchObject({ code: 'BACKUP_DAMAGED', damagedFiles })
})
