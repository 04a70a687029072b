/** Temporary directories and other helpers for the tests of backups. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { afterAll } from 'vitest'
import type { Client } from '../../../../store/index.ts'

/**
 * A backup of format 1, which must stay readable. It is incremental, and has 4 partitions. `FIXTURE_KEYS` lists its
 * keys. It also has a job's claim, and the state 41 in the only partition of the service `counter`.
 */
export const FIXTURE = resolve('test/fixtures/backup-1')

export const FIXTURE_KEYS: Readonly<Record<string, string>> = {
  ...Object.fromEntries(Array.from({ length: 38 }, (_, index) => [`user:${index + 2}`, `name ${index + 2}`])),
  // The earlier backup had `user:0`, and another value for `user:1`.
  'user:1': 'renamed',
  größe: '',
  session: 'expires after an hour'
}

/** Returns a function that returns a new path on each call. All paths are removed after the test file. */
export function scratchPaths(): () => string {
  const root = mkdtempSync(join(tmpdir(), 'coterie-backup-'))
  let count = 0
  afterAll(() => {
    rmSync(root, { recursive: true, force: true })
  })
  return () => join(root, String(++count))
}

export const contentsOf = async (db: Client): Promise<Record<string, string>> =>
  Object.fromEntries(await db.iterator().all())

export async function fill(db: Client, entries: Readonly<Record<string, string>>): Promise<void> {
  await db.batch(
    Object.entries(entries).map(([key, value]) => ({ type: 'put', key, value })),
    { atomic: false }
  )
}
