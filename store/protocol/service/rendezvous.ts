/**
 * Distributes the partitions of a service in proportion to weight, using rendezvous hashing with a quota per store.
 *
 * Pure. The result does not depend on the order of the stores. Instances of all releases and the agreed state use it,
 * so it must never change.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { WeightedStore } from '../../../ring/internal.ts'

/** The rendezvous hash of a store and a partition. */
function affinity(storeId: StoreId, partition: number): number {
  let hash = Math.imul(partition + 1, 0x9e37_79b1)
  for (let index = 0; index < storeId.length; index++) hash = Math.imul(hash ^ storeId.charCodeAt(index), 0x85eb_ca77)
  hash = Math.imul(hash ^ (hash >>> 15), 0xc2b2_ae3d)
  return (hash ^ (hash >>> 13)) >>> 0
}

/** The number of partitions for each store, by the largest remainder method. */
function quotas(partitions: number, stores: readonly WeightedStore[]): Map<StoreId, number> {
  const total = stores.reduce((sum, { weight }) => sum + weight, 0)
  const shares = stores.map(({ storeId, weight }) => {
    const exact = total === 0 ? partitions / stores.length : (partitions * weight) / total
    return { storeId, floor: Math.floor(exact), rest: exact - Math.floor(exact) }
  })
  const left = partitions - shares.reduce((sum, { floor }) => sum + floor, 0)
  shares.sort((a, b) => b.rest - a.rest || (a.storeId < b.storeId ? -1 : 1))
  return new Map(shares.map(({ storeId, floor }, index) => [storeId, index < left ? floor + 1 : floor]))
}

/** Returns the owner of each partition. The owners are undefined if there are no stores. */
export function assign(partitions: number, stores: readonly WeightedStore[]): (StoreId | undefined)[] {
  const room = quotas(partitions, stores)
  return Array.from({ length: partitions }, (_, partition) => {
    let best: StoreId | undefined
    let highest = -1
    for (const [storeId, left] of room) {
      const score = left === 0 ? -1 : affinity(storeId, partition)
      if (score <= highest) continue
      best = storeId
      highest = score
    }
    if (best !== undefined) room.set(best, room.get(best)! - 1)
    return best
  })
}
