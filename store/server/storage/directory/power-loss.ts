/**
 * Support for durability 'os': distinguishes a power failure from a process exit, and closes a gap in LevelDB's syncs.
 *
 * A node that acknowledges unsynced writes must know at its next start whether the machine has rebooted. Linux has a
 * random ID for each boot, which containers share with their host. Other systems have nothing reliable, since their
 * boot time changes with the wall clock.
 *
 * LevelDB's sync covers only its current log. When it rotates the log it does not sync the old log, whose contents
 * become durable only once they are flushed to a table. A synced batch can therefore survive a power failure while
 * earlier unsynced batches are lost. fsync applies to a file regardless of which descriptor wrote it, so syncing all
 * logs first closes the gap.
 */
import { existsSync, readFileSync } from 'node:fs'
import { open, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { syncFileData } from '../../../base/files.ts'

const FILE = '/proc/sys/kernel/random/boot_id'

/** Returns undefined if the operating system has no boot ID. Every start must then be treated as following a reboot. */
export function readBootId(): string | undefined {
  try {
    const id = readFileSync(FILE, 'latin1').trim()
    return id === '' ? undefined : id
  } catch {
    return undefined
  }
}

/** Like `syncLevelLogs`, for a storage plugin, which may or may not be a LevelDB in that directory. */
export async function syncPluginLogs(directory: string): Promise<void> {
  if (existsSync(join(directory, 'CURRENT'))) await syncLevelLogs(directory)
}

/** Makes everything already written to LevelDB's logs durable. */
export async function syncLevelLogs(directory: string): Promise<void> {
  for (const name of await readdir(directory)) {
    if (!/^\d{6,}\.log$/.test(name)) continue
    let file
    try {
      // Windows can only sync a writable handle.
      file = await open(join(directory, name), 'r+')
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      // The log was flushed to a table, which LevelDB syncs before it deletes the log.
      if (code === 'ENOENT') continue
      // Not one of LevelDB's logs, which are always regular files that this process can write.
      if (code === 'EACCES' || code === 'EISDIR') continue
      throw error
    }
    try {
      await syncFileData(file)
    } finally {
      await file.close()
    }
  }
}
