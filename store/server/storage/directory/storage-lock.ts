/**
 * Decides whether a storage function's directory needs a lock. A plugin may treat `directory` as an arbitrary name, and
 * in-memory databases may all be given the same one, so its directory is locked only once it has the files of a store.
 *
 * The caller owns the lock.
 */
import type { Log, StorageFactory } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { createDirectory, DirectorySyncError, USES_DIRECTORY } from '../../../base/files.ts'
import { diskMessage } from '../base/disk-errors.ts'
import { DirectoryLock } from '../locks/directory-lock.ts'
import { storeFilesIn } from './engine-guard.ts'

/**
 * Call it before `storage`. If it returns undefined, call it again once the store exists.
 * @throws {StoreError} STORE_DIRECTORY_LOCKED, STORE_DIRECTORY_INVALID
 */
export async function lockIfUsed(
  storage: StorageFactory,
  directory: string,
  log: Log
): Promise<DirectoryLock | undefined> {
  const isUsed = storeFilesIn(directory).length > 0 || (USES_DIRECTORY in storage && canCreate(directory))
  return isUsed ? await DirectoryLock.take(directory, log) : undefined
}

function canCreate(directory: string): boolean {
  try {
    createDirectory(directory)
    return true
  } catch (cause) {
    if (cause instanceof DirectorySyncError)
      throw new StoreError('STORE_DIRECTORY_INVALID', `cannot create ${directory}: ${diskMessage(cause)}`, { cause })
    // The engine meets any other error too, and explains it.
    return false
  }
}
