/**
 * The reads and writes with which a running node tests its disk (../../partitions/disk/disk-tester.ts). They change
 * nothing.
 *
 * Owns the scratch file during a write.
 */
import { fdatasync } from 'node:fs'
import { open, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Clock, Database } from '../../../../membership/environment/index.ts'
import { writeBatch } from '../base/batches.ts'
import { threadPool } from '../base/thread-pool.ts'
import { probeKey } from './self-test.ts'

const SCRATCH_FILE = 'DISK-TEST'
const BYTE = Uint8Array.of(1)

export interface DiskTests {
  readonly read: () => Promise<void>
  /** Undefined if the storage has no directory. */
  readonly writeFile: ((sync: boolean) => Promise<void>) | undefined
  /** Undefined if the log is in files, and not in the storage engine. */
  readonly writeEngine: ((sync: boolean) => Promise<void>) | undefined
}

/** The file is unlinked before it is written, so that a crash during the write leaves nothing behind. */
export function writeScratchFile(directory: string, sync: boolean): Promise<void> {
  return threadPool.own(async () => {
    const path = join(directory, SCRATCH_FILE)
    const file = await open(path, 'w', 0o600)
    try {
      await rm(path, { force: true })
      await file.write(BYTE)
      if (sync) await promisify(fdatasync)(file.fd)
    } finally {
      await file.close()
    }
  })
}

/** Writes a key and deletes it in one batch. An engine may skip a batch that only deletes an absent key. */
export function writeScratchKey(database: Database, clock: Clock, sync: boolean): Promise<void> {
  const key = probeKey()
  return writeBatch(
    database,
    clock,
    [
      [key, BYTE],
      [key, null]
    ],
    sync
  )
}
