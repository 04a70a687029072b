/**
 * Limits the total memory of all client connections: their incomplete messages, and their unacknowledged replies.
 *
 * Inbound: above the limit, connections with large incomplete messages are paused and take turns to complete them, so
 * TCP applies backpressure to their clients. An unpaused connection that makes no progress is closed. If memory still
 * grows by twice the maximum message size, the connections that hold the most are closed.
 *
 * Outbound: above the limit, the connections with the largest backlog are closed. Applications should reject requests
 * with large replies well before that.
 *
 * Connections between members are not limited here. Their number is bounded by the cluster size, and a paused
 * connection would look like a failure.
 *
 * Owns a timer while the inbound limit is exceeded.
 */
import type { CancelTimer, Clock } from '../../environment/environment.ts'
import { setIoTimeout } from '../../environment/io-timeout.ts'

/** A connection with no more incomplete data than this is never paused, so small requests always get through. */
const SMALL_BYTES = 64 * 1024
/** Bytes that Node.js may still read from a paused socket. */
const READ_AHEAD_BYTES = 64 * 1024
/** A connection has stalled if, for this long, it neither completes a message nor sends PROGRESS_BYTES. */
export const STALLED_MS = 2000
const PROGRESS_BYTES = 256 * 1024
/**
 * The progress required of a connection that holds little memory, or that no paused connection waits for. Its link may
 * just be slow.
 */
const SLOW_PROGRESS_BYTES = 2 * 1024
/**
 * A sender interleaves its messages, so completing one message may leave several nearly complete. A turn therefore
 * lasts until the connection holds little more than before, or has completed this many messages.
 */
const TURN = Object.freeze({ growthBytesMax: 1024 * 1024, messagesMax: 16 })
/**
 * The fraction of the outbound limit that may remain in use after a measurement. The headroom keeps measurements rare.
 */
const OUTBOUND_SHARE = 7 / 8

/** A client connection, as the inbound budget controls it. */
export interface InboundClient {
  pause(): void
  resume(): void
  fail(reason: string): void
}

interface Account {
  /** Memory of the incomplete messages. */
  bytes: number
  /** Bytes received since the last check; Infinity if the connection was not active for the whole interval. */
  progress: number
}

export class InboundBudget {
  readonly #clock: Clock
  readonly #bytesMax: number
  readonly #hardBytesMax: number
  readonly #accounts = new Map<InboundClient, Account>()
  /**
   * In the order in which they were paused. Invariant: each has an account, and while any is paused, another connection
   * has the turn.
   */
  readonly #paused = new Set<InboundClient>()
  /** The connection that may complete a large message although the limit is exceeded. */
  #turn: InboundClient | undefined
  /** The bytes that it held when its turn started, and the number of messages that it has completed since. */
  #turnBytes = 0
  #turnMessages = 0
  /** Invariant: the sum of all accounts. */
  #bytes = 0
  #cancelCheck: CancelTimer | undefined

  constructor(clock: Clock, bytesMax: number, messageBytesMax: number) {
    this.#clock = clock
    this.#bytesMax = bytesMax
    this.#hardBytesMax = bytesMax + 2 * messageBytesMax
  }

  /**
   * Records that a connection has received data.
   * @param heldBytes the current memory of its incomplete messages
   * @param isComplete whether the data completed a large message, or a frame while no large message is incomplete
   */
  received(client: InboundClient, heldBytes: number, receivedBytes: number, isComplete: boolean): void {
    if (heldBytes === 0) return this.forget(client)
    let account = this.#accounts.get(client)
    if (account === undefined) this.#accounts.set(client, (account = { bytes: 0, progress: Infinity }))
    this.#bytes += heldBytes - account.bytes
    account.bytes = heldBytes
    account.progress += isComplete ? Infinity : receivedBytes
    if (
      isComplete &&
      this.#turn === client &&
      (++this.#turnMessages >= TURN.messagesMax || heldBytes <= this.#turnBytes + TURN.growthBytesMax)
    ) {
      this.#turn = undefined
    }
    if (this.#bytes > this.#bytesMax && heldBytes > SMALL_BYTES && this.#turn !== client) {
      this.#paused.add(client)
      client.pause()
    }
    this.#balance('oldest')
  }

  /** Stops tracking a connection that has closed, or has no incomplete message. */
  forget(client: InboundClient): void {
    if (this.#remove(client)) this.#balance('oldest')
  }

  #remove(client: InboundClient): boolean {
    const account = this.#accounts.get(client)
    if (account === undefined) return false
    this.#resume(client)
    this.#accounts.delete(client)
    this.#bytes -= account.bytes
    if (this.#turn === client) this.#turn = undefined
    return true
  }

  #resume(client: InboundClient): void {
    if (!this.#paused.delete(client)) return
    this.#accounts.get(client)!.progress = Infinity
    client.resume()
  }

  /** @param next which paused connection gets the turn, if it is free */
  #balance(next: 'oldest' | 'newest'): void {
    while (this.#bytes + this.#paused.size * READ_AHEAD_BYTES > this.#hardBytesMax) {
      const others = [...this.#accounts].filter(([client]) => client !== this.#turn)
      const largest =
        others.length === 0
          ? this.#turn!
          : others.reduce((most, other) => (other[1].bytes > most[1].bytes ? other : most))[0]
      this.#close(largest, 'has the largest incomplete message, and inboundBytesMax is exceeded')
    }
    if (this.#bytes <= this.#bytesMax) {
      for (const client of this.#paused) this.#resume(client)
      this.#turn = undefined
      this.#cancelCheck?.()
      this.#cancelCheck = undefined
      return
    }
    if (this.#turn === undefined && this.#paused.size > 0) {
      this.#turn = [...this.#paused].at(next === 'oldest' ? 0 : -1)!
      this.#turnBytes = this.#accounts.get(this.#turn)!.bytes
      this.#turnMessages = 0
      this.#resume(this.#turn)
    }
    if (this.#cancelCheck !== undefined) return
    for (const account of this.#accounts.values()) account.progress = 0
    this.#cancelCheck = setIoTimeout(this.#clock, STALLED_MS, () => {
      this.#check()
    })
  }

  #check(): void {
    this.#cancelCheck = undefined
    for (const [client, { bytes, progress }] of this.#accounts) {
      const required = bytes > SMALL_BYTES && this.#paused.size > 0 ? PROGRESS_BYTES : SLOW_PROGRESS_BYTES
      if (progress < required && !this.#paused.has(client))
        this.#close(client, 'stalled in the middle of a message, and inboundBytesMax is exceeded')
    }
    // If one connection has stalled, others that arrived with it probably have too. A later client should not wait for
    // each in turn.
    this.#balance('newest')
  }

  #close(client: InboundClient, reason: string): void {
    this.#remove(client)
    client.fail(reason)
  }
}

/** A client connection, as the outbound budget controls it. */
export interface OutboundClient {
  /** The memory of the messages that the peer has not acknowledged; 0 once the connection is closed. */
  readonly backlogBytes: number
  fail(reason: string): void
}

export class OutboundBudget {
  readonly #clients: Iterable<OutboundClient>
  readonly #bytesMax: number
  /** The backlog at the last measurement, plus everything queued since. */
  #estimate = 0

  /** @param clients a live collection of the client connections */
  constructor(clients: Iterable<OutboundClient>, bytesMax: number) {
    this.#clients = clients
    this.#bytesMax = bytesMax
  }

  /** Records that a message was queued for a client. */
  queued(bytes: number): void {
    if ((this.#estimate += bytes) <= this.#bytesMax) return
    const backlogs = [...this.#clients]
      .map(client => ({ client, bytes: client.backlogBytes }))
      .sort((a, b) => b.bytes - a.bytes)
    this.#estimate = backlogs.reduce((sum, backlog) => sum + backlog.bytes, 0)
    for (const backlog of backlogs) {
      if (this.#estimate <= this.#bytesMax * OUTBOUND_SHARE) return
      this.#estimate -= backlog.bytes
      backlog.client.fail('has the largest backlog of replies, and outboundBytesMax is exceeded')
    }
  }
}
