/**
 * Flow control for the calls and answers of services (rule T13). A message waits here until its path has room, because
 * a transport drops what exceeds its queue of 64 MiB per peer, and what it has queued cannot be withdrawn.
 *
 * Each path has one queue for large messages and one for small messages, so neither holds up the other. On the direct
 * path, a message counts until the transport has sent it. Through a relay, it counts until the peer's receipt arrives,
 * so the relay holds little more than a window for each path, however slow its second hop is.
 *
 * Owns the waiting messages and their timers. A transport does not report when its queue shrinks, so it is polled.
 */
import {
  type Address,
  type CancelTimer,
  CHANNELS,
  type Clock,
  type Transport
} from '../../../../membership/environment/index.ts'
import { UNFRAGMENTED_BYTES_MAX } from '../../../../membership/transport/index.ts'
import { pathName, type ServiceLink } from './service-link.ts'

const MIB = 1024 * 1024
/** No further message of its class is sent while a path has this much in flight. */
const WINDOW_BYTES = 4 * MIB
/** No large message is sent while the transport has queued this much. The largest, of 32 MiB, then still fits. */
const QUEUED_BYTES_MAX = 24 * MIB
/** The same for small messages, not counting the path's large messages. */
const QUEUED_SMALL_BYTES_MAX = 16 * MIB
/** What a message costs besides its payload, roughly. */
const OVERHEAD_BYTES = 256
/** After this long, a relayed message without a receipt counts as lost. A relay holds a message no longer. */
export const RECEIPT_MS_MAX = 10_000
/** The polling interval doubles between these while nothing can be sent. */
const POLL_MS_MIN = 1
const POLL_MS_MAX = 32

export interface PacedMessage {
  readonly stream: number
  /** The size of the payload. */
  readonly bytes: number
  /** How long the message may wait. */
  readonly waitMs: number
  /** Sends the message on its link, with this number for the receipt. Must not throw. */
  readonly send: (receipt: number) => void
  /** Called instead of `send` after `waitMs`. */
  readonly expired: () => void
}

interface Lane {
  /** Oldest first, each with its timer. */
  readonly waiting: Map<PacedMessage, CancelTimer>
  /** By the number of the receipt, oldest first. Small messages on the direct path are not tracked. */
  readonly sent: Map<number, { readonly stream: number; readonly bytes: number; readonly at: number }>
  /** Invariant: the sum over `sent`. */
  sentBytes: number
}

interface Path extends Pick<ServiceLink, 'address' | 'relay'> {
  readonly small: Lane
  readonly large: Lane
}

interface ServicePacerComponents {
  readonly clock: Clock
  readonly transport: Pick<Transport, 'queuedBytes' | 'isBusy'>
  readonly nextNumber: () => number
}

const newLane = (): Lane => ({ waiting: new Map(), sent: new Map(), sentBytes: 0 })
const isEmpty = ({ waiting, sent }: Lane): boolean => waiting.size === 0 && sent.size === 0
const NOTHING = (): void => {}

function forget(lane: Lane, receipt: number): void {
  lane.sentBytes -= lane.sent.get(receipt)?.bytes ?? 0
  lane.sent.delete(receipt)
}

export class ServicePacer {
  readonly #components: ServicePacerComponents
  /** The paths that have messages waiting or in flight, by `pathName`. */
  readonly #paths = new Map<string, Path>()
  #cancelPoll: CancelTimer | undefined
  #pollMs = POLL_MS_MIN

  constructor(components: ServicePacerComponents) {
    this.#components = components
  }

  /** Sends a message now or later. Returns a function that withdraws it, unless it has been sent. */
  send(link: Pick<ServiceLink, 'address' | 'relay'>, message: PacedMessage): () => void {
    const { clock, transport } = this.#components
    const { address, relay } = link
    const isLarge = message.bytes > UNFRAGMENTED_BYTES_MAX
    let path = this.#paths.get(pathName(link))
    if (path === undefined) {
      if (!isLarge && relay === undefined && transport.queuedBytes(address) < QUEUED_SMALL_BYTES_MAX) {
        message.send(0)
        return NOTHING
      }
      this.#paths.set(pathName(link), (path = { address, relay, small: newLane(), large: newLane() }))
    }
    const lane = isLarge ? path.large : path.small
    if (this.#cancelPoll === undefined) this.#pollAfter(POLL_MS_MIN)
    if (lane.waiting.size === 0 && this.#hasRoom(path, lane)) {
      this.#start(path, lane, message)
      return NOTHING
    }
    const cancel = clock.setTimer(message.waitMs, () => {
      lane.waiting.delete(message)
      message.expired()
    })
    lane.waiting.set(message, cancel)
    if (this.#pollMs > POLL_MS_MIN && lane.waiting.size === 1) this.#pollAfter(POLL_MS_MIN)
    return () => {
      cancel()
      lane.waiting.delete(message)
    }
  }

  receiptArrived(address: Address, relay: Address, receipt: number): void {
    const path = this.#paths.get(pathName({ address, relay }))
    if (path === undefined) return
    for (const lane of [path.small, path.large]) forget(lane, receipt)
    this.#advance(path)
  }

  /** Hands the waiting messages to the transport, which delivers as many replies as it can when it closes. */
  close(): void {
    this.#cancelPoll?.()
    this.#cancelPoll = undefined
    const waiting = [...this.#paths.values()].flatMap(({ small, large }) => [...small.waiting, ...large.waiting])
    this.#paths.clear()
    for (const [message, cancel] of waiting) {
      cancel()
      message.send(0)
    }
  }

  #hasRoom({ address, relay, large }: Path, lane: Lane): boolean {
    const limit = lane === large ? QUEUED_BYTES_MAX : QUEUED_SMALL_BYTES_MAX + large.sentBytes
    return lane.sentBytes < WINDOW_BYTES && this.#components.transport.queuedBytes(relay ?? address) < limit
  }

  #start(path: Path, lane: Lane, { stream, bytes: payloadBytes, send }: PacedMessage): void {
    if (path.relay === undefined && lane === path.small) return send(0)
    const { clock, nextNumber } = this.#components
    const [receipt, bytes] = [nextNumber(), payloadBytes + OVERHEAD_BYTES]
    lane.sent.set(receipt, { stream, bytes, at: clock.now() })
    lane.sentBytes += bytes
    send(receipt)
  }

  /** Sends the waiting messages that fit. Returns true if there were any. */
  #advance(path: Path): boolean {
    let hasSent = false
    for (const lane of [path.small, path.large]) {
      for (const [message, cancel] of lane.waiting) {
        if (!this.#hasRoom(path, lane)) break
        cancel()
        lane.waiting.delete(message)
        this.#start(path, lane, message)
        hasSent = true
      }
    }
    return hasSent
  }

  #pollAfter(ms: number): void {
    this.#cancelPoll?.()
    this.#pollMs = ms
    this.#cancelPoll = this.#components.clock.setTimer(ms, () => this.#poll())
  }

  #poll(): void {
    let hasSent = false
    for (const [name, path] of this.#paths) {
      for (const lane of [path.small, path.large]) this.#forgetFinished(path, lane)
      if (this.#advance(path)) hasSent = true
      if (isEmpty(path.small) && isEmpty(path.large)) this.#paths.delete(name)
    }
    if (this.#paths.size > 0) return this.#pollAfter(hasSent ? POLL_MS_MIN : Math.min(2 * this.#pollMs, POLL_MS_MAX))
    this.#cancelPoll?.()
    this.#cancelPoll = undefined
  }

  #forgetFinished({ address, relay }: Path, lane: Lane): void {
    const { clock, transport } = this.#components
    for (const [receipt, { stream, at }] of lane.sent) {
      if (relay !== undefined && clock.now() - at < RECEIPT_MS_MAX) return
      if (relay !== undefined || !transport.isBusy(address, CHANNELS.client, stream)) forget(lane, receipt)
    }
  }
}
