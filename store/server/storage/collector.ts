/**
 * The segment garbage collector: moves a segment's live values to a value segment, then deletes the segment.
 * retention.ts chooses which segments to collect.
 *
 * Each step is crash-safe:
 * 1. A segment is kept while it holds an unapplied entry. Otherwise its replicas are notified that the values of its
 *    entries are going away.
 * 2. A checkpoint writes every pointer into the segment to the database. No new pointers into it can appear, and
 *    recovery no longer needs its entries.
 * 3. Values are synced to their new segment before their pointers change. Nothing else updates the database in between,
 *    so no newer write is undone.
 * 4. The segment is durably removed from the segment table, and is deleted once the reads that may still use it have
 *    finished.
 *
 * The live values are normally found in the segment's frames. If a frame is invalid, or the segment's count of live
 * bytes is wrong, they are found by reading all data records instead. A damaged value keeps its checksum when it moves,
 * so it is still detected.
 *
 * Owns: the value segment being filled, and the timer that throttles collection.
 */
import type { Clock, Database } from '../../../membership/environment/index.ts'
import { ItemCursor } from '../log/item-block.ts'
import { pagesOf } from './base/batches.ts'
import { unlessDamaged } from './base/checksum.ts'
import { retryTransient } from './base/disk-errors.ts'
import { FrameBuilder, frameAt, visitFrame } from './wal/frames.ts'
import {
  replicaOf,
  dataKey,
  decodeValue,
  encodeValue,
  isPointer,
  ranges,
  userKeyLength,
  userKeyOf
} from './base/layout.ts'
import type { LogEntryId } from './database/log-index.ts'
import { changesIn } from './wal/logged-entries.ts'
import { planCollection, segmentBytesFor, type CollectionContext } from './segments/retention.ts'
import {
  appendTo,
  type SegmentAppender,
  segmentName,
  type SegmentStore,
  VALUE_SEGMENTS
} from './segments/segment-store.ts'
import { weightOf } from './segments/segment-table.ts'
import type { StoreIndex, DatabaseUpdate } from './database/store-index.ts'
import { readSegment } from './wal/wal.ts'

/** The most values or bytes that one step examines. Checkpoints wait for a step to finish. */
const STEP = Object.freeze({ values: 1024, bytes: 2 * 1024 * 1024 })
const PAUSE_MS_MAX = 1000

export interface CollectorComponents {
  readonly database: Database
  readonly store: SegmentStore
  readonly index: StoreIndex
  readonly clock: Clock
  readonly salt: number
  readonly context: () => CollectionContext
  /** True if the entry belongs to a current replica and has not been applied yet. */
  readonly isUnapplied: (entry: LogEntryId) => boolean
  /** Announces that the values of a replica's entries up to `entry` are about to be deleted. */
  readonly dropValues: (entry: LogEntryId) => void
  /** Deletes a segment once no read uses it. */
  readonly remove: (segment: number, bytes: number) => Promise<void>
  /** Reports damage in a segment that has been collected nevertheless. */
  readonly salvaged: (what: string) => void
}

/** A value in the segment being collected. It is live if its key's record points to it. */
interface Candidate {
  readonly key: Uint8Array
  readonly offset: number
  readonly length: number
}

interface Output {
  readonly segment: number
  readonly appender: SegmentAppender
  size: number
}

export class Collector {
  readonly #components: CollectorComponents
  /** The damaged segments, which are collected whatever their share of garbage. */
  readonly #condemned = new Set<number>()
  #output: Output | undefined
  #lastOutput = VALUE_SEGMENTS
  #pauseFactor = 0
  #endPause = (): void => {}
  #stopped = false

  constructor(components: CollectorComponents) {
    this.#components = components
    for (const { segment } of components.index.segments.all) this.#lastOutput = Math.max(this.#lastOutput, segment)
  }

  condemn(segment: number): void {
    this.#condemned.add(segment)
  }

  /** Collects segments until no more are worth collecting. Calls must not overlap. */
  async run(): Promise<void> {
    const { index, context: context, isUnapplied } = this.#components
    while (!this.#stopped) {
      const current = context()
      const { victims, pauseFactor } = planCollection([...index.segments.all], current)
      const condemned = [...this.#condemned].filter(segment => segment !== current.active)
      const victim = [...condemned, ...victims].find(segment => !index.logs.lastEntriesIn(segment).some(isUnapplied))
      if (victim === undefined) return
      this.#pauseFactor = pauseFactor
      await this.#collect(victim)
    }
  }

  async #collect(segment: number): Promise<void> {
    const { index, dropValues, remove, salvaged } = this.#components
    for (const entry of index.logs.lastEntriesIn(segment)) dropValues(entry)
    if (this.#output?.segment === segment) await this.#closeOutput()
    await index.checkpoint()
    const usage = index.segments.get(segment)!
    await this.#evacuate(segment, bytes => this.#candidatesIn(segment, bytes))
    const isDamaged = usage.live > 0
    if (isDamaged && !this.#stopped) await this.#evacuate(segment, () => this.#pointersInto(segment))
    if (this.#stopped) return
    await index.update(() => {
      index.segments.remove(segment)
    })
    if (isDamaged) index.forgetItems()
    if (!this.#condemned.delete(segment) && isDamaged)
      salvaged(`${segmentName(segment)} had an invalid frame, or values whose records were lost`)
    await remove(segment, usage.size)
  }

  async #evacuate(
    segment: number,
    find: (bytes: Buffer) => Iterable<Candidate[]> | AsyncIterable<Candidate[]>
  ): Promise<void> {
    const { store, index, clock } = this.#components
    const usage = index.segments.get(segment)!
    if (usage.live === 0) return
    const bytes = await retryTransient(clock, () => readSegment(store, segment, usage.size))
    const frame = new FrameBuilder()
    for await (const candidates of find(bytes)) {
      const startedAt = clock.now()
      await index.update(update => this.#move(update, frame, segment, bytes, candidates))
      if (usage.live === 0) return
      await this.#pause(this.#pauseFactor * (clock.now() - startedAt))
      if (this.#stopped) return
    }
  }

  /** Yields the values in a segment that data records point to. */
  async *#pointersInto(segment: number): AsyncGenerator<Candidate[]> {
    for await (const page of pagesOf(this.#components.database, { ...ranges.data, fillCache: false })) {
      if (this.#stopped) return
      const candidates = page.flatMap(([key, record]) => {
        const value = unlessDamaged(() => decodeValue(key, record))?.value
        return value !== undefined && isPointer(value) && value.segment === segment ? [{ key, ...value }] : []
      })
      if (candidates.length > 0) yield candidates
    }
  }

  /** Yields the large values of a segment up to its first invalid frame, one step's worth at a time. */
  *#candidatesIn(segment: number, bytes: Buffer): Generator<Candidate[]> {
    const {
      salt,
      index,
      store: { valueBytesMin }
    } = this.#components
    const steps: Candidate[][] = [[]]
    let stepBytes = 0
    for (let offset = 0; offset < bytes.length;) {
      const frame = frameAt(bytes, { salt, segment, offset })
      if (frame === undefined) break
      /** Both `key` and `value` are views of `bytes`. */
      const found = (partition: number, dataId: number, key: Uint8Array, { byteOffset, length }: Uint8Array): void => {
        // After a rebalance, most garbage belongs to replicas that are gone, and needs no lookup.
        if (length < valueBytesMin || !index.stored.mayHave(partition, dataId)) return
        stepBytes += length
        const count = steps
          .at(-1)!
          .push({ key: dataKey(partition, dataId, key), offset: byteOffset - bytes.byteOffset, length })
        if (count < STEP.values && stepBytes < STEP.bytes) return
        steps.push([])
        stepBytes = 0
      }
      visitFrame(frame, {
        entry: (partition, dataId, { bodyStart, bodyEnd }) => {
          if (bodyEnd - bodyStart < valueBytesMin) return
          for (const change of changesIn(frame.subarray(bodyStart, bodyEnd)))
            if (change.kind === 'put') found(partition, dataId, change.key, change.value)
        },
        items: (partition, dataId, block) => {
          for (const item = new ItemCursor(block); item.next();) {
            const { keyStart, valueStart, end } = item
            found(partition, dataId, block.subarray(keyStart, valueStart), block.subarray(valueStart, end))
          }
        }
      })
      offset += frame.length
      yield* steps.splice(0, steps.length - 1)
    }
    yield* steps
  }

  async #move(
    update: DatabaseUpdate,
    frame: FrameBuilder,
    from: number,
    bytes: Buffer,
    candidates: readonly Candidate[]
  ): Promise<void> {
    const { index, clock, salt } = this.#components
    const records = await update.read(candidates.map(({ key }) => key))
    const live = candidates.flatMap(({ key, offset }, position) => {
      const record = records[position]
      if (record === undefined) return []
      const stored = unlessDamaged(() => decodeValue(key, record))
      if (stored === undefined) return []
      const pointer = stored.value
      return isPointer(pointer) && pointer.segment === from && pointer.offset === offset
        ? [{ key, record, stored, pointer }]
        : []
    })
    if (live.length === 0) return
    const output = await this.#openOutput()
    const { segment, size: start } = output
    frame.reset()
    const offsets = live.map(({ key, stored, pointer: { offset, length } }) => {
      const { partition, dataId } = replicaOf(key)
      return (
        start +
        frame.item(partition, dataId, {
          ...stored,
          key: userKeyOf(key),
          value: bytes.subarray(offset, offset + length)
        })
      )
    })
    await appendTo(output.appender, start, frame.finish({ salt, segment, offset: start }, start, false), true)
    output.size += frame.length
    const weight = live.reduce((sum, { key, pointer }) => sum + weightOf(userKeyLength(key), pointer.length), 0)
    index.segments.appended(clock.now(), segment, output.size, frame.length - weight)
    live.forEach(({ key, record, stored: { seq, expires }, pointer: { length, checksum } }, position) => {
      update.replace(
        key,
        record,
        encodeValue(key, seq, { segment, offset: offsets[position]!, length, checksum }, expires)
      )
    })
  }

  async #openOutput(): Promise<Output> {
    const { store, clock, context: context } = this.#components
    const { logDiskBytes, liveBytes } = context()
    if (this.#output !== undefined && this.#output.size < segmentBytesFor(logDiskBytes, liveBytes)) return this.#output
    await this.#closeOutput()
    const segment = ++this.#lastOutput
    return (this.#output = { segment, appender: await retryTransient(clock, () => store.append(segment, 0)), size: 0 })
  }

  async #closeOutput(): Promise<void> {
    const output = this.#output
    this.#output = undefined
    await output?.appender.close()
  }

  async #pause(ms: number): Promise<void> {
    if (ms < 1 || this.#stopped) return
    await new Promise<void>(resolve => {
      const cancel = this.#components.clock.setTimer(Math.min(ms, PAUSE_MS_MAX), resolve)
      this.#endPause = () => {
        cancel()
        resolve()
      }
    })
  }

  /** Makes `run` return after its current step. */
  stop(): void {
    this.#stopped = true
    this.#endPause()
  }

  /** Closes the value segment. Call it after `run` has returned. */
  close(): Promise<void> {
    return this.#closeOutput()
  }
}
