/**
 * The entries of one log that are in memory. An ordinary write is only a position in a block of bytes, and becomes an
 * `Entry` on demand. Entries stay in memory for seconds, so the garbage collector would have to move an object for
 * each of them twice.
 *
 * Each entry is a row of integers in one array. A node has a thousand logs, whose ends are rarely in the CPU's cache,
 * and an append to several arrays would miss it several times.
 *
 * Pure.
 */
import type { OperationId } from '../../protocol/client-messages.ts'
import type { ArchivedLog } from './archived-log.ts'
import { BallotRuns } from './ballot-runs.ts'
import { Block } from './byte-pool.ts'
import { changeCount, EncodedWrite, forEachChange, TIMED, writeClientHash, writeNumber } from './encoded-write.ts'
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
import { type EntrySource, EntrySources } from './entry-sources.ts'
import { fingerprintFrom, operationFingerprint } from './fingerprint.ts'

/** The number of the entry's source (entry-sources.ts). */
const SOURCE = 0
/** The write's offsets in its block. Both are 0 for a decoded body. */
const START = 1
const END = 2
/** The fingerprint of the operation id. */
const FINGERPRINT = 3
/** The hash of the client id. */
const WRITER = 4
/** The number of puts and deletions. */
const CHANGES = 5
/** The total size of all entries that were ever added, including this one: `TOTAL_HIGH * TOTAL_BASE + TOTAL_LOW`. */
const TOTAL_LOW = 6
const TOTAL_HIGH = 7
const COLUMNS = 8

const TOTAL_BASE = 2 ** 30
const ROWS_MIN = 4
const NO_ROWS = new Int32Array(0)

/** Receives the key in `bytes[start..end)`. */
export type KeyVisitor = (bytes: Uint8Array, start: number, end: number) => void

export class EntryList {
  /** Rows before and after the entries are free. Invariant: every row in use holds its source. */
  #rows = NO_ROWS
  #sources: EntrySources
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
  /** The ballot of the last entry, which lets most appends skip `#ballots`. Undefined after a truncation. */
  #lastBallot: Ballot | undefined
  readonly #ballots = new BallotRuns()

  /** @param sources may be shared with other lists, and then keeps this list's entries until `detach` */
  constructor(before: number, sources = new EntrySources()) {
    this.#sources = sources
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
    return this.#start + COLUMNS * (seq - this.#before - 1)
  }

  #number(seq: number, column: number): number {
    return this.#rows[this.#row(seq) + column]!
  }

  #source(seq: number): EntrySource {
    return this.#sources.get(this.#number(seq, SOURCE))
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
    const changes = body.kind === 'write' ? (body.operations?.length ?? 0) : 0
    return this.#addRow(body, 0, 0, ballot, fingerprint, writer, changes, bytes)
  }

  /** Like `add`, for the ordinary write in `block[start..end)`. */
  addWrite(ballot: Ballot, block: Block, start: number, end: number): number {
    const { bytes } = block
    if ((bytes[start]! & TIMED) !== 0) this.#addTime(ballot)
    const writer = writeClientHash(bytes, start)
    const fingerprint = fingerprintFrom(writer, writeNumber(bytes, start))
    const changes = changeCount(bytes, start)
    return this.#addRow(block, start, end, ballot, fingerprint, writer, changes, writeBytes(bytes, start))
  }

  #addTime(ballot: Ballot): void {
    this.#lastTimed = this.#last + 1
    this.timedBy = ballot
  }

  #addRow(
    source: EntrySource,
    start: number,
    end: number,
    ballot: Ballot,
    fingerprint: number,
    writer: number,
    changes: number,
    bytes: number
  ): number {
    if (this.#row(this.#last + 1) === this.#rows.length) this.#makeRoom()
    const rows = this.#rows
    const row = this.#row(++this.#last)
    const total = (this.#total += bytes)
    const high = Math.floor(total / TOTAL_BASE)
    rows[row + SOURCE] = this.#sources.hold(source)
    rows[row + START] = start
    rows[row + END] = end
    rows[row + FINGERPRINT] = fingerprint
    rows[row + WRITER] = writer
    rows[row + CHANGES] = changes
    rows[row + TOTAL_LOW] = total - high * TOTAL_BASE
    rows[row + TOTAL_HIGH] = high
    if (ballot !== this.#lastBallot) this.#ballots.add(this.#last, (this.#lastBallot = ballot))
    return bytes
  }

  /** Moves the entries to the start of an array with about as many free rows. In a steady state it is the same array. */
  #makeRoom(): void {
    const old = this.#rows
    const used = COLUMNS * (this.#last - this.#before)
    if (3 * used < 2 * old.length && old.length <= 4 * used) old.copyWithin(0, this.#start, this.#start + used)
    else {
      this.#rows = new Int32Array(2 * used + ROWS_MIN * COLUMNS)
      this.#rows.set(old.subarray(this.#start, this.#start + used))
    }
    this.#start = 0
  }

  /** Releases the entries in `(from, to]` for garbage collection. */
  #free(from: number, to: number): void {
    for (let seq = from + 1; seq <= to; seq++) this.#sources.release(this.#number(seq, SOURCE))
  }

  /** Stops sharing the sources, so that the entries are collected with the list. It remains usable. */
  detach(): void {
    const own = new EntrySources()
    for (let seq = this.#before + 1; seq <= this.#last; seq++) {
      const number = own.hold(this.#source(seq))
      this.#free(seq - 1, seq)
      this.#rows[this.#row(seq) + SOURCE] = number
    }
    this.#sources = own
  }

  entry(seq: number): Entry | undefined {
    return this.#has(seq) ? { seq, ballot: this.ballotAt(seq)!, body: this.body(seq) } : undefined
  }

  /** The body of an entry, which must be in the list. */
  body(seq: number): EntryBody {
    const source = this.#source(seq)
    const end = this.#number(seq, END)
    return end === 0 ? (source as EntryBody) : new EncodedWrite(source as Block, this.#number(seq, START), end)
  }

  /** Undefined for a write that is kept as bytes, and for an entry that is not in the list. */
  decodedBody(seq: number): EntryBody | undefined {
    if (seq <= this.#before || seq > this.#lastDecoded) return undefined
    return this.#number(seq, END) === 0 ? (this.#source(seq) as EntryBody) : undefined
  }

  /** Visits the keys that an entry changes, without decoding it. Returns false if the list does not have them. */
  forEachKey(seq: number, visit: KeyVisitor): boolean {
    if (!this.#has(seq)) return false
    const source = this.#source(seq)
    if (source instanceof Block) {
      forEachChange(source.bytes, this.#number(seq, START), (start, end) => visit(source.bytes, start, end))
      return true
    }
    const changed = changedKeysOf(this.entry(seq)!)
    for (const key of changed?.keys ?? []) visit(key, 0, key.length)
    return changed !== undefined
  }

  ballotAt(seq: number): Ballot | undefined {
    return this.#has(seq) ? this.#ballots.at(seq) : undefined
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
    if (seq <= this.#before) return this.#totalBefore
    return this.#number(seq, TOTAL_HIGH) * TOTAL_BASE + this.#number(seq, TOTAL_LOW)
  }

  /** The total size of the list's entries in `(from, to]`, in bytes. */
  bytesBetween(from: number, to: number): number {
    return from === to ? 0 : this.#totalAt(to) - this.#totalAt(from)
  }

  /** The number of puts and deletions in the entries `(from, to]`, all of which must be in the list. */
  changesBetween(from: number, to: number): number {
    let count = 0
    for (let seq = from + 1; seq <= to; seq++) count += this.#number(seq, CHANGES)
    return count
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
    const rows = this.#rows
    const first = Math.max(id.base, this.#before) + 1
    const last = this.#last
    for (let seq = first, at = this.#row(first) + FINGERPRINT; seq <= last; seq++, at += COLUMNS) {
      if (rows[at] !== fingerprint) continue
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
    this.#ballots.drop(to)
    if (COLUMNS * (this.#last - to + 2 * ROWS_MIN) < this.#rows.length / 4) this.#makeRoom()
  }

  /** Removes the entries from `from` on. */
  truncate(from: number): void {
    if (from > this.#last) return
    this.#total = this.#totalAt(from - 1)
    this.#free(from - 1, this.#last)
    this.#ballots.truncate(from)
    this.#lastBallot = undefined
    this.#last = from - 1
    this.#lastDecoded = Math.min(this.#lastDecoded, this.#last)
  }
}
