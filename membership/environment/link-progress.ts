/**
 * Tells a slow peer from a dead one: knows when it last responded, and when data last moved on its connection. Neither
 * shows that the peer is working on a particular request, so each caller also asks the peer about that.
 *
 * A transport without `sinceProgressMs` reveals only that its send queue has shrunk between two calls. So call
 * `movedAt` when a wait starts, and again before giving up.
 *
 * Pure, except that it queries the transport. All users of a transport share one instance.
 */
import type { Address, Transport } from './environment.ts'

/** Maximum number of peers that are tracked. */
const PEERS_MAX = 10_000

interface QueueSample {
  readonly at: number
  readonly bytes: number
  readonly movedAt: number
}

export class LinkProgress {
  readonly #transport: Partial<Transport>
  readonly #samples = new Map<Address, QueueSample>()
  readonly #respondedAt = new Map<Address, number>()

  constructor(transport: Partial<Transport>) {
    this.#transport = transport
  }

  /** False if data may be moving unnoticed, so that a caller should also probe the peer in another stream. */
  get isReported(): boolean {
    return this.#transport.sinceProgressMs !== undefined
  }

  /** See `Transport.dialObstacle`. */
  dialObstacle(peer: Address): string | undefined {
    return this.#transport.dialObstacle?.(peer)
  }

  /** Records a response, even a late one. It shows that the peer is running, but no more. */
  responded(now: number, peer: Address): void {
    const times = this.#respondedAt.set(peer, now)
    if (times.size > PEERS_MAX) times.delete(times.keys().next().value!)
  }

  /** Returns the time of the peer's last response, or -Infinity. */
  respondedAt(peer: Address): number {
    return this.#respondedAt.get(peer) ?? -Infinity
  }

  /** Returns the time of the peer's last sign of life, which is a response or moving data, or -Infinity. */
  aliveAt(now: number, peer: Address): number {
    return Math.max(this.respondedAt(peer), this.movedAt(now, peer))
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
