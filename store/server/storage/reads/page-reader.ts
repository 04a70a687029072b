/**
 * Reads one page of a scan from any number of replicas.
 *
 * A committed change is in one of three layers: in a replica's unapplied entries, in the memtable, or in the database.
 * The reader captures the first two when the read starts, and `StoreIndex.readStable` keeps anything newer out of the
 * database. So a page is exactly the committed state at its start, and it never waits for a checkpoint.
 *
 * Keys come from the key index (key-index.ts), and their records are then looked up in the data. A page of a single
 * replica reads the data directly, which is already in key order. So does a long page, replica by replica, if a sample
 * shows that each has enough keys. It then skips the keys that the node only follows, and needs no lookups.
 *
 * If a partition may have overdue values, the records of its keys are looked up even for keys and counts. A read that
 * finds such values returns their keys instead of a page.
 *
 * Owns the iterators that it opens. Each is closed before the page is returned.
 */
import type { Clock } from '../../../../membership/environment/index.ts'
import { copyBytes } from '../../log/byte-writer.ts'
import { deadlineOf, type Skip } from '../../../protocol/records/clock-record.ts'
import { isEphemeral } from '../../../protocol/records/ephemeral-records.ts'
import { isInternalKey, isListedKey } from '../../../protocol/records/internal-keys.ts'
import {
  after,
  before,
  compareKeys,
  isEmpty,
  isWithin,
  type KeyRange,
  keyText,
  rest,
  sliceWithin,
  upTo
} from '../../../protocol/records/key-range.ts'
import type { Page, PageContents, PageResult, PageSpec } from '../../../protocol/scan-messages.ts'
import type { DatabaseChange, KeyBounds, ReadBounds } from '../base/batches.ts'
import { damaged } from '../base/checksum.ts'
import { decodeIndexRecord, recordBytesMax } from '../database/key-index.ts'
import {
  replicaKey,
  replicaOf,
  replicaRange,
  dataKey,
  decodeValue,
  indexKey,
  isPointer,
  ranges,
  type DataRecord,
  userKeyOf,
  userKeyOfIndex
} from '../base/layout.ts'
import type { Memtable } from '../database/memtable.ts'
import { DeadSpans, type Replicas } from './dead-spans.ts'
import { ReadCost } from './read-cost.ts'
import type { RecordSource } from './record-source.ts'
import { readOf, type SegmentRead, type SegmentReader } from './segment-reader.ts'
import type { StoreIndex } from '../database/store-index.ts'

/** A page stops examining keys at this number, however few of them it could use. */
const EXAMINED_MAX = 16_384
/**
 * Each key that turns out to be deleted or internal lets a page examine this many more. The keys around it that belong
 * to followers are probably deleted too, which this node does not know until it applies their entries.
 */
const EXTRA_PER_DEAD_KEY = 4
/** This many keys in a row that the node only follows count as a dead span. Fewer occur by chance. */
const FOLLOWED_RUN_MIN = 16
/** Maximum bytes of data records that one request to the database may return, unless it is a single record. */
const LOOKUP_BYTES_MAX = 4 * 1024 * 1024

/**
 * A long page first reads this many keys from the index, as a sample. The first page of a count is long whatever its
 * range, so its sample is large enough to finish a small range.
 */
const SAMPLE_KEYS = Object.freeze({ count: 512, keys: 256, entries: 256 })
/** The CPU time of opening and closing an iterator, and of a lookup, in records that an iterator reads in that time. */
const COST = Object.freeze({ iterator: 40, lookup: 3 })
/** The end of a long page is an estimate, so it aims at no more than this share of its limit. */
const FILL_MAX = 0.7
/** Maximum number of replicas that a long page reads at once. */
const REPLICAS_AT_ONCE_MAX = 8

/** Up to this many small records are read on the event loop while that is fast. A thread would cost more. */
const SYNC_LOOKUPS_MAX = 64

/** A change that the database may lack. A null value is a deletion. */
export interface PageChange {
  readonly key: Uint8Array
  readonly seq: number
  readonly value: DataRecord['value'] | null
  readonly expires?: number | undefined
}

/** The replicas that a page covers, as they are when the read starts. */
export interface PageSource {
  readonly partitions: readonly number[]
  /** Indexed by partition: the ID of the replica's data. Undefined for partitions that are not covered. */
  readonly dataIds: readonly (number | undefined)[]
  /** The unapplied changes within the range, in key order, for the partitions that have any. */
  readonly unapplied: readonly { readonly partition: number; readonly changes: readonly PageChange[] }[]
  /** True if `unapplied` has only committed changes, and all of them. Such pages share dead spans (dead-spans.ts). */
  readonly isCurrent?: boolean
  /** For each partition that may have overdue values, the partition time by which they expire. */
  readonly overdueTimes?: ReadonlyMap<number, number>
  /** The skips that extend each partition's leases, if the page can have internal keys. */
  readonly skips?: ReadonlyMap<number, readonly Skip[]> | undefined
  /** Converts the partition time at which a value expires to its remaining TTL. */
  readonly remainingMs: (partition: number, expires: number) => number
  /** Called when the read resumes after waiting for the disk, so that its CPU time can be measured. */
  readonly onStep?: () => void
}

type MemtableView = Pick<StoreIndex, 'readStable' | 'bufferedRange' | 'version'>

/** A key of a covered replica. `stored` is null for a deletion, and undefined until the data record has been read. */
interface Candidate {
  readonly key: Uint8Array
  readonly partition: number
  readonly sizeClass: number
  stored: DataRecord | null | undefined
}

const keysOfReplicas = ({ partitions, dataIds }: Replicas): number[] =>
  partitions.map(partition => replicaKey(partition, dataIds[partition]!))

const deadKey = (key: Uint8Array): Candidate => ({ key, partition: -1, sizeClass: 0, stored: null })

/** A read of the first data records in a range. */
interface DataRead extends KeyRange, Pick<PageSpec, 'reverse' | 'limit' | 'bytesMax'> {
  readonly values: boolean
}

/** The result of reading the first keys of a range from the database. */
interface Step {
  readonly candidates: Candidate[]
  /** The number of keys read, including those of replicas that are not covered. */
  readonly examined: number
  /** The size of their records. */
  readonly bytes: number
  /** Where the next step starts; null at the end of the range. */
  readonly next: Uint8Array | null
  /** True if the step read enough to fill the page. */
  readonly isFull: boolean
}

/** Items, and where the range continues after them. */
interface Selection extends Pick<Page, 'next' | 'nextBytes'> {
  readonly items: readonly Candidate[]
}

/** The overdue values that a read has found so far. */
interface OverdueSearch extends Pick<PageSource, 'skips'> {
  readonly times: ReadonlyMap<number, number>
  readonly found: { readonly partition: number; readonly key: Uint8Array }[]
  /** The bytes of the values that were read for the search, or that their removal will read. */
  bytes: number
}

export class PageReader {
  readonly #records: RecordSource
  readonly #index: MemtableView
  readonly #segments: SegmentReader
  readonly #clock: Clock
  readonly #cost = new ReadCost()
  #deadSpans = new DeadSpans(0)
  #pagesBegun = 0

  constructor(records: RecordSource, index: MemtableView, segments: SegmentReader, clock: Clock) {
    this.#clock = clock
    this.#records = records
    this.#index = index
    this.#segments = segments
  }

  /**
   * Call this in the same turn in which `source` was captured.
   *
   * @throws {StoreError} STORE_DIRECTORY_DAMAGED
   */
  read(scan: PageSpec, source: PageSource): Promise<PageResult> {
    const { overdueTimes: times } = source
    const search: OverdueSearch | undefined = times?.size
      ? { times, skips: source.skips, found: [], bytes: 0 }
      : undefined
    const overdue = search?.found ?? []
    const deadSpans = this.#deadSpansFor(scan, source)
    return this.#segments.protect(async () => {
      const selection = await this.#index.readStable(async () => {
        const found = await this.#findKeys(scan, source, this.#captureChanges(scan, source), search, deadSpans)
        return scan.returns === 'count' || overdue.length > 0 ? found : await this.#fillPage(scan, source, found)
      })
      if (overdue.length > 0) return { count: 0, bytes: new Uint8Array(0), lengths: [], next: selection.next, overdue }
      const page = await this.#pack(scan, source, selection)
      deadSpans?.addPage(source, scan, page)
      return page
    })
  }

  /** Keeps the dead spans into which a checkpoint has written no key. */
  checkpointed(memtable: Memtable): void {
    if (this.#deadSpans.version !== this.#index.version - 1) return
    this.#deadSpans = this.#deadSpans.afterCheckpoint(span => {
      const changes = memtable.copyRangeTo([], keysOfReplicas(span), span)
      return changes.every(([, record]) => record === null) ? changes.map(([key]) => userKeyOf(key)) : undefined
    })
  }

  /** Captures the changes that the database may lack. The result lists those within a range, from oldest to newest. */
  #captureChanges(scan: KeyRange, source: PageSource): (range: KeyRange) => Candidate[] {
    const buffered = this.#index.bufferedRange(keysOfReplicas(source), scan)
    return range => {
      const changes: Candidate[] = []
      for (const [fullKey, record] of buffered) {
        const key = userKeyOf(fullKey)
        if (!isWithin(key, range)) continue
        const stored = record === null ? null : decodeValue(fullKey, record)
        changes.push({ key, partition: replicaOf(fullKey).partition, sizeClass: 0, stored })
      }
      for (const { partition, changes: ofPartition } of source.unapplied) {
        for (const change of sliceWithin(ofPartition, range)) {
          const { key, value } = change
          changes.push({ key, partition, sizeClass: 0, stored: value === null ? null : (change as DataRecord) })
        }
      }
      return changes
    }
  }

  /** Returns the dead spans that a page may use and add to. Call this in the turn in which it captures its changes. */
  #deadSpansFor(scan: PageSpec, { isCurrent }: PageSource): DeadSpans | undefined {
    if (isCurrent !== true || scan.only === 'records') return undefined
    const { version } = this.#index
    if (this.#deadSpans.version !== version) this.#deadSpans = new DeadSpans(version)
    return this.#deadSpans
  }

  /** Finds the first keys of the range that exist in the covered replicas. */
  async #findKeys(
    scan: PageSpec,
    source: PageSource,
    changesIn: (range: KeyRange) => Candidate[],
    search: OverdueSearch | undefined,
    deadSpans: DeadSpans | undefined
  ): Promise<Selection> {
    const { reverse, limit } = scan
    const isHidden = scan.only === 'records' ? (key: Uint8Array) => !isListedKey(key) : isInternalKey
    const items: Candidate[] = []
    let examined = 0
    let allowed = limit
    const { partitions } = source
    const values = scan.returns === 'entries' || search !== undefined
    const sampleKeys = SAMPLE_KEYS[scan.returns]
    const isLong = limit >= sampleKeys + Math.max(sampleKeys, COST.iterator * partitions.length)
    let sample: Step | undefined
    const number = ++this.#pagesBegun
    let skipTo = deadSpans?.skip(source, scan, reverse)
    let startsDead = skipTo !== undefined
    for (let range: KeyRange = scan; ;) {
      const count = Math.min(Math.max(allowed - examined, examined), EXAMINED_MAX - examined)
      let step: Step
      const isSkipped = skipTo !== undefined
      if (skipTo !== undefined) step = { candidates: [], examined: 0, bytes: 0, next: skipTo, isFull: false }
      else if (partitions.length === 1) {
        const bytesMax = scan.returns === 'entries' ? scan.bytesMax : LOOKUP_BYTES_MAX
        step = await this.#stepThroughData(source, partitions[0]!, {
          ...range,
          reverse,
          limit: count,
          values,
          bytesMax
        })
      } else if (isLong && examined === 0) step = sample = await this.#stepThroughIndex(scan, source, range, sampleKeys)
      else {
        const read = { ...range, reverse, limit: count, values, bytesMax: LOOKUP_BYTES_MAX }
        const direct = sample && (await this.#stepThroughReplicas(source, sample, read))
        if (values || scan.returns !== 'count') direct?.candidates.sort(inScanOrder(reverse))
        step = direct ?? (await this.#stepThroughIndex(scan, source, range, count))
        sample = undefined
      }
      const changes = changesIn(upTo(range, reverse, step.next))
      examined += step.examined
      const candidates = isSkipped ? survivors(changes, reverse) : overlay(step.candidates, changes, reverse)
      // Without a candidate, the index has only followed keys here. They may be deleted, which this node cannot tell.
      if (
        items.length === 0 &&
        (candidates.length === 0 ? step.examined >= FOLLOWED_RUN_MIN : candidates[0]!.stored === null)
      ) {
        startsDead = true
        deadSpans?.resolvePages(source, () => deletedBy(changesIn(scan)))
      }
      let { next, isFull } = step
      for (const candidate of candidates) {
        const { key, partition } = candidate
        if (candidate.stored === null || isHidden(key)) allowed += EXTRA_PER_DEAD_KEY
        else if (search?.times.has(partition) !== true || (items.length >= limit && scan.returns !== 'count'))
          items.push(candidate)
        else {
          if (candidate.stored === undefined) {
            const suspects = candidates.filter(other => other.stored === undefined && search.times.has(other.partition))
            await this.#lookUp(source, suspects, suspects.indexOf(candidate))
          }
          if (noteIfOverdue(search, candidate)) allowed += EXTRA_PER_DEAD_KEY
          else items.push(candidate)
          if (search.bytes < LOOKUP_BYTES_MAX) continue
          next = after(key, reverse)
          isFull = true
          break
        }
      }
      // The items of a count are not in order.
      if (startsDead && scan.returns !== 'count' && !search?.found.length)
        deadSpans?.add(source, upTo(scan, reverse, items.length === 0 ? next : before(items[0]!.key, reverse)))
      if (items.length > limit && scan.returns !== 'count')
        return { items: items.slice(0, limit), next: before(items[limit]!.key, reverse) }
      if (next === null || isEmpty((range = rest(range, reverse, next)))) return { items, next: null }
      if (isFull || items.length >= limit || examined >= Math.min(allowed, EXAMINED_MAX)) return { items, next }
      // The spans of a later page may have keys that were deleted after this page's moment.
      const maySkip = startsDead && items.length === 0 && number === this.#pagesBegun
      skipTo = maySkip ? deadSpans?.skip(source, range, reverse) : undefined
    }
  }

  async #stepThroughIndex({ reverse }: PageSpec, source: PageSource, range: KeyRange, limit: number): Promise<Step> {
    const { dataIds } = source
    const bounds = { gte: indexKey(range.from), lt: range.to === null ? ranges.index.lt : indexKey(range.to) }
    const candidates: Candidate[] = []
    const { count, bytes, last, isCut } = await this.#visit(
      source,
      { ...bounds, reverse, limit, fillCache: true },
      LOOKUP_BYTES_MAX,
      ([key, record]) => {
        if (record === null) return void candidates.push(deadKey(userKeyOfIndex(key)))
        for (const { partition, dataId: replica, sizeClass } of decodeIndexRecord(key, record)) {
          if (dataIds[partition] === replica)
            candidates.push({ key: userKeyOfIndex(key), partition, sizeClass, stored: undefined })
        }
      }
    )
    const next = count === limit || isCut ? after(userKeyOfIndex(last!), reverse) : null
    return { candidates, examined: count, bytes, next, isFull: isCut }
  }

  /**
   * Reads the data of all covered replicas, about as far as `read.limit` keys of the index would reach. The first
   * replica decides where the step ends. The candidates are not sorted.
   *
   * @returns undefined if the index is cheaper, or if the replicas exceed the limits of `read`
   */
  async #stepThroughReplicas(source: PageSource, sample: Step, read: DataRead): Promise<Step | undefined> {
    const { partitions } = source
    const sampled = sample.candidates.filter(({ stored }) => stored !== null)
    // Keys with a tag come in runs of one partition, so one replica says little about the others.
    const spread = new Set(sampled.map(({ partition }) => partition)).size
    if (2 * spread <= Math.min(sampled.length, partitions.length)) return undefined
    if (read.values && sampled.some(({ sizeClass }) => sizeClass > 0)) return undefined
    const share = sampled.length / sample.examined
    const savedPerKey = 1 / share - 1 + (read.values ? COST.lookup : 0)
    const limit = Math.floor((Math.min(share, FILL_MAX) * read.limit) / partitions.length)
    if (limit * savedPerKey < COST.iterator) return undefined
    const first = await this.#stepThroughData(source, partitions[0]!, { ...read, limit })
    if (first.isFull || first.examined * savedPerKey < COST.iterator) return undefined

    const range = upTo(read, read.reverse, first.next)
    const steps = [first]
    let { examined, bytes } = first
    while (steps.length < partitions.length) {
      const group = partitions.slice(steps.length, steps.length + REPLICAS_AT_ONCE_MAX)
      const each = { ...read, ...range, limit: read.limit - examined, bytesMax: read.bytesMax / group.length }
      const reads = group.map(partition => this.#stepThroughData(source, partition, each))
      // No iterator may outlast the page, even if another one fails.
      await Promise.allSettled(reads)
      for (const step of await Promise.all(reads)) {
        examined += step.examined
        bytes += step.bytes
        if (step.next !== null || examined >= read.limit || bytes >= read.bytesMax) return undefined
        steps.push(step)
      }
    }
    return { candidates: steps.flatMap(step => step.candidates), examined, bytes, next: first.next, isFull: true }
  }

  async #stepThroughData(source: PageSource, partition: number, read: DataRead): Promise<Step> {
    const { from, to, reverse, limit, values, bytesMax } = read
    const dataId = source.dataIds[partition]!
    const gte = dataKey(partition, dataId, from)
    const lt = to === null ? replicaRange('data', partition, dataId).lt : dataKey(partition, dataId, to)
    const candidates: Candidate[] = []
    const { count, bytes, last, isCut } = await this.#visit(
      source,
      { gte, lt, reverse, limit, values },
      bytesMax,
      ([key, record]) => {
        candidates.push({
          key: userKeyOf(key),
          partition,
          sizeClass: 0,
          stored: record === null ? null : values ? decodeValue(key, record) : undefined
        })
      }
    )
    const next = count === limit || isCut ? after(userKeyOf(last!), reverse) : null
    return { candidates, examined: count, bytes, next, isFull: isCut }
  }

  /** Passes the records of a range to `visit`. `isCut` is true if it stopped because they had `bytesMax` bytes. */
  async #visit(
    { onStep }: PageSource,
    options: KeyBounds & ReadBounds,
    bytesMax: number,
    visit: (record: DatabaseChange) => void
  ): Promise<{ count: number; bytes: number; last: Uint8Array | undefined; isCut: boolean }> {
    let [count, bytes] = [0, 0]
    let last: Uint8Array | undefined
    for await (const records of this.#records.pages(options, bytesMax)) {
      onStep?.()
      for (const record of records) {
        visit(record)
        bytes += record[0].length + (record[1]?.length ?? 0)
      }
      count += records.length
      last = records.at(-1)![0]
      if (bytes >= bytesMax) return { count, bytes, last, isCut: true }
    }
    return { count, bytes, last, isCut: false }
  }

  /**
   * Reads the data records of the keys if values are wanted, and ends the page before the first item that does not fit.
   */
  async #fillPage(scan: PageSpec, source: PageSource, found: Selection): Promise<Selection> {
    const { items } = found
    const hasValues = scan.returns === 'entries'
    let bytes = 0
    for (let index = 0; index < items.length; index++) {
      const item = items[index]!
      if (hasValues && item.stored === undefined) await this.#lookUp(source, items, index)
      const itemBytes = item.key.length + (hasValues ? item.stored!.value.length : 0)
      bytes += itemBytes
      if (bytes > scan.bytesMax)
        return { items: items.slice(0, index), next: before(item.key, scan.reverse), nextBytes: itemBytes }
    }
    return found
  }

  /** Reads the missing data records of the items from `start` on, as many as one request may return. */
  async #lookUp({ dataIds, onStep }: PageSource, items: readonly Candidate[], start: number): Promise<void> {
    const missing: Candidate[] = []
    for (let index = start, bytes = 0; index < items.length; index++) {
      const item = items[index]!
      if (item.stored !== undefined) continue
      bytes += recordBytesMax(item.sizeClass)
      if (bytes > LOOKUP_BYTES_MAX && missing.length > 0) break
      missing.push(item)
    }
    const keys = missing.map(({ key, partition }) => dataKey(partition, dataIds[partition]!, key))
    const isSmall = keys.length <= SYNC_LOOKUPS_MAX && missing.every(({ sizeClass }) => sizeClass === 0)
    const records = isSmall ? this.#getWhileFast(keys) : []
    if (records.length < keys.length) records.push(...(await this.#records.getMany(keys.slice(records.length))))
    onStep?.()
    missing.forEach((item, index) => {
      const record = records[index]
      if (record === undefined)
        throw damaged(`the key index lists a key that partition ${item.partition} does not have`)
      item.stored = decodeValue(keys[index]!, record)
    })
  }

  /** Reads the first records on the event loop, until reads turn out to be slow (read-cost.ts). */
  #getWhileFast(keys: readonly Uint8Array[]): (Uint8Array | undefined)[] {
    const records: (Uint8Array | undefined)[] = []
    const { getSync } = this.#records
    if (getSync === undefined) return records
    for (let now = this.#clock.now(); records.length < keys.length && this.#cost.isFast(now);) {
      records.push(getSync(keys[records.length]!))
      const before = now
      now = this.#clock.now()
      this.#cost.record(now, now - before)
    }
    return records
  }

  /** Copies the items into one buffer. Large values are read into it straight from their segments. */
  async #pack(scan: PageSpec, source: PageSource, { items: all, ...end }: Selection): Promise<PageContents> {
    const items = scan.only === 'lasting' ? all.filter(({ stored }) => !isEphemeral(stored?.expires)) : all
    const hasValues = scan.returns === 'entries'
    const packed = scan.returns === 'count' ? [] : items
    const lengths: number[] = []
    for (const { key, stored } of packed) {
      lengths.push(key.length)
      if (hasValues) lengths.push(stored!.value.length)
    }
    const bytes = Buffer.allocUnsafe(lengths.reduce((sum, length) => sum + length, 0))
    const reads: SegmentRead[] = []
    let at = 0
    for (const { key, stored } of packed) {
      at = copyBytes(bytes, at, key)
      if (!hasValues) continue
      const { value } = stored!
      if (isPointer(value)) reads.push(readOf(value, bytes.subarray(at, at + value.length)))
      else copyBytes(bytes, at, value)
      at += value.length
    }
    await this.#segments.readAll(reads)
    source.onStep?.()
    const page = { count: items.length, bytes, lengths, ...end }
    if (scan.ttls !== true) return page
    const ttlsMs = packed.map(item =>
      item.stored?.expires === undefined ? 0 : source.remainingMs(item.partition, deadlineIn(source, item))
    )
    return { ...page, ttlsMs }
  }
}

/** The deadline of a candidate whose record has been read, or Infinity if it has none. */
function deadlineIn({ skips }: Pick<PageSource, 'skips'>, { key, partition, stored }: Candidate): number {
  const { seq, expires = Infinity } = stored!
  return skips === undefined ? expires : deadlineOf(skips.get(partition)!, key, seq, expires)
}

/** Adds a candidate whose record has been read to the search. Returns true if it is overdue. */
function noteIfOverdue(search: OverdueSearch, candidate: Candidate): boolean {
  const { key, partition } = candidate
  const { value } = candidate.stored!
  const isOverdue = deadlineIn(search, candidate) <= search.times.get(partition)!
  if (isOverdue) search.found.push({ partition, key })
  if (isOverdue || !isPointer(value)) search.bytes += value.length
  return isOverdue
}

const inScanOrder = (reverse: boolean): ((a: Candidate, b: Candidate) => number) =>
  reverse ? (a, b) => compareKeys(b.key, a.key) : (a, b) => compareKeys(a.key, b.key)

/** Returns a test for the keys whose latest change is a deletion. */
function deletedBy(changes: readonly Candidate[]): (key: Uint8Array) => boolean {
  const latest = new Map(changes.map(({ key, stored }) => [keyText(key), stored]))
  return key => latest.get(keyText(key)) === null
}

/** Returns the keys that exist after these changes, in scan order. It sorts only those, since most are deletions. */
function survivors(changes: readonly Candidate[], reverse: boolean): Candidate[] {
  const written = new Map<string, Candidate>()
  for (const change of changes) {
    if (change.stored !== null) written.set(keyText(change.key), change)
    else if (written.size > 0) written.delete(keyText(change.key))
  }
  return [...written.values()].sort(inScanOrder(reverse))
}

/**
 * Applies changes to the keys that the database returned.
 *
 * @param stored in scan order, except for a count
 * @param changes from oldest to newest
 * @returns the newest state of each key, in scan order
 */
function overlay(stored: Candidate[], changes: readonly Candidate[], reverse: boolean): Candidate[] {
  if (changes.length === 0) return stored
  // The sort is stable, so the last candidate with a given key is the newest.
  const all = stored.concat(changes).sort(inScanOrder(reverse))
  return all.filter(({ key }, index) => index === all.length - 1 || compareKeys(key, all[index + 1]!.key) !== 0)
}
