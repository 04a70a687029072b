/**
 * Chooses the members of a partition's next group: normally the stores of the placement.
 *
 * If some of the new stores cannot take a replica, the others join an *interim group*, so that a full or unresponsive
 * store holds back only its own replica (rule S16). For each store that is left out, one member that has lost its slot
 * stays: a live one if possible, from the zone with the fewest members. So an interim group is never smaller than both
 * the current group and the placement.
 *
 * A store that is about to leave has checked only the groups that it knows, so it does not count towards the majority of
 * the next group (rule C3).
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../../membership/model/index.ts'
import type { Group } from '../../log/entries.ts'
import { RESERVED_TAGS } from '../../../protocol/cluster/force-order.ts'
import type { PartitionView } from '../state/replica-state.ts'

/** A member changes this tag to cause a view change, when `hasSpareGeneration` is false. No node reads it. */
export const EPOCH_TAG = `${RESERVED_TAGS}epoch`

/** What a leader knows about the stores that should join its group. */
export interface Joiners {
  isFull(store: StoreId): boolean
  isSilent(store: StoreId): boolean
}

/** Returns `view.slots` itself, the members of an interim group, or undefined if no change is useful yet. */
export function nextMembers(
  { members }: Pick<Group, 'members'>,
  { slots, live, leaving, zones }: Pick<PartitionView, 'slots' | 'live' | 'leaving' | 'zones'>,
  joiners: Joiners
): readonly StoreId[] | undefined {
  const countLive = (stores: readonly StoreId[]): number =>
    stores.filter(store => live.has(store) && leaving?.has(store) !== true).length
  const added = slots.filter(store => !members.includes(store))
  const standIns = members.filter(store => !slots.includes(store))
  // Exchanging absent members for absent stores without the data would only cost a copy when those return.
  const exchanged = [...added, ...standIns]
  if (added.length > 0 && slots.length === members.length && !exchanged.some(store => live.has(store))) return undefined
  const unable = added.filter(store => !live.has(store) || joiners.isFull(store) || joiners.isSilent(store))
  const able = slots.filter(store => !unable.includes(store))
  // A silent store may join without its data, and catch up later. A full member would block all writes.
  const hasFull = unable.some(store => joiners.isFull(store))
  if (!hasFull && countLive(able) >= majorityOf(slots.length)) return slots
  if (unable.length === added.length) return undefined
  const interim = [...able]
  const zoneOf = (store: StoreId): string => zones?.zoneOf(store) ?? ''
  const inZoneOf = (store: StoreId): number =>
    zoneOf(store) === '' ? 0 : interim.filter(other => zoneOf(other) === zoneOf(store)).length
  while (interim.length < slots.length && standIns.length > 0) {
    standIns.sort((a, b) => Number(live.has(b)) - Number(live.has(a)) || inZoneOf(a) - inZoneOf(b))
    interim.push(standIns.shift()!)
  }
  if (countLive(interim) < majorityOf(interim.length)) return undefined
  return hasFull || countLive(interim) > countLive(members) ? interim : undefined
}

/**
 * True if `group` may be followed by an interim group in this epoch. A forced recovery or a restore takes its generation
 * from its epoch, so generations must not outrun epochs (see ../generations.ts). The placement's own group may follow
 * in the same epoch, so two generations must be left.
 */
export const hasSpareGeneration = (group: Pick<Group, 'generation'>, epoch: number): boolean =>
  group.generation + 2 <= epoch
