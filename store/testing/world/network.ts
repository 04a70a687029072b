/**
 * The simulated network: connections between transports, and the delivery of messages over them.
 *
 * Unless faults dictate otherwise, messages arrive in order per host pair, channel and stream, as the `Transport`
 * contract requires. Messages in different streams may overtake each other, however small they are. A large message is
 * sent in chunks that interleave with other messages, so it delays only its own stream. Where bandwidth is limited or
 * shared, messages queue as they do in the production transport (send-buffer.ts).
 *
 * Connections behave like TCP. A process that dies closes its connections. A machine that loses power leaves its peers'
 * connections half-open, until it is back and a peer sends something.
 *
 * No close is delivered over a link that is `cut`. Messages wait at the sender, which retransmits after 0.2 s and then
 * doubles the delay each time. After the link is restored, an old connection can therefore stay dead for as long again
 * as the cut lasted, although a new connection would work immediately. A transport that renews its connections, as the
 * production transport does, detects this and moves the waiting messages to a new connection.
 *
 * Owns: all connections. Time and randomness come from the simulation.
 */
import { type Address, type Channel, CHANNELS, type SeededRandom } from '../../../membership/environment/index.ts'
import type { EventOwner, SimulatedEvent } from './event-queue.ts'
import type { FaultTable, LinkFaults, LinkShape } from './faults.ts'
import { LinkQueue, type SharedLink } from './link.ts'
import { UNFRAGMENTED_BYTES_MAX } from '../../../membership/transport/index.ts'
import { copyAgain, MessageCopier } from './message-copy.ts'
import { QUEUE_BYTES_MAX, SendBuffer } from './send-buffer.ts'

/** The part of the simulation that the network, hosts and disks use. */
export interface Scheduler {
  readonly nowMs: number
  /**
   * Runs a callback after a delay in true time. It is dropped if the owner has died, and held while the owner is
   * paused.
   */
  schedule(delayMs: number, owner: EventOwner | undefined, run: () => void): SimulatedEvent
  trace(host: string, what: string): void
}

interface NetworkStatistics {
  sent: number
  delivered: number
  lost: number
  duplicated: number
  /** Messages that were large enough to be sent in chunks. */
  long: number
  /** The approximate MessagePack size of all messages sent. */
  bytes: number
}

export interface SimulatedPacket {
  readonly channel: Channel
  readonly stream: number
  /** A private copy of the message. */
  readonly message: unknown
  readonly bytes: number
  readonly digest: number
}

/** What the network needs from the transport of a process. */
export interface Endpoint {
  readonly name: string
  /** The name of the host, whose faults apply. */
  readonly host: string
  readonly address: Address | undefined
  readonly owner: EventOwner
  readonly listening: boolean
  readonly lingers: boolean
  endTowards(address: Address): LinkEnd | undefined
  register(end: LinkEnd): void
  opened(end: LinkEnd): void
  ended(end: LinkEnd, kind: 'closed' | 'refused' | 'unreachable'): void
  deliver(end: LinkEnd, channel: Channel, message: unknown): void
}

/** One side of a connection. */
export interface LinkEnd {
  readonly connectionId: number
  readonly transport: Endpoint
  /** The peer's address, or the name of its transport if it does not listen. */
  readonly peerName: string
  readonly peerHost: string
  /** Undefined if the peer does not listen. */
  readonly peerAddress: Address | undefined
  peer: LinkEnd | undefined
  state: 'dialling' | 'open' | 'closed'
  /** Packets waiting for the connection to open or to recover from a stall. */
  queue: SimulatedPacket[]
  queuedBytes: number
  /** When the peer learns that the connection is open. No message may arrive earlier. */
  openMs: number
  /** When the last message sent to the peer arrives. */
  lastArrivalMs: number
  /**
   * When the last message of each lane arrives. Later messages in the lane may not arrive earlier. Past times may be
   * pruned.
   */
  arrivalsMs: Map<number, number>
  /** When the large messages will have been transmitted, while bandwidth is unlimited. */
  largeFreeAtMs: number
  /** Set once the connection has used a link with limited or shared bandwidth. */
  buffer: SendBuffer<SimulatedPacket> | undefined
  /** The queue of the shared link to the peer. It is cached like `faults`. */
  shared: LinkQueue | undefined
  faults: LinkFaults
  faultsVersion: number
  /** Set while TCP is retransmitting. New packets wait in `queue`. */
  stall: Stall | undefined
}

interface Stall {
  /** The delay until the next retransmission. */
  backoffMs: number
  /** True if this side has closed. The peer finds out with the next successful retransmission. */
  closes: boolean
}

/** TCP's initial and maximum retransmission timeouts (RFC 6298, with Linux's values). */
const RETRANSMIT_MS = 200
const RETRANSMIT_MAX_MS = 120_000

/** A renewing transport dials a second connection after this much silence, and retries every `RENEWAL_REPEAT_MS`. */
const RENEWAL_DELAY_MS = 2000
const RENEWAL_REPEAT_MS = 400

/** Past arrival times are pruned once more lanes than this are tracked. */
const ARRIVALS_KEPT = 256

/** The rate at which large messages are sent where bandwidth is unlimited. */
const CHUNK_BYTES_PER_MS = 16 * 1024

const CHANNEL_COUNT = Object.keys(CHANNELS).length

/** A lane is one stream of one channel, and is the unit of ordering. */
const laneOf = (channel: Channel, stream: number): number => stream * CHANNEL_COUNT + channel

const BYTES_IN_HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'))

/** Formats a 32-bit word like `toString(16)`, which is slow for large numbers. */
const hexOf = (word: number): string => (word < 256 ? word.toString(16) : hexOf(word >>> 8) + BYTES_IN_HEX[word & 255]!)

const passes = ({ blocked, cut }: LinkFaults): boolean => !blocked && !cut

/** True while a side that was closed in order still has data to transmit. */
const isLingering = ({ transport, buffer }: LinkEnd): boolean => transport.lingers && (buffer?.bytes ?? 0) > 0

export class SimulatedNetwork {
  readonly faults: FaultTable
  readonly statistics: NetworkStatistics = { sent: 0, delivered: 0, lost: 0, duplicated: 0, long: 0, bytes: 0 }
  readonly #scheduler: Scheduler
  readonly #random: SeededRandom
  readonly #copier = new MessageCopier()
  readonly #listeners = new Map<Address, Endpoint>()
  /** Hosts that have lost power. They do not even refuse connections. */
  readonly #poweredOff = new Set<string>()
  readonly #connectTimeoutMs: number
  readonly #renews: boolean
  #connections = 0

  /** @param renews whether transports dial a second connection when a connection goes silent */
  constructor(
    scheduler: Scheduler,
    random: SeededRandom,
    faults: FaultTable,
    connectTimeoutMs: number,
    renews: boolean
  ) {
    this.#scheduler = scheduler
    this.#random = random
    this.faults = faults
    this.#connectTimeoutMs = connectTimeoutMs
    this.#renews = renews
  }

  /** Connects two groups of hosts by a link that all their traffic shares. */
  link(one: readonly Address[], other: readonly Address[], shape: LinkShape): SharedLink {
    return this.faults.share(one, other, shape)
  }

  /** Returns false if another process is listening on the address. */
  listen(address: Address, transport: Endpoint): boolean {
    if (this.#listeners.has(address)) return false
    this.#listeners.set(address, transport)
    return true
  }

  unlisten(address: Address, transport: Endpoint): void {
    if (this.#listeners.get(address) === transport) this.#listeners.delete(address)
  }

  setPoweredOff(host: string, poweredOff: boolean): void {
    if (poweredOff) this.#poweredOff.add(host)
    else this.#poweredOff.delete(host)
  }

  #newEnd(transport: Endpoint, peer: Pick<Endpoint, 'name' | 'host' | 'address'>): LinkEnd {
    return {
      connectionId: ++this.#connections,
      transport,
      peerName: peer.name,
      peerHost: peer.host,
      peerAddress: peer.address,
      peer: undefined,
      state: 'dialling',
      queue: [],
      queuedBytes: 0,
      openMs: 0,
      lastArrivalMs: 0,
      arrivalsMs: new Map(),
      largeFreeAtMs: 0,
      buffer: undefined,
      shared: this.faults.queueBetween(transport.host, peer.host),
      faults: this.faults.between(transport.host, peer.host),
      faultsVersion: this.faults.version,
      stall: undefined
    }
  }

  #faultsOf(from: LinkEnd): LinkFaults {
    if (from.faultsVersion !== this.faults.version) {
      from.faults = this.faults.between(from.transport.host, from.peerHost)
      from.shared = this.faults.queueBetween(from.transport.host, from.peerHost)
      from.faultsVersion = this.faults.version
    }
    return from.faults
  }

  #delay(faults: LinkFaults): number {
    return faults.jitterMs > 0 ? faults.latencyMs + this.#random.next() * faults.jitterMs : faults.latencyMs
  }

  /** Starts connecting to an address. */
  dial(transport: Endpoint, to: Address): LinkEnd {
    const end = this.#newEnd(transport, { name: to, host: to, address: to })
    const back = this.faults.between(to, transport.host)
    const there = end.faults
    this.#scheduler.trace(transport.name, `dial ${to}`)
    this.#scheduler.schedule(this.#connectTimeoutMs, transport.owner, () => this.#fail(end, 'unreachable'))
    if (!passes(there)) return end
    this.#scheduler.schedule(this.#delay(there), undefined, () => {
      const target = this.#listeners.get(to)
      if (target !== undefined) {
        // Accept in an event that the target owns, so that a paused process accepts only after it resumes.
        this.#scheduler.schedule(0, target.owner, () => this.#accept(end, target))
      } else if (!this.#poweredOff.has(to) && passes(back)) {
        this.#scheduler.schedule(this.#delay(back), transport.owner, () => this.#fail(end, 'refused'))
      }
    })
    return end
  }

  #fail(end: LinkEnd, kind: 'refused' | 'unreachable'): void {
    if (end.state !== 'dialling') return
    end.state = 'closed'
    this.statistics.lost += end.queue.length
    this.#scheduler.trace(end.transport.name, `${kind} ${end.peerName}`)
    end.transport.ended(end, kind)
  }

  #accept(dialled: LinkEnd, target: Endpoint): void {
    if (!target.listening || dialled.state !== 'dialling') return
    const dialler = dialled.transport
    const towardsDialler = (): LinkEnd | undefined =>
      dialler.address === undefined ? undefined : target.endTowards(dialler.address)
    const older = towardsDialler()
    // The dialler has forgotten the older connection.
    if (older?.state === 'open') this.#closeFromPeer(older)
    // If the target is also dialling, merge its attempt into this connection. Look it up again, because a listener may
    // have started dialling in response to the close above.
    const attempt = towardsDialler()
    const end = attempt?.state === 'dialling' ? attempt : this.#newEnd(target, dialler)
    end.peer = dialled
    dialled.peer = end
    this.#open(end)
    const faults = this.#faultsOf(end)
    if (!passes(faults)) return
    end.openMs = this.#scheduler.nowMs + this.#delay(faults)
    this.#scheduler.schedule(end.openMs - this.#scheduler.nowMs, dialler.owner, () => this.#open(dialled))
  }

  #open(end: LinkEnd): void {
    if (end.state !== 'dialling') return
    end.state = 'open'
    this.#scheduler.trace(end.transport.name, `opened ${end.peerName}`)
    end.transport.register(end)
    // Flush the queue first, because a listener may send as soon as it is notified.
    const queue = end.queue
    end.queue = []
    end.queuedBytes = 0
    for (const packet of queue) this.#transmit(end, packet)
    if (this.#isOpen(end)) end.transport.opened(end)
  }

  /** Defeats type narrowing after a call that may have changed `state`. */
  #isOpen(end: LinkEnd): boolean {
    return end.state === 'open'
  }

  /**
   * Copies and measures a message. An invalid message is a bug in the sender, so it fails the simulation even if the
   * sender catches the error.
   * @throws {TypeError} if the message contains a value that transports cannot carry
   */
  pack(channel: Channel, message: unknown, stream: number): SimulatedPacket {
    try {
      return {
        channel,
        stream,
        message: this.#copier.copy(message),
        bytes: this.#copier.bytes,
        digest: this.#copier.digest
      }
    } catch (error) {
      this.#scheduler.schedule(0, undefined, () => {
        throw error
      })
      throw error
    }
  }

  /**
   * Sends a message, or queues it until the connection opens.
   * @param like the packet of the same message for another receiver, which saves measuring it again
   */
  send(from: LinkEnd, channel: Channel, message: unknown, stream: number, like?: SimulatedPacket): SimulatedPacket {
    const packet =
      like === undefined ? this.pack(channel, message, stream) : { ...like, message: copyAgain(like.message) }
    this.statistics.sent++
    if (packet.bytes > UNFRAGMENTED_BYTES_MAX) this.statistics.long++
    this.statistics.bytes += packet.bytes
    if (from.state === 'open') {
      this.#transmit(from, packet)
    } else if (from.state === 'dialling' && from.queuedBytes + packet.bytes <= QUEUE_BYTES_MAX) {
      from.queue.push(packet)
      from.queuedBytes += packet.bytes
    } else {
      this.statistics.lost++
    }
    return packet
  }

  #transmit(from: LinkEnd, packet: SimulatedPacket): void {
    const faults = this.#faultsOf(from)
    const random = this.#random
    if (from.state !== 'open') {
      this.statistics.lost++
      return
    }
    if (random.chance(faults.resetProbability)) {
      this.statistics.lost++
      this.reset(from)
      return
    }
    if (faults.cut || from.stall !== undefined) {
      this.#hold(from, packet)
      return
    }
    if (from.shared !== undefined || faults.bandwidthBytesPerMs < Infinity) from.buffer ??= this.#newBuffer(from)
    if (from.buffer === undefined) this.#propagate(from, packet, this.#transmitTime(from, packet.bytes))
    else if (!from.buffer.push(packet)) this.statistics.lost++
  }

  #newBuffer(from: LinkEnd): SendBuffer<SimulatedPacket> {
    const scheduler = this.#scheduler
    const { owner } = from.transport
    const own = new LinkQueue()
    const carry = (bytes: number, done: () => void): void => {
      if (from.state === 'closed' && !isLingering(from)) return
      const { cut, bandwidthBytesPerMs: bytesPerMs } = this.#faultsOf(from)
      const { nowMs } = scheduler
      if (cut || bytesPerMs === 0) scheduler.schedule(RETRANSMIT_MS, undefined, () => carry(bytes, done))
      else scheduler.schedule((from.shared ?? own).add(nowMs, bytes, bytesPerMs) - nowMs, undefined, done)
    }
    return new SendBuffer({
      now: () => scheduler.nowMs,
      atPeer: then => this.#signal(from, then),
      carry,
      whenRunning: then => {
        if (owner.paused) scheduler.schedule(0, owner, then)
        else then()
      },
      onTransmitted: packet => this.#propagate(from, packet, scheduler.nowMs),
      onDrained: () => {
        if (from.state === 'closed' && from.transport.lingers) this.#notifyClosed(from)
      }
    })
  }

  /** Delivers what transports exchange besides messages. TCP never loses that, so it waits at a blocked link. */
  #signal(from: LinkEnd, then: (peer: SendBuffer<SimulatedPacket>) => void): void {
    const scheduler = this.#scheduler
    const end = from.peer!
    const { blocked, latencyMs } = this.#faultsOf(from)
    if (blocked) {
      if (from.state === 'open') scheduler.schedule(RETRANSMIT_MS, undefined, () => this.#signal(from, then))
      return
    }
    const arrive = (): void => {
      const { owner } = end.transport
      if (end.state === 'closed' && !isLingering(end)) this.#sendReset(end)
      else if (owner.alive && owner.paused) scheduler.schedule(0, owner, arrive)
      else then((end.buffer ??= this.#newBuffer(end)))
    }
    scheduler.schedule(Math.max(latencyMs, from.lastArrivalMs - scheduler.nowMs), undefined, arrive)
  }

  /** Delivers a message whose last byte leaves the sender at `transmittedMs`, unless it is lost. */
  #propagate(from: LinkEnd, packet: SimulatedPacket, transmittedMs: number): void {
    const faults = this.#faultsOf(from)
    const random = this.#random
    if (faults.blocked || random.chance(faults.lossProbability)) {
      this.statistics.lost++
      this.#scheduler.trace(from.transport.name, `lost ${packet.channel} to ${from.peerName}`)
      return
    }
    const lane = laneOf(packet.channel, packet.stream)
    const previousMs = from.buffer === undefined ? (from.arrivalsMs.get(lane) ?? 0) : from.lastArrivalMs
    let arrivalMs = Math.max(transmittedMs + this.#delay(faults), from.openMs, previousMs)
    if (random.chance(faults.reorderProbability)) arrivalMs += random.next() * faults.reorderMs
    else this.#recordArrival(from, lane, arrivalMs)
    this.#arrive(from, packet, arrivalMs)
    if (random.chance(faults.duplicateProbability)) {
      this.statistics.duplicated++
      this.#arrive(
        from,
        this.pack(packet.channel, packet.message, packet.stream),
        arrivalMs + random.next() * faults.reorderMs
      )
    }
  }

  /** Returns when an unlimited link finishes transmitting a message. Small messages do not wait for large messages. */
  #transmitTime(from: LinkEnd, bytes: number): number {
    const { nowMs } = this.#scheduler
    if (bytes <= UNFRAGMENTED_BYTES_MAX) return nowMs
    return (from.largeFreeAtMs = Math.max(nowMs, from.largeFreeAtMs) + bytes / CHUNK_BYTES_PER_MS)
  }

  #recordArrival(from: LinkEnd, lane: number, atMs: number): void {
    const { arrivalsMs } = from
    arrivalsMs.set(lane, atMs)
    from.lastArrivalMs = Math.max(from.lastArrivalMs, atMs)
    if (arrivalsMs.size <= ARRIVALS_KEPT) return
    for (const [known, knownMs] of arrivalsMs) if (knownMs < this.#scheduler.nowMs) arrivalsMs.delete(known)
  }

  /** Returns true while a message of the stream is queued or in flight. */
  isBusy(end: LinkEnd, channel: Channel, stream: number): boolean {
    const lane = laneOf(channel, stream)
    return (
      end.queue.some(packet => laneOf(packet.channel, packet.stream) === lane) ||
      (end.buffer?.isBusy(channel, stream) ?? (end.arrivalsMs.get(lane) ?? 0) > this.#scheduler.nowMs)
    )
  }

  #arrive(from: LinkEnd, packet: SimulatedPacket, atMs: number): void {
    const end = from.peer!
    const delayMs = atMs - this.#scheduler.nowMs
    if (end.state === 'closed') {
      this.statistics.lost++
      this.#scheduler.schedule(delayMs, undefined, () => this.#sendReset(end))
      return
    }
    this.#scheduler.schedule(delayMs, end.transport.owner, () => {
      // A message proves that the peer accepted the connection, even if the handshake response has not arrived.
      this.#open(end)
      if (end.state === 'closed') {
        this.statistics.lost++
        this.#sendReset(end)
        return
      }
      this.#scheduler.trace(
        end.transport.name,
        `${packet.channel} from ${from.transport.name} ${packet.bytes} ${hexOf(packet.digest)}`
      )
      this.statistics.delivered++
      end.transport.deliver(end, packet.channel, packet.message)
    })
  }

  /** Queues a packet until TCP's next successful retransmission. */
  #hold(from: LinkEnd, packet: SimulatedPacket): void {
    if (from.stall === undefined) {
      const stall = this.#stall(from, false)
      if (this.#renews && from.peerAddress !== undefined) this.#renewLater(from, stall, RENEWAL_DELAY_MS)
    }
    if (from.queuedBytes + packet.bytes > QUEUE_BYTES_MAX) {
      this.statistics.lost++
      return
    }
    from.queue.push(packet)
    from.queuedBytes += packet.bytes
  }

  #stall(end: LinkEnd, closes: boolean): Stall {
    const stall = (end.stall = { backoffMs: RETRANSMIT_MS, closes })
    this.#scheduler.schedule(RETRANSMIT_MS, undefined, () => this.#retransmit(end, stall))
    return stall
  }

  /** The kernel retransmits, so this runs even if the process is paused or dead. */
  #retransmit(end: LinkEnd, stall: Stall): void {
    if (end.stall !== stall) return
    if (this.#poweredOff.has(end.transport.host) || (end.state === 'closed' && !stall.closes)) end.stall = undefined
    else if (!this.#faultsOf(end).cut) this.#endStall(end)
    else {
      stall.backoffMs = Math.min(stall.backoffMs * 2, RETRANSMIT_MAX_MS)
      this.#scheduler.schedule(stall.backoffMs, undefined, () => this.#retransmit(end, stall))
    }
  }

  /** Ends a stall and transmits the queued packets in order. */
  #endStall(end: LinkEnd): void {
    const { queue, stall } = end
    if (stall === undefined) return
    end.stall = undefined
    end.queue = []
    end.queuedBytes = 0
    for (const packet of queue) this.#transmit(end, packet)
    if (stall.closes) this.#notifyClosed(end)
  }

  /**
   * Dials a second connection alongside a stalled connection. Once it is established, both sides continue on it without
   * a link event.
   */
  #renewLater(end: LinkEnd, stall: Stall, delayMs: number): void {
    this.#scheduler.schedule(delayMs, end.transport.owner, () => {
      if (end.stall !== stall || end.state !== 'open') return
      const peer = end.peer!
      const [there, back] = [this.#faultsOf(end), this.#faultsOf(peer)]
      if (passes(there) && passes(back)) {
        this.#scheduler.schedule(this.#delay(there), peer.transport.owner, () => {
          if (!this.#isOpen(peer)) return
          this.#endStall(peer)
          this.#scheduler.schedule(this.#delay(back), end.transport.owner, () => {
            if (this.#isOpen(end)) this.#endStall(end)
          })
        })
      }
      this.#renewLater(end, stall, RENEWAL_REPEAT_MS)
    })
  }

  /** Resets a connection. Both sides see it close, and queued messages are lost. */
  reset(end: LinkEnd): void {
    this.#scheduler.trace(end.transport.name, `reset ${end.peerName}`)
    this.close(end)
    end.transport.ended(end, 'closed')
  }

  /** Closes this side, and notifies the peer if the link allows. */
  close(end: LinkEnd): void {
    if (end.state === 'closed') return
    end.state = 'closed'
    this.statistics.lost += end.queue.length
    end.queue = []
    if (end.stall !== undefined) end.stall.closes = true
    else if (this.#faultsOf(end).cut) this.#stall(end, true)
    else this.#notifyClosed(end)
  }

  #notifyClosed(end: LinkEnd): void {
    const peer = end.peer
    const faults = this.#faultsOf(end)
    if (peer === undefined || faults.blocked || isLingering(end)) return
    const atMs = Math.max(this.#scheduler.nowMs + this.#delay(faults), end.openMs, end.lastArrivalMs)
    this.#scheduler.schedule(atMs - this.#scheduler.nowMs, peer.transport.owner, () => this.#closeFromPeer(peer))
  }

  /** Closes a side because its peer is gone. */
  #closeFromPeer(end: LinkEnd): void {
    if (end.state === 'closed') return
    const wasDialling = end.state === 'dialling'
    end.state = 'closed'
    this.statistics.lost += end.queue.length
    end.queue = []
    this.#scheduler.trace(end.transport.name, `closed ${end.peerName}`)
    end.transport.ended(end, wasDialling ? 'unreachable' : 'closed')
  }

  /** Closes the connections of a dead process. After a power failure (`silently`), the peers are not notified. */
  abandon(ends: readonly LinkEnd[], silently: boolean): void {
    for (const end of ends) {
      if (silently) end.state = 'closed'
      else this.close(end)
    }
  }

  /** Responds to a message for a closed side with a TCP reset, if the host is up and reachable. */
  #sendReset(end: LinkEnd): void {
    const sender = end.peer
    if (
      sender === undefined ||
      isLingering(end) ||
      this.#poweredOff.has(end.transport.host) ||
      !passes(this.faults.between(end.transport.host, sender.transport.host))
    )
      return
    // The reset of a crashed process may overtake its last messages.
    const inFlightMs = end.transport.lingers ? end.lastArrivalMs - this.#scheduler.nowMs : 0
    const delayMs = Math.max(this.#delay(this.#faultsOf(end)), inFlightMs)
    this.#scheduler.schedule(delayMs, sender.transport.owner, () => this.#closeFromPeer(sender))
  }

  queuedBytes(end: LinkEnd): number {
    const largeBytes = Math.ceil(Math.max(0, end.largeFreeAtMs - this.#scheduler.nowMs) * CHUNK_BYTES_PER_MS)
    return end.queuedBytes + largeBytes + (end.buffer?.bytes ?? 0)
  }
}
