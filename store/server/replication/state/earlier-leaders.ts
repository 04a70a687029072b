/**
 * Tracks the leaders that this store followed earlier in this generation, and how long each may still serve reads under
 * this store's lease.
 *
 * When this store promises a new ballot, the previous leader keeps its lease until it expires. The new leader must not
 * commit before then, or the previous leader could serve stale reads (rule S7). So each promise reports the time left
 * on such leases. For one lease duration after a restart, that includes any lease that the previous process may have
 * granted.
 *
 * Pure.
 */
import type { StoreId } from '../../../../membership/model/index.ts'
import type { Ballot } from '../../../protocol/records/log-position.ts'
import { compareBallots, NO_BALLOT } from '../../log/entries.ts'
import type { LeaseLeft } from '../protocol/messages.ts'
import type { ReplicaLeases } from './leases.ts'

/** Stands for the unknown holders of leases granted before a restart. */
export const FORGOTTEN = '' as StoreId

export class EarlierLeaders {
  readonly #self: StoreId
  readonly #leases: ReplicaLeases
  /** When each lease expires, by this store's clock. Invariant: every key is a group member or `FORGOTTEN`. */
  readonly #until = new Map<StoreId, number>()

  /** @param promised the ballot that an earlier process of this store promised */
  constructor(self: StoreId, leases: ReplicaLeases, promised: Ballot) {
    this.#self = self
    this.#leases = leases
    if (compareBallots(promised, NO_BALLOT) > 0) this.#until.set(FORGOTTEN, leases.forgottenUntil)
  }

  /** Called when this store's promise moves to a higher ballot. */
  promised(before: Ballot, after: Ballot): void {
    // No wait is needed if the same store leads again, or if this store was the leader: both have ended the earlier
    // term.
    if (before.store === '' || before.store === after.store || before.store === this.#self) return
    this.#until.set(
      before.store,
      Math.max(this.#until.get(before.store) ?? -Infinity, this.#leases.revoke(before.store))
    )
  }

  /** Returns the leases that a candidate must wait for before it commits, excluding its own. */
  left(now: number, candidate: StoreId): LeaseLeft[] {
    const left: LeaseLeft[] = []
    for (const [holder, until] of this.#until) {
      if (until <= now) this.#until.delete(holder)
      else if (holder !== candidate) left.push({ holder, ms: until - now })
    }
    return left
  }

  /** Called when a generation ends. Its stop sign committed only after all its leases had expired or been given up. */
  clear(): void {
    this.#until.clear()
  }
}
