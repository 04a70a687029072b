/**
 * Caches encoded entry bodies for one turn of the event loop. A body is encoded once, or kept as it was received, and
 * the same bytes go to the disk and to every follower. An `EncodedWrite` already has its bytes and is not cached.
 *
 * Invariant: empty between turns.
 */
import { BytePool } from './byte-pool.ts'
import { EncodedWrite } from './encoded-write.ts'
import { encodeBody } from './entry-codec.ts'
import type { EntryBody } from './entries.ts'

export class BodyBytes {
  readonly #known = new Map<EntryBody, Uint8Array>()
  /** Holds received writes beyond the end of the turn. */
  readonly pool: BytePool

  constructor(pool = new BytePool()) {
    this.pool = pool
  }

  get size(): number {
    return this.#known.size
  }

  of(body: EntryBody): Uint8Array {
    if (body instanceof EncodedWrite) return body.bytes
    let bytes = this.#known.get(body)
    if (bytes === undefined) this.#known.set(body, (bytes = encodeBody(body)))
    return bytes
  }

  /** Records the bytes that `body` was decoded from. */
  received(body: EntryBody, bytes: Uint8Array): void {
    this.#known.set(body, bytes)
  }

  /** Called at the end of each turn. */
  clear(): void {
    // Clearing allocates a new table, even if the map is empty.
    if (this.#known.size > 0) this.#known.clear()
  }
}
