/**
 * Creates files and directories with the modes of file-modes.ts, and makes them durable. The modes of existing files
 * and directories are never changed.
 */
import {
  closeSync,
  existsSync,
  fdatasync,
  fsync,
  fsyncSync,
  mkdirSync,
  openSync,
  readSync,
  rmdirSync,
  writeSync
} from 'node:fs'
import { type FileHandle, open } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { promisify } from 'node:util'
import { modesIn } from './file-modes.ts'

/**
 * Errors from directories that cannot be synced: network shares, folders that a Windows host shares with a container,
 * read-only file systems, and directories that this process may write to but not list.
 */
const NO_DIRECTORY_SYNC: readonly unknown[] = Object.freeze(['EINVAL', 'ENOTSUP', 'EBADF', 'EROFS', 'EPERM', 'EACCES'])

const REWRITE_CHUNK_BYTES = 1024 * 1024

/** Marks a storage function that always keeps its files in its directory, which a node can therefore lock in advance. */
export const USES_DIRECTORY: unique symbol = Symbol.for('coterie.usesDirectory')

/** Marks a storage function with `USES_DIRECTORY`. */
export const usingDirectory = <Database>(storage: (directory: string) => Database): typeof storage =>
  Object.assign(storage, { [USES_DIRECTORY]: true })

/** The `code` of a thrown value, such as 'ENOENT'. */
export const codeOf = (error: unknown): string | undefined => (error as NodeJS.ErrnoException | undefined)?.code

/**
 * Replaces `handle.sync()`, which throws under Yarn's Plug'n'Play. `handle.close()` does not wait for it, so the caller
 * must.
 */
export const syncFile = ({ fd }: FileHandle): Promise<void> => promisify(fsync)(fd)

/** Like `syncFile`, but replaces `handle.datasync()`. */
export const syncFileData = ({ fd }: FileHandle): Promise<void> => promisify(fdatasync)(fd)

/** Makes the names in a directory durable. Windows cannot sync a directory, and NTFS journals its changes. */
export async function syncDirectory(path: string): Promise<void> {
  if (process.platform === 'win32') return
  let handle
  try {
    handle = await open(path, 'r')
    await syncFile(handle)
  } catch (error) {
    if (!NO_DIRECTORY_SYNC.includes(codeOf(error))) throw error
  } finally {
    await handle?.close()
  }
}

/** Like `syncDirectory`, but blocks. */
export function syncDirectorySync(path: string): void {
  if (process.platform === 'win32') return
  let descriptor
  try {
    descriptor = openSync(path, 'r')
    fsyncSync(descriptor)
  } catch (error) {
    if (!NO_DIRECTORY_SYNC.includes(codeOf(error))) throw error
  } finally {
    if (descriptor !== undefined) closeSync(descriptor)
  }
}

/**
 * Makes the contents of a file durable by writing them again, in place. After a failed sync, Linux returns the lost
 * bytes from its cache until it evicts them, and another sync alone would not write them.
 */
export function rewriteFile(path: string): void {
  const descriptor = openSync(path, 'r+')
  try {
    const chunk = Buffer.allocUnsafe(REWRITE_CHUNK_BYTES)
    for (let offset = 0, count; (count = readSync(descriptor, chunk, 0, chunk.length, offset)) > 0;)
      offset += writeSync(descriptor, chunk, 0, count, offset)
    fsyncSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
}

/** A new directory could not be made durable. */
export class DirectorySyncError extends Error {
  readonly code: string | undefined

  constructor(parent: string, cause: unknown) {
    super(`cannot sync ${parent}: ${(cause as Error).message}`, { cause })
    this.code = codeOf(cause)
  }
}

/**
 * Durably creates a directory and its parents, unless they exist.
 * @throws {DirectorySyncError} after removing them again, because the next call would take them for durable
 */
export function createDirectory(directory: string): void {
  const path = resolve(directory)
  const first = mkdirSync(path, { recursive: true, mode: existsSync(path) ? undefined : modesIn(path).directory })
  if (first === undefined) return
  const created: string[] = []
  for (let next = path; next.length >= first.length; next = dirname(next)) created.push(next)
  for (const parent of created.map(dirname)) {
    try {
      syncDirectorySync(parent)
    } catch (cause) {
      removeEmpty(created)
      throw new DirectorySyncError(parent, cause)
    }
  }
}

function removeEmpty(directories: readonly string[]): void {
  try {
    for (const directory of directories) rmdirSync(directory)
  } catch {
    // Another node has begun to use the directory, or the disk has failed. The caller reports the earlier error.
  }
}

/** Durably creates an empty file, unless it exists. A library that opens it later keeps its mode. */
export function createFile(path: string): void {
  createDirectory(dirname(path))
  try {
    // An existing file must not be opened: closing it would release this process's POSIX locks on it.
    if (!existsSync(path)) closeSync(openSync(path, 'wx', modesIn(dirname(path)).file))
  } catch (error) {
    if (codeOf(error) !== 'EEXIST') throw error
  }
  syncDirectorySync(dirname(path))
}
