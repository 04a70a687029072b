/**
 * Grants leases to the instances of a service, and reports when an instance's last lease expires.
 *
 * A granter regularly asks the voters to confirm that its configuration is the latest (rule T2). If a quorum confirms,
 * no process can have learned of a later configuration before the request was sent (rule M16), so the confirmation
 * covers each instance for that instance's `leaseMs`. The granter hands this time out in short leases (rule T3), which
 * saves the other instances from contacting all voters themselves.
 *
 * Instances prefer the first granter, which itself uses the second. The third confirms only while it gets requests.
 *
 * Pure.
 */
import { type Moment, timeLeft } from '../../membership/base/index.ts'
import type { Assignment, Instance } from './assignment.ts'
import { expiredBy, grantMsMax, leaseFrom } from './lease.ts'
import { type OwnershipOutbox, RETRY_MS } from './outbox.ts'

/** A confirmation is renewed after this fraction of the shortest `leaseMs`. */
const CONFIRM_FRACTION = 1 / 4
/** The number of granters that keep their confirmation valid even without requests. */
const ACTIVE_GRANTERS = 2

interface GrantedLease {
  readonly epoch: number
  readonly untilMs: number
}

export class LeaseGranter {
  /** When the latest successful confirmation was requested. */
  #confirmedAsOf: Moment | undefined
  #isConfirming = false
  #retryAtMs = -Infinity
  /** One `leaseMs` after the latest request for a lease. */
  #neededUntilMs = -Infinity
  /** The leases that may still be valid, by instance ID. */
  readonly #grants = new Map<string, readonly GrantedLease[]>()

  /** Rule T2: requests a confirmation if this instance is a granter and the last confirmation is getting old. */
  confirmIfDue(at: Moment, { granters, shortestLeaseMs }: Assignment, outbox: OwnershipOutbox): void {
    const rank = granters.findIndex(({ id }) => id === outbox.self)
    if (this.#isConfirming || rank < 0 || (rank >= ACTIVE_GRANTERS && at.now >= this.#neededUntilMs)) return
    const dueInMs = this.#timeLeft(at, shortestLeaseMs * CONFIRM_FRACTION)
    if (dueInMs > 0 || at.now < this.#retryAtMs) {
      outbox.wakeAt(Math.max(at.now + dueInMs, this.#retryAtMs))
      return
    }
    this.#isConfirming = true
    outbox.emit({ kind: 'confirm' })
  }

  /**
   * Records a quorum confirmation.
   * @param requested when it was requested; undefined if it confirms a configuration that this instance has not seen
   */
  confirmed(requested: Moment | undefined): void {
    this.#isConfirming = false
    if (requested !== undefined && requested.now > (this.#confirmedAsOf?.now ?? -Infinity)) {
      this.#confirmedAsOf = requested
    }
  }

  confirmationFailed(now: number): void {
    this.#isConfirming = false
    this.#retryAtMs = now + RETRY_MS
  }

  /**
   * Grants a lease for an epoch. Returns its length in milliseconds, or 0 if the confirmation has expired.
   * @param isWhole grants the whole confirmed time, where shorter leases would not speed up failover. After the crash of
   * an instance that is its own granter, no granter is left to report that they have expired.
   */
  grant(at: Moment, { id, leaseMs }: Pick<Instance, 'id' | 'leaseMs'>, epoch: number, isWhole = false): number {
    this.#neededUntilMs = Math.max(this.#neededUntilMs, at.now + leaseMs)
    const forMs = Math.floor(Math.min(isWhole ? leaseMs : grantMsMax(leaseMs), this.#timeLeft(at, leaseMs)))
    if (forMs <= 0) return 0
    const grants = this.#grants.get(id) ?? []
    const previousMs = grants.find(grant => grant.epoch === epoch)?.untilMs ?? 0
    const others = grants.filter(grant => grant.epoch !== epoch && grant.untilMs > at.now)
    this.#grants.set(id, [...others, { epoch, untilMs: Math.max(previousMs, expiredBy(at.now, forMs)) }])
    return forMs
  }

  /** The milliseconds until all of an instance's leases for epochs before `epoch` have expired. */
  expiresIn(now: number, instance: string, epoch: number): number {
    const ends = (this.#grants.get(instance) ?? []).flatMap(grant => (grant.epoch < epoch ? [grant.untilMs] : []))
    return Math.ceil(Math.max(now, ...ends) - now)
  }

  /** Forgets the instances whose leases have all expired. */
  prune(now: number): void {
    for (const [id, grants] of this.#grants) if (grants.every(({ untilMs }) => untilMs <= now)) this.#grants.delete(id)
  }

  /** Forgets the confirmation and all grants. */
  reset(): void {
    this.#confirmedAsOf = undefined
    this.#grants.clear()
  }

  /** How much longer the confirmation covers an instance with this `leaseMs`. */
  #timeLeft(at: Moment, leaseMs: number): number {
    return this.#confirmedAsOf === undefined ? 0 : timeLeft(leaseFrom(this.#confirmedAsOf, leaseMs), at)
  }
}
