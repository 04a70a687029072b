/**
 * Decides whether a node may leave together with its replicas, because too few other nodes exist to drain it.
 *
 * Every partition must keep a majority, both in the placement and in its current group. The two differ after a crash: a
 * group keeps the lost store until its handover. Stores that depart with weight 0 meanwhile count as present, so that
 * an operator can remove several nodes together.
 *
 * Pure: time is an argument. It reads the replicas but never changes them.
 */
import { count } from '../../membership/base/index.ts'
import { type Configuration, majorityOf, type StoreId } from '../../membership/model/index.ts'
import type { Placement } from '../../ring/index.ts'
import { StoreError } from '../errors.ts'
import type { Replica } from '../replication/replica.ts'

/** A group without a majority is stuck after this long. Until then, this store may still learn of its successor. */
const STUCK_MS = 10_000

const OVERRIDE = 'leave({ drain: false }) leaves anyway'

export class LeaveCheck {
  readonly #self: StoreId
  readonly #replicas: ReadonlyMap<number, Replica>
  /** The stores whose last known weight is 0. */
  readonly #leaving = new Set<StoreId>()
  #stuckSince: number | undefined

  constructor(self: StoreId, replicas: ReadonlyMap<number, Replica>) {
    this.#self = self
    this.#replicas = replicas
  }

  /** Call it with every configuration. */
  changeView({ members }: Configuration): void {
    for (const { storeId, metadata } of members) {
      if (metadata.weight === 0) this.#leaving.add(storeId)
      else this.#leaving.delete(storeId)
    }
  }

  /** @throws {StoreError} STORE_TOO_FEW_STORES if the placement needs this store for a majority */
  checkPlacement(placement: Placement, { definite }: { readonly definite: boolean }): void {
    const present = this.#present(placement)
    const needed = placement
      .partitionsOf(this.#self)
      .filter(partition => lacksMajority(placement.seats(partition), store => present.has(store)))
    if (needed.length === 0) return
    const message = `${needed.length} partitions would become unavailable without this node; ${OVERRIDE}`
    throw new StoreError('STORE_TOO_FEW_STORES', message, { definite })
  }

  /**
   * True if each of this store's groups has a majority without it, and false if a handover or a restart is awaited.
   * @throws {StoreError} STORE_TOO_FEW_STORES if no handover can help
   */
  isDispensable(now: number, placement: Placement): boolean {
    const present = this.#present(placement)
    const needed = [...this.#replicas.values()].filter(
      ({ isMember, group, state: { crashed } }) =>
        isMember &&
        lacksMajority(group!.members, store => present.has(store) && (this.#leaving.has(store) || !crashed.has(store)))
    )
    if (needed.length === 0) return true
    this.checkPlacement(placement, { definite: false })
    const stuck = needed.filter(({ state }) => state.missingMajority() !== undefined).length
    this.#stuckSince = stuck === 0 ? undefined : (this.#stuckSince ?? now)
    if (this.#stuckSince === undefined || now - this.#stuckSince < STUCK_MS) return false
    const message = `this node is needed to recover ${count(stuck, 'partition')} without a majority: restart the missing nodes, or run coterie force; ${OVERRIDE}`
    throw new StoreError('STORE_TOO_FEW_STORES', message, { definite: false })
  }

  /** The other stores that count towards a majority. */
  #present(placement: Placement): ReadonlySet<StoreId> {
    return new Set([...placement.stores, ...this.#leaving].filter(store => store !== this.#self))
  }
}

const lacksMajority = (group: readonly StoreId[], counts: (store: StoreId) => boolean): boolean =>
  group.filter(counts).length < majorityOf(group.length)
