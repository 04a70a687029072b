/**
 * Refuses a directory that was written by a different storage engine. The configured engine would see no data in it, so
 * the node would start empty and might bootstrap a second cluster.
 *
 * A directory is refused if its database has no identity record, and the directory contains either the marker file or
 * the files of a known engine that the configured engine does not use. A node writes the marker next to a storage
 * plugin's files once the identity exists. A plugin may treat `directory` as an arbitrary name, so the only way to tell
 * whether it uses that path is to see which files change while it writes.
 *
 * Owns: the marker file.
 */
import { existsSync } from 'node:fs'
import { chmod, lstat, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { type Database, readRecord } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { modesIn, OTHERS_ENTER, SETGID } from '../../../base/file-modes.ts'
import { syncDirectory } from '../../../base/files.ts'
import { diskMessage } from '../base/disk-errors.ts'
import { identityKey } from '../base/layout.ts'
import { segmentName } from '../segments/segment-store.ts'

export const ENGINE_MARKER = 'STORAGE-PLUGIN'
const MARKER_TEXT =
  'This directory holds a Coterie store, written by a storage plugin. This file keeps other engines from taking it for empty.\n'
/** Limits on the search for files that a plugin writes. */
const DEPTH_MAX = 2
const FILES_MAX = 10_000

interface Engine {
  readonly name: string
  /** A file that every directory of this engine has. */
  readonly sign: string
  /** Matches the files that the engine writes to. */
  readonly files: RegExp
}

const LEVEL_FILES = /^(?:CURRENT|MANIFEST-\d+|\d+\.log)$/
/**
 * Old directories have no marker, so the engines in `store/engines` are recognized by their files. RocksDB uses the
 * same file names as LevelDB.
 */
const ENGINES: readonly Engine[] = Object.freeze([
  { name: 'SQLite', sign: 'data.sqlite', files: /^data\.sqlite/ },
  { name: 'LMDB', sign: 'data.lmdb', files: /^data\.lmdb/ },
  { name: 'LevelDB or RocksDB', sign: 'CURRENT', files: LEVEL_FILES }
])

/** Lists the files which show that a directory has a store. */
export const storeFilesIn = (directory: string): string[] =>
  [ENGINE_MARKER, ...ENGINES.map(({ sign }) => sign)].filter(name => existsSync(join(directory, name)))

export interface EngineGuard {
  /**
   * Call it after the database has been opened and self-tested, and before the identity is created.
   * @throws {StoreError} STORE_DIRECTORY_INVALID
   */
  check(database: Database): Promise<void>
  /**
   * Call it once the database has an identity.
   * @throws {StoreError} STORE_DIRECTORY_INVALID
   */
  mark(): Promise<void>
}

/** Maps each directory entry to a fingerprint that changes when anything in or below the entry is written. */
type Stamps = ReadonlyMap<string, string>

/**
 * Returns an empty map if the directory cannot be listed. It may not be a real path, and if it is, the engine reports
 * the error.
 */
async function stampsIn(directory: string, depth = 0, budget = { files: FILES_MAX }): Promise<Stamps> {
  const names = (await readdir(directory).catch(() => [])).sort()
  const stamps = new Map<string, string>()
  for (const name of names) {
    const stats =
      budget.files-- > 0 ? await lstat(join(directory, name), { bigint: true }).catch(() => undefined) : undefined
    const below =
      stats?.isDirectory() === true && depth < DEPTH_MAX ? await stampsIn(join(directory, name), depth + 1, budget) : []
    stamps.set(name, `${stats?.size} ${stats?.mtimeNs} ${[...below].join()}`)
  }
  return stamps
}

const changed = (before: Stamps, after: Stamps): string[] =>
  [...after.keys()].filter(name => after.get(name) !== before.get(name))

function refuse(directory: string, engine: string, evidence: string): never {
  throw new StoreError(
    'STORE_DIRECTORY_INVALID',
    `${directory} was written by another storage engine, ${engine} (it has the file ${evidence}): ` +
      'start the node with the storage that wrote it. To change engines, start a node with an empty directory, and drain the old one'
  )
}

/** @param isUsed whether the configured engine uses files that match the pattern */
function refuseOthers(directory: string, names: readonly string[], isUsed: (files: RegExp) => boolean): void {
  const other = ENGINES.find(({ sign, files }) => names.includes(sign) && !isUsed(files))
  if (other !== undefined) refuse(directory, other.name, other.sign)
  if (hasMarkedData(names)) refuse(directory, 'a plugin', ENGINE_MARKER)
}

/** A marker without other files does not count: it is left behind when a user deletes the database to start over. */
const hasMarkedData = (names: readonly string[]): boolean =>
  names.includes(ENGINE_MARKER) && names.some(name => name !== ENGINE_MARKER && name !== 'lost+found')

const hasStore = async (database: Database): Promise<boolean> => (await readRecord(database, identityKey)) !== undefined

const changeMarker = (directory: string, change: (path: string) => Promise<void>): Promise<void> =>
  writeTo(directory, () => change(join(directory, ENGINE_MARKER)))

async function writeTo(directory: string, write: () => Promise<void>): Promise<void> {
  try {
    await write()
  } catch (cause) {
    throw new StoreError('STORE_DIRECTORY_INVALID', `cannot write to ${directory}: ${diskMessage(cause as Error)}`, {
      cause
    })
  }
}

/**
 * Removes a marker whose database is gone. Otherwise, if this process exits before it creates an identity, the marker
 * would block the next start.
 */
async function removeStaleMarker(directory: string, names: readonly string[]): Promise<void> {
  if (names.includes(ENGINE_MARKER) && !hasMarkedData(names))
    await changeMarker(directory, path => rm(path, { force: true }))
}

/** Restricts the mode of the directory or file that a plugin has just created. */
async function restrictNewPath(path: string): Promise<void> {
  const stats = await lstat(path)
  // A user who is not in the group loses the setgid bit with any chmod.
  if ((stats.mode & SETGID) !== 0 && ((await stat(dirname(path))).mode & OTHERS_ENTER) === 0) return
  const { directory, file } = modesIn(dirname(path))
  await chmod(path, stats.mode & (stats.isDirectory() ? directory | SETGID : file))
}

/**
 * Returns the guard for the default storage. Call it before the database is opened.
 * @throws {StoreError} STORE_DIRECTORY_INVALID
 */
export async function guardLevelDirectory(directory: string): Promise<EngineGuard> {
  const names = await readdir(directory).catch((): string[] => [])
  const check = (): void => {
    refuseOthers(directory, names, files => files === LEVEL_FILES)
  }
  // LevelDB would report the manifest of RocksDB as damaged.
  const options = names.find(name => /^OPTIONS-\d+$/.test(name))
  if (options !== undefined && names.includes('IDENTITY')) refuse(directory, 'RocksDB', options)
  // Refuse before opening, so that no empty database is left behind.
  if (!names.some(name => name === 'CURRENT' || name.startsWith('MANIFEST-'))) check()
  await removeStaleMarker(directory, names)
  return {
    async check(database) {
      if (!(await hasStore(database))) check()
    },
    mark: async () => {}
  }
}

/**
 * Returns the guard for a storage plugin. Call it before the database is opened.
 * @throws {StoreError} STORE_DIRECTORY_INVALID
 */
export async function guardPluginDirectory(directory: string): Promise<EngineGuard> {
  const path = resolve(directory)
  const isNew = !existsSync(path)
  const atStart = await stampsIn(path)
  const names = [...atStart.keys()]
  await removeStaleMarker(path, names)
  let atCheck = atStart
  return {
    async check(database) {
      // A plugin need not use the path at all, and some file systems have no modes.
      if (isNew) await Promise.allSettled([restrictNewPath(path)])
      atCheck = await stampsIn(path)
      if (await hasStore(database)) return
      // The plugin may have created the path in an earlier start that failed here.
      if (existsSync(path)) await writeTo(dirname(path), () => syncDirectory(dirname(path)))
      // Only the default storage creates segment files. Changes to its other files prove nothing, since it may be
      // running.
      const segment = names.includes('CURRENT')
        ? names.find(name => name === segmentName(Number.parseInt(name)))
        : undefined
      if (segment !== undefined) refuse(directory, 'LevelDB', segment)
      refuseOthers(directory, names, files => changed(atStart, atCheck).some(name => files.test(name)))
    },
    async mark() {
      // Require a change during both phases of the node's writes, because unrelated programs may be writing to the
      // directory that was given to an in-memory engine.
      if (
        hasMarkedData(names) ||
        changed(atStart, atCheck).length === 0 ||
        changed(atCheck, await stampsIn(path)).length === 0
      )
        return
      await changeMarker(path, async marker => {
        await writeFile(marker, MARKER_TEXT, { mode: modesIn(path).file })
        await syncDirectory(path)
      })
    }
  }
}
