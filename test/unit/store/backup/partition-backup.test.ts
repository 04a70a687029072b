/** Incremental backups of one partition (rule B6), from a snapshot that is a plain map. */
import { rmSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { createSystemClock } from '../../../../membership/environment/index.ts'
import { RateLimit } from '../../../../store/backup/work.ts'
import { SeededRandom } from '../../../../membership/environment/seeded-random.ts'
import { locate } from '../../../../store/backup/data-file.ts'
import { BackupDirectory } from '../../../../store/backup/directory.ts'
import { FILES_MAX } from '../../../../store/backup/manifest.ts'
import { mergeFiles } from '../../../../store/backup/merge.ts'
import { type EarlierPartition, PartitionBackup } from '../../../../store/backup/partition-backup.ts'
import type { ClusterSnapshot } from '../../../../store/client/snapshot/cluster-snapshot.ts'
import { type BackupItem, encodeBackupPage } from '../../../../store/protocol/backup-page.ts'
import { seedsToRun } from '../../../effort.ts'
import { scratchPaths } from './scratch.ts'

const newPath = scratchPaths()
const PAGE_ITEMS = 70

const textOf = ({ key, value, version, expires }: BackupItem): string =>
  `${Buffer.from(key).toString()}=${Buffer.from(value!).toString()} @${version} until ${expires}`

class Partition {
  readonly items = new Map<string, BackupItem>()
  /** For each page of the latest backup, whether it had fingerprints. */
  pages: boolean[] = []
  #index = 0
  #earlier: EarlierPartition | undefined

  constructor(keys: number) {
    for (let key = 0; key < keys; key++) this.put(key)
  }

  put(key: number | string, version = ++this.#index): void {
    const value = Buffer.from(`${++this.#index} `.padEnd(100, '.'))
    this.items.set(String(key), { key: Buffer.from(String(key)), value, version, expires: version % 3 })
  }

  delete(key: number): void {
    this.#index++
    this.items.delete(String(key))
  }

  /** Takes a backup from the previous backup, deletes that, and compares the new files with the items. */
  async backUp(deletions = { areLikely: false }): Promise<{ received: number; written: number; files: number }> {
    this.pages = []
    const items = [...this.items.values()].sort((a, b) => Buffer.compare(a.key, b.key))
    const snapshot: Partial<ClusterSnapshot> = {
      positions: [String(this.#index)],
      times: [0],
      readPage: (_, from, filter) => {
        this.pages.push(filter.fingerprints)
        const rest = items.filter(({ key }) => Buffer.compare(key, from) >= 0)
        const page = encodeBackupPage(rest.slice(0, PAGE_ITEMS), filter)
        return Promise.resolve({ page, next: rest[PAGE_ITEMS]?.key ?? null })
      }
    }
    const bytes = { received: 0, written: 0 }
    const directory = await BackupDirectory.open(newPath(), 'cluster')
    const entry = await new PartitionBackup(
      {
        snapshot: snapshot as ClusterSnapshot,
        directory,
        signal: new AbortController().signal,
        rate: new RateLimit(createSystemClock(), Infinity),
        window: { run: (_, request) => request() },
        deletions,
        received: count => void (bytes.received += count),
        wrote: count => void (bytes.written += count)
      },
      0
    ).run(this.#earlier)
    await directory.close()
    if (this.#earlier !== undefined) rmSync(this.#earlier.directory, { recursive: true })
    this.#earlier = { directory: directory.path, entry }
    const found: string[] = []
    for await (const records of mergeFiles(entry.files.map(file => locate(directory.path, 0, file))))
      found.push(...records.map(textOf))
    const expected = items.filter(({ key }) => !Buffer.from(key).includes('coterie.lock'))
    expect(found).toEqual(expected.map(textOf))
    expect(entry.keys).toBe(expected.length)
    return { ...bytes, files: entry.files.length }
  }
}

describe('an incremental backup of a partition', () => {
  test('reads and writes nothing if the position is the same', async () => {
    const partition = new Partition(100)
    await partition.backUp()
    expect(await partition.backUp()).toEqual({ received: 0, written: 0, files: 1 })
  })

  test('takes under a tenth of the bytes after 1% of the keys were changed, added or deleted', async () => {
    const partition = new Partition(900)
    const full = await partition.backUp()
    for (const key of [5, 400, 777]) {
      partition.put(key)
      partition.put(`${key}+`)
      partition.delete(key + 100)
    }
    const { received, written } = await partition.backUp()
    expect(received).toBeLessThan(full.received / 10)
    expect(written).toBeLessThan(full.written / 10)
  })

  test('requests fingerprints only after a partition had deletions, and then reads each page once', async () => {
    const deletions = { areLikely: false }
    const pagesAfter = async (change: 'put' | 'delete'): Promise<boolean[]> => {
      const partition = new Partition(2 * PAGE_ITEMS)
      await partition.backUp()
      // The unchanged records then come from two files.
      partition.put(50)
      await partition.backUp()
      partition[change](99)
      await partition.backUp(deletions)
      return partition.pages
    }
    expect(await pagesAfter('put')).toEqual([false, false])
    expect(await pagesAfter('delete')).toEqual([false, false, true, true])
    expect(await pagesAfter('delete')).toEqual([true, true])
    expect(await pagesAfter('put')).toEqual([true, true])
  })

  test.each([false, true])('notices a different value of the same version (deletions: %s)', async areLikely => {
    const partition = new Partition(200)
    await partition.backUp()
    partition.put(150, partition.items.get('150')!.version)
    await partition.backUp({ areLikely })
  })

  test('keeps a key deleted when its later files are merged', async () => {
    const partition = new Partition(200)
    await partition.backUp()
    for (let round = 0; round < FILES_MAX; round++) {
      partition.delete(round)
      expect((await partition.backUp()).files).toBe(round < FILES_MAX - 1 ? round + 2 : 2)
    }
  })

  test('drops the values of deleted keys once they take most of the space', async () => {
    const partition = new Partition(200)
    await partition.backUp()
    for (let key = 0; key < 190; key++) partition.delete(key)
    expect((await partition.backUp()).files).toBe(1)
  })

  test('leaves out the records of locks', async () => {
    const partition = new Partition(1)
    partition.put('coterie.lock/{a}')
    partition.put('coterie.lock/{a}.queue')
    await partition.backUp()
  })

  test.each(seedsToRun(2))('equals the partition after any changes (seed %i)', async seed => {
    const random = new SeededRandom(seed)
    const below = (limit: number): number => Math.floor(random.next() * limit)
    const partition = new Partition(300)
    for (let round = 0; round < 14; round++) {
      const deletes = random.next()
      for (let changes = [0, 1, 10, 30, 2000][below(5)]!; changes > 0; changes--) {
        if (random.next() < deletes) partition.delete(below(400))
        else partition.put(below(400))
      }
      if (round === 11) for (let key = 0; key < 400; key++) partition.delete(key)
      await partition.backUp({ areLikely: below(2) === 0 })
    }
  })
})
