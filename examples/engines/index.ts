/** The storage engines available on this machine, by name. */
import type { StorageFactory } from 'coterie/membership'
import { lmdbStorage } from 'coterie/engines/lmdb'
import { faultOfRocksdb, rocksdbStorage } from './rocksdb.ts'
import { sqliteStorage } from 'coterie/engines/sqlite'

export const ENGINES: Readonly<Record<string, StorageFactory>> = Object.freeze({
  sqlite: sqliteStorage,
  lmdb: lmdbStorage,
  ...(faultOfRocksdb() === undefined ? { rocksdb: rocksdbStorage } : {})
})
