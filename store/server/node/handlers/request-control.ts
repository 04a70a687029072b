/**
 * Handles the messages that refer to a client's pending requests: `check` and `cancel`
 * (../../../docs/internals/liveness.md).
 *
 * A request is reported as working if this node has shown, after the check arrived, that it still leads the
 * request's partition. No other node could then serve the request, so resending it would only add load. On a thin link,
 * that proof waits behind the data for the followers, so it is enough that this data is moving.
 *
 * Owns the checks in progress and their timers.
 */
import {
  type Address,
  type Clock,
  ioTimeouts,
  type LinkEvent,
  type LinkProgress,
  type Remote,
  TimerSet
} from '../../../../membership/environment/index.ts'
import type { SequenceTable } from '../../../base/sequence-table.ts'
import type { LeaderVerifier } from '../../partitions/reads/leader-verifier.ts'
import type { ClientRequest } from '../../../protocol/client-messages.ts'
import type { Ticket } from '../../replication/protocol/effects.ts'
import type { Responder } from '../calls/responder.ts'

export interface TrackedRequest {
  readonly ticket: Ticket
  readonly remote: Remote
  readonly request: number
  readonly partition: number
}

/** The followers of a partition, and how many of them its leader needs. */
export interface Quorum {
  readonly peers: readonly Address[]
  readonly needed: number
}

export interface RequestControlComponents {
  readonly clock: Clock
  readonly links: LinkProgress
  readonly responder: Pick<Responder, 'sendProgress' | 'bundles'>
  readonly verifier: Pick<LeaderVerifier, 'verify'>
  /** The pending requests. Tickets increase in order of arrival. */
  readonly pending: Pick<SequenceTable<TrackedRequest>, 'size' | 'get' | 'filter'>
  readonly lastTicket: () => Ticket
  /** True for a request that is relayed, or that any replica may serve however long it takes. */
  readonly needsNoLeader: (ticket: Ticket) => boolean
  /** Undefined unless this node serves the partition. */
  readonly quorumOf: (partition: number) => Quorum | undefined
  readonly cancel: (ticket: Ticket) => void
}

/** A response above this size may be overtaken on its connection. */
const LARGE_BYTES = 64 * 1024
/** Maximum number of requests per check that are reported in their own streams. */
const SEPARATE_REPORTS_MAX = 16
/** Looking up this many tickets is faster than a search of all pending requests, however few there are. */
const LOOKUPS_MIN = 1024

const nameOf = ({ connectionId }: Remote, request: number): string => `${connectionId}/${request}`

export class RequestControl {
  readonly #components: RequestControlComponents
  /**
   * The tickets of the pending requests up to `#indexedUpTo`, by connection and request number. The index is extended
   * only when it is needed, so that requests cost nothing extra while no client checks or cancels.
   */
  readonly #tickets = new Map<string, Ticket>()
  #indexedUpTo = 0
  readonly #timers: TimerSet

  constructor(components: RequestControlComponents) {
    this.#components = components
    this.#timers = new TimerSet(ioTimeouts(components.clock))
  }

  check({ request, requests, waitMs }: ClientRequest & { readonly kind: 'check' }, remote: Remote): void {
    const { clock, verifier, pending, needsNoLeader, responder } = this.#components
    responder.bundles.releaseLoads(remote.connectionId)
    this.#extendIndex()
    const confirmed = new Set<number>()
    const unverified = new Set<number>()
    for (const number of requests) {
      const ticket = this.#tickets.get(nameOf(remote, number))
      if (ticket !== undefined && !needsNoLeader(ticket)) unverified.add(pending.get(ticket)!.partition)
    }
    const since = clock.now() - waitMs
    const leads = (partition: number): boolean => confirmed.has(partition) || this.isReplicating(partition, since)
    for (const partition of unverified) if (leads(partition)) unverified.delete(partition)
    const respond = this.#timers.setDeadline(waitMs, () => this.#report(remote, request, requests, leads))
    if (unverified.size === 0) return respond()
    verifier.verify([...unverified], (leading, failed) => {
      for (const partition of leading) confirmed.add(partition)
      for (const partition of [...leading, ...failed]) unverified.delete(partition)
      if (unverified.size === 0) respond()
    })
  }

  /** True if this node serves the partition, and data has moved between it and a quorum since that time. */
  isReplicating(partition: number, since: number): boolean {
    return this.#components.quorumOf(partition)?.needed === 0 || this.replicatedAt(partition) >= since
  }

  /** When data last moved between this leader and the followers that it needs. -Infinity if it needs none. */
  replicatedAt(partition: number): number {
    const { clock, links, quorumOf } = this.#components
    const quorum = quorumOf(partition)
    const times = quorum?.peers.map(peer => links.movedAt(clock.now(), peer))
    return times?.sort((a, b) => b - a)[quorum!.needed - 1] ?? -Infinity
  }

  #report(remote: Remote, check: number, requests: readonly number[], leads: (partition: number) => boolean): void {
    const { responder, pending, needsNoLeader } = this.#components
    // A missing request is lost or complete.
    const [working, stalled, missing]: [number[], number[], number[]] = [[], [], []]
    for (const number of requests) {
      const ticket = this.#tickets.get(nameOf(remote, number))
      if (ticket === undefined) missing.push(number)
      // The relay checks the leader itself, and fails the request if that has stalled.
      else if (needsNoLeader(ticket) || leads(pending.get(ticket)!.partition)) working.push(number)
      else stalled.push(number)
    }
    if (missing.length > 0 && remote.queuedBytes() > LARGE_BYTES)
      return responder.sendProgress(remote, check, { working: [...working, ...missing], stalled, sending: missing })
    // The end of a response may still be queued. A report in the same stream cannot overtake it.
    for (const number of missing.splice(-SEPARATE_REPORTS_MAX))
      responder.sendProgress(remote, check, { working: [], stalled: [number] }, number)
    responder.sendProgress(remote, check, { working, stalled: [...stalled, ...missing] })
  }

  cancel({ requests }: ClientRequest & { readonly kind: 'cancel' }, remote: Remote): void {
    this.#extendIndex()
    for (const number of requests) {
      const ticket = this.#tickets.get(nameOf(remote, number))
      if (ticket !== undefined) this.#components.cancel(ticket)
    }
  }

  /** Cancels the requests of a client whose connection has closed. */
  onLink({ kind, connectionId }: LinkEvent): void {
    if (kind !== 'closed' || connectionId === undefined) return
    const { pending, cancel } = this.#components
    // One cancellation may complete other requests.
    for (const { ticket } of pending.filter(({ remote }) => remote.connectionId === connectionId))
      if (pending.get(ticket) !== undefined) cancel(ticket)
  }

  /** Must be called when a request is removed from `pending`. */
  completed({ ticket, remote, request }: TrackedRequest): void {
    if (ticket > this.#indexedUpTo) return
    const name = nameOf(remote, request)
    if (this.#tickets.get(name) === ticket) this.#tickets.delete(name)
  }

  #extendIndex(): void {
    const { pending, lastTicket } = this.#components
    const [first, last] = [this.#indexedUpTo + 1, lastTicket()]
    const add = (found: TrackedRequest | undefined): void => {
      if (found !== undefined) this.#tickets.set(nameOf(found.remote, found.request), found.ticket)
    }
    if (last - first < Math.max(pending.size, LOOKUPS_MIN))
      for (let ticket = first; ticket <= last; ticket++) add(pending.get(ticket))
    else for (const found of pending.filter(({ ticket }) => ticket >= first)) add(found)
    this.#indexedUpTo = last
  }

  stop(): void {
    this.#timers.cancelAll()
  }
}
