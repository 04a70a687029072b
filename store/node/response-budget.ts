/**
 * Limits the bytes of responses that are queued for clients, both per connection and for the whole node.
 *
 * When a limit is reached, the client gets a small error instead of its response, and retries later. Responses without
 * keys and values are never limited. Large responses may use only seven eighths of a limit, so that small responses
 * still fit; these overtake the large responses, because each response has its own stream. If nothing is queued, a
 * response of any size is accepted.
 *
 * Pure, except that it reads the queue sizes of connections.
 */
import type { Remote } from '../../membership/environment/index.ts'
import type { ReplicaResponse } from '../replication/protocol/effects.ts'

/** The limit per connection. It is below the 64 MiB that a transport queues per peer, so that errors always fit. */
export const CONNECTION_BYTES_MAX = 56 * 1024 * 1024
/** A response above this size counts as large. */
const LARGE_BYTES = 64 * 1024
/** The fraction of each limit that large responses may use. */
const LARGE_SHARE = 7 / 8
/** When this many connections are tracked, the idle connections are dropped from the map. */
const TRACKED_MAX = 1000

/** The approximate encoding overhead of each key or value. */
const ITEM_BYTES = 16

/** The connection that a response is sent on. */
export type Recipient = Pick<Remote, 'connectionId' | 'queuedBytes'>

/** The approximate size of the keys and values in a response; 0 for a response that has none and is always sent. */
export function responseBytes(response: ReplicaResponse): number {
  const sum = (items: readonly (Uint8Array | null)[]): number =>
    items.reduce((bytes, item) => bytes + (item?.length ?? 0) + ITEM_BYTES, 0)
  switch (response.kind) {
    case 'values':
      return sum(response.values)
    case 'page':
      return response.page.bytes.length + 2 * response.page.lengths.length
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
  /** An upper bound on the bytes queued for all connections. Invariant: never less than the true sum. */
  #bytesAtMost = 0

  /** @param nodeBytesMax the limit for all connections together */
  constructor(nodeBytesMax: number, connectionBytesMax = CONNECTION_BYTES_MAX) {
    this.#nodeBytesMax = nodeBytesMax
    this.#connectionBytesMax = connectionBytesMax
  }

  /** True if a response of this size can be queued for the connection now. */
  fits(recipient: Recipient, bytes: number): boolean {
    const share = bytes > LARGE_BYTES ? LARGE_SHARE : 1
    const own = recipient.queuedBytes()
    if (own > 0 && own + bytes > this.#connectionBytesMax * share) return false
    const limit = this.#nodeBytesMax * share
    if (this.#bytesAtMost + bytes <= limit) return true
    this.#measure()
    return this.#bytesAtMost === 0 || this.#bytesAtMost + bytes <= limit
  }

  /** Records a response that is about to be queued. */
  add(recipient: Recipient, bytes: number): void {
    if (this.#recipients.size >= TRACKED_MAX && !this.#recipients.has(recipient.connectionId)) this.#measure()
    this.#recipients.set(recipient.connectionId, recipient)
    this.#bytesAtMost += bytes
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
