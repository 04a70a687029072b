/**
 * Decides which connections a store opens at a view change, so that its first messages do not wait for them.
 *
 * A leader dials its followers, except that a joiner dials its peers. A Node.js listener accepts one connection per
 * turn of its event loop, so dozens of peers would need seconds to reach a busy joiner. Both sides derive the same set
 * of peers from the placement. A store outside that set dials the joiner when it has a message for it.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { Placement } from '../../../ring/index.ts'

export interface ConnectionPlan {
  readonly dial: ReadonlySet<StoreId>
  /** The joiners that are about to dial this store. */
  readonly expect: readonly StoreId[]
}

/** @param previous undefined at a process's first view */
export function connectionPlan(
  self: StoreId,
  previous: Placement | undefined,
  placement: Placement,
  genesisEpoch: number
): ConnectionPlan {
  const isJoiner = previous === undefined && placement.epoch > genesisEpoch
  const dial = isJoiner ? firstPeers(placement, self) : new Set<StoreId>()
  const joiners =
    previous === undefined ? [] : placement.stores.filter(store => previous.incarnationOf(store) === undefined)
  const expect = joiners.filter(joiner => firstPeers(placement, joiner).has(self))
  for (const partition of placement.partitionsOf(self)) {
    const [leader, ...followers] = placement.seats(partition)
    if (leader === self) for (const store of followers) if (!expect.includes(store)) dial.add(store)
  }
  return { dial, expect }
}

/** Returns the likely senders of the replicas that `joiner` got in this placement, and the leaders of their groups. */
function firstPeers(placement: Placement, joiner: StoreId): Set<StoreId> {
  const peers = new Set<StoreId>()
  for (const partition of placement.partitionsOf(joiner)) {
    const slots = placement.seats(partition)
    const isNew = placement.seatEpochs(partition).map(epoch => epoch === placement.epoch)
    if (!isNew[slots.indexOf(joiner)]) continue
    // The placement does not name the previous leader. A leader whose slot is not new has usually led before.
    const replaced = placement.formerHolders(partition).slice(0, isNew.filter(Boolean).length)
    for (const store of isNew[0] ? [...slots, ...replaced] : slots.slice(0, 1)) peers.add(store)
  }
  peers.delete(joiner)
  return peers
}
