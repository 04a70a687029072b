/**
 * Limits the bytes of responses that are queued for clients, both per connection and for the whole node.
 *
 * When a limit is reached, the client gets a small error instead of its response, and retries later. Responses without
 * keys and values are never limited. Large responses may use only seven eighths of a limit, so that small responses
 * still fit; these overtake the large responses, because each of those has its own stream. If nothing is queued, a
 * response of any size is accepted.
 *
 * The error states the size of the response, and the retry reserves that much before anything is read. Reserved bytes
 * count like queued bytes, so a response is read in vain at most once, unless it grows.
 *
 * Pure, except that it reads the queue sizes of connections.
 */
import type { Remote } from '../../../../membership/environment/index.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'

/** The limit per connection. It is below the 64 MiB that a transport queues per peer, so that errors always fit. */
const CONNECTION_BYTES_MAX = 56 * 1024 * 1024
/** A response above this size counts as large. */
const LARGE_BYTES = 64 * 1024
/** The fraction of each limit that large responses may use. */
const LARGE_SHARE = 7 / 8
/**
 * The fraction of each limit that may be reserved. A retry may wait for the disk behind many first attempts, or for a
 * lock. If retries could reserve everything, all those reads would be discarded while the connection is idle.
 */
const RESERVED_SHARE = 1 / 2
/**
 * A connection that has this fraction of the node's limit gets no further large response. A small limit would otherwise
 * go entirely to one slow client.
 */
const CONNECTION_SHARE = 5 / 8
/** When this many connections are tracked, the idle connections are dropped from the map. */
const TRACKED_MAX = 1000

/** The approximate encoding overhead of each key or value. */
const ITEM_BYTES = 16

/** The connection that a response is sent on. */
export type Recipient = Pick<Remote, 'connectionId' | 'queuedBytes'>

/** Room for a response that has not been read yet. */
export interface Reservation {
  readonly connectionId: number
  /** 0 once it has been released. */
  bytes: number
}

/** The approximate size of the keys and values in a response; 0 for a response that has none and is always sent. */
export function responseBytes(response: ReplicaResponse): number {
  switch (response.kind) {
    case 'values': {
      let bytes = 0
      for (const value of response.values) bytes += ITEM_BYTES + (value?.length ?? 0)
      return bytes
    }
    case 'page':
      return response.page.bytes.length + 2 * response.page.lengths.length
    case 'queried':
      return (response.reply.answer?.value.length ?? 0) + (response.reply.answer?.overflow?.length ?? 0)
    case 'backupPage':
      return response.page.records.length + response.page.fingerprints.length
    default:
      return 0
  }
}

export class ResponseBudget {
  readonly #nodeBytesMax: number
  readonly #connectionBytesMax: number
  /** The connections that may have queued bytes, by ID. */
  readonly #recipients = new Map<number, Recipient>()
  /** An upper bound on the bytes queued for all connections. Invariant: never less than the true sum, open bundles aside. */
  #bytesAtMost = 0
  /** The reserved bytes of each connection that has any, by ID. */
  readonly #reserved = new Map<number, number>()
  /** Invariant: the sum of `#reserved`. */
  #reservedBytes = 0

  /** @param nodeBytesMax the limit for all connections together */
  constructor(nodeBytesMax: number, connectionBytesMax = CONNECTION_BYTES_MAX) {
    this.#nodeBytesMax = nodeBytesMax
    this.#connectionBytesMax = connectionBytesMax
  }

  /**
   * True if a response of this size can be queued for the connection now.
   * @param releasedBytes the size of the response's reservation, which has just been released
   */
  fits(recipient: Recipient, bytes: number, releasedBytes = 0): boolean {
    const isLarge = bytes - releasedBytes > LARGE_BYTES
    const share = isLarge ? LARGE_SHARE : 1
    // A reservation does not skip this check, because messages that are never limited share the transport's queue.
    const own = recipient.queuedBytes() + this.#reservedFor(recipient)
    if (own > 0 && own + bytes > this.#connectionBytesMax * share) return false
    if (releasedBytes > 0 && bytes <= releasedBytes) return true
    if (isLarge && own > this.#nodeBytesMax * CONNECTION_SHARE) return false
    const limit = this.#nodeBytesMax * share
    if (this.#bytesAtMost + this.#reservedBytes + bytes <= limit) return true
    this.#measure()
    const all = this.#bytesAtMost + this.#reservedBytes
    return all === 0 || all + bytes <= limit
  }

  /** Reserves room for a response, if there is any. The caller must release it, whatever becomes of the request. */
  reserve(recipient: Recipient, bytes: number): Reservation | undefined {
    const own = this.#reservedFor(recipient)
    if (own > 0 && own + bytes > this.#connectionBytesMax * RESERVED_SHARE) return undefined
    if (this.#reservedBytes > 0 && this.#reservedBytes + bytes > this.#nodeBytesMax * RESERVED_SHARE) return undefined
    if (!this.fits(recipient, bytes)) return undefined
    const { connectionId } = recipient
    this.#addReserved(connectionId, bytes)
    return { connectionId, bytes }
  }

  /** Returns the bytes that were still reserved. It is idempotent. */
  release(reservation: Reservation | undefined): number {
    if (reservation === undefined) return 0
    const { connectionId, bytes } = reservation
    reservation.bytes = 0
    this.#addReserved(connectionId, -bytes)
    return bytes
  }

  #reservedFor({ connectionId }: Recipient): number {
    return this.#reservedBytes === 0 ? 0 : (this.#reserved.get(connectionId) ?? 0)
  }

  #addReserved(connectionId: number, bytes: number): void {
    const own = (this.#reserved.get(connectionId) ?? 0) + bytes
    if (own === 0) this.#reserved.delete(connectionId)
    else this.#reserved.set(connectionId, own)
    this.#reservedBytes += bytes
  }

  /** Records a response that is about to be queued. */
  add(recipient: Recipient, bytes: number): void {
    if (this.#recipients.size >= TRACKED_MAX && !this.#recipients.has(recipient.connectionId)) this.#measure()
    this.#recipients.set(recipient.connectionId, recipient)
    this.#bytesAtMost += bytes
  }

  /** Forgets the connections that have closed, which their recipients would keep in memory. */
  connectionClosed(): void {
    this.#measure()
  }

  /** Replaces the upper bound with the true sum, and stops tracking idle connections. */
  #measure(): void {
    this.#bytesAtMost = 0
    for (const [id, recipient] of this.#recipients) {
      const queued = recipient.queuedBytes()
      if (queued === 0) this.#recipients.delete(id)
      else this.#bytesAtMost += queued
    }
  }
}
