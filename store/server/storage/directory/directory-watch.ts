/**
 * Notices that a running node's directory was deleted, emptied or replaced. Writes to open files keep succeeding after
 * that, but no restart would find them. The deletion of a single file may go unnoticed until the next start.
 *
 * A directory that was only moved has lost nothing. If another directory appears at its old path, however, the node must
 * stop, because its engine would create and delete files in there.
 *
 * Owns: a timer and a file descriptor, until `stop`.
 */
import { closeSync, existsSync, fstatSync, openSync, statSync } from 'node:fs'
import { join } from 'node:path'
import type { CancelTimer, Clock, Log } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { codeOf } from '../../../base/files.ts'
import type { DirectoryLock } from '../locks/directory-lock.ts'
import { ENGINE_MARKER, storeFilesIn } from './engine-guard.ts'

const INTERVAL_MS = 500
/** A check may be delayed by this much, to share a wakeup with another timer. */
const SLACK_MS = 1000
const MISSING_CODES: readonly unknown[] = Object.freeze(['ENOENT', 'ENOTDIR', 'ESTALE'])

const PROBLEMS = Object.freeze({
  moved: 'was moved while the node ran: restart the node with the new path',
  replaced: 'was moved away and replaced while the node ran: restart the node on the directory that has its data',
  deleted:
    'was deleted or emptied while the node ran, and its data is gone: start the node on an empty directory with a ' +
    'seed, and it will copy its data from the other nodes. If there are none, restore a backup'
})

export interface DirectoryWatchComponents {
  readonly clock: Clock
  readonly log: Log
  readonly lock: DirectoryLock
  readonly failed: (error: Error) => void
}

export class DirectoryWatch {
  readonly #components: DirectoryWatchComponents
  /** The inodes of the store's main files, by name. One is enough, since a refused engine may have left the others. */
  readonly #inodes = new Map<string, bigint>()
  /** Keeps one of the store's files open, so that its inode is not reused, and its links can be counted. */
  #descriptor: number | undefined
  #hasWarned = false
  /** The failure that this watch has reported itself. */
  #reported: Error | undefined
  #cancel: CancelTimer = () => {}

  constructor(components: DirectoryWatchComponents) {
    this.#components = components
  }

  /** Call it once the store is open. */
  start(): void {
    const { path } = this.#components.lock
    const names = storeFilesIn(path)
    const isInert = (name: string): boolean => name === ENGINE_MARKER || name === 'CURRENT'
    // Database files must not be opened: closing them would release the engine's POSIX locks.
    const inert = names.find(isInert)
    if (inert !== undefined) this.#descriptor = openSync(join(path, inert), 'r')
    // The marker stands in for the files of an unknown engine, and for CURRENT, which RocksDB replaces while it runs.
    for (const name of names.every(isInert) ? names : names.filter(name => name !== ENGINE_MARKER))
      this.#inodes.set(name, statSync(join(path, name), { bigint: true }).ino)
    this.#schedule()
  }

  stop(): void {
    this.#cancel()
    this.#inodes.clear()
    if (this.#descriptor !== undefined) closeSync(this.#descriptor)
    this.#descriptor = undefined
  }

  /** True if nothing more may be written, because it would be lost or land in another directory. */
  isLost(): boolean {
    const problem = this.#problem()
    return problem !== undefined && problem !== 'moved'
  }

  /** If the directory is no longer in its place, returns an error that says so instead of the node's `failure`. */
  explain(failure: Error): Error {
    const problem = this.#problem()
    if (problem === undefined || failure === this.#reported) return failure
    if (!['STORE_FAILED', 'STORE_DIRECTORY_DAMAGED'].includes(codeOf(failure) ?? '')) return failure
    // The failure must not become the cause: a file that was not found would be recorded as damage.
    return Object.assign(this.#errorOf(problem), { symptom: failure.message })
  }

  #errorOf(problem: keyof typeof PROBLEMS): StoreError {
    return new StoreError('STORE_FAILED', `the data directory ${this.#components.lock.path} ${PROBLEMS[problem]}`)
  }

  #schedule(): void {
    this.#cancel = this.#components.clock.setTimer(INTERVAL_MS, () => this.#check(), SLACK_MS)
  }

  #check(): void {
    const { log, lock, failed } = this.#components
    const problem = this.#problem()
    if (problem !== undefined && problem !== 'moved') return failed((this.#reported = this.#errorOf(problem)))
    this.#schedule()
    if (problem === 'moved' && !this.#hasWarned)
      log.warn(
        { directory: lock.path, next: 'move it back, or restart the node with the new path' },
        'the data directory was moved: the node stops when its storage engine has to open a file'
      )
    this.#hasWarned = problem === 'moved'
  }

  #problem(): keyof typeof PROBLEMS | undefined {
    const { lock } = this.#components
    if (this.#inodes.size === 0 || this.#isAt(lock.path)) return undefined
    const isTaken = existsSync(lock.path)
    const current = lock.locate()
    const exists = current === lock.path ? !isTaken && this.#hasLinks() : this.#isAt(current)
    // Another process may have moved the directory again during these checks.
    if (this.#isAt(lock.path) || lock.locate() !== current) return undefined
    if (!exists) return 'deleted'
    return isTaken ? 'replaced' : 'moved'
  }

  #isAt(directory: string): boolean {
    return [...this.#inodes].some(([name, inode]) =>
      unlessMissing(() => statSync(join(directory, name), { bigint: true }).ino === inode)
    )
  }

  #hasLinks(): boolean {
    return unlessMissing(() => this.#descriptor === undefined || fstatSync(this.#descriptor).nlink > 0)
  }
}

/** Other errors, such as a lost permission, prove nothing. The next read or write that they affect reports them. */
function unlessMissing(exists: () => boolean): boolean {
  try {
    return exists()
  } catch (error) {
    return !MISSING_CODES.includes(codeOf(error))
  }
}
