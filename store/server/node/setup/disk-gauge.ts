/** Measures the size of a data directory, and the capacity of its file system. */
import type { Stats } from 'node:fs'
import { lstat, readdir, stat, statfs } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { codeOf } from '../../../base/files.ts'
import type { DiskGauge } from '../../partitions/disk/disk-monitor.ts'

/** The unit of `Stats.blocks`. */
const BLOCK_BYTES = 512
/** The number of subdirectory levels that are counted. */
const DEPTH_MAX = 4
/**
 * The number of concurrent `lstat` calls. The storage engine uses the same thread pool, and must not queue behind
 * thousands of them.
 */
const FILES_AT_ONCE = 64
/** The maximum number of files that are examined to decide whether a storage plugin uses a directory. */
const PROBED_FILES_MAX = 10_000
/** Some file systems round modification times down to a multiple of this. */
const TIME_RESOLUTION_MS = 2000

/** Returns undefined for a file that has just been deleted, or that belongs to another user, such as `lost+found`. */
async function unlessInaccessible<Result>(operation: Promise<Result>): Promise<Result | undefined> {
  try {
    return await operation
  } catch (error) {
    if (['ENOENT', 'EACCES', 'EPERM'].includes(codeOf(error) ?? '')) return undefined
    throw error
  }
}

async function* filesIn(directory: string, depth: number): AsyncGenerator<Stats> {
  const names = (await unlessInaccessible(readdir(directory))) ?? []
  for (let first = 0; first < names.length; first += FILES_AT_ONCE) {
    const paths = names.slice(first, first + FILES_AT_ONCE).map(name => join(directory, name))
    for (const [index, stats] of (await Promise.all(paths.map(path => unlessInaccessible(lstat(path))))).entries()) {
      if (stats?.isFile() === true) yield stats
      else if (stats?.isDirectory() === true && depth < DEPTH_MAX) yield* filesIn(paths[index]!, depth + 1)
    }
  }
}

/** The files at or below a path. Symbolic links are not followed, except for the path itself. */
async function* filesAt(path: string): AsyncGenerator<Stats> {
  const stats = await stat(path)
  if (stats.isDirectory()) yield* filesIn(path, 0)
  else if (stats.isFile()) yield stats
}

/**
 * Returns a gauge for a directory, or undefined if its file system reports no size, like ramfs and some FUSE file
 * systems.
 */
export async function openDiskGauge(directory: string): Promise<DiskGauge | undefined> {
  const path = resolve(directory)
  const gauge: DiskGauge = {
    async capacity() {
      // The unit is `frsize`. `bsize` is the preferred transfer size, which on virtiofs is 256 times as large.
      const { blocks, bavail, frsize } = await statfs(path)
      return { totalBytes: blocks * frsize, freeBytes: bavail * frsize }
    },
    async usedBytes() {
      let bytes = 0
      for await (const { blocks } of filesAt(path)) bytes += blocks * BLOCK_BYTES
      return bytes
    }
  }
  // If this first measurement fails, return the gauge anyway: the disk monitor retries and logs the error.
  return (await gauge.capacity().then(
    ({ totalBytes }) => totalBytes > 0,
    () => true
  ))
    ? gauge
    : undefined
}

/**
 * Like `openDiskGauge`, for a storage plugin, whose `directory` can be any name. The name counts as a path only if the
 * plugin has just written a file there. Otherwise an in-memory database would refuse writes whenever its name happened
 * to match a directory on a full disk.
 * @param openedAtMs the wall-clock time just before the storage was opened
 */
export async function openPluginDiskGauge(directory: string, openedAtMs: number): Promise<DiskGauge | undefined> {
  let probed = 0
  try {
    for await (const { mtimeMs } of filesAt(resolve(directory))) {
      if (mtimeMs >= openedAtMs - TIME_RESOLUTION_MS) return await openDiskGauge(directory)
      if (++probed === PROBED_FILES_MAX) break
    }
  } catch (error) {
    // A system error means that the name is not a path: it does not exist, is too long, or has invalid characters.
    if (codeOf(error) === undefined) throw error
  }
  return undefined
}
