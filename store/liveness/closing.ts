/**
 * Tracks the stores that are about to close, so that leadership moves away from them without a gap for clients.
 *
 * A closing store notifies its peers first. From then on it does not become a candidate, and no leader transfers to it.
 * That applies only to the current process, because the next one has a higher incarnation. If all stores close
 * together, there is no transfer target, so none of them waits.
 *
 * Pure.
 */
import type { StoreId } from '../../membership/model/index.ts'

export interface ClosingStores {
  /** The incarnation of each closing store. The map is replaced on every change. */
  readonly stores: ReadonlyMap<StoreId, number>
}

export const NONE_CLOSING: ClosingStores = Object.freeze({ stores: new Map<StoreId, number>() })

export class Closing implements ClosingStores {
  /** The incarnation of each store in the configuration. */
  #live: ReadonlyMap<StoreId, number> = new Map()
  #stores: ReadonlyMap<StoreId, number> = new Map()

  get stores(): ReadonlyMap<StoreId, number> {
    return this.#stores
  }

  /**
   * Records that a process is about to close. The notice may arrive after the store has restarted, or before the
   * configuration that includes the process.
   */
  add(store: StoreId, incarnation: number): void {
    if (this.#concerns(store, incarnation)) this.#stores = new Map([...this.#stores, [store, incarnation]])
  }

  #concerns(store: StoreId, incarnation: number): boolean {
    return incarnation >= (this.#live.get(store) ?? Infinity)
  }

  changeView(live: ReadonlyMap<StoreId, number>): void {
    this.#live = live
    const stores = [...this.#stores].filter(([store, incarnation]) => this.#concerns(store, incarnation))
    if (stores.length < this.#stores.size) this.#stores = new Map(stores)
  }
}
