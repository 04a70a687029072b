/**
 * The client's end of one watch stream: numbers its messages, sends heartbeats, grants credit, and detects a stream
 * that has lost a message or gone silent.
 *
 * Owns: the heartbeat timer, the response timeout, and the probe of a relayed stream.
 */
import { type CancelTimer, setIoTimeout } from '../../../membership/environment/index.ts'
import type { WatchBatch, WatchResponse, WatchUpdate, WorkerReport } from '../../protocol/watch-messages.ts'
import type { WatchScope } from './cursor.ts'
import type { LinkedStream, Route, WatchLinks } from '../calls/links.ts'

export interface ClientStreamOwner {
  /** Handles the next batch. Returns false if the batch is invalid. */
  received(stream: ClientStream, batch: WatchBatch): boolean
  /** The stream has closed itself. Its partitions need a new stream. */
  broken(stream: ClientStream, reason: string, timedOut: boolean): void
}

interface ClientStreamOptions {
  readonly scope: WatchScope
  readonly heartbeatMs: number
  /** How long the node may take to respond to a subscription or a heartbeat. */
  readonly timeoutMs: number
  /** The bytes that may be in flight or unconsumed. */
  readonly windowBytes: number
}

export class ClientStream implements LinkedStream {
  readonly route: Route
  /** The partitions that the stream has subscribed to and the node has not released. */
  readonly partitions = new Set<number>()
  readonly windowBytes: number
  /** Total bytes of entries that have arrived, and that the application has consumed. */
  receivedBytes = 0
  consumedBytes = 0
  /** True once the stream has carried a change or outlived a heartbeat. */
  isProven = false
  readonly #links: WatchLinks
  readonly #owner: ClientStreamOwner
  readonly #options: ClientStreamOptions
  readonly #id: number
  #credit = 0
  #sentMessages = 0
  #receivedBatches = 0
  #hasSentHeartbeat = false
  #cancelHeartbeat: CancelTimer | undefined
  #cancelTimeout: CancelTimer | undefined
  #relayProbe: ClientStream | undefined
  #relayProbeRespondedAt = -Infinity
  #closed = false

  constructor(links: WatchLinks, owner: ClientStreamOwner, route: Route, options: ClientStreamOptions) {
    this.#links = links
    this.#owner = owner
    this.route = route
    this.#options = options
    this.windowBytes = options.windowBytes
    this.#id = links.add(this)
  }

  /** Adds partitions, and opens the stream if these are its first. */
  subscribe(partitions: readonly number[], positions: readonly number[], mayGrant: boolean): void {
    for (const partition of partitions) this.partitions.add(partition)
    if (mayGrant) this.#credit = Math.max(this.#credit, this.consumedBytes + this.windowBytes)
    this.#expectResponse()
    if (this.#sentMessages > 0) return this.#update({ partitions, positions })
    const { scope, heartbeatMs } = this.#options
    this.#sentMessages++
    this.#links.send(this.route, {
      kind: 'watchOpen',
      stream: this.#id,
      cluster: this.#links.components.router.cluster,
      prefix: scope.streamPrefix ?? scope.prefix,
      heartbeatMs,
      credit: this.#credit,
      partitions,
      positions,
      ...(scope.partitions.length === 1 ? { onlyPartition: scope.partitions[0]! } : {}),
      ...(scope.wakes && { wakes: true }),
      ...(this.route.relay === undefined ? {} : { relayTo: this.route.node })
    })
  }

  /** Grants new credit if at least half of the window is free. */
  refill(): void {
    const credit = this.consumedBytes + this.windowBytes
    if (credit - this.#credit >= this.windowBytes / 2) this.grant(credit)
  }

  /** Raises the total credit. */
  grant(credit: number): void {
    if (credit <= this.#credit) return
    this.#credit = credit
    this.#update({})
  }

  /** Asks the node for the current position of every partition. */
  sendHeartbeat(): void {
    this.#cancelHeartbeat?.()
    this.#cancelHeartbeat = undefined
    this.#hasSentHeartbeat = true
    this.#expectResponse()
    this.#update({ heartbeat: true })
  }

  report(worker: WorkerReport): void {
    this.#update({ worker })
  }

  #update(fields: Partial<Pick<WatchUpdate, 'partitions' | 'positions' | 'heartbeat' | 'worker'>>): void {
    if (this.#closed) return
    this.#links.send(this.route, {
      kind: 'watchUpdate',
      stream: this.#id,
      number: this.#sentMessages++,
      credit: this.#credit,
      partitions: [],
      positions: [],
      ...fields
    })
  }

  #expectResponse(): void {
    if (this.#cancelTimeout === undefined) this.#awaitResponse()
  }

  #awaitResponse(): void {
    const { clock } = this.#links.components
    const halfMs = this.#options.timeoutMs / 2
    const since = clock.now()
    this.#cancelTimeout = setIoTimeout(clock, halfMs, () => {
      this.#cancelTimeout = setIoTimeout(clock, halfMs, () => this.#onTimeout(since))
      if (this.route.relay === undefined) this.#links.probe(this.route.node)
      else if (this.partitions.size > 0) this.#probeThroughRelay()
    })
  }

  /** Traffic with a relay says nothing about the node behind it. The heartbeat of a stream without partitions does. */
  #probeThroughRelay(): void {
    const received = (probe: ClientStream): boolean => {
      this.#relayProbeRespondedAt = this.#links.components.clock.now()
      probe.close()
      return true
    }
    this.#relayProbe?.close()
    this.#relayProbe = new ClientStream(this.#links, { received, broken: () => {} }, this.route, this.#options)
    this.#relayProbe.subscribe([], [], false)
    this.#relayProbe.sendHeartbeat()
  }

  /** The response may be queued behind changes, which a new stream would have to carry again. */
  #onTimeout(since: number): void {
    const { node, relay } = this.route
    const aliveAt = relay === undefined ? this.#links.aliveAt(node) : this.#relayProbeRespondedAt
    if (aliveAt > since) {
      this.#awaitResponse()
      // Another heartbeat keeps the stream open at the node, and its number reveals a lost message.
      return this.#update({ heartbeat: true })
    }
    this.close()
    this.#owner.broken(this, 'the node did not respond', true)
  }

  receive(response: WatchResponse): void {
    if (response.kind === 'watchReset') return this.#break(response.reason)
    if (response.number < this.#receivedBatches) return
    if (response.number > this.#receivedBatches++) return this.#break('a message from the node was lost', true)
    this.#cancelTimeout?.()
    this.#cancelTimeout = undefined
    this.#cancelHeartbeat ??= this.#links.components.clock.setTimer(this.#options.heartbeatMs, () => {
      this.sendHeartbeat()
    })
    this.receivedBytes += response.entries.length
    this.isProven ||= this.#hasSentHeartbeat || response.entries.length > 0
    if (this.receivedBytes > this.#credit || !this.#owner.received(this, response))
      this.#break('the node sent an invalid batch', true)
  }

  abandon(reason: string): void {
    this.#break(reason)
  }

  #break(reason: string, notifyNode = false): void {
    if (this.#closed) return
    this.close(notifyNode)
    this.#owner.broken(this, reason, false)
  }

  /** A node that misses the notification drops the stream when its heartbeats stop. */
  close(notifyNode = true): void {
    if (this.#closed) return
    this.#closed = true
    this.#cancelHeartbeat?.()
    this.#cancelTimeout?.()
    this.#relayProbe?.close()
    this.#links.remove(this.#id)
    if (notifyNode) this.#links.send(this.route, { kind: 'watchClose', stream: this.#id })
  }
}
