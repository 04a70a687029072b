/**
 * Handles the watch messages that reach a node: opens, updates and closes streams, and relays streams to leaders that
 * their clients cannot reach.
 *
 * A relay forwards messages in both directions and only replaces the stream ID. Credit, numbering and heartbeats stay
 * between the client and the leader.
 *
 * Owns: the table of streams, and one timer that drops the streams of clients that have gone silent.
 */
import {
  type Address,
  CHANNELS,
  type Environment,
  type LinkEvent,
  LogThrottle,
  type Remote,
  IoTimer
} from '../../../../membership/environment/index.ts'
import { AccessGate, type AccessRefusal } from '../../access/gate.ts'
import { StoreError } from '../../../base/errors.ts'
import {
  isWatchRequest,
  isWatchResponse,
  type WatchOpen,
  type WatchRequest,
  watchRequests,
  type WatchResponse,
  watchResponses,
  type WatchUpdate
} from '../../../protocol/watch-messages.ts'
import { LOG_ENTRIES } from '../../log/log.ts'
import { isNewsPrefix, queueOfKey } from '../../../protocol/queue/queue-records.ts'
import type { ShardWorkers } from '../../commands/command.ts'
import type { OwnRequests } from '../calls/own-requests.ts'
import { Dispatcher, StreamWorker } from './dispatcher.ts'
import { Publisher, type PublisherComponents, Subscriber } from './publisher.ts'
import { NodeStream } from './stream.ts'

export interface WatchHandlerComponents extends Pick<PublisherComponents, 'host' | 'budget'> {
  readonly environment: Pick<Environment, 'clock' | 'random' | 'transport' | 'log'>
  readonly own: OwnRequests
}

export interface WatchHandlerOptions {
  /** The memory that all streams of the node may take. */
  readonly bytesMax: number
  /** Undefined unless the user has set it. */
  readonly logEntriesMax: number | undefined
}

export interface WatchedCluster {
  readonly number: number
  readonly partitions: number
  readonly keyBytesMax: number
  readonly members: ReadonlySet<Address>
  /** True while a restore is writing, whose changes applications must not see (rule B7). */
  readonly isRestoring?: boolean
}

interface OpenStream {
  readonly id: number
  readonly remote: Remote
  readonly heartbeatMs: number
  readonly bytes: number
  /** The stream is served here, or relayed to another node under another ID. */
  readonly target: Subscriber | { readonly to: Address; readonly id: number }
  heardAt: number
  nextNumber: number
}

/** Approximate memory of a stream besides its prefix: a fixed amount, and two positions per partition. */
const STREAM_BYTES = Object.freeze({ fixed: 1024, perPartition: 16 })
/** A stream is dropped when its client has missed two heartbeats and this much time on top. */
const EXPIRY_GRACE_MS = 15_000
/** A quiet partition reports its position after this share of the log, so that cursors stay within the log. */
const PROGRESS_SHARE = 1 / 4
/** Heartbeats arrive with jitter. One that is slightly early must still trigger an audit. */
const AUDIT_SHARE = 0.9
const RESTORING = 'a backup is being restored'

export class WatchHandler {
  readonly #components: WatchHandlerComponents
  readonly #options: WatchHandlerOptions
  readonly #publisher: Publisher
  readonly #dispatcher: Dispatcher
  readonly #gate: AccessGate
  readonly #lines: LogThrottle
  /** By connection and stream ID. */
  readonly #connections = new Map<number, Map<number, OpenStream>>()
  /** By the ID that the leader knows them under. */
  readonly #relayed = new Map<number, OpenStream>()
  #lastRelayId = 0
  #bytes = 0
  #cluster: WatchedCluster | undefined
  readonly #sweepTimer: IoTimer
  #stopped = false

  constructor(components: WatchHandlerComponents, options: WatchHandlerOptions) {
    this.#components = components
    this.#lines = new LogThrottle(components.environment)
    this.#options = options
    this.#sweepTimer = new IoTimer(components.environment.clock, () => this.#sweep())
    this.#gate = new AccessGate(components.environment)
    this.#dispatcher = new Dispatcher({
      ...components,
      commitOf: partition => components.host.replica(partition)?.data?.commit ?? 0,
      termOf: partition => {
        const leader = components.host.replica(partition)?.leader
        return leader?.expiry.skips.at(-1) ?? leader
      },
      clocksOf: partition => {
        const state = components.host.replica(partition)?.state
        const now = components.environment.clock.now()
        return state?.liveClocks().map(store => state.clocks?.read(now, store)?.wall.min) ?? []
      }
    })
    this.#publisher = new Publisher({
      ...components,
      dispatcher: this.#dispatcher,
      clock: components.environment.clock,
      ended: ({ remote, stream }) => {
        this.#drop(this.#connections.get(remote.connectionId)!.get(stream.id)!)
      }
    })
  }

  /** The number of open streams. */
  get streams(): number {
    return this.#all().length
  }

  workersOf(partition: number, tag: Uint8Array): ShardWorkers | undefined {
    return this.#dispatcher.workersOf(partition, tag)
  }

  changeView(cluster: WatchedCluster): void {
    this.#cluster = cluster
    if (cluster.isRestoring === true) for (const open of this.#all()) this.#reset(open, RESTORING)
  }

  replicaChanged(partition: number): void {
    this.#publisher.replicaChanged(partition)
  }

  /** Returns false if the message is not a watch message. */
  receive(message: unknown, remote: Remote): boolean {
    const isRequest = isWatchRequest(message)
    if (!isRequest && !isWatchResponse(message)) return false
    let decoded: WatchRequest | WatchResponse
    try {
      decoded = (isRequest ? watchRequests : watchResponses).decode(message)
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      const fields = { from: remote.connectionId, reason: error.message }
      remote.reportInvalid?.()
      this.#lines.write('warn', fields, 'rejected an invalid watch message')
      return true
    }
    if (decoded.kind === 'watchBatch' || decoded.kind === 'watchReset') this.#relayResponse(decoded, remote)
    else this.#onRequest(decoded, remote)
    return true
  }

  onLink({ kind, address, connectionId }: LinkEvent): void {
    if (kind === 'opened') return
    if (connectionId !== undefined) {
      for (const open of this.#connections.get(connectionId)?.values() ?? []) this.#drop(open)
      return
    }
    for (const open of this.#all()) {
      if (open.remote.address === address) this.#drop(open)
      else if (!(open.target instanceof Subscriber) && open.target.to === address)
        this.#reset(open, 'the relay cannot reach the node either')
    }
  }

  /** Resets all streams, and refuses new ones. */
  stop(): void {
    this.#stopped = true
    for (const open of this.#all()) this.#reset(open, 'the node has stopped')
  }

  #all(): OpenStream[] {
    return [...this.#connections.values()].flatMap(streams => [...streams.values()])
  }

  #onRequest(request: WatchRequest, remote: Remote): void {
    const refusal = this.#gate.check(remote, request)
    if (refusal !== undefined) return this.#forbid(remote, request.stream, refusal)
    const open = this.#connections.get(remote.connectionId)?.get(request.stream)
    if (request.kind === 'watchOpen') {
      if (open === undefined) this.#open(request, remote)
    } else if (request.kind === 'watchClose') {
      if (open !== undefined) this.#drop(open)
    } else if (open === undefined) this.#refuse(remote, request.stream, 'the node does not know the stream')
    else this.#update(open, request)
  }

  #open(request: WatchOpen, remote: Remote): void {
    const { clock, transport } = this.#components.environment
    const { relayTo, ...forwarded } = request
    const { stream: id, prefix, onlyPartition, heartbeatMs } = request
    const partitionCount = onlyPartition === undefined ? (this.#cluster?.partitions ?? 0) : 1
    const bytes = STREAM_BYTES.fixed + prefix.length + STREAM_BYTES.perPartition * partitionCount
    const refusal = this.#refusalOf(request, bytes)
    if (refusal !== undefined) return this.#refuse(remote, id, refusal)
    const target =
      relayTo === undefined
        ? this.#subscriberOf(request, remote, partitionCount)
        : { to: relayTo, id: ++this.#lastRelayId }
    const open: OpenStream = { id, remote, heartbeatMs, bytes, target, heardAt: clock.now(), nextNumber: 1 }
    this.#connections.getOrInsert(remote.connectionId, new Map()).set(id, open)
    this.#bytes += bytes
    this.#scheduleSweep()
    if (target instanceof Subscriber) {
      this.#publisher.add(target)
      this.#subscribe(open, target, request)
    } else {
      this.#relayed.set(target.id, open)
      // A transport that backs off after a failed connection attempt would drop the message silently.
      transport.connect(target.to)
      this.#forward(target, forwarded)
    }
  }

  #subscriberOf(
    { stream: id, prefix, onlyPartition, wakes }: WatchOpen,
    remote: Remote,
    partitionCount: number
  ): Subscriber {
    // The watch may have to resume at a replica whose log is shorter than the one here.
    const progressEntries = Math.min(this.#options.logEntriesMax ?? Infinity, LOG_ENTRIES.min) * PROGRESS_SHARE
    const [firstPartition, hasWakes] = [onlyPartition ?? 0, wakes === true]
    const stream = new NodeStream({ id, prefix, firstPartition, partitionCount, progressEntries, hasWakes })
    const subscriber = new Subscriber(stream, remote, onlyPartition)
    if (hasWakes)
      subscriber.worker = new StreamWorker(queueOfKey(prefix)!.toString(), this.#cluster!, wake => {
        stream.wake(wake)
        this.#publisher.serve(subscriber)
      })
    return subscriber
  }

  #refusalOf({ cluster, relayTo, prefix, wakes }: WatchOpen, bytes: number): string | undefined {
    if (this.#stopped) return 'the node has stopped'
    if (this.#cluster === undefined) return 'the node is not a member of a cluster yet'
    if (cluster !== this.#cluster.number) return 'the node belongs to another cluster'
    if (this.#cluster.isRestoring === true) return RESTORING
    if (wakes === true && !isNewsPrefix(prefix)) return 'only the workers of a queue can be woken'
    if (relayTo !== undefined && !this.#cluster.members.has(relayTo)) return `${relayTo} is not a member`
    if (this.#bytes > 0 && this.#bytes + bytes > this.#options.bytesMax)
      return `the node is overloaded: its watch streams already take ${this.#bytes} bytes`
    return undefined
  }

  #update(open: OpenStream, request: WatchUpdate): void {
    const { target } = open
    open.heardAt = this.#components.environment.clock.now()
    if (!(target instanceof Subscriber)) return this.#forward(target, request)
    if (request.number < open.nextNumber) return
    if (request.number > open.nextNumber++) return this.#reset(open, 'a message from the client was lost')
    if (request.heartbeat === true) {
      target.stream.heartbeat()
      this.#publisher.audit(open.heartbeatMs * AUDIT_SHARE)
    }
    if (request.worker !== undefined && target.worker !== undefined)
      this.#dispatcher.report(target.worker, request.worker)
    this.#subscribe(open, target, request)
  }

  #subscribe(
    open: OpenStream,
    subscriber: Subscriber,
    { credit, partitions, positions }: WatchOpen | WatchUpdate
  ): void {
    const { stream } = subscriber
    const isValid =
      positions.length === partitions.length &&
      partitions.every((partition, index) => stream.subscribe(partition, positions[index]!))
    if (!isValid) return this.#reset(open, 'the subscription is invalid')
    stream.grant(credit)
    if (partitions.length > 0) this.#publisher.subscribe(subscriber, partitions)
    this.#publisher.serve(subscriber)
  }

  #forward({ to, id }: { readonly to: Address; readonly id: number }, request: WatchRequest): void {
    const message = watchRequests.encode({ ...request, stream: id })
    this.#components.environment.transport.send(to, CHANNELS.client, message, id)
  }

  #relayResponse(response: WatchResponse, from: Remote): void {
    const open = this.#relayed.get(response.stream)
    if (open === undefined || open.target instanceof Subscriber || open.target.to !== from.address) return
    if (response.kind === 'watchReset') return this.#reset(open, response.reason)
    const { budget } = this.#components
    const bytes = response.entries.length
    if (bytes > 0 && !budget.fits(open.remote, bytes)) return this.#reset(open, 'the relay is overloaded')
    budget.add(open.remote, bytes)
    open.remote.reply(watchResponses.encode({ ...response, stream: open.id }), open.id)
  }

  #refuse(remote: Remote, stream: number, reason: string): void {
    remote.reply(watchResponses.encode({ kind: 'watchReset', stream, reason }), stream)
  }

  /** Ends the client's watch. After a reset, it would subscribe again. */
  #forbid(remote: Remote, stream: number, error: AccessRefusal): void {
    const empty = { number: 0, segments: [], entries: new Uint8Array(0), released: [] }
    remote.reply(watchResponses.encode({ kind: 'watchBatch', stream, ...empty, error }), stream)
  }

  #reset(open: OpenStream, reason: string): void {
    this.#drop(open)
    this.#refuse(open.remote, open.id, reason)
  }

  #drop({ id, remote, bytes, target }: OpenStream): void {
    const streams = this.#connections.get(remote.connectionId)!
    streams.delete(id)
    if (streams.size === 0) this.#connections.delete(remote.connectionId)
    this.#bytes -= bytes
    if (target instanceof Subscriber) this.#publisher.remove(target)
    else {
      this.#relayed.delete(target.id)
      this.#forward(target, { kind: 'watchClose', stream: id })
    }
    if (this.#connections.size > 0) return
    this.#sweepTimer.cancel()
  }

  #scheduleSweep(): void {
    this.#sweepTimer.fireBy(this.#components.environment.clock.now() + EXPIRY_GRACE_MS)
  }

  #sweep(): void {
    for (const open of this.#all())
      if (this.#sweepTimer.elapsedMs(open.heardAt) > 2 * open.heartbeatMs + EXPIRY_GRACE_MS)
        this.#reset(open, 'the client sent no heartbeats')
    if (this.#connections.size > 0) this.#scheduleSweep()
  }
}
