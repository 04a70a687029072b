/** Rule B5 for backups with several damaged files: the report, and restores that skip the damaged partitions. */
import { cpSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { silentLog } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { filesOf } from '../../../../store/backup/check.ts'
import { onFile } from '../../../../store/backup/files.ts'
import { type Manifest, readManifest } from '../../../../store/backup/manifest.ts'
import {
  abortRestore,
  backup,
  BackupDamagedError,
  type BackupProgress,
  checkBackup,
  type Client,
  restore,
  type RestoreOptions,
  startNode
} from '../../../../store/index.ts'
import { startTestCluster } from '../../../../store/testing/index.ts'
import { LINUX } from '../../../platform.ts'
import { runInTerminal } from '../cli/terminal.ts'
import { contentsOf, fill, scratchPaths } from './scratch.ts'

const newPath = scratchPaths()
const PARTITIONS = 4
const original = newPath()
let manifest: Manifest
let contents: Record<string, string>

async function start(partitions = 2): Promise<Client> {
  const cluster = await startTestCluster({ partitions })
  onTestFinished(() => cluster.close())
  return cluster.db
}

const partitionOfKey = (key: string): number => partitionOf(Buffer.from(key), PARTITIONS)
const contentsWithout = (...partitions: number[]): Record<string, string> =>
  Object.fromEntries(Object.entries(contents).filter(([key]) => !partitions.includes(partitionOfKey(key))))

// Each partition gets a first file of several blocks, and a second file of changes and deletions.
beforeAll(async () => {
  await using cluster = await startTestCluster({ partitions: PARTITIONS })
  const { db } = cluster
  const keys = Array.from({ length: 400 }, (_, index) => `key:${index}`)
  await fill(db, Object.fromEntries(keys.map(key => [key, key.padEnd(16_000, '.')])))
  const first = newPath()
  await backup(db, first)
  await fill(db, Object.fromEntries(keys.slice(0, 30).map(key => [key, 'changed'])))
  for (const key of keys.slice(30, 50)) await db.del(key)
  await backup(db, original, { from: first })
  contents = await contentsOf(db)
  manifest = await readManifest(original)
  expect(manifest.partitions.map(({ files }) => files.length)).toEqual([2, 2, 2, 2])
})

function copy(): { directory: string; file: (partition: number, index: number) => string } {
  const directory = newPath()
  cpSync(original, directory, { recursive: true })
  return { directory, file: (partition, index) => filesOf(directory, manifest, partition)[index]!.path }
}

/** Flips a bit in the last block, so that the earlier blocks are intact. */
function flipLateBit(path: string): void {
  const bytes = readFileSync(path)
  bytes[bytes.length - 10]! ^= 1
  writeFileSync(path, bytes)
}

const truncate = (path: string): void => truncateSync(path, statSync(path).size >> 1)

/** Returns a backup in which only partitions 0 and 2 are intact, and the damage that should be reported. */
function damagedCopy(): { directory: string; paths: string[]; damage: object } {
  const { directory, file } = copy()
  const paths = [file(1, 0), file(3, 0), file(3, 1)] as const
  flipLateBit(paths[0])
  truncate(paths[1])
  rmSync(paths[2])
  const problems = [/is corrupt/, /is truncated/, /is missing/]
  const damage = {
    damagedFiles: paths.map((path, index) => ({ path, problem: expect.stringMatching(problems[index]!) as string })),
    missingPartitions: [1, 3].map(partition => ({
      partition,
      keys: Object.keys(contents).filter(key => partitionOfKey(key) === partition).length
    }))
  }
  return { directory, paths: [...paths], damage }
}

async function interrupt(db: Client, directory: string, options: RestoreOptions): Promise<void> {
  const stop = new AbortController()
  const onProgress = ({ phase }: BackupProgress): void => void (phase === 'restore' && stop.abort())
  const restoring = restore(db, directory, { ...options, signal: stop.signal, onProgress })
  await expect(restoring).rejects.toMatchObject({ code: 'STORE_ABORTED' })
}

test('checkBackup, and a restore without skipDamaged, report every damaged file', async () => {
  const { directory, paths, damage } = damagedCopy()
  const db = await start()
  for (const work of [() => checkBackup(directory), () => restore(db, directory)]) {
    const error = await work().catch((error: unknown) => error)
    expect(error).toBeInstanceOf(BackupDamagedError)
    expect(error).toMatchObject({ code: 'BACKUP_DAMAGED', ...damage })
    for (const path of paths) expect((error as Error).message).toContain(path)
  }
  expect(await db.count()).toBe(0)
})

test('an unreadable sector is damage, but a missing permission is not', async () => {
  const failing = (code: string): Promise<void> =>
    onFile('read', 'file', () => Promise.reject(Object.assign(new Error(code), { code })))
  await expect(failing('EIO')).rejects.toMatchObject({ code: 'BACKUP_DAMAGED', damagedFiles: [{ path: 'file' }] })
  const corrupt = Object.assign(new Error('unknown'), { code: 'Unknown system error -117', errno: -117 })
  await expect(onFile('read', 'file', () => Promise.reject(corrupt))).rejects.toMatchObject({
    code: LINUX ? 'BACKUP_DAMAGED' : 'BACKUP_IO_FAILED'
  })
  await expect(failing('EACCES')).rejects.toMatchObject({ code: 'BACKUP_IO_FAILED' })
})

describe('a restore with skipDamaged', () => {
  const skipDamaged = true

  test('writes the intact partitions, and no key of the others', async () => {
    const { directory, damage } = damagedCopy()
    const db = await start()
    const expected = contentsWithout(1, 3)
    const keys = Object.keys(expected).length
    expect(await restore(db, directory, { skipDamaged })).toMatchObject({ complete: false, keys, ...damage })
    expect(await contentsOf(db)).toEqual(expected)
    const whole = { complete: true, kept: keys, damagedFiles: [], missingPartitions: [] }
    expect(await restore(db, original, { prefix: '', skipDamaged })).toMatchObject(whole)
    expect(await contentsOf(db)).toEqual(contents)
  })

  test('brings back no old value or deleted key if only the file of changes is lost', async () => {
    const { directory, file } = copy()
    rmSync(file(2, 1))
    const db = await start()
    await restore(db, directory, { skipDamaged })
    expect(await contentsOf(db)).toEqual(contentsWithout(2))
  })

  test("leaves a running cluster's keys from the missing partitions alone", async () => {
    const { directory, damage } = damagedCopy()
    const db = await start()
    const current = Object.fromEntries(Object.keys(contents).map(key => [key, 'current']))
    await fill(db, current)
    const result = await restore(db, directory, { prefix: 'key:', overwrite: true, skipDamaged })
    expect(result).toMatchObject({ complete: false, ...damage })
    expect(await contentsOf(db)).toEqual({ ...current, ...contentsWithout(1, 3) })
  })

  test('is resumed only by a run that skips the same partitions', async () => {
    const { directory, damage } = damagedCopy()
    const other = copy()
    rmSync(other.file(0, 0))
    const db = await start()
    const refusal = { code: 'STORE_CHANGE_REFUSED', message: expect.stringContaining('other partitions') as string }
    await interrupt(db, original, {})
    await expect(restore(db, directory, { skipDamaged })).rejects.toMatchObject(refusal)
    await abortRestore(db)
    await interrupt(db, directory, { skipDamaged })
    await expect(restore(db, original)).rejects.toMatchObject(refusal)
    await expect(restore(db, other.directory, { skipDamaged })).rejects.toMatchObject(refusal)
    expect(await restore(db, directory, { skipDamaged })).toMatchObject({ complete: false, resumed: true, ...damage })
    expect(await contentsOf(db)).toEqual(contentsWithout(1, 3))
  })

  test('fails, and keeps the cluster closed, if a file is damaged after it was verified', async () => {
    const { directory, file } = copy()
    const db = await start()
    let isDamaged = false
    const onProgress = ({ fraction }: BackupProgress): void => {
      if (fraction !== 1 || isDamaged) return
      isDamaged = true
      flipLateBit(file(0, 0))
    }
    await expect(restore(db, directory, { skipDamaged, onProgress })).rejects.toMatchObject({ code: 'BACKUP_DAMAGED' })
    expect(await abortRestore(db)).toBe(true)
  })

  test('fails if nothing can be restored', async () => {
    const { directory, file } = copy()
    const db = await start()
    for (let partition = 0; partition < PARTITIONS; partition++) rmSync(file(partition, 0))
    await expect(restore(db, directory, { skipDamaged })).rejects.toMatchObject({ code: 'BACKUP_DAMAGED' })
    const path = join(directory, 'manifest.json')
    truncate(path)
    rmSync(join(directory, 'manifest.copy.json'))
    await expect(restore(db, directory, { skipDamaged })).rejects.toMatchObject({ damagedFiles: [{ path }] })
    expect(await abortRestore(db)).toBe(false)
  })
})

describe('the CLI', () => {
  let node: Awaited<ReturnType<typeof startNode>>
  beforeAll(async () => {
    node = await startNode(
      { directory: newPath(), listen: '127.0.0.1:0', found: true, partitions: 2 },
      { log: silentLog }
    )
  })
  afterAll(() => node.close())

  async function coterie(...args: string[]): Promise<{ code: number; out: string; errors: string }> {
    const { code, out, errors } = await runInTerminal([...args, `--node=${node.address}`])
    return { code, out: out.join('\n'), errors: errors.join('\n') }
  }

  test.each([
    [['backup', '--check'], 1, { code: 'BACKUP_DAMAGED', next: expect.stringContaining('--skip-damaged') as string }],
    [['restore'], 1, { code: 'BACKUP_DAMAGED' }],
    [['restore', '--skip-damaged'], 6, { complete: false }],
    [['restore', '--skip-damaged', '--prefix=key:'], 6, { complete: false }]
  ])('%j lists all damage and exits with %i', async (args, exitCode, fields) => {
    const { directory, paths, damage } = damagedCopy()
    const { code, out, errors } = await coterie(...args, directory, '--json')
    expect(code).toBe(exitCode)
    expect(JSON.parse(out)).toMatchObject({ ok: false, ...fields, ...damage })
    for (const text of [...paths, 'partition 1 ', 'partition 3 ', 'BACKUP_DAMAGED: ']) expect(errors).toContain(text)
  })

  test('a damaged manifest fails the check with advice, and only causes a warning in a restore', async () => {
    const { directory } = copy()
    truncate(join(directory, 'manifest.json'))
    const check = await coterie('backup', '--check', directory)
    expect([check.code, check.errors]).toEqual([
      1,
      expect.stringMatching(/can still be restored\nnext: .* copy the intact/)
    ])
    const restored = await coterie('restore', directory, '--prefix=')
    expect([restored.code, restored.errors]).toEqual([
      0,
      expect.stringMatching(/^warning: .*manifest.json is truncated/)
    ])
  })

  test('--skip-damaged exits with 0 if the backup is intact', async () => {
    expect(await coterie('restore', original, '--skip-damaged', '--prefix=')).toMatchObject({ code: 0, errors: '' })
  })
})
