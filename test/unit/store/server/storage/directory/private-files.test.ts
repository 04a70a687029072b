/** New data directories and backups are private with every engine, and existing modes stay as they are. */
import { chmodSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Level } from 'level'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import type { Database, StorageFactory } from '../../../../../../membership/index.ts'
import { RejoinFile } from '../../../../../../store/cli/cluster/rejoin-file.ts'
import { lmdbStorage } from '../../../../../../store/engines/lmdb.ts'
import { sqliteStorage } from '../../../../../../store/engines/sqlite.ts'
import { backup, levelStorage, startNode } from '../../../../../../store/index.ts'
import { quarantine } from '../../../../../../store/server/storage/directory/quarantine.ts'
import { startTestCluster } from '../../../../../../store/testing/index.ts'
import { POSIX } from '../../../../../platform.ts'
import { scratchPaths } from '../../../backup/scratch.ts'

const newPath = scratchPaths()
const modeOf = (path: string): number => statSync(path).mode & 0o777
const exposedIn = (directory: string): string[] =>
  readdirSync(directory).filter(name => (modeOf(join(directory, name)) & 0o077) !== 0)

function sharedDirectory(): string {
  const directory = newPath()
  mkdirSync(directory, { mode: 0o755 })
  return directory
}

async function whileRunning(directory: string, storage: StorageFactory, inspect = (): void => {}): Promise<void> {
  const node = await startNode({ directory, listen: '127.0.0.1:0', found: true, partitions: 1 }, { storage })
  try {
    inspect()
  } finally {
    await node.close()
  }
}

describe.runIf(POSIX)('with the usual umask', () => {
  let umask: number
  beforeAll(() => {
    umask = process.umask(0o022)
  })
  afterAll(() => {
    process.umask(umask)
  })

  describe.each(Object.entries({ levelStorage, sqliteStorage, lmdbStorage }))('%s', (_, storage) => {
    test('creates a private directory, private parents and private files', async () => {
      const parent = newPath()
      const directory = join(parent, 'data')
      await whileRunning(directory, storage, () => {
        expect([modeOf(parent), modeOf(directory), exposedIn(directory)]).toEqual([0o700, 0o700, []])
      })
    })

    test('creates private files in an existing directory, and changes no existing mode', async () => {
      const directory = sharedDirectory()
      await whileRunning(directory, storage, () => expect(exposedIn(directory)).toEqual([]))
      const shared = readdirSync(directory).filter(name => /^(data\.(sqlite|lmdb)|LOCK|\d+\.wal)$/.test(name))
      for (const name of shared) chmodSync(join(directory, name), 0o640)
      await whileRunning(directory, storage)
      expect(modeOf(directory)).toBe(0o755)
      expect(new Set(shared.map(name => modeOf(join(directory, name))))).toEqual(new Set([0o640]))
    })
  })

  test('the files that LevelDB adds to a shared directory while it runs become private', async () => {
    const directory = sharedDirectory()
    const database = levelStorage(directory) as Database & { compactRange(start: Buffer, end: Buffer): Promise<void> }
    await database.put(Buffer.from('key'), Buffer.from('value'))
    await database.compactRange(Buffer.from('a'), Buffer.from('z'))
    expect(readdirSync(directory).join()).toContain('.ldb')
    await expect.poll(() => exposedIn(directory)).toEqual([])
    await database.close()
  })

  test("a plugin's directory is made private only if the plugin has created it", async () => {
    const [created, existing] = [newPath(), sharedDirectory()]
    for (const directory of [created, existing]) await whileRunning(directory, path => new Level(path) as Database)
    expect([modeOf(created), modeOf(existing)]).toEqual([0o700, 0o755])
  })

  test('a home directory with the mode 0750 is not set up for its group', async () => {
    const home = sharedDirectory()
    chmodSync(home, 0o750)
    vi.stubEnv('HOME', home)
    onTestFinished(() => void vi.unstubAllEnvs())
    await whileRunning(join(home, 'data'), levelStorage)
    expect([modeOf(join(home, 'data')), exposedIn(join(home, 'data'))]).toEqual([0o700, []])
  })

  test('the rejoin file and the directory of a damaged store are private', () => {
    const directory = sharedDirectory()
    writeFileSync(join(directory, 'CURRENT'), '')
    new RejoinFile(directory).write(['127.0.0.1:1'])
    expect([modeOf(quarantine(directory)), exposedIn(directory)]).toEqual([0o700, []])
  })

  test('a backup is private, finished or not, in a new directory or in an existing one', async () => {
    const cluster = await startTestCluster({ partitions: 2 })
    try {
      await cluster.db.put('key', 'value')
      const [created, existing] = [newPath(), sharedDirectory()]
      const journalModes = new Set<number>()
      for (const directory of [created, existing]) {
        const inspect = (): void => {
          journalModes.add(modeOf(join(directory, 'unfinished.jsonl')))
        }
        await backup(cluster.db, directory, { onProgress: inspect })
        expect([[...journalModes], exposedIn(directory)]).toEqual([[0o600], []])
      }
      expect([modeOf(created), modeOf(existing)]).toEqual([0o700, 0o755])
    } finally {
      await cluster.close()
    }
  })
})
