/**
 * Stores segments as records in a storage plugin's database, so that an in-memory or encrypted engine holds all of its
 * node's data.
 *
 * Each write becomes one or more chunks, keyed by their end offset. Values are always copied into the data records,
 * because following a pointer would mean reading a whole chunk.
 *
 * A large write is divided into batches, so that a slow engine shows its progress. They are all started at once, because
 * a distant engine would otherwise take a round trip for each. A crash may keep any of them, which tears the write.
 *
 * A record at offset 0 marks that the segment exists. A database has no sync call, so a sync rewrites that marker in a
 * synced batch. The marker counts these writes, because an engine may skip a batch that changes nothing, as SQLite
 * does. Its value has no other meaning.
 */
import { type Clock, type Database, readRecord } from '../../../../membership/environment/index.ts'
import { read48, write48 } from '../../log/big-endian.ts'
import { type DatabaseChange, deleteRange, type KeyBounds, writeBatch, writeError } from '../base/batches.ts'
import { completeWith } from '../base/completions.ts'
import { retryTransient } from '../base/disk-errors.ts'
import { BINARY, chunkKey, endOfChunk, ranges, segmentOf } from '../base/layout.ts'
import type { WriteProgress } from '../base/large-writes.ts'
import type { SegmentAppender, SegmentStore } from './segment-store.ts'
import type { PoolCall } from '../base/pool-monitor.ts'

const CHUNK_BYTES_MAX = 256 * 1024

export interface DatabaseSegmentsComponents {
  readonly database: Database
  readonly clock: Clock
  /** Makes earlier batches durable, for databases in which a synced batch does not (see power-loss.ts). */
  readonly syncEarlier?: (() => Promise<void>) | undefined
  /** Runs each write, which the database may pass to the thread pool. */
  readonly logWrite?: PoolCall | undefined
}

const MARKER_BYTES = 6

const chunksAfter = (segment: number, offset: number): KeyBounds => ({
  gt: chunkKey(segment, offset),
  lt: chunkKey(segment + 1, 0)
})

/** Settles only when no part is in flight. */
async function writeInParts(
  chunks: DatabaseChange[],
  { partBytes, written }: WriteProgress,
  write: (part: DatabaseChange[]) => Promise<void>
): Promise<void> {
  const writes: Promise<void>[] = []
  while (chunks.length > 0) {
    const part = chunks.splice(0, Math.ceil(partBytes / CHUNK_BYTES_MAX))
    writes.push(write(part).then(() => written(part.reduce((sum, [, chunk]) => sum + chunk!.length, 0))))
  }
  await Promise.allSettled(writes)
  await Promise.all(writes)
}

export class DatabaseSegments implements SegmentStore {
  readonly valueBytesMin: number = Infinity
  readonly #components: DatabaseSegmentsComponents

  constructor(components: DatabaseSegmentsComponents) {
    this.#components = components
  }

  async list(): Promise<Map<number, number>> {
    const sizes = new Map<number, number>()
    for (let { lt } = ranges.chunks; ;) {
      const [last] = await this.#components.database
        .keys<Uint8Array>({ gte: ranges.chunks.gte, lt, reverse: true, limit: 1, keyEncoding: 'view' })
        .all()
      if (last === undefined) return sizes
      sizes.set(segmentOf(last), endOfChunk(last))
      lt = chunkKey(segmentOf(last), 0)
    }
  }

  async append(segment: number, size: number): Promise<SegmentAppender> {
    const { database, clock, syncEarlier, logWrite = (start, done) => start(done) } = this.#components
    const markerKey = chunkKey(segment, 0)
    let marker = await retryTransient(clock, () => readRecord(database, markerKey))
    const syncAll = async (): Promise<void> => {
      await syncEarlier?.()
      const count = marker?.length === MARKER_BYTES ? read48(marker, 0) : 0
      marker = new Uint8Array(MARKER_BYTES)
      write48(marker, 0, count + 1)
      await writeBatch(database, clock, [[markerKey, marker]], true)
    }
    await deleteRange(database, clock, chunksAfter(segment, size))
    await syncAll()
    return {
      write: (offset, bytes, sync, done, progress) => {
        const chunks: DatabaseChange[] = []
        for (let at = 0; at < bytes.length; at += CHUNK_BYTES_MAX) {
          // Copy, because the caller reuses its buffer and an in-memory engine keeps a reference.
          const chunk = new Uint8Array(bytes.subarray(at, at + CHUNK_BYTES_MAX))
          chunks.push([chunkKey(segment, offset + at + chunk.length), chunk])
        }
        const write = (part: DatabaseChange[]): Promise<void> => writeBatch(database, clock, part, sync)
        const writeAll = (): Promise<void> =>
          progress === undefined ? write(chunks) : writeInParts(chunks, progress, write)
        logWrite(ended => completeWith(writeAll(), ended), done)
      },
      sync: syncAll,
      close: () => Promise.resolve()
    }
  }

  /** Chunks lost in a power failure read as zeros, like a hole in a file. */
  async read(segment: number, offset: number, target: Uint8Array): Promise<number> {
    let done = 0
    target.fill(0)
    for await (const [key, chunk] of this.#components.database.iterator<Uint8Array, Uint8Array>({
      ...chunksAfter(segment, offset),
      ...BINARY
    })) {
      const start = endOfChunk(key) - chunk.length - offset
      if (start < target.length)
        target.set(chunk.subarray(Math.max(0, -start), target.length - start), Math.max(0, start))
      done = Math.min(target.length, start + chunk.length)
      if (done === target.length) break
    }
    return done
  }

  remove(segment: number): Promise<void> {
    return this.#components.database
      .clear({ gte: chunkKey(segment, 0), lt: chunkKey(segment + 1, 0), keyEncoding: 'view' })
      .catch((error: unknown) => {
        throw writeError(error)
      })
  }

  close(): Promise<void> {
    return Promise.resolve()
  }
}
