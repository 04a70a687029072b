/**
 * Remembers which peers have said that they are closing, and when. Unlike a lost connection, such a notice shows that a
 * node was stopped on purpose.
 *
 * Pure: time is an argument.
 */
import type { StoreId } from '../../membership/model/index.ts'
import { Closing } from './closing.ts'

export class CloseNotices {
  readonly #senders = new Closing()
  #latest: { readonly store: StoreId; readonly at: number } | undefined
  #live: ReadonlyMap<StoreId, number> = new Map()

  /** The members whose current process is closing or closed. */
  get closing(): ReadonlySet<StoreId> {
    return new Set(this.#senders.stores.keys())
  }

  /** The last time that a peer began or finished closing, unless it has been removed or a node has joined since. */
  get latestAt(): number {
    return this.#latest?.at ?? -Infinity
  }

  received(now: number, from: StoreId, incarnation: number): void {
    this.#senders.add(from, incarnation)
    this.#latest = { store: from, at: now }
  }

  disconnected(now: number, store: StoreId): void {
    if (this.#senders.stores.has(store)) this.#latest = { store, at: now }
  }

  changeView(live: ReadonlyMap<StoreId, number>): void {
    this.#senders.changeView(live)
    const isRemoved = this.#latest !== undefined && !live.has(this.#latest.store)
    if (isRemoved || [...live.keys()].some(store => !this.#live.has(store))) this.#latest = undefined
    this.#live = live
  }
}
