/**
 * Tells a slow connection from a dead one: finds out when data last moved between this process and a peer.
 *
 * A transport without `sinceProgressMs` reveals only that its send queue has shrunk between two calls. So call
 * `movedAt` when a wait starts, and again before giving up.
 *
 * Pure, except that it queries the transport.
 */
import type { Address, Transport } from './environment.ts'

/** Maximum number of peers whose queues are tracked. */
const PEERS_MAX = 10_000

interface QueueSample {
  readonly at: number
  readonly bytes: number
  readonly movedAt: number
}

type ProgressSource = Pick<Transport, 'queuedBytes' | 'sinceProgressMs'>

export class LinkProgress {
  readonly #transport: Partial<ProgressSource>
  readonly #samples = new Map<Address, QueueSample>()

  constructor(transport: Partial<ProgressSource>) {
    this.#transport = transport
  }

  /** False if data may be moving unnoticed, so that a caller should also probe the peer in another stream. */
  get isReported(): boolean {
    return this.#transport.sinceProgressMs !== undefined
  }

  /** Returns a time at or after which data has moved to or from the peer, or -Infinity. */
  movedAt(now: number, peer: Address): number {
    const transport = this.#transport
    if (transport.sinceProgressMs !== undefined) return now - transport.sinceProgressMs(peer)
    const bytes = transport.queuedBytes?.(peer) ?? 0
    const last = this.#samples.get(peer)
    const movedAt = last === undefined ? -Infinity : bytes < last.bytes ? last.at : last.movedAt
    if (last === undefined && this.#samples.size >= PEERS_MAX) this.#samples.clear()
    this.#samples.set(peer, { at: now, bytes, movedAt })
    return movedAt
  }
}
