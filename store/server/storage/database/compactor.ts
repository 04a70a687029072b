/**
 * Compacts database ranges with many deletions, to reclaim space and to keep scans from wading through tombstones.
 *
 * LevelDB keeps a deleted record and its tombstone until a compaction, and only new writes trigger compactions. This
 * class therefore tracks the count, size and key range of each replica's deletions. A delay after each run limits the
 * time spent compacting.
 *
 * Garbage pays for its compaction (rule S35). Each deletion earns its range a credit, in bytes. A range is compacted
 * once its credit covers the price, which includes what LevelDB rewrites outside the range (compaction-cost.ts). The
 * price is a prediction, so the difference to what LevelDB then reports is carried over to the next compaction. All
 * compactions together therefore write no more than was earned, plus the error of the last prediction.
 *
 * It does nothing if the database has no `compactRange`. The caller decides when to call `run`.
 */
import type { Database } from '../../../../membership/environment/index.ts'
import { keyText, successor } from '../../../protocol/records/key-range.ts'
import { LOG_BYTES } from '../base/batch-chain.ts'
import { priceOf, writtenBetween } from './compaction-cost.ts'
import { replicaRange, isIndexKey, ranges, type RecordRange } from '../base/layout.ts'

/** Fewer deletions than this are ignored, unless they add up to `BYTES_MIN`. */
const DELETIONS_MIN = 1000
const BYTES_MIN = 1024 * 1024
/** At this many deletions, or `BYTES_MAX`, or after `WAIT_MS_MAX`, `run` is due even if deletions continue. */
const DELETIONS_MAX = 100_000
const BYTES_MAX = 256 * 1024 * 1024
const WAIT_MS_MAX = 10_000
/** `run` is due after this long without a deletion. */
const QUIET_MS = 500
/**
 * The bytes that compactions may write per deleted record, or per deleted byte if that is more. An expiring key leaves
 * three tombstones, and a job about five. Higher rates would leave fewer tombstones, and wear the disk more.
 */
export const CREDIT = Object.freeze({ perRecord: 2048, perByte: 5 })
/** Roughly how much table data to compact at once. The database cannot compact new writes in the meantime. */
const BYTES_AT_ONCE = 32 * 1024 * 1024
/** The delay after a run, as a multiple of its duration: while deletions continue, and after they have stopped. */
const PAUSE_FACTOR = Object.freeze({ busy: 20, quiet: 2 })

/** The methods that `classic-level` adds to abstract-level. */
interface Compactable extends Pick<Database, 'batch'> {
  readonly approximateSize: (
    start: Uint8Array,
    end: Uint8Array,
    options: { readonly keyEncoding: 'view' }
  ) => Promise<number>
  readonly compactRange: (
    start: Uint8Array,
    end: Uint8Array,
    options: { readonly keyEncoding: 'view' }
  ) => Promise<void>
  readonly getProperty?: (name: string) => unknown
}

/** The deletions in one replica, or in another range whose keys share a prefix. */
interface Deleted {
  count: number
  bytes: number
  first: Uint8Array
  last: Uint8Array
}

/** Neighbouring deletions, and the range that covers them. */
interface Span extends RecordRange {
  readonly groups: readonly Deleted[]
  readonly credit: number
  /** The size of the range's tables. */
  readonly bytes: number
}

const ALL_KEYS: RecordRange = Object.freeze({ gte: Uint8Array.of(0), lt: Uint8Array.of(0xff) })
const VIEW = Object.freeze({ keyEncoding: 'view' } as const)

/** The length of the key prefix that holds a record's kind, partition and data ID. */
const GROUP_BYTES = 7
/** One in this many key index deletions is sampled. See `deletedFromIndex`. */
const INDEX_SAMPLE = 128

const groupOf = (key: Uint8Array): string => keyText(isIndexKey(key) ? key : key.subarray(0, GROUP_BYTES))

const sizeOf = (database: Compactable, { gte, lt }: RecordRange): Promise<number> =>
  database.approximateSize(gte, lt, VIEW)

/** Returns 0 if the deletions are too few to consider. */
function creditOf(groups: readonly Deleted[]): number {
  const count = groups.reduce((sum, group) => sum + group.count, 0)
  const bytes = groups.reduce((sum, group) => sum + group.bytes, 0)
  return count < DELETIONS_MIN && bytes < BYTES_MIN ? 0 : Math.max(count * CREDIT.perRecord, bytes * CREDIT.perByte)
}

/** @param groups in key order */
async function spanOf(database: Compactable, groups: readonly Deleted[]): Promise<Span> {
  const gte = groups[0]!.first
  const lt = successor(groups.reduce((end, { last }) => (Buffer.compare(last, end) > 0 ? last : end), gte))
  return { gte, lt, groups, credit: creditOf(groups), bytes: await sizeOf(database, { gte, lt }) }
}

/** What is left of the credit for the bytes outside the range. */
const surplusOf = ({ credit, bytes }: Span): number => credit - bytes

/**
 * LevelDB's first table goes straight to the last level, garbage included, and is rewritten only when a newer table is
 * merged into it. The tombstones of two keys that never exist make the next table overlap all of it.
 */
async function flushFirstTable(database: Compactable): Promise<void> {
  const { gte, lt } = ALL_KEYS
  await database.compactRange(gte, gte, VIEW)
  await database.batch().del(gte, VIEW).del(lt, VIEW).write()
}

/** Returns undefined unless the database has both methods. */
export function compactable(database: Pick<Database, 'batch'> & Partial<Compactable>): Compactable | undefined {
  return typeof database.compactRange === 'function' && typeof database.approximateSize === 'function'
    ? (database as Compactable)
    : undefined
}

/**
 * Reclaims the space of a range whose records have all been deleted. It needs no credit: the range is empty
 * afterwards, so it is not compacted again.
 */
export async function compactIfLarge(database: Pick<Database, 'batch'>, { gte, lt }: RecordRange): Promise<void> {
  const able = compactable(database)
  if (able !== undefined && (await able.approximateSize(gte, lt, VIEW)) >= BYTES_MIN)
    await able.compactRange(gte, lt, VIEW)
}

export class Compactor {
  readonly #database: Compactable | undefined
  /** Deletions stay here until their range is compacted, so that a slow trickle adds up. */
  readonly #deleted = new Map<string, Deleted>()
  /** The ranges that the next run compacts without credit. */
  readonly #emptied = new Set<RecordRange>()
  /** Deletions since the last run. */
  #count = 0
  #bytes = 0
  /** When the first and the last of them happened. */
  #waitingSince = 0
  #deletedAt = 0
  /** Invariant: the sum of `bytes` in `#deleted`. */
  #garbageBytes = 0
  /** At least the size of LevelDB's memtable, which may have been flushed without this class. */
  #memtableBytes = 0
  /** The size of all tables, which is current during a run. */
  #tableBytes = 0
  /** What the last compaction was paid, less what it wrote. */
  #balance = 0
  #roomBytes = Infinity
  /** The value of `#isUrgent` when the last run started. */
  #wasUrgent = false
  /** When the last run ended, and how long it took. */
  #ranAt = 0
  #ranMs = 0
  #indexDeletions = 0
  #running = false
  #stopped = false
  /** The number of ranges compacted, for tests and metrics. */
  compactions = 0

  constructor(database: Database) {
    this.#database = compactable(database)
  }

  /**
   * Records the deletion of one record, or of `count` records from `first` to `last`.
   * @param bytes their total size, if known
   */
  deleted(now: number, first: Uint8Array, last = first, count = 1, bytes = 0): void {
    if (this.#database === undefined) return
    if (this.#count === 0 && this.#bytes === 0) this.#waitingSince = now
    this.#deletedAt = now
    this.#count += count
    this.#bytes += bytes
    this.#garbageBytes += bytes
    const group = groupOf(first)
    const known = this.#deleted.get(group)
    if (known === undefined) {
      this.#deleted.set(group, { count, bytes, first: new Uint8Array(first), last: new Uint8Array(last) })
      return
    }
    known.count += count
    known.bytes += bytes
    // Copy the key, since it may be a view of a much larger buffer.
    if (Buffer.compare(first, known.first) < 0) known.first = new Uint8Array(first)
    if (Buffer.compare(last, known.last) > 0) known.last = new Uint8Array(last)
  }

  /**
   * Records a deletion from the key index. Index keys have no prefix to group them by, so they are sampled, and `run`
   * finds the ranges in which the samples are dense.
   * @param bytes holds the key between `start` and `end`
   */
  deletedFromIndex(now: number, bytes: Uint8Array, start = 0, end = bytes.length): void {
    if (++this.#indexDeletions % INDEX_SAMPLE !== 0) return
    const key = bytes.subarray(start, end)
    this.deleted(now, key, key, INDEX_SAMPLE)
  }

  /** Like `compactIfLarge`, in the next run. The range's deletions then earn no further compaction. */
  emptied(range: RecordRange): void {
    if (this.#database === undefined) return
    this.#emptied.add(range)
    for (const [group, { first, bytes }] of this.#deleted) {
      if (Buffer.compare(first, range.gte) < 0 || Buffer.compare(first, range.lt) >= 0) continue
      this.#deleted.delete(group)
      this.#garbageBytes -= bytes
    }
  }

  /** Records a batch, which the next compaction will have to flush. */
  wrote(bytes: number): void {
    this.#memtableBytes = Math.min(LOG_BYTES, this.#memtableBytes + bytes)
  }

  /** While the garbage exceeds `roomBytes`, it pays only for its own range. */
  limitGarbage(roomBytes: number): void {
    this.#roomBytes = roomBytes
  }

  get #isUrgent(): boolean {
    return this.#garbageBytes > this.#roomBytes
  }

  /**
   * Reconstructs the counters after a restart. If the data's tables are much larger than its records, the difference is
   * counted as deleted. Every range gets the same share of its size, because with equal amounts each start would
   * compact the small ranges again, and never reach the garbage in a large one.
   */
  async estimate(now: number, partitions: readonly number[], recordBytes: number): Promise<void> {
    const database = this.#database
    if (database === undefined) return
    const tableBytes = await sizeOf(database, ranges.data)
    if (tableBytes === 0 || tableBytes < 1.5 * recordBytes) return
    const data = partitions.map(partition => ({
      gte: replicaRange('data', partition, 0).gte,
      lt: replicaRange('data', partition, 2 ** 32 - 2).lt
    }))
    const found: [RecordRange, number][] = []
    // The key index lost its records together with the data, so about the same share of it is garbage.
    for (const range of [...data, ranges.index]) {
      if (this.#stopped) return
      found.push([range, await sizeOf(database, range)])
    }
    for (const [{ gte, lt }, bytes] of found)
      if (bytes > 0) this.deleted(now, gte, lt, 0, Math.floor(bytes * (1 - recordBytes / tableBytes)))
  }

  due(now: number): boolean {
    if (this.#running || this.#stopped) return false
    if (this.#emptied.size > 0) return true
    const isNewlyUrgent = this.#isUrgent && !this.#wasUrgent
    if (this.#count < DELETIONS_MIN && this.#bytes < BYTES_MIN && !isNewlyUrgent) return false
    const isQuiet = now - this.#deletedAt >= QUIET_MS
    if (now - this.#ranAt < PAUSE_FACTOR[isQuiet ? 'quiet' : 'busy'] * this.#ranMs) return false
    return (
      isQuiet || this.#count >= DELETIONS_MAX || this.#bytes >= BYTES_MAX || now - this.#waitingSince >= WAIT_MS_MAX
    )
  }

  /**
   * Compacts the ranges whose garbage pays for it.
   * @param clock returns the current time in milliseconds
   */
  async run(clock: () => number): Promise<void> {
    const database = this.#database
    if (database === undefined) return
    const groups = [...this.#deleted.values()].sort((a, b) => Buffer.compare(a.first, b.first))
    this.#count = this.#bytes = 0
    this.#wasUrgent = this.#isUrgent
    this.#running = true
    const startedAt = clock()
    try {
      for (const range of this.#emptied) {
        this.#emptied.delete(range)
        await compactIfLarge(database, range)
      }
      this.#tableBytes = await sizeOf(database, ALL_KEYS)
      if (creditOf(groups) < this.#costOf(0)) return
      let span: Span | undefined
      for await (const next of this.#denseSpans(database, groups)) {
        const joined = span && (await this.#join(database, span, next))
        if (span !== undefined && joined === undefined) await this.#compactIfPaid(database, span)
        span = joined ?? next
      }
      if (span !== undefined) await this.#compactIfPaid(database, span)
    } finally {
      this.#running = false
      this.#ranAt = clock()
      this.#ranMs = this.#ranAt - startedAt
    }
  }

  /** Yields the spans whose credit covers their own size, in key order. It finds them by halving. */
  async *#denseSpans(database: Compactable, groups: readonly Deleted[]): AsyncGenerator<Span> {
    if (creditOf(groups) === 0 || this.#stopped) return
    const span = await spanOf(database, groups)
    if (surplusOf(span) >= 0 && (span.bytes <= BYTES_AT_ONCE || groups.length === 1)) yield span
    else if (groups.length > 1) {
      const half = groups.length >> 1
      yield* this.#denseSpans(database, groups.slice(0, half))
      yield* this.#denseSpans(database, groups.slice(half))
    }
  }

  /**
   * Joins two spans, so that they share the fixed cost of a compaction, if each of them can pay for the gap. The result
   * exceeds `BYTES_AT_ONCE` only if the first span cannot pay alone.
   */
  async #join(database: Compactable, first: Span, second: Span): Promise<Span | undefined> {
    const joined = await spanOf(database, [...first.groups, ...second.groups])
    const bytesMax = BYTES_AT_ONCE + (this.#isPaid(first) ? 0 : 2 * this.#costOf(0))
    const isBetter = surplusOf(joined) >= Math.max(surplusOf(first), surplusOf(second))
    return isBetter && joined.bytes <= bytesMax ? joined : undefined
  }

  #priceOf(bytes: number): number {
    return priceOf(bytes, { tableBytes: this.#tableBytes, memtableBytes: this.#memtableBytes })
  }

  /** The credit that a range of this size needs. */
  #costOf(bytes: number): number {
    return this.#wasUrgent ? bytes : Math.max(bytes, this.#priceOf(bytes) - this.#balance)
  }

  #isPaid({ credit, bytes }: Span): boolean {
    return credit >= this.#costOf(bytes)
  }

  async #compactIfPaid(database: Compactable, { groups }: Span): Promise<void> {
    // The groups may have grown during the previous compaction.
    const span = await spanOf(database, groups)
    if (!this.#isPaid(span) || this.#stopped) return
    for (const { first, bytes } of span.groups) {
      this.#deleted.delete(groupOf(first))
      this.#garbageBytes -= bytes
    }
    const price = this.#priceOf(span.bytes)
    const stats = (): unknown => database.getProperty?.('leveldb.stats')
    const before = stats()
    this.#memtableBytes = 0
    if (this.#tableBytes === 0) await flushFirstTable(database)
    await database.compactRange(span.gte, span.lt, VIEW)
    this.compactions++
    const written = writtenBetween(before, stats()) ?? price
    // Credit beyond the price lapses, or one mass deletion would pay for a long series of needless compactions.
    if (!this.#wasUrgent) this.#balance = Math.min(this.#balance + span.credit, price) - written
    this.#tableBytes = await sizeOf(database, ALL_KEYS)
  }

  /** Prevents further compactions. */
  stop(): void {
    this.#stopped = true
  }
}
