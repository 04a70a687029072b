/**
 * Remembers the spans in which pages found only deleted keys, so that later pages need not read them again. Otherwise a
 * caller that reads the first keys of a range and deletes them would step through all earlier deletions each time.
 *
 * A key that is written into such a span afterwards stays in the unapplied entries or the memtable until the database
 * changes. So a span is valid for one version of the database, and a page must still overlay those two layers. A
 * checkpoint that writes no key into a span passes it on to the next version.
 *
 * The keys of recent long pages are kept too, because `clear` lists keys before it deletes them. Once they are deleted,
 * their range is dead without another read.
 *
 * Pure.
 */
import {
  before,
  compareKeys,
  isBelow,
  isEmpty,
  type KeyRange,
  keyText,
  rest,
  upTo
} from '../../../protocol/records/key-range.ts'
import type { PageContents, PageSpec } from '../../../protocol/scan-messages.ts'

/** Maximum number of spans. Each range that is being drained needs one. */
const SPANS_MAX = 32
/** A span or a page that no scan has used is dropped after this many checkpoints, because each must examine it. */
const CHECKPOINTS_MAX = 8
/** A page of keys is kept if it has at least `limitMin` as its limit. The oldest pages beyond the maxima are dropped. */
const LISTINGS = Object.freeze({ limitMin: 100, countMax: 16, bytesMax: 2 * 1024 * 1024 })

/** The replicas that a page covers; see `PageSource`. */
export interface Replicas {
  readonly partitions: readonly number[]
  readonly dataIds: readonly (number | undefined)[]
}

/** `addedIn` is the version of the database in which a page has last found it. */
type Span = KeyRange & Replicas & { readonly addedIn: number }

/** All keys that the replicas had in a span, in the order of the page, less those that checkpoints have deleted. */
type Listing = Span & Pick<PageContents, 'bytes' | 'lengths'> & Pick<PageSpec, 'reverse'>

/** A bound may be a view of a much larger buffer. */
const copyOf = ({ from, to }: KeyRange): KeyRange => ({ from: new Uint8Array(from), to: to && new Uint8Array(to) })

const covers = (span: Span, { partitions, dataIds }: Replicas): boolean =>
  partitions.every(partition => span.dataIds[partition] === dataIds[partition])

/** True if `key` is below the bound `to`, or equal to it. */
const reaches = (key: Uint8Array, to: Uint8Array | null): boolean => to === null || compareKeys(key, to) <= 0

function keysOf({ bytes, lengths }: Listing): Uint8Array[] {
  let at = 0
  return lengths.map(length => bytes.subarray(at, (at += length)))
}

function without(listing: Listing, deleted: readonly Uint8Array[]): Listing {
  const names = new Set(deleted.map(key => keyText(key)))
  const keys = keysOf(listing).filter(key => !names.has(keyText(key)))
  return { ...listing, bytes: Buffer.concat(keys), lengths: keys.map(({ length }) => length) }
}

/** The spans of one version of the database. */
export class DeadSpans {
  readonly version: number
  /** The most recently added span is first. */
  #spans: Span[] = []
  /** The oldest is first. */
  #listings: Listing[] = []

  constructor(version: number) {
    this.version = version
  }

  /**
   * Returns what still holds in the next version, which a checkpoint has made. Pages that began earlier keep this one.
   * @param deletions lists the keys that the checkpoint has deleted from a span; undefined if it has written one
   */
  afterCheckpoint(deletions: (span: KeyRange & Replicas) => readonly Uint8Array[] | undefined): DeadSpans {
    const next = new DeadSpans(this.version + 1)
    const deletedFrom = (span: Span): readonly Uint8Array[] | undefined =>
      next.version - span.addedIn <= CHECKPOINTS_MAX ? deletions(span) : undefined
    next.#spans = this.#spans.filter(span => deletedFrom(span) !== undefined)
    for (const listing of this.#listings) {
      const deleted = deletedFrom(listing)
      if (deleted !== undefined) next.#listings.push(deleted.length === 0 ? listing : without(listing, deleted))
    }
    return next
  }

  /**
   * Returns where a page can start to read the database: null if it need not, and undefined if no span contains the
   * start of its range.
   */
  skip(replicas: Replicas, range: KeyRange, reverse: boolean): Uint8Array | null | undefined {
    const hasStart = ({ from, to }: Span): boolean =>
      reverse
        ? isBelow(from, range.to) && (range.to === null ? to === null : reaches(range.to, to))
        : reaches(from, range.from) && isBelow(range.from, to)
    const span = this.#spans.find(one => hasStart(one) && covers(one, replicas))
    if (span === undefined) return undefined
    const next = reverse ? span.from : span.to
    return next === null || isEmpty(rest(range, reverse, next)) ? null : next
  }

  /** Keeps the keys of a page, if it is a long page of all keys. */
  addPage({ partitions, dataIds }: Replicas, scan: PageSpec, { bytes, lengths, next }: PageContents): void {
    const { reverse, returns, only, limit } = scan
    if (returns !== 'keys' || only !== undefined || limit < LISTINGS.limitMin) return
    const range = copyOf(upTo(scan, reverse, next))
    const listings = this.#listings
    listings.push({
      ...range,
      partitions,
      dataIds,
      addedIn: this.version,
      reverse,
      bytes: new Uint8Array(bytes),
      lengths
    })
    const total = (): number => listings.reduce((sum, listing) => sum + listing.bytes.length, 0)
    while (listings.length > LISTINGS.countMax || total() > LISTINGS.bytesMax) listings.shift()
  }

  /**
   * Turns the kept pages into spans, each up to its first key that has not been deleted since.
   * @param deletions returns a test for the keys whose latest change is a deletion
   */
  resolvePages(replicas: Replicas, deletions: () => (key: Uint8Array) => boolean): void {
    const listings = this.#listings.filter(listing => covers(listing, replicas))
    if (listings.length === 0) return
    this.#listings = this.#listings.filter(listing => !listings.includes(listing))
    const isDeleted = deletions()
    for (const listing of listings) {
      const { reverse } = listing
      const existing = keysOf(listing).find(key => !isDeleted(key))
      this.add(replicas, upTo(listing, reverse, existing === undefined ? null : before(existing, reverse)))
    }
  }

  /** Records that the replicas had no key in a range, and joins it with the spans that it touches. */
  add(replicas: Replicas, range: KeyRange): void {
    if (isEmpty(range)) return
    const { partitions, dataIds } = replicas
    let { from, to } = copyOf(range)
    const kept: Span[] = []
    for (const span of this.#spans) {
      const joins = reaches(span.from, to) && reaches(from, span.to) && covers(span, replicas)
      if (joins && reaches(span.from, from)) from = span.from
      if (joins && to !== null && reaches(to, span.to)) to = span.to
      if (!joins || span.partitions.length > partitions.length) kept.push(span)
    }
    this.#spans = [{ from, to, partitions, dataIds, addedIn: this.version }, ...kept.slice(0, SPANS_MAX - 1)]
  }
}
