/**
 * The option `--storage`, which selects a built-in storage engine by name, or a user's engine by the path of a module.
 *
 * The engines are imported on demand, so that the other commands start faster.
 */
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import type { StorageFactory } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import { messageOf, UsageError } from './command.ts'
import { suggestWord } from './text.ts'
import { isObject } from '../../base/module-exports.ts'
import { loadUserModule } from './user-module.ts'

interface BuiltInEngine {
  readonly name: string
  readonly title: string
  /** A file that every directory of this engine has. */
  readonly sign: string
  /** The engine's other files, for `--repair`. Undefined for the default engine, whose files `quarantine` knows. */
  readonly otherFiles?: readonly string[]
  readonly load: () => Promise<StorageFactory>
}

const LEVEL: BuiltInEngine = {
  name: 'level',
  title: 'LevelDB',
  sign: 'CURRENT',
  load: async () => (await import('../../server/storage/leveldb/level-storage.ts')).levelStorage
}

const ENGINES: readonly BuiltInEngine[] = [
  LEVEL,
  {
    name: 'sqlite',
    title: 'SQLite',
    sign: 'data.sqlite',
    otherFiles: ['data.sqlite-wal', 'data.sqlite-shm'],
    load: async () => (await import('../../engines/sqlite.ts')).sqliteStorage
  },
  {
    name: 'lmdb',
    title: 'LMDB',
    sign: 'data.lmdb',
    otherFiles: ['data.lmdb-lock'],
    load: async () => (await import('../../engines/lmdb.ts')).lmdbStorage
  }
]

export const ENGINE_NAMES = ENGINES.map(({ name }) => name)
const CHOICES = `${ENGINE_NAMES.join(', ')}, or the path of a module`
const EXPECTED_EXPORT =
  'export one function from a directory to an abstract-level database, such as export default directory => new MyLevel(directory)'

/**
 * Returns the built-in engine that a value of `--storage` names, or undefined if the value is the path of a module.
 * @throws {UsageError} if it is neither
 */
function builtInEngine(value: string): BuiltInEngine | undefined {
  const name = value.toLowerCase().replace(/^leveldb$/, 'level')
  const engine = ENGINES.find(engine => engine.name === name)
  if (engine !== undefined || /[./\\]/.test(value)) return engine
  const meant = suggestWord(name, ENGINE_NAMES)
  throw new UsageError(
    `--storage must be ${CHOICES}, not '${value}'${meant === undefined ? '' : `; did you mean ${meant}?`}`,
    'for example: --storage sqlite, or --storage ./my-engine.mjs'
  )
}

/**
 * Checks a value of `--storage` without running any user code.
 * @returns the path of the module, if it is one
 * @throws {UsageError}
 */
export function storageModuleOf(value: string | undefined): string | undefined {
  return value === undefined || builtInEngine(value) !== undefined ? undefined : value
}

/** The files that `--repair` moves for a built-in engine other than the default. The main file comes first. */
export function engineFilesOf(value: string | undefined): readonly string[] {
  const engine = value === undefined ? undefined : builtInEngine(value)
  return engine?.otherFiles === undefined ? [] : [engine.sign, ...engine.otherFiles]
}

/** The built-in engines whose files are in a directory. A refused start through the library can leave a second. */
const enginesIn = (directory: string): BuiltInEngine[] =>
  ENGINES.filter(({ sign }) => existsSync(join(directory, sign)))

/** @throws {UsageError} unless the module exports a storage function as its default, as `storage`, or alone */
async function loadEngineModule(path: string): Promise<StorageFactory> {
  const file = resolve(path)
  const exports = await loadUserModule(file, { option: 'storage', contents: 'storage engine' })
  const functions = isObject(exports) ? Object.values(exports).filter(value => typeof value === 'function') : []
  const storage = isObject(exports)
    ? (exports['storage'] ?? (functions.length === 1 ? functions[0] : undefined))
    : exports
  if (typeof storage !== 'function') throw new UsageError(`no storage function found in ${file}`, EXPECTED_EXPORT)
  return directory => {
    try {
      const database = (storage as StorageFactory)(directory)
      if (!(database instanceof Promise)) return database
      // The error below reports the mistake. An unhandled rejection would crash the process on top of it.
      database.catch(() => {})
      throw new Error('it returned a promise instead of a database')
    } catch (error) {
      if (error instanceof StoreError) throw error
      throw new UsageError(`the storage function in ${file} failed: ${messageOf(error)}`, EXPECTED_EXPORT)
    }
  }
}

/**
 * Loads the engine that a value of `--storage` selects.
 *
 * A built-in engine is refused here if the directory has only the files of another. The node would refuse it too
 * (engine-guard.ts), but only after the engine has created its own files there.
 * @throws {UsageError}; {StoreError} STORE_DIRECTORY_INVALID
 */
export async function loadStorage(value: string, directory?: string): Promise<StorageFactory> {
  const engine = builtInEngine(value)
  if (engine === undefined) return await loadEngineModule(value)
  const found = directory === undefined ? [] : enginesIn(directory)
  if (found.length > 0 && !found.includes(engine)) {
    const { title, sign, name } = found[0]!
    const problem = `${directory} was written by another storage engine, ${title} (it has the file ${sign})`
    throw Object.assign(new StoreError('STORE_DIRECTORY_INVALID', problem), {
      next: `pass --storage ${name}. To change engines, start a node with an empty directory, and drain the old node`
    })
  }
  return await engine.load()
}
