/**
 * Delays re-replication after a crash, because a crashed store usually returns soon with all its data.
 *
 * The configuration that removes a store reassigns its slots immediately, and leadership moves immediately. But the
 * transfers for these slots start only once the store has been absent for `rereplicateAfterMs`. If it returns earlier,
 * it gets its slots back and catches up from the log. The placement has no notion of time, so each leader waits by its
 * own clock. No agreement is needed: different clocks or options only change when a transfer starts.
 *
 * With the default strategy, an absent store still owns its slots (rule R4), and only its substitutes wait. Its grace
 * period ends early when it is replaced or forgotten. For any other absent store, every store that is new to the
 * cluster ends the grace period, because it is usually the replacement, and otherwise causes a rebalance anyway.
 *
 * An operator's hold extends the grace period to the end of the hold (rule S33). It also ends by each leader's clock.
 * With the default strategy, it covers only owners. With another, a leader that restarts after the replacement has
 * joined waits until the hold ends.
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../../membership/model/index.ts'
import type { Group } from '../../log/entries.ts'
import type { Absence, PartitionView } from '../state/replica-state.ts'

/**
 * Maximum number of configurations whose arrival time is kept. Stores that left before the oldest of them are past
 * their grace period.
 */
const EPOCHS_MAX = 1024

/**
 * Tracks how long each store has been absent.
 *
 * All processes agree on the epoch in which a store left, but not on the time. So each process counts from when it
 * first saw that configuration or a later one. A restarted process counts from its first configuration. Later view
 * changes and leader changes do not reset the count.
 */
export class Absences {
  readonly #graceMs: number
  /** When each configuration arrived. Invariant: ascending in both fields. */
  #arrivals: { readonly epoch: number; readonly at: number }[] = []
  /** Stores that had left by this epoch are past their grace period. */
  #expired = 0
  /** So are the stores that had left by this epoch and own no slots. */
  #replaced = 0
  /** By absent store that owns slots or did when it left, the first epoch without it. */
  #owners = new Map<StoreId, number>()

  constructor(graceMs: number) {
    this.#graceMs = graceMs
  }

  /**
   * Records a configuration.
   * @param departures for each absent store, the first epoch without it
   * @param hasNewStore true if a store joined that is new to the cluster
   * @param owners the absent stores that still own their slots
   * @param hold the end of the current hold, and whether it protects only owners
   * @returns the absent stores that are still within their grace period
   */
  changeView(
    now: number,
    epoch: number,
    departures: ReadonlyMap<StoreId, number>,
    hasNewStore = false,
    owners: ReadonlySet<StoreId> = new Set(),
    hold?: { readonly until: number; readonly ownersOnly: boolean }
  ): Map<StoreId, Absence> {
    this.#arrivals.push({ epoch, at: now })
    while (this.#arrivals.length > EPOCHS_MAX || now - this.#arrivals[0]!.at > this.#graceMs)
      this.#expired = this.#arrivals.shift()!.epoch
    if (hasNewStore) this.#replaced = epoch
    this.#owners = new Map(
      [...departures].filter(([store, departed]) => owners.has(store) || this.#owners.get(store) === departed)
    )
    const absences = new Map<StoreId, Absence>()
    for (const [store, departed] of departures) {
      const isOwner = owners.has(store)
      if (!isOwner && (departed <= this.#replaced || this.#owners.has(store))) continue
      const isHeld = hold !== undefined && (isOwner || !hold.ownersOnly)
      if (departed <= this.#expired && !isHeld) continue
      const since = departed <= this.#expired ? -Infinity : this.#arrivals.find(({ epoch }) => epoch >= departed)!.at
      absences.set(store, {
        epoch: departed,
        since,
        ...(isOwner && { isOwner }),
        ...(isHeld && { heldUntil: hold.until })
      })
    }
    return absences
  }
}

export interface Grace {
  /** When the grace period ends, at least for one of the stores. */
  readonly until: number
  /** The absent stores that may still return. */
  readonly awaited: readonly StoreId[]
  /** The stores with a slot whose transfers must not start yet. */
  readonly waiting: readonly StoreId[]
}

/**
 * Returns a group's current grace period, if it has one (rule S34).
 *
 * It counts from the first departure, so later departures and view changes do not extend it. There is no grace period
 * if several members are absent and one more failure would stop the partition, because that is not an ordinary restart.
 * A group that has already lost its majority cannot change, so its substitutes wait in any case. So do those of a
 * group whose absent members are all held, because the operator has planned their absence.
 */
export function graceOf(
  now: number,
  { members }: Group,
  { live, departed, slots, slotEpochs, loans = [] }: PartitionView,
  rereplicateAfterMs: number
): Grace | undefined {
  const missing = members.filter(member => !live.has(member))
  if (missing.length === 0 && loans.length === 0) return undefined
  // Only repairs are held. A join or a drain does not wait for a store that has no replica of this partition.
  const holdOf = (store: StoreId): number =>
    missing.includes(store) ? (departed.get(store)?.heldUntil ?? -Infinity) : -Infinity
  const endOf = (store: StoreId): number =>
    Math.max((departed.get(store)?.since ?? -Infinity) + rereplicateAfterMs, holdOf(store))
  const isAwaited = (store: StoreId): boolean => now < endOf(store)
  const spare = members.length - missing.length - majorityOf(members.length)
  const urgentAt = missing.length > 1 && spare <= 0 ? Math.min(...missing.map(holdOf)) : Infinity
  const isUrgent = !missing.every(isAwaited) || now >= urgentAt
  if (isUrgent && spare >= 0) return undefined
  const chains = loans.filter(chain => !members.includes(chain.at(-1)!) && chain.some(isAwaited))
  const awaitedMembers = isUrgent ? [] : missing
  const awaited = [...new Set([...awaitedMembers, ...chains.flat().filter(isAwaited)])]
  if (awaited.length === 0) return undefined
  // The slots of a store that owns none have no loans. Any slot that was assigned since it left may be one of them.
  const absences = awaitedMembers.map(member => departed.get(member)!)
  const since = Math.min(...absences.flatMap(({ epoch, isOwner }) => (isOwner === true ? [] : epoch)))
  const waiting = slots.filter(
    (store, index) =>
      !members.includes(store) && (slotEpochs[index]! >= since || chains.some(chain => chain.at(-1) === store))
  )
  return { until: Math.min(isUrgent ? Infinity : urgentAt, ...awaited.map(endOf)), awaited, waiting }
}
