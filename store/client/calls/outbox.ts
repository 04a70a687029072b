/**
 * Collects the requests that a client is about to send, so that those of one turn share a bundle per node
 * (../../protocol/bundles.ts).
 *
 * The core counts a request in the outbox as sent, like one in the transport's queue. So deadlines, the write order
 * and snapshots need not know about it. Requests to a node leave in the order in which they were added.
 *
 * Owns the requests until the end of the turn.
 */
import { type Address, type Clock, TurnEndTask } from '../../../membership/environment/index.ts'
import type { OutgoingRequest } from '../../protocol/bundles.ts'

export class Outbox {
  readonly #send: (to: Address, requests: readonly OutgoingRequest[]) => void
  readonly #task: TurnEndTask
  /** A client talks to few nodes, so a list is faster than a map. */
  #queues: { readonly to: Address; readonly requests: OutgoingRequest[] }[] = []

  constructor(clock: Clock, send: (to: Address, requests: readonly OutgoingRequest[]) => void) {
    this.#send = send
    this.#task = new TurnEndTask(clock, 'messages', () => this.flush())
  }

  add(to: Address, request: OutgoingRequest): void {
    for (const queue of this.#queues) if (queue.to === to) return void queue.requests.push(request)
    this.#queues.push({ to, requests: [request] })
    this.#task.schedule()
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
    for (const { to, requests } of queues) this.#send(to, requests)
  }
}
