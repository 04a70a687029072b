/**
 * The order in which a store keeps its replicas when the default strategy gives some of them to other stores.
 *
 * Pure.
 */
import type { StoreId } from '../membership/model/index.ts'
import { mix, seedOf } from './hash.ts'
import type { PartitionIndex } from './partition.ts'
import type { Placement } from './placement.ts'

/** One replica of a store. `tie` is `mix(seed, partition)`, with the store's seed. */
interface Holding {
  readonly epoch: number
  readonly tie: number
}

/** Sorts the replicas that a store gives up first to the front: the newest, and among those, by hash. */
export const compareForShedding = (a: Holding, b: Holding): number => b.epoch - a.epoch || a.tie - b.tie

/**
 * Returns a store's partitions, starting with those that it keeps longest as the cluster grows. The strategy deviates
 * from this order only where no store that needs a replica may take the partition.
 * @internal
 */
export function keepOrder(placement: Placement, store: StoreId): PartitionIndex[] {
  const seed = seedOf(store)
  return placement
    .partitionsOf(store)
    .map(partition => ({
      partition,
      epoch: placement.seatEpochs(partition)[placement.seats(partition).indexOf(store)]!,
      tie: mix(seed, partition)
    }))
    .sort((a, b) => compareForShedding(b, a))
    .map(({ partition }) => partition)
}
