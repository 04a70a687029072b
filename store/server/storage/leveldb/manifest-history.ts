/**
 * Drops the history from a long manifest before LevelDB opens it (rule S36).
 *
 * LevelDB starts a new manifest only when it opens, after replaying the old one with every table that ever existed in
 * memory. That takes several times the size of the file.
 *
 * The snapshot is synced under a temporary name, and then renamed over the manifest. Both files describe the same
 * database and CURRENT does not change, so a crash at any point is harmless. LevelDB deletes a leftover temporary file.
 *
 * A node holds the directory's lock meanwhile, but other programs respect only LevelDB's, which cannot be held without
 * opening the database. It is enough that this lock is free for one moment. LevelDB appends only to a manifest that it
 * has created since it took the lock, so from that moment the file is final. A program that opens the database later
 * reads either version, and continues with a manifest of another name.
 *
 * Owns: the temporary file.
 */
import { type FileHandle, open, rename, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { modesIn } from '../../../base/file-modes.ts'
import { codeOf, syncDirectory, syncFile } from '../../../base/files.ts'
import { lockedError } from '../locks/directory-lock.ts'
import type { LevelManifest } from './level-manifest.ts'

/** LevelDB replays this much history in about 20 MB of memory. */
export const HISTORY_BYTES_MAX = 4 * 1024 * 1024

/** Creates a file that no other process is writing, with a name that LevelDB regards as its own temporary file. */
async function createTemporary(directory: string): Promise<{ readonly path: string; readonly file: FileHandle }> {
  for (let number = 1; ; number++) {
    const path = join(directory, `${String(number).padStart(6, '0')}.dbtmp`)
    try {
      return { path, file: await open(path, 'wx', modesIn(directory).file) }
    } catch (error) {
      if (codeOf(error) !== 'EEXIST') throw error
    }
  }
}

/**
 * Replaces a manifest by its snapshot if its history is long. After a failure, the manifest is unchanged.
 * @param requireUnlocked resolves only if LevelDB's lock was free during the call
 * @throws {StoreError} STORE_DIRECTORY_LOCKED if the manifest has changed since it was read
 * @throws errors from `requireUnlocked` or from the file system
 */
export async function dropHistory(
  directory: string,
  { name, bytes, snapshot }: LevelManifest,
  requireUnlocked: () => Promise<void>
): Promise<void> {
  if (bytes - snapshot.length <= HISTORY_BYTES_MAX) return
  await requireUnlocked()
  const manifest = join(directory, name)
  if ((await stat(manifest)).size !== bytes) throw lockedError(directory, false)
  const { path, file } = await createTemporary(directory)
  try {
    try {
      await file.writeFile(snapshot)
      await syncFile(file)
    } finally {
      await file.close()
    }
    // A killed process may have recorded a table without making its name durable.
    await syncDirectory(directory)
    await rename(path, manifest)
  } catch (error) {
    await Promise.allSettled([rm(path)])
    throw error
  }
}
