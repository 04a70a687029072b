/**
 * Keeps the packets that reach a node before its first view. Its peers may learn of that view a moment earlier, and
 * each lost packet would cost them a retry delay. To the protocols, a kept packet is merely late.
 *
 * Pure.
 */
import { decodeMessage, encodeMessage } from '../../../membership/transport/index.ts'
import type { Remote } from '../../../membership/environment/index.ts'

/** Packets beyond either limit are dropped, and their senders retry. */
export const EARLY_LIMITS = Object.freeze({ packets: 256, bytes: 1024 * 1024 })

export class EarlyPackets {
  /** Encoded, so that their size is known and they hold on to no frame. */
  readonly #kept: (readonly [bytes: Uint8Array, remote: Remote])[] = []
  #bytes = 0

  /** @throws {TypeError} if `message` is not a valid message */
  add(message: unknown, remote: Remote): void {
    if (this.#kept.length >= EARLY_LIMITS.packets || this.#bytes > EARLY_LIMITS.bytes) return
    const bytes = encodeMessage(message)
    this.#bytes += bytes.length
    if (this.#bytes <= EARLY_LIMITS.bytes) this.#kept.push([Uint8Array.from(bytes), remote])
  }

  /** Removes and returns the packets, oldest first. */
  take(): (readonly [message: unknown, remote: Remote])[] {
    return this.#kept.splice(0).map(([bytes, remote]) => [decodeMessage(bytes), remote])
  }
}
