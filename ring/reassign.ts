/**
 * The fold for partitions that have one holder each: gives every store its weighted share, rounded up or down, and moves
 * as few partitions as that allows. Unlike a placement, it can start from any holders.
 *
 * Pure. The result does not depend on the order of the stores. The agreed state uses it, so it must never change.
 */
import type { StoreId } from '../membership/model/index.ts'

export interface WeightedStore {
  readonly storeId: StoreId
  /** The store's relative share. A store with weight 0 gets no partitions, unless all weights are 0. */
  readonly weight: number
}

/**
 * Returns the next holder of each partition, or no holders if there are no stores.
 * @param holders by partition. A partition moves if its holder is undefined or not among `stores`.
 */
export function reassign(
  holders: readonly (StoreId | undefined)[],
  stores: readonly WeightedStore[]
): (StoreId | undefined)[] {
  const room = targetsOf(holders, stores)
  const next = holders.map((): StoreId | undefined => undefined)
  const give = (partition: number, store: StoreId): void => {
    next[partition] = store
    room.set(store, room.get(store)! - 1)
  }
  for (const [partition, holder] of holders.entries()) {
    if (holder !== undefined && (room.get(holder) ?? 0) > 0) give(partition, holder)
  }
  // The receivers take turns, so that each draws from many stores, and none waits for all the others.
  const receivers = [...room.keys()].filter(store => room.get(store)! > 0)
  for (const partition of holders.keys()) {
    const receiver = next[partition] === undefined ? receivers.shift() : undefined
    if (receiver === undefined) continue
    give(partition, receiver)
    if (room.get(receiver)! > 0) receivers.push(receiver)
  }
  return next
}

/**
 * Rounds the shares. Stores that already hold more than their floor are rounded up first, because that saves a move.
 * Stores that hold nothing come next, so that a join moves partitions to the joiners and not between the other stores.
 */
function targetsOf(holders: readonly (StoreId | undefined)[], stores: readonly WeightedStore[]): Map<StoreId, number> {
  const sorted = [...stores].sort((a, b) => (a.storeId < b.storeId ? -1 : 1))
  const total = sorted.reduce((sum, { weight }) => sum + weight, 0)
  const counts = new Map<StoreId | undefined, number>()
  for (const holder of holders) counts.set(holder, (counts.get(holder) ?? 0) + 1)
  const shares = sorted.map(({ storeId, weight }) => {
    const exact = total === 0 ? holders.length / stores.length : (holders.length * weight) / total
    const floor = Math.floor(exact)
    const [rest, count] = [exact - floor, counts.get(storeId) ?? 0]
    return { storeId, floor, rest, savesMove: rest > 0 && count > floor, isEmpty: rest > 0 && count === 0 }
  })
  const extras = holders.length - shares.reduce((sum, { floor }) => sum + floor, 0)
  shares.sort(
    (a, b) => Number(b.savesMove) - Number(a.savesMove) || Number(b.isEmpty) - Number(a.isEmpty) || b.rest - a.rest
  )
  return new Map(shares.map(({ storeId, floor }, rank) => [storeId, rank < extras ? floor + 1 : floor]))
}
