/**
 * The life cycle of a connection between two transports: the dial, authentication (../access/handshake.ts), a hello in
 * each direction, messages, and the close.
 *
 * A connection uses one WebSocket at a time (connection-socket.ts). If that stalls, the connection can move to another
 * WebSocket without losing or duplicating a frame (frame-exchange.ts). socket-switch.ts decides when to move, and
 * explains why the connection is not simply closed. peers.ts decides which connection serves which peer.
 *
 * Owns the socket and the hello timeout.
 */
import type { Duplex } from 'node:stream'
import type { WebSocket } from 'ws'
import {
  type Address,
  type CancelTimer,
  type Channel,
  CHANNELS,
  type Clock,
  type Remote
} from '../../environment/environment.ts'
import { messageOf } from '../../base/callbacks.ts'
import { onNextTurn } from '../../environment/system.ts'
import {
  type Authentication,
  type Authenticator,
  type Denial,
  hasNodeRights,
  isDenial,
  tokenNameOf
} from '../access/authenticator.ts'
import {
  AcceptorHandshake,
  decodeAccessFrame,
  DiallerHandshake,
  encodeAccessFrame,
  HANDSHAKE_BYTES_MAX,
  type HandshakeSide,
  type HandshakeStep
} from '../access/handshake.ts'
import type { SplitToken } from '../access/tokens.ts'
import { checkLength, encodeMessage } from '../framing/message-codec.ts'
import type { SendQueue } from '../framing/send-queue.ts'
import { LARGE_FRAME_BYTES } from '../framing/send-window.ts'
import type { InboundBudget, OutboundBudget } from './client-memory.ts'
import { ConnectionSocket, type SocketEvents } from './connection-socket.ts'
import { Delivery } from './delivery.ts'
import type { DialEvents } from './dial.ts'
import { BYTES_PER_PING, type FrameContext, FrameExchange } from './frame-exchange.ts'
import {
  decodeHello,
  decodeMove,
  encodeHello,
  encodeMove,
  type Hello,
  type MoveFrame,
  OtherVersionError
} from './hello.ts'
import { setIoTimeout } from '../../environment/io-timeout.ts'

/** The WebSocket close code for a protocol error (RFC 6455, §7.4.1). */
const PROTOCOL_ERROR = 1002
/** The close code for a refusal. */
const POLICY_VIOLATION = 1008
/** The time that a refused peer gets to read the reason and close the WebSocket. */
const REFUSAL_LINGER_MS = 1000

const TOO_LARGE = `sent more than ${HANDSHAKE_BYTES_MAX} bytes before its hello`

/** The services that a connection needs from its owner, and the events that it reports. */
export interface ConnectionOwner extends FrameContext {
  readonly authenticator: Authenticator
  readonly clock: Clock
  readonly helloTimeoutMs: number
  /** Maximum memory of the decoded messages of one frame from a client. */
  readonly clientHeapBytesMax: number
  readonly inbound: InboundBudget
  readonly outbound: OutboundBudget
  readonly onWork?: (() => void) | undefined
  /** Returns the hello that this side sends on a connection. */
  hello(connection: Connection): Hello
  /** The peer's hello has arrived. The owner opens the connection now or later, or closes it. */
  onHello(connection: Connection, hello: Hello): void
  /**
   * The peer moves a stalled connection to the WebSocket of this attempt.
   * @throws {TypeError} if the frame counts do not fit the stalled connection
   */
  onMove(attempt: Connection, move: MoveFrame): void
  onMessage(connection: Connection, channel: Channel, message: unknown): void
  /** The peer responds again on a connection that had stalled. */
  onRecovered(connection: Connection): void
  /**
   * Whether a connection whose WebSocket has closed may still move to another. If the move then fails, the owner calls
   * `closeIfDetached`.
   */
  mayMove(connection: Connection): boolean
  /** The connection has closed. Called once. */
  onEnd(connection: Connection, end: ConnectionEnd): void
  /** A reply of this size was dropped, because the send queue is full. */
  onReplyDropped(connection: Connection, bytes: number): void
  /** Schedules a call of `flush` for the end of this event loop turn, unless one is already scheduled. */
  scheduleFlush(connection: Connection): void
  /** Has `checkStall` called regularly, until `needsChecks` is false. */
  scheduleChecks(connection: Connection): void
}

/** Why a connection closed. */
export interface ConnectionEnd {
  /** The code of the system error, such as ECONNREFUSED. */
  code: string | undefined
  reason: string | undefined
  /** True if this side closed the connection, because the peer violated the protocol or was silent. */
  isFailure: boolean
  /** True if the peer speaks another version of the protocol. */
  isOtherVersion: boolean
  /** On the dialling side: true if one side did not accept the other's credentials. */
  isDenied: boolean
}

/** The socket of a connection that this side accepted. */
export interface AcceptedFrom {
  readonly socket: Duplex
  /** The peer's IP address and port. */
  readonly from: string | undefined
  /** Called once the peer is authenticated and has sent its hello. */
  readonly onAdmitted: (isMember: boolean) => void
}

/** Starts a dial, and returns a function that aborts it. */
type StartDial = (to: Address, events: DialEvents) => () => void

/** How a connection was started. */
export interface ConnectionOrigin {
  /** On the dialling side: the peer's address. */
  readonly dialled?: Address
  /** On the dialling side: the key of a new connection. */
  readonly key?: string
  /** On the dialling side: the stalled connection, if this is an attempt to switch it. */
  readonly switches?: Connection
  /** Set on the accepting side. */
  readonly accepted?: AcceptedFrom
}

export class Connection {
  readonly id: number
  /** The address that this side dialled; undefined on the accepting side. */
  readonly dialled: Address | undefined
  /** The peer's hello, once it has arrived. */
  hello: Hello | undefined
  /** Who the peer is. Invariant: set before `hello`. */
  authentication: Authentication | undefined

  // State that the owner maintains

  /** A random ID that only the two sides of the connection know. */
  key: string | undefined
  /** Set if this is only an attempt to switch that connection. */
  switches: Connection | undefined
  /** All addresses that are routed to this connection: the address in the hello, and any aliases that were dialled. */
  readonly addresses = new Set<Address>()
  /** The number of consecutive sweeps without received data. Any received data resets it. */
  silentSweeps = 0
  /** True if this process dialled itself under another address. */
  isToSelf = false
  isFlushScheduled = false

  readonly #owner: ConnectionOwner
  readonly #accepted: AcceptedFrom | undefined
  readonly #frames: FrameExchange
  readonly #delivery: Delivery
  readonly #remotes = new Map<Channel, Remote>()
  readonly #end: ConnectionEnd = {
    code: undefined,
    reason: undefined,
    isFailure: false,
    isOtherVersion: false,
    isDenied: false
  }
  /** Invariant: messages pass only while the connection is open, and a closed connection never opens again. */
  #state: 'handshake' | 'open' | 'closed' = 'handshake'
  /** Undefined until the TCP connection is open. */
  #socket: ConnectionSocket | undefined
  /** On the dialling side: how to dial, and the address of the current WebSocket. */
  #dialler: { readonly start: StartDial; readonly to: Address } | undefined
  #abortDial: () => void = () => {}
  #cancelHelloTimeout: CancelTimer = () => {}
  /** Undefined until the WebSocket is open and the token is known. */
  #handshake: DiallerHandshake | AcceptorHandshake | undefined
  /** The bytes that a stranger has sent. */
  #strangerBytes = 0
  /** False if the peer may use only the client channel. */
  #hasNodeRights = false
  #hasSentFrame = false
  #hasSentHello = false
  /** True if the peer's hello was adopted from another WebSocket, so that the original must be skipped. */
  #skipsHello = false
  /** True while the WebSocket is closed, but the connection may still move to another. */
  #isDetached = false
  #hasReplied = false
  /** True if the WebSocket must be closed once the queue is empty. */
  #isLingering = false
  /** True while the owner has stopped the reading. */
  #isPaused = false
  /** A WebSocket that has closed while messages from it are still waiting. */
  #closedSocket: ConnectionSocket | undefined

  constructor(id: number, owner: ConnectionOwner, { dialled, key, switches, accepted }: ConnectionOrigin = {}) {
    this.id = id
    this.dialled = dialled
    this.key = key
    this.switches = switches
    this.#owner = owner
    this.#accepted = accepted
    this.#frames = new FrameExchange(owner, {
      onFlushNeeded: () => owner.scheduleFlush(this),
      onChecksNeeded: () => owner.scheduleChecks(this),
      onRecovered: () => owner.onRecovered(this),
      onViolation: reason => this.fail(reason)
    })
    this.#delivery = new Delivery(owner.clock, {
      onMessage: (channel, message) => {
        if (!this.#hasNodeRights && channel !== CHANNELS.client) this.#refuseChannel(channel)
        else owner.onMessage(this, channel, message)
      },
      onBacklog: () => {
        this.#updateReading()
        if (this.#closedSocket !== undefined && this.#closedSocket === this.#socket) this.#onSocketClosed()
      },
      onViolation: reason => this.fail(reason)
    })
  }

  get isOpen(): boolean {
    return this.#state === 'open'
  }

  get isClosed(): boolean {
    return this.#state === 'closed'
  }

  /** True if the peer dialled a process with access control, and has not been admitted. */
  get isStranger(): boolean {
    return this.#accepted !== undefined && this.hello === undefined && this.#owner.authenticator.isEnabled
  }

  /** The peer's address, or else where it connected from, for logs. */
  get caller(): string | undefined {
    return this.hello?.address ?? this.dialled ?? this.#accepted?.from
  }

  get hasSentFrame(): boolean {
    return this.#hasSentFrame
  }

  /** True once the TCP connection has opened. */
  get isConnected(): boolean {
    return this.#socket !== undefined
  }

  get hasSentHello(): boolean {
    return this.#hasSentHello
  }

  /** True unless the peer is known to listen. */
  get #isClient(): boolean {
    return this.dialled === undefined && this.hello?.address === undefined
  }

  // Handshake

  dial(to: Address, start: StartDial): void {
    this.#dialler = { start, to }
    this.#abortDial = start(to, {
      connected: socket => {
        if (this.#state === 'closed') socket.terminate()
        this.attach(socket)
      },
      failed: error => {
        this.#end.code = error.code
        this.#end.reason ??= error.message
        this.#finishClose()
      }
    })
  }

  /** Sets the first WebSocket, which may be open already or still in its handshake. */
  attach(socket: WebSocket): void {
    this.#socket = new ConnectionSocket(socket, this.#socketEvents())
    let stream = this.#accepted?.socket
    socket.once('upgrade', response => {
      stream = response.socket
    })
    // A dialled WebSocket has its own timeout until it is open.
    this.#socket.whenOpen(() => {
      const { authenticator, address, clock, helloTimeoutMs } = this.#owner
      this.#cancelHelloTimeout = setIoTimeout(clock, helloTimeoutMs, () => {
        if (this.hello === undefined) this.fail(`no hello within ${helloTimeoutMs} ms`)
      })
      if (stream !== undefined) this.#socket?.watchChunks(stream)
      const side = { authenticator, address, socket: stream }
      if (this.dialled === undefined) this.#handshake = new AcceptorHandshake(side)
      else void this.#authenticate(side)
    })
  }

  /** Starts the handshake of the dialling side. Without a token, it does so before it returns. */
  async #authenticate(side: HandshakeSide): Promise<void> {
    const source = side.authenticator.settings.token
    let token: SplitToken | undefined
    try {
      if (source !== undefined) token = await source.read()
    } catch (error) {
      return this.#deny({ reason: `was not sent a token, because the token cannot be used: ${messageOf(error)}` })
    }
    if (this.isClosed) return
    const handshake = (this.#handshake = new DiallerHandshake(side, this.#dialler!.to, token))
    this.#takeStep(handshake.start())
  }

  #takeStep({ send, redial, result }: HandshakeStep): void {
    if (redial !== undefined) return this.#redial(redial)
    if (send !== undefined) this.#sendHandshakeFrame(encodeAccessFrame(send))
    if (result === undefined) return
    if (isDenial(result)) return this.#deny(result)
    this.authentication = result
    if (this.dialled !== undefined) this.sendHello()
  }

  /** Continues at the address that the peer has stated, once. The dialled address becomes an alias of that address. */
  #redial(to: Address): void {
    const { start, to: previous } = this.#dialler!
    if (previous !== this.dialled) return this.#deny({ reason: `leads to ${previous}, which states the address ${to}` })
    this.#cancelHelloTimeout()
    this.#socket!.abandon()
    this.#socket = undefined
    this.#handshake = undefined
    this.#hasSentFrame = false
    this.dial(to, start)
  }

  /** Closes the connection because credentials were not accepted. The accepting side first sends the reason. */
  #deny({ reason, token }: Denial): void {
    if (this.isClosed) return
    this.#end.reason = reason
    if (this.dialled !== undefined) {
      this.#end.isDenied = true
      return this.terminate()
    }
    const { authenticator, clock } = this.#owner
    authenticator.refusals.add(token, { caller: this.caller }, `refused a connection: ${reason}`)
    this.#markClosed()
    this.#sendHandshakeFrame(encodeAccessFrame({ kind: 'refuse', reason }))
    this.#socket?.close(POLICY_VIOLATION)
    this.#cancelHelloTimeout = setIoTimeout(clock, REFUSAL_LINGER_MS, () => this.terminate())
  }

  /** The dialling side sends its hello once the peer is authenticated, and the accepting side sends it in response. */
  sendHello(): void {
    this.#hasSentHello = true
    if (this.switches !== undefined) this.switches.#frames.onAcknowledged()
    this.#sendHandshakeFrame(encodeHello(this.#owner.hello(this)))
  }

  #sendHandshakeFrame(frame: Uint8Array): void {
    this.#hasSentFrame = true
    this.#owner.sent.count(0, frame.length)
    this.#socket?.send(frame)
  }

  /** Takes the peer's hello from an attempt to switch this connection, because the original hello is delayed. */
  adoptHello(hello: Hello): void {
    this.#skipsHello = true
    this.#onHello(hello)
  }

  #onHello(hello: Hello): void {
    this.hello = hello
    this.#hasNodeRights = hasNodeRights(this.authentication!.principal)
    this.#cancelHelloTimeout()
    this.#accepted?.onAdmitted(hello.address !== undefined)
    this.#owner.onHello(this, hello)
  }

  /** Opens the connection for messages. */
  open(): void {
    if (this.#state !== 'handshake') return
    this.#state = 'open'
    if (this.queue.bytes > 0) this.#owner.scheduleFlush(this)
  }

  // Sending

  get queue(): SendQueue {
    return this.#frames.queue
  }

  /** @returns false if the message was dropped because the queue is full */
  send(channel: Channel, bytes: Uint8Array, stream: number): boolean {
    if (!this.queue.push(channel, bytes, stream)) return false
    if (this.#isClient) this.#owner.outbound.queued(bytes.length)
    if (this.#state === 'open' && !this.isFlushScheduled) this.#owner.scheduleFlush(this)
    return true
  }

  flush(): void {
    const socket = this.#socket
    if (this.#state !== 'open' || socket === undefined) return
    this.#owner.onWork?.()
    this.#frames.flush(socket, this.#isLingering)
    if (this.#isLingering && this.queue.bytes === 0) socket.close()
  }

  ping(): void {
    if (this.#state === 'open' && this.#socket !== undefined) this.#frames.ping(this.#socket)
  }

  /** The bytes that have not been handed to the operating system yet. */
  get queuedBytes(): number {
    return this.queue.bytes + (this.#socket?.bufferedBytes ?? 0)
  }

  /** The memory of the queued messages and the unacknowledged frames. */
  get backlogBytes(): number {
    return this.#state === 'open' ? this.#frames.backlogBytes : 0
  }

  /** A number that decreases while the peer reads, and is 0 once the peer has read everything. */
  get unreadEstimate(): number {
    return this.queuedBytes + this.#frames.unackedCount
  }

  /** Returns the handle with which the receiver of a channel replies on this connection. */
  remote(channel: Channel): Remote {
    let remote = this.#remotes.get(channel)
    if (remote === undefined) {
      remote = {
        address: this.hello?.address,
        origin: this.#accepted?.from,
        principal: this.authentication!.principal,
        connectionId: this.id,
        reply: (message, stream = 0) => {
          this.#hasReplied = true
          const bytes = encodeMessage(message)
          checkLength(bytes, this.#owner.frameBytesMax)
          if (this.#state === 'open' && !this.send(channel, bytes, stream))
            this.#owner.onReplyDropped(this, bytes.length)
        },
        // Even a client that reads promptly may leave BYTES_PER_PING unacknowledged.
        queuedBytes: () =>
          this.#state === 'open' ? Math.max(this.queuedBytes, this.backlogBytes - BYTES_PER_PING) : 0,
        reportInvalid: () => this.#delivery.countInvalid()
      }
      this.#remotes.set(channel, remote)
    }
    return remote
  }

  // Receiving

  #socketEvents(): SocketEvents {
    return {
      onMessage: (data, isBinary) => this.#receive(data, isBinary),
      onPartialFrame: () => this.#onIncomingData(),
      onPing: () => {
        this.#onActivity()
        this.#frames.onAcknowledged()
      },
      onPong: payload => {
        this.#onActivity()
        this.#frames.onPong(payload)
      },
      onChunk: (chunkBytes, frameBytes) => {
        if (this.#accepted === undefined) return
        if (this.isStranger && (this.#strangerBytes += chunkBytes) > HANDSHAKE_BYTES_MAX) this.fail(TOO_LARGE)
        const heldBytes = this.#isClient && this.#state !== 'closed' ? frameBytes + this.#frames.reassemblyBytes : 0
        this.#owner.inbound.received(this, heldBytes, chunkBytes, this.#frames.takeCompleted())
      },
      onError: ({ code, message }) => {
        this.#end.code ??= code
        this.#end.reason ??= message
        // The frame was invalid or too large. Terminate now, or the peer could delay the close.
        if (code?.startsWith('WS_ERR_') === true) this.fail(message)
      },
      onClose: () => this.#onSocketClosed()
    }
  }

  /** The messages that arrived before the close are delivered first. */
  #onSocketClosed(): void {
    this.#closedSocket = this.#delivery.hasBacklog ? this.#socket : undefined
    if (this.#closedSocket !== undefined) return
    this.#isDetached = this.#state === 'open' && this.#owner.mayMove(this)
    if (!this.#isDetached) this.#finishClose()
  }

  #onActivity(): void {
    this.silentSweeps = 0
    this.#frames.onActivity()
  }

  #onIncomingData(): void {
    if (this.#state !== 'open') return
    this.#onActivity()
    this.#frames.onIncomingData(this.#socket!)
  }

  /** See `FrameExchange.progressAt`. */
  get progressAt(): number {
    return this.#frames.progressAt
  }

  #receive(data: Buffer, isBinary: boolean): void {
    if (this.#state === 'closed') return
    this.#owner.onWork?.()
    this.#onActivity()
    if (!isBinary) return this.fail('sent a text frame')
    const startedAt = this.#owner.clock.now()
    let values: unknown[]
    try {
      if (this.#state !== 'open' || this.#skipsHello) return this.#receiveHandshake(data)
      const isMember = !this.#isClient
      values = this.#frames.receive(data, isMember ? Infinity : this.#owner.clientHeapBytesMax, isMember)
    } catch (error) {
      return error instanceof OtherVersionError ? this.#failVersion(error) : this.fail((error as Error).message)
    }
    if (data.length >= LARGE_FRAME_BYTES) this.#onIncomingData()
    this.#delivery.add(values, startedAt)
  }

  /** Rule A2. */
  #refuseChannel(channel: Channel): void {
    this.#owner.authenticator.refusals.add(
      tokenNameOf(this.authentication!.principal),
      { caller: this.caller, channel },
      'closed the connection of a client that used a channel of the nodes'
    )
    this.terminate()
  }

  /** @throws {TypeError} if the frame is not the next step of the handshake */
  #receiveHandshake(data: Buffer): void {
    if (this.#skipsHello) {
      this.#skipsHello = false
    } else if (this.hello === undefined) {
      this.#owner.received.count(0, data.length)
      this.#receiveBeforeHello(data)
    } else {
      if (this.switches === undefined) throw new TypeError('sent a message before the handshake was complete')
      const move = decodeMove(data)
      this.#owner.received.count(0, data.length)
      this.#owner.onMove(this, move)
    }
  }

  /** Handles a step of the authentication, or the hello. @throws {TypeError} for any other frame */
  #receiveBeforeHello(data: Buffer): void {
    if (this.isStranger && data.length > HANDSHAKE_BYTES_MAX) throw new TypeError(TOO_LARGE)
    if (this.#handshake === undefined) throw new TypeError('sent a frame before it was asked to')
    const frame = decodeAccessFrame(data)
    if (frame !== undefined) return this.#takeStep(this.#handshake.receive(frame))
    const hello = decodeHello(data)
    const result = this.#handshake.onHello(hello.address)
    if (isDenial(result)) return this.#deny(result)
    this.authentication = result
    this.#onHello(hello)
  }

  /** Stops reading from the socket. */
  pause(): void {
    this.#isPaused = true
    this.#updateReading()
  }

  resume(): void {
    this.#isPaused = false
    this.#updateReading()
  }

  #updateReading(): void {
    if (this.#isPaused || this.#delivery.hasBacklog) this.#socket?.pause()
    else this.#socket?.resume()
  }

  // Stalls and socket switch

  /** See `FrameExchange.checkStall`. */
  checkStall(now: number, pingsWhenIdle: boolean): boolean {
    return (
      this.#state === 'open' &&
      this.#socket !== undefined &&
      this.#frames.checkStall(this.#socket, now, pingsWhenIdle, this.#isClient)
    )
  }

  get needsChecks(): boolean {
    return this.#state !== 'closed' && this.#frames.needsChecks
  }

  ticksUntilCheck(now: number, pingsWhenIdle: boolean): number {
    return this.#state === 'closed' ? Infinity : this.#frames.ticksUntilCheck(now, pingsWhenIdle)
  }

  /** The number of frames received from the peer. */
  get received(): number {
    return this.#frames.receivedCount
  }

  /**
   * Moves to the WebSocket of an attempt that this side dialled.
   * @param received the number of frames that the peer has received
   * @throws {TypeError} if that number does not fit this connection
   */
  sendMove(attempt: Connection, received: number): void {
    const frames = this.#frames.move(received, this.received)
    const move = encodeMove(this.#frames.moveFrame)
    this.#owner.sent.count(0, move.length)
    this.#takeSocket(attempt, [move, ...frames])
  }

  /**
   * Moves to the WebSocket of an attempt that the peer dialled.
   * @throws {TypeError} if the counts do not fit this connection
   */
  receiveMove(attempt: Connection, { received, from }: MoveFrame): void {
    this.#takeSocket(attempt, this.#frames.move(received, from))
  }

  /** Frames that still arrive on the old WebSocket are ignored, because the peer resends them. */
  #takeSocket(attempt: Connection, frames: readonly Uint8Array[]): void {
    const socket = attempt.#socket!
    attempt.#markClosed()
    this.authentication = attempt.authentication
    this.#owner.inbound.forget(attempt)
    this.#socket?.abandon()
    this.#socket = socket
    socket.redirect(this.#socketEvents())
    if (this.#delivery.hasBacklog) socket.pause()
    this.#isDetached = false
    this.#skipsHello = false
    this.#onActivity()
    this.#frames.resend(socket, frames)
  }

  // Closing

  /** Rejects an attempt to switch an unknown connection. A hello without a frame count tells the peer so. */
  sendHelloAndClose(): void {
    this.sendHello()
    this.#socket?.close()
  }

  /** Closes the connection if it has lost its WebSocket. Called when there is no other WebSocket to move to. */
  closeIfDetached(): void {
    if (this.#isDetached) this.#finishClose()
  }

  /** Closes the connection because the peer violated the protocol or is silent. */
  fail(reason: string): void {
    this.#end.reason = reason
    this.#end.isFailure = true
    this.terminate()
  }

  /**
   * Closes the connection because the peer speaks another version. The accepting side still sends its hello, so that
   * the peer can report both versions too.
   */
  #failVersion({ message }: Error): void {
    this.#end.isOtherVersion = true
    if (this.dialled !== undefined) return this.fail(message)
    this.#end.reason = message
    this.#end.isFailure = true
    this.#markClosed()
    this.sendHello()
    this.#socket?.close(PROTOCOL_ERROR, 'another wire version')
  }

  /**
   * Closes the connection, but first lets the peer read any replies that may still be in flight.
   * @returns true if the close has to wait for the peer; `terminate` cuts the wait short
   */
  closeGracefully(): boolean {
    this.#isLingering = this.#state === 'open' && !this.#isDetached && this.#hasReplied && this.unreadEstimate > 0
    if (this.#isLingering) this.flush()
    else this.terminate()
    return this.#isLingering
  }

  /** Closes the connection at once, and drops queued messages. `onEnd` is called in a later event loop turn. */
  terminate(): void {
    this.#markClosed()
    if (this.#isDetached) onNextTurn(() => this.closeIfDetached())
    else if (this.#socket === undefined) this.#abortDial()
    else this.#socket.terminate()
  }

  #markClosed(): void {
    this.#state = 'closed'
    this.#delivery.stop()
    this.#cancelHelloTimeout()
  }

  #finishClose(): void {
    this.#isDetached = false
    this.#markClosed()
    this.#owner.onEnd(this, this.#end)
    // Pending requests may keep this connection referenced for a long time.
    this.#frames.clear()
    this.#owner.inbound.forget(this)
  }
}
