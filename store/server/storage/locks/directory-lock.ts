/**
 * Locks a data directory before a storage engine opens it, so that a refused start changes no byte of it (rule S22).
 *
 * The engines' own locks are not enough. SQLite and LMDB admit several processes. LevelDB replaces its info log before
 * it takes its lock, and loses that lock when any code in the process opens and closes the file `LOCK`.
 *
 * The lock has two parts, and neither leaves a file behind. A socket named after the directory's inode excludes other
 * threads and processes on every system (socket-lock.ts). A flock also excludes other containers (file-lock.ts).
 *
 * Owns: the sockets, and a descriptor of the directory, which also keeps a new directory from reusing its inode.
 */
import { closeSync, fstatSync, openSync, readlinkSync, realpathSync } from 'node:fs'
import type { Log } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { diskMessage } from '../base/disk-errors.ts'
import { tryFlock } from './file-lock.ts'
import { lockName, tryLockName, type Unlock } from './socket-lock.ts'

export function lockedError(directory: string, isThisProcess: boolean, cause?: unknown): StoreError {
  return new StoreError(
    'STORE_DIRECTORY_LOCKED',
    `another ${isThisProcess ? 'node in this process' : 'process'} has ${directory} open: stop it first, ` +
      'or give this node a directory of its own',
    { cause }
  )
}

export class DirectoryLock {
  /** The directory's real path when it was locked. */
  readonly path: string
  /** Identifies the directory on this machine, under any path. */
  readonly inode: string
  readonly #unlocks: Unlock[] = []
  #descriptor: number | undefined

  /**
   * Locks an existing directory, without waiting.
   * @throws {StoreError} STORE_DIRECTORY_LOCKED, STORE_DIRECTORY_INVALID
   */
  static async take(directory: string, log: Log): Promise<DirectoryLock> {
    let lock: DirectoryLock | undefined
    try {
      lock = new DirectoryLock(directory)
      await lock.#acquire(directory, log)
      return lock
    } catch (cause) {
      await lock?.release()
      if (cause instanceof StoreError) throw cause
      const message = `cannot open ${directory}: ${diskMessage(cause as Error)}`
      throw new StoreError('STORE_DIRECTORY_INVALID', message, { cause })
    }
  }

  private constructor(directory: string) {
    this.path = realpathSync(directory)
    this.#descriptor = openSync(this.path, 'r')
    const { dev, ino } = fstatSync(this.#descriptor, { bigint: true })
    // Some network file systems have no inode numbers.
    this.inode = ino === 0n ? this.path : `${dev}:${ino}`
  }

  async #acquire(directory: string, log: Log): Promise<void> {
    // The first name only tells the user where to look for the other node.
    for (const isThisProcess of [true, false]) {
      const unlock = await tryLockName(lockName(isThisProcess ? `${this.inode} ${process.pid}` : this.inode))
      if (unlock === undefined) throw lockedError(directory, isThisProcess)
      this.#unlocks.unshift(unlock)
    }
    if (process.platform !== 'linux') return
    const result = await tryFlock(this.#descriptor!)
    if (result === false) throw lockedError(directory, false)
    if (result instanceof Error)
      log.info(
        { directory, reason: result.message },
        'flock is not available, so only the storage engine locks the data directory against other containers'
      )
  }

  /** Returns the directory's current path. Only Linux can follow a rename; other systems return `path`. */
  locate(): string {
    if (process.platform !== 'linux' || this.#descriptor === undefined) return this.path
    try {
      // The path of a deleted directory gets a suffix, so it never leads into a successor.
      return readlinkSync(`/proc/self/fd/${this.#descriptor}`)
    } catch {
      // `/proc` is not mounted.
      return this.path
    }
  }

  /** Resolves when another node can take the lock. */
  async release(): Promise<void> {
    if (this.#descriptor !== undefined) closeSync(this.#descriptor)
    this.#descriptor = undefined
    await Promise.all(this.#unlocks.splice(0).map(unlock => unlock()))
  }
}
