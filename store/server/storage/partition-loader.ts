/**
 * Loads each partition after recovery: its state record and the log of its current replica. It also lists all replica
 * data on disk.
 *
 * Rule S8: a checksum mismatch, or a log that is not contiguous up to the applied index, is reported as damage.
 *
 * Owns: the iterators that it opens, each of which is closed before its result is returned.
 */
import type { Database } from '../../../membership/environment/index.ts'
import { ArchivedLog } from '../log/archived-log.ts'
import type { DurableState } from '../log/store-writes.ts'
import { type Entry, isKeysOnly } from '../log/entries.ts'
import { archiveSummary, type EntrySummary, readSummaries } from '../log/entry-summary.ts'
import { pagesOf } from './base/batches.ts'
import { damaged } from './base/checksum.ts'
import {
  replicaOf,
  replicaRange,
  decodeLogBlock,
  decodePositions,
  decodeState,
  partitionOfState,
  ranges,
  segmentOfLog
} from './base/layout.ts'
import type { LogBlock, LogIndex } from './database/log-index.ts'
import type { LocatedSummary, LogReader } from './reads/log-reader.ts'

export interface StoredPartition {
  readonly state: DurableState
  /** The current replica's log entries that are not in `archive`. */
  readonly entries: readonly Entry[]
  /** A compact summary of the earlier entries. */
  readonly archive: ArchivedLog
}

export interface LoadOptions {
  /**
   * Whether to load all entries, rather than only the unapplied entries.
   * @default false
   */
  readonly wholeLogs?: boolean
}

/** @throws {StoreError} STORE_DIRECTORY_DAMAGED */
export async function loadStates(database: Database): Promise<Map<number, DurableState>> {
  const states = new Map<number, DurableState>()
  for await (const page of pagesOf(database, ranges.states)) {
    for (const [key, record] of page) states.set(partitionOfState(key), decodeState(key, record))
  }
  for await (const page of pagesOf(database, ranges.positions)) {
    for (const [key, record] of page) {
      const partition = partitionOfState(key)
      const state = states.get(partition)
      if (state === undefined) throw damaged(`the state of partition ${partition} is missing`)
      states.set(partition, { ...state, ...decodePositions(key, record) })
    }
  }
  return states
}

/**
 * Loads all partitions, and completes the log index.
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
export async function loadPartitions(
  database: Database,
  logs: LogIndex,
  reader: LogReader,
  { wholeLogs = false }: LoadOptions = {}
): Promise<Map<number, StoredPartition>> {
  const states = await loadStates(database)
  const partitions = new Map<number, StoredPartition>()

  const load = async (partition: number, stored: ReadonlyMap<LogBlock, EntrySummary[]>): Promise<void> => {
    const state = states.get(partition)!
    const archive = new ArchivedLog(state.compactedIndex, state.time)
    const recent: LocatedSummary[] = []
    if (state.dataId !== undefined) logs.restore(partition, state.dataId, state.compactedIndex, [...stored.keys()])
    for (const block of state.dataId === undefined ? [] : logs.logOf(partition, state.dataId).blocks) {
      for (const summary of stored.get(block) ?? readSummaries(block.summaries!.block, block.first)) {
        if (summary.seq <= state.compactedIndex || summary.seq > block.last) continue
        const next = archive.last + recent.length + 1
        if (summary.seq !== next)
          throw damaged(`the log of partition ${partition} has entry ${summary.seq} where entry ${next} is expected`)
        const located = { segment: block.segment, summary }
        if (wholeLogs || summary.seq > state.applied) recent.push(located)
        else archiveSummary(archive, summary, reader.isComplete(located))
      }
    }
    const last = archive.last + recent.length
    if (last < state.applied)
      throw damaged(`the log of partition ${partition} ends at entry ${last}, but its data at entry ${state.applied}`)
    const entries = recent.length === 0 ? [] : await reader.complete(recent)
    const lost = entries.find(entry => entry.seq > state.applied && isKeysOnly(entry))
    if (lost !== undefined)
      throw damaged(`the values of entry ${lost.seq} of partition ${partition} are missing, although it is not applied`)
    partitions.set(partition, { state, entries, archive })
  }

  let current: { readonly partition: number; readonly blocks: Map<LogBlock, EntrySummary[]> } | undefined
  for await (const page of pagesOf(database, ranges.logs)) {
    for (const [key, record] of page) {
      const { partition, dataId } = replicaOf(key)
      if (states.get(partition)?.dataId !== dataId) continue
      if (current?.partition !== partition) {
        if (current !== undefined) await load(current.partition, current.blocks)
        current = { partition, blocks: new Map() }
      }
      const { first, summaries: block } = decodeLogBlock(key, record)
      const summaries = readSummaries(block, first)
      current.blocks.set(
        { segment: segmentOfLog(key), first, last: first + summaries.length - 1, summaries: undefined },
        summaries
      )
    }
  }
  if (current !== undefined) await load(current.partition, current.blocks)
  for (const partition of states.keys()) if (!partitions.has(partition)) await load(partition, new Map())
  return new Map([...partitions].sort(([a], [b]) => a - b))
}

/** One replica's log index, data or expiry index. */
export interface ReplicaRecords {
  readonly kind: 'log' | 'data' | 'expiry'
  readonly partition: number
  readonly dataId: number
}

const KINDS = Object.freeze({ log: ranges.logs, data: ranges.data, expiry: ranges.expiries })
/** Each read opens an iterator, so it takes many keys while replicas are small, and otherwise skips to the next one. */
const KEYS_PER_READ = Object.freeze({ few: 16, many: 256 })

/** Yields each kind of record that each replica has on disk, whether or not the replica is current. */
export async function* replicaRecordsIn(database: Database): AsyncGenerator<ReplicaRecords> {
  for (const kind of ['log', 'data', 'expiry'] as const) {
    const { gte, lt } = KINDS[kind]
    for (let from = gte, limit: number = KEYS_PER_READ.few; ;) {
      const keys = await database.keys<Uint8Array>({ gte: from, lt, limit, keyEncoding: 'view' }).all()
      if (keys.length === 0) break
      let replicas = 0
      for (const key of keys) {
        if (Buffer.compare(key, from) < 0) continue
        const { partition, dataId } = replicaOf(key)
        yield { kind, partition, dataId }
        from = replicaRange(kind, partition, dataId).lt
        replicas++
      }
      limit = replicas > 1 ? KEYS_PER_READ.many : KEYS_PER_READ.few
    }
  }
}
