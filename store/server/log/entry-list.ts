/**
 * The entries of one log that are in memory. An ordinary write is only a position in a block of bytes, and becomes an
 * `Entry` on demand. Entries stay in memory for seconds, so the garbage collector would have to move an object for
 * each of them twice.
 *
 * Each entry is a row of consecutive slots in one array. A node has a thousand logs, whose ends are rarely in the CPU's
 * cache, and an append to several arrays would miss it several times.
 *
 * Pure.
 */
import type { OperationId } from '../../protocol/client-messages.ts'
import type { ArchivedLog } from './archived-log.ts'
import { Block } from './byte-pool.ts'
import { EncodedWrite, forEachChange, TIMED, writeClientHash, writeNumber } from './encoded-write.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import {
  changedKeysOf,
  type Entry,
  type EntryBody,
  entryBytes,
  HEAP_ENCODED_BYTES,
  heapBytes,
  operationName,
  timeOf,
  writeBytes,
  writerOf
} from './entries.ts'
import { fingerprintFrom, operationFingerprint } from './fingerprint.ts'

/** The block that holds an ordinary write, or else the decoded body. */
const SOURCE = 0
/** The write's offsets in its block. */
const START = 1
const END = 2
const BALLOT = 3
/** The fingerprint of the operation id. */
const FINGERPRINT = 4
/** The hash of the client id. */
const WRITER = 5
/** The total size of all entries that were ever added, including this one. */
const TOTAL = 6
const SLOTS = 7

const ROWS_MIN = 4

/** Receives the key in `bytes[start..end)`. */
export type KeyVisitor = (bytes: Uint8Array, start: number, end: number) => void

export class EntryList {
  /** Rows before and after the entries are free. Invariant: their sources are 0. */
  #slots: (Block | EntryBody | Ballot | number)[] = []
  /** The offset of the first entry's row. */
  #start = 0
  #before: number
  #last: number
  /** The totals at `#before` and at `#last`. */
  #totalBefore = 0
  #total = 0
  /** No later entry has a partition time. Most logs have none, and would otherwise be searched to their start. */
  #lastTimed = 0
  /** The ballot of the latest entry with a time that was added since this field was reset. */
  timedBy: Ballot | undefined
  /** All later entries are kept as bytes, which `decodedBody` can tell without their rows. Invariant: `<= #last`. */
  #lastDecoded = 0

  constructor(before: number) {
    // V8 may hold a whole number as a double. One such index would spread to all replicas, and deoptimize their code.
    this.#before = this.#last = Math.trunc(before)
  }

  /** The list holds the entries after this index. */
  get before(): number {
    return this.#before
  }
  /** The last entry, or `before` if the list is empty. */
  get last(): number {
    return this.#last
  }

  #has(seq: number): boolean {
    return seq > this.#before && seq <= this.#last
  }

  #row(seq: number): number {
    return this.#start + SLOTS * (seq - this.#before - 1)
  }

  #number(seq: number, slot: number): number {
    return this.#slots[this.#row(seq) + slot] as number
  }

  /** Appends the next entry, and returns its size. */
  add(entry: Entry): number {
    const { ballot, body } = entry
    if (body instanceof EncodedWrite) return this.addWrite(ballot, body.block, body.start, body.start + body.length)
    const bytes = entryBytes(entry)
    if (timeOf(entry) !== undefined) this.#addTime(ballot)
    this.#lastDecoded = this.#last + 1
    const writer = writerOf(body)
    const fingerprint = body.kind === 'write' ? fingerprintFrom(writer, body.id.number) : 0
    return this.#addRow(body, 0, 0, ballot, fingerprint, writer, bytes)
  }

  /** Like `add`, for the ordinary write in `block[start..end)`. */
  addWrite(ballot: Ballot, block: Block, start: number, end: number): number {
    const { bytes } = block
    if ((bytes[start]! & TIMED) !== 0) this.#addTime(ballot)
    const writer = writeClientHash(bytes, start)
    const fingerprint = fingerprintFrom(writer, writeNumber(bytes, start))
    return this.#addRow(block, start, end, ballot, fingerprint, writer, writeBytes(bytes, start))
  }

  #addTime(ballot: Ballot): void {
    this.#lastTimed = this.#last + 1
    this.timedBy = ballot
  }

  #addRow(
    source: Block | EntryBody,
    start: number,
    end: number,
    ballot: Ballot,
    fingerprint: number,
    writer: number,
    bytes: number
  ): number {
    if (this.#row(this.#last + 1) === this.#slots.length) this.#makeRoom()
    const slots = this.#slots
    const row = this.#row(++this.#last)
    slots[row + SOURCE] = source
    slots[row + START] = start
    slots[row + END] = end
    slots[row + BALLOT] = ballot
    slots[row + FINGERPRINT] = fingerprint
    slots[row + WRITER] = writer
    slots[row + TOTAL] = this.#total += bytes
    return bytes
  }

  /** Moves the entries to the start of an array with about as many free rows. In a steady state it is the same array. */
  #makeRoom(): void {
    const old = this.#slots
    const used = SLOTS * (this.#last - this.#before)
    const fits = 3 * used < 2 * old.length && old.length <= 4 * used
    const slots = fits ? old : new Array<number>(2 * used + ROWS_MIN * SLOTS).fill(0)
    for (let at = 0; at < used; at++) slots[at] = old[this.#start + at]!
    if (fits) slots.fill(0, used)
    this.#slots = slots
    this.#start = 0
  }

  /** Releases the entries in `(from, to]` for garbage collection. */
  #free(from: number, to: number): void {
    for (let seq = from + 1; seq <= to; seq++) this.#slots[this.#row(seq) + SOURCE] = 0
  }

  entry(seq: number): Entry | undefined {
    return this.#has(seq) ? { seq, ballot: this.ballotAt(seq)!, body: this.body(seq) } : undefined
  }

  /** The body of an entry, which must be in the list. */
  body(seq: number): EntryBody {
    const row = this.#row(seq)
    const slots = this.#slots
    const end = slots[row + END] as number
    const source = slots[row + SOURCE]
    return end === 0 ? (source as EntryBody) : new EncodedWrite(source as Block, slots[row + START] as number, end)
  }

  /** Undefined for a write that is kept as bytes, and for an entry that is not in the list. */
  decodedBody(seq: number): EntryBody | undefined {
    if (seq <= this.#before || seq > this.#lastDecoded) return undefined
    const row = this.#row(seq)
    return this.#slots[row + END] === 0 ? (this.#slots[row + SOURCE] as EntryBody) : undefined
  }

  /** Visits the keys that an entry changes, without decoding it. Returns false if the list does not have them. */
  forEachKey(seq: number, visit: KeyVisitor): boolean {
    if (!this.#has(seq)) return false
    const source = this.#slots[this.#row(seq) + SOURCE]
    if (source instanceof Block) {
      forEachChange(source.bytes, this.#number(seq, START), (start, end) => visit(source.bytes, start, end))
      return true
    }
    const changed = changedKeysOf(this.entry(seq)!)
    for (const key of changed?.keys ?? []) visit(key, 0, key.length)
    return changed !== undefined
  }

  ballotAt(seq: number): Ballot | undefined {
    return this.#has(seq) ? (this.#slots[this.#row(seq) + BALLOT] as Ballot) : undefined
  }

  /** The client hash of an entry, which must be in the list. */
  writerAt(seq: number): number {
    return this.#number(seq, WRITER)
  }

  /** The latest partition time in the entries up to `seq`, if any of them has one. */
  timeAt(seq: number): number | undefined {
    for (let earlier = Math.min(seq, this.#lastTimed, this.#last); earlier > this.#before; earlier--) {
      const time = timeOf({ body: this.decodedBody(earlier) ?? this.entry(earlier)!.body })
      if (time !== undefined) return time
    }
    return undefined
  }

  #totalAt(seq: number): number {
    if (seq >= this.#last) return this.#total
    return seq <= this.#before ? this.#totalBefore : this.#number(seq, TOTAL)
  }

  /** The total size of the list's entries in `(from, to]`, in bytes. */
  bytesBetween(from: number, to: number): number {
    return from === to ? 0 : this.#totalAt(to) - this.#totalAt(from)
  }

  /** The approximate heap size of the entries in `(from, to]`, all of which must be in the list. */
  heapBytesBetween(from: number, to: number): number {
    let bytes = 0
    for (let seq = from + 1; seq <= to; seq++) {
      const body = this.decodedBody(seq)
      bytes +=
        body === undefined
          ? HEAP_ENCODED_BYTES + this.#number(seq, END) - this.#number(seq, START)
          : heapBytes({ body })
    }
    return bytes
  }

  /**
   * Returns the index of the entry with this operation id, if any (rule S9). An operation's entry always comes after
   * the operation's base, so a new write is usually compared with only a few entries.
   */
  find(id: OperationId): number | undefined {
    if (id.base >= this.#last) return undefined
    const fingerprint = operationFingerprint(id)
    const slots = this.#slots
    const first = Math.max(id.base, this.#before) + 1
    const last = this.#last
    for (let seq = first, at = this.#row(first) + FINGERPRINT; seq <= last; seq++, at += SLOTS) {
      if (slots[at] !== fingerprint) continue
      const { body } = this.entry(seq)!
      if (body.kind === 'write' && operationName(body.id) === operationName(id)) return seq
    }
    return undefined
  }

  /** Adds the entries up to `to` to an archive that ends at `before`. */
  copyTo(archive: ArchivedLog, to: number): void {
    for (let seq = this.#before + 1; seq <= to; seq++) {
      if (this.decodedBody(seq) !== undefined) archive.add(this.entry(seq)!)
      else
        archive.addWrite(
          seq,
          this.ballotAt(seq)!,
          this.#number(seq, FINGERPRINT),
          this.writerAt(seq),
          this.bytesBetween(seq - 1, seq),
          false
        )
    }
    archive.advanceTime(this.timeAt(to))
  }

  /** Removes the entries up to `to`. */
  drop(to: number): void {
    this.#totalBefore = this.#totalAt(to)
    this.#free(this.#before, to)
    this.#start = this.#row(to + 1)
    this.#before = to
    if (SLOTS * (this.#last - to + 2 * ROWS_MIN) < this.#slots.length / 4) this.#makeRoom()
  }

  /** Removes the entries from `from` on. */
  truncate(from: number): void {
    if (from > this.#last) return
    this.#total = this.#totalAt(from - 1)
    this.#free(from - 1, this.#last)
    this.#last = from - 1
    this.#lastDecoded = Math.min(this.#lastDecoded, this.#last)
  }
}
