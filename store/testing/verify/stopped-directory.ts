/**
 * Reads the data directory of a stopped node through the production storage code, which verifies every record's
 * checksum. Opening the directory runs the usual crash recovery, but changes nothing else.
 *
 * Owns: the database and the storage engine, until `close()`.
 */
import {
  createSystemClock,
  createSystemRandom,
  type Database,
  readRecord,
  silentLog,
  type StorageFactory
} from '../../../membership/environment/index.ts'
import { unpackItems } from '../../server/log/item-block.ts'
import { REPLICATION_DEFAULTS } from '../../server/node/setup/options.ts'
import { levelStorage } from '../../launch/start.ts'
import { damaged } from '../../server/storage/base/checksum.ts'
import type { StorageEngine } from '../../server/storage/engine.ts'
import { BINARY, replicaRange, decodeExpiring, decodeIdentity, identityKey } from '../../server/storage/base/layout.ts'
import type { DirectoryLock } from '../../server/storage/locks/directory-lock.ts'
import { lockIfUsed } from '../../server/storage/directory/storage-lock.ts'
import { checkLevel, openDatabase, openEngine } from '../../server/storage/directory/open.ts'
import { SegmentFiles } from '../../server/storage/leveldb/segment-files.ts'
import { replicaRecordsIn, type StoredPartition } from '../../server/storage/partition-loader.ts'

export interface StoredValue {
  /** The log index of the write. */
  readonly seq: number
  readonly value: Uint8Array
  readonly expires?: number | undefined
}

export class StoppedDirectory {
  readonly storeId: string
  /** Each partition's state record and the log of its current replica. */
  readonly partitions: ReadonlyMap<number, StoredPartition>
  readonly #database: Database
  readonly #engine: StorageEngine
  #lock: DirectoryLock | undefined

  private constructor(
    database: Database,
    engine: StorageEngine,
    storeId: string,
    partitions: ReadonlyMap<number, StoredPartition>
  ) {
    this.#database = database
    this.#engine = engine
    this.storeId = storeId
    this.partitions = partitions
  }

  /**
   * @throws {StoreError} STORE_DIRECTORY_LOCKED if the node is running, STORE_DIRECTORY_INVALID or
   * STORE_DIRECTORY_DAMAGED
   */
  static async open(directory: string, storage: StorageFactory = levelStorage): Promise<StoppedDirectory> {
    const lock = await lockIfUsed(storage, directory, silentLog)
    try {
      const stopped = await StoppedDirectory.#open(directory, storage)
      stopped.#lock = lock
      return stopped
    } catch (error) {
      await lock?.release()
      throw error
    }
  }

  static async #open(directory: string, storage: StorageFactory): Promise<StoppedDirectory> {
    const database = storage(directory)
    await openDatabase(database, directory)
    let engine: StorageEngine | undefined
    try {
      const record = await readRecord(database, identityKey)
      if (record === undefined) throw damaged(`${directory} has no identity`)
      const identity = decodeIdentity(record)
      checkLevel(directory, identity)
      const segmentFiles = { open: (path: string) => new SegmentFiles(path), isPreferred: storage === levelStorage }
      const components = {
        database,
        clock: createSystemClock(),
        random: createSystemRandom(),
        log: silentLog,
        segmentFiles
      }
      ;({ engine } = await openEngine(
        components,
        { directory, logDiskBytes: REPLICATION_DEFAULTS.logDiskBytes },
        identity
      ))
      return new StoppedDirectory(database, engine, identity.storeId, await engine.load({ wholeLogs: true }))
    } catch (error) {
      await engine?.close(false)
      await database.close()
      throw error
    }
  }

  /**
   * Reads all values of a replica, keyed by their hex-encoded key.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  async data(partition: number, dataId: number): Promise<Map<string, StoredValue>> {
    const data = new Map<string, StoredValue>()
    for (let after: Uint8Array | null = null; ;) {
      const { items, done } = await this.#engine.reader.chunk(partition, dataId, {
        after,
        bytesMax: REPLICATION_DEFAULTS.chunkBytes
      })
      for (const { key, ...stored } of unpackItems(items)) {
        data.set(hex(key), stored)
        after = key
      }
      if (done) return data
    }
  }

  /**
   * Reads a replica's expiry index, with each record formatted by `expiryRecord`.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  async expiryIndex(partition: number, dataId: number): Promise<Set<string>> {
    const index = new Set<string>()
    for await (const [key, record] of this.#database.iterator<Uint8Array, Uint8Array>({
      ...replicaRange('expiry', partition, dataId),
      ...BINARY
    })) {
      const expiring = decodeExpiring(key, record)
      index.add(expiryRecord(hex(expiring.key), expiring))
    }
    return index
  }

  /** Describes the logs, data and indexes that belong to no current replica. */
  async orphans(): Promise<string[]> {
    const orphans: string[] = []
    for await (const { kind, partition, dataId: copy } of replicaRecordsIn(this.#database)) {
      if (this.partitions.get(partition)?.state.dataId !== copy)
        orphans.push(`the ${kind} records with data ID ${copy} of partition ${partition}`)
    }
    return orphans
  }

  async close(): Promise<void> {
    await this.#engine.close(false)
    await this.#database.close()
    await this.#lock?.release()
  }
}

export const hex = (bytes: Uint8Array): string =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('hex')

/** Formats a record of the expiry index as a string. `key` is hex-encoded. */
export const expiryRecord = (
  key: string,
  { seq, expires }: { readonly seq: number; readonly expires: number }
): string => `${expires} ${key} ${seq}`
