/**
 * Forced recovery: giving up on stores that will not come back (rule S12). It has three steps. Every member reports
 * what it knows about each partition (survey.ts). `planForce` chooses the replica from which each partition continues,
 * and reports what is lost. `applyForceOrder` has the cluster agree on the resulting order.
 *
 * A partition is forced if, without the lost stores, its latest known group has no majority, or has too few members
 * whose disks are known to be complete (see replication/leader/candidacy.ts), or is waiting for a lost store that an
 * earlier recovery chose. The store with the most advanced replica then continues alone, and the other stores in the
 * placement copy from it.
 *
 * The plan needs a survey from every member of one configuration. Every non-member that may hold data of the partition
 * must be given up too, because a store that is merely absent could know a later group or have a longer log.
 *
 * If membership itself has no quorum, the surveys come from the survivors, and recovery.ts applies the order.
 */
import type { Membership } from '../../../membership/index.ts'
import { majorityOf, type StoreId } from '../../../membership/model/index.ts'
import { optionChecks } from '../../base/validation.ts'
import { StoreError } from '../../base/errors.ts'
import { comparePositions, eraOf } from '../log/entries.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import { fitsInTags, type ForceOrder, type Survivor, withOrder } from '../../protocol/cluster/force-order.ts'
import { isQuorum } from '../../protocol/cluster/promise-quorum.ts'
import { latestSurvey, planQuorumRecovery } from './recovery.ts'
import { compareGroups } from '../../health/replica-summary.ts'
import { possibleHolders, type Survey, type SurveyRow } from '../../health/survey.ts'

/** A partition that a forced recovery makes available again. */
export interface ForcedPartition {
  /** The partition's index. */
  readonly partition: number
  /** The store from whose replica the partition continues. */
  readonly survivor: StoreId
  /** True if no replica is left, so all data in the partition is lost. */
  readonly empty: boolean
  /** The log index of the survivor's last write. Later writes exist only on the lost stores, and are lost. */
  readonly position: number
  /** Present if scrubbing has found the survivor's replica to be damaged. No intact replica is as advanced. */
  readonly damaged?: true
  /** The lost stores that may have held the partition. */
  readonly lost: readonly StoreId[]
}

/** The result of `planForce`: an order, and what applying it would do. */
export interface ForcePlan {
  /** Pass this to `node.force()` to apply the plan. */
  readonly order: ForceOrder
  /** The address of a node on which the order can be applied. With `order.recovery`, use this node. */
  readonly node: string
  /** The partitions that the order recovers. */
  readonly partitions: readonly ForcedPartition[]
  /** Partitions that are also unavailable without the lost stores, but cannot be recovered at the moment. */
  readonly refused: readonly ({ readonly partition: number } & Obstacle)[]
  /** The number of partitions that did not fit in this order. Plan again afterwards to recover them. */
  readonly more: number
}

interface Obstacle {
  readonly reason: string
  /** True while a write to one of the partition's replicas is in flight. */
  readonly isTransient?: true
}

interface ReportedRow {
  readonly from: StoreId
  readonly row: SurveyRow
}

/**
 * Orders replicas by how advanced they are. Complete replicas of the latest group rank highest, and are compared as in
 * an election. Any other replica is valid only up to its commit index.
 */
function compareReplicas(latest: SurveyRow, a: SurveyRow, b: SurveyRow): number {
  const level = (row: SurveyRow): boolean => compareGroups(row, latest) === 0 && row.copy!.level
  if (level(a) !== level(b)) return Number(level(a)) - Number(level(b))
  return level(a) ? comparePositions(a.copy!.last, b.copy!.last) : a.copy!.commit - b.copy!.commit
}

const refuse = (message: string): never => {
  throw new StoreError('STORE_FORCE_REFUSED', message)
}

/** Checks the surveys of a cluster that has a quorum. @throws {StoreError} STORE_FORCE_REFUSED */
function checkSurveys(surveys: readonly Survey[], abandoned: readonly StoreId[]): void {
  const first = surveys[0]!
  const members = Object.keys(first.members).sort().join()
  const asked = surveys
    .map(({ storeId }) => storeId as string)
    .sort()
    .join()
  const differs = ({ configurationId, awaitsQuorum }: Survey): boolean =>
    configurationId !== first.configurationId || awaitsQuorum !== undefined
  if (asked !== members || surveys.some(differs))
    refuse('the surveys do not cover all members of one configuration: try again')
  for (const store of abandoned) {
    const address = first.members[store]
    if (address !== undefined) refuse(`store ${store} is in the cluster, at ${address}: it is not lost`)
  }
}

/** Catches a mistyped store ID. @throws {StoreError} STORE_FORCE_REFUSED */
function checkKnown(surveys: readonly Survey[], abandoned: readonly StoreId[]): void {
  const known = new Set<string>()
  for (const survey of surveys) {
    for (const store of [...Object.keys(survey.members), ...survey.abandoned]) known.add(store)
    for (const { storeId } of survey.awaitsQuorum?.absent ?? []) known.add(storeId)
    for (const { members, seats, former } of survey.rows)
      for (const store of [...members, ...seats, ...former]) known.add(store)
  }
  for (const store of abandoned) if (!known.has(store)) refuse(`no member knows a store ${store}`)
}

/**
 * Plans a forced recovery after nodes were permanently lost. It changes nothing. Review the plan, then pass its `order`
 * to `node.force()`.
 * @param surveys the result of `survey()` from every member, all taken in the same configuration. If the cluster has
 * lost its quorum or was started on file-system snapshots: from every surviving node, whatever its configuration.
 * @param abandoned the store IDs of the lost nodes
 * @throws {StoreError} STORE_FORCE_REFUSED if a survey is missing or from another configuration, if a removed node that
 * has kept its vote is neither surveyed nor in `abandoned`, or if a store in `abandoned` was surveyed or is unknown;
 * STORE_INVALID_OPTIONS if an argument is malformed
 */
export function planForce(surveys: readonly Survey[], abandoned: readonly StoreId[]): ForcePlan {
  const { list, record } = optionChecks
  list(abandoned, 'the stores to give up', Infinity, store => store)
  list(surveys, 'the surveys', Infinity, survey => {
    const { members, rows, abandoned: earlier } = record(survey, 'a survey')
    record(members, 'the members of a survey')
    list(rows, 'the rows of a survey', Infinity, row => record(row, 'a row of a survey'))
    list(earlier, 'the abandoned stores of a survey', Infinity, store => store)
  })
  if (surveys.length === 0) refuse('there are no surveys')
  checkKnown(surveys, abandoned)
  const lacksQuorum = surveys.every(({ awaitsQuorum }) => awaitsQuorum !== undefined)
  if (!lacksQuorum) checkSurveys(surveys, abandoned)
  const recovery = lacksQuorum ? planQuorumRecovery(surveys, abandoned) : undefined
  const forcesAll = recovery?.skippedVersions !== undefined
  const newest = latestSurvey(surveys)
  const { epoch } = newest
  const live = new Set(surveys.map(({ storeId }) => storeId))
  const lost = new Set([...abandoned, ...newest.abandoned])
  const partitions: ForcedPartition[] = []
  const refused: ForcePlan['refused'][number][] = []
  const survivors: Survivor[] = []
  let more = 0
  let era = 0
  for (const [partition, reported] of rowsByPartition(surveys)) {
    // Survivors may be in different epochs, so the slots come from the latest placement.
    const {
      seats,
      former,
      formerEpochs = []
    } = (reported.find(({ from }) => from === newest.storeId) ?? reported[0]!).row
    const latestGroup = reported.map(({ row }) => row).reduce((a, b) => (compareGroups(a, b) >= 0 ? a : b))
    const latest = { ...latestGroup, seats, former, formerEpochs }
    const holders = new Set([...latest.members, ...seats, ...former])
    // If no remaining store has been in any group of this partition, the replica slots show whether the lost stores
    // were.
    const isAffected =
      latest.members.length === 0 ? [...holders].some(store => lost.has(store)) : !canContinue(reported, latest, lost)
    if (!isAffected && !forcesAll) continue
    // A recovery changes the placement in the same step, so a partition whose slots are all lost can start anywhere.
    const fallback = recovery?.members[partition % recovery.members.length]!.storeId
    const chosen = chooseSurvivor(reported, latest, live, lost, fallback)
    if ('reason' in chosen) {
      refused.push({ partition, ...chosen })
      continue
    }
    survivors.push({ partition, store: chosen.store, empty: chosen.empty })
    const reached = Math.max(era, ...reported.map(({ row }) => eraOf(row.copy?.last.seq ?? 0)))
    if (recovery === undefined && !fitsInTags({ epoch, abandoned, survivors, era: reached })) {
      survivors.pop()
      more++
      continue
    }
    era = reached
    const { store: survivor, empty, position } = chosen
    const isDamaged = reported.some(({ from, row }) => from === survivor && row.damaged === true)
    partitions.push({
      partition,
      survivor,
      empty,
      position,
      ...(isDamaged && { damaged: true }),
      lost: [...holders].filter(store => lost.has(store))
    })
  }
  // Every partition of a file-system snapshot must get new versions before it serves again.
  if (forcesAll && refused.length > 0)
    refuse(`partition ${refused[0]!.partition} cannot be forced: ${refused[0]!.reason}`)
  const order = { epoch, abandoned: [...abandoned].sort(), survivors, era, ...(recovery && { recovery }) }
  const node = newest.awaitsQuorum?.self.address ?? newest.members[newest.storeId]!
  return { order, node, partitions, refused, more }
}

/** The rows of all surveys, grouped by partition and sorted. */
function rowsByPartition(surveys: readonly Survey[]): [number, ReportedRow[]][] {
  const byPartition = new Map<number, ReportedRow[]>()
  for (const { storeId, rows } of surveys.toSorted((a, b) => (a.storeId < b.storeId ? -1 : 1))) {
    for (const row of rows) {
      byPartition.getOrInsert(row.partition, []).push({ from: storeId, row })
    }
  }
  return [...byPartition].sort(([a], [b]) => a - b)
}

/** True if the latest group has a leader, or can elect a leader, without the lost stores. */
function canContinue(reported: readonly ReportedRow[], latest: SurveyRow, lost: ReadonlySet<StoreId>): boolean {
  const ofLatest = new Map(
    reported.filter(({ row }) => compareGroups(row, latest) === 0).map(({ from, row }) => [from, row])
  )
  // A superseded group never serves again, however many of its members are left.
  for (const { forcedTo } of ofLatest.values()) if (forcedTo !== undefined && lost.has(forcedTo)) return false
  const left = latest.members.filter(member => !lost.has(member))
  if (left.length < majorityOf(latest.members.length)) return false
  // The group would commit a stop sign that it finds in a log, and then depend on the next group.
  for (const { next } of ofLatest.values())
    if (next !== undefined && next.filter(member => !lost.has(member)).length < majorityOf(next.length)) return false
  return (
    isQuorum(
      left.map(member => ofLatest.get(member) ?? {}),
      latest.members.length
    ) || left.some(member => ofLatest.get(member)?.leads === true)
  )
}

/**
 * Chooses the store from which a partition continues. If none can be chosen yet, returns the reason.
 * @param fallback starts the partition if no replica is left and no surveyed store has a slot
 */
function chooseSurvivor(
  reported: readonly ReportedRow[],
  latest: SurveyRow,
  live: ReadonlySet<StoreId>,
  lost: ReadonlySet<StoreId>,
  fallback: StoreId | undefined
): (Omit<Survivor, 'partition'> & { readonly position: number }) | Obstacle {
  const { seats } = latest
  const hasBase = reported.some(({ row }) => compareGroups(row, latest) === 0 && row.copy?.level === true)
  const away = possibleHolders(latest, hasBase).filter(store => !live.has(store) && !lost.has(store))
  if (away.length > 0)
    return {
      reason: `these stores may also hold it, and are not in the cluster: ${away.join(', ')}. Start them, or give up on them as well`
    }
  const copies = reported.filter(({ row }) => row.copy !== null)
  if (copies.some(({ row }) => !row.copy!.settled))
    return { reason: 'its replicas are still changing: try again', isTransient: true }
  if (copies.length === 0) {
    const successor = seats.find(store => live.has(store)) ?? fallback
    return successor === undefined
      ? { reason: 'no node is assigned to it: add a node' }
      : { store: successor, empty: true, position: 0 }
  }
  // Of equally advanced replicas, an undamaged one continues. The order of the slots spreads the partitions over the
  // stores.
  const slot = ({ from, row }: ReportedRow): number =>
    row.damaged === true ? seats.length + 1 : seats.includes(from) ? seats.indexOf(from) : seats.length
  const best = copies.reduce((a, b) => ((compareReplicas(latest, a.row, b.row) || slot(b) - slot(a)) >= 0 ? a : b))
  return { store: best.from, empty: false, position: best.row.copy!.last.seq }
}

/**
 * Has the cluster agree on an order. Resolves when the order has taken effect, or immediately if it already has.
 * @param ownTags this member's tags, including changes that are not agreed yet
 * @throws {StoreError} STORE_FORCE_REFUSED, in which case the order had no effect
 * @throws {MembershipError} the errors of `Membership.update`
 */
export async function applyForceOrder(
  membership: Membership<AgreedState>,
  order: ForceOrder,
  signal?: AbortSignal,
  ownTags = membership.self.metadata.tags
): Promise<void> {
  if (inEffect(membership.state, order)) return
  const { epoch, members } = membership.configuration
  if (epoch !== order.epoch)
    throw new StoreError(
      'STORE_FORCE_REFUSED',
      `the order was planned in epoch ${order.epoch}, and this is epoch ${epoch}: make a new plan`
    )
  const present = members.find(({ storeId }) => order.abandoned.includes(storeId))
  if (present !== undefined)
    throw new StoreError('STORE_FORCE_REFUSED', `store ${present.storeId} is in the cluster: it is not lost`)
  if (order.survivors.length === 0)
    throw new StoreError(
      'STORE_FORCE_REFUSED',
      'the order names no partition: none needs to be forced, or the plan lists under `refused` why it cannot be'
    )
  const tags = withOrder(ownTags, order)
  await membership.update({ tags }, signal === undefined ? {} : { signal })
  if (inEffect(membership.state, order)) return
  throw new StoreError(
    'STORE_FORCE_REFUSED',
    `the cluster changed before the order was agreed on, so it has no effect: make a new plan`
  )
}

/**
 * True if the configuration that follows the order's epoch has applied the order. Checking the abandoned stores is not
 * enough, because an earlier order may have named the same stores for other partitions.
 */
function inEffect({ abandoned, forced }: AgreedState, order: ForceOrder): boolean {
  return (
    order.abandoned.every(store => abandoned.includes(store)) &&
    order.survivors.every(({ partition, store, empty }) => {
      const recovery = forced.get(partition)
      if (recovery === undefined || recovery.epoch <= order.epoch) return false
      // If two orders were planned in the same epoch, only one is applied. A later epoch means that a newer recovery
      // has superseded this one.
      return recovery.epoch > order.epoch + 1 || (recovery.store === store && recovery.empty === empty)
    })
  )
}
