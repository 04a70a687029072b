/**
 * Finds the entries that `applied` records name, while recovery replays the write-ahead log.
 *
 * An index may have been logged several times, and the record means the last time before it. If that was in a replayed
 * segment, the finder has seen it. Otherwise it was before the checkpoint's segment, and the log index in the database
 * has its position. The collector keeps such a segment until a checkpoint covers the record.
 *
 * Owns: the iterators that it opens, each of which is closed before its result is returned.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import { readSummaries } from '../../log/entry-summary.ts'
import { pagesOf } from '../base/batches.ts'
import { damaged } from '../base/checksum.ts'
import { visitFrame } from '../wal/frames.ts'
import { decodeLogBlock, replicaKey, replicaRange, segmentOfLog } from '../base/layout.ts'
import { type BodyPlace, readBodies } from './log-reader.ts'
import { type AppliedEntries, type LoggedBody, NO_VALUES } from '../wal/logged-entries.ts'
import type { SegmentReader } from './segment-reader.ts'
import type { SegmentTable } from '../segments/segment-table.ts'
import type { WalPosition } from '../wal/wal.ts'

export interface EntryFinderComponents {
  readonly database: Database
  readonly values: SegmentReader
  readonly table: Pick<SegmentTable, 'get'>
}

/** The entries of an `applied` record, and the positions of those that have been found so far. */
interface Run {
  readonly partition: number
  readonly dataId: number
  readonly first: number
  readonly places: (BodyPlace | undefined)[]
}

export class EntryFinder {
  readonly #components: EntryFinderComponents
  /** By replica and log index, the replayed entries that no record has applied yet. */
  readonly #replayed = new Map<number, Map<number, BodyPlace>>()
  /** The same for entries before the replayed segments. A replica's are loaded when the first of them is needed. */
  readonly #stored = new Map<number, Map<number, BodyPlace>>()

  constructor(components: EntryFinderComponents) {
    this.#components = components
  }

  /**
   * Call it for every replayed frame, in order.
   * @param segmentBytes the contents of the frame's segment
   * @param isNew false for a frame that the checkpoint covers
   * @returns the entries of each `applied` record of a new frame
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  async find(frame: Buffer, position: WalPosition, segmentBytes: Buffer, isNew: boolean): Promise<AppliedEntries[]> {
    const runs = this.#runsIn(frame, position)
    if (!isNew) return []
    const found: AppliedEntries[] = []
    for (const run of runs) found.push(await this.#read(await this.#placesOf(run), position.segment, segmentBytes))
    return found
  }

  #runsIn(frame: Buffer, { segment, offset }: WalPosition): Run[] {
    const runs: Run[] = []
    visitFrame(frame, {
      entry: (partition, dataId, { seq, bodyStart, bodyEnd }) => {
        const key = replicaKey(partition, dataId)
        if (!this.#replayed.has(key)) this.#replayed.set(key, new Map())
        this.#replayed.get(key)!.set(seq, { seq, segment, offset: offset + bodyStart, length: bodyEnd - bodyStart })
      },
      applied: (partition, dataId, first, count) => {
        const replayed = this.#replayed.get(replicaKey(partition, dataId))
        const places: Run['places'] = []
        for (let seq = first; seq < first + count; seq++) {
          places.push(replayed?.get(seq))
          replayed?.delete(seq)
        }
        runs.push({ partition, dataId, first, places })
      }
    })
    return runs
  }

  async #placesOf({ partition, dataId, first, places }: Run): Promise<BodyPlace[]> {
    const key = replicaKey(partition, dataId)
    if (places.includes(undefined) && !this.#stored.has(key))
      this.#stored.set(key, await this.#loadPlaces(partition, dataId, first))
    return places.map((replayed, index) => {
      if (replayed !== undefined) return replayed
      const place = this.#stored.get(key)!.get(first + index)
      if (place === undefined || (place.length > 0 && this.#components.table.get(place.segment) === undefined))
        throw damaged(`entry ${first + index} of partition ${partition} is missing, although its data needs it`)
      return place
    })
  }

  /** Reads the positions of a replica's entries from `from` on. A block overrides the blocks before it. */
  async #loadPlaces(partition: number, dataId: number, from: number): Promise<Map<number, BodyPlace>> {
    const places = new Map<number, BodyPlace>()
    const range = { ...replicaRange('log', partition, dataId), reverse: true }
    let end = Infinity
    for await (const page of pagesOf(this.#components.database, range)) {
      for (const [key, record] of page) {
        const { first, summaries } = decodeLogBlock(key, record)
        for (const { seq, offset, length } of readSummaries(summaries, first))
          if (seq >= from && seq < end) places.set(seq, { seq, segment: segmentOfLog(key), offset, length })
        end = Math.min(end, first)
        if (end <= from) return places
      }
    }
    return places
  }

  async #read(places: readonly BodyPlace[], replaying: number, segmentBytes: Buffer): Promise<LoggedBody[]> {
    const isOnDisk = ({ segment, length }: BodyPlace): boolean => segment !== replaying && length > 0
    const bodies = await readBodies(this.#components.values, places.filter(isOnDisk))
    let next = 0
    return places.map(place => {
      const { segment, offset, length } = place
      const bytes = isOnDisk(place) ? bodies[next++]! : segmentBytes.subarray(offset, offset + length)
      return { kind: 'logged', segment, offset, bytes, values: NO_VALUES }
    })
  }
}
