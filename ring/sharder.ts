/**
 * Tells a process which partitions it holds, so that any service can be spread over a cluster.
 *
 * Pure, apart from the callbacks, which are called synchronously.
 */
import { plainCount } from '../membership/base/index.ts'
import type { StoreId } from '../membership/model/index.ts'
import { checkPlacement, checkStrategy, configurationChecks, optionChecks } from './validation.ts'
import { RingError } from './errors.ts'
import { foldPlacement, type FoldState } from './fold-placement.ts'
import type { PartitionIndex } from './partition.ts'
import {
  completeOptions,
  type Placement,
  type PlacementOptions,
  type PlacementStrategy,
  type Roster
} from './placement.ts'
import { type Move, plan } from './plan.ts'

/** The identity and callbacks of a {@link Sharder}. */
export interface SharderComponents {
  /** The store id of this process. */
  readonly self: StoreId
  /** Called when this process gains a partition. `from` is the store that it replaces, if any. */
  acquire(partition: PartitionIndex, from: StoreId | undefined): void
  /** Called when this process loses a partition. `to` is the store that replaces it, if any. */
  release(partition: PartitionIndex, to: StoreId | undefined): void
}

/** Options of a {@link Sharder}. */
export interface SharderOptions<S extends Placement> extends PlacementOptions {
  /**
   * The number of processes that hold each partition.
   * @default 1
   */
  readonly replicas?: number | undefined
  /**
   * The strategy that `apply` uses.
   * @default foldPlacement
   */
  readonly strategy?: PlacementStrategy<S> | undefined
}

/** The maximum length of a store ID, which is the limit of the placement encoding. */
const STORE_ID_LENGTH_MAX = 1024

/**
 * Tells a process which partitions it holds, for sharding your own cache, workers or jobs.
 *
 * Give it each placement with `restore`, or each configuration with `apply`. It calls back once for each partition that
 * the process gains or loses. It moves no data and does not provide mutual exclusion: a process that is cut off may
 * still hold a partition that another has acquired. If you need a single owner, use `createService`.
 */
export class Sharder<S extends Placement = FoldState> {
  readonly #components: SharderComponents
  readonly #strategy: PlacementStrategy<S>
  readonly #options: PlacementOptions
  #placement: S | undefined
  /** Invariant: exactly the partitions that were acquired and not yet released. */
  #held: ReadonlySet<PartitionIndex> = new Set()

  /**
   * Creates a sharder that holds no partitions.
   * @throws {RingError} RING_INVALID_OPTIONS
   */
  constructor(components: SharderComponents, options: SharderOptions<S> = {}) {
    const { object, record, text } = optionChecks
    object<SharderComponents>(components, 'components', 'an object with self, acquire and release', [
      'acquire',
      'release'
    ])
    text(components.self, 'self', STORE_ID_LENGTH_MAX)
    record(options, 'options')
    const { strategy, replicas = 1, ...others } = options
    // A custom strategy may accept different options.
    if (strategy == null) completeOptions({ replicas, ...others })
    else checkStrategy(strategy, 'strategy')
    this.#components = components
    // Without a strategy, S is its default, FoldState.
    this.#strategy = strategy ?? (foldPlacement as unknown as PlacementStrategy<S>)
    this.#options = { replicas, ...others }
  }

  /** The current placement. Undefined before the first `apply` or `restore`. */
  get placement(): S | undefined {
    return this.#placement
  }

  /** The partitions that this process holds. */
  get held(): ReadonlySet<PartitionIndex> {
    return this.#held
  }

  /**
   * Switches to a placement computed elsewhere, such as the state of a membership that uses {@link placementFold}.
   * Epochs may be skipped.
   * @throws {RingError} `RING_OUT_OF_ORDER` unless the placement is newer than the current one, or
   * `RING_CALLBACK_FAILED`.
   */
  restore(placement: S): void {
    checkPlacement(placement, 'placement')
    if (this.#placement !== undefined && placement.epoch <= this.#placement.epoch) {
      throw new RingError(
        'RING_OUT_OF_ORDER',
        `the placement of epoch ${placement.epoch} is not newer than that of epoch ${this.#placement.epoch}`
      )
    }
    this.#move(placement)
  }

  /**
   * Computes the placement of the next configuration and switches to it. A process that has not seen every
   * configuration of the cluster must call `restore` first, or it would compute a different placement than the others.
   *
   * All `release` calls precede all `acquire` calls, each in partition order. A callback that throws does not prevent
   * the others.
   * @returns False if the configuration is not newer than the current one and was ignored.
   * @throws {RingError} `RING_OUT_OF_ORDER` if an epoch was skipped, `RING_INVALID_CONFIGURATION`,
   * `RING_INVALID_OPTIONS`, or `RING_CALLBACK_FAILED` after the configuration has been applied.
   */
  apply(configuration: Roster): boolean {
    configurationChecks.record(configuration, 'the configuration')
    if (this.#placement !== undefined && configuration.epoch <= this.#placement.epoch) return false
    this.#move(
      this.#placement === undefined
        ? this.#strategy.first(configuration, this.#options)
        : this.#strategy.next(this.#placement, configuration)
    )
    return true
  }

  #move(after: S): void {
    const { self } = this.#components
    const before = this.#placement
    const moves = before === undefined ? [] : plan(before, after).moves
    const isMember = after.stores.includes(self)
    const held = new Set(isMember ? after.partitionsOf(self) : [])
    const released = [...this.#held].filter(partition => !held.has(partition)).sort((a, b) => a - b)
    const acquired = [...held].filter(partition => !this.#held.has(partition))
    this.#placement = after
    this.#held = held

    const failures: unknown[] = []
    type Callback = (partition: PartitionIndex, move: Move | undefined) => void
    const call = (partitions: PartitionIndex[], mine: (move: Move) => boolean, callback: Callback): void => {
      const byPartition = new Map(moves.filter(mine).map(move => [move.partition, move]))
      for (const partition of partitions) {
        try {
          callback(partition, byPartition.get(partition))
        } catch (error) {
          failures.push(error)
        }
      }
    }
    call(
      released,
      move => move.from === self,
      (partition, move) => this.#components.release(partition, move?.to)
    )
    call(
      acquired,
      move => move.to === self,
      (partition, move) => this.#components.acquire(partition, move?.from)
    )
    if (failures.length > 0) {
      throw new RingError(
        'RING_CALLBACK_FAILED',
        `${plainCount(failures.length, 'callback')} failed while applying epoch ${after.epoch}`,
        { cause: new AggregateError(failures) }
      )
    }
  }
}
