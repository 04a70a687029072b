/** The file operations that the files of a backup have in common. */
import { join } from 'node:path'
import { createSystemRandom } from '../../membership/environment/index.ts'
import { StoreError } from '../base/errors.ts'
import { codeOf } from '../base/files.ts'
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
    const fault = verb === 'read' ? faultOf(cause as NodeJS.ErrnoException) : undefined
    if (fault !== undefined) throw damaged(path, `cannot be read: ${fault}`)
    const isFull = codeOf(cause) === 'ENOSPC' || codeOf(cause) === 'EDQUOT'
    const reason = isFull ? `the disk is full (${codeOf(cause)})` : (cause as Error).message
    throw new StoreError('BACKUP_IO_FAILED', `cannot ${verb} ${path}: ${reason}`, { cause })
  }
}

/** Linux file systems report a wrong checksum or a corrupt inode with these numbers, which Node.js does not name. */
const CORRUPTION_ERRNOS: ReadonlyMap<unknown, string> = new Map([
  [-74, 'EBADMSG'],
  [-117, 'EUCLEAN']
])

/** Describes an error of the medium. Unlike a missing permission, the user cannot fix it. */
function faultOf({ code, errno }: NodeJS.ErrnoException): string | undefined {
  if (code === 'EIO') return 'the disk reports an I/O error (EIO)'
  const name = process.platform === 'linux' ? CORRUPTION_ERRNOS.get(errno) : undefined
  return name === undefined ? undefined : `the file system reports corruption (${name})`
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
