/**
 * Encodes the replicas' writes into frames of the write-ahead log. It builds the next frame while the previous frame is
 * being written.
 *
 * A large value is written only once. When its entry is applied, the data record gets a pointer to the entry's bytes in
 * the log (Lu et al., "WiscKey: Separating Keys from Values in SSD-conscious Storage", FAST '16). The collector keeps
 * the segment until then.
 *
 * Owns: the frames under construction.
 */
import type { BodyBytes } from '../log/body-bytes.ts'
import type { DurableState, StoreWrite } from '../log/store-writes.ts'
import { storedForm } from '../log/entry-summary.ts'
import { checksumOf } from './checksum.ts'
import { FrameBuilder } from './frames.ts'
import {
  replicaKey,
  batchKey,
  dataKey,
  encodeExpiring,
  encodePositions,
  encodeRecord,
  encodeValue,
  expiryKey,
  type Pointer,
  positionsKey,
  stateKey,
  stateRecord
} from './layout.ts'
import { positionAfter, type Wal, type WalPosition } from './wal.ts'

export interface JournalComponents {
  readonly wal: Pick<Wal, 'end' | 'append' | 'sync' | 'hasUnsynced'>
  /** See `SegmentStore`. */
  readonly valueBytesMin: number
  /** Returns the size at which to start a new segment. */
  readonly segmentBytes: () => number
  /** Returns a promise if the next frame must wait. */
  readonly backpressure: () => Promise<void> | undefined
}

/** The log position of an ordinary write's body, and the same bytes in memory. */
interface LoggedBody extends WalPosition {
  readonly bytes: Uint8Array
}

export class Journal {
  readonly #components: JournalComponents
  #frame = new FrameBuilder()
  /** The frame being written, or the next frame to reuse. */
  #spare = new FrameBuilder()
  /** Where `#frame` will be written. */
  #endsSegment = false
  #position: WalPosition
  /** The unapplied entries that may contain large values, by replica and log index. */
  readonly #unapplied = new Map<number, Map<number, LoggedBody>>()
  /** The last full state record written for each partition. */
  readonly #states = new Map<number, DurableState>()

  constructor(components: JournalComponents) {
    this.#components = components
    this.#position = components.wal.end
  }

  /** Bytes not yet written, including the frame in flight. */
  get unwrittenBytes(): number {
    return this.#frame.length + this.#spare.length
  }

  /** Adds the writes of one partition to the next frame. */
  add(partition: number, writes: readonly StoreWrite[], bodies: BodyBytes): void {
    const frame = this.#frame
    let applied: (StoreWrite & { kind: 'item' }) | undefined
    for (const write of writes) {
      switch (write.kind) {
        case 'state':
          this.#state(partition, write.state)
          break
        case 'entry':
          this.#entry(partition, write, bodies)
          break
        case 'truncate':
          frame.truncate(partition, write.dataId, write.from)
          this.#forgetEntries(partition, write.dataId, seq => seq >= write.from)
          break
        case 'dropEntries':
          frame.drop(partition, write.dataId, write.to)
          break
        case 'summaries':
          frame.summaries(partition, write.dataId, write.first, write.block)
          break
        case 'items':
          frame.items(partition, write.dataId, write.block)
          break
        case 'item':
          this.#item(partition, write)
          if (applied === undefined || write.seq > applied.seq) applied = write
      }
    }
    if (applied !== undefined) this.#forgetEntries(partition, applied.dataId, seq => seq <= applied.seq)
  }

  /** Adds a block of entries to the next frame. */
  addBlock(block: Uint8Array): void {
    this.#frame.block(block)
  }

  /** Adds a database record to the next frame. */
  put(key: Uint8Array, value: unknown): void {
    this.#frame.change(key, encodeRecord(key, value))
  }

  /** Adds the deletion of a database record to the next frame. */
  remove(key: Uint8Array): void {
    this.#frame.change(key, null)
  }

  #state(partition: number, state: DurableState): void {
    const key = positionsKey(partition)
    const before = this.#states.get(partition)
    if (before !== undefined && differsOnlyInPositions(before, state)) {
      this.#frame.change(key, encodePositions(key, state))
      return
    }
    this.#states.set(partition, state)
    this.put(stateKey(partition), stateRecord(state))
    this.remove(key)
  }

  #entry(partition: number, { dataId, entry }: StoreWrite & { kind: 'entry' }, bodies: BodyBytes): void {
    const bytes = bodies.of(entry.body)
    const form = storedForm(entry, bytes)
    const offset = this.#position.offset + this.#frame.entry(partition, dataId, entry, form)
    // The collector finds values only in ordinary writes, which have no separate summary.
    if (form.summary !== undefined || bytes.length < this.#components.valueBytesMin) return
    let entries = this.#unapplied.get(replicaKey(partition, dataId))
    if (entries === undefined)
      this.#unapplied.set(replicaKey(partition, dataId), (entries = new Map<number, LoggedBody>()))
    entries.set(entry.seq, { segment: this.#position.segment, offset, bytes })
  }

  #item(partition: number, { dataId, key: userKey, value, seq, expires }: StoreWrite & { kind: 'item' }): void {
    const frame = this.#frame
    const stored =
      value === null || value.length < this.#components.valueBytesMin
        ? value
        : this.#pointerTo(partition, dataId, seq, value)
    if (stored === undefined) {
      frame.item(partition, dataId, { key: userKey, value: value!, seq, ...(expires === undefined ? {} : { expires }) })
      return
    }
    const key = dataKey(partition, dataId, userKey)
    frame.change(key, stored === null ? null : encodeValue(key, seq, stored, expires))
    if (expires === undefined) return
    const expiring = expiryKey(partition, dataId, expires, userKey)
    frame.change(expiring, encodeExpiring(expiring, seq))
  }

  /** Returns a pointer into entry `seq`, if `value` is a view of the bytes that were logged for it. */
  #pointerTo(partition: number, dataId: number, seq: number, value: Uint8Array): Pointer | undefined {
    const logged = this.#unapplied.get(replicaKey(partition, dataId))?.get(seq)
    if (logged?.bytes.buffer !== value.buffer) return undefined
    const start = value.byteOffset - logged.bytes.byteOffset
    if (start < 0 || start + value.length > logged.bytes.length) return undefined
    return { segment: logged.segment, offset: logged.offset + start, length: value.length, checksum: checksumOf(value) }
  }

  #forgetEntries(partition: number, dataId: number, matches: (seq: number) => boolean): void {
    const entries = this.#unapplied.get(replicaKey(partition, dataId))
    if (entries !== undefined) for (const seq of entries.keys()) if (matches(seq)) entries.delete(seq)
  }

  /** Forgets a replica's unapplied entries. If they are applied later, their values are written again. */
  forget(partition: number, dataId: number): void {
    this.#unapplied.delete(replicaKey(partition, dataId))
  }

  /** Makes the next commit end the active segment. */
  endSegment(): void {
    this.#endsSegment = true
    // An empty frame is not written, so add a change without effect: batch numbers start at 1.
    this.remove(batchKey(0))
  }

  /**
   * Writes everything added so far as one frame. Commits must not overlap.
   * @param sync whether to make this frame and all earlier frames durable
   * @returns undefined if there is nothing to write or sync
   */
  commit(sync: boolean): Promise<void> | undefined {
    const { wal, segmentBytes } = this.#components
    const frame = this.#frame
    if (frame.length === 0) return sync && wal.hasUnsynced ? wal.sync() : undefined
    const isLast = this.#endsSegment || this.#position.offset + frame.length >= segmentBytes()
    this.#endsSegment = false
    this.#position = positionAfter(this.#position, frame.length, isLast)
    this.#frame = this.#spare
    this.#spare = frame
    return this.#write(frame, sync, isLast)
  }

  async #write(frame: FrameBuilder, sync: boolean, isLast: boolean): Promise<void> {
    const held = this.#components.backpressure()
    if (held !== undefined) await held
    await this.#components.wal.append(frame, sync, isLast)
    frame.reset()
  }
}

/**
 * Compares objects by identity. Replicas replace an object when it changes, and a false mismatch only costs a larger
 * record.
 */
const differsOnlyInPositions = (a: DurableState, b: DurableState): boolean =>
  a.group === b.group &&
  a.promised === b.promised &&
  a.dataId === b.dataId &&
  a.nextDataId === b.nextDataId &&
  a.slot === b.slot &&
  a.mayLackEntries === b.mayLackEntries &&
  a.isDamaged === b.isDamaged
