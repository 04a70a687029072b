/**
 * A storage engine for RocksDB. The package `@nxtedition/rocksdb` is an `abstract-level` database, so it needs no
 * adapter. It is optional here, because it has prebuilt code only for Linux on x64 and macOS on ARM.
 */
import { StoreError } from 'coterie'
import type { AnyDatabase, StorageFactory } from 'coterie/membership'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'

const PACKAGE = '@nxtedition/rocksdb'
const load = createRequire(import.meta.url)

/** Returns the reason why RocksDB is unusable here, or undefined if its package is installed. */
export function faultOfRocksdb(): string | undefined {
  const isInstalled = load.resolve.paths(PACKAGE)!.some(path => existsSync(`${path}/${PACKAGE}`))
  return isInstalled ? undefined : `the package ${PACKAGE} is not installed`
}

/** Names the engine that wrote a directory, if opening it with this one would convert it irreversibly. */
function otherEngineOf(directory: string): string | undefined {
  if (!existsSync(`${directory}/CURRENT`)) return undefined
  const names = readdirSync(directory)
  // RocksDB writes IDENTITY before its first log, so a log without that file belongs to LevelDB.
  if (!names.includes('IDENTITY')) return names.some(name => /^\d+\.log$/.test(name)) ? 'LevelDB' : undefined
  // The archived package has RocksDB 6, and compresses with Snappy, which this package cannot read.
  const isArchived = names.some(
    name => /^OPTIONS-\d+$/.test(name) && /rocksdb_version=[1-6]\./.test(readFileSync(`${directory}/${name}`, 'utf8'))
  )
  return isArchived ? 'the package rocksdb' : undefined
}

export const rocksdbStorage: StorageFactory = directory => {
  const other = otherEngineOf(directory)
  if (other !== undefined)
    throw new StoreError(
      'STORE_DIRECTORY_INVALID',
      `${directory} was written by another storage engine, ${other}: start the node with the storage that wrote it`
    )
  const { RocksLevel } = load(PACKAGE) as { RocksLevel: new (directory: string) => AnyDatabase }
  return new RocksLevel(directory)
}
