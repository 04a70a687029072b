/**
 * The scrubber's reads of the storage engine: fingerprints of a replica's items, the frames of the segments, and the
 * key index. Unlike other reads, they report a wrong checksum instead of throwing.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import { frameAt } from '../wal/frames.ts'
import type { Pace, TableDamage, VerifiesTables } from '../leveldb/level-tables.ts'
import { type FingerprintSpec, type ItemFingerprints, readFingerprints } from './fingerprints.ts'
import { KeyIndexCheck, type Unindexed } from './key-index-check.ts'
import { type IndexedRecords, repairLookups } from './lookup-check.ts'
import type { SegmentReader } from './segment-reader.ts'
import type { SegmentStore } from '../segments/segment-store.ts'
import type { StoreIndex } from '../database/store-index.ts'
import { readSegment } from '../wal/wal.ts'

/** The size of one step. A step takes a few milliseconds of the event loop. */
const STEP_BYTES = 1024 * 1024

export interface InspectorComponents {
  readonly database: Database
  readonly index: StoreIndex
  readonly store: SegmentStore
  readonly values: SegmentReader
  readonly salt: number
}

export class Inspector {
  readonly #components: InspectorComponents

  constructor(components: InspectorComponents) {
    this.#components = components
  }

  get correctedAtOpen(): readonly string[] {
    return (this.#components.database as Partial<VerifiesTables>).correctedAtOpen ?? []
  }

  /** Verifies the files of the database, if it supports that. */
  async verifyTables(pace: Pace): Promise<TableDamage[]> {
    return (await (this.#components.database as Partial<VerifiesTables>).verifyTables?.(pace)) ?? []
  }

  /** See `readFingerprints`. The result reflects at least the entries that were applied before the call. */
  async fingerprints(partition: number, dataId: number, spec: FingerprintSpec): Promise<ItemFingerprints> {
    await this.#components.index.flushReplica(partition, dataId)
    return await this.#components.values.protect(() => readFingerprints(this.#components, partition, dataId, spec))
  }

  /** Verifies every frame of every segment, and yields the first invalid frame of each. */
  async *invalidFrames(pace: Pace): AsyncGenerator<{ readonly segment: number; readonly offset: number }> {
    const { index, store, values, salt } = this.#components
    for (const { segment } of [...index.segments.all]) {
      const size = index.segments.get(segment)?.size
      if (size === undefined) continue
      const bytes = await values.protect(() => readSegment(store, segment, size))
      let [offset, paced] = [0, 0]
      for (let frame; offset < size && (frame = frameAt(bytes, { salt, segment, offset })) !== undefined;) {
        offset += frame.length
        if (offset - paced < STEP_BYTES && offset < size) continue
        await pace(offset - paced)
        paced = offset
      }
      if (offset < size) yield { segment, offset }
    }
  }

  /** See `repairLookups`. */
  repairLookups(pace: Pace, records?: IndexedRecords): Promise<number> {
    return repairLookups(this.#components, pace, records)
  }

  keyIndexCheck(pace: Pace, unindexed?: Unindexed): KeyIndexCheck {
    return new KeyIndexCheck(this.#components, pace, unindexed)
  }
}
