/**
 * The format of a segment, which is a sequence of frames. A frame is one atomic batch of records.
 *
 *     frame   <magic:4> <records length:4> <synced:4> <flags:1> <records checksum:4> <header checksum:4> <records>
 *
 *     1 ballot     <ballot>, which applies to the entries after it in the frame (../../log/entry-summary.ts)
 *     2 entry      <partition:2> <dataId:4> <seq:6> <1 if the summary lacks the outcome:1> <length:4> <summary>
 *                  <length:4> <checksum:4> <complete body>
 *     3 truncate   <partition:2> <dataId:4> <from:6>
 *     4 drop       <partition:2> <dataId:4> <to:6>
 *     5 summaries  <partition:2> <dataId:4> <first:6> <length:4> <block of summaries>
 *     6 items      <partition:2> <dataId:4> <length:4> <block of items>
 *     7 put        <length:2> <key> <length:4> <record>, for the database (layout.ts)
 *     8 delete     <length:2> <key>
 *     9 block      <length:4> <entries of many partitions (../../log/entry-block.ts)>, from level 2
 *    10 applied    <partition:2> <dataId:4> <first:6> <count:4>: the data gets the changes of these entries, which
 *                  are earlier in the log; from level 2
 *    11 values     { <start:4> <end:4> } <count:4>: the very large values in the frame's entries. It is the last record,
 *                  and the header flags it; from level 2
 *
 * A value in a `values` record is hashed once. The checksums of the frame and of its entry are computed from the value's
 * checksum (`checksumAround`), which is also the one that a pointer to it gets.
 *
 * `synced` is the offset up to which the segment was durable when the frame was written. It distinguishes damage from a
 * torn tail: an invalid frame is damage if a later frame shows that it had been synced. The header checksum is seeded
 * with the store ID, the segment and the offset, so a frame is valid only where it was written. The last frame of a log
 * segment guarantees that the next segment exists.
 *
 * Pure.
 */
import { read16, read32, read48, write16, write32, write48 } from '../../log/big-endian.ts'
import { ByteWriter, copyBytes } from '../../log/byte-writer.ts'
import type { Ballot } from '../../../protocol/records/log-position.ts'
import { compareBallots, type Entry } from '../../log/entries.ts'
import { BlockCursor, NOT_LOGGED } from '../../log/entry-block.ts'
import { type Item, ITEM_HEADER_BYTES, writeItemHead } from '../../log/item-block.ts'
import { checksumOfRange } from '../../log/item-hashes.ts'
import { ballotBytes, ballotEnd, readBallot, type StoredForm, writeBallot } from '../../log/entry-summary.ts'
import { checksumAround, checksumOf, damaged, type HashedValue } from '../base/checksum.ts'
import { type AppliedEntries, NO_VALUES } from './logged-entries.ts'

const MAGIC = 0xc07e_81e3
const HEADER_BYTES = 21
const [BALLOT, ENTRY, TRUNCATE, DROP, SUMMARIES, ITEMS, PUT, DELETE] = [1, 2, 3, 4, 5, 6, 7, 8]
const [BLOCK, APPLIED, VALUES] = [9, 10, 11]
/** The flags of a frame. */
const [IS_LAST, HAS_VALUES] = [1, 2]
const REPLICA_BYTES = 6

const INITIAL_BYTES = 16 * 1024
/** A builder reuses its buffer. A larger one is replaced by one of this size, so a load need not grow it every time. */
const KEPT_BYTES_MAX = 4 * 1024 * 1024

/** The location of a frame. `salt` is derived from the store ID. */
export interface FramePlace {
  readonly salt: number
  readonly segment: number
  readonly offset: number
}

export const saltOf = (storeId: string): number => checksumOf(Buffer.from(storeId))

const headerChecksum = (bytes: Buffer, at: number, { salt, segment, offset }: FramePlace): number =>
  checksumOfRange(bytes, at, at + HEADER_BYTES - 4, (salt ^ Math.imul(segment, 0x9e37_79b1) ^ offset) >>> 0)

/** The checksum that precedes an entry's complete body. */
export const entryChecksum = (body: Uint8Array, seq: number, values = NO_VALUES): number =>
  checksumAround(body, 0, values, seq >>> 0)

const valuesRecordBytes = (count: number): number => (count === 0 ? 0 : 5 + 8 * count)

export class FrameBuilder {
  /** The entries of each `applied` record, which need not be read back once the frame is written. */
  readonly appliedEntries: AppliedEntries[] = []
  #out = new ByteWriter(INITIAL_BYTES)
  #ballot: Ballot | undefined
  /** The values for the record that `finish` adds. */
  #values = NO_VALUES

  constructor() {
    this.reset()
  }

  /** The size of the frame so far, or 0 if it has no records. */
  get length(): number {
    return this.#out.length === HEADER_BYTES ? 0 : this.#out.length + valuesRecordBytes(this.#values.length)
  }

  /** Starts a new frame, invalidating the bytes of the previous frame. */
  reset(): void {
    if (this.#out.bytes.length > KEPT_BYTES_MAX) this.#out = new ByteWriter(KEPT_BYTES_MAX)
    this.#out.length = HEADER_BYTES
    this.#ballot = undefined
    this.#values = NO_VALUES
    // Setting the length is slow, even for an empty array.
    if (this.appliedEntries.length > 0) this.appliedEntries.length = 0
  }

  #begin(type: number, bytes: number): number {
    const at = this.#out.reserve(1 + bytes)
    this.#out.bytes[at] = type
    return at + 1
  }

  #beginReplicaRecord(type: number, partition: number, dataId: number, bytes: number): number {
    const at = this.#begin(type, REPLICA_BYTES + bytes)
    return write32(this.#out.bytes, write16(this.#out.bytes, at, partition), dataId)
  }

  /**
   * Adds an entry, and returns the offset of its complete body in the frame.
   * @param values the values of the body that are already hashed; none at level 1
   */
  entry(
    partition: number,
    dataId: number,
    { seq, ballot }: Entry,
    { complete = EMPTY, summary = EMPTY, lacksOutcome }: StoredForm,
    values = NO_VALUES
  ): number {
    if (this.#ballot === undefined || compareBallots(this.#ballot, ballot) !== 0) {
      const at = this.#begin(BALLOT, ballotBytes(ballot))
      writeBallot(this.#out.bytes, at, (this.#ballot = ballot))
    }
    let at = this.#beginReplicaRecord(ENTRY, partition, dataId, 19 + summary.length + complete.length)
    const { bytes } = this.#out
    at = write48(bytes, at, seq)
    bytes[at] = lacksOutcome ? 1 : 0
    at = copyBytes(bytes, write32(bytes, at + 1, summary.length), summary)
    at = write32(bytes, write32(bytes, at, complete.length), entryChecksum(complete, seq, values))
    bytes.set(complete, at)
    if (values.length > 0)
      this.#values = this.#values.concat(
        values.map(value => ({ ...value, start: at + value.start, end: at + value.end }))
      )
    return at
  }

  /** Adds a block of entries, and returns its offset in the frame. */
  block(block: Uint8Array): number {
    const at = this.#begin(BLOCK, 4 + block.length)
    this.#out.bytes.set(block, write32(this.#out.bytes, at, block.length))
    return at + 4
  }

  applied(partition: number, dataId: number, first: number, entries: AppliedEntries): void {
    const at = this.#beginReplicaRecord(APPLIED, partition, dataId, 10)
    write32(this.#out.bytes, write48(this.#out.bytes, at, first), entries.length)
    this.appliedEntries.push(entries)
  }

  truncate(partition: number, dataId: number, from: number): void {
    const at = this.#beginReplicaRecord(TRUNCATE, partition, dataId, 6)
    write48(this.#out.bytes, at, from)
  }

  drop(partition: number, dataId: number, to: number): void {
    const at = this.#beginReplicaRecord(DROP, partition, dataId, 6)
    write48(this.#out.bytes, at, to)
  }

  summaries(partition: number, dataId: number, first: number, block: Uint8Array): void {
    const at = this.#beginReplicaRecord(SUMMARIES, partition, dataId, 10 + block.length)
    const { bytes } = this.#out
    bytes.set(block, write32(bytes, write48(bytes, at, first), block.length))
  }

  items(partition: number, dataId: number, block: Uint8Array): void {
    const at = this.#beginReplicaRecord(ITEMS, partition, dataId, 4 + block.length)
    this.#out.bytes.set(block, write32(this.#out.bytes, at, block.length))
  }

  /** Adds a block of one item, and returns the offset of its value in the frame. */
  item(partition: number, dataId: number, { key, value, seq, expires }: Item): number {
    const length = ITEM_HEADER_BYTES + key.length + value.length
    let at = this.#beginReplicaRecord(ITEMS, partition, dataId, 4 + length)
    const { bytes } = this.#out
    at = writeItemHead(bytes, write32(bytes, at, length), key, value.length, seq, expires)
    bytes.set(value, at)
    return at
  }

  /** Adds a write of a database record. A null record deletes the key. */
  change(key: Uint8Array, record: Uint8Array | null): void {
    let at = record === null ? this.#begin(DELETE, 2 + key.length) : this.#begin(PUT, 6 + key.length + record.length)
    const { bytes } = this.#out
    at = copyBytes(bytes, write16(bytes, at, key.length), key)
    if (record !== null) bytes.set(record, write32(bytes, at, record.length))
  }

  #addValues(): void {
    let at = this.#begin(VALUES, valuesRecordBytes(this.#values.length) - 1)
    const { bytes } = this.#out
    for (const { start, end } of this.#values) at = write32(bytes, write32(bytes, at, start), end)
    write32(bytes, at, this.#values.length)
    this.#values = NO_VALUES
  }

  /** Writes the header, and returns the frame. */
  finish(place: FramePlace, synced: number, isLast: boolean): Buffer {
    const values = this.#values
    if (values.length > 0) this.#addValues()
    const frame = this.#out.written
    const flags = (isLast ? IS_LAST : 0) | (values.length > 0 ? HAS_VALUES : 0)
    frame[write32(frame, write32(frame, write32(frame, 0, MAGIC), frame.length - HEADER_BYTES), synced)] = flags
    write32(frame, 13, checksumAround(frame, HEADER_BYTES, values))
    write32(frame, 17, headerChecksum(frame, 0, place))
    return frame
  }
}

const EMPTY = new Uint8Array(0)

const isHeader = (bytes: Buffer, at: number, place: FramePlace): boolean =>
  at + HEADER_BYTES <= bytes.length &&
  read32(bytes, at) === MAGIC &&
  read32(bytes, at + 17) === headerChecksum(bytes, at, place)

/**
 * Returns the frame at `place`, or undefined if no complete, valid frame is there.
 * @param at the offset in `bytes` that corresponds to `place`
 */
export function frameAt(bytes: Buffer, place: FramePlace, at = place.offset): Buffer | undefined {
  if (!isHeader(bytes, at, place)) return undefined
  const end = at + HEADER_BYTES + read32(bytes, at + 4)
  if (end > bytes.length) return undefined
  const frame = bytes.subarray(at, end)
  const values = (frame[12]! & HAS_VALUES) === 0 ? NO_VALUES : hashValuesOf(frame)
  return values !== undefined && checksumAround(frame, HEADER_BYTES, values) === read32(frame, 13) ? frame : undefined
}

/** Returns undefined if the `values` record, which no checksum has verified yet, makes no sense. */
function hashValuesOf(frame: Buffer): HashedValue[] | undefined {
  const record = frame.length - valuesRecordBytes(read32(frame, frame.length - 4))
  if (record < HEADER_BYTES) return undefined
  const values: HashedValue[] = []
  for (let at = record + 1; at < frame.length - 4; at += 8) {
    const [start, end] = [read32(frame, at), read32(frame, at + 4)]
    if (start < (values.at(-1)?.end ?? HEADER_BYTES) || end <= start || end > record) return undefined
    values.push({ start, end, checksum: checksumOf(frame.subarray(start, end)) })
  }
  return values
}

export const isLastFrame = (frame: Buffer): boolean => (frame[12]! & IS_LAST) !== 0

/** The offset up to which the segment was durable when the frame was written. */
export const syncedBefore = (frame: Buffer): number => read32(frame, 8)

/** True if a later frame in the segment shows that the bytes at `place` had been synced. */
export function wasSynced(bytes: Buffer, place: FramePlace): boolean {
  const magic = Buffer.allocUnsafe(4)
  write32(magic, 0, MAGIC)
  for (let offset = place.offset; (offset = bytes.indexOf(magic, offset + 1)) >= 0;) {
    if (isHeader(bytes, offset, { ...place, offset }) && read32(bytes, offset + 8) > place.offset) return true
  }
  return false
}

/** An entry in a frame. Its summary and complete body are given as offsets into the frame, and either may be empty. */
export interface FrameEntry {
  readonly seq: number
  readonly ballot: Ballot
  readonly lacksOutcome: boolean
  readonly summaryStart: number
  readonly summaryEnd: number
  readonly bodyStart: number
  readonly bodyEnd: number
}

/** Receives the records of a frame. Buffers are views of the frame, and an entry is valid only during the call. */
export interface FrameVisitor {
  entry?(partition: number, dataId: number, entry: FrameEntry): void
  applied?(partition: number, dataId: number, first: number, count: number): void
  truncate?(partition: number, dataId: number, from: number): void
  drop?(partition: number, dataId: number, to: number): void
  summaries?(partition: number, dataId: number, first: number, block: Buffer): void
  /** @param start the offset of the block in the frame */
  items?(partition: number, dataId: number, block: Buffer, start: number): void
  change?(key: Buffer, record: Buffer | null): void
}

/** @param frame a frame that was just built, or that `frameAt` has verified */
export function visitFrame(frame: Buffer, visitor: FrameVisitor): void {
  let ballot: Ballot | undefined
  for (let at = HEADER_BYTES; at < frame.length;) {
    const type = frame[at++]!
    if (type === VALUES) return
    if (type === BALLOT) {
      ballot = readBallot(frame, at)
      at = ballotEnd(frame, at)
    } else if (type === PUT || type === DELETE) {
      const [keyStart, keyEnd] = [at + 2, at + 2 + read16(frame, at)]
      at = type === PUT ? keyEnd + 4 + read32(frame, keyEnd) : keyEnd
      visitor.change?.(frame.subarray(keyStart, keyEnd), type === PUT ? frame.subarray(keyEnd + 4, at) : null)
    } else if (type === BLOCK) {
      const start = at + 4
      at = start + read32(frame, at)
      if (visitor.entry !== undefined) visitBlock(new BlockCursor(frame, start, at), visitor)
    } else at = visitReplicaRecord(frame, at, type, ballot, visitor)
  }
}

function visitBlock(cursor: BlockCursor, visitor: FrameVisitor): void {
  while (cursor.nextRun()) {
    if (cursor.dataId !== NOT_LOGGED) while (cursor.nextEntry()) visitor.entry!(cursor.partition, cursor.dataId, cursor)
  }
}

/** Returns the offset after the record. */
function visitReplicaRecord(
  frame: Buffer,
  start: number,
  type: number,
  ballot: Ballot | undefined,
  visitor: FrameVisitor
): number {
  const partition = read16(frame, start)
  const dataId = read32(frame, start + 2)
  const at = start + REPLICA_BYTES
  switch (type) {
    case ENTRY: {
      const summaryStart = at + 11
      const summaryEnd = summaryStart + read32(frame, at + 7)
      const bodyStart = summaryEnd + 8
      const bodyEnd = bodyStart + read32(frame, summaryEnd)
      const lacksOutcome = frame[at + 6] === 1
      visitor.entry?.(partition, dataId, {
        seq: read48(frame, at),
        ballot: ballot!,
        lacksOutcome,
        summaryStart,
        summaryEnd,
        bodyStart,
        bodyEnd
      })
      return bodyEnd
    }
    case APPLIED:
      visitor.applied?.(partition, dataId, read48(frame, at), read32(frame, at + 6))
      return at + 10
    case TRUNCATE:
      visitor.truncate?.(partition, dataId, read48(frame, at))
      return at + 6
    case DROP:
      visitor.drop?.(partition, dataId, read48(frame, at))
      return at + 6
    case SUMMARIES: {
      const end = at + 10 + read32(frame, at + 6)
      visitor.summaries?.(partition, dataId, read48(frame, at), frame.subarray(at + 10, end))
      return end
    }
    case ITEMS: {
      const end = at + 4 + read32(frame, at)
      visitor.items?.(partition, dataId, frame.subarray(at + 4, end), at + 4)
      return end
    }
    default:
      throw damaged(`a segment has a record of unknown type ${type}`)
  }
}
