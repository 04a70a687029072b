/**
 * The default storage: LevelDB with extra safeguards. It checks the directory before opening it (level-directory.ts,
 * level-tables.ts), keeps LevelDB's own files from growing old (manifest-history.ts, info-log.ts), keeps reads from
 * undoing writes (snapshot-guard.ts), and retries writes that fail because no file descriptor is free.
 *
 * LevelDB starts a new log every 16 MiB. If it cannot open that log, it has written none of the batch, so a retry is
 * safe. If it cannot open a table in the background, however, it fails all later writes until it is reopened. The
 * retries then time out and the node stops.
 *
 * A LevelDB iterator skips unreadable tables and blocks, and reports the error only when it reaches its end. Here an
 * iterator that is closed early also reports the error, so that an incomplete result is never mistaken for a complete
 * result.
 *
 * Owns: the file descriptors that it briefly reserves before LevelDB opens.
 */
import { closeSync, existsSync, openSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { createRequire } from 'node:module'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Level } from 'level'
import { createRealClock, type Database, type StorageFactory } from '../../../../membership/environment/index.ts'
import { threadPool } from '../base/thread-pool.ts'
import { StoreError } from '../../../base/errors.ts'
import { codeOf, createDirectory, usingDirectory } from '../../../base/files.ts'
import { LOG_BYTES } from '../base/batch-chain.ts'
import { damaged } from '../base/checksum.ts'
import { lockedError } from '../locks/directory-lock.ts'
import { isOpenForUpdate } from '../locks/open-files.ts'
import { diskMessage, isLockedByThisProcess, retryTransient } from '../base/disk-errors.ts'
import { whileHidden } from './foreign-files.ts'
import { InfoLog } from './info-log.ts'
import { checkLevelDirectory } from './level-directory.ts'
import type { LevelManifest } from './level-manifest.ts'
import { LevelModes } from './level-modes.ts'
import { addManifest, liveFiles, type Preview, type Previews, throughLinks } from './level-preview.ts'
import { type Pace, type TableDamage, tablesOf, type VerifiesTables, verifyLevelTables } from './level-tables.ts'
import type { BeforeOpen, ShowsClosedFiles } from './closed-database.ts'
import { dropHistory } from './manifest-history.ts'
import { guardSnapshots } from './snapshot-guard.ts'

/**
 * How many file descriptors must be free before LevelDB opens. That is more than enough for its lock, info log, log,
 * manifest and a few tables. LevelDB would silently skip a log that it could not open.
 */
const DESCRIPTORS_MIN = 16
/**
 * The most tables that LevelDB keeps open, which is the highest value that it accepts. With its default of 1,000, a
 * database of over 2 GB reloads a table's index and filter for most lookups. LevelDB maps the first 1,000 tables, and
 * gives the others at most a fifth of the process's file descriptors.
 */
const OPEN_TABLES_MAX = 50_000
/** The tables that are verified at once before an open: one per thread of Node.js's pool. */
const TABLES_AT_ONCE = 4

type Write<Options = unknown> = (options: Options) => Promise<void>

interface IteratorHooks {
  _next(): Promise<unknown>
  _nextv(size: number, options: object): Promise<unknown[]>
  _seek(target: Uint8Array, options: object): void
  _close(): Promise<void>
}

interface RangeOptions {
  readonly gt?: Uint8Array
  readonly gte?: Uint8Array
  readonly lt?: Uint8Array
  readonly lte?: Uint8Array
  readonly reverse?: boolean
  /** -1 for no limit. */
  readonly limit?: number
}

/** The private methods that abstract-level calls on an implementation. Its types omit them. */
interface LevelHooks {
  _open(options: object): Promise<void>
  _close(): Promise<void>
  _get(key: unknown, options: object): Promise<unknown>
  _getMany(keys: unknown[], options: object): Promise<unknown[]>
  compactRange(...range: unknown[]): Promise<void>
  getProperty(name: string): string
  _put(key: unknown, value: unknown, options: object): Promise<void>
  _del(key: unknown, options: object): Promise<void>
  _batch(operations: unknown[], options: object): Promise<void>
  _chainedBatch(): { _write: Write<object> }
  _iterator(options: RangeOptions): IteratorHooks
}

type HookedLevel = new (
  ...parameters: ConstructorParameters<typeof Level<Uint8Array, Uint8Array>>
) => Level<Uint8Array, Uint8Array> & LevelHooks

let level: { Level: HookedLevel } | undefined

/** Loads LevelDB on first use, so that a program that only connects needs no native code. */
function loadLevel(): HookedLevel {
  // File tracers follow this function only if it is stored in a variable.
  const load = createRequire(import.meta.url)
  return (level ??= load('level') as { Level: HookedLevel }).Level
}

const EMPTY = Buffer.alloc(0)
/** Sorts after every key in the database. */
const LAST = Buffer.alloc(8, 0xff)

/** Returns a seek target that puts an iterator at the end of its range. */
function endOf({ gt, gte, lt, lte, reverse = false }: RangeOptions): Uint8Array {
  if (lte !== undefined) return Buffer.concat([lte, Buffer.alloc(1)])
  return lt ?? gt ?? (reverse && gte !== undefined ? EMPTY : LAST)
}

/** Makes an iterator that is closed early seek to its end first, which is where LevelDB reports skipped tables. */
function reportingSkips(iterator: IteratorHooks, options: RangeOptions, isOpen: () => boolean): IteratorHooks {
  const next = iterator._next.bind(iterator)
  const nextv = iterator._nextv.bind(iterator)
  const close = iterator._close.bind(iterator)
  let ended = true
  let left = options.limit === undefined || options.limit < 0 ? Infinity : options.limit
  iterator._next = async () => {
    // If `next` throws, the caller has seen the error, and `_close` need not check again.
    ended = true
    const entry = await threadPool.own(next)
    ended = entry === undefined
    return entry
  }
  iterator._nextv = async (size, nextOptions) => {
    ended = true
    // Requesting one entry beyond the limit makes the iterator reach its end in the same thread pool call.
    const entries = await threadPool.own(() => nextv(size < left ? size : size + 1, nextOptions))
    left -= entries.length
    ended = entries.length === 0
    return entries
  }
  iterator._close = async () => {
    try {
      if (ended || !isOpen()) return
      if (left > 0) iterator._seek(endOf(options), {})
      await threadPool.own(() => nextv(1, {}))
    } finally {
      await close()
    }
  }
  return iterator
}

/** @throws {StoreError} STORE_DIRECTORY_INVALID if too few file descriptors are free */
function checkFreeDescriptors(directory: string): void {
  const taken: number[] = []
  try {
    while (taken.length < DESCRIPTORS_MIN) taken.push(openSync(directory, 'r'))
  } catch (cause) {
    throw new StoreError('STORE_DIRECTORY_INVALID', `cannot open ${directory}: ${diskMessage(cause as Error)}`, {
      cause
    })
  } finally {
    for (const descriptor of taken) closeSync(descriptor)
  }
}

/**
 * Verifies the tables of a database before it is opened, and describes the flipped bits that were corrected.
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED if a table has other damage
 */
async function requireIntactTables(
  directory: string,
  manifest: LevelManifest | undefined,
  pace: Pace
): Promise<string[]> {
  const found = await verifyLevelTables(directory, [...(manifest?.tables.keys() ?? [])], pace, TABLES_AT_ONCE)
  const remaining = found.find(({ isCorrected }) => !isCorrected)
  if (remaining !== undefined) throw damaged(`${directory}: ${remaining.message}`)
  return found.map(({ message }) => message)
}

/**
 * Takes and releases LevelDB's lock, and returns the error if that fails. The probe sets `errorIfExists` without
 * `createIfMissing`, so it cannot change any data. LevelDB checks these options under the lock, and their errors have no
 * code.
 */
async function probeLock(directory: string): Promise<Error | undefined> {
  if (!existsSync(join(directory, 'LOCK'))) return undefined
  const database = new (loadLevel())(directory, { createIfMissing: false, errorIfExists: true })
  try {
    await database.open()
  } catch (error) {
    const { cause } = error as Error
    return codeOf(cause) === undefined ? undefined : (cause as Error)
  }
  await database.close()
  return undefined
}

/** Returns true if a process has the database open. */
const isLocked = async (directory: string): Promise<boolean> => codeOf(await probeLock(directory)) === 'LEVEL_LOCKED'

/** @throws {StoreError} STORE_DIRECTORY_LOCKED, or LevelDB's error if it cannot tell */
async function requireUnlocked(directory: string): Promise<void> {
  const error = await probeLock(directory)
  if (error === undefined) return
  throw codeOf(error) === 'LEVEL_LOCKED' ? lockedError(directory, isLockedByThisProcess(error), error) : error
}

/**
 * Looks for LevelDB's own lock without changing a file. Earlier releases, other programs and other machines are visible
 * only by that lock.
 * @throws {StoreError} STORE_DIRECTORY_LOCKED
 */
export async function refuseIfLocked(directory: string): Promise<void> {
  const path = join(directory, 'LOCK')
  if (!existsSync(path)) return
  if (isOpenForUpdate(path)) throw lockedError(directory, true)
  if (await throughLinks(directory, async () => ['LOCK'], isLocked)) throw lockedError(directory, false)
}

async function previewLinks(links: string, manifest: LevelManifest, use: Preview): Promise<void> {
  await addManifest(links, manifest)
  const database = new (loadLevel())(links, { createIfMissing: false, writeBufferSize: LOG_BYTES })
  await database.open()
  try {
    await use(database as unknown as Database)
  } finally {
    await database.close()
  }
}

const inodeOf = (path: string): bigint | undefined =>
  existsSync(path) ? statSync(path, { bigint: true, throwIfNoEntry: false })?.ino : undefined

type LevelConstructor = new (...parameters: ConstructorParameters<HookedLevel>) => object

const defineStoreLevel = (): LevelConstructor =>
  class StoreLevel extends loadLevel() implements VerifiesTables, Previews, ShowsClosedFiles {
    correctedAtOpen: readonly string[] = []
    bytesVerifiedAtOpen = 0
    readonly #clock = createRealClock()
    #modes: LevelModes | undefined
    #infoLog: InfoLog | undefined
    #preview: Preview | undefined
    #beforeOpen: BeforeOpen | undefined
    #inode: bigint | undefined

    previewWith(check: Preview | undefined): void {
      this.#preview = check
    }

    beforeOpen(work: BeforeOpen): void {
      this.#beforeOpen = work
    }

    override async _open(options: object): Promise<void> {
      await refuseIfLocked(this.location)
      const pace: Pace = async bytes => {
        this.bytesVerifiedAtOpen += bytes
        await nextTurn()
      }
      const { foreign, manifest } = await checkLevelDirectory(this.location, () => isLocked(this.location), pace)
      createDirectory(this.location)
      checkFreeDescriptors(this.location)
      this.correctedAtOpen = await requireIntactTables(this.location, manifest, pace)
      const preview = this.#preview
      if (manifest !== undefined && preview !== undefined)
        await throughLinks(
          this.location,
          () => liveFiles(this.location, manifest, foreign),
          links => previewLinks(links, manifest, preview)
        )
      if (manifest !== undefined) await this.#beforeOpen?.({ directory: this.location, manifest, foreign })
      if (manifest !== undefined) await dropHistory(this.location, manifest, () => requireUnlocked(this.location))
      this.#modes = await LevelModes.before(this.location)
      await whileHidden(this.location, foreign, () => super._open(options))
      this.#inode = inodeOf(this.location)
      await this.#modes.start()
      this.#infoLog = new InfoLog(this.location)
      await this.#infoLog.start()
    }

    override async _close(): Promise<void> {
      await super._close()
      await this.#infoLog?.close()
      await this.#modes?.close()
    }

    async verifyTables(pace: Pace): Promise<TableDamage[]> {
      return await verifyLevelTables(this.location, tablesOf(this), pace)
    }

    /** Any write may start a new log and table, which LevelDB would create in whatever directory has its path now. */
    #write(write: () => Promise<void>): Promise<void> {
      return retryTransient(this.#clock, async () => {
        if ((inodeOf(this.location) ?? this.#inode) !== this.#inode)
          throw new StoreError('STORE_FAILED', `${this.location} was replaced by another directory`)
        await threadPool.own(write)
      })
    }

    override _get(key: unknown, options: object): Promise<unknown> {
      return threadPool.own(() => super._get(key, options))
    }

    override _getMany(keys: unknown[], options: object): Promise<unknown[]> {
      return threadPool.own(() => super._getMany(keys, options))
    }

    override compactRange(...range: unknown[]): Promise<void> {
      return threadPool.own(() => super.compactRange(...range))
    }

    override _put(key: unknown, value: unknown, options: object): Promise<void> {
      return this.#write(() => super._put(key, value, options))
    }

    override _del(key: unknown, options: object): Promise<void> {
      return this.#write(() => super._del(key, options))
    }

    override _batch(operations: unknown[], options: object): Promise<void> {
      return this.#write(() => super._batch(operations, options))
    }

    override _chainedBatch(): { _write: Write<object> } {
      const batch = super._chainedBatch()
      const write = batch._write.bind(batch)
      batch._write = options => this.#write(() => write(options))
      return batch
    }

    override _iterator(options: RangeOptions): IteratorHooks {
      return reportingSkips(super._iterator(options), options, () => this.status === 'open')
    }
  }

let StoreLevel: LevelConstructor | undefined

/**
 * Resolves a directory to its real path, which stays valid if the working directory changes. LevelDB detects a second
 * open within a process by comparing paths, so each directory must have a single path.
 */
function realPathOf(directory: string): string {
  const path = resolve(directory)
  try {
    return realpathSync(path)
  } catch {
    // The directory does not exist yet, or is inaccessible, which the open will report.
    return join(realpathSync(dirname(path)), basename(path))
  }
}

/**
 * The default storage plugin, which keeps a node's data in LevelDB.
 * @throws {StoreError} STORE_DIRECTORY_INVALID if the directory cannot be created
 */
export const levelStorage: StorageFactory = /* @__PURE__ */ usingDirectory(directory => {
  StoreLevel ??= defineStoreLevel()
  try {
    createDirectory(dirname(resolve(directory)))
    const database = new StoreLevel(realPathOf(directory), {
      keyEncoding: 'view',
      valueEncoding: 'view',
      writeBufferSize: LOG_BYTES,
      maxOpenFiles: OPEN_TABLES_MAX
    })
    return guardSnapshots(database as unknown as Database)
  } catch (cause) {
    throw new StoreError(
      'STORE_DIRECTORY_INVALID',
      `cannot create the directory of ${directory}: ${diskMessage(cause as Error)}`,
      { cause }
    )
  }
})
