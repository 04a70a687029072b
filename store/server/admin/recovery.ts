/**
 * The part of a forced recovery that replaces a lost membership quorum (rule S14). force.ts chooses the replicas.
 *
 * Without a quorum no order can be agreed on. Instead, one survivor derives a new configuration and agreed state from
 * the latest that any survivor knows, and stores both in a single write (membership/model/recovery.ts). That write
 * removes the lost members, abandons their stores and forces their partitions, so a recovery is never half done. It
 * takes effect only if the survivor still has the configuration that the plan was based on.
 *
 * Nodes that were started on file-system snapshots are recovered in the same way, but all their partitions are forced.
 * Each partition then continues from its latest snapshot alone, with versions above those that were rolled back.
 */
import { wire } from '../../../membership/base/index.ts'
import type { Membership } from '../../../membership/index.ts'
import { memberSchema } from '../../../membership/internal.ts'
import { type Fold, type Member, type StoreId, withVoters } from '../../../membership/model/index.ts'
import { PlacementTable } from '../../../ring/index.ts'
import { StoreError } from '../../base/errors.ts'
import { ERA_NUMBERS } from '../log/entries.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import { eraAfter, ERAS, type ForceOrder, type QuorumRecovery } from '../../protocol/cluster/force-order.ts'
import { VERSIONS_PER_SECOND } from '../../protocol/cluster/version-floor.ts'
import { hasQuorum } from '../../health/quorum-loss.ts'
import type { Survey } from '../../health/survey.ts'

/**
 * A recovery skips this many epochs for each store that it abandons. If the survivor that stored a recovery is lost
 * before the others learn of it, the next recovery abandons one store more, and so gets a much higher epoch.
 */
export const EPOCHS_PER_LOST_STORE = 100_000
/**
 * A recovery from file-system snapshots skips as many epochs as if it abandoned every member, so that it passes any
 * recovery that the snapshots have forgotten. It also skips this many, and one for each second of the snapshots' age.
 */
export const EPOCHS_AFTER_SNAPSHOT = 1_000_000
/**
 * A file-system snapshot counts as at most four years old, so that a wrong clock cannot use up the 46 bits of a log
 * index.
 */
const SNAPSHOT_SECONDS_MAX = 2 ** 27

const refuse = (message: string): never => {
  throw new StoreError('STORE_FORCE_REFUSED', message)
}

/** The survey with the latest configuration. All plans from the same surveys choose the same one. */
export const latestSurvey = (surveys: readonly Survey[]): Survey =>
  surveys.reduce((a, b) => (a.epoch > b.epoch || (a.epoch === b.epoch && a.storeId < b.storeId) ? a : b))

/**
 * Checks that the surveyed nodes need a recovery and account for all members and voters, and plans its configuration.
 * @param surveys of nodes that all wait for a quorum
 * @throws {StoreError} STORE_FORCE_REFUSED
 */
export function planQuorumRecovery(surveys: readonly Survey[], abandoned: readonly StoreId[]): QuorumRecovery {
  const latest = latestSurvey(surveys)
  const quorum = latest.awaitsQuorum!
  const addresses = new Map<StoreId, string>()
  for (const { storeId, awaitsQuorum } of surveys) {
    const { clusterId, self } = awaitsQuorum!
    const other = addresses.get(storeId)
    if (other !== undefined) refuse(`store ${storeId} responds at ${other} and at ${self.address}: stop one of them`)
    if (clusterId !== quorum.clusterId) refuse(`the node at ${self.address} belongs to another cluster`)
    if (abandoned.includes(storeId)) refuse(`store ${storeId} responds at ${self.address}: it is not lost`)
    if (latest.abandoned.includes(storeId))
      refuse(`the node at ${self.address} was abandoned by an earlier forced recovery: stop it`)
    addresses.set(storeId, self.address)
  }
  const voting = surveys.filter(({ awaitsQuorum }) => !awaitsQuorum!.restored)
  const isRestored = voting.length < surveys.length
  if (hasQuorum(quorum, new Set(voting.map(({ storeId }) => storeId))))
    refuse('a majority of the voters is running, so the cluster recovers by itself once they reach each other')
  for (const { storeId, address } of quorum.members) {
    if (!addresses.has(storeId) && !abandoned.includes(storeId))
      refuse(`store ${storeId} at ${address} does not respond, and is not named as lost`)
  }
  // Behind a network partition, such a voter may have continued the cluster with a member that has died since.
  for (const { storeId, address } of quorum.absent ?? []) {
    if (addresses.has(storeId) || abandoned.includes(storeId)) continue
    refuse(
      `store ${storeId} at ${address} still has a vote, does not respond, and is not named as lost: start it, or make sure that it is stopped and add --store ${storeId}`
    )
  }
  const ageMs = Math.max(...surveys.map(({ awaitsQuorum }) => awaitsQuorum!.sinceViewChangeMs))
  const seconds = Math.min(Math.ceil(ageMs / 1000), SNAPSHOT_SECONDS_MAX)
  const newlyLost = abandoned.filter(store => !latest.abandoned.includes(store)).length
  const skipped = isRestored
    ? quorum.members.length * EPOCHS_PER_LOST_STORE + EPOCHS_AFTER_SNAPSHOT + seconds
    : newlyLost * EPOCHS_PER_LOST_STORE
  return {
    configurationId: latest.configurationId,
    epoch: latest.epoch + skipped,
    members: withVoters(surveys.map(({ awaitsQuorum }) => awaitsQuorum!.self)),
    ...(isRestored ? { skippedVersions: seconds * VERSIONS_PER_SECOND } : {})
  }
}

const { decode: checkMembers } = wire.codec(
  wire.list(memberSchema, Infinity),
  problem => new StoreError('STORE_FORCE_REFUSED', `the members of the order are invalid: ${problem}`)
)

/**
 * Stores the recovered configuration on this node. Resolves when it is durable, or immediately if it already is.
 * @throws {StoreError} STORE_FORCE_REFUSED, in which case the order had no effect
 * @throws {MembershipError} MEMBERSHIP_CLOSED
 */
export async function applyQuorumRecovery(
  membership: Membership<AgreedState>,
  fold: Fold<AgreedState>,
  order: ForceOrder,
  { configurationId, epoch, members: given }: QuorumRecovery
): Promise<void> {
  const { configuration, state } = membership.stored ?? refuse('this node has never been a member of a cluster')
  if (configuration.recovery?.epoch === epoch && order.abandoned.every(store => state.abandoned.includes(store))) return
  if (configuration.id !== configurationId || configuration.epoch !== order.epoch) {
    refuse(
      configuration.epoch < order.epoch
        ? `the order was planned in epoch ${order.epoch}, and this node is in epoch ${configuration.epoch}: apply it on the node that the plan names`
        : `the order was planned in epoch ${order.epoch}, and this node has another configuration: make a new plan`
    )
  }
  if (membership.status === 'removed') refuse('this node was removed, and is about to rejoin: make a new plan')
  if (membership.status !== 'isolated' && membership.status !== 'joining')
    refuse('this node reaches a majority of the voters again: they are not lost')
  const members = checkMembers(given)
  if (!members.some(({ id }) => id === membership.self.id))
    refuse('this node has restarted since the plan, or was not surveyed: make a new plan')
  const surviving = new Set(members.map(({ storeId }) => storeId))
  const isAccountedFor = ({ storeId }: Pick<Member, 'storeId'>): boolean =>
    surviving.has(storeId) || order.abandoned.includes(storeId)
  const isConsistent =
    epoch > order.epoch &&
    epoch < 2 ** 32 &&
    surviving.size === members.length &&
    [...order.abandoned, ...state.abandoned].every(store => !surviving.has(store)) &&
    [...configuration.members, ...(configuration.absent ?? [])].every(isAccountedFor) &&
    order.survivors.every(({ partition, store }) => partition < state.partitions && surviving.has(store))
  if (state.placement === undefined || !isConsistent) return refuse('the order does not fit this cluster')
  const { ownership } = state
  const placement = skipTo(state.placement, epoch - 1, members)
  const skipped = (table: PlacementTable): PlacementTable =>
    table === state.placement ? placement : skipTo(table, epoch - 1, members)
  const before = {
    ...state,
    placement,
    ownership: ownership && { ...ownership, placement, ownerPlacement: skipped(ownership.ownerPlacement) },
    abandoned: [...new Set([...state.abandoned, ...order.abandoned])].sort(),
    forced: forcedPartitions(state, order, epoch)
  }
  await membership.recover({ epoch, members, abandoned: before.abandoned, context: JSON.stringify(order) }, next =>
    fold.next(before, next)
  )
}

/** The forced recoveries of the state, with those of the order added. */
function forcedPartitions({ forced, controls }: AgreedState, order: ForceOrder, epoch: number): AgreedState['forced'] {
  const { skippedVersions = 0 } = order.recovery!
  const offset = skippedVersions % ERA_NUMBERS
  // A recovery that no survivor knows of may have served writes. It skipped fewer epochs, and therefore fewer eras.
  const skippedEras =
    Math.floor((epoch - order.epoch) / EPOCHS_PER_LOST_STORE) + Math.floor(skippedVersions / ERA_NUMBERS)
  const next = new Map(forced)
  const firstEra = Math.floor((controls.restore?.base ?? 0) / ERA_NUMBERS)
  for (const { partition, store, empty } of order.survivors) {
    const era = eraAfter(order, forced.get(partition)?.era ?? firstEra) + skippedEras
    if (era >= ERAS - 1) refuse(`partition ${partition} has run out of versions: restore a backup into a new cluster`)
    next.set(partition, { epoch, era, store, empty, ...(offset === 0 ? {} : { offset }) })
  }
  return next
}

/**
 * Moves a placement to a later epoch without changing any slot, because a strategy accepts only consecutive epochs.
 * Former holders keep their age. The survivors' incarnations are reset, because a node on an older file-system snapshot
 * may have a lower incarnation than the placement has seen, and rule R3 would refuse its next start.
 */
function skipTo({ data }: PlacementTable, epoch: number, members: readonly Member[]): PlacementTable {
  const incarnations = new Map(members.map(({ storeId, incarnation }) => [storeId, incarnation]))
  return new PlacementTable({
    ...data,
    epoch,
    records: data.records.map(record => ({
      ...record,
      incarnation: incarnations.get(record.store) ?? record.incarnation
    })),
    former: { ...data.former, lostEpochs: data.former.lostEpochs.map(lostEpoch => lostEpoch + epoch - data.epoch) }
  })
}
