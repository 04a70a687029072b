/**
 * A storage engine for RocksDB. The package `@nxtedition/rocksdb` is an `abstract-level` database, so it needs no
 * adapter. It is optional here, because it has prebuilt code only for Linux on x64 and macOS on ARM.
 */
import { StoreError } from 'coterie'
import type { AnyDatabase, StorageFactory } from 'coterie/membership'
import { existsSync, readdirSync } from 'node:fs'
import { createRequire } from 'node:module'

const PACKAGE = '@nxtedition/rocksdb'
const load = createRequire(import.meta.url)

/** Returns the reason why RocksDB is unusable here, or undefined if its package is installed. */
export function faultOfRocksdb(): string | undefined {
  const isInstalled = load.resolve.paths(PACKAGE)!.some(path => existsSync(`${path}/${PACKAGE}`))
  return isInstalled ? undefined : `the package ${PACKAGE} is not installed`
}

/** RocksDB writes IDENTITY before its first log, so a log without that file belongs to LevelDB. */
function isLevelDb(directory: string): boolean {
  if (!existsSync(`${directory}/CURRENT`) || existsSync(`${directory}/IDENTITY`)) return false
  return readdirSync(directory).some(name => /^\d+\.log$/.test(name))
}

export const rocksdbStorage: StorageFactory = directory => {
  // RocksDB would convert the directory irreversibly.
  if (isLevelDb(directory))
    throw new StoreError(
      'STORE_DIRECTORY_INVALID',
      `${directory} was written by another storage engine, LevelDB: start the node with the storage that wrote it`
    )
  const { RocksLevel } = load(PACKAGE) as { RocksLevel: new (directory: string) => AnyDatabase }
  return new RocksLevel(directory)
}
