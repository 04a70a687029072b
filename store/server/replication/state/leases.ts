/**
 * Grants and holds leases between stores. Until a lease expires, its granter prevents any other leader from committing
 * in the partitions where it follows the holder. So a leader with leases from a majority can serve reads without a
 * round trip (rule S7).
 *
 * One lease per pair of stores covers all partitions that they share, and it is renewed only while there are reads. The
 * holder counts from when it sent the *request*, minus the bound on clock drift. The granter counts from when it
 * responded.
 *
 * Each lease has a number, which renewals keep. When the granter promises one of the holder's partitions to another
 * leader, later grants get a new number (`revoke`). A leader counts a granter only while it holds the lease that the
 * granter named when it last acknowledged the leader's ballot. So a renewal never restores a revoked right. Tying many
 * leaders' leases to one numbered promise per pair of nodes is the idea behind CockroachDB's store liveness.
 *
 * A restarted store does not remember its grants. It assumes that it granted a lease to every store at the last moment
 * when its previous process could have been running. That lease expires at `forgottenUntil`.
 *
 * The monotonic clock may stop while a machine is suspended, so a lease also expires by the wall clock. A forward jump
 * of the wall clock costs one leadership check. A backward jump is ignored, so that it cannot cancel out a suspend.
 *
 * Pure.
 */
import { ForwardClock, type Lease, timeLeftAt } from '../../../../membership/base/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'
import type { LeaseMessage } from '../protocol/lease-messages.ts'

export interface LeaseOptions {
  /**
   * How long a read lease lasts after it is granted, in milliseconds. With 0 there are no leases, and a majority
   * confirms every read. A new leader waits for the previous leader's leases to expire. Before restarting a node with a
   * shorter lease, keep it down for the duration of the longer one.
   */
  readonly leaseMs: number
  /** The most by which one node's monotonic clock may run faster than another's, in percent. */
  readonly leaseDriftPercent: number
  /**
   * A lease is requested or renewed once this many reads arrive within a third of `leaseMs`. Fewer reads are cheaper to
   * confirm individually, because a confirmation and a renewal each cost one round trip to every member.
   */
  readonly leaseReadsMin: number
}

/** The interface of `Leases` for replicas. */
export interface ReplicaLeases {
  readonly options: LeaseOptions
  /** When the last lease that an earlier process of this store may have granted expires. */
  readonly forgottenUntil: number
  /** The number of this store's current or next lease to `holder`. Acks to that store carry it. */
  numberFor(holder: StoreId): number
  /**
   * Called when this store follows a new leader in a partition that `holder` led. Returns when the leases already
   * granted to `holder` expire.
   */
  revoke(holder: StoreId): number
  /** Returns the number of the valid lease from `granter`, if this store holds one. */
  holds(now: number, granter: StoreId): number | undefined
  /**
   * Reports `reads` reads that could have used a lease from `granter`. With enough reads the lease is requested, and it
   * is renewed as long as they continue.
   */
  use(now: number, granter: StoreId, reads: number): void
}

/** For replicas without leases. */
export const NO_LEASES: ReplicaLeases = Object.freeze({
  options: Object.freeze({ leaseMs: 0, leaseDriftPercent: 0, leaseReadsMin: 1 }),
  forgottenUntil: -Infinity,
  numberFor: () => 0,
  revoke: () => -Infinity,
  holds: () => undefined,
  use: () => {}
})

/** A lease is renewed once this fraction of it has passed since the last request. */
export const RENEW_FRACTION = 1 / 3
/**
 * Maximum number of requests remembered per granter. Renewals are a third of a lease apart, so older requests are
 * useless.
 */
const ASKED_MAX = 4

/** A lease that another store granted to this one. */
interface HeldLease extends Lease {
  readonly request: number
  readonly lease: number
}

/** The demand for leases from one granter. */
interface LeaseUsage {
  usedAt: number
  askedAt: number
  /** Number of reads since `since` that could have used the lease. */
  reads: number
  since: number
  /** By request number, oldest first, when each request was sent. Invariant: size <= ASKED_MAX. */
  readonly asked: Map<number, { readonly at: number; readonly offset: number }>
}

export class Leases implements ReplicaLeases {
  readonly options: LeaseOptions
  readonly forgottenUntil: number
  readonly #granted = new Map<StoreId, { lease: number; until: number }>()
  readonly #held = new Map<StoreId, HeldLease>()
  /** The latest response of each granter, whether or not it gave a valid lease. */
  readonly #responses = new Map<StoreId, { readonly request: number; readonly lease: number }>()
  readonly #uses = new Map<StoreId, LeaseUsage>()
  /** Numbers leases and requests. It starts at a random value, so that a restarted store does not reuse numbers. */
  #number: number
  /** The wall clock minus the monotonic clock, as if the wall clock had never been set back. */
  #offset = 0
  readonly #wallClock = new ForwardClock()
  /** No request is due before this time. */
  #dueAt = Infinity

  /**
   * @param aloneSince the time since which no earlier process of this store has been running
   * @param nonce a random number up to 2^48
   */
  constructor(aloneSince: number, nonce: number, options: LeaseOptions) {
    this.options = options
    this.forgottenUntil = aloneSince + options.leaseMs
    this.#number = nonce
  }

  /** Records both clocks. Must be called before any other method in a turn. */
  setClocks(now: number, wall: number): void {
    this.#offset = this.#wallClock.read(now, wall) - now
  }

  /** Returns a number for a probe, which no earlier process of this store has used. */
  nextRequest(): number {
    return ++this.#number
  }

  numberFor(holder: StoreId): number {
    return this.#grantFor(holder).lease
  }

  #grantFor(holder: StoreId): { lease: number; until: number } {
    let grant = this.#granted.get(holder)
    if (grant === undefined) this.#granted.set(holder, (grant = { lease: ++this.#number, until: -Infinity }))
    return grant
  }

  revoke(holder: StoreId): number {
    const grant = this.#grantFor(holder)
    grant.lease = ++this.#number
    return Math.max(grant.until, this.forgottenUntil)
  }

  holds(now: number, granter: StoreId): number | undefined {
    const held = this.#held.get(granter)
    return held !== undefined && timeLeftAt(held, now, this.#offset) > 0 ? held.lease : undefined
  }

  use(now: number, granter: StoreId, reads: number): void {
    if (this.options.leaseMs === 0) return
    const use = this.#used(now, granter)
    if (now - use.since >= this.#renewMs) {
      use.since = now
      use.reads = 0
    }
    use.reads += reads
    this.#dueAt = Math.min(
      this.#dueAt,
      this.#shouldRequest(now, use) ? now : Math.max(now, use.askedAt) + this.#renewMs
    )
  }

  #used(now: number, granter: StoreId): LeaseUsage {
    let use = this.#uses.get(granter)
    if (use === undefined)
      this.#uses.set(granter, (use = { usedAt: now, askedAt: -Infinity, reads: 0, since: now, asked: new Map() }))
    use.usedAt = now
    return use
  }

  /**
   * Returns a request to send to `granter` now, however few reads there were. Scans confirm their leadership with it.
   */
  request(now: number, granter: StoreId): LeaseMessage {
    const use = this.#used(now, granter)
    // Only a remembered request gives a lease. Remembering every one would evict the earlier ones before their grants
    // arrive.
    return now - use.askedAt >= this.#renewMs ? this.#remember(now, use) : { kind: 'ask', request: ++this.#number }
  }

  #remember(now: number, use: LeaseUsage): LeaseMessage {
    use.askedAt = use.since = now
    use.reads = 0
    const request = ++this.#number
    use.asked.set(request, { at: now, offset: this.#offset })
    for (const oldest of use.asked.keys()) if (use.asked.size > ASKED_MAX) use.asked.delete(oldest)
    return { kind: 'ask', request }
  }

  /** Identifies the valid leases that this node holds. While the result is the same, so is every result of `holds`. */
  heldKey(now: number): string {
    let key = ''
    for (const granter of this.#held.keys()) key += `${this.holds(now, granter)} `
    return key
  }

  /** Every request that is sent from now on has a higher number than this. */
  get lastRequest(): number {
    return this.#number
  }

  /**
   * The lease number in a granter's response to a request after `lastRequest`; undefined if there is no such response.
   */
  numberGrantedAfter(granter: StoreId, lastRequest: number): number | undefined {
    const response = this.#responses.get(granter)
    return response !== undefined && response.request > lastRequest ? response.lease : undefined
  }

  get #renewMs(): number {
    return this.options.leaseMs * RENEW_FRACTION
  }

  /** True if there were enough reads, and no request was sent recently. */
  #shouldRequest(now: number, { reads, askedAt }: LeaseUsage): boolean {
    return reads >= this.options.leaseReadsMin && now - askedAt >= this.#renewMs
  }

  /**
   * Returns the lease requests to send now. A lease that went unused for a whole lease duration is no longer renewed.
   */
  due(now: number): { readonly to: StoreId; readonly message: LeaseMessage }[] {
    if (now < this.#dueAt) return []
    const { leaseMs } = this.options
    const messages: { to: StoreId; message: LeaseMessage }[] = []
    this.#dueAt = Infinity
    for (const [granter, use] of this.#uses) {
      if (now - use.usedAt > leaseMs) {
        this.#uses.delete(granter)
        continue
      }
      if (this.#shouldRequest(now, use)) messages.push({ to: granter, message: this.#remember(now, use) })
      this.#dueAt = Math.min(this.#dueAt, now + this.#renewMs)
    }
    return messages
  }

  /** Handles a peer's message, and returns the response, if any. */
  receive(now: number, from: StoreId, message: LeaseMessage): LeaseMessage | undefined {
    if (message.kind === 'probeResponse') return undefined
    if (message.kind === 'probe')
      return { kind: 'probeResponse', request: message.request, lease: this.numberFor(from) }
    if (message.kind === 'grant') {
      this.#onGrant(from, message)
      return undefined
    }
    const { leaseMs } = this.options
    const grant = this.#grantFor(from)
    grant.until = now + leaseMs
    return { kind: 'grant', request: message.request, lease: grant.lease, ms: leaseMs }
  }

  #onGrant(from: StoreId, { request, lease, ms }: LeaseMessage & { kind: 'grant' }): void {
    // A number above `#number` is from an earlier process of this node.
    if (request <= this.#number && request > (this.#responses.get(from)?.request ?? -1))
      this.#responses.set(from, { request, lease })
    const asked = this.#uses.get(from)?.asked.get(request)
    const before = this.#held.get(from)
    if (asked === undefined || (before !== undefined && before.request > request)) return
    const until = asked.at + ms * (1 - this.options.leaseDriftPercent / 100)
    this.#held.set(from, { request, lease, until, offset: asked.offset })
  }

  /** Forgets expired leases of stores that have left the configuration. */
  changeView(now: number, live: ReadonlySet<StoreId>): void {
    // Removing a holder does not end its lease, because it may still be running.
    for (const [holder, { until }] of this.#granted) if (until <= now && !live.has(holder)) this.#granted.delete(holder)
    for (const [granter, { until }] of this.#held) if (until <= now && !live.has(granter)) this.#held.delete(granter)
    for (const granter of this.#responses.keys()) if (!live.has(granter)) this.#responses.delete(granter)
  }
}
