/**
 * What one run of a transaction has read, and the checks that prove at the commit that none of it has changed.
 *
 * A key that exists is checked by its version. An absent key and a range have no version, so they are checked against
 * the log entries after the read (rule X8). The first value that a run sees for a key is the value of all later reads.
 *
 * Pure.
 */
import type { TransactionStep } from '../../protocol/client-messages.ts'
import { isEmpty, isWithin, type KeyRange, keyText } from '../../protocol/records/key-range.ts'

export interface KnownKey {
  readonly key: Uint8Array
  /** Undefined if the key does not exist. */
  readonly value: Uint8Array | undefined
}

export interface FetchedKey extends KnownKey {
  readonly version: number
  /** The log index of the response. */
  readonly since: number
}

/** The part of a page that an iterator has consumed. Every key that exists in it is a known key. */
export interface ConsumedRange {
  range: KeyRange
  /** The log index of the page. */
  readonly since: number
}

/** The check that a key is still as it was read. @param since the log index of the response */
export const checkOf = (key: Uint8Array, version: number, since: number): TransactionStep =>
  version === 0 ? { kind: 'check', key, ifVersion: 0, since } : { kind: 'check', key, ifVersion: version }

export class ReadSet {
  readonly #keys = new Map<string, KnownKey>()
  readonly #keyChecks: TransactionStep[] = []
  #ranges: Set<ConsumedRange> | undefined

  /** Returns what the run has seen of a key, or undefined if it has not read it. */
  lookup(key: Uint8Array, name = keyText(key)): KnownKey | undefined {
    const known = this.#keys.get(name)
    if (known !== undefined || this.#ranges === undefined) return known
    for (const { range } of this.#ranges) if (isWithin(key, range)) return { key, value: undefined }
    return undefined
  }

  knownWithin(range: KeyRange): KnownKey[] {
    return [...this.#keys.values()].filter(({ key }) => isWithin(key, range))
  }

  /**
   * Records a read of one key, unless the key is known, and returns what the run has seen of it.
   * @param name the `keyText` of the key
   */
  addKey(read: FetchedKey, name: string): KnownKey {
    const known = this.lookup(read.key, name)
    if (known !== undefined) return known
    this.#keys.set(name, read)
    this.#keyChecks.push(checkOf(read.key, read.version, read.since))
    return read
  }

  /** Records an item of a page, unless the key is known. The caller must then `consume` a range that includes it. */
  addItem(item: KnownKey): KnownKey {
    const known = this.lookup(item.key)
    if (known === undefined) this.#keys.set(keyText(item.key), item)
    return known ?? item
  }

  /** Records how much of a page has been consumed by now. */
  consume(page: ConsumedRange, range: KeyRange): void {
    page.range = range
    if (!isEmpty(range)) (this.#ranges ??= new Set()).add(page)
  }

  checks(): TransactionStep[] {
    const checks = this.#keyChecks.slice()
    this.#ranges?.forEach(({ range, since }) =>
      checks.push({ kind: 'checkRange', key: range.from, to: range.to, since })
    )
    return checks
  }
}
