/**
 * The log of one replica: its entries in memory, an index of the older entries that are only on disk, and compaction.
 *
 *     compactedIndex <= valuesCompactedIndex <= last,   compactedIndex <= archivedIndex <= last
 *
 * The disk holds the entries after `compactedIndex`. The entries after `archivedIndex` are also in memory. Older
 * entries were evicted to stay within the node's memory budget (log-memory.ts), and `EffectQueue.readLog` reads them
 * back when needed. The operation ids in the log make retried writes idempotent (rule S9). Of the compacted entries,
 * the log remembers only who wrote them (past-writers.ts), and how many of the last ones changed no key (rule S37).
 *
 * The log does not know which entries are committed or applied. `ReplicaData` does, and it alone calls `truncate`,
 * `evict` and `compact`.
 *
 * Pure.
 */
import type { OperationId } from '../../protocol/client-messages.ts'
import { ARCHIVED_BYTES, type ArchivedLog } from './archived-log.ts'
import type { Block } from './byte-pool.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import { type Entry, type EntryBody, HEAP_ENCODED_BYTES, heapBytes, isKeyless, type KeylessRange } from './entries.ts'
import { EncodedWrite } from './encoded-write.ts'
import { retainedBody } from './entry-codec.ts'
import { EntryList, type KeyVisitor } from './entry-list.ts'
import { clientHash } from './fingerprint.ts'
import type { LogAccount, LogMemory } from './log-memory.ts'
import { PastWriters } from './past-writers.ts'

export interface LogOptions {
  /**
   * Number of entries that each partition's log keeps. Within this window, retried writes are deduplicated and
   * returning replicas can catch up without a full transfer. Nodes can use different values, up to 8192.
   * @default 1024, or with fewer than 1,024 partitions, 2^20 divided by their number, but at most 8192
   */
  readonly logEntriesMax: number
  /**
   * Maximum size of the entries that are replayed to a replica that is behind, in bytes. A replica that missed more
   * gets a delta or a full transfer. The node's budget for the log (`logDiskBytes`) may end the replay earlier.
   */
  readonly logBytesMax: number
  /**
   * The memory budget shared by all logs on this node.
   * @default unlimited
   */
  readonly logMemory?: LogMemory | undefined
}

/**
 * The bounds of the default of `logEntriesMax`, and the entries of all partitions' logs together. `max` also bounds the
 * option, because that many dedup records always fit in the first chunk of a full transfer.
 */
export const LOG_ENTRIES = Object.freeze({ min: 1024, max: 8192, total: 2 ** 20 })

/** Fewer partitions get longer logs, so that retries, watches and catch-up reach back equally far. */
export const defaultLogEntries = (partitions: number): number =>
  Math.max(LOG_ENTRIES.min, Math.min(LOG_ENTRIES.max, LOG_ENTRIES.total / partitions))

/** While followers or transfers need old entries, the log may grow to this many times its limits. */
const RETENTION_FACTOR = 16

export class PartitionLog {
  readonly #options: LogOptions
  readonly #account: LogAccount
  /** The entries after `compactedIndex` that are on disk but not in memory. */
  readonly #archive: ArchivedLog
  /** Invariant: `#entries.before === archivedIndex`. */
  readonly #entries: EntryList
  /** Invariant: `compactedIndex <= #writers.to <= last`. */
  #writers: PastWriters
  /** The last compacted entries, if they change no key. Invariant: `#keyless.to === compactedIndex`. */
  #keyless: KeylessRange | undefined
  #valuesCompactedIndex: number
  #compactedTime: number
  /** Total size of the entries after `valuesCompactedIndex`. */
  #bytes: number

  /** Creates a log that ends with `archive`. */
  constructor(archive: ArchivedLog, compactedTime: number, account: LogAccount, options: LogOptions) {
    this.#options = options
    this.#account = account
    this.#archive = archive
    this.#entries = new EntryList(archive.last, account.sources)
    this.#writers = PastWriters.after(archive.compactedIndex)
    this.#valuesCompactedIndex = archive.keysOnlyUpTo
    this.#compactedTime = compactedTime
    this.#bytes = archive.bytesBetween(archive.keysOnlyUpTo, archive.last)
    account.addIndex(ARCHIVED_BYTES * (archive.last - archive.compactedIndex))
  }

  /** The entries up to this index have been removed. */
  get compactedIndex(): number {
    return this.#archive.compactedIndex
  }
  /** The last entry that is not in memory. */
  get archivedIndex(): number {
    return this.#entries.before
  }
  /** The entries up to this index may have lost their values. */
  get valuesCompactedIndex(): number {
    return this.#valuesCompactedIndex
  }
  get last(): number {
    return this.#entries.last
  }
  /** The latest partition time in the entries up to `compactedIndex`, or 0. */
  get compactedTime(): number {
    return this.#compactedTime
  }

  /** The latest partition time in the log, including uncommitted entries, or 0. */
  get time(): number {
    return this.timeAt(this.last)
  }

  /** The ballot of the entry that has set `time`, if it was appended since the last `clearTimedBy`. */
  get timedBy(): Ballot | undefined {
    return this.#entries.timedBy
  }

  clearTimedBy(): void {
    this.#entries.timedBy = undefined
  }

  /**
   * Returns the latest partition time in the entries up to `seq`. If `seq` was evicted, the result may come from a
   * slightly later entry. That is harmless for a receiver that also gets the later entries, because only the latest
   * time matters.
   */
  timeAt(seq: number): number {
    return this.#entries.timeAt(seq) ?? this.#archive.time
  }

  /** Returns the entry if it is in memory. Unapplied entries are always in memory. Each call builds a new object. */
  entry(seq: number): Entry | undefined {
    return this.#entries.entry(seq)
  }

  /** Returns the body of an entry, which must be in memory. */
  body(seq: number): EntryBody {
    return this.#entries.body(seq)
  }

  /** Returns the body of an entry in memory, or undefined if it is an ordinary write that is kept as bytes. */
  decodedBody(seq: number): EntryBody | undefined {
    return this.#entries.decodedBody(seq)
  }

  /** Visits the keys that an entry changes. Returns false if they are not in memory. */
  forEachKey(seq: number, visit: KeyVisitor): boolean {
    return this.#entries.forEachKey(seq, visit)
  }

  /** Returns the ballot of an entry, even an evicted one. */
  ballotAt(seq: number): Ballot | undefined {
    return seq > this.archivedIndex ? this.#entries.ballotAt(seq) : this.#archive.ballotAt(seq)
  }

  /**
   * Returns up to `entriesMax` entries and about `bytesMax` bytes, starting at `from`. The first entry is returned
   * whatever its size. The entries must be in memory.
   */
  slice(from: number, entriesMax: number, bytesMax: number, to = this.last): Entry[] {
    if (from <= this.archivedIndex && from <= to) throw new Error(`invariant: entry ${from} is not in memory`)
    const entries: Entry[] = []
    for (let seq = from; seq <= to && entries.length < entriesMax; seq++) {
      if (entries.length > 0 && this.#entries.bytesBetween(from - 1, seq) > bytesMax) break
      entries.push(this.entry(seq)!)
    }
    return entries
  }

  /** Total size of the entries in `(from, to]` when they were appended, in bytes. Compacted entries do not count. */
  bytesBetween(from: number, to: number): number {
    const { archivedIndex } = this
    const bytes = this.#entries.bytesBetween(from, to)
    if (from >= archivedIndex) return bytes
    return bytes + this.#archive.bytesBetween(Math.max(from, this.compactedIndex), Math.min(to, archivedIndex))
  }

  /** The number of puts and deletions in the entries `(from, to]`, which must be in memory. */
  changesBetween(from: number, to: number): number {
    return this.#entries.changesBetween(from, to)
  }

  /** The approximate size of what `slice` would return, in bytes. Works for evicted entries too. */
  sliceBytes(from: number, entriesMax: number, bytesMax: number): number {
    const first = this.bytesBetween(from - 1, Math.min(from, this.last))
    return Math.max(first, Math.min(bytesMax, this.bytesBetween(from - 1, Math.min(from - 1 + entriesMax, this.last))))
  }

  /** Appends a new entry, as the leader. @returns its index */
  propose(ballot: Ballot, body: EntryBody): number {
    const retained = retainedBody(body, this.#account.pool)
    if (!(retained instanceof EncodedWrite)) this.append({ seq: this.last + 1, ballot, body: retained })
    else this.appendWrite(ballot, retained.block, retained.start, retained.start + retained.length)
    return this.last
  }

  append(entry: Entry): void {
    if (entry.seq !== this.last + 1) throw new Error(`invariant: entry ${entry.seq} appended after ${this.last}`)
    this.#bytes += this.#entries.add(entry)
    this.#account.grow(entry.seq, heapBytes(entry))
  }

  /** Appends the valid ordinary write in `block[start..end)`, without creating an object for it. */
  appendWrite(ballot: Ballot, block: Block, start: number, end: number): void {
    this.#bytes += this.#entries.addWrite(ballot, block, start, end)
    this.#account.grow(this.last, HEAP_ENCODED_BYTES + end - start)
  }

  /** Removes the entries from `seq` on. */
  truncate(seq: number): void {
    this.#bytes -= this.#entries.bytesBetween(seq - 1, this.last)
    this.#account.add(-this.#entries.heapBytesBetween(seq - 1, this.last))
    this.#entries.truncate(seq)
  }

  /** Removes the entries up to `to` from memory. */
  #forget(to: number): void {
    this.#account.add(-this.#entries.heapBytesBetween(this.archivedIndex, to))
    this.#entries.drop(to)
  }

  /** Returns the index of the in-memory entry with this operation id, if any. */
  findOperation(id: OperationId): number | undefined {
    return this.#entries.find(id)
  }

  /**
   * Returns the first evicted entry after `after` that may have this operation id. The caller must read the entry to be
   * sure. An operation's entry always comes after the operation's base.
   */
  findArchivedCandidate(id: OperationId, after = 0): number | undefined {
    return id.base < this.archivedIndex ? this.#archive.findCandidate(id, Math.max(after, id.base)) : undefined
  }

  /** False if no compacted entry can have this operation id. */
  mayHaveCompacted({ client, base }: OperationId): boolean {
    return base < this.compactedIndex && this.#writers.mayHaveWritten(clientHash(client), base)
  }

  /** The encoded past writers for a log that starts after the applied entry `seq`, or undefined if none are known. */
  pastWriters(seq = this.compactedIndex): Uint8Array | undefined {
    const writers = this.#writersUpTo(seq)
    return writers.size === 0 ? undefined : writers.bytes
  }

  /** Gives a new log the result of `pastWriters`. That is a hint, and is ignored unless it ends within this log. */
  adoptPastWriters(bytes: Uint8Array | undefined, applied: number): void {
    const writers = bytes && PastWriters.decode(bytes)
    if (writers !== undefined && writers.to >= this.compactedIndex && writers.to <= applied) this.#writers = writers
  }

  #writersUpTo(to: number): PastWriters {
    const writerAt = (seq: number): number => (seq > this.archivedIndex ? this.#entries : this.#archive).writerAt(seq)
    return this.#writers.extended(to, writerAt, this.#options.logEntriesMax)
  }

  /**
   * Records the writers of the entries up to `to`. Every change rewrites the table on disk, so a large table runs ahead
   * by one entry for every two rows. It then costs at most 20 bytes per entry.
   */
  #recordWriters(to: number, applied: number): void {
    if (to > this.#writers.to) this.#writers = this.#writersUpTo(Math.min(applied, to + (this.#writers.size >> 1)))
  }

  /** The longest range of entries that ends with the applied entry `to`, and is known to change no key. */
  keylessUpTo(to = this.compactedIndex): KeylessRange | undefined {
    const { compactedIndex } = this
    if (to <= compactedIndex) {
      const range = this.#keyless
      if (range === undefined || range.from >= to) return undefined
      return to === range.to ? range : { from: range.from, to }
    }
    let from = to
    while (from > compactedIndex && this.#isKeylessAt(from)) from--
    if (from === compactedIndex) from = this.#keyless?.from ?? from
    return from < to ? { from, to } : undefined
  }

  #isKeylessAt(seq: number): boolean {
    if (seq <= this.archivedIndex) return this.#archive.isKeylessAt(seq)
    const body = this.decodedBody(seq)
    return body !== undefined && isKeyless(body)
  }

  /**
   * Gives a new log the result of `keylessUpTo`. That is a hint, which a release that does not know it may have left
   * behind, so it is ignored unless it ends where this log starts.
   */
  adoptKeyless(range: KeylessRange | undefined): void {
    if (range?.to === this.compactedIndex && range.from < range.to) this.#keyless = range
  }

  /** True if an entry after `seq` has been compacted, and may have changed a key. */
  hasCompactedChangesAfter(seq: number): boolean {
    return seq < (this.#keyless?.from ?? this.compactedIndex)
  }

  /** Evicts the entries up to `to` from memory. They must be on disk. */
  evict(to: number): void {
    const count = to - this.archivedIndex
    if (count <= 0) return
    this.#entries.copyTo(this.#archive, to)
    this.#forget(to)
    this.#account.addIndex(ARCHIVED_BYTES * count)
  }

  /** True if the log exceeds one of its limits. Otherwise `compact` removes nothing. */
  exceedsLimits(applied: number): boolean {
    return applied - this.compactedIndex > this.#options.logEntriesMax || this.#bytes > this.#options.logBytesMax
  }

  /**
   * Removes the oldest entries beyond `logEntriesMax`, and drops the oldest values beyond `logBytesMax`. Entries after
   * `applied` are left alone and do not count towards `logEntriesMax`. So the dedup window does not shrink under load,
   * and the last entry, whose ballot decides elections, is never removed.
   *
   * @param needed followers or transfers need the entries after this index. They keep their values until the log
   * reaches `RETENTION_FACTOR` times its limits.
   */
  compact(applied: number, needed: number): void {
    const { logEntriesMax, logBytesMax } = this.#options
    const { compactedIndex } = this
    const mayRetain = (limit: number, size: number): boolean => size <= limit * RETENTION_FACTOR
    const excess = applied - compactedIndex - logEntriesMax
    // The log may exceed its limits by an eighth, so that compaction does not run for every entry.
    if (excess > logEntriesMax / 8) {
      const count = mayRetain(logEntriesMax, applied - compactedIndex)
        ? Math.min(excess, Math.max(0, needed - compactedIndex))
        : excess
      this.#recordWriters(compactedIndex + count, applied)
      if (count > 0) this.#drop(compactedIndex + count)
    }
    if (this.#bytes > logBytesMax * 1.125) {
      const to = mayRetain(logBytesMax, this.#bytes) ? Math.min(applied, needed) : applied
      while (this.#valuesCompactedIndex < to && this.#bytes > logBytesMax)
        this.dropValues(this.#valuesCompactedIndex + 1)
    }
  }

  /** Stops relying on the values of the entries up to `seq`, which must be applied. The disk may then discard them. */
  dropValues(seq: number): void {
    if (seq <= this.#valuesCompactedIndex) return
    this.#bytes -= this.bytesBetween(this.#valuesCompactedIndex, seq)
    this.#valuesCompactedIndex = seq
  }

  /** Removes the entries up to `to`, whether in memory or archived. */
  #drop(to: number): void {
    const { compactedIndex, archivedIndex } = this
    this.#keyless = this.keylessUpTo(to)
    this.dropValues(to)
    if (compactedIndex < archivedIndex) {
      const last = Math.min(to, archivedIndex)
      this.#archive.drop(last)
      this.#account.addIndex(-ARCHIVED_BYTES * (last - compactedIndex))
      this.#compactedTime = this.#archive.time
    }
    if (to > archivedIndex) {
      this.#compactedTime = this.#entries.timeAt(to) ?? this.#compactedTime
      this.#forget(to)
      this.#archive.skip(to, this.#compactedTime)
    }
  }

  /** Returns the log's memory to the node. Readers that are still in progress may continue. */
  close(): void {
    this.#entries.detach()
    this.#account.close()
  }

  /** Throws if an invariant is broken. */
  invariants(): void {
    if (this.#entries.before !== this.#archive.last)
      throw new Error(`invariant: the archive ends at ${this.#archive.last}, not at ${this.#entries.before}`)
    if (this.#writers.to < this.compactedIndex || this.#writers.to > this.last)
      throw new Error(`invariant: the past writers end at ${this.#writers.to}, outside the log`)
    if (this.#keyless !== undefined && this.#keyless.to !== this.compactedIndex)
      throw new Error(`invariant: the keyless entries end at ${this.#keyless.to}, not at the start of the log`)
    this.#archive.invariants()
  }
}
