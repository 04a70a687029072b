/**
 * Finds the stores that are removed from the cluster again and again. Such a store cannot measure that itself, because
 * a new process knows nothing of the earlier ones.
 *
 * Each removal counts by what it costs clients. One restart never starts a probation, and an orderly one clears the
 * store's record.
 *
 * Pure: time is an argument.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import { Probation } from './probation.ts'
import type { Ending } from '../evidence/peer.ts'
import { TIMING } from '../base/timing.ts'

const STRIKES = Object.freeze({ crashed: 1, vanished: 2 })
/** A store with this many strikes returns on probation. */
const STRIKES_MAX = 3

export class Removals {
  readonly #records = new Map<StoreId, { strikes: number; changedAt: number; readonly probation: Probation }>()

  removed(now: number, store: StoreId, ending: Ending): void {
    this.#forget(now)
    if (ending === 'closed') return void this.#records.delete(store)
    const { strikes = 0, probation = new Probation() } = this.#records.get(store) ?? {}
    this.#records.set(store, { strikes: strikes + STRIKES[ending], changedAt: now, probation })
  }

  /** Returns the length of the store's probation, or 0 if it may lead at once. */
  returned(now: number, store: StoreId): number {
    this.#forget(now)
    const record = this.#records.get(store)
    if (record === undefined) return 0
    record.changedAt = now
    if (record.strikes >= STRIKES_MAX) record.probation.start(now)
    return record.probation.leftMs(now)
  }

  /** True if a store has vanished once or crashed twice, and has not been forgotten since. */
  isSuspect(store: StoreId): boolean {
    return (this.#records.get(store)?.strikes ?? 0) >= STRIKES.vanished
  }

  #forget(now: number): void {
    for (const [store, { changedAt, probation }] of this.#records)
      if (now - Math.max(changedAt, probation.endsAt) >= TIMING.fitness.forgetMs) this.#records.delete(store)
  }
}
