/**
 * The abstract-level iterator of a transaction. It reads a range within one `{tag}`, and so within one partition.
 *
 * Each page is merged with what the run has read before, and with the writes that it had made when the iterator was
 * created. Only the part of the range that the caller has consumed is checked at the commit, so a write beyond the last
 * returned key is no conflict.
 *
 * Owns nothing: the runner makes the calls.
 */
import type { AbstractIterator } from '#abstract-level'
import { StoreError } from '../../base/errors.ts'
import type { WriteStep } from '../../protocol/client-messages.ts'
import {
  compareKeys,
  isEmpty,
  isWithin,
  type KeyRange,
  keyText,
  rangeOf,
  rest,
  successor,
  tagOfRange,
  upTo
} from '../../protocol/records/key-range.ts'
import type { Page } from '../../protocol/scan-messages.ts'
import type { IteratorOptions } from '../ranges/iterator.ts'
import { TracedIterator } from '../ranges/traced-iterator.ts'
import type { ConsumedRange, KnownKey } from './read-set.ts'
import { type TransactionRun, valueAfter } from './run.ts'

/** The first page is small, since many callers want only a few keys. Each later page is `growth` times as large. */
const PAGE_KEYS = Object.freeze({ first: 64, growth: 4, max: 4096 })
const PAGE_BYTES_MAX = 1024 * 1024

interface MergedPage extends ConsumedRange {
  /** The range that the page covers. */
  readonly covers: KeyRange
  /** The stored state of each key that may have to be returned, in reverse scan order. */
  readonly items: KnownKey[]
}

type Options<Database, K, V> = ConstructorParameters<typeof AbstractIterator<Database, K, V>>[1]

export class RunIterator<Database, K, V> extends TracedIterator<Database, K, V> {
  readonly #run: TransactionRun
  readonly #options: IteratorOptions
  readonly #writes: ReadonlyMap<string, WriteStep>
  /** The part of the range after the current page. Undefined before the first use, and null at the end. */
  #unread: KeyRange | null | undefined
  #page: MergedPage | undefined
  #pageKeys: number = PAGE_KEYS.first
  /** The size of the next item, if it did not fit into the last page. */
  #nextBytes = 0

  constructor(database: Database, run: TransactionRun, options: IteratorOptions) {
    super(database, options as Options<Database, K, V>)
    this.#run = run
    this.#options = options
    this.#writes = run.snapshotWrites()
  }

  protected get isTraced(): boolean {
    return true
  }

  protected get hasReadAhead(): boolean {
    const exists = ({ key, value }: KnownKey): boolean => {
      const write = this.#writes.get(keyText(key))
      return write === undefined ? value !== undefined : write.kind !== 'del'
    }
    return this.#unread === null || this.#page?.items.some(exists) === true
  }

  /** Not called by the constructor, because abstract-level cannot close an iterator whose constructor threw. */
  #range(): KeyRange {
    const range = rangeOf(this.#options)
    if (isEmpty(range) || tagOfRange(range) !== undefined) return range
    throw new StoreError(
      'STORE_INVALID_OPTIONS',
      "an iterator in a transaction must stay within one {tag}, such as { prefix: 'orders/{ada}/' }"
    )
  }

  async _next(): Promise<[K, V] | undefined> {
    const { reverse } = this.#options
    const { reads } = this.#run
    if (this.#unread === undefined) this.#unread = this.#range()
    for (;;) {
      const page = this.#page
      const item = page?.items.pop()
      if (page !== undefined && item !== undefined) {
        const { key } = item
        const stored = reads.addItem(item)
        reads.consume(page, upTo(page.covers, reverse, reverse ? key : successor(key)))
        const value = valueAfter(this.#writes.get(keyText(key)), stored)
        // abstract-level decodes the bytes. They are copied because the caller may change them.
        if (value !== undefined) return [Buffer.from(key), Buffer.from(value)] as [K, V]
        continue
      }
      if (page !== undefined) reads.consume(page, page.covers)
      this.#page = undefined
      if (this.#unread === null || isEmpty(this.#unread)) return undefined
      await this.#fetch(this.#unread)
    }
  }

  async #fetch(unread: KeyRange): Promise<void> {
    const { reverse } = this.#options
    const bytesMax = Math.max(Math.min(PAGE_BYTES_MAX, this.#run.pace.bytes), this.#nextBytes)
    const page = await this.#run.readPage({ ...unread, reverse, limit: this.#pageKeys, bytesMax })
    const covers = upTo(unread, reverse, page.next)
    const items = new Map<string, KnownKey>()
    for (const { key } of [...this.#run.reads.knownWithin(covers), ...this.#writes.values()])
      if (isWithin(key, covers)) items.set(keyText(key), { key, value: undefined })
    for (const item of itemsOf(page)) items.set(keyText(item.key), item)
    const sorted = [...items.values()].sort((a, b) => (reverse ? 1 : -1) * compareKeys(a.key, b.key))
    this.#page = { covers, range: covers, since: page.logIndexes[0]!, items: sorted }
    this.#unread = page.next === null ? null : rest(unread, reverse, page.next)
    this.#nextBytes = page.nextBytes ?? 0
    this.#pageKeys = Math.min(PAGE_KEYS.max, this.#pageKeys * PAGE_KEYS.growth)
  }

  _seek(target: Uint8Array): void {
    const range = this.#range()
    const { reverse } = this.#options
    this.#page = undefined
    this.#unread = isWithin(target, range) ? rest(range, reverse, reverse ? successor(target) : target) : null
  }
}

function* itemsOf({ bytes, lengths }: Page): Generator<KnownKey> {
  for (let index = 0, at = 0; index < lengths.length; index += 2) {
    const key = bytes.subarray(at, (at += lengths[index]!))
    yield { key, value: bytes.subarray(at, (at += lengths[index + 1]!)) }
  }
}
