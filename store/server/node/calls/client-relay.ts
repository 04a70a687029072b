/**
 * Relays a client's request to a leader that the client cannot reach, and relays the response back.
 *
 * The client lists the addresses that it cannot reach. If the leader is at such an address, this node forwards the
 * request instead of redirecting the client. The forwarded request omits the list, so it is never forwarded again: a
 * request takes at most two hops and cannot loop. If leadership has moved, the response may name a second leader that
 * the client cannot reach. The node tries that leader too, but no third.
 *
 * A write keeps its operation ID, so it takes effect once however often it is sent and by whichever route (rule S9). If
 * the response is lost or late, the error is indefinite, unless the request certainly never left this node.
 *
 * Like a client, the relay checks on a request that takes long, and keeps waiting while the leader is working on it,
 * or while the check may be queued, because data is moving or the leader responds to other messages.
 *
 * Owns the forwarded requests and their timers.
 */
import type { Configuration } from '../../../../membership/model/index.ts'
import {
  type Address,
  type CancelTimer,
  CHANNELS,
  type Clock,
  type LinkEvent,
  type LinkProgress,
  RENEWAL_STREAM,
  setIoTimeout,
  type Transport
} from '../../../../membership/environment/index.ts'
import { isSmall, ORDERED_STREAM } from '../../../protocol/bundles.ts'
import { type ClientRequest, type NodeResponse, stepsBytes } from '../../../protocol/client-messages.ts'
import { decodeResponse, encodeRequest, requestNumberOf } from '../../../protocol/client-codec.ts'
import { isRenewal } from './renewals.ts'
import { isBeyondLimits } from './responder.ts'
import { StoreError } from '../../../base/errors.ts'
import type { ReplicaResponse, Ticket } from '../../replication/protocol/effects.ts'

/** A client's request that concerns one partition, or a node's two-phase call in the same form. */
export type PartitionRequest = Extract<ClientRequest, { readonly partition: number }>

/** A client's request that concerns one partition. Only these can be relayed. */
export type DataRequest = Exclude<PartitionRequest, { readonly kind: 'twoPhase' }>

type StatusRequest = Extract<ClientRequest, { readonly kind: 'status' }>

/** The maximum number of leaders that one request is forwarded to, one after another. */
const LEADERS_MAX = 2

export interface RelayComponents {
  readonly transport: Pick<Transport, 'send' | 'connect' | 'onLink'>
  readonly links: LinkProgress
  readonly clock: Clock
  /** Receives the response to a forwarded request. It may be a redirect to another leader. */
  readonly respond: (ticket: Ticket, response: ReplicaResponse) => void
  /** True if this node has found that a store does not respond to it either. */
  readonly isUnreachable: (address: Address) => boolean
  /** This node's epoch, for the errors that the relay creates. */
  readonly epoch: () => number
}

export interface RelayLimits {
  readonly requestsMax: number
  readonly bytesMax: number
}

interface Forwarded {
  readonly then: (response: ReplicaResponse) => void
  readonly to: Address
  readonly stream: number
  /** True for a write or a command that takes effect if the leader receives it. */
  readonly mayTakeEffect: boolean
  readonly cluster: number
  readonly waitMs: number
  /** Set for a client's request. */
  readonly ticket: Ticket | undefined
  /** True if the leader has reported the request as stalled. */
  isStalled?: boolean
  cancel: CancelTimer
}

export class Relay {
  readonly #components: RelayComponents
  readonly #limits: RelayLimits
  /** The requests that await a leader's response, by the request number that the relay gave them. */
  readonly #forwarded = new Map<number, Forwarded>()
  /** The size of the keys and values of the clients' requests in `#forwarded`. */
  #bytes = 0
  /** The relay's request number for each ticket. */
  readonly #numbers = new Map<Ticket, number>()
  #requests = 0
  #unlisten: (() => void) | undefined

  constructor(components: RelayComponents, limits: RelayLimits) {
    this.#components = components
    this.#limits = limits
  }

  /**
   * Forwards a request if `response` redirects to a leader that the client cannot reach.
   * @param forwards how often the request has already been forwarded
   * @returns false if `response` should go to the client unchanged
   */
  forward(ticket: Ticket, request: DataRequest, forwards: number, bytes: number, response: ReplicaResponse): boolean {
    const { relay, ...rest } = request
    const to = relay === undefined || forwards >= LEADERS_MAX ? undefined : targetOf(response, relay.around)
    if (to === undefined || this.#components.isUnreachable(to)) return false
    const { requestsMax, bytesMax } = this.#limits
    const isFull = this.#numbers.size >= requestsMax || (this.#bytes > 0 && this.#bytes + bytes > bytesMax)
    if (isFull && !isRenewal(request)) return false

    this.#bytes += bytes
    this.send(
      to,
      rest,
      relay!.waitMs,
      forwarded => {
        this.#numbers.delete(ticket)
        this.#bytes -= bytes
        this.#components.respond(ticket, forwarded)
      },
      ticket
    )
    return true
  }

  /** Sends a request to another node under a new number. Calls `then` once, with the response or with NOT_LEADER. */
  send(
    to: Address,
    request: DataRequest | StatusRequest,
    waitMs: number,
    then: Forwarded['then'],
    ticket?: Ticket
  ): void {
    this.#unlisten ??= this.#components.transport.onLink(event => {
      this.#onLink(event)
    })
    const number = ++this.#requests
    const mayTakeEffect = 'id' in request && request.id.base >= 0
    const { cluster } = request
    const isData = request.kind !== 'status'
    const stream =
      isData && isRenewal(request) ? RENEWAL_STREAM : isData && isOrdered(request) ? ORDERED_STREAM : number
    const forwarded: Forwarded = { then, to, stream, mayTakeEffect, cluster, waitMs, ticket, cancel: () => {} }
    this.#forwarded.set(number, forwarded)
    if (ticket !== undefined) this.#numbers.set(ticket, number)
    this.#startTimeout(number, forwarded)
    // Connect explicitly. While the transport backs off after a failed connection attempt, it drops messages.
    this.#components.transport.connect(to)
    try {
      this.#components.transport.send(to, CHANNELS.client, encodeRequest({ ...request, request: number }), stream)
    } catch (error) {
      // With field names, a request may be far larger than it was in its bundle.
      if (!isBeyondLimits(error)) throw error
      this.#giveUp(number, `the request is too large to be relayed: ${error.message}`, true)
    }
  }

  #startTimeout(number: number, forwarded: Forwarded): void {
    const { clock, links } = this.#components
    const { to, waitMs, mayTakeEffect, ticket } = forwarded
    const timeOut = (): void => {
      if (ticket !== undefined) this.#sendAbout(number, { kind: 'cancel' })
      this.#giveUp(number, 'the leader does not respond to this node either', !mayTakeEffect)
    }
    /** Waits for the second half of a timeout that began at `since`. That half is the first of the next timeout. */
    const check = (since: number): void => {
      const checkedAt = clock.now()
      forwarded.cancel = setIoTimeout(clock, waitMs / 2, () => {
        const isAlive = links.aliveAt(clock.now(), to) > since
        if (!forwarded.isStalled && isAlive) check(checkedAt)
        else timeOut()
      })
      if (!links.isReported && forwarded.stream === number) this.#probe(forwarded)
      this.#sendAbout(number, { kind: 'check', waitMs: Math.ceil(waitMs / 3) })
    }
    const startedAt = clock.now()
    forwarded.isStalled = false
    forwarded.cancel()
    forwarded.cancel = setIoTimeout(clock, waitMs / 2, () => check(startedAt))
  }

  /** Looks for progress that the transport does not report: an empty check may overtake a large request. */
  #probe({ to, cluster }: Forwarded): void {
    const { clock, links, transport } = this.#components
    links.movedAt(clock.now(), to)
    const request = ++this.#requests
    const check = encodeRequest({ kind: 'check', request, cluster, requests: [], waitMs: 1 })
    transport.send(to, CHANNELS.client, check, request)
  }

  /** Sends a check or a cancellation for a forwarded request, in that request's stream. */
  #sendAbout(
    number: number,
    message: { readonly kind: 'cancel' } | { readonly kind: 'check'; readonly waitMs: number }
  ): void {
    const { to, stream, cluster } = this.#forwarded.get(number)!
    const request = encodeRequest({ ...message, request: ++this.#requests, cluster, requests: [number] })
    this.#components.transport.send(to, CHANNELS.client, request, stream)
  }

  /** True while a client's request is waiting for a leader's response. */
  has(ticket: Ticket): boolean {
    return this.#numbers.has(ticket)
  }

  /** Passes a client's cancellation on to the leader, and stops waiting for the response. */
  cancel(ticket: Ticket): void {
    const number = this.#numbers.get(ticket)!
    this.#sendAbout(number, { kind: 'cancel' })
    this.#giveUp(number, 'the request was cancelled', false)
  }

  /** Handles a response from another node. */
  receive(message: unknown, from: Address): void {
    if ((message as { readonly kind?: unknown }).kind === 'progress') return this.#onProgress(message, from)
    const number = requestNumberOf(message)
    if (number === undefined) return
    const forwarded = this.#forwarded.get(number)
    // Ignore a response that is late, or that comes from a node that the request was not sent to.
    if (forwarded === undefined || forwarded.to !== from) return
    let decoded: NodeResponse
    try {
      decoded = decodeResponse(message)
    } catch (error) {
      if (!(error instanceof StoreError)) throw error
      this.#giveUp(number, 'the leader sent an invalid response', !forwarded.mayTakeEffect)
      return
    }
    const { request: _number, cluster: _cluster, ...response } = decoded
    // A node of another cluster has taken over the leader's address, so the request had no effect.
    if (response.kind === 'error' && response.code === 'STORE_WRONG_CLUSTER')
      this.#giveUp(number, response.message, true)
    else this.#complete(number, response as ReplicaResponse)
  }

  #onProgress(message: unknown, from: Address): void {
    if (this.#forwarded.size === 0) return
    let report: NodeResponse & { readonly kind: 'progress' }
    try {
      report = decodeResponse(message) as typeof report
    } catch (error) {
      // An invalid response extends no timeout.
      if (error instanceof StoreError) return
      throw error
    }
    const { working, stalled } = report
    if (working.length + stalled.length === 0) this.#components.links.responded(this.#components.clock.now(), from)
    for (const number of stalled) {
      const forwarded = this.#forwarded.get(number)
      if (forwarded?.to === from) forwarded.isStalled = true
    }
    for (const number of working) {
      const forwarded = this.#forwarded.get(number)
      if (forwarded?.to === from) this.#startTimeout(number, forwarded)
    }
  }

  /**
   * Fails the requests to leaders that have left the cluster. They are unlikely to respond, and will soon be replaced.
   */
  changeView(configuration: Configuration): void {
    if (this.#forwarded.size === 0) return
    const members = new Set(configuration.members.map(({ address }) => address))
    for (const [number, { to, mayTakeEffect }] of [...this.#forwarded])
      if (!members.has(to)) this.#giveUp(number, 'the leader has left the cluster', !mayTakeEffect)
  }

  #onLink({ kind, address }: LinkEvent): void {
    if (kind === 'opened') return
    for (const [number, { to, mayTakeEffect }] of [...this.#forwarded]) {
      if (to !== address) continue
      // If the connection never opened, the request never left this node. Otherwise it may have arrived.
      if (kind === 'closed') this.#giveUp(number, 'the connection to the leader was closed', !mayTakeEffect)
      else this.#giveUp(number, 'this node cannot reach the leader either', true)
    }
  }

  #giveUp(number: number, message: string, definite: boolean): void {
    this.#complete(number, { kind: 'error', code: 'NOT_LEADER', message, definite, epoch: this.#components.epoch() })
  }

  #complete(number: number, response: ReplicaResponse): void {
    const { then, cancel } = this.#forwarded.get(number)!
    this.#forwarded.delete(number)
    cancel()
    then(response)
  }

  /** Drops all forwarded requests without responding. */
  stop(): void {
    this.#unlisten?.()
    this.#unlisten = undefined
    for (const { cancel } of this.#forwarded.values()) cancel()
    this.#forwarded.clear()
    this.#numbers.clear()
    this.#bytes = 0
  }
}

/** True if the client relies on this request staying behind its earlier ones (rule S19). */
function isOrdered(request: DataRequest): boolean {
  if (request.kind === 'run') return isSmall(request.tag.length + request.input.length, 1)
  return request.kind === 'write' && isSmall(stepsBytes(request.operations), request.operations.length)
}

/**
 * The leader's address, if the response redirects to one that the client cannot reach. A node outside the group can
 * only guess. If most replicas are out of the client's reach, it picks one of those: the client has tried the others.
 */
function targetOf(response: ReplicaResponse, around: readonly Address[]): Address | undefined {
  if (
    response.kind !== 'error' ||
    !response.definite ||
    (response.code !== 'NOT_LEADER' && response.code !== 'NOT_OWNER')
  )
    return undefined
  const hints = response.hints?.map(({ address }) => address) ?? []
  const beyond = hints.filter(address => around.includes(address))
  const isGuess = response.code === 'NOT_OWNER' && 2 * beyond.length > hints.length
  return isGuess || beyond[0] === hints[0] ? beyond[0] : undefined
}

const RESPONSE_KINDS: ReadonlySet<unknown> = new Set<NodeResponse['kind']>([
  'values',
  'written',
  'ran',
  'committed',
  'done',
  'resolved',
  'page',
  'queried',
  'progress',
  'error'
])

/** True for a response to a forwarded request. Only `status` is also a kind of request. */
export function isResponse(message: unknown): boolean {
  const fields = message as { readonly kind?: unknown; readonly status?: unknown } | null | undefined
  return fields?.kind === 'status' ? fields.status !== undefined : RESPONSE_KINDS.has(fields?.kind)
}
