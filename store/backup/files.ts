/** The file operations that the files of a backup have in common. */
import { join } from 'node:path'
import { createSystemRandom } from '../../membership/environment/index.ts'
import { StoreError } from '../errors.ts'
import { codeOf } from '../files.ts'
import { damaged } from './damage.ts'

/**
 * Runs a file operation, and converts a system error to an error that names the file.
 * @throws {StoreError} BACKUP_IO_FAILED; BACKUP_DAMAGED
 */
export async function onFile<T>(verb: 'read' | 'write', path: string, operation: () => Promise<T>): Promise<T> {
  try {
    return await operation()
  } catch (cause) {
    if (cause instanceof StoreError || codeOf(cause) === undefined) throw cause
    // A bad sector. Unlike a missing permission, the user cannot fix it.
    if (verb === 'read' && codeOf(cause) === 'EIO')
      throw damaged(path, 'cannot be read: the disk reports an I/O error (EIO)')
    const isFull = codeOf(cause) === 'ENOSPC' || codeOf(cause) === 'EDQUOT'
    const reason = isFull ? `the disk is full (${codeOf(cause)})` : (cause as Error).message
    throw new StoreError('BACKUP_IO_FAILED', `cannot ${verb} ${path}: ${reason}`, { cause })
  }
}

/** Resolves to undefined if the operation fails because a path does not exist. */
export async function ifExists<T>(operation: Promise<T>): Promise<T | undefined> {
  try {
    return await operation
  } catch (error) {
    if (codeOf(error) === 'ENOENT' || codeOf(error) === 'ENOTDIR') return undefined
    throw error
  }
}

/** A unique name for a file that is renamed once it is complete. */
export const temporaryPath = (directory: string): string => join(directory, `${createSystemRandom().id()}.partial`)

export const isTemporaryName = (name: string): boolean => /^[\da-f]{32}\.partial$/.test(name)
