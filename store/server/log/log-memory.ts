/**
 * Enforces one memory budget for the logs of all partitions on a node.
 *
 * An entry reaches the disk quickly and is rarely needed in memory afterwards. When the budget is exceeded, the oldest
 * entries are evicted first, whichever partition they belong to. Idle partitions therefore end up with no entries in
 * memory, and the blocks that entries share are freed (byte-pool.ts).
 *
 * Entries that are not on disk yet count towards the budget but cannot be evicted. Admission control
 * (`bytesInFlightMax`) limits their size.
 *
 * Entries are tracked by *age* rather than individually. An age is the period in which a fixed fraction of the budget
 * was added.
 *
 * Pure.
 */
import { BytePool } from './byte-pool.ts'
import { EntrySources } from './entry-sources.ts'

export interface EvictableLog {
  /**
   * Evicts the entries up to `upTo`, as far as they are on disk.
   * @returns the last entry that is not in memory
   */
  evict(upTo: number): number
}

/** Number of ages in a full budget. The entries of one age are evicted together. */
const AGES = 16
/**
 * Older ages are evicted even within the budget. Short logs may never use up the budget, and the list of ages would
 * grow without limit.
 */
const AGES_MAX = 2 * AGES

/** The indexes of evicted entries cannot be evicted. However large they are, entries keep this share of the budget. */
const ENTRIES_SHARE_MIN = 1 / 4

/** Counts one log's memory against the budget. */
export class LogAccount {
  readonly #memory: LogMemory
  readonly log: EvictableLog
  /** The latest age in which this log grew, and its last entry in that age. */
  lastMark: AgeMark | undefined
  #bytes = 0
  #indexBytes = 0
  #closed = false

  constructor(memory: LogMemory, log: EvictableLog) {
    this.#memory = memory
    this.log = log
  }

  get bytes(): number {
    return this.#bytes
  }
  get pool(): BytePool {
    return this.#memory.pool
  }
  get sources(): EntrySources {
    return this.#memory.sources
  }
  get closed(): boolean {
    return this.#closed
  }

  /** Counts a new entry. */
  grow(seq: number, bytes: number): void {
    if (this.#closed) return
    this.#bytes += bytes
    this.#memory.grow(this, seq, bytes)
  }

  /** Counts memory that is not a new entry. Negative for memory that was freed. */
  add(bytes: number): void {
    if (this.#closed) return
    this.#bytes += bytes
    this.#memory.add(bytes)
  }

  /** Like `add`, for the index of the log's evicted entries. */
  addIndex(bytes: number): void {
    if (this.#closed) return
    this.#indexBytes += bytes
    this.#memory.indexBytes += bytes
    this.add(bytes)
  }

  /** Returns all of this log's memory to the budget. */
  close(): void {
    this.addIndex(-this.#indexBytes)
    this.add(-this.#bytes)
    this.#closed = true
    this.lastMark = undefined
  }
}

/** Records that a log grew up to `seq` during an age. */
interface AgeMark {
  readonly age: number
  readonly account: LogAccount
  seq: number
}

export class LogMemory {
  readonly bytesMax: number
  /** Holds the bytes of the entries. */
  readonly pool = new BytePool()
  readonly sources = new EntrySources()
  /** The part of `bytes` that indexes evicted entries. `LogAccount` maintains it. */
  indexBytes = 0
  #bytes = 0
  /** For each age, oldest first, the logs that grew during it. Invariant: never empty. */
  readonly #ages: AgeMark[][] = [[]]
  /** The current age. */
  #age = 0
  /** Bytes added during the current age. */
  #ageBytes = 0
  /** After an eviction that freed too little, the next attempt waits until this many bytes are in use. */
  #retryBytes = 0

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  /** Approximate size of all logs in memory, in bytes. */
  get bytes(): number {
    return this.#bytes
  }

  /** Rule X8 needs the latest entries in memory, so long logs must not crowd them out of a small budget. */
  get isOverBudget(): boolean {
    return this.#bytes > Math.max(this.bytesMax, this.indexBytes + ENTRIES_SHARE_MIN * this.bytesMax)
  }

  /** Number of marks: one per log and age in which the log grew. */
  get markCount(): number {
    return this.#ages.reduce((sum, { length }) => sum + length, 0)
  }

  open(log: EvictableLog): LogAccount {
    return new LogAccount(this, log)
  }

  /** Called by `LogAccount`. */
  add(bytes: number): void {
    this.#bytes += bytes
  }

  /** Called by `LogAccount`. */
  grow(account: LogAccount, seq: number, bytes: number): void {
    this.#bytes += bytes
    this.#ageBytes += bytes
    if (this.#ageBytes > this.bytesMax / AGES) this.#startAge()
    this.#mark(account, seq)
  }

  #startAge(): void {
    this.#age++
    this.#ageBytes = 0
    this.#ages.push([])
  }

  #mark(account: LogAccount, seq: number): void {
    const { lastMark } = account
    if (lastMark?.age === this.#age) lastMark.seq = Math.max(lastMark.seq, seq)
    else this.#ages.at(-1)!.push((account.lastMark = { age: this.#age, account, seq }))
  }

  /**
   * Evicts the oldest entries until the logs fit the budget. Cheap if they already do.
   * @param force tries even if the last attempt freed too little, because more entries may have reached the disk since
   */
  evict(force = false): void {
    if (!this.isOverBudget) this.#retryBytes = 0
    const tries = this.isOverBudget && (force || this.#bytes > this.#retryBytes)
    if (!tries && this.#ages.length <= AGES_MAX) return
    this.#startAge()
    for (let left = this.#ages.length - 1; left > 0 && (this.isOverBudget || this.#ages.length > AGES_MAX); left--) {
      for (const lastMark of this.#ages.shift()!) {
        const { account, seq } = lastMark
        if (account.closed) continue
        // Keep track of entries that could not be evicted, unless a later age already covers them.
        if (account.log.evict(seq) < seq && account.lastMark === lastMark) this.#mark(account, seq)
      }
    }
    this.#retryBytes = this.isOverBudget ? this.#bytes + this.bytesMax / AGES : 0
  }
}
