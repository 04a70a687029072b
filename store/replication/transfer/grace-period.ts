/**
 * Delays re-replication after a crash, because a crashed store usually returns soon with all its data.
 *
 * The configuration that removes a store reassigns its slots immediately, and leadership moves immediately. But the
 * transfers for these slots start only once the store has been absent for `rereplicateAfterMs`. If it returns earlier,
 * it gets its slots back and catches up from the log. The placement has no notion of time, so each leader waits by its
 * own clock. No agreement is needed: different clocks or options only change when a transfer starts.
 *
 * A store that is new to the cluster ends the grace period. It is usually the replacement, such as the same node with
 * an empty disk, possibly at another address. If it is not, it causes a rebalance anyway.
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../membership/model/index.ts'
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

  constructor(graceMs: number) {
    this.#graceMs = graceMs
  }

  /**
   * Records a configuration.
   * @param departures for each absent store, the first epoch without it
   * @param hasNewStore true if a store joined that is new to the cluster
   * @returns the absent stores that are still within their grace period
   */
  changeView(
    now: number,
    epoch: number,
    departures: ReadonlyMap<StoreId, number>,
    hasNewStore = false
  ): Map<StoreId, Absence> {
    this.#arrivals.push({ epoch, at: now })
    while (this.#arrivals.length > EPOCHS_MAX || now - this.#arrivals[0]!.at > this.#graceMs)
      this.#expired = this.#arrivals.shift()!.epoch
    if (hasNewStore) {
      this.#expired = epoch
      this.#arrivals = []
    }
    const absences = new Map<StoreId, Absence>()
    for (const [store, departed] of departures) {
      if (departed <= this.#expired) continue
      const since = this.#arrivals.find(arrival => arrival.epoch >= departed)!.at
      absences.set(store, { epoch: departed, since })
    }
    return absences
  }
}

interface Grace {
  /** When the grace period ends. */
  readonly until: number
  /** Slots assigned in this epoch or later wait. Earlier slots are unrelated to the absence. */
  readonly epoch: number
}

/**
 * Returns a group's current grace period, if it has one.
 *
 * It counts from the first departure, so later departures and view changes do not extend it. There is no grace period
 * if several members are absent and one more failure would stop the partition, because that is not an ordinary restart.
 */
export function graceOf(
  now: number,
  { members }: Group,
  { live, departed }: PartitionView,
  rereplicateAfterMs: number
): Grace | undefined {
  const missing = members.filter(member => !live.has(member))
  if (missing.length === 0) return undefined
  if (missing.length > 1 && members.length - missing.length <= majorityOf(members.length)) return undefined
  let since = Infinity
  let epoch = Infinity
  for (const member of missing) {
    const absence = departed.get(member)
    // The member is past its grace period.
    if (absence === undefined) return undefined
    since = Math.min(since, absence.since)
    epoch = Math.min(epoch, absence.epoch)
  }
  const until = since + rereplicateAfterMs
  return now < until ? { until, epoch } : undefined
}
