/**
 * Indexes the log entries that were evicted from memory and exist only on disk, using 12 bytes per entry.
 *
 * These entries are rarely needed: only for a follower that was away, a watch that resumes, or a late retry. They are
 * then read from disk (`EffectQueue.readLog`). This index keeps what must be known immediately: each entry's size, its
 * ballot, whether it changes a key, a hash of its client, and a fingerprint of its operation id. If a write's
 * fingerprint is not here, the write is certainly not among these entries, so new writes do not wait for the disk to be
 * deduplicated (rule S9).
 *
 * Pure.
 */
import type { OperationId } from '../../protocol/client-messages.ts'
import type { Ballot } from '../../protocol/records/log-position.ts'
import { BallotRuns } from './ballot-runs.ts'
import { type Entry, entryBytes, fingerprintOf, isKeyless, isKeysOnly, timeOf, writerOf } from './entries.ts'
import { operationFingerprint } from './fingerprint.ts'

/** 32-bit numbers per entry: its size, its fingerprint and its client hash. */
const NUMBERS = 3
/** Added to the size of an entry that changes no key. */
const KEYLESS = 2 ** 31
/**
 * The bytes per archived entry that count towards the memory budget. The client hash does not, because a million of them
 * would displace half of the recent entries.
 */
export const ARCHIVED_BYTES = 4 * (NUMBERS - 1)
/** Initial capacity, in entries. */
const ENTRIES_MIN = 32

export class ArchivedLog {
  /** The numbers for entry `compactedIndex + 1 + i` start at `NUMBERS * (#start + i)`. */
  #numbers = new Uint32Array(0)
  #start = 0
  #compactedIndex: number
  #last: number
  readonly #ballots = new BallotRuns()
  /** The latest partition time in the entries up to `last`, or 0. */
  #time: number
  #keysOnlyUpTo: number
  #swept = 0

  /** Creates an empty archive that starts after `compactedIndex`. */
  constructor(compactedIndex: number, time: number) {
    this.#compactedIndex = this.#last = this.#keysOnlyUpTo = compactedIndex
    this.#time = time
  }

  /** The archive holds the entries after this index. */
  get compactedIndex(): number {
    return this.#compactedIndex
  }
  /** The last archived entry, or `compactedIndex` if the archive is empty. */
  get last(): number {
    return this.#last
  }
  get time(): number {
    return this.#time
  }
  /** The last entry that had already lost its values when it was archived. */
  get keysOnlyUpTo(): number {
    return this.#keysOnlyUpTo
  }
  /** The highest `swept` time among the archived entries (see `EntryBody`). */
  get swept(): number {
    return this.#swept
  }

  /**
   * Appends the next entry, which must be on disk.
   * @param bytes the entry's size on disk, if `entry` was built from its summary
   * @param lostValues true if the disk no longer has the entry's values
   */
  add(entry: Entry, bytes = entryBytes(entry), lostValues = isKeysOnly(entry)): void {
    const { seq, ballot, body } = entry
    this.addWrite(seq, ballot, fingerprintOf(entry), writerOf(body), bytes, lostValues)
    if (isKeyless(body)) this.#numbers[this.#at(seq)]! += KEYLESS
    this.advanceTime(timeOf(entry))
    if (body.kind === 'write' && body.swept !== undefined) this.#swept = Math.max(this.#swept, body.swept)
  }

  /** Notes the partition time of the latest entry that has one. */
  advanceTime(time: number | undefined): void {
    this.#time = time ?? this.#time
  }

  /** Like `add`, for an ordinary write that has not been decoded. Pass its time to `advanceTime`. */
  addWrite(seq: number, ballot: Ballot, fingerprint: number, writer: number, bytes: number, lostValues: boolean): void {
    if (seq !== this.#last + 1) throw new Error(`invariant: entry ${seq} archived after ${this.#last}`)
    const at = this.#reserve()
    this.#numbers[at] = bytes
    this.#numbers[at + 1] = fingerprint
    this.#numbers[at + 2] = writer
    this.#last = seq
    if (lostValues) this.#keysOnlyUpTo = seq
    this.#ballots.add(seq, ballot)
  }

  /** Returns the offset for the next entry's numbers. The array doubles when full, so appending is amortized O(1). */
  #reserve(): number {
    const count = this.#last - this.#compactedIndex
    const end = NUMBERS * (this.#start + count)
    if (end < this.#numbers.length) return end
    const numbers =
      count > this.#numbers.length / NUMBERS / 2 || this.#numbers.length === 0
        ? new Uint32Array(NUMBERS * Math.max(ENTRIES_MIN, 2 * count))
        : this.#numbers
    numbers.set(this.#numbers.subarray(NUMBERS * this.#start, end))
    this.#numbers = numbers
    this.#start = 0
    return NUMBERS * count
  }

  /** Removes the entries up to `to`. */
  drop(to: number): void {
    this.#start += to - this.#compactedIndex
    this.#compactedIndex = to
    this.#ballots.drop(to)
    if (to === this.#last) {
      this.#numbers = new Uint32Array(0)
      this.#start = 0
    }
  }

  /** Moves an empty archive forward to `to`, after compaction has removed entries that were still in memory. */
  skip(to: number, time: number): void {
    if (this.#last !== this.#compactedIndex)
      throw new Error(`invariant: entries up to ${to} skipped while ${this.#last} is archived`)
    this.#compactedIndex = this.#last = to
    this.#time = time
  }

  ballotAt(seq: number): Ballot | undefined {
    if (seq <= this.#compactedIndex || seq > this.#last) return undefined
    return this.#ballots.at(seq)
  }

  /** The client hash of an entry, which must be archived. */
  writerAt(seq: number): number {
    return this.#numbers[this.#at(seq) + 2]!
  }

  /** True if an entry, which must be archived, changes no key. */
  isKeylessAt(seq: number): boolean {
    return this.#numbers[this.#at(seq)]! >= KEYLESS
  }

  #at(seq: number): number {
    return NUMBERS * (this.#start + seq - this.#compactedIndex - 1)
  }

  /** Total size of the entries in `(from, to]`, in bytes. All of them must be archived. */
  bytesBetween(from: number, to: number): number {
    let bytes = 0
    for (let seq = from + 1; seq <= to; seq++) bytes += this.#numbers[this.#at(seq)]! & (KEYLESS - 1)
    return bytes
  }

  /**
   * Returns the first entry after `after` whose fingerprint matches `id`. Only reading the entry can confirm the match.
   */
  findCandidate(id: OperationId, after: number): number | undefined {
    const fingerprint = operationFingerprint(id)
    const numbers = this.#numbers
    const first = Math.max(after, this.#compactedIndex) + 1
    const last = this.#last
    for (let seq = first, at = this.#at(first) + 1; seq <= last; seq++, at += NUMBERS)
      if (numbers[at] === fingerprint) return seq
    return undefined
  }

  /** Throws if an invariant is broken. */
  invariants(): void {
    if (this.#last < this.#compactedIndex)
      throw new Error(
        `invariant: the archive ends at ${this.#last}, before its compacted index ${this.#compactedIndex}`
      )
    if (NUMBERS * (this.#start + this.#last - this.#compactedIndex) > this.#numbers.length)
      throw new Error("invariant: the archive's array is too short for its entries")
  }
}
