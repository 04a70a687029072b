/**
 * Keeps every partition of a watch subscribed at its leader, with one stream per node.
 *
 * A partition is first sent to the node that the router expects to lead it. If that node releases it, or the stream
 * breaks, the router's next guess is tried once. After that the leader is looked up (links.ts), with backoff.
 *
 * Invariant: a partition is in at most one open stream. Otherwise it waits for a timer, a lookup or the next microtask.
 *
 * Owns: the streams, the lookups and the backoff timers.
 */
import { backoff } from '../../../membership/base/index.ts'
import { type Address, type CancelTimer, inMicrotask } from '../../../membership/environment/index.ts'
import { StoreError } from '../../base/errors.ts'
import type { WatchBatch } from '../../protocol/watch-messages.ts'
import type { WatchScope } from './cursor.ts'
import type { Route, WatchLinks } from './links.ts'
import { ClientStream, type ClientStreamOwner } from './stream.ts'

export interface SubscriptionsOwner {
  /** The position from which to subscribe to a partition. */
  positionOf(partition: number): number
  /** False while so many changes are unconsumed that streams get no new credit. */
  hasRoom(): boolean
  /** Returns false if the batch is invalid. */
  received(stream: ClientStream, batch: WatchBatch): boolean
  /** No more changes of these partitions will arrive on the stream. */
  unsubscribed(stream: ClientStream, partitions: readonly number[]): void
  failed(error: StoreError): void
}

interface SubscriptionsOptions {
  readonly scope: WatchScope
  readonly heartbeatMs: number
  /** The windows of all streams together. */
  readonly windowBytes: number
}

/** The recent failures of one partition. */
interface Retry {
  failures: number
  /** Routes from the last lookup that have not been tried yet. */
  routes: readonly Route[]
  /** When a node last accepted the subscription. Infinity if none has since the last failure. */
  acceptedAt: number
}

const STREAM_WINDOW_BYTES = Object.freeze({ min: 8 * 1024, max: 1024 * 1024 })
/** A subscription that has lasted this long resets the backoff of its partition. */
const STABLE_MS = 1000
/**
 * A heartbeat can be stuck behind a large entry on a link whose progress the client cannot see, and so can a probe.
 * So each consecutive timeout of a node doubles the next one, at most this many times.
 */
const TIMEOUT_DOUBLINGS_MAX = 5

const keyOf = ({ node, relay }: Route): string => (relay === undefined ? node : `${node} via ${relay}`)

export class Subscriptions implements ClientStreamOwner {
  /** Why the last stream broke, for error messages. */
  lastProblem: string | undefined
  readonly #links: WatchLinks
  readonly #owner: SubscriptionsOwner
  readonly #options: SubscriptionsOptions
  readonly #streams = new Map<string, ClientStream>()
  /** Subscriptions to send in the next microtask, by route. */
  readonly #unsent = new Map<string, { readonly route: Route; readonly partitions: number[] }>()
  readonly #retries = new Map<number, Retry>()
  readonly #timeouts = new Map<Address, number>()
  /** Cancels the backoff timers and the lookups. */
  readonly #cancels = new Set<CancelTimer>()
  #closed = false

  constructor(links: WatchLinks, owner: SubscriptionsOwner, options: SubscriptionsOptions) {
    this.#links = links
    this.#owner = owner
    this.#options = options
  }

  get streams(): Iterable<ClientStream> {
    return this.#streams.values()
  }

  start(): void {
    for (const partition of this.#options.scope.partitions) {
      const node = this.#links.components.router.first(partition)
      if (node === undefined) this.#lookUp(partition)
      else this.#assign(partition, { node })
    }
  }

  /** A node has sent a segment of the partition. */
  accepted(partition: number): void {
    const retry = this.#retries.size === 0 ? undefined : this.#retries.get(partition)
    if (retry?.acceptedAt !== Infinity) return
    retry.acceptedAt = this.#links.components.clock.now()
    retry.routes = []
  }

  close(): void {
    this.#closed = true
    for (const cancel of this.#cancels) cancel()
    for (const stream of this.#streams.values()) stream.close()
    this.#cancels.clear()
    this.#streams.clear()
    this.#unsent.clear()
  }

  received(stream: ClientStream, batch: WatchBatch): boolean {
    if (!this.#owner.received(stream, batch)) return false
    if (stream.isProven) this.#timeouts.delete(stream.route.node)
    if (batch.released.length === 0 || this.#closed) return true
    const released = batch.released.filter(partition => stream.partitions.delete(partition))
    if (stream.partitions.size === 0) {
      stream.close()
      this.#streams.delete(keyOf(stream.route))
    }
    this.#reroute(stream, released)
    return true
  }

  broken(stream: ClientStream, reason: string, timedOut: boolean): void {
    const { node } = stream.route
    this.lastProblem = `${keyOf(stream.route)}: ${reason}`
    if (timedOut) this.#timeouts.set(node, (this.#timeouts.get(node) ?? 0) + 1)
    this.#streams.delete(keyOf(stream.route))
    this.#reroute(stream, [...stream.partitions])
  }

  #reroute(from: ClientStream, partitions: readonly number[]): void {
    const { clock, router, options } = this.#links.components
    this.#owner.unsubscribed(from, partitions)
    const now = clock.now()
    const delayed: number[] = []
    let failuresMax = 0
    for (const partition of partitions) {
      router.forgetLeader(partition, from.route.node)
      let retry = this.#retries.get(partition)
      if (retry === undefined || now - retry.acceptedAt >= STABLE_MS)
        this.#retries.set(partition, (retry = { failures: 0, routes: [], acceptedAt: Infinity }))
      retry.acceptedAt = Infinity
      if (this.#tryNextRoute(partition, retry.routes)) continue
      const guess = ++retry.failures === 1 ? router.first(partition) : undefined
      if (guess !== undefined && guess !== from.route.node) this.#assign(partition, { node: guess })
      else if (retry.failures <= 2) this.#lookUp(partition)
      else {
        delayed.push(partition)
        failuresMax = Math.max(failuresMax, retry.failures)
      }
    }
    if (delayed.length === 0) return
    const cancel = clock.setTimer(backoff(failuresMax - 3, options.backoffStartMs, options.backoffMaxMs), () => {
      this.#cancels.delete(cancel)
      for (const partition of delayed) this.#lookUp(partition)
    })
    this.#cancels.add(cancel)
  }

  #tryNextRoute(partition: number, [route, ...rest]: readonly Route[]): boolean {
    if (route === undefined) return false
    const failures = this.#retries.get(partition)?.failures ?? 0
    this.#retries.set(partition, { failures, routes: rest, acceptedAt: Infinity })
    this.#assign(partition, route)
    return true
  }

  #lookUp(partition: number): void {
    if (this.#closed) return
    let cancel: CancelTimer | undefined = undefined
    cancel = this.#links.lookUp(partition, result => {
      if (cancel !== undefined) this.#cancels.delete(cancel)
      if (result instanceof StoreError) this.#owner.failed(result)
      else this.#tryNextRoute(partition, result)
    })
    this.#cancels.add(cancel)
  }

  #assign(partition: number, route: Route): void {
    if (this.#closed) return
    if (this.#unsent.size === 0)
      inMicrotask(() => {
        this.#sendSubscriptions()
      })
    const key = keyOf(route)
    const unsent = this.#unsent.get(key)
    if (unsent === undefined) this.#unsent.set(key, { route, partitions: [partition] })
    else unsent.partitions.push(partition)
  }

  #sendSubscriptions(): void {
    const unsent = [...this.#unsent]
    this.#unsent.clear()
    for (const [key, { route, partitions }] of unsent) {
      const stream = this.#streams.get(key) ?? this.#createStream(route)
      this.#streams.set(key, stream)
      const positions = partitions.map(partition => this.#owner.positionOf(partition))
      stream.subscribe(partitions, positions, this.#owner.hasRoom())
    }
  }

  #createStream(route: Route): ClientStream {
    const { router, options } = this.#links.components
    const { scope, heartbeatMs, windowBytes } = this.#options
    const share = Math.floor(windowBytes / Math.min(scope.partitions.length, Math.max(1, router.members.length)))
    const doublings = Math.min(TIMEOUT_DOUBLINGS_MAX, this.#timeouts.get(route.node) ?? 0)
    return new ClientStream(this.#links, this, route, {
      scope,
      heartbeatMs,
      timeoutMs: options.attemptTimeoutMs * 2 ** doublings,
      windowBytes: Math.max(STREAM_WINDOW_BYTES.min, Math.min(STREAM_WINDOW_BYTES.max, share))
    })
  }
}
