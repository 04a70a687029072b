/**
 * Follows a *burst*: a run of view changes of which each arrived before the rebalance of the previous one had finished.
 * To an operator, a burst is one change.
 *
 * A node knows only its own work, so it starts a new burst whenever it has none left. The cluster's burst is the
 * longest that any node reports.
 *
 * Pure.
 */
import { count, number } from '../../membership/base/index.ts'
import type { StoreId } from '../../membership/model/index.ts'
import { type PartitionIndex, type Placement, plan } from '../../ring/index.ts'
import type { RebalanceCounts, RebalanceStats } from '../partitions/rebalance-stats.ts'
import type { Replica } from '../replication/replica.ts'

type Progress = Pick<RebalanceCounts, 'planned' | 'done' | 'superseded' | 'duplicates' | 'bytes'>

/** One node's share of the latest run of overlapping rebalances. The counts are sums over their epochs. */
export interface BurstStatus extends Progress {
  /** The first and the last epoch that moved replicas. */
  readonly since: number
  readonly epoch: number
  /**
   * The fewest moves that one view change could have needed for the whole burst, across the cluster. Absent if the node
   * joined during the burst.
   */
  readonly lowerBound?: number
  /** Replicas that were copied to this node during the burst, and then assigned to another node. */
  readonly movedOn: number
}

/** The part of a node's status that describes its rebalances. */
interface NodeRebalances {
  readonly burst?: BurstStatus
  readonly rebalances: readonly (Progress & { readonly epoch: number })[]
}

function sumOf(pages: readonly Progress[]): Progress {
  const sum = (field: keyof Progress): number => pages.reduce((total, page) => total + page[field], 0)
  return {
    planned: sum('planned'),
    done: sum('done'),
    superseded: sum('superseded'),
    duplicates: sum('duplicates'),
    bytes: sum('bytes')
  }
}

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

/** Sums up the cluster's latest burst. Returns undefined if the latest rebalance did not overlap an earlier one. */
export function burstOf(statuses: readonly NodeRebalances[]): Required<BurstStatus> | undefined {
  const bursts = statuses.flatMap(({ burst }) => burst ?? [])
  const epoch = Math.max(...bursts.map(burst => (burst.lowerBound === undefined ? 0 : burst.epoch)))
  const [longest] = bursts
    .filter(burst => burst.epoch === epoch && burst.lowerBound !== undefined)
    .sort((a, b) => a.since - b.since)
  if (longest === undefined || longest.since === epoch) return undefined
  const { since, lowerBound } = longest
  return {
    since,
    epoch,
    lowerBound: lowerBound!,
    movedOn: bursts.reduce((sum, burst) => sum + (burst.epoch >= since ? burst.movedOn : 0), 0),
    ...sumOf(statuses.flatMap(({ rebalances }) => rebalances.filter(page => page.epoch >= since)))
  }
}

export function describeBurst({
  since,
  epoch,
  lowerBound,
  planned,
  superseded,
  done,
  movedOn
}: Required<BurstStatus>): string {
  const waste = movedOn === 0 ? '' : `, ${number(movedOn)} copied and then moved on`
  return `epochs ${since} to ${epoch} have copied ${number(done)} of ${count(planned - superseded, 'replica')} (minimum ${number(lowerBound)}${waste})`
}
