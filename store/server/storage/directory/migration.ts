/**
 * Migrates a data directory to the current layout, and creates the write-ahead log of a new directory.
 *
 * - From layout 2, which stored each log entry as a database record: copies the entries into segments, and measures the
 *   data. Large values stay in the database until they are overwritten or their replica moves.
 * - From layouts 2 and 3: builds the key index from the data.
 * - From layout 4: nothing. Layout 5 only adds fields and kinds, which earlier releases would drop or misread.
 *
 * Data records stay where they are. The caller commits the migration by writing the new identity. Until then nothing
 * that the old layout reads has changed, so after a crash the migration starts over, and the previous release can still
 * open the directory. Layout 2's entries are deleted only after the commit.
 *
 * Owns: the temporary engine that it writes with.
 */
import { asBuffer } from '../../../../membership/base/index.ts'
import type { Database, Log } from '../../../../membership/environment/index.ts'
import { read48 } from '../../log/big-endian.ts'
import { BodyBytes } from '../../log/body-bytes.ts'
import type { DurableState, StoreWrite } from '../../log/store-writes.ts'
import type { Entry } from '../../log/entries.ts'
import { decodeBody } from '../../log/entry-codec.ts'
import { ballotEnd, readBallot } from '../../log/entry-summary.ts'
import { deleteRange, hasRecords, pagesOf, writeBatch } from '../base/batches.ts'
import { damaged, verifyChecksum } from '../base/checksum.ts'
import { compactIfLarge } from '../database/compactor.ts'
import { type EngineComponents, type EngineOptions, StorageEngine } from '../engine.ts'
import { type IndexEdit, indexChanges, sizeClassOf } from '../database/key-index.ts'
import {
  BINARY,
  checkpointKey,
  replicaOf,
  encodeRecord,
  valueLengthIn,
  LAYOUT_VERSION,
  oldLogKey,
  ranges,
  userKeyLength
} from '../base/layout.ts'
import type { Checkpoint } from '../database/store-index.ts'
import { loadStates } from '../partition-loader.ts'

/** The first layout with a key index. It needs no migration. */
export const KEY_INDEX_LAYOUT = 4

/** The target frame size in the new log. */
const FRAME_BYTES = 1024 * 1024
/** The minimum interval between progress reports. */
const PROGRESS_MS = 2000
/** Keys added to the key index per write. */
const INDEX_BATCH_KEYS = 8192
const MIGRATING = `migrating the data directory to layout ${LAYOUT_VERSION}`

export interface MigrationComponents extends EngineComponents {
  readonly log: Log
  /** Used only in log lines. */
  readonly directory: string
}

/** The entries of a replica's layout 2 log that remain to be copied. */
interface OldLog {
  readonly partition: number
  readonly dataId: number
  next: number
  readonly last: number
}

/** Returns a function that logs the progress of a step, at most once per `PROGRESS_MS`. */
function progressReporter(components: MigrationComponents): (step: string, share: number) => void {
  const { clock, log, directory, progressed } = components
  let reportedAt = clock.now()
  return (step, share) => {
    progressed?.()
    if (clock.now() - reportedAt < PROGRESS_MS) return
    reportedAt = clock.now()
    log.warn({ directory, step, percent: Math.floor(100 * share) }, MIGRATING)
  }
}

/** Estimates, from its partition, the fraction of the data that precedes a data key. */
function shareBefore(key: Uint8Array, states: ReadonlyMap<number, DurableState>): number {
  let partitions = 1
  for (const partition of states.keys()) partitions = Math.max(partitions, partition + 1)
  return Math.min(1, replicaOf(key).partition / partitions)
}

/**
 * Migrates a directory from an older layout. On return all changes are durable, and the caller commits them by writing
 * the identity.
 * @param hasLog false for layout 2, and for a directory whose first start was interrupted
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
export async function migrate(
  components: MigrationComponents,
  options: EngineOptions,
  version: number,
  hasLog: boolean
): Promise<void> {
  const { database, clock, log, directory } = components
  log.warn(
    { directory },
    `migrating the data directory from layout ${version} to layout ${LAYOUT_VERSION}; the node starts when that is done, and may be stopped at any time`
  )
  try {
    await buildKeyIndex(components)
    if (!hasLog) await createLog(components, options)
  } catch (error) {
    // The usual cause is a full disk, and the previous release needs the space. If this fails too, the next attempt
    // deletes the index.
    await Promise.allSettled([deleteRange(database, clock, ranges.index)])
    throw error
  }
}

/** Indexes the data in the database. Recovery later indexes the data that is only in the write-ahead log. */
async function buildKeyIndex(components: MigrationComponents): Promise<void> {
  const { database, clock } = components
  const report = progressReporter(components)
  const states = await loadStates(database)
  // The previous release may have changed the data since an interrupted attempt.
  await deleteRange(database, clock, ranges.index)
  await compactIfLarge(database, ranges.index)
  let edits: IndexEdit[] = []
  const write = async (): Promise<void> => {
    const changes = await indexChanges(edits, keys => database.getMany<Uint8Array, Uint8Array>(keys, BINARY))
    await writeBatch(database, clock, changes, true)
    edits = []
  }
  for await (const page of pagesOf(database, ranges.data)) {
    for (const [dataKey, record] of page) edits.push({ dataKey, sizeClass: sizeClassOf(record) })
    if (edits.length >= INDEX_BATCH_KEYS) await write()
    report('indexing the keys', shareBefore(page[0]![0], states))
  }
  if (edits.length > 0) await write()
}

/**
 * Creates the write-ahead log, with the entries of layout 2 if there are any. On return the log is durable.
 *
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
export async function createLog(components: MigrationComponents, options: EngineOptions): Promise<void> {
  const { database, segments, clock } = components
  const report = progressReporter(components)
  const states = await loadStates(database)
  await discardLog(components)
  const oldLogs = await findOldLogs(database, states)
  const checkpoint: Checkpoint = {
    segment: 1,
    offset: 0,
    ...(await countData(database, states, share => {
      report('counting the data', share)
    }))
  }
  try {
    await (await segments.append(checkpoint.segment, 0)).close()
    await writeBatch(database, clock, [[checkpointKey, encodeRecord(checkpointKey, checkpoint)]], true)
    if (oldLogs.length > 0)
      await copyLogs(components, options, oldLogs, share => {
        report('copying the logs', share)
      })
  } catch (error) {
    // The usual cause is a full disk, and the previous release needs the space. If this fails too, the next attempt
    // discards the log.
    await Promise.allSettled([discardLog(components)])
    throw error
  }
}

/** Deletes what an interrupted migration has written. */
async function discardLog({ database, segments, clock }: EngineComponents): Promise<void> {
  for (const segment of (await segments.list()).keys()) await segments.remove(segment)
  for (const range of [ranges.logs, ranges.segments]) await deleteRange(database, clock, range)
}

async function findOldLogs(database: Database, states: ReadonlyMap<number, DurableState>): Promise<OldLog[]> {
  const logs: OldLog[] = []
  for (const [partition, { dataId, compactedIndex, applied }] of states) {
    if (dataId === undefined) continue
    const range = { gte: oldLogKey(partition, dataId, 0), lt: oldLogKey(partition, dataId + 1, 0) }
    const [key] = await database.keys<Uint8Array>({ ...range, reverse: true, limit: 1, keyEncoding: 'view' }).all()
    const last = key === undefined ? compactedIndex : read48(key, 7)
    if (last < applied)
      throw damaged(`the log of partition ${partition} ends at entry ${last}, but its data at entry ${applied}`)
    if (last > compactedIndex) logs.push({ partition, dataId, next: compactedIndex + 1, last })
  }
  return logs
}

async function countData(
  database: Database,
  states: ReadonlyMap<number, DurableState>,
  report: (share: number) => void
): Promise<Pick<Checkpoint, 'liveBytes' | 'recordBytes'>> {
  let [liveBytes, recordBytes] = [0, 0]
  for await (const page of pagesOf(database, ranges.data)) {
    for (const [key, record] of page) {
      liveBytes += userKeyLength(key) + Math.max(0, valueLengthIn(record))
      recordBytes += key.length + record.length
    }
    report(shareBefore(page[0]![0], states))
  }
  return { liveBytes, recordBytes }
}

/**
 * Copies the logs in rounds, each of which takes the older half of what remains. That puts every partition's newest
 * entries in the newest segments, which matters because the oldest segments are collected first and layout 2 does not
 * record when an entry was written.
 */
async function copyLogs(
  components: EngineComponents,
  options: EngineOptions,
  logs: readonly OldLog[],
  report: (share: number) => void
): Promise<void> {
  const total = logs.reduce((sum, { next, last }) => sum + last - next + 1, 0)
  const engine = await StorageEngine.open(components, options)
  const { journal } = engine
  const bodies = new BodyBytes()
  try {
    for (let copied = 0; copied < total;) {
      for (const log of logs.filter(({ next, last }) => next <= last)) {
        const { partition, dataId } = log
        for await (const entries of readOldEntries(components.database, log, Math.floor((log.next + log.last) / 2))) {
          journal.add(
            partition,
            entries.map((entry): StoreWrite => ({ kind: 'entry', dataId, entry })),
            bodies
          )
          journal.forget(partition, dataId)
          bodies.clear()
          if (journal.unwrittenBytes >= FRAME_BYTES) await journal.commit(false)
          copied += entries.length
          report(copied / total)
        }
      }
    }
    await journal.commit(true)
    await engine.checkpoint()
  } finally {
    await engine.close(false)
  }
}

/**
 * Yields a log's next entries up to `to`, and advances `log.next`.
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
async function* readOldEntries(database: Database, log: OldLog, to: number): AsyncGenerator<Entry[]> {
  const { partition, dataId } = log
  const missing = (): Error => damaged(`the log of partition ${partition} lacks entry ${log.next}`)
  for await (const page of pagesOf(database, {
    gte: oldLogKey(partition, dataId, log.next),
    lt: oldLogKey(partition, dataId, to + 1)
  })) {
    yield page.map(([key, record]) => {
      if (read48(key, 7) !== log.next) throw missing()
      const bytes = asBuffer(verifyChecksum(key, record, 'a log entry', partition))
      try {
        return { seq: log.next++, ballot: readBallot(bytes, 0), body: decodeBody(bytes.subarray(ballotEnd(bytes, 0))) }
      } catch (cause) {
        throw damaged(`a log entry of partition ${partition}`, cause)
      }
    })
  }
  if (log.next <= to) throw missing()
}

/**
 * Deletes layout 2's entries after the migration has committed, and reclaims their space. It runs on every start, in
 * case an earlier call was interrupted.
 */
export async function removeOldLog({ database, log, directory }: MigrationComponents): Promise<void> {
  if (await hasRecords(database, ranges.oldLogs)) {
    log.warn({ directory, step: 'deleting the old logs' }, MIGRATING)
    await database.clear({ ...ranges.oldLogs, keyEncoding: 'view' })
  }
  await compactIfLarge(database, ranges.oldLogs)
}
