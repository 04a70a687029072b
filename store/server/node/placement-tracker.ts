/**
 * Follows the placement from one view change to the next, and passes it on to the node's replicas.
 *
 * It also keeps the history that a single view does not have: which stores are absent and since when, and the size and
 * causes of recent rebalances.
 */
import type { Clock, Transport, ViewChange } from '../../../membership/index.ts'
import type { Configuration, Member, StoreId } from '../../../membership/model/index.ts'
import { type PartitionIndex, type Placement, type PlacementTable, plan } from '../../../ring/index.ts'
import { keepOrder, absentOwners } from '../../../ring/internal.ts'
import { causesBetween } from '../../health/rebalance-causes.ts'
import { BurstTracker } from '../admin/own-status.ts'
import { FormerMembers } from '../admin/former-members.ts'
import type { MissingStore } from '../../protocol/cluster/status-parts.ts'
import { HoldTimer } from '../../health/repair-hold.ts'
import type { PlanSize } from '../../health/status.ts'
import { connectionPlan } from '../partitions/connection-plan.ts'
import type { PartitionHost } from '../partitions/host.ts'
import { loansByPartition, partitionsConcerning, partitionView } from '../partitions/view.ts'
import type { AgreedState } from '../../protocol/agreed-state.ts'
import { waitingStores } from '../../protocol/cluster/announcement.ts'
import { ownerPlacementOf } from '../../protocol/cluster/cluster-change.ts'
import { leavingStores } from '../../protocol/cluster/leave-tag.ts'
import { forgottenIn, storesAside } from '../../protocol/cluster/repair-controls.ts'
import type { Absence, PartitionView } from '../replication/state/replica-state.ts'
import { Absences } from '../replication/transfer/grace-period.ts'
import { type ChangeSummary, summarizeChange } from '../../health/change-summary.ts'
import type { Rebalance } from './events.ts'
import { isStillNeeded } from './partition-counts.ts'
import { isReportOnly } from '../../protocol/cluster/slow-status.ts'

/** The number of past rebalances whose plan size is kept for the status. */
const PLANS_MAX = 64
/** The number of view changes whose summary is kept. The membership explains as many. */
const CHANGES_MAX = 128

export interface PlacementTrackerComponents {
  readonly clock: Clock
  readonly transport: Pick<Transport, 'connect' | 'expect'>
  readonly self: StoreId
  readonly host: Pick<
    PartitionHost,
    'changeLevel' | 'changeView' | 'receiveOrder' | 'replicas' | 'schedule' | 'liveness'
  >
}

export class PlacementTracker {
  readonly formerMembers = new FormerMembers()
  readonly hold = new HoldTimer()
  readonly bursts: BurstTracker
  readonly #components: PlacementTrackerComponents
  readonly #gracePeriodMs: number
  readonly #absences: Absences
  readonly #planSizes = new Map<number, PlanSize>()
  readonly #changes = new Map<number, ChangeSummary>()
  /** The absent stores that were within their grace period at the last view change. */
  #withinGrace: ReadonlyMap<StoreId, Absence> = new Map()
  #waiting: ReadonlySet<StoreId> = new Set()
  /** The members that have had weight 0 of their own, and have had no weight in the placement since. */
  #weightless: ReadonlySet<StoreId> = new Set()
  #view: ViewChange<AgreedState> | undefined

  /** @param gracePeriodMs how long to wait for an absent store before its replicas are rebuilt elsewhere */
  constructor(components: PlacementTrackerComponents, gracePeriodMs: number) {
    this.#components = components
    this.bursts = new BurstTracker(components.self, components.host.replicas)
    this.#gracePeriodMs = gracePeriodMs
    this.#absences = new Absences(gracePeriodMs)
  }

  /** The latest view. Undefined until the node has joined. */
  get view(): ViewChange<AgreedState> | undefined {
    return this.#view
  }

  /** The members that get no replicas until an announced change is complete. */
  get waiting(): ReadonlySet<StoreId> {
    return this.#waiting
  }

  /** By epoch, how many moves each recent rebalance planned, and the fewest that any plan could have needed. */
  get planSizes(): ReadonlyMap<number, PlanSize> {
    return this.#planSizes
  }

  /** By epoch, the recent view changes that directly followed a view of this node. */
  get changes(): ReadonlyMap<number, ChangeSummary> {
    return this.#changes
  }

  /** Returns the rebalance that the view change causes, if its placement directly follows the previous placement. */
  changeView(change: ViewChange<AgreedState>): Rebalance | undefined {
    const { configuration, state } = change
    const previous = this.#view?.state.placement
    const asideBefore = storesAside(this.#view?.state.controls ?? {})
    this.#forgetReplacedStores()
    this.#view = change
    if (change.previous?.epoch === configuration.epoch - 1)
      this.#changes.set(configuration.epoch, summarizeChange(change))
    for (const epoch of this.#changes.keys()) if (this.#changes.size > CHANGES_MAX) this.#changes.delete(epoch)
    this.formerMembers.changeView(this.#components.clock.now(), change)
    for (const store of forgottenIn(state.controls, configuration.epoch)) this.formerMembers.forgetStore(store)
    if (state.placement === undefined) return undefined
    const origin = this.#followBurst(change, previous, state.placement, asideBefore)
    this.#updateReplicas(configuration, state, state.placement, previous)
    if (previous === undefined || change.gap || previous.epoch !== state.placement.epoch - 1) return undefined
    const rebalancePlan = plan(previous, state.placement)
    this.#planSizes.set(configuration.epoch, {
      moves: rebalancePlan.moves.length,
      lowerBound: rebalancePlan.lowerBound,
      ...origin
    })
    for (const epoch of this.#planSizes.keys()) if (this.#planSizes.size > PLANS_MAX) this.#planSizes.delete(epoch)
    return { configuration, plan: rebalancePlan }
  }

  missingStores(): MissingStore[] {
    this.#forgetReplacedStores()
    return this.formerMembers.missing(this.#components.clock.now(), this.#view?.state.abandoned)
  }

  deadStores(): MissingStore[] {
    this.#forgetReplacedStores()
    return this.formerMembers.dead(this.#components.clock.now(), this.#view?.state.abandoned)
  }

  /** Returns why the view change moves replicas, and the earlier rebalance that it continues. */
  #followBurst(
    change: ViewChange<AgreedState>,
    previous: PlacementTable | undefined,
    placement: PlacementTable,
    asideBefore: readonly StoreId[]
  ): Pick<PlanSize, 'since' | 'causes'> {
    const [now, weightless] = [this.#components.clock.now(), this.#weightless]
    const isWeightless = ({ storeId, metadata }: Member): boolean =>
      metadata.weight === 0 || (weightless.has(storeId) && placement.weightOf(storeId) === 0)
    this.#weightless = new Set(change.configuration.members.filter(isWeightless).map(({ storeId }) => storeId))
    if (previous !== undefined && plan(previous, placement).moves.length === 0)
      return this.bursts.continues(now) || this.#endsDrain(change) ? { since: this.bursts.since! } : {}
    this.bursts.changeView(now, previous, placement)
    const since = this.bursts.since!
    const aside = { before: asideBefore, after: storesAside(change.state.controls) }
    return {
      ...(since < placement.epoch && { since }),
      ...(previous && { causes: causesBetween(previous, placement, change, weightless, aside) })
    }
  }

  /** True if the view change removes a node that the latest burst has drained. */
  #endsDrain({ removed }: ViewChange<AgreedState>): boolean {
    const drained = [...this.#planSizes].flatMap(([epoch, { causes }]) =>
      epoch >= this.bursts.since! ? (causes?.draining ?? []) : []
    )
    return removed.some(({ address }) => drained.includes(address))
  }

  #updateReplicas(
    configuration: Configuration,
    state: AgreedState,
    placement: Placement,
    previous: Placement | undefined
  ): void {
    const { clock, transport, self, host } = this.#components
    const { clusterId, epoch, members } = configuration
    const addresses = new Map(members.map(member => [member.storeId, member.address]))
    const live = new Map(members.map(member => [member.storeId, member.incarnation]))
    const hasNewStore =
      previous !== undefined &&
      placement.stores.some(
        store =>
          (previous.incarnationOf(store) === undefined || this.#waiting.has(store)) && placement.weightOf(store) > 0
      )
    this.#waiting = new Set(waitingStores(ownerPlacementOf(state)!, configuration))
    const owners = new Set(state.ownership === undefined ? [] : absentOwners(state.ownership))
    const until = this.hold.changeView(clock, state.controls.repairHold)
    // A restarted process cannot tell which stores have been replaced, except by their ownership.
    const hold = until === undefined ? undefined : { until, ownersOnly: state.ownership !== undefined }
    const departed = this.#absences.changeView(clock.now(), epoch, placement.departures, hasNewStore, owners, hold)
    for (const store of storesAside(state.controls)) departed.delete(store)
    this.#withinGrace = departed
    const leaving = leavingStores(configuration, 'next')
    const splitEpoch = configuration.recovery?.silent === undefined ? undefined : configuration.recovery.epoch
    const [shared, loans] = [{ epoch, live, departed, leaving, splitEpoch }, loansByPartition(state)]
    const viewOf = (partition: number): PartitionView =>
      partitionView(state, placement, partition as PartitionIndex, shared, loans.get(partition))
    const concerned = partitionsConcerning(self, state, placement)
    host.changeLevel(state.controls.level)
    host.schedule.changeView(placement, state.controls)
    host.liveness.slow.reportOnlyPeers = new Set(members.filter(isReportOnly).map(({ storeId }) => storeId))
    host.changeView(clusterId, addresses, live, placement.partitions, concerned, viewOf)
    host.receiveOrder.changeView(keepOrder(placement, self))
    const { dial, expect } = connectionPlan(self, previous, placement, state.genesisEpoch)
    transport.expect?.(expect.flatMap(store => addresses.get(store) ?? []))
    for (const [store, address] of addresses) if (dial.has(store)) transport.connect(address)
  }

  /**
   * Stops reporting a store as missing once its grace period is over, the placement gives it no replica slot, and every
   * partition on this node has replaced its replica.
   */
  #forgetReplacedStores(): void {
    const placement = this.#view?.state.placement
    if (placement === undefined) return
    const { clock, host } = this.#components
    const graceCutoff = clock.now() - this.#gracePeriodMs
    this.formerMembers.forgetReplaced(
      (store, wasDraining) =>
        (!wasDraining && (this.#withinGrace.get(store)?.since ?? -Infinity) > graceCutoff) ||
        isStillNeeded(store, placement, host.replicas)
    )
  }
}
