/**
 * Decides when a node with damaged database files may stop, so that a new store can replace it.
 *
 * Rule D5. Such files may have held promises and acknowledged entries, so the store cannot be repaired under its own
 * ID. It stops only if it is expendable. It announces its damage in a tag, and only the first member with that tag may
 * stop, so scrubbing never stops two nodes together. A node that hits damage while it serves cannot wait for its turn.
 *
 * Pure.
 */
import type { Configuration, StoreId } from '../../../membership/model/index.ts'
import { StoreError } from '../../base/errors.ts'
import { RESERVED_TAGS } from '../../protocol/cluster/force-order.ts'
import type { Replica } from '../replication/replica.ts'

export const DAMAGED_TAG = `${RESERVED_TAGS}damaged`

/** The smallest group, of replicas or of voters, that keeps its majority without one member. */
const GROUP_SIZE_MIN = 3

/** The error with which an expendable node stops. Its directory can safely be replaced with an empty one. */
export class ReplaceableDamage extends StoreError {
  /** The addresses of the other members. */
  readonly seeds: readonly string[]

  constructor(cause: Error, self: StoreId, { members }: Configuration) {
    super('STORE_DIRECTORY_DAMAGED', cause.message, { cause })
    this.seeds = members.filter(({ storeId }) => storeId !== self).map(({ address }) => address)
  }
}

/** True if the voters and all partitions on this store keep a majority and their data without this store. */
export function isExpendable(self: StoreId, { members }: Configuration, replicas: Iterable<Replica>): boolean {
  const voters = members.filter(({ role }) => role !== 'agent')
  if (voters.length < GROUP_SIZE_MIN && voters.some(({ storeId }) => storeId === self)) return false
  const live = new Set(members.map(({ storeId }) => storeId))
  for (const { data, group, isMember, leader, state, view } of replicas) {
    // A group may still need the replica of a former member.
    if (!isMember && data !== undefined) return false
    if (!isMember) continue
    // A crashed store stays in the configuration for a while. A client's retry may reach this store sooner.
    const isRunning = (member: StoreId): boolean => live.has(member) && !state.crashed.has(member)
    if (group!.members.length < GROUP_SIZE_MIN || !group!.members.every(isRunning)) return false
    // The group may already have shrunk to its slots without this store's knowledge.
    if (view === undefined || view.slots.length < GROUP_SIZE_MIN) return false
    // This store may have the last good replica.
    if (leader?.handover.damaged.isRebuilding === true) return false
  }
  return true
}

/** True if this store is the first member that has announced its damage. */
export const isNextToStop = (self: StoreId, { members }: Configuration): boolean =>
  members.find(({ metadata }) => DAMAGED_TAG in metadata.tags)?.storeId === self
