/** The writes that test a disk leave nothing behind. */
import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { MemoryLevel } from 'memory-level'
import { expect, onTestFinished, test } from 'vitest'
import { createRealClock, type Database } from '../../../../../../membership/environment/index.ts'
import { writeScratchFile, writeScratchKey } from '../../../../../../store/server/storage/directory/disk-tests.ts'

test('a scratch file is removed, even if a crash has left one, and a missing directory is an error', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'coterie-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  await writeFile(join(directory, 'DISK-TEST'), '')
  for (const sync of [true, false]) await writeScratchFile(directory, sync)
  expect(await readdir(directory)).toEqual([])
  await expect(writeScratchFile(join(directory, 'missing'), true)).rejects.toMatchObject({ code: 'ENOENT' })
})

test('a scratch key is deleted in the batch that writes it', async () => {
  const database = new MemoryLevel()
  const batches: string[][] = []
  database.on('write', (operations: { type: string }[]) => batches.push(operations.map(({ type }) => type)))
  await database.open()
  await writeScratchKey(database as unknown as Database, createRealClock(), true)
  expect([batches, await database.keys().all()]).toEqual([[['put', 'del']], []])
})
