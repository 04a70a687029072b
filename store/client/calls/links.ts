/**
 * Connects the watch streams of a client to its transport, and finds the nodes that lead their partitions.
 *
 * A leader is looked up with an ordinary read of no keys, so redirects, backoff and relays work as for any request. All
 * watches of the client share one lookup per partition.
 *
 * Owns: the table of open streams, and the lookups in flight.
 */
import type { Address, Clock, LinkProgress, Log, Remote } from '../../../membership/environment/index.ts'
import type { StoreError } from '../../base/errors.ts'
import { type WatchRequest, watchRequests, type WatchResponse, watchResponses } from '../../protocol/watch-messages.ts'
import { BACKGROUND, Call } from './call.ts'
import type { FilledCoreOptions } from '../base/options.ts'
import type { Router } from '../routing/router.ts'

/** The way to a node: direct, or through a relay if the client cannot reach it. */
export interface Route {
  readonly node: Address
  readonly relay?: Address
}

export interface LinkedStream {
  readonly route: Route
  receive(response: WatchResponse): void
  /** The stream is broken, for the given reason. */
  abandon(reason: string): void
}

interface WatchLinksComponents {
  readonly clock: Clock
  readonly log: Log
  readonly router: Router
  readonly progress: LinkProgress
  readonly options: FilledCoreOptions
  readonly send: (to: Address, message: unknown, stream: number) => void
  readonly submit: (call: Call) => void
  readonly abort: (call: Call) => void
  /** Returns the error that a call would fail with if its deadline passed now. */
  readonly deadlineError: (call: Call) => StoreError
  /** Records a committed position of a partition, so that later session reads do not return older data. */
  readonly observe: (partition: number, position: number) => void
}

/** Receives the routes to try, best first, or the error with which a lookup failed for good. */
type LookupListener = (result: readonly Route[] | StoreError) => void

/** Maximum number of invalid messages that are logged. */
const INVALID_LOGGED_MAX = 20

/** No stream has this ID, so a node responds to an update of it at once, with a reset. */
const PROBE_STREAM = 0

const ignore = (): void => {}

export class WatchLinks {
  readonly components: WatchLinksComponents
  readonly #streams = new Map<number, LinkedStream>()
  readonly #lookups = new Map<number, { readonly call: Call; readonly listeners: Set<LookupListener> }>()
  #lastStreamId = 0
  #invalidMessages = 0
  #members: readonly Address[] = []

  constructor(components: WatchLinksComponents) {
    this.components = components
  }

  /** Registers a stream, and returns its ID. */
  add(stream: LinkedStream): number {
    this.#streams.set(++this.#lastStreamId, stream)
    return this.#lastStreamId
  }

  remove(id: number): void {
    this.#streams.delete(id)
  }

  send({ node, relay }: Route, request: WatchRequest): void {
    this.components.send(relay ?? node, watchRequests.encode(request), request.stream)
  }

  /** When the connection to a node last showed that it is only slow, or -Infinity. */
  aliveAt(node: Address): number {
    const { clock, progress } = this.components
    // A node that responds to calls may still have stalled a stream. Responses only stand in for unreported progress.
    return progress.isReported ? progress.movedAt(clock.now(), node) : progress.aliveAt(clock.now(), node)
  }

  /** If the transport reports no progress, asks the node for a sign of life that may overtake a large batch. */
  probe(node: Address): void {
    if (this.components.progress.isReported) return
    this.send(
      { node },
      { kind: 'watchUpdate', stream: PROBE_STREAM, number: 0, credit: 0, partitions: [], positions: [] }
    )
  }

  /** Handles a message for which `isWatchResponse` is true. */
  receive(message: unknown, remote: Remote): void {
    let response: WatchResponse
    try {
      response = watchResponses.decode(message)
    } catch (error) {
      // The stream treats the message as lost.
      remote.reportInvalid?.()
      if (++this.#invalidMessages <= INVALID_LOGGED_MAX)
        this.components.log.warn({ error, count: this.#invalidMessages }, 'a node sent an invalid watch message')
      return
    }
    if (response.stream === PROBE_STREAM && remote.address !== undefined)
      this.components.progress.responded(this.components.clock.now(), remote.address)
    this.#streams.get(response.stream)?.receive(response)
  }

  /** The connection to an address was closed, or could not be opened. */
  disconnected(address: Address): void {
    for (const stream of [...this.#streams.values()])
      if ((stream.route.relay ?? stream.route.node) === address) stream.abandon('the connection was lost')
  }

  /** Abandons the streams to nodes that have left the cluster since the last call. */
  checkMembers(): void {
    const { router } = this.components
    if (router.members === this.#members) return
    const removed = new Set<Address | undefined>(this.#members.filter(address => !router.isMember(address)))
    this.#members = router.members
    for (const stream of [...this.#streams.values()])
      if (removed.has(stream.route.node) || removed.has(stream.route.relay)) stream.abandon('the node left the cluster')
  }

  /**
   * Looks up the leader of a partition, for as long as that takes.
   * @returns a function that cancels the lookup
   */
  lookUp(partition: number, listener: LookupListener): () => void {
    const running = this.#lookups.get(partition)
    const lookup = running ?? this.#createLookup(partition)
    lookup.listeners.add(listener)
    if (running === undefined) this.components.submit(lookup.call)
    return () => {
      if (lookup.listeners.delete(listener) && lookup.listeners.size === 0) this.components.abort(lookup.call)
    }
  }

  #createLookup(partition: number): { readonly call: Call; readonly listeners: Set<LookupListener> } {
    const listeners = new Set<LookupListener>()
    const finish: LookupListener = result => {
      this.#lookups.delete(partition)
      for (const listener of listeners) if (listeners.delete(listener)) listener(result)
    }
    const found = (): void => {
      // The node that responded is the leader, unless it relayed the read to one of the unreachable addresses.
      const { to, unreachable } = call.servedBy!
      finish([{ node: to }, ...unreachable.map(node => ({ node, relay: to }))])
    }
    const call = new Call({ kind: 'lookup' }, partition, 0, Infinity, found, finish, BACKGROUND)
    this.#lookups.set(partition, { call, listeners })
    return { call, listeners }
  }

  /** Returns the error for a watch that could not subscribe to `partitions` before its deadline. */
  deadlineError(partitions: readonly number[]): StoreError {
    // The oldest lookup has learned the most about the cause.
    const lookup = [...this.#lookups.values()].find(({ call }) => partitions.includes(call.partition))
    return this.components.deadlineError(
      lookup?.call ?? new Call({ kind: 'lookup' }, partitions[0]!, 0, Infinity, ignore, ignore)
    )
  }
}
