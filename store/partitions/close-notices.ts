/**
 * Remembers which peers have said that they are closing, and when. Unlike a lost connection, such a notice shows that a
 * node was stopped on purpose.
 *
 * Pure: time is an argument.
 */
import type { StoreId } from '../../membership/model/index.ts'
import { Closing } from '../replication/state/closing.ts'

export class CloseNotices {
  readonly #senders = new Closing()
  #latestAt = -Infinity
  #live: ReadonlyMap<StoreId, number> = new Map()

  /** The members whose current process is closing or closed. */
  get closing(): ReadonlySet<StoreId> {
    return new Set(this.#senders.stores.keys())
  }

  /** The last time that a peer began or finished closing, unless a node has joined since. */
  get latestAt(): number {
    return this.#latestAt
  }

  received(now: number, from: StoreId, incarnation: number): void {
    this.#senders.add(from, incarnation)
    this.#latestAt = now
  }

  disconnected(now: number, store: StoreId): void {
    if (this.#senders.stores.has(store)) this.#latestAt = now
  }

  changeView(live: ReadonlyMap<StoreId, number>): void {
    this.#senders.changeView(live)
    if ([...live.keys()].some(store => !this.#live.has(store))) this.#latestAt = -Infinity
    this.#live = live
  }
}
