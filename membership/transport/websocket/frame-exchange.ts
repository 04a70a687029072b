/**
 * The traffic of an open connection: packs queued messages into frames, unpacks received frames, acknowledges them, and
 * detects when the peer stops acknowledging.
 *
 * On a slow link, a frame may take seconds, and acks wait behind the frames of the other direction. So the receiver of
 * a long frame sends *receipts*, and both a receipt and a part of a frame show that the connection has not stalled.
 *
 * This state outlives each WebSocket, so the socket is an argument. connection.ts handles the handshake and the close.
 *
 * Owns the send queue, the unacknowledged frames and the incomplete received messages.
 */
import { type Address, CHANNELS, type Clock } from '../../environment/environment.ts'
import { FrameDecoder, FrameEncoder } from '../framing/frame-codec.ts'
import { ACK_BYTES, ResendBuffer } from '../framing/resend-buffer.ts'
import { SendQueue } from '../framing/send-queue.ts'
import { LARGE_FRAME_BYTES, RECEIPT_INTERVAL_MS, SendWindow } from '../framing/send-window.ts'
import { AwaitedAcks } from './awaited-acks.ts'
import type { ConnectionSocket } from './connection-socket.ts'
import type { MoveFrame } from './hello.ts'
import type { StallClock } from './stall-clock.ts'
import { StallDetector } from './stall-detector.ts'
import type { TrafficCounter } from './traffic.ts'

/** Approximate maximum bytes of large messages that a connection sends per event loop turn. */
const FRAGMENT_BYTES_PER_TURN = 256 * 1024
/**
 * After sending this many bytes, a connection pings for an ack, in case the peer sends no frames that would carry one.
 */
export const BYTES_PER_PING = 1024 * 1024
/** A larger frame always awaits an ack, because it stays in memory until it has one. */
const RESPONSE_BYTES_MAX = 4096
/**
 * A client accepts no connections, so a ping to it serves only to free unacknowledged frames. While these are small,
 * the ping is delayed by this many ticks. By then a client with a watch has sent a heartbeat, which carries the ack.
 */
export const CLIENT_GRACE = Object.freeze({ bytesMax: 16 * 1024, ticks: 24 })

/** @param values channel, message, channel, message and so on */
function hasClientMessage(values: readonly unknown[]): boolean {
  for (let index = 0; index < values.length; index += 2) if (values[index] === CHANNELS.client) return true
  return false
}

/** The limits, clock and counters that all connections of a transport share. */
export interface FrameContext {
  /** The address that this side listens on. */
  readonly address: Address | undefined
  readonly clock: Pick<Clock, 'now'>
  readonly stallClock: StallClock
  readonly queueBytesMax: number
  /** Maximum size of a message, whether it is fragmented or not. */
  readonly frameBytesMax: number
  readonly sent: TrafficCounter
  readonly received: TrafficCounter
}

export interface FrameEvents {
  /** More messages are queued than the last `flush` could write, and it is time to try again. */
  onFlushNeeded(): void
  /** `needsChecks` has become true. */
  onChecksNeeded(): void
  /** The peer responds again after a stall. */
  onRecovered(): void
  /** The peer has violated the protocol. */
  onViolation(reason: string): void
}

export class FrameExchange {
  readonly queue: SendQueue
  /** When a large or partial frame last arrived, or the peer reported the same. */
  progressAt = -Infinity
  readonly #context: FrameContext
  readonly #events: FrameEvents
  readonly #encoder = new FrameEncoder()
  readonly #decoder: FrameDecoder
  readonly #resend = new ResendBuffer()
  readonly #awaited = new AwaitedAcks()
  readonly #stall: StallDetector
  #window = new SendWindow()
  #receiptAt = -Infinity
  #isStalled = false
  /** Set while all frames that await an ack are lone: when the first was sent, by the stall clock. */
  #loneSince: number | undefined
  /** When the stall clock started, or an ack last arrived. */
  #waitingSince = 0
  /** True if a request on the client channel has arrived since the last frame was sent. */
  #isPeerWatching = false
  /** The bytes that the socket had to write at the last stall check. */
  #bufferedBytes = 0
  #bytesSincePing = 0
  #hasCompleted = false

  constructor(context: FrameContext, events: FrameEvents) {
    this.#context = context
    this.#events = events
    this.queue = new SendQueue(context.queueBytesMax, context.frameBytesMax)
    this.#decoder = new FrameDecoder(context.frameBytesMax)
    this.#stall = new StallDetector(context.stallClock.now)
  }

  // Sending

  /**
   * Writes as many queued messages as the socket should take now. The rest follows when the socket drains, or the send
   * window opens. Only part of a large message is written per turn, because a local socket would otherwise accept all
   * of it at once and delay everything else.
   * @param isClosing true to ignore the send window, because the socket can deliver its data after the close
   */
  flush(socket: ConnectionSocket, isClosing = false): void {
    const { clock, stallClock, sent, queueBytesMax, frameBytesMax } = this.#context
    let fragmentBytes = FRAGMENT_BYTES_PER_TURN
    while (this.queue.bytes > 0) {
      const { bufferedBytes } = socket
      const contents = this.queue.take(bufferedBytes, fragmentBytes, isClosing ? Infinity : this.#window.roomBytes)
      if (contents === undefined) break
      fragmentBytes -= contents.fragmentBytes
      const { pacedBytes } = contents
      if (pacedBytes > 0 && this.#window.start(clock.now(), pacedBytes, this.#resend.sent)) this.ping(socket)
      const ackBytes = this.#resend.owesAck ? ACK_BYTES : 0
      const frame = this.#encoder.encode(contents.parts, contents.bytes, ackBytes)
      if (ackBytes > 0) this.#resend.writeAck(frame)
      const isSmall = frame.length <= RESPONSE_BYTES_MAX
      const mayBeLone = isSmall && contents.parts.every(({ channel }) => channel !== CHANNELS.client)
      this.#watch(stallClock.now, mayBeLone)
      // The sender of a lone request would not notice that its response is held up.
      this.#awaited.sent(mayBeLone || (isSmall && this.#isPeerWatching))
      this.#isPeerWatching = false
      this.#resend.add(frame)
      sent.count(contents.completed, frame.length)
      // A callback costs a tick. No message ever waits for a small frame that has the socket to itself.
      socket.send(frame, bufferedBytes === 0 && frame.length <= LARGE_FRAME_BYTES ? undefined : this.#flushRest)
      this.#bytesSincePing += frame.length
      if (pacedBytes > 0 && this.#window.sent(clock.now(), pacedBytes, this.#resend.sent)) this.ping(socket)
    }
    if (this.#bytesSincePing > BYTES_PER_PING) {
      this.ping(socket)
      // A peer that reads frames but never acknowledges them would make this side keep all of them.
      if (this.#resend.unackedBytes > queueBytesMax + frameBytesMax)
        this.#events.onViolation('does not acknowledge the frames that it reads')
    }
    if (fragmentBytes <= 0) this.#flushRest()
  }

  /**
   * Starts the stall clock for a frame that is about to be sent, unless it is running or the frame is *lone*: a small
   * frame of the protocols between members, which follows no unacknowledged frame of an earlier tick. If a lone frame
   * is held up, its protocol retries, and the retry starts the clock.
   */
  #watch(now: number, mayBeLone: boolean): void {
    if (this.#isWatched) return
    if (!this.#awaitsAck) this.#loneSince = now
    if (mayBeLone && this.#context.address !== undefined && now - this.#loneSince! < 1) return
    this.#loneSince = undefined
    this.#waitingSince = now
    this.#stall.progress(now)
    this.#events.onChecksNeeded()
  }

  /** True while the stall clock is running. */
  get #isWatched(): boolean {
    return this.#loneSince === undefined && this.#awaitsAck
  }

  readonly #flushRest = (): void => {
    if (this.queue.bytes > 0) this.#events.onFlushNeeded()
  }

  /** Pings the peer. The pong shows that the peer is alive, and acknowledges the frames sent so far. */
  ping(socket: ConnectionSocket): void {
    this.#bytesSincePing = 0
    socket.ping(this.#resend.pingPayload())
  }

  get #awaitsAck(): boolean {
    return this.#awaited.isWaiting(this.#resend.unackedCount)
  }

  get unackedCount(): number {
    return this.#resend.unackedCount
  }

  /** The memory of the queued messages and the unacknowledged frames. */
  get backlogBytes(): number {
    return this.queue.heldBytes + this.#resend.unackedBytes
  }

  // Receiving

  /** Records that anything arrived from the peer. */
  onActivity(): void {
    this.#stall.received(this.#context.stallClock.now)
  }

  /** See `AwaitedAcks.acknowledged`. */
  onAcknowledged(): void {
    this.#awaited.acknowledged()
    this.#isPeerWatching = false
  }

  onPong(payload: Buffer): void {
    this.#resend.onPong(payload)
    this.#onAck()
    const now = this.#context.clock.now()
    const count = this.#resend.countIn(payload)
    const isReceipt = payload.length === 0
    if (!isReceipt && (count === undefined || !this.#window.acked(now, count))) return
    this.progressAt = now
    this.#flushRest()
  }

  /** Records that a large frame, or a part of any frame, has arrived. */
  onIncomingData(socket: ConnectionSocket): void {
    const { clock, stallClock } = this.#context
    this.progressAt = clock.now()
    this.#stall.progress(stallClock.now)
    this.#recover()
    if (this.progressAt - this.#receiptAt < RECEIPT_INTERVAL_MS) return
    this.#receiptAt = this.progressAt
    socket.sendReceipt()
  }

  /**
   * Decodes a frame.
   * @param heapBytesMax maximum memory of its decoded messages
   * @param isMember true if the sender is a member
   * @returns channel, message, channel, message and so on; nothing for a duplicate
   * @throws {TypeError} for an invalid frame
   */
  receive(data: Buffer, heapBytesMax: number, isMember: boolean): unknown[] {
    const awaitedAck = this.#awaitsAck
    const frame = this.#resend.receive(data)
    if (frame === undefined) return []
    // A client cannot rely on its peer to switch the connection, and a node must free its replies to idle clients.
    if (isMember && this.#context.address !== undefined) this.#awaited.received(awaitedAck && frame.hasNewAck)
    if (frame.hasNewAck) this.#onAck()
    if (this.#window.received(data.length)) this.#flushRest()
    const { reassembled } = this.#decoder
    const values = this.#decoder.decode(data, heapBytesMax, isMember, frame.start)
    if (!(awaitedAck && frame.hasNewAck)) this.#isPeerWatching ||= hasClientMessage(values)
    this.#hasCompleted ||= this.#decoder.reassembled > reassembled || this.#decoder.incompleteBytes === 0
    this.#context.received.count(values.length / 2, data.length)
    return values
  }

  #onAck(): void {
    this.#waitingSince = this.#context.stallClock.now
    this.#stall.acked(this.#waitingSince)
    this.#recover()
  }

  #recover(): void {
    if (!this.#isStalled) return
    this.#isStalled = false
    this.#events.onRecovered()
  }

  get receivedCount(): number {
    return this.#resend.received
  }

  /** The memory of the large messages that are being reassembled. */
  get reassemblyBytes(): number {
    return this.#decoder.allocatedBytes
  }

  /** Returns whether a message was completed since the last call, as `InboundBudget.received` defines that. */
  takeCompleted(): boolean {
    const hasCompleted = this.#hasCompleted
    this.#hasCompleted = false
    return hasCompleted
  }

  // Stalls and socket switch

  /**
   * Checks for a stall, and pings the peer if necessary. Must be called again within `ticksUntilCheck`.
   * @param now the time of the stall clock
   * @param pingsWhenIdle whether to ping even if nothing was sent
   * @param isPeerClient true if the peer does not listen
   * @returns true while the connection is stalled
   */
  checkStall(socket: ConnectionSocket, now: number, pingsWhenIdle: boolean, isPeerClient = false): boolean {
    const { bufferedBytes } = socket
    const hasGrace =
      isPeerClient &&
      this.#resend.unackedBytes <= CLIENT_GRACE.bytesMax &&
      now - this.#waitingSince < CLIENT_GRACE.ticks
    if (hasGrace || bufferedBytes < this.#bufferedBytes) this.#stall.progress(now)
    this.#bufferedBytes = bufferedBytes
    const state = this.#stall.check(now, this.#isWatched, pingsWhenIdle)
    if (state === 'ping') this.ping(socket)
    if (state === 'stalled') this.#isStalled = true
    return state === 'stalled'
  }

  /** False if `checkStall` has nothing to do unless it pings when idle. */
  get needsChecks(): boolean {
    return this.#isWatched || this.#stall.isPingPending
  }

  ticksUntilCheck(now: number, pingsWhenIdle: boolean): number {
    return this.#stall.ticksUntilCheck(now, this.#isWatched, pingsWhenIdle)
  }

  /** The counts that this side reports when it moves the connection. */
  get moveFrame(): MoveFrame {
    return { received: this.#resend.received, from: this.#resend.acked }
  }

  /**
   * Prepares to continue on another WebSocket.
   * @param received the number of frames that the peer has received
   * @param resentFrom the frame count after which the peer starts resending
   * @returns the frames to pass to `resend`
   * @throws {TypeError} if the counts do not fit this connection, which is then unchanged
   */
  move(received: number, resentFrom: number): Uint8Array[] {
    const frames = this.#resend.move(received, resentFrom)
    this.#awaited.moved()
    // The pongs of the old WebSocket never arrive.
    this.#window = new SendWindow()
    this.#loneSince = undefined
    this.#events.onChecksNeeded()
    this.#isStalled = false
    this.#bufferedBytes = 0
    this.#stall.moved(this.#context.stallClock.now)
    return frames
  }

  resend(socket: ConnectionSocket, frames: readonly Uint8Array[]): void {
    for (const frame of frames) socket.send(frame, this.#flushRest)
    this.#flushRest()
  }

  /** Frees all buffers, once the connection has closed. */
  clear(): void {
    this.queue.clear()
    this.#resend.clear()
    this.#decoder.clear()
  }
}
