/**
 * Applies leases to one leader. They allow it to serve reads without a round trip, and forbid it to commit while an
 * earlier leader may still serve reads, which would be stale (rule S7).
 *
 * **Reading.** A member counts if this store holds a valid lease from it, with the number that the member named when it
 * last acknowledged this ballot. If a majority counts, including the leader, no other leader can have committed
 * anything. A new leader needs a promise from one of these members, learns from it how long the lease lasts, and waits.
 *
 * **Waiting.** Each promise reports the time left on leases to earlier leaders. This store waits that long by its own
 * clock, plus the drift bound. An earlier leader that acknowledges this ballot has stopped serving reads, so a planned
 * transfer does not wait. A restarted member does not remember who holds its leases. But only members can lead, so
 * these leases are void once all members have acknowledged the ballot, as after a restart of the whole cluster.
 *
 * Pure.
 */
import { majorityOf, type StoreId } from '../../../../../membership/model/index.ts'
import type { LeaseLeft } from '../../protocol/messages.ts'
import { FORGOTTEN } from '../../state/earlier-leaders.ts'
import { RENEW_FRACTION } from '../../state/leases.ts'
import type { ReplicaState } from '../../state/replica-state.ts'
import type { Term } from '../../state/term.ts'

/**
 * Reads are reported to `Leases` at most once per this fraction of a lease. Reporting every read would cost more and
 * add nothing.
 */
const USE_FRACTION = 1 / 8

export class ReadLease {
  readonly #state: ReplicaState
  readonly #term: Term
  /** The lease number that each member named when it last acknowledged this ballot. */
  readonly #leaseNumbers = new Map<StoreId, number>()
  /** The members that have acknowledged this ballot, and so no longer lead with a lower one. */
  readonly #acknowledged = new Set<StoreId>()
  /** The earlier leaders that may still serve reads, and until when. May include `FORGOTTEN`. */
  readonly #waits = new Map<StoreId, number>()
  /** When reads were last reported. */
  #usedAt = -Infinity
  /** Number of reads since then. */
  #reads = 0

  constructor(state: ReplicaState, term: Term) {
    this.#state = state
    this.#term = term
  }

  /** Records that a member has acknowledged this ballot, with the number of its lease to this store. */
  acknowledged(from: StoreId, lease: number | undefined): void {
    // The common case: nothing has changed. `wait` never adds a member that has already acknowledged this ballot.
    if (lease !== undefined && this.#leaseNumbers.get(from) === lease) return
    if (lease !== undefined) this.#leaseNumbers.set(from, lease)
    this.#waits.delete(from)
    this.#acknowledged.add(from)
    this.#clearUnknownHolder()
  }

  /**
   * Only members can hold leases that a restarted granter has forgotten, so stop waiting once all members have
   * acknowledged this ballot.
   */
  #clearUnknownHolder(): void {
    const { self } = this.#state
    const { group } = this.#term
    if (group.members.every(member => member === self || this.#acknowledged.has(member))) this.#waits.delete(FORGOTTEN)
  }

  /** Records the leases to earlier leaders that a promise reported. */
  wait(now: number, left: readonly LeaseLeft[]): void {
    const { self, leases } = this.#state
    const factor = 1 + leases.options.leaseDriftPercent / 100
    for (const { holder, ms } of left) {
      if (holder !== self) this.#waits.set(holder, Math.max(this.#waits.get(holder) ?? -Infinity, now + ms * factor))
    }
    this.#clearUnknownHolder()
  }

  /** True while an earlier leader may still serve reads. Nothing may commit until then. */
  waits(now: number): boolean {
    if (this.#waits.size === 0) return false
    for (const [holder, until] of this.#waits) if (until <= now) this.#waits.delete(holder)
    return this.#waits.size > 0
  }

  /** Milliseconds for which earlier leaders may still serve reads, unless they acknowledge this ballot first. */
  waitMs(now: number): number {
    let until = now
    for (const end of this.#waits.values()) until = Math.max(until, end)
    return until - now
  }

  /** True if reads may be served without a leadership check. */
  valid(now: number): boolean {
    // After logging a stop sign, a leader cannot know whether the next generation has started.
    if (!this.#term.serving) return false
    const { leases, self } = this.#state
    const { group } = this.#term
    let missing = majorityOf(group.members.length) - 1
    for (const member of group.members) {
      const leaseNumber = member === self ? undefined : this.#leaseNumbers.get(member)
      if (leaseNumber !== undefined && leases.holds(now, member) === leaseNumber) missing--
      if (missing <= 0) return true
    }
    return false
  }

  /**
   * Checks the leadership against the responses to a round of lease requests, without relying on any clock.
   *
   * A member changes its lease number for this node whenever it promises a partition that this node led to another
   * leader. So if a response has the number with which the member acknowledged this ballot, the member had made no such
   * promise when it responded. A majority of these confirms that this node still led when the round started.
   *
   * @param granted returns the lease number in a member's response, or undefined if it has not responded
   * @returns 'outdated' if there is no such majority yet and a response has a different number. The change may concern
   *   another partition, so only a `LeadershipCheck` can decide.
   */
  confirmation(granted: (member: StoreId) => number | undefined): 'confirmed' | 'outdated' | 'pending' {
    const { self } = this.#state
    const { group } = this.#term
    let [count, isOutdated] = [1, false]
    for (const member of group.members) {
      const leaseNumber = member === self ? undefined : granted(member)
      if (leaseNumber === undefined) continue
      if (leaseNumber === this.#leaseNumbers.get(member)) count++
      else isOutdated = true
    }
    if (count >= majorityOf(group.members.length)) return 'confirmed'
    return isOutdated ? 'outdated' : 'pending'
  }

  /** Counts a read, so that leases are requested and renewed while they pay off. */
  use(now: number): void {
    const { leases, self } = this.#state
    const sinceMs = now - this.#usedAt
    this.#reads++
    if (sinceMs < leases.options.leaseMs * USE_FRACTION) return
    // After a long gap, the earlier reads are too old to count.
    const reads = sinceMs < leases.options.leaseMs * RENEW_FRACTION ? this.#reads : 1
    this.#usedAt = now
    this.#reads = 0
    const { group, view } = this.#term
    for (const member of group.members) if (member !== self && view.live.has(member)) leases.use(now, member, reads)
  }
}
