/**
 * The leases under which an instance acts as an owner. It renews them with the granters (rule T3), and exchanges
 * extensions with the next and the previous owner of a partition (rule T5).
 *
 * One granter is enough while it responds. A renewal goes to all of them once the lease is shorter than it should be,
 * and also through relays once half of it is gone.
 *
 * Pure.
 */
import { backoff, type Lease, type Moment, timeLeft } from '../../membership/base/index.ts'
import { type Assignment, grantersFor, type Instance } from './assignment.ts'
import { expiredBy, grantMsMax } from './lease.ts'
import type { OwnershipOutbox } from './outbox.ts'
import type { OwnershipTerm } from './ownership-term.ts'

// These are fractions of the usual grant (`grantMsMax`).
/** The interval between requests for a lease. An owner survives a pause of the rest of its lease. */
const RENEW_FRACTION = 1 / 5
/** With less than this left, the previous renewal has failed or this one is late. */
const LOW_FRACTION = 2 / 3
/** With less than this left, a renewal with all granters has failed too. */
const URGENT_FRACTION = 1 / 2
/** The interval between requests for an extension. */
const EXTEND_FRACTION = 1 / 6

/** The first backoff between lease requests while the instance has no valid lease. */
const BACKOFF_FIRST_MS = 5

/** A request carries the sender's clocks, and the grant echoes them. Rounding down only shortens the lease. */
const timestamp = ({ now, wall }: Moment): Moment => ({ now: Math.floor(now), wall: Math.floor(wall) })

export class OwnerLeases {
  readonly #outbox: OwnershipOutbox
  readonly #grantMsMax: number
  /** By epoch, the lease that expires last, from any granter. */
  readonly #leases = new Map<number, Lease>()
  /** The granters that have granted a lease since all of them were last asked. */
  readonly #responsive = new Set<string>()
  #renewAtMs = -Infinity
  /** The number of consecutive requests that were sent without a valid lease. */
  #requestsWithoutLease = 0

  constructor(outbox: OwnershipOutbox, leaseMs: number) {
    this.#outbox = outbox
    this.#grantMsMax = grantMsMax(leaseMs)
  }

  /** How much longer this instance may act in a term. Rule T3: leases for epochs after the term do not count. */
  timeLeft(at: Moment, { lastEpoch = Infinity, extension }: Pick<OwnershipTerm, 'lastEpoch' | 'extension'>): number {
    let left = extension === undefined ? 0 : timeLeft(extension, at)
    for (const [epoch, lease] of this.#leases) if (epoch <= lastEpoch) left = Math.max(left, timeLeft(lease, at))
    return left
  }

  /** Records a lease from a granter, unless the epoch already has one that lasts at least as long. */
  granted(granter: string, epoch: number, lease: Lease): void {
    this.#responsive.add(granter)
    if (lease.until > (this.#leases.get(epoch)?.until ?? -Infinity)) this.#leases.set(epoch, lease)
  }

  /** Makes the next renewal due immediately, with all granters. */
  expediteRenewal(now: number): void {
    this.#responsive.clear()
    this.#renewAtMs = Math.min(this.#renewAtMs, now)
  }

  renewIfDue(at: Moment, assignment: Assignment): void {
    if (at.now >= this.#renewAtMs) {
      const leftMs = this.timeLeft(at, { lastEpoch: undefined, extension: undefined })
      const hasLease = leftMs > 0
      this.#requestsWithoutLease = hasLease ? 0 : this.#requestsWithoutLease + 1
      const intervalMs = this.#grantMsMax * RENEW_FRACTION
      this.#renewAtMs =
        at.now + (hasLease ? intervalMs : backoff(this.#requestsWithoutLease - 1, BACKOFF_FIRST_MS, intervalMs))
      if (leftMs < this.#grantMsMax * LOW_FRACTION) this.#responsive.clear()
      const granters = grantersFor(assignment, this.#outbox.self)
      // Those before the first responsive one are asked too, so that all owners return to the first.
      const last = granters.findIndex(({ id }) => this.#responsive.has(id))
      const request = { kind: 'leaseRequest', epoch: assignment.epoch, ...timestamp(at) } as const
      const delivery = leftMs < this.#grantMsMax * URGENT_FRACTION ? { isOverdue: true, isUrgent: hasLease } : {}
      for (const granter of last < 0 ? granters : granters.slice(0, last + 1))
        this.#outbox.send(granter, request, delivery)
    }
    this.#outbox.wakeAt(this.#renewAtMs)
  }

  /**
   * Rule T5: asks the successor for an extension once at most half of `grantMsMax` is left. A reassigned term needs one
   * while its user code is still running, or to pass the time on to an earlier owner that asked for an extension.
   * @param shortestGrantMs the smallest `grantMsMax` of any instance. The successor's extensions can be this short, so
   * the interval between requests is derived from it.
   */
  requestExtensionIfDue(at: Moment, term: OwnershipTerm, successor: Instance, shortestGrantMs: number): void {
    const dueInMs = this.timeLeft(at, term) - this.#grantMsMax / 2
    if (dueInMs > 0) {
      this.#outbox.wakeAt(at.now + dueInMs)
      return
    }
    const intervalMs = shortestGrantMs * EXTEND_FRACTION
    if (at.now >= term.lastSentMs + intervalMs) {
      term.lastSentMs = at.now
      const { partition, lastEpoch } = term
      this.#outbox.send(successor, { kind: 'extensionRequest', partition, epoch: lastEpoch! + 1, ...timestamp(at) })
    }
    this.#outbox.wakeAt(term.lastSentMs + intervalMs)
  }

  /**
   * Rule T5: lets the previous owner use part of this instance's lease. `term` cannot start until that extension
   * has expired. Returns the length of the extension in milliseconds, or 0 if there is none.
   */
  grantExtension(at: Moment, term: OwnershipTerm): number {
    term.wasAskedToExtend = true
    const forMs = Math.floor(Math.min(this.#grantMsMax, this.timeLeft(at, term)))
    if (forMs > 0) term.extendedUntilMs = Math.max(term.extendedUntilMs, expiredBy(at.now, forMs))
    return forMs
  }

  /** Forgets the leases for epochs before `firstEpoch`. */
  prune(firstEpoch: number): void {
    for (const epoch of this.#leases.keys()) if (epoch < firstEpoch) this.#leases.delete(epoch)
  }

  clear(): void {
    this.#leases.clear()
  }
}
