/** The format of a backup (rule B5): what `checkBackup` accepts, and how it names what is wrong. */
import {
  appendFileSync,
  copyFileSync,
  cpSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync
} from 'node:fs'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { DataFileWriter, readDataFile } from '../../../../store/backup/data-file.ts'
import { checkBackup } from '../../../../store/index.ts'
import { decodeRecords, encodeRecords } from '../../../../store/protocol/backup-page.ts'
import { FIXTURE, FIXTURE_KEYS, scratchPaths } from './scratch.ts'

const newPath = scratchPaths()

function copy(): { directory: string; manifest: string; files: string[] } {
  const directory = newPath()
  cpSync(FIXTURE, directory, { recursive: true })
  const files = readdirSync(directory).filter(name => name.endsWith('.data'))
  return { directory, manifest: join(directory, 'manifest.json'), files: files.map(name => join(directory, name)) }
}

const refusal = (code: string, text: string): object => ({ code, message: expect.stringContaining(text) as string })

function edit(path: string, change: (text: string) => string): void {
  writeFileSync(path, change(readFileSync(path, 'utf8')))
}

describe('checkBackup', () => {
  test('describes a backup of format 1', async () => {
    // The job has one record, and the service has three.
    expect(await checkBackup(FIXTURE)).toMatchObject({ partitions: 4, keys: Object.keys(FIXTURE_KEYS).length + 4 })
  })

  test('accepts a reformatted manifest, and unrelated files', async () => {
    const { directory, manifest } = copy()
    edit(manifest, text => {
      const reordered = Object.fromEntries(Object.entries(JSON.parse(text) as object).reverse())
      return `\uFEFF${JSON.stringify(reordered, null, 2).replaceAll('\n', '\r\n')}`
    })
    writeFileSync(join(directory, 'notes.txt'), 'before the migration')
    expect(await checkBackup(directory)).toEqual(await checkBackup(FIXTURE))
  })

  test.each<[string, (path: string, other: string) => void]>([
    ['missing', path => rmSync(path)],
    ['empty', path => truncateSync(path)],
    ['one byte short', path => truncateSync(path, readFileSync(path).length - 1)],
    ['one byte too long', path => appendFileSync(path, '\n')],
    ['replaced by another file of the backup', (path, other) => copyFileSync(other, path)],
    ['overwritten with zeros', path => writeFileSync(path, Buffer.alloc(readFileSync(path).length))],
    ['a directory', path => (rmSync(path), mkdirSync(path))]
  ])('names any file that is %s', async (_, damage) => {
    for (let index = 0; index < copy().files.length; index++) {
      const { directory, files } = copy()
      damage(files[index]!, files.at(index - 1)!)
      await expect(checkBackup(directory)).rejects.toMatchObject(refusal('BACKUP_DAMAGED', files[index]!))
    }
  })

  test('names a data file with any one byte changed', async () => {
    const { directory, files } = copy()
    const [path] = files.toSorted((a, b) => readFileSync(a).length - readFileSync(b).length) as [string]
    const original = readFileSync(path)
    for (let at = 0; at < original.length; at++) {
      writeFileSync(
        path,
        original.map((byte, index) => (index === at ? byte ^ 0x10 : byte))
      )
      await expect(checkBackup(directory)).rejects.toMatchObject(refusal('BACKUP_DAMAGED', path))
    }
  })

  test.each<[string, (text: string) => string]>([
    ['truncated', text => text.slice(0, -20)],
    ['empty', () => ''],
    ['from another program', () => '{"name":"app"}'],
    ['edited', text => text.replace(/"highestVersion":\d+/, '"highestVersion":1')],
    ['missing a partition', text => text.replace(/"partitions":\[.*?\]\},/, '"partitions":[')]
  ])('names a manifest that is %s', async (_, change) => {
    const { directory, manifest } = copy()
    edit(manifest, change)
    await expect(checkBackup(directory)).rejects.toMatchObject(refusal('BACKUP_DAMAGED', manifest))
  })

  test('refuses a later format', async () => {
    const { directory, manifest } = copy()
    edit(manifest, text => text.replace('"formatVersion":1', '"formatVersion":2'))
    await expect(checkBackup(directory)).rejects.toMatchObject(refusal('BACKUP_TOO_NEW', manifest))
  })

  test('tells a missing manifest from an unfinished backup and from a wrong path', async () => {
    const { directory, manifest, files } = copy()
    rmSync(manifest)
    await expect(checkBackup(directory)).rejects.toMatchObject(refusal('BACKUP_DAMAGED', `${manifest} is missing`))
    writeFileSync(join(directory, 'unfinished.jsonl'), '')
    await expect(checkBackup(directory)).rejects.toMatchObject(refusal('BACKUP_NOT_FOUND', 'is unfinished'))
    await expect(checkBackup(files[0]!)).rejects.toMatchObject(refusal('BACKUP_NOT_FOUND', 'is a file'))
    await expect(checkBackup(newPath())).rejects.toMatchObject(refusal('BACKUP_NOT_FOUND', 'does not exist'))
    await expect(checkBackup('')).rejects.toMatchObject({ code: 'STORE_INVALID_OPTIONS' })
  })
})

describe('a data file', () => {
  async function write(fill: number, blocks: number) {
    const directory = newPath()
    mkdirSync(directory)
    const writer = new DataFileWriter(directory, 0, 0o600)
    for (let block = 0; block < blocks; block++)
      await writer.append(
        encodeRecords([{ key: Uint8Array.of(block), value: Buffer.alloc(300_000, fill), version: 1, expires: 0 }])
      )
    return (await writer.finish())!
  }

  test('is refused if an intact file of the same size has taken its place', async () => {
    const [file, other] = [await write(1, 1), await write(2, 1)]
    copyFileSync(other.path, file.path)
    await expect(readDataFile(file).next()).rejects.toMatchObject(refusal('BACKUP_DAMAGED', 'another backup'))
  })

  test('yields no record of a corrupt block', async () => {
    const file = await write(1, 2)
    writeFileSync(file.path, readFileSync(file.path).fill(0, 1000, 1001))
    await expect(readDataFile(file).next()).rejects.toMatchObject(refusal('BACKUP_DAMAGED', 'block at byte 12'))
  })

  test('keeps the largest numbers, empty keys and values, and tombstones', () => {
    const none = new Uint8Array(0)
    const items = [
      { key: none, value: none, version: 2 ** 46 - 1, expires: 2 ** 46 - 1 },
      { key: new Uint8Array(4096), value: null, version: 0, expires: 0 }
    ]
    const bytes = encodeRecords(items)
    expect(decodeRecords(bytes)).toMatchObject(items)
    expect(decodeRecords(bytes.subarray(0, -1))).toBeUndefined()
    expect(decodeRecords(bytes.subarray(0, 5))).toBeUndefined()
  })
})
