/**
 * Reads a range in key order by merging the pages of all nodes.
 *
 * A source is a group of partitions with one position in the range. At the start there is one source per node. If a
 * page does not cover some partitions, they become new sources at the old position. The frontier is the position of the
 * source that is furthest behind, and only the items before it are returned.
 *
 * Invariant: each partition with unread keys is in exactly one source, and all its keys before that source's position
 * have been returned or are buffered. So no key is missed or repeated when a partition moves.
 *
 * Owns nothing: `Pages` makes the requests.
 */
import { StoreError } from '../../base/errors.ts'
import { clampRange } from '../../protocol/key-limit.ts'
import { compareKeys, isEmpty, isWithin, type KeyRange, rest, successor } from '../../protocol/records/key-range.ts'
import type { Page, ScanSpec } from '../../protocol/scan-messages.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import type { FetchedPage, FetchRequest, Pages, PartitionGroup } from '../requests/page-fetcher.ts'

/** The minimum number of keys that the first round advances by. It is small, since many callers want only a few. */
const FIRST_KEYS = 32
/** Each round advances by this many times as many keys as the one before. */
const GROWTH = 4
/** From this many keys on, rounds grow faster, because a node reads a long page at a lower cost per key. */
const LONG = Object.freeze({ keys: 1000, growth: 8 })
/** Maximum number of keys that a round advances by, and that one node examines for a page. */
const ROUND_KEYS_MAX = 16_384
const PAGE_KEYS_MAX = WIRE_LIMITS.scanItemsMax
/** Maximum bytes of keys and values that a scan buffers. It holds more only if a single value is larger. */
export const SCAN_BYTES_MAX = 16 * 1024 * 1024
/** The bytes of one page from every source. Each source has at most two pages in the buffer. */
const ROUND_BYTES = (SCAN_BYTES_MAX * 3) / 8
/** Maximum bytes of the buffered values that are larger than a page. */
const LARGE_BYTES_MAX = SCAN_BYTES_MAX / 4
const PAGE_BYTES = Object.freeze({ min: 256, max: 1024 * 1024 })

/** The size of a page if the pages of this many sources are buffered at once. */
export const pageBytes = (sources: number, roundBytes = ROUND_BYTES): number =>
  Math.max(PAGE_BYTES.min, Math.min(PAGE_BYTES.max, Math.floor(roundBytes / Math.max(1, sources))))

/** `ttlMs` is present if TTLs were requested and the key expires. It is the remaining TTL when the page was read. */
export type ScanItem = [key: Buffer, value: Buffer | undefined, ttlMs?: number]

export interface MergedScanOptions extends Pick<ScanSpec, 'reverse' | 'ttls' | 'only' | 'clears'> {
  readonly values: boolean
  /** The number of items that the caller will take at most, or Infinity. It only decides how much is read ahead. */
  readonly limit: number
}

interface Source {
  partitions: PartitionGroup
  /** The part of the range that has not been read from these partitions. */
  unread: KeyRange
  /** The size of the next item, if it did not fit into the last page; otherwise 0. */
  nextBytes: number
  /** The number of items in the last page. */
  pageItems: number
  /** The number of its items in the buffer. */
  buffered: number
}

const sourceOf = (partitions: PartitionGroup, unread: KeyRange): Source => ({
  partitions,
  unread,
  nextBytes: 0,
  pageItems: 0,
  buffered: 0
})

const bytesOf = ([key, value]: ScanItem): number => key.length + (value?.length ?? 0)

export class MergedScan {
  readonly #pages: Pages
  readonly #options: MergedScanOptions
  /** 1 for a forward scan, -1 for a reverse scan. */
  readonly #direction: number
  /** The sources that have not reached the end of the range. Sorted by position: the first one is the frontier. */
  #sources: Source[] = []
  /** Items in scan order. Those before `#taken` have been returned, and those before `#ready` can be. */
  #buffer: { readonly item: ScanItem; readonly source: Source }[] = []
  #taken = 0
  #ready = 0
  /** The range that the current sources started with. */
  #startedWith!: KeyRange
  /** The number of items that the caller may still take. */
  #left: number
  /** The number of keys that the last round asked to advance by, and whether that should have reached the limit. */
  #round = { keys: 0, wasLast: false }
  /** The mean size of the items in the last round; 0 if it had none. */
  #itemBytes = 0
  /** Undefined before the first seek. Afterwards, true if the last seek found its target in the buffer. */
  #hasSkipped: boolean | undefined
  /** The last key that was returned or skipped since a seek last restarted the scan. */
  #passed: Uint8Array | undefined
  /** Sent with the first request only. */
  #clears: ScanSpec['clears']

  constructor(pages: Pages, options: MergedScanOptions) {
    this.#pages = pages
    this.#options = options
    this.#direction = options.reverse ? -1 : 1
    this.#left = options.limit
    this.#clears = options.clears
    this.#restart(pages.range)
  }

  #restart(range: KeyRange): void {
    this.#startedWith = range
    this.#sources = isEmpty(range) ? [] : this.#pages.groups().map(group => sourceOf(group, range))
    this.#buffer = []
    this.#taken = this.#ready = 0
  }

  /** Bytes of the buffered keys and values, for tests. */
  get bufferedBytes(): number {
    return this.#buffer.reduce((sum, { item }) => sum + bytesOf(item), 0)
  }

  /** True if `take` must first make requests. */
  get needsRound(): boolean {
    return this.#taken === this.#ready && this.#sources.length > 0
  }

  /** Continues at a key. If the key is outside the range, the scan ends. */
  seek(target: Uint8Array): void {
    const hadSkipped = this.#hasSkipped === true
    this.#hasSkipped = this.#skipTo(target)
    if (this.#hasSkipped) return
    const { range } = this.#pages
    const { reverse } = this.#options
    const next = reverse ? successor(target) : target
    // A caller that seeks in short steps will use a larger round.
    this.#round = { keys: hadSkipped ? FIRST_KEYS : 0, wasLast: false }
    this.#passed = undefined
    const unread = isWithin(target, range) ? rest(range, reverse, next) : { from: target, to: target }
    this.#restart(clampRange(unread, WIRE_LIMITS.keyBytesMax))
  }

  /** Skips the ready items before `target`. Returns false, and skips none, if they do not span the target. */
  #skipTo(target: Uint8Array): boolean {
    const keyAt = (index: number): Uint8Array => this.#buffer[index]!.item[0]
    const compare = (key: Uint8Array): number => this.#direction * compareKeys(key, target)
    if (this.#taken === this.#ready || compare(keyAt(this.#ready - 1)) < 0) return false
    const isAhead = this.#passed === undefined ? compare(keyAt(this.#taken)) <= 0 : compare(this.#passed) < 0
    if (!isAhead) return false
    while (compare(keyAt(this.#taken)) < 0) {
      this.#passed = keyAt(this.#taken)
      this.#buffer[this.#taken++]!.source.buffered--
    }
    return true
  }

  /**
   * Returns the next items: between one and `size`, or none at the end. After an error it can be called again.
   *
   * @throws {StoreError} the error of a page that could not be read
   */
  async take(size: number): Promise<ScanItem[]> {
    while (this.needsRound) await this.#fetchRound(size)
    const taken = this.#buffer.slice(this.#taken, Math.min(this.#ready, this.#taken + size))
    this.#taken += taken.length
    this.#left -= taken.length
    for (const { source } of taken) source.buffered--
    // The caller may change the items, so this needs a copy, which only scans that seek pay for.
    if (this.#hasSkipped !== undefined && taken.length > 0) this.#passed = Buffer.from(taken.at(-1)!.item[0])
    return taken.map(({ item }) => item)
  }

  /** Fetches a page for the source at the frontier, and for the other sources that will need one soon. */
  async #fetchRound(size: number): Promise<void> {
    this.#buffer = this.#buffer.slice(this.#taken)
    this.#taken = this.#ready = 0
    this.#regroup()
    const { pace } = this.#pages
    const roundBytes = Math.min(ROUND_BYTES, pace?.bytes ?? Infinity)
    const bytesMax = pageBytes(this.#sources.length, roundBytes)
    const keys = this.#planRound(size, bytesMax)
    const sources = this.#sourcesToFetch(bytesMax, Math.min(LARGE_BYTES_MAX, roundBytes))
    const ended = pace?.start()
    const outcomes = await this.#pages.fetch(sources.map(source => this.#requestFor(source, keys, bytesMax)))
    ended?.(outcomes.reduce((sum, one) => sum + (one instanceof StoreError ? 0 : one.page.bytes.length), 0))
    const finished = new Set<Source>()
    let [items, bytes] = [0, 0]
    outcomes.forEach((outcome, index) => {
      if (outcome instanceof StoreError) return
      const { page } = outcome
      this.#addPage(sources[index]!, outcome)
      if (page.next === null || isEmpty(sources[index]!.unread)) finished.add(sources[index]!)
      items += page.count + (page.nextBytes === undefined ? 0 : 1)
      bytes += page.bytes.length + (page.nextBytes ?? 0)
    })
    this.#itemBytes = bytes / Math.max(1, items)
    this.#sources = this.#sources.filter(source => !finished.has(source))
    this.#merge()
    const failure = outcomes.find(outcome => outcome instanceof StoreError)
    if (failure !== undefined) throw failure
  }

  /**
   * Sources split when partitions move, and never join. If there are far more sources than nodes, this discards what
   * was read ahead and starts again at the frontier. The frontier must have advanced, or the scan might never end.
   */
  #regroup(): void {
    const { unread } = this.#sources[0]!
    const hasAdvanced = this.#comparePositions(unread, this.#startedWith) > 0
    if (hasAdvanced && this.#sources.length > 2 * this.#pages.groups().length) this.#restart(unread)
  }

  /** Returns the number of keys, over all partitions, that this round should advance by. */
  #planRound(size: number, bytesMax: number): number {
    const { keys: before, wasLast } = this.#round
    const left = Math.max(1, this.#left)
    // A round that should have reached the limit falls short if keys are unevenly spread or were just deleted.
    // A long one often misses a few keys, because nodes estimate where their pages end.
    const isLong = before >= LONG.keys
    const fellShort = wasLast && (!isLong || 2 * left > before)
    const grown = before * (isLong ? LONG.growth : GROWTH)
    const wanted = fellShort ? before * GROWTH : Math.min(left, Math.max(size, FIRST_KEYS, grown))
    // Examining more keys than fit into the pages would be wasted.
    const fitting = this.#sources.length * Math.max(1, (0.9 * bytesMax) / this.#itemBytes)
    const keys = Math.ceil(Math.min(wanted, fitting, ROUND_KEYS_MAX))
    this.#round = { keys, wasLast: keys >= left }
    return keys
  }

  #sourcesToFetch(bytesMax: number, largeBytesMax: number): Source[] {
    const lastNeeded = this.#buffer[Math.max(1, this.#left) - 1]?.item[0]
    let largeBytes = 0
    for (const { item } of this.#buffer) if (bytesOf(item) > bytesMax) largeBytes += bytesOf(item)
    return this.#sources.filter(({ unread, nextBytes, pageItems, buffered }, index) => {
      if (nextBytes > bytesMax) largeBytes += nextBytes
      if (index === 0) return true
      if (lastNeeded !== undefined && !isWithin(lastNeeded, unread)) return false
      if (nextBytes > bytesMax && (largeBytes > largeBytesMax || index >= this.#left)) return false
      return 2 * buffered <= pageItems
    })
  }

  #requestFor({ partitions, unread: { from, to }, nextBytes }: Source, keys: number, bytesMax: number): FetchRequest {
    const { reverse, values, ttls, only } = this.#options
    // The number of these keys that a node has is binomially distributed. Three standard deviations above the mean make
    // a second round rare.
    const share = this.#pages.shareHeld(partitions)
    const limit = Math.ceil(Math.min(keys, share * keys + 3 * Math.sqrt(share * keys * (1 - share)) + 1, PAGE_KEYS_MAX))
    const clears = this.#clears
    this.#clears = undefined
    return {
      partitions,
      from,
      to,
      reverse,
      returns: values ? 'entries' : 'keys',
      limit,
      bytesMax: Math.max(bytesMax, nextBytes),
      ...(ttls === undefined ? {} : { ttls }),
      ...(only === undefined ? {} : { only }),
      ...(clears === undefined ? {} : { clears })
    }
  }

  #addPage(source: Source, { page, covered, uncovered }: FetchedPage): void {
    for (const group of uncovered) this.#sources.push(sourceOf(group, source.unread))
    for (const item of itemsOf(page, this.#options.values)) this.#buffer.push({ item, source })
    source.partitions = covered
    source.nextBytes = page.nextBytes ?? 0
    source.pageItems = page.count
    source.buffered += page.count
    if (page.next !== null) source.unread = rest(source.unread, this.#options.reverse, page.next)
  }

  /** Sorts the sources and the buffer, and finds the items before the frontier. */
  #merge(): void {
    this.#sources.sort((a, b) => this.#comparePositions(a.unread, b.unread))
    // The buffer consists of one sorted run per page, which the sort merges.
    this.#buffer.sort((a, b) => this.#direction * compareKeys(a.item[0], b.item[0]))
    const unread = this.#sources[0]?.unread
    this.#ready =
      unread === undefined
        ? this.#buffer.length
        : 1 + this.#buffer.findLastIndex(({ item }) => !isWithin(item[0], unread))
  }

  /** Negative if the scan reaches the start of `a` before the start of `b`. */
  #comparePositions(a: KeyRange, b: KeyRange): number {
    if (!this.#options.reverse) return compareKeys(a.from, b.from)
    return a.to === null || b.to === null ? Number(b.to === null) - Number(a.to === null) : compareKeys(b.to, a.to)
  }
}

/**
 * Unpacks a page. Keys and values are copied unless they fill half of it, so that keeping one does not keep the page.
 */
function itemsOf({ bytes, lengths, count, ttlsMs }: Page, hasValues: boolean): ScanItem[] {
  let [index, at] = [0, 0]
  const next = (): Buffer => {
    const length = lengths[index++]!
    at += length
    if (2 * length > bytes.length) return Buffer.from(bytes.buffer, bytes.byteOffset + at - length, length)
    const part = Buffer.allocUnsafe(length)
    part.set(bytes.subarray(at - length, at))
    return part
  }
  return Array.from({ length: count }, (_, position) => {
    const item: ScanItem = [next(), hasValues ? next() : undefined]
    const ttlMs = ttlsMs?.[position] ?? 0
    if (ttlMs > 0) item.push(ttlMs)
    return item
  })
}
