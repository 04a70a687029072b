/**
 * Opens a data directory: reads its identity, migrates an older layout, recovers the storage engine, and loads every
 * partition.
 *
 * Rule S8: every record must match its checksum, every replica's log must be contiguous up to its applied index, and no
 * batch may be missing before a later batch. Any violation is reported as damage, because LevelDB silently skips
 * corrupt records in its log.
 *
 * Rule R3: every start first increments the incarnation durably.
 *
 * If the last run acknowledged unsynced writes and the machine has rebooted since, every partition is durably marked as
 * possibly missing entries (see replication/leader/candidacy.ts).
 *
 * The caller owns the returned engine.
 */
import { RELEASE_VERSION } from '../../../../membership/base/index.ts'
import { type Database, type Environment, readRecord } from '../../../../membership/environment/index.ts'
import type { PoolCall } from '../base/pool-monitor.ts'
import { StoreError } from '../../../base/errors.ts'
import { describeLevels, type LevelRange, LEVELS } from '../../../protocol/cluster/levels.ts'
import type { Durability } from '../../replication/protocol/effects.ts'
import { BatchChain, checkBatchNumbers } from '../base/batch-chain.ts'
import { hasRecords } from '../base/batches.ts'
import { damaged, isCorruption, isDamage } from '../base/checksum.ts'
import { RecordAccessError } from '../database/membership-records.ts'
import { DatabaseSegments } from '../segments/database-segments.ts'
import { diskMessage, isBusy, isLockedByThisProcess, isTruncatedTable } from '../base/disk-errors.ts'
import { type EngineOptions, StorageEngine } from '../engine.ts'
import type { UpgradeCheck } from './upgrade-check.ts'
import { guardIfLevelDb } from '../leveldb/snapshot-guard.ts'
import { lockedError } from '../locks/directory-lock.ts'
import { UNKNOWN_BOOT, writeIdentity } from './identity.ts'
import {
  batchKey,
  BINARY,
  decodeBatch,
  decodeIdentity,
  encodeBatch,
  encodeRecord,
  type Identity,
  identityKey,
  LAYOUT_VERSION,
  numberOfBatch,
  ranges,
  stateKey,
  stateRecord
} from '../base/layout.ts'
import { createLog, KEY_INDEX_LAYOUT, migrate, removeOldLog } from './migration.ts'
import type { SegmentStore } from '../segments/segment-store.ts'
import type { StoredPartition } from '../partition-loader.ts'

/** Access to segments that are stored as files rather than in the database. */
export interface SegmentFilesAccess {
  /** @param locate returns the directory's current path, which differs once it has been moved */
  readonly open: (directory: string, locate?: () => string) => SegmentStore
  /** False for a storage plugin, which uses files only if an earlier run with the default storage created them. */
  readonly isPreferred: boolean
  /** Watches the writes of the log if it is stored in the database instead. */
  readonly logWrite?: PoolCall
}

export interface OpenComponents extends Pick<Environment, 'clock' | 'random' | 'log'> {
  readonly database: Database
  /** If undefined, the segments are stored in the database. */
  readonly segmentFiles?: SegmentFilesAccess | undefined
  /** See database-segments.ts. */
  readonly syncEarlier?: (() => Promise<void>) | undefined
  /** See `EngineComponents`. */
  readonly progressed?: (() => void) | undefined
  /** If undefined, the directory of an earlier release stays unchecked. */
  readonly upgradeCheck?: UpgradeCheck | undefined
}

/** How this run acknowledges writes, and which boot of the machine it belongs to. */
export interface RunSettings {
  readonly durability: Durability
  /** Undefined if the boot ID is unknown, in which case any start may follow a power failure. */
  readonly bootId: string | undefined
}

export interface OpenOptions extends EngineOptions, RunSettings {
  readonly directory: string
  readonly clusterName: string
  /** @default the levels of this release */
  readonly levels?: LevelRange
}

export interface OpenedStore {
  readonly identity: Identity
  readonly engine: StorageEngine
  readonly partitions: ReadonlyMap<number, StoredPartition>
}

/**
 * @throws {StoreError} STORE_DIRECTORY_LOCKED if another process has the directory open
 * @throws {StoreError} STORE_DIRECTORY_INVALID if it belongs to another cluster, needs a higher level or cannot be
 * opened
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
export async function openStore(components: OpenComponents, options: OpenOptions): Promise<OpenedStore> {
  const { database, upgradeCheck } = components
  const { directory } = options
  await openDatabase(database, directory)
  return await translateReadErrors(directory, async () => {
    const { identity: started, engine } = await openEngine(
      components,
      options,
      await startIdentity(components, options)
    )
    try {
      const { identity, partitions } = await beginRun(database, directory, started, await engine.load(), options)
      await translateWriteErrors(directory, engine.deleteOrphans(await engine.orphanedReplicas()))
      const store = { identity, engine, partitions }
      if (upgradeCheck?.isDue(identity) !== true) return store
      return { engine, ...(await upgradeCheck.finish(store)) }
    } catch (error) {
      await engine.close(false)
      throw error
    }
  })
}

/**
 * Migrates an older layout or creates the write-ahead log of a new directory, then recovers the engine.
 *
 * @returns the engine and the updated identity
 */
export async function openEngine(
  components: OpenComponents,
  options: EngineOptions & { readonly directory: string },
  before: Identity
): Promise<{ identity: Identity; engine: StorageEngine }> {
  const { database, clock, random, log, segmentFiles, progressed, upgradeCheck } = components
  const { directory } = options
  const place = before.segments ?? (segmentFiles?.isPreferred === true ? 'files' : 'database')
  const segments =
    place === 'files'
      ? segmentFiles?.open(directory)
      : new DatabaseSegments({ ...components, logWrite: segmentFiles?.logWrite })
  if (segments === undefined) {
    throw new StoreError(
      'STORE_DIRECTORY_INVALID',
      `${directory} keeps its log in files, which this node cannot read: start it with startNode or createNode`
    )
  }
  const batches = new BatchChain(await checkBatches(database, directory))
  const { storeId } = before
  const engineComponents = { database, segments, clock, random, log, directory, storeId, batches, progressed }
  const identity: Identity = { ...before, version: LAYOUT_VERSION, segments: place }
  const hasLog = before.segments !== undefined
  const isOld = before.version < LAYOUT_VERSION
  // A new directory writes no frame before its identity names the segments, and `createLog` would delete the frames.
  // Only the migration from layout 2 writes frames earlier.
  if (!hasLog && before.version > 2 && [...(await segments.list()).values()].some(size => size > 0))
    throw damaged('its database is older than its write-ahead log')
  if (before.version < KEY_INDEX_LAYOUT) await migrate(engineComponents, options, before.version, hasLog)
  else if (!hasLog) await createLog(engineComponents, options)
  // This write commits the migration.
  if (isOld || !hasLog) await translateWriteErrors(directory, writeIdentity(database, identity))
  await translateWriteErrors(directory, removeOldLog(engineComponents))
  if (isOld)
    log.warn(
      { directory },
      `migrated the data directory to layout ${LAYOUT_VERSION}; earlier releases can no longer open it`
    )
  const recountPace =
    upgradeCheck?.isDue(identity) === true ? upgradeCheck.step('recounting the live bytes') : undefined
  return { identity, engine: await StorageEngine.open({ ...engineComponents, recountPace }, options) }
}

const cannotOpen = (directory: string, reason: Error, cause: unknown): StoreError =>
  new StoreError('STORE_DIRECTORY_INVALID', `cannot open ${directory}: ${diskMessage(reason)}`, { cause })

/** An error is damage only if the engine says so. Any other error is no reason to abandon the data. */
const engineError = (directory: string, error: Error): StoreError =>
  isDamage(error) || isTruncatedTable(error)
    ? damaged(`${directory} cannot be read: ${error.message}`, error)
    : cannotOpen(directory, error, error)

/**
 * Runs a read during startup and translates its errors. LevelDB opens a directory with damaged tables and fails only
 * when they are read.
 * @throws {StoreError} STORE_DIRECTORY_INVALID if the error does not indicate damage, and otherwise
 * STORE_DIRECTORY_DAMAGED
 */
export async function translateReadErrors<Result>(directory: string, read: () => Promise<Result>): Promise<Result> {
  try {
    return await read()
  } catch (error) {
    throw error instanceof StoreError ? error : engineError(directory, error as Error)
  }
}

/**
 * Translates an error that membership hit while reading or writing its records. Unless the database failed, a record
 * could not be decoded.
 */
export function membershipStorageError(directory: string, error: Error): StoreError {
  for (let cause: unknown = error; cause instanceof Error; cause = cause.cause) {
    // The records are intact, but conflict with this node's options.
    if (cause instanceof StoreError && cause.code === 'STORE_INVALID_OPTIONS') return cause
    // The records are of a level that the identity does not have yet.
    if (cause instanceof StoreError && cause.code === 'STORE_NOT_SUPPORTED') return cannotOpen(directory, cause, error)
    if (cause instanceof RecordAccessError) return engineError(directory, cause)
  }
  return damaged(`${directory} cannot be read: ${error.message}`, error)
}

/**
 * Awaits a write and translates its errors. A write that fails on a full disk says nothing about the data, so it must
 * not be reported as damage, which would get the directory replaced.
 */
async function translateWriteErrors(directory: string, write: Promise<void>): Promise<void> {
  try {
    await write
  } catch (error) {
    throw error instanceof StoreError || isCorruption(error) ? error : cannotOpen(directory, error as Error, error)
  }
}

/**
 * Opens the database if it is not open yet. On return this process has exclusive access, so no earlier process is still
 * using the directory. A plugin's LevelDB is guarded from then on (rule S39).
 * @throws {StoreError} STORE_DIRECTORY_LOCKED, STORE_DIRECTORY_INVALID, STORE_DIRECTORY_DAMAGED, STORE_INVALID_OPTIONS
 */
export async function openDatabase(database: Database, directory: string): Promise<void> {
  try {
    await database.open()
  } catch (error) {
    const cause = (error as { cause?: Error & { code?: string } }).cause
    // The error comes from the storage's own file check.
    if (cause instanceof StoreError) throw cause
    if (cause?.code === 'LEVEL_LOCKED' || isBusy(error))
      throw lockedError(directory, isLockedByThisProcess(cause ?? (error as Error)), error)
    if (isCorruption(error))
      throw damaged(`${directory} cannot be opened: ${((cause ?? error) as Error).message}`, error)
    throw cannotOpen(directory, cause instanceof Error ? cause : (error as Error), error)
  }
  guardIfLevelDb(database, directory)
}

/**
 * Call this before reading any other record. A record of a higher level would look like damage.
 * @throws {StoreError} STORE_DIRECTORY_INVALID if the directory may contain such records
 */
export function checkLevel(directory: string, { level }: Identity, levels: LevelRange = LEVELS): void {
  if (level === undefined || level <= levels.max) return
  throw new StoreError(
    'STORE_DIRECTORY_INVALID',
    `${directory} belongs to a cluster at level ${level}, but Coterie ${RELEASE_VERSION} supports only ${describeLevels(levels)}: ` +
      'install the release that the other nodes run; a node cannot be rolled back after coterie upgrade'
  )
}

async function startIdentity(
  { database, random, segmentFiles }: OpenComponents,
  { directory, clusterName, levels }: OpenOptions
): Promise<Identity> {
  const stored = await readRecord(database, identityKey)
  // The identity is the first record that is ever written, and nothing deletes it.
  if (stored === undefined) {
    const files = segmentFiles?.isPreferred === true ? (await segmentFiles.open(directory).list()).size : 0
    if (files > 0 || (await hasRecords(database, ranges.states)) || (await hasRecords(database, ranges.batches)))
      throw damaged('its identity is missing')
  }
  const known: Identity =
    stored === undefined
      ? {
          version: LAYOUT_VERSION,
          storeId: random.id(),
          clusterName,
          clusterId: undefined,
          incarnation: 0,
          addresses: [],
          checkedAt: 0
        }
      : decodeIdentity(stored)
  checkLevel(directory, known, levels)
  // A directory that never joined a cluster is not bound to the cluster name, which may have been mistyped.
  const before = known.clusterId === undefined ? { ...known, clusterName } : known
  if (before.clusterName !== clusterName) {
    throw new StoreError(
      'STORE_DIRECTORY_INVALID',
      `${directory} belongs to cluster '${before.clusterName}', not to '${clusterName}'`
    )
  }
  if (before.damage !== undefined) throw damaged(`an earlier run found that ${before.damage}`)
  const identity: Identity = { ...before, incarnation: before.incarnation + 1 }
  await translateWriteErrors(directory, writeIdentity(database, identity))
  return identity
}

/**
 * Returns the marker that stays in the identity while the node runs, and tells the next start whether writes may be
 * missing.
 */
const unsyncedIn = ({ durability, bootId = UNKNOWN_BOOT }: RunSettings): Pick<Identity, 'unsynced'> =>
  durability === 'os' ? { unsynced: bootId } : {}

/**
 * Marks a partition as possibly missing acknowledged entries. Only members of the replica group are marked, since no
 * other acks count.
 */
function markIncomplete(stored: StoredPartition, { storeId }: Identity): StoredPartition {
  const member = stored.state.group?.members.some(member => member === storeId) === true
  return member ? { ...stored, state: { ...stored.state, mayLackEntries: true } } : stored
}

/**
 * In one batch, records how this run acknowledges writes, and marks every partition if the last run may have lost
 * acknowledged writes.
 */
async function beginRun(
  database: Database,
  directory: string,
  started: Identity,
  found: ReadonlyMap<number, StoredPartition>,
  run: RunSettings
): Promise<{ identity: Identity; partitions: ReadonlyMap<number, StoredPartition> }> {
  const { unsynced, ...rest } = started
  const identity: Identity = { ...rest, ...unsyncedIn(run) }
  const mayHaveLostWrites = unsynced !== undefined && (run.bootId === undefined || unsynced !== run.bootId)
  if (identity.unsynced === unsynced && !mayHaveLostWrites) return { identity, partitions: found }
  const partitions = new Map(
    [...found].map(([partition, stored]) => [partition, mayHaveLostWrites ? markIncomplete(stored, identity) : stored])
  )
  const batch = database.batch()
  batch.put(identityKey, encodeRecord(identityKey, identity), BINARY)
  if (mayHaveLostWrites)
    for (const [partition, { state }] of partitions)
      batch.put(stateKey(partition), encodeRecord(stateKey(partition), stateRecord(state)), BINARY)
  await translateWriteErrors(directory, batch.write({ sync: true } as object))
  return { identity, partitions }
}

/** Checks the batch numbers, then deletes all but the last, since LevelDB has flushed its logs to tables by now. */
async function checkBatches(database: Database, directory: string): Promise<number> {
  const numbers = (await database.keys<Uint8Array>({ ...ranges.batches, keyEncoding: 'view' }).all()).map(numberOfBatch)
  const last = numbers.at(-1) ?? 0
  if (last > 0) checkBatchNumbers(numbers, decodeBatch(last, (await readRecord(database, batchKey(last)))!))
  if (last === 0 && (await hasRecords(database, ranges.states)))
    throw damaged('the number of the last batch is missing')
  if (numbers.length > 1) {
    const options = { ...BINARY, sync: true }
    await translateWriteErrors(directory, database.put(batchKey(last), encodeBatch(last, last), options))
  }
  await translateWriteErrors(
    directory,
    database.clear({ gte: ranges.batches.gte, lt: batchKey(last), keyEncoding: 'view' })
  )
  return last
}
