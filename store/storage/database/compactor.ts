/**
 * Compacts database ranges with many deletions, to reclaim space and to keep scans from wading through tombstones.
 *
 * LevelDB keeps a deleted record and its tombstone until a compaction, and only new writes trigger compactions. This
 * class therefore tracks the count, size and key range of each replica's deletions. When deletions stop, it compacts a
 * range if much of it is garbage, or if it has few bytes per tombstone. A delay after each run limits the time spent
 * compacting.
 *
 * It does nothing if the database has no `compactRange`. The caller decides when to call `run`.
 */
import type { Database } from '../../../membership/environment/index.ts'
import { keyText, successor } from '../../protocol/key-range.ts'
import { replicaRange, isIndexKey, ranges, type RecordRange } from './layout.ts'

/** Fewer deletions than this are ignored, unless they add up to `BYTES_MIN`. */
const DELETIONS_MIN = 1000
const BYTES_MIN = 1024 * 1024
/** At this many deletions, or `BYTES_MAX`, `run` is due even if deletions continue. */
const DELETIONS_MAX = 100_000
const BYTES_MAX = 256 * 1024 * 1024
/** `run` is due after this long without a deletion. */
const QUIET_MS = 500
/** A range is compacted if its tables have at most this many bytes per deletion, or `BYTES_PER_DELETED_BYTE`. */
const BYTES_PER_DELETION = 2048
const BYTES_PER_DELETED_BYTE = 5
/** Roughly how much table data to compact at once. The database cannot compact new writes in the meantime. */
const BYTES_AT_ONCE = 32 * 1024 * 1024
/** The delay after a run, as a multiple of its duration: while deletions continue, and after they have stopped. */
const PAUSE_FACTOR = Object.freeze({ busy: 20, quiet: 2 })

/** The methods that `classic-level` adds to abstract-level. */
interface Compactable {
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
}

/** The deletions in one replica, or in another range whose keys share a prefix. */
interface Deleted {
  count: number
  bytes: number
  first: Uint8Array
  last: Uint8Array
}

const VIEW = Object.freeze({ keyEncoding: 'view' } as const)

/** The length of the key prefix that holds a record's kind, partition and data ID. */
const GROUP_BYTES = 7
/** One in this many key index deletions is sampled. See `deletedFromIndex`. */
const INDEX_SAMPLE = 128

const groupOf = (key: Uint8Array): string => keyText(isIndexKey(key) ? key : key.subarray(0, GROUP_BYTES))

/** Returns undefined unless the database has both methods. */
export function compactable(database: Database & Partial<Compactable>): Compactable | undefined {
  return typeof database.compactRange === 'function' && typeof database.approximateSize === 'function'
    ? (database as Compactable)
    : undefined
}

/** Reclaims the space of a range whose records have all been deleted. */
export async function compactIfLarge(database: Database, { gte, lt }: RecordRange): Promise<void> {
  const able = compactable(database)
  if (able !== undefined && (await able.approximateSize(gte, lt, VIEW)) >= BYTES_MIN)
    await able.compactRange(gte, lt, VIEW)
}

export class Compactor {
  readonly #database: Compactable | undefined
  /** Deletions stay here until their range is compacted, so that a slow trickle adds up. */
  readonly #deleted = new Map<string, Deleted>()
  /** Deletions since the last run. */
  #count = 0
  #bytes = 0
  #deletedAt = 0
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
    this.#deletedAt = now
    this.#count += count
    this.#bytes += bytes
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

  /**
   * Reconstructs the counters after a restart. If the data's tables are much larger than its records, the difference is
   * counted as deleted.
   */
  async estimate(now: number, partitions: readonly number[], recordBytes: number): Promise<void> {
    const garbage = ((await this.#database?.approximateSize(ranges.data.gte, ranges.data.lt, VIEW)) ?? 0) - recordBytes
    if (garbage === 0 || garbage < recordBytes / 2) return
    for (const partition of partitions) {
      this.deleted(
        now,
        replicaRange('data', partition, 0).gte,
        replicaRange('data', partition, 2 ** 32 - 2).lt,
        0,
        garbage / partitions.length
      )
    }
    // The key index lost its records together with the data, so about the same share of it is garbage.
    const { gte, lt } = ranges.index
    const indexBytes = await this.#database!.approximateSize(gte, lt, VIEW)
    if (indexBytes > 0) this.deleted(now, gte, lt, 0, (indexBytes * garbage) / (garbage + recordBytes))
  }

  due(now: number): boolean {
    if ((this.#count < DELETIONS_MIN && this.#bytes < BYTES_MIN) || this.#running || this.#stopped) return false
    const isQuiet = now - this.#deletedAt >= QUIET_MS
    if (now - this.#ranAt < PAUSE_FACTOR[isQuiet ? 'quiet' : 'busy'] * this.#ranMs) return false
    return isQuiet || this.#count >= DELETIONS_MAX || this.#bytes >= BYTES_MAX
  }

  /**
   * Compacts the ranges that are worth compacting.
   * @param clock returns the current time in milliseconds
   */
  async run(clock: () => number): Promise<void> {
    if (this.#database === undefined) return
    const groups = [...this.#deleted.values()].sort((a, b) => Buffer.compare(a.first, b.first))
    this.#count = this.#bytes = 0
    this.#running = true
    const startedAt = clock()
    try {
      await this.#visit(this.#database, groups)
    } finally {
      this.#running = false
      this.#ranAt = clock()
      this.#ranMs = this.#ranAt - startedAt
    }
  }

  /** Compacts neighbouring ranges together if possible, and otherwise recurses into each half. */
  async #visit(database: Compactable, groups: readonly Deleted[]): Promise<void> {
    const count = groups.reduce((sum, group) => sum + group.count, 0)
    const deletedBytes = groups.reduce((sum, group) => sum + group.bytes, 0)
    if ((count < DELETIONS_MIN && deletedBytes < BYTES_MIN) || this.#stopped) return
    const from = groups[0]!.first
    const to = successor(groups.reduce((end, { last }) => (Buffer.compare(last, end) > 0 ? last : end), from))
    const bytes = await database.approximateSize(from, to, VIEW)
    if (this.#isStopped()) return
    const worth = bytes <= Math.max(count * BYTES_PER_DELETION, deletedBytes * BYTES_PER_DELETED_BYTE)
    if (worth && (bytes <= BYTES_AT_ONCE || groups.length === 1)) {
      for (const { first } of groups) this.#deleted.delete(groupOf(first))
      await database.compactRange(from, to, VIEW)
      this.compactions++
    } else if (groups.length > 1) {
      const half = groups.length >> 1
      await this.#visit(database, groups.slice(0, half))
      await this.#visit(database, groups.slice(half))
    }
  }

  /** A method, to defeat type narrowing: `stop` may have been called during an await. */
  #isStopped(): boolean {
    return this.#stopped
  }

  /** Prevents further compactions. */
  stop(): void {
    this.#stopped = true
  }
}
