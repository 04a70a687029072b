/**
 * Holds written frames until enough of them have arrived to index them together. A frame under load has a few dozen
 * entries, and indexing them one frame at a time would mostly wait for the CPU's caches.
 *
 * Pure.
 */
import { ByteWriter } from '../../log/byte-writer.ts'
import type { AppliedEntries } from '../wal/logged-entries.ts'
import type { WalPosition } from '../wal/wal.ts'

/** Indexing a backlog of this size delays requests by about a millisecond. */
const LIMITS = Object.freeze({ bytes: 64 * 1024, appliedEntries: 512 })

/** The frame is valid only during the call. */
export type FrameIndexer = (frame: Buffer, position: WalPosition, applied: readonly AppliedEntries[]) => void

interface WaitingFrame {
  readonly start: number
  readonly end: number
  readonly position: WalPosition
  readonly applied: readonly AppliedEntries[]
}

export class FrameBacklog {
  readonly #index: FrameIndexer
  readonly #copies = new ByteWriter(0)
  #frames: WaitingFrame[] = []
  #appliedEntries = 0

  constructor(index: FrameIndexer) {
    this.#index = index
  }

  /** Frames are indexed in the order in which they were added. The arguments may change after the call. */
  add(frame: Buffer, position: WalPosition, applied: readonly AppliedEntries[]): void {
    for (const entries of applied) this.#appliedEntries += entries.length
    if (this.#copies.length + frame.length > LIMITS.bytes || this.#appliedEntries > LIMITS.appliedEntries) {
      this.drain()
      this.#appliedEntries = 0
      this.#index(frame, position, applied)
      return
    }
    const start = this.#copies.reserve(frame.length)
    this.#copies.bytes.set(frame, start)
    this.#frames.push({ start, end: start + frame.length, position, applied: applied.slice() })
  }

  /** Indexes all waiting frames. */
  drain(): void {
    const frames = this.#frames
    if (frames.length === 0) return
    this.#frames = []
    this.#copies.length = this.#appliedEntries = 0
    for (const { start, end, position, applied } of frames)
      this.#index(this.#copies.bytes.subarray(start, end), position, applied)
  }
}
