/**
 * The protocol core of a client. It accepts calls, has them sent to the right nodes, and settles each call exactly
 * once, by its deadline.
 *
 * `CallLimiter` decides which calls may run, `Attempts` retries them, `Router` chooses the nodes, and `ViewUpdates`
 * keeps the view of the cluster current.
 *
 * Pure: time is an argument, and randomness is injected. Requests to one node must be sent in the order of their
 * effects.
 */
import {
  type Address,
  areStaticSeeds,
  type LinkEvent,
  type LinkProgress,
  type Pauses,
  type Random
} from '../../../membership/environment/index.ts'
import type { OutgoingRequest } from '../../protocol/bundles.ts'
import type { ClientRequest, ClusterView, NodeResponse } from '../../protocol/client-messages.ts'
import { describeCluster, NO_CLUSTER } from '../../protocol/cluster/cluster-number.ts'
import { StoreError } from '../../base/errors.ts'
import { Attempts } from './attempts.ts'
import { type Blame, BLAME_BY_CODE, blamed, blameForDelay, SLOW_MS } from './blame.ts'
import type { Call, SuccessResponse } from './call.ts'
import { CallLimiter } from './call-limiter.ts'
import { Distances } from '../routing/distances.ts'
import { findRejection, Lockout } from '../routing/lockout.ts'
import { NodeHealth, type Rejection } from '../routing/node-health.ts'
import { deadlineError, describeFailures } from './deadline-error.ts'
import type { FilledCoreOptions } from '../base/options.ts'
import { Router } from '../routing/router.ts'
import { ViewUpdates } from '../routing/view-updates.ts'

export type CoreInput =
  | { readonly kind: 'submit'; readonly calls: readonly Call[] }
  | { readonly kind: 'responses'; readonly responses: readonly NodeResponse[]; readonly from: Address | undefined }
  /** An invalid message has arrived. `request` is its request number, if it has one. */
  | { readonly kind: 'invalid'; readonly request: number | undefined }
  /** The transport has refused a request, for example as too large. No part of it has left this process. */
  | { readonly kind: 'unsendable'; readonly request: number; readonly reason: string }
  | { readonly kind: 'link'; readonly event: LinkEvent }
  | { readonly kind: 'abort'; readonly calls: readonly Call[]; readonly reason: unknown }
  /**
   * If `isAwaited`, a caller is waiting for a view, so nodes are tried until one responds. Otherwise the last such
   * caller has given up.
   */
  | { readonly kind: 'refresh'; readonly isAwaited: boolean }
  /** The current addresses of seeds that are names, files or functions. */
  | { readonly kind: 'seeds'; readonly seeds: readonly Address[] }
  /** The node in this process that created the client has been closed. */
  | { readonly kind: 'nodeClosed'; readonly address: Address }
  /** The client is orphaned, and the program can no longer start its node again (orphan.ts). */
  | { readonly kind: 'abandoned' }
  /** `wakeAt` has passed. */
  | { readonly kind: 'wake' }
  | { readonly kind: 'close' }

type CoreEffect =
  | ({ readonly kind: 'send'; readonly to: Address } & OutgoingRequest)
  | { readonly kind: 'settled'; readonly call: Call; readonly response: SuccessResponse }
  | { readonly kind: 'failed'; readonly call: Call; readonly error: StoreError }
  /** A node has returned its view. `view` is the newest view that this client knows. */
  | { readonly kind: 'refreshed'; readonly view: ClusterView }
  /** A node has returned a view that this client cannot accept. */
  | { readonly kind: 'invalidView'; readonly error: unknown }
  /** The seeds will never provide a view. */
  | { readonly kind: 'gaveUp'; readonly error: StoreError }
  /** Operations without a deadline must end (lockout.ts). */
  | { readonly kind: 'lockedOut'; readonly error: StoreError }
  /** The node that created this client has stayed closed, and no other node responds. */
  | { readonly kind: 'orphaned'; readonly message: string }

/** A node whose last request timed out counts as down after this many attempt timeouts without a response. */
const SILENT_ATTEMPTS = 3

/** A wake visits every call. With many calls, wakes are at least 1 ms apart per this number, up to a limit. */
const CALLS_PER_WAKE_MS = 1000
const WAKE_INTERVAL_MS_MAX = 200

export class ClientCore {
  /** Grows whenever the cluster is found to hold up a call, which may still succeed. */
  delays = 0
  readonly #options: FilledCoreOptions
  readonly #links: LinkProgress
  readonly #pauses: Pauses
  readonly #health: NodeHealth
  readonly #router: Router
  readonly #distances: Distances
  readonly #views: ViewUpdates
  readonly #limiter: CallLimiter
  readonly #attempts: Attempts
  readonly #lockout: Lockout
  readonly #isTokenRenewable: boolean
  #effects: CoreEffect[] = []
  /** The last request number. */
  #requests = 0
  /** When the next call is due. It may be too early, but never too late. */
  #callsWakeAt = Infinity
  #earliestWakeAt = -Infinity
  /** Guards `#startWaiting` against reentry. */
  #starting = false
  #closed = false

  /**
   * @param components.seenIndexes by partition, the highest log index that earlier cores of this client have seen
   * @param components.isTokenRenewable true if each connection may have another token, so that a denial can pass
   */
  constructor(
    components: {
      readonly random: Random
      readonly links: LinkProgress
      readonly pauses: Pauses
      readonly seenIndexes: Map<number, number>
      readonly isTokenRenewable?: boolean
    },
    options: FilledCoreOptions
  ) {
    const { random, links, pauses, seenIndexes } = components
    this.#options = options
    this.#links = links
    this.#pauses = pauses
    this.#health = new NodeHealth(links)
    this.#router = new Router(this.#health)
    this.#isTokenRenewable = components.isTokenRenewable ?? false
    this.#lockout = new Lockout(this.#router, this.#health, options.deadlineMs, {
      refresh: now => this.#views.suggest(now),
      lockedOut: rejection => this.#onLockout(rejection),
      orphaned: ({ message }) => this.#effects.push({ kind: 'orphaned', message })
    })
    if (areStaticSeeds(options.seeds)) this.#router.seeds = options.seeds
    this.#limiter = new CallLimiter(options)
    const nextRequest = (): number => ++this.#requests
    const shared = { random, links, pauses, router: this.#router, health: this.#health, nextRequest }
    const send = (to: Address, message: ClientRequest, stream = message.request, load?: symbol): void => {
      this.#effects.push({ kind: 'send', to, message, stream, load })
    }
    this.#views = new ViewUpdates(shared, options, {
      send,
      hasCallsInBackoff: () => [...this.#limiter.running].some(({ state }) => state === 'backoff'),
      refreshed: () => {
        this.#effects.push({ kind: 'refreshed', view: this.#router.view! })
      },
      changed: now => {
        this.#onNewView(now)
      },
      invalidView: error => {
        this.#effects.push({ kind: 'invalidView', error })
      },
      gaveUp: error => {
        this.#effects.push({ kind: 'gaveUp', error })
      }
    })
    const distances = (this.#distances = new Distances(to => {
      // A check of no requests needs no permission, and does not count as an operation.
      const request = nextRequest()
      send(to, { kind: 'check', request, cluster: this.#router.cluster, requests: [], waitMs: 1 })
      return request
    }))
    this.#attempts = new Attempts({ ...shared, distances, clientId: random.id(), seenIndexes }, options, {
      send,
      wakeCall: (call, at) => {
        this.#wakeCall(call, at)
      },
      backedOff: (now, call) => {
        if (call.payload.kind !== 'admin') this.#views.callBackedOff(now)
        this.#limiter.backOff(call)
        this.#startWaiting(now)
      },
      suggestRefresh: (now, from) => {
        this.#views.suggest(now, from)
      },
      fail: (now, call, error) => {
        this.#fail(call, blamed(error, BLAME_BY_CODE[error.code], this.#router.cluster))
        this.#startWaiting(now)
      }
    })
  }

  get router(): Router {
    return this.#router
  }

  /** See `Distances.farthestMs`. */
  get roundTripMs(): number {
    return this.#distances.farthestMs
  }

  /** The calls that are not settled. */
  get calls(): readonly Call[] {
    return this.#limiter.all()
  }

  /** True if the transport must be told to connect before a message is sent to this address. */
  needsConnecting(address: Address): boolean {
    return this.#health.needsConnecting(address)
  }

  /** The errors that nodes have returned for view requests since the last view. */
  get rejections(): readonly StoreError[] {
    return this.#views.rejections
  }

  /** The reason why the client cannot use any node now, unless that is only an outage. */
  get rejection(): Rejection | undefined {
    return findRejection(this.#router, this.#health)
  }

  /** One sentence for each seed that is unreachable or has not responded. */
  get seedFailures(): readonly string[] {
    return describeFailures(this.#router.seeds, this.#health)
  }

  /** When the next `wake` input is due, or Infinity. It may be too early. */
  get wakeAt(): number {
    return Math.min(Math.max(this.#callsWakeAt, this.#earliestWakeAt), this.#views.wakeAt, this.#lockout.wakeAt)
  }

  /** Records a committed log position that a watch has seen. */
  observePosition(partition: number, position: number): void {
    this.#attempts.observePosition(partition, position)
  }

  /** See `Attempts.hasBase`. */
  hasBase(partition: number): boolean {
    return this.#attempts.hasBase(partition)
  }

  /** See `Attempts.isUnderway`. */
  isUnderway(call: Call): boolean {
    return this.#attempts.isUnderway(call)
  }

  /** See `Attempts.isRestoring`. */
  isRestoring(now: number): boolean {
    return this.#attempts.isRestoring(now)
  }

  /** See `CallLimiter.isCongested`. */
  isCongested(call: Call, next: Call): boolean {
    return this.#limiter.isCongested(call, next)
  }

  apply(now: number, input: CoreInput): CoreEffect[] {
    switch (input.kind) {
      case 'submit':
        for (const call of input.calls) this.#submit(now, call)
        break
      case 'responses':
        for (const response of input.responses) this.#onResponse(now, response, input.from)
        break
      case 'invalid':
        this.#onInvalid(now, input.request)
        break
      case 'unsendable':
        this.#onUnsendable(now, input.request, input.reason)
        break
      case 'link':
        this.#onLink(now, input.event)
        break
      case 'abort':
        this.#onAbort(now, input.calls, input.reason)
        break
      case 'refresh':
        if (input.isAwaited) this.#views.startAwaiting(now)
        else this.#views.stopAwaiting(now)
        break
      case 'seeds':
        this.#router.seeds = input.seeds
        this.#views.seedsChanged(now)
        break
      case 'nodeClosed':
        this.#onNodeClosed(now, input.address)
        break
      case 'abandoned':
        this.#onAbandoned()
        break
      case 'wake':
        this.#onWake(now)
        break
      case 'close':
        this.#close()
        break
    }
    if (!this.#closed) {
      if (input.kind === 'link' || input.kind === 'wake') this.#lockout.review(now)
      this.#attempts.checks.flush()
      this.#views.advance(now)
    }
    const effects = this.#effects
    this.#effects = []
    return effects
  }

  // Starting calls

  #submit(now: number, call: Call): void {
    if (call.submittedAt === -Infinity) call.submittedAt = now
    this.#attempts.submitted(call)
    if (this.#closed) return this.#fail(call, call.error('STORE_CLOSED', 'the client is closed'))
    // A worker has to tell distance from an outage (blame.ts).
    if (call.purpose === 'workerRound') this.#distances.measure(now, this.#router.replicas(call.partition))
    switch (this.#limiter.offer(now, call)) {
      case 'running':
        return this.#attempts.start(now, call)
      case 'waiting':
        call.state = 'waiting'
        return this.#wakeCall(call, call.deadline)
      case 'refused':
        return this.#fail(
          call,
          call.error(
            'STORE_OVERLOADED',
            'too many operations are queued in this client: await some before starting more'
          )
        )
    }
  }

  /** Starts waiting calls while there is room. A call that backs off immediately makes room for the next call. */
  #startWaiting(now: number): void {
    if (this.#starting) return
    this.#starting = true
    for (let call = this.#limiter.next(now); call !== undefined; call = this.#limiter.next(now))
      this.#attempts.start(now, call)
    this.#starting = false
  }

  // Responses and other events

  #onResponse(now: number, response: NodeResponse, sender: Address | undefined): void {
    if (response.kind === 'progress' && this.#distances.receive(now, response.request)) return
    const isForeign = this.#router.isForeign(response.cluster)
    if (response.kind === 'progress' && !isForeign) return this.#attempts.checks.receive(now, response, sender)
    const from = this.#targetOf(response.request)
    if (from !== undefined && isForeign) {
      const message = `no node of this client's cluster was found: ${this.#wrongClusterMessage(from, response)}`
      this.#health.failed(now, from, 'foreign', undefined, { code: 'STORE_WRONG_CLUSTER', message })
      this.#lockout.review(now)
    } else if (from !== undefined) {
      this.#health.responded(now, from)
      this.#attempts.responded(from)
    } else if (sender !== undefined && !isForeign) this.#links.responded(now, sender)
    if (this.#views.receive(now, response)) return
    const attempt = this.#attempts.get(response.request)
    if (attempt === undefined) return
    const { call } = attempt
    if (call.isFollowerRead) this.#distances.readTook(now, attempt.to, now - attempt.sentAt)
    if (isForeign)
      return this.#attempts.rejectedByOtherCluster(now, attempt, {
        ...response,
        message: this.#wrongClusterMessage(attempt.to, response)
      })
    if (call.accepts(response) && (response.cluster !== NO_CLUSTER || response.kind === 'status')) {
      this.#attempts.succeeded(attempt, response)
      this.#limiter.answered(now, call)
      const rollback = this.#attempts.rollbackIn(call, response)
      if (rollback === undefined) this.#settle(call, response)
      else this.#fail(call, rollback)
      return this.#startWaiting(now)
    }
    if (response.kind === 'error') this.#attempts.rejected(now, attempt, response)
    else this.#onInvalid(now, response.request)
  }

  #wrongClusterMessage(address: Address, response: NodeResponse): string {
    const what =
      response.kind === 'error' && response.code === 'STORE_WRONG_CLUSTER'
        ? response.message
        : `the node at ${address} belongs to another cluster`
    return `${what}; this client belongs to ${describeCluster(this.#router.view!)}`
  }

  /** Returns the node that a request was sent to, if its response is still expected. */
  #targetOf(request: number): Address | undefined {
    return this.#views.targetOf(request) ?? this.#attempts.get(request)?.to ?? this.#attempts.probeTarget(request)
  }

  #onInvalid(now: number, request: number | undefined): void {
    if (request === undefined || this.#views.receiveInvalid(now, request)) return
    const attempt = this.#attempts.get(request)
    if (attempt !== undefined && !attempt.abandoned) this.#attempts.lost(now, attempt.call)
  }

  /** Fails the call as if the node had rejected it, because every retry would be refused too. */
  #onUnsendable(now: number, request: number, reason: string): void {
    const attempt = this.#attempts.get(request)
    if (attempt === undefined) return
    const message = `the request cannot be sent: ${reason}`
    const { cluster } = this.#router
    const code = 'STORE_INVALID_VALUE'
    this.#attempts.rejected(now, attempt, { kind: 'error', request, cluster, code, message, definite: true, epoch: 0 })
  }

  #onLink(now: number, event: LinkEvent): void {
    const { address } = event
    if (event.kind === 'opened') return this.#health.connected(address)
    this.#distances.forget(address)
    const rejection = rejectionOf(event)
    this.#health.failed(now, address, event.kind, event.reason, rejection)
    if (event.otherVersion !== undefined) this.#failAdminCalls(now, address, event.otherVersion)
    // The next connection may have a valid token. Only `connect` does not wait for that.
    const mayPass = event.isDenied === true && this.#isTokenRenewable && this.#router.view !== undefined
    const isFinal = rejection !== undefined && !mayPass
    this.#views.disconnected(now, address, isFinal ? new StoreError(rejection.code, rejection.message) : undefined)
    if (event.isDenied === true && isFinal) this.#failDeniedCalls(now, event)
    if (this.#attempts.disconnected(now, event)) this.#views.suggest(now)
  }

  /**
   * Fails the calls to an address that has refused this client's credentials. One such member is only avoided while
   * others may be working, because a process of another cluster may have taken over its address.
   */
  #failDeniedCalls(now: number, event: LinkEvent): void {
    const { address, reason } = event
    const others = this.#router.members.filter(member => member !== address)
    const isFinal =
      this.#router.isMember(address) &&
      (others.some(member => this.#health.isDenied(member)) ||
        others.every(member => this.#health.lastFailure(member) !== undefined))
    for (const call of [...this.#limiter.running]) {
      if (call.attempt?.to !== address || !(isFinal || call.payload.kind === 'admin')) continue
      this.#attempts.neverSent(call, address)
      this.#fail(call, call.error('STORE_UNAUTHENTICATED', `${address} ${reason}`))
    }
    this.#startWaiting(now)
  }

  /** Fails the admin requests to a node that speaks another protocol version. No other node could serve them. */
  #failAdminCalls(now: number, address: Address, otherVersion: string): void {
    for (const call of [...this.#limiter.running]) {
      const { payload } = call
      if (payload.kind === 'admin' && payload.address === address)
        this.#fail(call, call.error('STORE_NOT_SUPPORTED', `the node ${otherVersion}`))
    }
    this.#startWaiting(now)
  }

  #onNodeClosed(now: number, address: Address): void {
    const message = `the node at ${address}, which created this client, was closed, and no other node responds`
    this.#health.failed(now, address, 'closed', undefined, { code: 'STORE_CLOSED', message })
    this.#lockout.review(now)
  }

  /** A renewal that only timed out would be repeated without end. */
  #onAbandoned(): void {
    const rejection = this.rejection!
    for (const call of this.calls) if (call.isRenewal) this.#fail(call, call.error(rejection.code, rejection.message))
    this.#onLockout(rejection)
  }

  /** Fails the lookups of watches. Every other call has a deadline. */
  #onLockout({ code, message }: Rejection): void {
    for (const call of [...this.#limiter.running])
      if (call.deadline === Infinity) this.#fail(call, call.error(code, message))
    this.#effects.push({ kind: 'lockedOut', error: new StoreError(code, message) })
  }

  #onNewView(now: number): void {
    for (const call of [...this.#limiter.running]) {
      // A node that has left the cluster is unlikely to respond.
      if (call.attempt !== undefined && call.payload.kind !== 'admin' && !this.#router.isMember(call.attempt.to))
        this.#attempts.lost(now, call)
      else if (call.state === 'backoff') {
        // The new view may let a node serve the call, so retry now.
        call.backoffs = 0
        this.#wakeCall(call, now)
      }
    }
  }

  #onAbort(now: number, calls: readonly Call[], reason: unknown): void {
    for (const call of calls) {
      // A signal that is aborted after a long wait is probably the caller's own timeout.
      const hasWaited = now - (call.attempt?.sentAt ?? now) >= this.#options.attemptTimeoutMs / 4
      if (hasWaited && this.#isAtBusyNode(call)) this.#limiter.congested(call)
      if (call.state !== 'settled')
        this.#fail(call, call.error('STORE_ABORTED', 'the operation was aborted by its signal', { cause: reason }))
    }
    this.#startWaiting(now)
  }

  // Timeouts

  #onWake(now: number): void {
    this.#callsWakeAt = Infinity
    const calls = this.#limiter.all()
    this.#earliestWakeAt = now + Math.min(WAKE_INTERVAL_MS_MAX, Math.floor(calls.length / CALLS_PER_WAKE_MS))
    // Writes are resent in the order of their numbers (rule S19).
    const due = calls.filter(({ wakeAt }) => wakeAt <= now).sort((a, b) => (a.number ?? 0) - (b.number ?? 0))
    for (const call of due) if (call.state !== 'settled' && call.wakeAt <= now) this.#onCallDue(now, call)
    for (const call of calls)
      if (call.state !== 'settled' && call.wakeAt < this.#callsWakeAt) this.#callsWakeAt = call.wakeAt
    this.#startWaiting(now)
  }

  #wakeCall(call: Call, at: number): void {
    call.wakeAt = at
    if (at < this.#callsWakeAt) this.#callsWakeAt = at
  }

  /** Handles a call's deadline, the timeout of its attempt, or the end of its backoff. */
  #onCallDue(now: number, call: Call): void {
    if (now - call.submittedAt >= SLOW_MS && this.#blameForDelay(now, call) !== undefined) this.delays++
    if (now >= call.deadline && call.waitsWhileArriving) this.#attempts.checks.extendIfArriving(now, call)
    if (now >= call.deadline) {
      if (this.#isAtBusyNode(call)) this.#limiter.congested(call)
      this.#fail(call, this.deadlineError(now, call))
    } else if (call.state === 'sent') {
      if (!this.#attempts.checks.hasTimedOut(now, call.attempt!)) return
      this.#health.failed(now, call.attempt!.to, 'silent')
      this.#views.suggest(now)
      this.#attempts.lost(now, call)
    } else if (call.state === 'backoff') {
      if (this.#limiter.resume(now, call)) return this.#attempts.start(now, call)
      call.state = 'waiting'
      this.#wakeCall(call, call.deadline)
    }
  }

  /** True if a call has only ever waited at a node that is responding to other requests. */
  #isAtBusyNode({ attempt, abandoned }: Call): boolean {
    if (attempt === undefined || abandoned !== undefined) return false
    return this.#links.respondedAt(attempt.to) > attempt.sentAt
  }

  /** Returns the error that a call fails with if its deadline passes now. */
  deadlineError(now: number, call: Call): StoreError {
    const silenceMs = SILENT_ATTEMPTS * this.#options.attemptTimeoutMs
    const error = deadlineError(call, {
      now,
      router: this.#router,
      health: this.#health,
      silenceMs,
      inFlight: this.#limiter.inFlight,
      isRestoring: this.isRestoring(now)
    })
    return blamed(error, this.#blameForDelay(now, call), this.#router.cluster)
  }

  #blameForDelay(now: number, call: Call): Blame | undefined {
    const { attemptTimeoutMs } = this.#options
    return blameForDelay(call, {
      now,
      pauses: this.#pauses,
      health: this.#health,
      inFlight: this.#limiter.inFlight,
      attemptTimeoutMs,
      roundTripMs: this.roundTripMs
    })
  }

  // Settling calls

  #settle(call: Call, response: SuccessResponse): void {
    this.#end(call, true)
    this.#effects.push({ kind: 'settled', call, response })
  }

  #fail(call: Call, error: StoreError): void {
    if (call.hasOperationId && !error.definite) this.#attempts.forgetBases(call)
    this.#end(call, false)
    this.#effects.push({ kind: 'failed', call, error })
  }

  #end(call: Call, succeeded: boolean): void {
    if (call.state === 'settled') throw new Error('a call is settled once')
    call.state = 'settled'
    this.#limiter.end(call, succeeded)
    this.#attempts.end(call)
  }

  #close(): void {
    this.#closed = true
    for (const call of this.#limiter.all())
      this.#fail(call, call.error('STORE_CLOSED', 'the client was closed before the operation completed'))
    this.#views.close()
    this.#lockout.reset()
  }

  /** Throws if an invariant is broken. Tests and the simulator call this after each input. */
  checkInvariants(): void {
    this.#limiter.checkInvariants()
    this.#attempts.checkInvariants(this.#limiter.running)
    for (const call of this.#limiter.running)
      if (call.wakeAt < this.#callsWakeAt) throw new Error('client core: a call would be woken too late')
  }
}

/** Returns the rejection of a connection attempt, if it was one. */
function rejectionOf({ address, reason, otherVersion, isDenied = false }: LinkEvent): Rejection | undefined {
  if (isDenied) return { code: 'STORE_UNAUTHENTICATED', message: `${address} ${reason}` }
  return otherVersion === undefined ? undefined : { code: 'STORE_NOT_SUPPORTED', message: `${address} ${otherVersion}` }
}
