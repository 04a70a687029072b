/**
 * Collects the requests that a client is about to send, so that the small writes of one task share a bundle per node
 * (../../protocol/bundles.ts).
 *
 * The core counts a request in the outbox as sent, like one in the transport's queue. So deadlines, the write order
 * and snapshots need not know about it. Requests to a node leave in the order in which they were added.
 *
 * Owns a microtask while writes are waiting.
 */
import { type Address, inMicrotask } from '../../../membership/environment/index.ts'
import { ORDERED_STREAM, type OutgoingRequest } from '../../protocol/bundles.ts'

export class Outbox {
  readonly #send: (to: Address, requests: readonly OutgoingRequest[]) => void
  /** A client talks to few nodes, so a list is faster than a map. */
  #queues: { readonly to: Address; readonly requests: OutgoingRequest[] }[] = []
  /** True if a request would gain nothing by waiting. */
  #isUrgent = false
  #isScheduled = false

  constructor(send: (to: Address, requests: readonly OutgoingRequest[]) => void) {
    this.#send = send
  }

  add(to: Address, request: OutgoingRequest): void {
    this.#isUrgent ||= request.message.kind !== 'write' || request.stream !== ORDERED_STREAM
    for (const queue of this.#queues) if (queue.to === to) return void queue.requests.push(request)
    this.#queues.push({ to, requests: [request] })
  }

  /** Drops the requests for a node. */
  discard(address: Address): void {
    this.#queues = this.#queues.filter(({ to }) => to !== address)
  }

  /** Sends all requests now. */
  flush(): void {
    const queues = this.#queues
    if (queues.length === 0) return
    this.#queues = []
    this.#isUrgent = false
    for (const { to, requests } of queues) this.#send(to, requests)
  }

  /** Sends all requests before the end of this task, and at once unless all of them are small writes. */
  flushSoon(): void {
    if (this.#isUrgent) return this.flush()
    if (this.#isScheduled || this.#queues.length === 0) return
    this.#isScheduled = true
    inMicrotask(this.#flushScheduled)
  }

  readonly #flushScheduled = (): void => {
    this.#isScheduled = false
    this.flush()
  }
}
