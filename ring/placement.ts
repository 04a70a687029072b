/**
 * The interfaces of placements and placement strategies.
 *
 * This folder has two strategies (`fold-placement.ts`, `token-ring.ts`), and users can write their own. Every strategy
 * must follow two rules:
 * - R1: a placement depends only on the previous placement and the configuration, so all processes compute the same
 *   result.
 * - R2: a departed store keeps its replicas until a present store replaces it, so a crash never shrinks a replica
 *   group.
 *
 * Pure.
 */
import { type Filled, plainCount } from '../membership/base/index.ts'
import type { Configuration, Fold, Member, StoreId } from '../membership/model/index.ts'
import { checkStrategy, optionChecks } from './validation.ts'
import { RingError } from './errors.ts'
import { checkPartitionCount, type PartitionIndex } from './partition.ts'

/** The maximum number of replicas per partition. */
export const REPLICAS_MAX = 16

/** The dimensions of a cluster's first placement. */
export interface PlacementOptions {
  /**
   * The number of partitions, a power of two from 1 to 65,536. It is fixed when the cluster is bootstrapped. More
   * partitions spread the load more evenly, and each costs some memory. 256 are enough for 100 stores.
   * @default 256
   */
  readonly partitions?: number | undefined
  /**
   * The number of replicas per partition, from 1 to 16. A partition survives the loss of fewer than half of them.
   * `nextWithReplicas` changes it later.
   * @default 3
   */
  readonly replicas?: number | undefined
}

/** The default {@link PlacementOptions}: 256 partitions with 3 replicas each. */
export const PLACEMENT_DEFAULTS: Filled<PlacementOptions> = Object.freeze({ partitions: 256, replicas: 3 })

/**
 * The fields of a member that a placement depends on. Member IDs and addresses are not among them, so they can change
 * without moving data.
 */
export interface RosterEntry {
  /** The store's durable ID. */
  readonly storeId: StoreId
  /** A number that increases each time the store starts. */
  readonly incarnation: number
  /** The store's zone ('' for none) and weight (0 to 1000). Only custom strategies use the tags. */
  readonly metadata: Pick<Member['metadata'], 'zone' | 'weight'> & Partial<Pick<Member['metadata'], 'tags'>>
}

/** The fields of a configuration that a placement depends on. Every membership `Configuration` is a `Roster`. */
export interface Roster {
  /** The configuration's sequence number, from 1. */
  readonly epoch: number
  /** The members, each with a distinct store ID. */
  readonly members: readonly RosterEntry[]
}

/** A partition that is less redundant than requested. */
export interface Violation {
  /** The affected partition. */
  readonly partition: PartitionIndex
  /**
   * The problem:
   * - `zone`: two replicas share a zone.
   * - `replicas`: fewer than `replicas` of its stores are present with a positive weight.
   * - `departed`: one of its stores has left and could not be replaced yet.
   */
  readonly kind: 'zone' | 'replicas' | 'departed'
}

/** The immutable assignment of partitions to stores for one epoch. */
export interface Placement {
  /** The epoch of the configuration that this placement was computed for. */
  readonly epoch: number
  /** The number of partitions. */
  readonly partitions: number
  /** The requested number of replicas per partition. */
  readonly replicas: number
  /** The stores in the configuration, sorted, including stores with weight 0. */
  readonly stores: readonly StoreId[]
  /**
   * Returns the stores that hold a partition's replicas, preferred leader first. Departed or drained stores that have
   * not been replaced yet come last.
   */
  seats(partition: PartitionIndex): readonly StoreId[]
  /** For each store in `seats(partition)`, returns the epoch since which it has continuously held the partition. */
  seatEpochs(partition: PartitionIndex): readonly number[]
  /** Returns up to 8 stores that lost the partition within the last 256 epochs, most recent first. */
  formerHolders(partition: PartitionIndex): readonly StoreId[]
  /** Returns a store's partitions in ascending order. Empty for an unknown store. */
  partitionsOf(store: StoreId): readonly PartitionIndex[]
  /** Returns a store's weight, or 0 if it is not in the configuration. */
  weightOf(store: StoreId): number
  /** Returns a store's last known zone, or '' for an unknown store. */
  zoneOf(store: StoreId): string
  /** Returns the highest incarnation seen for a store, or undefined if the store is unknown or has been forgotten. */
  incarnationOf(store: StoreId): number | undefined
  /** The departed stores that are still remembered, each with the first epoch that did not contain it. */
  readonly departures: ReadonlyMap<StoreId, number>
  /**
   * A hash of the entire state, as 32 hexadecimal digits. Placements with equal digests are equal and evolve
   * identically.
   */
  readonly digest: string
  /** The partitions that are less redundant than requested, in partition order. */
  readonly violations: readonly Violation[]
}

/**
 * A deterministic algorithm that computes each placement from the previous placement and the next configuration.
 * {@link choosingPlacement} is the easiest way to write one.
 */
export interface PlacementStrategy<S extends Placement> {
  /** The algorithm's name, which is part of the encoded state. It must be the same on every process of a cluster. */
  readonly name: string
  /**
   * The algorithm's version, which is part of the encoded state. It must change whenever the result for the same input
   * changes.
   */
  readonly version: number
  /**
   * Computes the placement of the first configuration.
   * @throws {RingError} RING_INVALID_OPTIONS, RING_INVALID_CONFIGURATION
   */
  first(configuration: Roster, options?: PlacementOptions): S
  /**
   * Computes the placement of the next configuration. The result must depend only on the arguments.
   * @throws {RingError} `RING_OUT_OF_ORDER` if the configuration does not directly follow `previous`, or
   * `RING_INVALID_CONFIGURATION`.
   */
  next(previous: S, configuration: Roster): S
  /** Encodes the entire state. Two states are equal exactly if their encodings are equal. */
  encode(state: S): Uint8Array
  /**
   * Restores a state from the output of `encode`.
   * @throws {RingError} `RING_INVALID_STATE`
   */
  decode(bytes: Uint8Array): S
}

/**
 * Fills in the defaults and validates the options.
 * @throws {RingError} RING_INVALID_OPTIONS
 */
export function completeOptions(options: PlacementOptions = {}): Filled<PlacementOptions> {
  optionChecks.names(options, Object.keys(PLACEMENT_DEFAULTS))
  const { partitions = PLACEMENT_DEFAULTS.partitions, replicas = PLACEMENT_DEFAULTS.replicas } = options
  checkPartitionCount(partitions)
  optionChecks.integer(replicas, 'replicas', 1, REPLICAS_MAX)
  return { partitions, replicas }
}

/**
 * Adapts a strategy for use as a membership's `fold`. Membership then computes the placement for each configuration and
 * sends it to joiners.
 * @throws {RingError} `RING_INVALID_OPTIONS`
 */
export function placementFold<S extends Placement>(
  strategy: PlacementStrategy<S>,
  options?: PlacementOptions
): Fold<S> {
  checkStrategy(strategy, 'strategy')
  const complete = completeOptions(options)
  return {
    initial: (configuration: Configuration) => strategy.first(configuration, complete),
    next: (state: S, configuration: Configuration) => strategy.next(state, configuration),
    encode: (state: S) => strategy.encode(state),
    decode: (bytes: Uint8Array) => {
      const state = strategy.decode(bytes)
      // Without the option, an existing cluster keeps its count.
      const partitions = options?.partitions ?? state.partitions
      if (state.partitions !== partitions || state.replicas !== complete.replicas) {
        throw new RingError(
          'RING_INVALID_STATE',
          `the placement has ${plainCount(state.partitions, 'partition')} of ` +
            `${plainCount(state.replicas, 'replica')}, but this process is configured for ${partitions} of ` +
            `${complete.replicas}`
        )
      }
      return state
    }
  }
}
