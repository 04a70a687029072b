/**
 * Computes what a node can tell about its partitions from local state alone: the counts in its status and metrics, and
 * which missing stores it still depends on.
 *
 * Pure.
 */
import type { StoreId } from '../../../membership/model/index.ts'
import type { PartitionIndex, Placement } from '../../../ring/index.ts'
import type { Replica } from '../replication/replica.ts'
import { conditionOf } from '../admin/own-status.ts'
import { isComplete } from '../../health/replica-summary.ts'
import type { NodeStatus } from '../../health/status.ts'

/**
 * True if the partition has no replica left and this store is responsible for counting it. There is no group member to
 * count it, so the store with the oldest replica slot does. If any store with a slot were a group member, that store
 * would be one too. The partition is lost if all the stores that last held it have left.
 */
function countsAsOrphan(partition: PartitionIndex, { self, view, receiver }: Replica, placement: Placement): boolean {
  const { slots, slotEpochs, live, forced } = view!
  const epoch = slotEpochs[slots.indexOf(self)]!
  const oldest = slots.find((store, index) => live.has(store) && slotEpochs[index]! <= epoch)
  if (oldest !== self || receiver.active || slots.some((store, index) => live.has(store) && slotEpochs[index]! < epoch))
    return false
  if (forced !== undefined && forced.epoch >= epoch) return false
  const last = [...slots.filter(store => !live.has(store)), ...placement.formerHolders(partition)].slice(
    0,
    slots.length
  )
  return last.length === slots.length && last.every(store => !live.has(store))
}

/** @param deletions the number of replicas that are being deleted */
export function partitionCounts(
  placement: Placement | undefined,
  replicas: ReadonlyMap<number, Replica>,
  deletions: number
): NodeStatus['partitions'] {
  const counts = {
    total: placement?.partitions ?? 0,
    seats: 0,
    replicas: 0,
    awaited: 0,
    leading: 0,
    settled: 0,
    underReplicated: 0,
    leftovers: 0,
    unavailable: 0,
    incomplete: 0,
    busy: deletions
  }
  // A store gets its oldest slots when it joins. Later slots result from changes elsewhere in the cluster, and must not
  // make this node unready.
  let joinedIn = Infinity
  for (const [partition, replica] of replicas) {
    const { self, view, leader, group, isMember, state } = replica
    const condition = conditionOf(replica)
    const slotEpoch = view?.slotEpochs[view.slots.indexOf(self)]
    if (slotEpoch !== undefined) {
      counts.seats++
      if (slotEpoch < joinedIn) [joinedIn, counts.awaited] = [slotEpoch, 0]
      if (slotEpoch === joinedIn && !isMember) counts.awaited++
      if (!isMember && countsAsOrphan(partition as PartitionIndex, replica, placement!)) counts.unavailable++
    } else if (replica.data !== undefined && !isMember) counts.leftovers++
    if (isComplete(condition)) counts.replicas++
    else if (isMember) counts.incomplete++
    if (isMember && state.missingMajority() !== undefined) {
      if (group!.members.find(member => view!.live.has(member)) === self) counts.unavailable++
    } else if (leader?.serving === true) {
      counts.leading++
      if (leader.settledEpoch === view!.epoch && leader.handover.allHaveBase()) counts.settled++
      const current = group!.members.filter(
        member => view!.live.has(member) && leader.members.health(member) === 'current'
      )
      if (current.length < placement!.replicas) counts.underReplicated++
    }
    if (!replica.quiescent) counts.busy++
  }
  return counts
}

/**
 * True if a store that has left still has a replica slot, or if a partition on this node has not yet replaced that
 * store's replica.
 */
export function isStillNeeded(store: StoreId, placement: Placement, replicas: ReadonlyMap<number, Replica>): boolean {
  if (placement.partitionsOf(store).length > 0) return true
  for (const [partition, { self, view, group, isMember }] of replicas) {
    if (isMember && group!.members.includes(store)) return true
    if (
      !isMember &&
      view?.slots.includes(self) === true &&
      placement.formerHolders(partition as PartitionIndex).includes(store)
    )
      return true
  }
  return false
}
