/**
 * Handles the messages that refer to a client's pending requests: `check` and `cancel` (../docs/internals/overload.md).
 *
 * A request is reported as working only if this node has shown, after the check arrived, that it still leads the
 * request's partition. No other node could then serve the request, so resending it would only add load.
 *
 * Owns the checks in progress and their timers.
 */
import { type Clock, type LinkEvent, type Remote, TimerSet } from '../../membership/environment/index.ts'
import { setIoTimeout } from '../../membership/transport/index.ts'
import type { LeaderVerifier } from '../partitions/leader-verifier.ts'
import type { ClientRequest } from '../protocol/client-messages.ts'
import type { Ticket } from '../replication/protocol/effects.ts'
import type { Responder } from './responder.ts'

export interface TrackedRequest {
  readonly remote: Remote
  readonly request: number
  readonly partition: number
}

export interface RequestControlComponents {
  readonly clock: Clock
  readonly responder: Pick<Responder, 'sendProgress'>
  readonly verifier: Pick<LeaderVerifier, 'verify'>
  /** The pending requests. Tickets increase in order of arrival. */
  readonly pending: ReadonlyMap<Ticket, TrackedRequest>
  readonly lastTicket: () => Ticket
  readonly isRelayed: (ticket: Ticket) => boolean
  readonly cancel: (ticket: Ticket) => void
}

/** A response above this size may be overtaken on its connection. */
const LARGE_BYTES = 64 * 1024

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
    this.#timers = new TimerSet({ setTimer: (ms, callback) => setIoTimeout(components.clock, ms, callback) })
  }

  check({ request, requests, waitMs }: ClientRequest & { readonly kind: 'check' }, remote: Remote): void {
    const { responder, verifier, pending, isRelayed } = this.#components
    this.#extendIndex()
    const confirmed = new Set<number>()
    const unverified = new Set<number>()
    for (const number of requests) {
      const ticket = this.#tickets.get(nameOf(remote, number))
      if (ticket !== undefined && !isRelayed(ticket)) unverified.add(pending.get(ticket)!.partition)
    }
    const isWorking = (number: number): boolean => {
      const ticket = this.#tickets.get(nameOf(remote, number))
      // The request is lost or complete. This response may overtake a large response that is still queued.
      if (ticket === undefined) return remote.queuedBytes() > LARGE_BYTES
      // The relay checks the leader itself, and fails the request if that has stalled.
      return isRelayed(ticket) || confirmed.has(pending.get(ticket)!.partition)
    }
    const respond = this.#timers.setDeadline(waitMs, () => {
      const [working, stalled]: [number[], number[]] = [[], []]
      for (const number of requests) (isWorking(number) ? working : stalled).push(number)
      responder.sendProgress(remote, request, working, stalled)
    })
    if (unverified.size === 0) return respond()
    verifier.verify([...unverified], (leading, failed) => {
      for (const partition of leading) confirmed.add(partition)
      for (const partition of [...leading, ...failed]) unverified.delete(partition)
      if (unverified.size === 0) respond()
    })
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
    for (const [ticket, { remote }] of this.#components.pending)
      if (remote.connectionId === connectionId) this.#components.cancel(ticket)
  }

  /** Must be called when a request is removed from `pending`. */
  completed(ticket: Ticket, request: TrackedRequest): void {
    if (ticket > this.#indexedUpTo) return
    const name = nameOf(request.remote, request.request)
    if (this.#tickets.get(name) === ticket) this.#tickets.delete(name)
  }

  #extendIndex(): void {
    const { pending, lastTicket } = this.#components
    const [first, last] = [this.#indexedUpTo + 1, lastTicket()]
    const add = (ticket: Ticket): void => {
      const found = pending.get(ticket)
      if (found !== undefined) this.#tickets.set(nameOf(found.remote, found.request), ticket)
    }
    if (last - first < pending.size) for (let ticket = first; ticket <= last; ticket++) add(ticket)
    else for (const ticket of pending.keys()) if (ticket >= first) add(ticket)
    this.#indexedUpTo = last
  }

  stop(): void {
    this.#timers.cancelAll()
  }
}
