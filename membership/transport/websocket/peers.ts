/**
 * Manages the connections to all peers: dials, accepts, and closes redundant connections.
 *
 * `link-table.ts` decides which connection is kept when two processes dial each other. `dial-policy.ts` decides when to
 * dial which address.
 *
 * Owns every connection.
 */
import type { WebSocket } from 'ws'
import { ADVICE } from '../../base/advice.ts'
import { FULL_STOP_STEPS } from '../../base/versions.ts'
import {
  type Address,
  type CancelTimer,
  type Channel,
  CHANNELS,
  type Clock,
  type LinkEvent
} from '../../environment/environment.ts'
import { bindContext } from '../../environment/async-context.ts'
import { onNextTurn } from '../../environment/system.ts'
import { isAddress } from '../../environment/address.ts'
import { LogThrottle } from '../../environment/log-throttle.ts'
import type { Authenticator } from '../access/authenticator.ts'
import { StallClock } from './stall-clock.ts'
import { PING_TICKS, STALL_TICKS } from './stall-detector.ts'
import { InboundBudget, OutboundBudget } from './client-memory.ts'
import {
  type AcceptedFrom,
  Connection,
  type ConnectionEnd,
  type ConnectionOrigin,
  type ConnectionOwner
} from './connection.ts'
import { dial, dialObstacle, type DialOptions } from './dial.ts'
import { dialFailure } from './dial-failure.ts'
import { DialPolicy } from './dial-policy.ts'
import { ExpectedPeers } from './expected-peers.ts'
import { FlushSchedule } from './flush-schedule.ts'
import type { Hello, MoveFrame } from './hello.ts'
import { type Link, LinkTable } from './link-table.ts'
import { linger } from './linger.ts'
import { SendQueue } from '../framing/send-queue.ts'
import { SocketSwitch } from './socket-switch.ts'
import { TrafficCounter } from './traffic.ts'
import { setIoTimeout } from '../../environment/io-timeout.ts'
import type { WebSocketSettings } from './options.ts'

/** Number of liveness sweeps per silence timeout. */
export const SWEEPS_PER_SILENCE = 3

/**
 * After this time a pending attempt no longer counts against `dialsMax`. Otherwise a few unresponsive hosts would block
 * all other attempts.
 */
const DIAL_SLOT_MS = 250

/** Interval between retries of the TCP connection within one attempt. */
const DIAL_RETRY_MS = 400

/** Version mismatches are logged again after this time, and only so many within it. */
const MISMATCH_LOG_INTERVAL_MS = 60_000
const MISMATCHES_LOGGED_MAX = 16

const clientName = (connection: Connection): string => `client#${connection.id}`

export interface PeersCallbacks {
  /** This transport's own address; undefined if it does not listen, or has not started to. */
  address(): Address | undefined
  emit(event: LinkEvent): void
  message(connection: Connection, channel: Channel, message: unknown): void
}

export class Peers implements ConnectionOwner {
  readonly authenticator: Authenticator
  readonly clock: Clock
  readonly stallClock: StallClock
  readonly helloTimeoutMs: number
  readonly queueBytesMax: number
  readonly frameBytesMax: number
  readonly clientHeapBytesMax: number
  readonly inbound: InboundBudget
  readonly outbound: OutboundBudget
  readonly sent = new TrafficCounter()
  readonly received = new TrafficCounter()
  /** A socket outlives the request that needed it, and must not pass that request's async context to receivers. */
  readonly #openSocket = bindContext(dial)
  readonly #settings: WebSocketSettings
  readonly #callbacks: PeersCallbacks
  readonly #lines: LogThrottle
  readonly #run: string
  readonly #links = new LinkTable()
  /** All connections that are not closed yet, in any state. */
  readonly #connections = new Set<Connection>()
  /** Open connections of peers that do not listen. */
  readonly #clients = new Set<Connection>()
  /** The connections that may stall. A member has many others, which are idle or carry only lone frames. */
  readonly #checked = new Set<Connection>()
  #connectionIds = 0
  readonly #dials: DialPolicy
  /** The attempts that count against `dialsMax`, each with its timer of DIAL_SLOT_MS. */
  readonly #dialling = new Map<Connection, CancelTimer>()
  readonly #expected: ExpectedPeers
  /** See `Transport.onWork`. */
  onWork: (() => void) | undefined
  readonly #flushes = new FlushSchedule()
  readonly #socketSwitch: SocketSwitch
  #dialledSockets = 0
  #mismatches = { logged: new Set<string>(), endMs: -Infinity }
  #closed = false
  /** During a graceful close: the connections whose peers are still reading their last responses. */
  readonly #lingering = new Set<Connection>()
  #onLingerEnd: () => void = () => {}

  constructor(settings: WebSocketSettings, authenticator: Authenticator, callbacks: PeersCallbacks) {
    this.authenticator = authenticator
    this.#settings = settings
    this.#callbacks = callbacks
    this.#lines = new LogThrottle(settings)
    this.clock = settings.clock
    this.stallClock = new StallClock(settings.clock, settings.answerTimeoutMs / STALL_TICKS)
    this.helloTimeoutMs = settings.helloTimeoutMs
    this.queueBytesMax = settings.queueBytesMax
    this.frameBytesMax = settings.frameBytesMax
    this.clientHeapBytesMax = settings.guards.clientHeapBytesMax
    this.inbound = new InboundBudget(settings.clock, settings.inboundBytesMax, settings.frameBytesMax)
    this.outbound = new OutboundBudget(this.#clients, settings.outboundBytesMax)
    this.#dials = new DialPolicy(settings.dialsMax, settings.redialDelayMs)
    this.#expected = new ExpectedPeers(settings.clock, address => {
      if (!this.#closed && this.#links.get(address)?.waiting !== undefined) this.#dial(address)
    })
    this.#run = settings.random.id()
    this.#socketSwitch = new SocketSwitch({
      address: () => callbacks.address(),
      dial: (connection, to) => this.#attempt(to, { dialled: to, switches: connection }),
      forget: attempt => {
        this.#connections.delete(attempt)
      }
    })
    authenticator.onAudit(() => this.#audit())
  }

  get address(): Address | undefined {
    return this.#callbacks.address()
  }

  get anonymousConnections(): number {
    const { anonymous } = this.authenticator
    return [...this.#connections].filter(({ isOpen, authentication }) => isOpen && authentication === anonymous).length
  }

  /**
   * Closes the connections whose credentials have lapsed. After a change of the secrets, connections between nodes are
   * switched, so that they are proved with the new secret before the old secret is removed.
   */
  #audit(): void {
    const { authenticator } = this
    for (const connection of this.#connections) {
      const { authentication } = connection
      if (authentication === undefined || connection.isClosed) continue
      const lapse = authenticator.lapseOf(authentication)
      if (lapse !== undefined) {
        this.#settings.log.info(
          { action: 'disconnect', token: lapse.token, caller: connection.caller },
          `closed a connection: ${lapse.reason}`
        )
        connection.terminate()
      } else if (this.#hasOldProof(connection)) this.#socketSwitch.onStalled(connection)
    }
  }

  /** True for an open connection to a node that was proved before the secrets last changed. */
  #hasOldProof({ isOpen, hello, authentication }: Connection): boolean {
    const secrets = isOpen && hello?.address !== undefined ? authentication?.secrets : undefined
    return secrets !== undefined && secrets !== this.authenticator.settings.keyring!.secrets
  }

  get hasOldProofs(): boolean {
    return [...this.#connections].some(connection => this.#hasOldProof(connection))
  }

  queuedBytes(to: Address): number {
    const link = this.#links.get(to)
    return (link?.open[0] ?? link?.dial)?.queuedBytes ?? link?.waiting?.bytes ?? 0
  }

  /** See `Transport.sinceProgressMs`. */
  sinceProgressMs(peer: Address): number {
    const open = this.#links.get(peer)?.open ?? []
    return this.clock.now() - Math.max(...open.map(({ progressAt }) => progressAt))
  }

  /** See `Transport.dialObstacle`. */
  dialObstacle(to: Address): string | undefined {
    return this.#links.get(to)?.dial?.isConnected === false ? dialObstacle(to) : undefined
  }

  /**
   * Sends a message, and connects first if necessary.
   * @returns false if the message was dropped because the queue is full
   */
  send(to: Address, channel: Channel, bytes: Uint8Array, stream: number): boolean {
    const link = this.#links.get(to)
    const connection = link?.open[0] ?? link?.dial ?? this.#queueFor(to, channel)
    if (connection === undefined) return true
    return connection instanceof SendQueue
      ? connection.push(channel, bytes, stream)
      : connection.send(channel, bytes, stream)
  }

  isBusy(to: Address, channel: Channel, stream: number): boolean {
    const link = this.#links.get(to)
    return ((link?.open[0] ?? link?.dial)?.queue ?? link?.waiting)?.isBusy(channel, stream) === true
  }

  connect(to: Address): void {
    const link = this.#links.get(to)
    if (link === undefined || (link.open.length === 0 && link.dial === undefined)) this.#dial(to)
  }

  /** True if the open connection to the address of `own` leads to another process that advertises that address. */
  hasReachedTwinOf(own: Peers): boolean {
    const hello = this.#links.get(own.address!)?.open[0]?.hello
    return hello !== undefined && hello.address === own.address && hello.run !== own.#run
  }

  /** See `Transport.flushNow`. */
  flushNow(): void {
    this.#flushes.flush()
  }

  /** See `Transport.expect`. */
  expect(from: readonly Address[]): void {
    for (const address of from) if (this.#links.get(address) === undefined) this.#expected.add(address)
  }

  /** Number of open sockets that this side dialled. */
  get dialledSockets(): number {
    return this.#dialledSockets
  }

  /** Adds a WebSocket that this side accepted. */
  accept(socket: WebSocket, accepted: AcceptedFrom): void {
    this.#track({ accepted }).attach(socket)
  }

  #track(origin: ConnectionOrigin): Connection {
    const connection = new Connection(++this.#connectionIds, this, origin)
    this.#connections.add(connection)
    return connection
  }

  #attempt(to: Address, origin: ConnectionOrigin): Connection {
    const { clock, connectTimeoutMs, frameBytesMax, tls } = this.#settings
    const connection = this.#track(origin)
    const role =
      this.#callbacks.address() !== undefined ? 'member' : origin.switches !== undefined ? 'migration' : 'client'
    const handshakeTimeoutMs = connectTimeoutMs * this.#dials.timeoutFactor(to)
    const options: DialOptions = {
      clock,
      connectTimeoutMs,
      handshakeTimeoutMs,
      retryMs: DIAL_RETRY_MS,
      role,
      frameBytesMax,
      tls
    }
    connection.dial(to, (target, { connected, failed }) =>
      this.#openSocket(target, options, {
        connected: socket => {
          this.#dialledSockets++
          socket.once('close', () => {
            this.#dialledSockets--
          })
          connected(socket)
        },
        failed
      })
    )
    return connection
  }

  /**
   * Checks for stalled connections, and starts switching them.
   * @returns the maximum number of ticks until the next check
   */
  checkStalls(): number {
    const { now } = this.stallClock
    const pingsWhenIdle = this.#callbacks.address() === undefined
    let ticksUntilCheck = PING_TICKS
    for (const connection of this.#checked) if (!connection.needsChecks) this.#checked.delete(connection)
    for (const connection of pingsWhenIdle ? this.#connections : this.#checked) {
      if (connection.checkStall(now, pingsWhenIdle)) this.#socketSwitch.onStalled(connection)
      ticksUntilCheck = Math.min(ticksUntilCheck, connection.ticksUntilCheck(now, pingsWhenIdle))
    }
    this.#socketSwitch.tick()
    return this.#socketSwitch.isIdle ? ticksUntilCheck : 1
  }

  /** Pings idle connections, and closes connections that have been silent for too long. */
  sweep(): void {
    for (const connection of this.#connections) {
      if (!connection.isOpen) continue
      // Counts sweeps, not elapsed time, so that a process that was suspended does not close its connections.
      connection.silentSweeps++
      if (connection.silentSweeps > SWEEPS_PER_SILENCE) connection.fail('silent for too long')
      // Busy connections need no ping, because any traffic is a sign of life.
      else if (connection.silentSweeps > 1) connection.ping()
    }
  }

  /** Closes every connection gracefully. Resolves once the peers have read their responses or have stalled. */
  async closeGracefully(): Promise<void> {
    this.#closed = true
    for (const connection of this.#connections) if (connection.closeGracefully()) this.#lingering.add(connection)
    if (this.#lingering.size > 0) {
      await new Promise<void>(resolve => {
        const unread = (): number =>
          [...this.#lingering].reduce((sum, connection) => sum + connection.unreadEstimate, 0)
        const cancel = linger(this.clock, unread, resolve)
        this.#onLingerEnd = () => {
          cancel()
          resolve()
        }
      })
    }
    this.close()
  }

  /** Closes every connection at once. */
  close(): void {
    this.#closed = true
    for (const connection of this.#connections) connection.terminate()
    this.#expected.clear()
    this.#links.clear()
    this.#clients.clear()
  }

  /**
   * Returns the queue for an address without a connection: the queue of a new attempt, or of a waiting attempt.
   * Undefined if the message must be dropped.
   */
  #queueFor(to: Address, channel: Channel): Connection | SendQueue | undefined {
    const urgent = channel === CHANNELS.membership
    if (this.#dials.isBackingOff(this.#settings.clock.now(), to, urgent)) return undefined
    const isExpected = this.#expected.has(to)
    if (urgent || (isExpected && channel === CHANNELS.client)) return this.#dial(to)
    const waiting = this.#links.get(to)?.waiting
    if (waiting !== undefined) return waiting
    if (!isExpected) {
      if (this.#dials.hasFreeSlot) return this.#dial(to)
      this.#dials.enqueue(to, this.#callbacks.address())
    }
    return (this.#links.getOrCreate(to).waiting = new SendQueue(
      this.#settings.queueBytesMax,
      this.#settings.frameBytesMax
    ))
  }

  #dialEnded(connection: Connection): void {
    const cancel = this.#dialling.get(connection)
    if (cancel === undefined) return
    cancel()
    this.#dialling.delete(connection)
    this.#dials.ended()
    this.#dialNext()
  }

  /** Starts as many waiting attempts as are allowed. */
  #dialNext(): void {
    while (!this.#closed) {
      const to = this.#dials.next()
      if (to === undefined) return
      // If the peer has dialled this process in the meantime, no attempt is needed.
      if (this.#links.get(to)?.waiting !== undefined) this.#dial(to)
    }
  }

  #dial(to: Address): Connection | undefined {
    if (!isAddress(to)) {
      // Addresses may come from messages. An invalid address is treated as unreachable.
      this.#settings.log.warn(
        { to, next: 'check the seeds of this node and the advertised addresses of the other nodes' },
        'cannot dial an invalid address'
      )
      onNextTurn(() => {
        if (!this.#closed) this.#callbacks.emit({ kind: 'unreachable', address: to })
      })
      return undefined
    }
    this.#expected.delete(to)
    const connection = this.#attempt(to, { dialled: to, key: this.#settings.random.id() })
    this.#socketSwitch.add(connection)
    const link = this.#links.getOrCreate(to)
    link.dial = connection
    link.waiting?.drainInto(connection.queue)
    link.waiting = undefined
    this.#dialling.set(
      connection,
      setIoTimeout(this.#settings.clock, DIAL_SLOT_MS, () => {
        this.#dialEnded(connection)
      })
    )
    this.#dials.started()
    return connection
  }

  // Connection events

  hello({ dialled, key, switches }: Connection): Hello {
    const connection = dialled === undefined ? undefined : (switches?.key ?? key)
    return { address: this.#callbacks.address(), run: this.#run, connection, received: switches?.received }
  }

  onHello(connection: Connection, hello: Hello): void {
    // A DNS name for the whole cluster also resolves to this process. That is not an error.
    if (hello.run === this.#run) {
      for (const dial of this.#connections)
        if (dial.dialled !== undefined && dial.key === hello.connection) dial.isToSelf = true
      return connection.terminate()
    }
    if (connection.switches !== undefined) return this.#socketSwitch.onResponse(connection, hello)
    const dialled = connection.dialled
    if (dialled === undefined) {
      if (hello.received !== undefined) return this.#socketSwitch.onOffer(connection, hello)
      connection.key = hello.connection
    }
    this.#dialEnded(connection)
    if (dialled === undefined && hello.address === undefined) {
      connection.sendHello()
      connection.open()
      this.#socketSwitch.add(connection)
      this.#clients.add(connection)
      this.#callbacks.emit({ kind: 'opened', address: clientName(connection), connectionId: connection.id })
      return
    }
    const decision =
      dialled === undefined
        ? this.#links.decideAccepted(connection, hello.address!, this.#callbacks.address())
        : this.#links.decideDialled(connection, hello.address, this.#callbacks.address())
    switch (decision.kind) {
      case 'refuse':
        connection.fail(decision.reason)
        return
      case 'defer': {
        const link = this.#links.getOrCreate(hello.address!)
        link.deferred?.terminate()
        link.deferred = connection
        return
      }
      case 'alias':
        // A connection to this process already exists under another address.
        connection.queue.drainInto(decision.existing.queue)
        this.#addToLink(this.#links.getOrCreate(dialled!), connection, decision.existing)
        connection.terminate()
        this.scheduleFlush(decision.existing)
        return
      case 'open':
        for (const old of decision.replaced) {
          this.#unlink(old)
          old.terminate()
        }
        this.#open(connection, hello.address!, decision.superseded)
    }
  }

  #open(connection: Connection, address: Address, superseded: Connection | undefined): void {
    superseded?.queue.drainInto(connection.queue)
    if (connection.dialled === undefined) connection.sendHello()
    connection.open()
    this.#socketSwitch.add(connection)
    this.#addToLink(this.#links.getOrCreate(address), superseded ?? connection, connection)
    if (connection.dialled !== undefined && connection.dialled !== address)
      this.#addToLink(this.#links.getOrCreate(connection.dialled), connection, connection)
    superseded?.terminate()
  }

  /** Adds an open connection to a link. `dial` is the attempt that produced it, or that it makes redundant. */
  #addToLink(link: Link, dial: Connection, connection: Connection): void {
    if (link.dial === dial) link.dial = undefined
    link.deferred?.terminate()
    link.deferred = undefined
    this.#dials.reached(link.address)
    this.#expected.delete(link.address)
    connection.addresses.add(link.address)
    if (link.waiting !== undefined) {
      link.waiting.drainInto(connection.queue)
      link.waiting = undefined
      this.scheduleFlush(connection)
    }
    if (link.open.includes(connection)) return
    link.open.push(connection)
    if (link.open.length === 1) this.#callbacks.emit({ kind: 'opened', address: link.address })
  }

  /** Removes a connection from all its links. */
  #unlink(connection: Connection): void {
    for (const address of connection.addresses) {
      const link = this.#links.getOrCreate(address)
      link.open = link.open.filter(other => other !== connection)
      if (link.open.length === 0) this.#callbacks.emit({ kind: 'closed', address })
      this.#links.forgetIfUnused(link)
    }
    connection.addresses.clear()
  }

  onMove(connection: Connection, move: MoveFrame): void {
    this.#socketSwitch.onMove(connection, move)
  }

  onRecovered(connection: Connection): void {
    this.#socketSwitch.onRecovered(connection)
  }

  mayMove(connection: Connection): boolean {
    return !this.#closed && this.#socketSwitch.mayMove(connection)
  }

  onMessage(connection: Connection, channel: Channel, message: unknown): void {
    this.#callbacks.message(connection, channel, message)
  }

  onReplyDropped(connection: Connection, bytes: number): void {
    const { hello, id, queuedBytes } = connection
    this.#lines.write(
      'warn',
      { to: hello?.address ?? clientName(connection), connection: id, bytes, queuedBytes, next: ADVICE.overloaded },
      'dropped a reply: too many bytes are queued for this peer'
    )
  }

  onEnd(connection: Connection, end: ConnectionEnd): void {
    this.#connections.delete(connection)
    if (this.#lingering.delete(connection) && this.#lingering.size === 0) this.#onLingerEnd()
    if (this.#closed) return
    this.#socketSwitch.onEnd(connection)
    if (connection.switches !== undefined) return
    this.#dialEnded(connection)
    if (connection.isStranger && end.isFailure && !end.isOtherVersion) {
      this.authenticator.refusals.add(
        undefined,
        { caller: connection.caller },
        `closed a connection that was not authenticated: ${end.reason}`
      )
    } else if (end.isFailure && !(end.isOtherVersion && this.#wasMismatchLogged(connection, end)))
      this.#settings.log.warn(
        {
          peer: connection.caller,
          reason: end.reason,
          next: end.isOtherVersion
            ? FULL_STOP_STEPS
            : 'no action needed unless this recurs: the node reconnects on demand'
        },
        'closed a connection'
      )
    this.#unlink(connection)
    if (this.#clients.delete(connection))
      this.#callbacks.emit({ kind: 'closed', address: clientName(connection), connectionId: connection.id })
    const address = connection.dialled ?? connection.hello?.address
    const link = address === undefined ? undefined : this.#links.get(address)
    if (link === undefined) return
    if (link.deferred === connection) link.deferred = undefined
    if (link.dial === connection) this.#dialFailed(link, connection, end)
    this.#links.forgetIfUnused(link)
  }

  /** Both sides keep dialling each other, so the same version mismatch is logged only once per interval. */
  #wasMismatchLogged({ dialled = '' }: Connection, { reason = '' }: ConnectionEnd): boolean {
    const now = this.clock.now()
    if (now >= this.#mismatches.endMs) this.#mismatches = { logged: new Set(), endMs: now + MISMATCH_LOG_INTERVAL_MS }
    const { logged } = this.#mismatches
    const key = `${dialled} ${reason}`
    if (logged.has(key) || logged.size >= MISMATCHES_LOGGED_MAX) return true
    logged.add(key)
    return false
  }

  #dialFailed(link: Link, connection: Connection, end: ConnectionEnd): void {
    link.dial = undefined
    const deferred = link.deferred
    if (deferred !== undefined) {
      link.deferred = undefined
      this.#open(deferred, link.address, connection)
      return
    }
    if (link.open.length > 0) return
    this.#settings.log.debug({ to: link.address, code: end.code, reason: end.reason }, 'cannot connect')
    if (end.isDenied && this.address !== undefined)
      this.authenticator.refusals.add(undefined, { peer: link.address }, `${link.address} ${end.reason}`)
    this.#dials.failed(this.#settings.clock.now(), link.address, connection.isConnected)
    const kind = end.code === 'ECONNREFUSED' ? 'refused' : 'unreachable'
    // If this side has sent a frame, the TLS and WebSocket handshakes succeeded, so the peer has exited since then.
    const failure = connection.hasSentFrame ? {} : dialFailure(this.#settings.tls !== undefined, end.code, end.reason)
    this.#callbacks.emit({
      kind,
      address: link.address,
      ...(end.isDenied ? { reason: end.reason!, isDenied: true } : failure),
      ...(end.isOtherVersion ? { otherVersion: `${end.reason!}: ${FULL_STOP_STEPS}` } : {}),
      ...(connection.isToSelf ? { isSelf: true } : {})
    })
  }

  scheduleChecks(connection: Connection): void {
    this.#checked.add(connection)
  }

  scheduleFlush(connection: Connection): void {
    this.#flushes.add(connection)
  }
}
