/**
 * Derives the parts of this node's status that describe its replicas and its membership. The checks of health combine
 * them with those of the other nodes.
 *
 * Pure.
 */
import { type Configuration, isVoter, type StoreId } from '../../../membership/model/index.ts'
import { type PartitionIndex, type Placement, type PlacementTable, plan } from '../../../ring/index.ts'
import type { RebalanceStats } from '../partitions/transfers/rebalance-stats.ts'
import type { Replica } from '../replication/replica.ts'
import { type BurstStatus, type Progress, sumOf } from '../../health/burst.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import type { AwaitedQuorum, NodeExplanation } from '../../health/status.ts'
import { possibleHolders, type SurveyRow } from '../../health/survey.ts'
import {
  type Description,
  extend,
  type ReplicaCondition,
  type ReplicaSummary,
  type ReplicaSummaryEntry
} from '../../health/replica-summary.ts'
import type { ChangeSummary } from '../../health/change-summary.ts'
import type { Membership } from '../../../membership/index.ts'
import type { FormerMembers } from './former-members.ts'

const hasWork = (now: number, { state, leader }: Replica): boolean =>
  state.slot?.completed === false || leader?.handover.waitsFor(now) !== undefined

export class BurstTracker {
  readonly #self: StoreId
  readonly #replicas: ReadonlyMap<number, Replica>
  /** The placement before the burst, if this node has seen it. */
  #base: Placement | undefined
  #burst: Omit<BurstStatus, keyof Progress> | undefined
  /** True once a view change has found this node without work. Later work belongs to another burst. */
  #isOver = false
  #movedOnTotal = 0

  constructor(self: StoreId, replicas: ReadonlyMap<number, Replica>) {
    this.#self = self
    this.#replicas = replicas
  }

  /** The sum of `movedOn` over all bursts since the process started. */
  get movedOnTotal(): number {
    return this.#movedOnTotal
  }

  /** The first epoch of the latest burst. */
  get since(): number | undefined {
    return this.#burst?.since
  }

  /** Ends the burst if this node has no work left. Call it before the replicas learn of a view change. */
  continues(now: number): boolean {
    this.#isOver ||= ![...this.#replicas.values()].some(replica => hasWork(now, replica))
    return !this.#isOver
  }

  /**
   * Records a placement that may move replicas. Call it before the replicas learn of the placement.
   * @param previous undefined for the first placement that this node sees
   */
  changeView(now: number, previous: Placement | undefined, placement: Placement): void {
    const { epoch } = placement
    const before = this.continues(now) ? this.#burst : undefined
    this.#isOver = false
    if (before === undefined) this.#base = previous
    const lost = before === undefined ? 0 : this.#countLost(before.since, placement)
    this.#movedOnTotal += lost
    this.#burst = {
      since: before?.since ?? epoch,
      epoch,
      ...(this.#base === undefined ? {} : { lowerBound: plan(this.#base, placement).lowerBound }),
      movedOn: (before?.movedOn ?? 0) + lost
    }
  }

  /** Counts the replicas that have arrived since an epoch, and have no slot in the placement. */
  #countLost(since: number, placement: Placement): number {
    let lost = 0
    for (const [partition, { state, view }] of this.#replicas) {
      const { slot, data } = state
      if (slot === undefined || slot.epoch < since || slot.epoch === view?.genesis.epoch || data === undefined) continue
      if (!placement.seats(partition as PartitionIndex).includes(this.#self)) lost++
    }
    return lost
  }

  status(stats: RebalanceStats): BurstStatus | undefined {
    const burst = this.#burst
    if (burst === undefined) return undefined
    return { ...burst, ...sumOf(stats.epochs().flatMap(epoch => (epoch >= burst.since ? stats.page(epoch) : []))) }
  }
}

/** Describes the latest configuration on a node's disk. */
export function awaitedQuorum(
  { clusterId, epoch, members, absent }: Configuration,
  { placement, abandoned, forced }: AgreedState,
  replicas: ReadonlyMap<number, Replica>,
  isRestored: boolean
): AwaitedQuorum | undefined {
  if (placement === undefined) return undefined
  const rows = surveyRows(replicas, placement, forced, true)
  const holders = new Set(rows.flatMap(row => possibleHolders(row, row.copy?.level === true)))
  for (const store of [...members.map(({ storeId }) => storeId), ...abandoned]) holders.delete(store)
  return {
    clusterId,
    epoch,
    members: members.map(member => ({ storeId: member.storeId, address: member.address, votes: isVoter(member) })),
    ...(absent && { absent: absent.map(({ storeId, address }) => ({ storeId, address })) }),
    departed: [...holders],
    abandoned,
    restored: isRestored
  }
}

export function conditionOf(replica: Replica): ReplicaCondition {
  if (!replica.isMember || replica.state.superseded) return 'none'
  if (replica.leader?.serving === true) return 'leading'
  if (!replica.hasBase) return 'empty'
  if (replica.state.mayLackEntries) return 'doubted'
  return replica.mayBeBehind || replica.receiver.active ? 'behind' : 'complete'
}

export function summarizeReplicas(replicas: ReadonlyMap<number, Replica>): ReplicaSummary {
  const indexes = new Map<StoreId, number>()
  const indexOf = (store: StoreId): number => indexes.get(store) ?? indexes.set(store, indexes.size).size - 1
  const root: Description = {}
  const entries: ReplicaSummaryEntry[] = []
  for (const [partition, replica] of replicas) {
    const { group, state } = replica
    // A forced recovery has ended a superseded group.
    if (group === undefined || state.superseded) continue
    const condition = conditionOf(replica)
    const followers = condition === 'leading' ? replica.leader!.members : undefined
    const { forced = 0, generation, members } = group
    let description = extend(extend(extend(root, forced), generation), condition)
    for (const member of members) {
      description = extend(description, member)
      if (followers !== undefined) description = extend(description, followers.health(member))
    }
    if (description.partitions === undefined) {
      const those = (health: 'behind' | 'stalled'): number[] =>
        members.filter(member => followers?.health(member) === health).map(indexOf)
      entries.push({
        partitions: (description.partitions = []),
        forced,
        generation,
        members: members.map(indexOf),
        condition,
        behind: those('behind'),
        stalled: those('stalled')
      })
    }
    description.partitions.push(partition)
  }
  return { stores: [...indexes.keys()], entries }
}

/** @param allPartitions true to add a row for each partition that the node knows only from the placement */
export function surveyRows(
  replicas: ReadonlyMap<number, Replica>,
  placement: PlacementTable,
  forced: AgreedState['forced'],
  allPartitions = false
): SurveyRow[] {
  const { offsets, lostEpochs } = placement.data.former
  const partitions = allPartitions ? Array.from({ length: placement.partitions }).keys() : replicas.keys()
  return [...partitions].map(index => {
    const partition = index as PartitionIndex
    const replica = replicas.get(partition)
    const [group, force] = [replica?.group, forced.get(partition)]
    const isSuperseded = group !== undefined && force !== undefined && force.epoch > (group.forced ?? 0)
    return {
      partition,
      ...(replica === undefined ? { generation: -1, forced: 0, members: [], copy: null } : replicaFields(replica)),
      ...(isSuperseded && { forcedTo: force.store }),
      seats: placement.seats(partition),
      former: placement.formerHolders(partition),
      formerEpochs: [...lostEpochs.subarray(offsets[partition], offsets[partition + 1])]
    }
  })
}

function replicaFields({ state, out, leader }: Replica): Omit<SurveyRow, 'partition' | 'seats' | 'former'> {
  const { group, data, hasBase: level, lastPosition: last, mayLackEntries: doubted, view } = state
  const body =
    view === undefined && data !== undefined && last.seq > data.commit ? data.log.entry(last.seq)?.body : undefined
  return {
    generation: group?.generation ?? -1,
    forced: group?.forced ?? 0,
    members: group?.members ?? [],
    ...(group && { groupEpoch: group.epoch }),
    copy: data === undefined ? null : { last, commit: data.commit, level, settled: !out.hasPendingWrites },
    ...(doubted ? { doubted: true } : {}),
    ...(state.isDamaged ? { damaged: true } : {}),
    ...(leader === undefined || leader.phase === 'candidate' || leader.phase === 'deferring' ? {} : { leads: true }),
    ...(body?.kind === 'stop' ? { next: body.next.members } : {})
  }
}

/** @returns null if the node did not see that epoch, or no longer remembers it */
export function nodeExplanation(
  membership: Pick<Membership<unknown>, 'explain' | 'configuration'>,
  former: FormerMembers,
  now: number,
  epoch: number,
  change: ChangeSummary | undefined
): NodeExplanation | null {
  const explanation = membership.explain(epoch)
  if (explanation === undefined) return null
  const { members = [] } = membership.configuration ?? {}
  return {
    ...explanation,
    addresses: { ...former.addresses(), ...Object.fromEntries(members.map(({ id, address }) => [id, address])) },
    nowMs: now,
    ...(change && { change })
  }
}
