/**
 * Remembers the spans in which pages found only deleted keys, so that later pages need not read them again. Otherwise a
 * caller that reads the first keys of a range and deletes them would step through all earlier deletions each time.
 *
 * A key that is written into such a span afterwards stays in the unapplied entries or the memtable until the database
 * changes. So a span is valid for one version of the database, and a page must still overlay those two layers.
 *
 * Pure.
 */
import { compareKeys, isBelow, isEmpty, type KeyRange, rest } from '../../protocol/key-range.ts'

/** Maximum number of spans. Each range that is being drained needs one. */
const SPANS_MAX = 32

/** The replicas that a page covers; see `PageSource`. */
interface Replicas {
  readonly partitions: readonly number[]
  readonly dataIds: readonly (number | undefined)[]
}

type Span = KeyRange & Replicas

const covers = (span: Span, { partitions, dataIds }: Replicas): boolean =>
  partitions.every(partition => span.dataIds[partition] === dataIds[partition])

/** True if `key` is below the bound `to`, or equal to it. */
const reaches = (key: Uint8Array, to: Uint8Array | null): boolean => to === null || compareKeys(key, to) <= 0

/** The spans of one version of the database. */
export class DeadSpans {
  readonly version: number
  /** The most recently added span is first. */
  #spans: Span[] = []

  constructor(version: number) {
    this.version = version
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

  /** Records that the replicas had no key in a range, and joins it with the spans that it touches. */
  add(replicas: Replicas, range: KeyRange): void {
    if (isEmpty(range)) return
    const { partitions, dataIds } = replicas
    // A bound may be a view of a much larger buffer.
    let [from, to]: [Uint8Array, Uint8Array | null] = [new Uint8Array(range.from), range.to && new Uint8Array(range.to)]
    const kept: Span[] = []
    for (const span of this.#spans) {
      const joins = reaches(span.from, to) && reaches(from, span.to) && covers(span, replicas)
      if (joins && reaches(span.from, from)) from = span.from
      if (joins && to !== null && reaches(to, span.to)) to = span.to
      if (!joins || span.partitions.length > partitions.length) kept.push(span)
    }
    this.#spans = [{ from, to, partitions, dataIds }, ...kept.slice(0, SPANS_MAX - 1)]
  }
}
