/**
 * The base of the iterators that make requests. Key iterators and those of sublevels pass each read to one of these, so
 * it is traced once.
 *
 * Owns nothing.
 */
import { AbstractIterator } from '#abstract-level'
import { OPERATIONS, traced } from '../base/tracing.ts'

export abstract class TracedIterator<Database, K, V> extends AbstractIterator<Database, K, V> {
  /** False for an iterator of the client's own. */
  protected abstract get isTraced(): boolean

  /** True if `next` certainly needs no request. A loop would otherwise make a trace for every entry. */
  protected abstract get hasReadAhead(): boolean

  override next(): Promise<[K, V] | undefined> {
    if (!OPERATIONS.hasSubscribers || this.count >= this.limit || this.hasReadAhead) return super.next()
    return this.#read('iterator.next', () => super.next())
  }

  override nextv(size: number, options?: object): Promise<[K, V][]> {
    return this.#read('iterator.nextv', () => super.nextv(size, options!))
  }

  override all(options?: object): Promise<[K, V][]> {
    return this.#read('iterator.all', () => super.all(options!))
  }

  #read<Result>(operation: string, read: () => Promise<Result>): Promise<Result> {
    return this.isTraced ? traced(OPERATIONS, { operation }, read) : read()
  }
}
