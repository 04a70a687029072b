/**
 * The abstract-level iterator of a client, on top of `MergedScan`. abstract-level derives the key and value iterators
 * from it.
 *
 * Each page is linearizable for the partitions that it covers, but an iterator is not a snapshot unless it is given
 * one. It may or may not see a write that is acknowledged while it is open, and it may see the later of two such writes
 * without the earlier one.
 */
import type { AbstractIterator } from '#abstract-level'
import { StoreError } from '../../base/errors.ts'
import type { FetchOptions, ScanComponents } from '../requests/page-fetcher.ts'
import { pagesFor } from '../snapshot/snapshot.ts'
import { MergedScan } from './scan.ts'
import { TracedIterator } from './traced-iterator.ts'
import { OPTIONS } from '../requests/method-options.ts'

/** The options that abstract-level passes to `_iterator`, with encoded bounds. */
export interface IteratorOptions extends FetchOptions {
  readonly reverse: boolean
  /** -1 for no limit. */
  readonly limit: number
  readonly keys: boolean
  readonly values: boolean
  /** Internal, for `coterie scan --json`: entries are whole `ScanItem`s, with the TTL of a key that expires. */
  readonly withTtls?: boolean
}

/** The error that abstract-level specifies for an iterator whose signal was aborted. */
class AbortError extends Error {
  readonly code = 'LEVEL_ABORTED'

  constructor(cause: unknown) {
    super('Operation has been aborted', { cause })
    this.name = 'AbortError'
  }
}

type Entry<K, V> = [key: K, value: V]
type Options<Database, K, V> = ConstructorParameters<typeof AbstractIterator<Database, K, V>>[1]

export class ClientIterator<Database, K, V> extends TracedIterator<Database, K, V> {
  readonly #components: () => ScanComponents
  readonly #options: IteratorOptions
  #scan: MergedScan | undefined

  constructor(database: Database, components: () => ScanComponents, options: IteratorOptions) {
    super(database, options as Options<Database, K, V>)
    this.#components = components
    this.#options = options
  }

  /** Only a watch has this option, for its initial keys. */
  protected get isTraced(): boolean {
    return this.#options.waitsWhileArriving !== true
  }

  protected get hasReadAhead(): boolean {
    return this.#scan?.needsRound === false
  }

  /**
   * Returns the scan, and creates it on first use. Creating it throws if the options are invalid or the client is
   * closed, and abstract-level cannot close an iterator whose constructor threw.
   */
  #ensureScan(): MergedScan {
    const { reverse, values, limit } = this.#options
    return (this.#scan ??= new MergedScan(pagesFor(this.#components(), this.#options), {
      reverse,
      values,
      ...(this.#options.withTtls === true ? { ttls: true } : {}),
      limit: limit >= 0 ? limit : Infinity
    }))
  }

  async _next(): Promise<Entry<K, V> | undefined> {
    return (await this._nextv(1))[0]
  }

  async _nextv(size: number, options?: object): Promise<Entry<K, V>[]> {
    OPTIONS.nextv.check(options)
    try {
      // abstract-level decodes the bytes.
      return (await this.#ensureScan().take(size)) as unknown as Entry<K, V>[]
    } catch (error) {
      if (this.#options.signal?.aborted === true && error instanceof StoreError && error.code === 'STORE_ABORTED')
        throw new AbortError(error)
      throw error
    }
  }

  _seek(target: Uint8Array): void {
    this.#ensureScan().seek(target)
  }
}
