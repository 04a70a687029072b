/**
 * Moves damaged data out of a directory, so that the node can start there with a new store ID.
 *
 * A node that has lost promises or acknowledged writes must not return under the same store ID, because its peers rely
 * on them. With a new ID it gets new replica slots and copies its data from the remaining replicas. Its old slots count
 * as lost.
 */
import { existsSync, mkdirSync, readdirSync, renameSync, rmdirSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { StoreError } from '../../../base/errors.ts'
import { modesIn } from '../../../base/file-modes.ts'
import { syncDirectorySync } from '../../../base/files.ts'
import { diskMessage } from '../base/disk-errors.ts'
import { ENGINE_MARKER } from './engine-guard.ts'
import { findForeignFiles, hasLevelName } from '../leveldb/foreign-files.ts'
import { segmentOfFile } from '../leveldb/segment-files.ts'

function unusedPath(prefix: string): string {
  let number = 1
  while (existsSync(`${prefix}${number}`)) number++
  return `${prefix}${number}`
}

/**
 * Lists the files to move. CURRENT comes first: without it the directory is reported as damaged, so an interrupted move
 * can never open as an older state.
 */
function filesOfStore(directory: string, names: readonly string[], engineFiles: readonly string[]): string[] {
  // Foreign files that cannot be hidden are moved too, since the node would refuse to start next to them.
  const foreign = new Set(
    findForeignFiles(directory, names, undefined)
      .filter(({ canHide }) => canHide)
      .map(({ name }) => name)
  )
  const isLevel = (name: string): boolean => hasLevelName(name) || name.toUpperCase() === 'CURRENT'
  const own = names.filter(
    name =>
      (isLevel(name) && !foreign.has(name)) || name === ENGINE_MARKER || segmentOfFile(directory, name) !== undefined
  )
  own.sort((a, b) => Number(b === 'CURRENT') - Number(a === 'CURRENT'))
  return [...engineFiles.filter(name => names.includes(name)), ...own]
}

/** Creates `target` and moves the first file into it. On failure, nothing has changed. */
function beginMove(directory: string, name: string | undefined, target: string): string {
  // The files may leave the only directory that keeps other users out.
  mkdirSync(target, { mode: modesIn(directory).directory & ~0o007 })
  try {
    if (name !== undefined) renameSync(join(directory, name), join(target, name))
  } catch (error) {
    rmdirSync(target)
    throw error
  }
  return target
}

/**
 * Moves the node's files to `DIRECTORY.damaged-N`. If that path cannot be created or is on another file system, as with
 * a mounted volume, it uses `DIRECTORY/damaged-N`. The directory itself, its owner and any unrelated files stay.
 * @param engineFiles the files of an engine other than the default, in the order in which to move them
 * @returns the new location of the files
 * @throws {StoreError} STORE_DIRECTORY_INVALID if they cannot be moved
 */
export function quarantine(path: string, engineFiles: readonly string[] = []): string {
  const directory = resolve(path)
  try {
    const [first, ...others] = filesOfStore(directory, readdirSync(directory), engineFiles)
    let target: string
    try {
      target = beginMove(directory, first, unusedPath(`${directory}.damaged-`))
    } catch {
      // If the parent directory was not the problem, this fails too and reports the real cause.
      target = beginMove(directory, first, unusedPath(join(directory, 'damaged-')))
    }
    for (const name of others) renameSync(join(directory, name), join(target, name))
    for (const changed of new Set([target, dirname(target), directory])) syncDirectorySync(changed)
    return target
  } catch (cause) {
    throw new StoreError(
      'STORE_DIRECTORY_INVALID',
      `cannot move the damaged store out of ${directory}: ${diskMessage(cause as Error)}`,
      { cause }
    )
  }
}
