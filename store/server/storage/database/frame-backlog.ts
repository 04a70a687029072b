/**
 * Holds written frames until enough of them have arrived to add their entries to the log index together. A frame under
 * load has a few dozen entries, each in another log, so indexing it alone would mostly cause cache misses.
 *
 * Pure.
 */
import { ByteWriter } from '../../log/byte-writer.ts'
import type { WalPosition } from '../wal/wal.ts'

/** Requests wait while a backlog is indexed, so it is limited to about a thousand small entries. */
export const BACKLOG_BYTES_MAX = 256 * 1024
/** A larger frame has enough entries of its own, or large values that are not worth a copy. */
const COPIED_BYTES_MAX = 32 * 1024

/** The frame is valid only during the call. */
export type FrameIndexer = (frame: Buffer, position: WalPosition) => void

interface WaitingFrame {
  readonly start: number
  readonly end: number
  readonly position: WalPosition
}

export class FrameBacklog {
  readonly #index: FrameIndexer
  readonly #copies = new ByteWriter(0)
  #frames: WaitingFrame[] = []

  constructor(index: FrameIndexer) {
    this.#index = index
  }

  /** Frames are indexed in the order in which they were added. The arguments may change after the call. */
  add(frame: Buffer, position: WalPosition): void {
    if (frame.length > COPIED_BYTES_MAX || this.#copies.length + frame.length > BACKLOG_BYTES_MAX) {
      this.drain()
      this.#index(frame, position)
      return
    }
    const start = this.#copies.reserve(frame.length)
    this.#copies.bytes.set(frame, start)
    this.#frames.push({ start, end: start + frame.length, position })
  }

  /** Indexes all waiting frames. */
  drain(): void {
    const frames = this.#frames
    if (frames.length === 0) return
    this.#frames = []
    this.#copies.length = 0
    for (const { start, end, position } of frames) this.#index(this.#copies.bytes.subarray(start, end), position)
  }
}
