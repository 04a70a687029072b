/**
 * Tracks how far one transfer has come, for the estimate of the time left and for noticing a stall.
 *
 * Only work that is bound to end counts as progress: keys beyond all that were sent before, and the entries that these
 * keys may reflect. Repeated chunks and later writes could continue indefinitely.
 *
 * Pure.
 */
import { routingKey } from '../../../../ring/index.ts'
import { sameKey } from '../../../protocol/records/key-range.ts'
import type { Transfers } from '../state/replica-state.ts'

/** Hashing spreads keys evenly, but not tags. Beyond these multiples of the mean size, a replica may have any size. */
const ORDINARY_MAX = Object.freeze({ replica: 2, tag: 1 / 8 })

interface SentChunk {
  readonly after: Uint8Array | null
  /** Undefined if the chunk is empty. */
  readonly lastKey: Uint8Array | undefined
  readonly bytes: number
  readonly done: boolean
  readonly coversUpTo: number
}

export class CopyProgress {
  readonly #transfers: Pick<Transfers, 'advanced'>
  #furthestKey: Uint8Array | undefined
  /** The receiver needs the entries up to `#neededIndex`, and has those up to `#reachedIndex`. */
  #neededIndex: number
  #reachedIndex = -1
  /** The bytes of the current full transfer without its last chunk, and of its latest chunks within one tag. */
  #bytes = 0
  #tagBytes = 0
  #isDone = false

  constructor(transfers: Pick<Transfers, 'advanced'>, commit: number) {
    this.#transfers = transfers
    this.#neededIndex = commit
  }

  /** True if an earlier chunk has reached this key. */
  hasSent(key: Uint8Array | undefined): boolean {
    return key !== undefined && this.#furthestKey !== undefined && Buffer.compare(key, this.#furthestKey) <= 0
  }

  sent(now: number, { after, lastKey, bytes, done, coversUpTo }: SentChunk): void {
    this.#isDone = done
    if (after === null) this.#bytes = 0
    if (lastKey === undefined) return
    if (!done) this.#bytes += bytes
    this.#tagBytes = after !== null && sameKey(routingKey(after), routingKey(lastKey)) ? this.#tagBytes + bytes : 0
    if (this.hasSent(lastKey)) return
    this.#furthestKey = lastKey
    this.#neededIndex = coversUpTo
    this.#transfers.advanced(now, bytes)
  }

  /** @param position the receiver's commit index */
  acknowledged(now: number, position: number): void {
    const reached = Math.min(position, this.#neededIndex)
    if (reached <= this.#reachedIndex) return
    this.#reachedIndex = reached
    this.#transfers.advanced(now, 0)
  }

  /**
   * Estimates the bytes that are left to send, given the mean size of a replica. Infinite if this replica may be far
   * larger, even once it is complete, because its comparison is still to come.
   */
  bytesLeft(replicaBytes: number, isComplete: boolean): number {
    const isOrdinary =
      this.#bytes <= ORDINARY_MAX.replica * replicaBytes && this.#tagBytes <= ORDINARY_MAX.tag * replicaBytes
    if (!isOrdinary) return Infinity
    return isComplete || this.#isDone ? 0 : Math.max(0, replicaBytes - this.#bytes)
  }
}
