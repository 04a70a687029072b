/**
 * Remembers the members that this process saw leave the cluster. Their addresses are used to explain view changes, and
 * their departure times to report missing and dead stores.
 *
 * Pure: time is an argument.
 */
import type { MemberId, StoreId } from '../../../membership/model/index.ts'
import type { Address } from '../../../membership/environment/index.ts'
import type { ViewChange } from '../../../membership/index.ts'
import { leavingStores } from '../../protocol/cluster/leave-tag.ts'
import type { MissingStore } from '../../protocol/cluster/status-parts.ts'

/** Only this many of the most recent former members, and missing stores, are kept. */
const REMEMBERED_MAX = 256
/** How long a dead store is reported after it left, if it has been replaced. */
export const DEAD_MS = 24 * 3600 * 1000

interface Departure {
  readonly address: Address
  readonly at: number
  /** True if the store had weight 0. Its drain may have finished, so it is remembered only while it is needed. */
  readonly wasDraining: boolean
  /** True once nothing depends on the store any more. */
  isReplaced: boolean
  /** True once another store has joined at the same address. */
  isAddressReused: boolean
  /** True once an operator has said that the store will never return. It is then remembered only while it is needed. */
  isForgotten?: true
}

export class FormerMembers {
  /** By member ID, in order of departure. Invariant: size <= REMEMBERED_MAX. */
  readonly #addresses = new Map<MemberId, Address>()
  /** By store ID, in order of departure. Invariant: no store in this map is a member, and size <= REMEMBERED_MAX. */
  readonly #departures = new Map<StoreId, Departure>()

  changeView(now: number, { configuration, removed }: Pick<ViewChange<unknown>, 'configuration' | 'removed'>): void {
    // Rule C3 lets these stores leave with their replicas.
    const released = leavingStores({ members: removed }, 'next')
    for (const { id, storeId, address, metadata } of removed) {
      this.#addresses.set(id, address)
      this.#departures.delete(storeId)
      if (released.has(storeId)) continue
      const wasDraining = metadata.weight === 0
      this.#departures.set(storeId, { address, at: now, wasDraining, isReplaced: false, isAddressReused: false })
    }
    for (const { storeId } of configuration.members) this.#departures.delete(storeId)
    const inUse = new Set(configuration.members.map(({ address }) => address))
    for (const departure of this.#departures.values()) departure.isAddressReused ||= inUse.has(departure.address)
    forget(this.#addresses)
    // Replaced stores make room first, so that they never displace a missing store.
    for (const [store, { isReplaced }] of this.#departures)
      if (isReplaced && this.#departures.size > REMEMBERED_MAX) this.#departures.delete(store)
    forget(this.#departures)
  }

  forgetStore(store: StoreId): void {
    const departure = this.#departures.get(store)
    if (departure !== undefined) departure.isForgotten = true
  }

  /** Stops reporting stores as missing if nothing depends on them any more. */
  forgetReplaced(isNeeded: (store: StoreId, wasDraining: boolean) => boolean): void {
    for (const [store, departure] of this.#departures) {
      departure.isReplaced ||= !isNeeded(store, departure.wasDraining)
      if (departure.isReplaced && (departure.wasDraining || departure.isForgotten)) this.#departures.delete(store)
    }
  }

  /** The addresses of former members, by member ID. */
  addresses(): Record<MemberId, Address> {
    return Object.fromEntries(this.#addresses)
  }

  /** @param abandoned the stores that an operator has given up on, which are not reported */
  missing(now: number, abandoned: readonly StoreId[] = []): MissingStore[] {
    return this.#list(now, abandoned, ({ isReplaced }) => !isReplaced)
  }

  /** The stores that are missing or left within `DEAD_MS`, unless another store has taken over their address. */
  dead(now: number, abandoned: readonly StoreId[] = []): MissingStore[] {
    return this.#list(
      now,
      abandoned,
      ({ at, isReplaced, isAddressReused }) => !isAddressReused && (!isReplaced || now - at < DEAD_MS)
    )
  }

  #list(now: number, abandoned: readonly StoreId[], isListed: (departure: Departure) => boolean): MissingStore[] {
    return [...this.#departures]
      .filter(([storeId, departure]) => isListed(departure) && !abandoned.includes(storeId))
      .map(([storeId, { address, at }]) => ({ storeId, address, forMs: Math.round(now - at) }))
  }
}

/** Removes the oldest entries beyond the limit. */
function forget<Key>(map: Map<Key, unknown>): void {
  for (const key of map.keys()) {
    if (map.size <= REMEMBERED_MAX) return
    map.delete(key)
  }
}
