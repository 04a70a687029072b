/** Reads replicas' logs: summaries from the log index, and complete entries from the segments that still exist. */
import type { Database } from '../../../../membership/environment/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { read32 } from '../../log/big-endian.ts'
import type { EntriesSpec } from '../../replication/protocol/effects.ts'
import { type Entry, withoutValues } from '../../log/entries.ts'
import { decodeBody } from '../../log/entry-codec.ts'
import {
  type DedupRecords,
  entryOf,
  type EntrySummary,
  packDedupRecords,
  readSummaries,
  summaryOf
} from '../../log/entry-summary.ts'
import { damaged } from '../base/checksum.ts'
import { entryChecksum } from '../wal/frames.ts'
import { BINARY, decodeLogBlock, logKey } from '../base/layout.ts'
import { HASHED_BYTES_MIN, hashValuesIn } from '../wal/logged-entries.ts'
import type { SegmentReader } from './segment-reader.ts'
import { segmentName } from '../segments/segment-store.ts'
import type { StoreIndex } from '../database/store-index.ts'

/** The most blocks that a read with a byte limit examines. */
const BLOCKS_MAX = 64
/** The byte budget for large command results in a full transfer's dedup records. The newest results are kept. */
const OUTCOMES_BYTES_MAX = 1024 * 1024

/** A summary, and the segment in which its entry was logged. */
export interface LocatedSummary {
  readonly segment: number
  readonly summary: EntrySummary
}

/** The position of an entry's complete body. */
export interface BodyPlace {
  readonly seq: number
  readonly segment: number
  readonly offset: number
  readonly length: number
}

/**
 * Reads and verifies complete bodies.
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
export async function readBodies(segments: SegmentReader, places: readonly BodyPlace[]): Promise<Buffer[]> {
  const reads = places.map(({ segment, offset, length }) => ({
    segment,
    offset: offset - 4,
    target: Buffer.allocUnsafe(4 + length)
  }))
  await segments.readAll(reads)
  return places.map(({ seq, segment, offset }, index) => {
    const record = reads[index]!.target
    const body = record.subarray(4)
    if (!matches(body, seq, read32(record, 0)))
      throw damaged(`the entry at offset ${offset} of ${segmentName(segment)} does not match its checksum`)
    return body
  })
}

/** The checksum of a very large body depends on the level at which it was logged, which its position does not tell. */
function matches(body: Uint8Array, seq: number, checksum: number): boolean {
  if (body.length >= HASHED_BYTES_MIN && isBody(body) && entryChecksum(body, seq, hashValuesIn(body)) === checksum)
    return true
  return entryChecksum(body, seq) === checksum
}

function isBody(bytes: Uint8Array): boolean {
  try {
    const body = decodeBody(bytes)
    return body.kind === 'write' && body.operations !== null
  } catch (error) {
    if (error instanceof StoreError) return false
    throw error
  }
}

export class LogReader {
  readonly #database: Database
  readonly #index: StoreIndex
  readonly #segments: SegmentReader

  constructor(database: Database, index: StoreIndex, segments: SegmentReader) {
    this.#database = database
    this.#index = index
    this.#segments = segments
  }

  /**
   * Reads consecutive entries. Compacted entries are omitted, and entries whose segment is gone have no values.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  async entries(partition: number, dataId: number, { from, to, bytesMax, keysOnly }: EntriesSpec): Promise<Entry[]> {
    const summaries = await this.#summaries(partition, dataId, from, to, bytesMax === Infinity ? Infinity : BLOCKS_MAX)
    let bytes = 0
    const wanted = summaries.filter(({ summary }) => {
      const fits = bytes < bytesMax
      bytes += summary.body.length + summary.length
      return fits
    })
    if (!keysOnly) return await this.complete(wanted)
    const entries: Entry[] = []
    for (const located of wanted)
      entries.push(located.summary.lacksOutcome ? await this.#withOutcome(located) : entryOf(located.summary))
    return entries
  }

  /**
   * Reads the dedup records of the entries from `from` to `to`.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  async retryRecords(partition: number, dataId: number, from: number, to: number): Promise<DedupRecords> {
    const located = await this.#summaries(partition, dataId, from, to, Infinity)
    const summaries = located.map(({ summary }) => summary)
    for (let index = summaries.length - 1, bytes = 0; index >= 0 && bytes < OUTCOMES_BYTES_MAX; index--) {
      if (!summaries[index]!.lacksOutcome) continue
      const summary = summaryOf(await this.#withOutcome(located[index]!))
      bytes += summary.body.length
      if (bytes <= OUTCOMES_BYTES_MAX) summaries[index] = summary
    }
    return packDedupRecords(summaries)
  }

  /** Loads an entry's outcome. Callers do so one entry at a time, so that only one entry's values are in memory. */
  async #withOutcome(located: LocatedSummary): Promise<Entry> {
    return withoutValues((await this.complete([located]))[0]!)
  }

  /** True if the entry's complete body is still on disk. */
  isComplete({ segment, summary }: LocatedSummary): boolean {
    return summary.length > 0 && this.#index.segments.get(segment) !== undefined
  }

  /**
   * Turns summaries into entries, with their values if the segment still exists.
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  complete(summaries: readonly LocatedSummary[]): Promise<Entry[]> {
    return this.#segments.protect(async () => {
      const isComplete = summaries.map(located => this.isComplete(located))
      const places = summaries.flatMap(({ segment, summary }, index) =>
        isComplete[index]! ? [{ ...summary, segment }] : []
      )
      const bodies = await readBodies(this.#segments, places)
      let next = 0
      return summaries.map(({ summary }, index) =>
        isComplete[index]!
          ? { seq: summary.seq, ballot: summary.ballot, body: decodeBody(bodies[next++]!) }
          : entryOf(summary)
      )
    })
  }

  async #summaries(
    partition: number,
    dataId: number,
    first: number,
    to: number,
    blocksMax: number
  ): Promise<LocatedSummary[]> {
    const { logs } = this.#index
    const log = logs.logOf(partition, dataId)
    const from = Math.max(first, log.compactedIndex + 1)
    // Capture the in-memory blocks now, since a checkpoint may evict them while the stored blocks are read.
    const blocks = log.blocks
      .filter(block => block.last >= from && block.first <= to)
      .slice(0, blocksMax)
      .map(block => ({
        block,
        last: Math.min(block.last, to),
        inMemory: block.summaries?.block,
        key: logKey(partition, dataId, block.segment)
      }))
    const keys = blocks.flatMap(({ inMemory, key }) => (inMemory === undefined ? [key] : []))
    const records =
      keys.length === 0 ? [] : ((await this.#database.getMany(keys, BINARY)) as (Uint8Array | undefined)[])
    let located: LocatedSummary[] = []
    let next = 0
    for (const { block, last, inMemory, key } of blocks) {
      const record = inMemory === undefined ? records[next++] : undefined
      const summaries = inMemory ?? (record === undefined ? undefined : decodeLogBlock(key, record).summaries)
      if (summaries !== undefined) {
        for (const summary of readSummaries(summaries, block.first))
          if (summary.seq >= from && summary.seq <= last) located.push({ segment: block.segment, summary })
      } else if (logs.logOf(partition, dataId).blocks.includes(block))
        throw damaged(`the log index of partition ${partition} lacks entry ${block.first}`)
      // The block was compacted during the read, and so was everything before it.
      else located = []
    }
    return located
  }
}
