/**
 * Predicts the cost of a cluster change: the moves, the bytes to transfer, the resulting load, and the redundancy in
 * the meantime.
 *
 * Pure.
 */
import type { StoreId } from '../membership/model/index.ts'
import { checkPlacement, checkStrategy, configurationChecks, elementsOf, optionChecks } from './validation.ts'
import { RingError } from './errors.ts'
import { foldPlacement, type FoldState } from './fold-placement.ts'
import type { PartitionIndex } from './partition.ts'
import type { Placement, PlacementStrategy, RosterEntry } from './placement.ts'
import { plan, type Plan } from './plan.ts'
import { nextWithReplicas } from './resize.ts'

/** A hypothetical cluster change, for {@link whatIf}. */
export interface Change {
  /** Stores that join. Members of a configuration have this shape. */
  readonly join?: readonly RosterEntry[] | undefined
  /** Stores that crash or are removed without draining. Their replicas are lost immediately. */
  readonly remove?: readonly StoreId[] | undefined
  /** Stores whose weight is set to 0. Their replicas stay available until they are replaced. */
  readonly drain?: readonly StoreId[] | undefined
  /** New weights for remaining stores. */
  readonly weights?: ReadonlyMap<StoreId, number> | undefined
  /** A new number of replicas per partition. */
  readonly replicas?: number | undefined
}

/** Options of {@link whatIf}. */
export interface WhatIfOptions<S extends Placement> {
  /**
   * The strategy that computed the placement.
   * @default foldPlacement
   */
  readonly strategy?: PlacementStrategy<S> | undefined
  /**
   * The size of one replica in bytes, as a constant or a function of the partition.
   * @default 0
   */
  readonly partitionBytes?: number | ((partition: PartitionIndex) => number) | undefined
}

/** The predicted load of one store. */
export interface Load {
  /** The store's ID. */
  readonly store: StoreId
  /** The number of replicas that the store holds. */
  readonly replicas: number
  /** The number of partitions for which the store is the preferred leader. */
  readonly leaders: number
  /** The total size of the store's replicas. */
  readonly bytes: number
}

/** The prediction that {@link whatIf} returns. */
export interface WhatIf<S extends Placement> {
  /** The placement that would result. */
  readonly after: S
  /** The moves that lead to `after`. */
  readonly plan: Plan
  /** The total number of bytes to transfer. */
  readonly bytes: number
  /** The resulting load of each present store, sorted by store ID. */
  readonly load: readonly Load[]
  /** The lowest number of live replicas of any partition until the transfers finish. */
  readonly fewestLiveReplicas: number
  /** Partitions that lose their majority. They are unavailable until enough of the removed stores return. */
  readonly withoutMajority: readonly PartitionIndex[]
}

/**
 * Predicts the effect of a cluster change without making it.
 * @throws {RingError} `RING_MISMATCH` if a store to remove, drain or reweight is absent or a joining store is present,
 * `RING_INVALID_OPTIONS`, or any error of the strategy's `next`.
 */
export function whatIf(
  placement: FoldState,
  change: Change,
  options?: Omit<WhatIfOptions<FoldState>, 'strategy'>
): WhatIf<FoldState>
export function whatIf<S extends Placement>(
  placement: S,
  change: Change,
  options: WhatIfOptions<S> & { readonly strategy: PlacementStrategy<S> }
): WhatIf<S>
export function whatIf<S extends Placement>(placement: S, change: Change, options: WhatIfOptions<S> = {}): WhatIf<S> {
  const { names, number } = optionChecks
  checkPlacement(placement, 'placement')
  names(change ?? null, ['join', 'remove', 'drain', 'weights', 'replicas'], 'change')
  names(options, ['strategy', 'partitionBytes'])
  if (options.strategy != null) checkStrategy(options.strategy, 'strategy')
  // Without a strategy, the overloads guarantee that the placement comes from the default strategy.
  const strategy = options.strategy ?? (foldPlacement as unknown as PlacementStrategy<S>)
  const { partitionBytes = 0 } = options
  const bytesOf = (partition: PartitionIndex): number =>
    number(typeof partitionBytes === 'function' ? partitionBytes(partition) : partitionBytes, 'partitionBytes', 0)
  const removed = new Set(elementsOf(change.remove, 'remove'))
  const roster = { epoch: placement.epoch + 1, members: rosterAfter(placement, change, removed) }
  // `nextWithReplicas` rejects a placement that is not a table.
  const after =
    change.replicas === undefined
      ? strategy.next(placement, roster)
      : (nextWithReplicas(strategy as never, placement as never, roster, change.replicas) as Placement as S)
  const planned = plan(placement, after)

  let fewestLiveReplicas = Infinity
  const withoutMajority: PartitionIndex[] = []
  const present = new Set(after.stores)
  const leaders = new Map<StoreId, number>()
  for (let index = 0; index < placement.partitions; index++) {
    const partition = index as PartitionIndex
    const group = placement.seats(partition)
    const live = group.filter(store => present.has(store)).length
    fewestLiveReplicas = Math.min(fewestLiveReplicas, live)
    if (live * 2 <= group.length) withoutMajority.push(partition)
    const leader = after.seats(partition)[0]
    if (leader !== undefined) leaders.set(leader, (leaders.get(leader) ?? 0) + 1)
  }
  const load = after.stores.map((store): Load => {
    const partitions = after.partitionsOf(store)
    const bytes = partitions.reduce((sum, partition) => sum + bytesOf(partition), 0)
    return { store, replicas: partitions.length, leaders: leaders.get(store) ?? 0, bytes }
  })
  const bytes = planned.moves.reduce((sum, move) => sum + bytesOf(move.partition), 0)
  return { after, plan: planned, bytes, load, fewestLiveReplicas, withoutMajority }
}

function rosterAfter(placement: Placement, change: Change, removed: ReadonlySet<StoreId>): RosterEntry[] {
  const [join, drain] = [elementsOf(change.join, 'join'), elementsOf(change.drain, 'drain')]
  const { weights = new Map<StoreId, number>() } = change
  optionChecks.object<ReadonlyMap<StoreId, number>>(weights, 'weights', 'a Map from stores to their weights', [
    'get',
    'keys'
  ])
  const present = new Set(placement.stores)
  for (const store of [...removed, ...drain, ...weights.keys()]) {
    if (!present.has(store))
      throw new RingError('RING_MISMATCH', `store ${store} is not in the placement of epoch ${placement.epoch}`)
  }
  for (const member of join) {
    const { storeId } = configurationChecks.record(member, 'a store that joins') as unknown as RosterEntry
    if (present.has(storeId))
      throw new RingError('RING_MISMATCH', `store ${storeId} is already in the placement of epoch ${placement.epoch}`)
  }
  const drained = new Set(drain)
  const stay = placement.stores
    .filter(store => !removed.has(store))
    .map(
      (store): RosterEntry => ({
        storeId: store,
        incarnation: placement.incarnationOf(store) ?? 0,
        metadata: {
          zone: placement.zoneOf(store),
          weight: drained.has(store) ? 0 : (weights.get(store) ?? placement.weightOf(store))
        }
      })
    )
  return [...stay, ...join]
}
