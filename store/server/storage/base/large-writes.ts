/**
 * Tells a large write that is making progress from a hung one. A disk shows nothing until a write returns, so the large
 * writes in flight get the time that their bytes need at the speed of the latest ones.
 *
 * The speed is measured over each period in which a large write is in flight. That holds whether the disk serves the
 * writes in turn or shares its bandwidth among them.
 *
 * Owns nothing: it only counts bytes.
 */
import type { Clock } from '../../../../membership/environment/index.ts'

/** A smaller write mostly measures latency, and gets no extra time. */
const LARGE_BYTES = 256 * 1024
/** The speed that is assumed until one is measured, and the lowest, because a stall is measured as a low speed. */
const BYTES_PER_MS = Object.freeze({ first: 1000, min: 50 })
/** Writes may take this many times as long as the speed suggests. */
const TOLERANCE = 1.5
/** A part of a write should take about this long. Larger parts would hide a sudden slowdown. */
const PART = Object.freeze({ ms: 250, bytesMax: 2 * 1024 * 1024 })

/** Lets a write that need not be atomic report its progress. */
export interface WriteProgress {
  /** The size of the parts into which to divide the write. */
  readonly partBytes: number
  /** Call it when a part has been written. */
  readonly written: (bytes: number) => void
}

export interface LargeWrite extends WriteProgress {
  /** Call it when the write has completed or failed. */
  readonly end: () => void
}

export class LargeWrites {
  readonly #clock: Pick<Clock, 'now'>
  #bytesPerMs: number = BYTES_PER_MS.first
  /** The bytes in flight. */
  #bytesLeft = 0
  /** When the current period began, and how many bytes have been written in it. */
  #period = { since: 0, bytes: 0 }
  #progressAt = 0

  constructor(clock: Pick<Clock, 'now'>) {
    this.#clock = clock
  }

  /** True while large writes explain why the disk does not respond. */
  get areProgressing(): boolean {
    return this.#clock.now() - this.#progressAt < (TOLERANCE * this.#bytesLeft) / this.#bytesPerMs
  }

  /** Runs a write of any size. */
  async run(bytes: number, write: (progress?: WriteProgress) => Promise<void>): Promise<void> {
    const large = this.begin(bytes)
    try {
      await write(large)
    } finally {
      large?.end()
    }
  }

  /** Notes the start of a write of any size. Returns undefined if it is small. */
  begin(bytes: number): LargeWrite | undefined {
    if (bytes < LARGE_BYTES) return undefined
    if (this.#bytesLeft === 0) this.#period = { since: (this.#progressAt = this.#clock.now()), bytes: 0 }
    this.#bytesLeft += bytes
    let left = bytes
    const written = (partBytes: number): void => {
      left -= partBytes
      this.#advance(partBytes)
    }
    const end = (): void => {
      if (left > 0) written(left)
    }
    return { partBytes: Math.max(LARGE_BYTES, Math.min(PART.bytesMax, this.#bytesPerMs * PART.ms)), written, end }
  }

  #advance(bytes: number): void {
    this.#progressAt = this.#clock.now()
    this.#bytesLeft -= bytes
    this.#period.bytes += bytes
    const tookMs = Math.max(1, this.#progressAt - this.#period.since)
    this.#bytesPerMs = Math.max(BYTES_PER_MS.min, this.#period.bytes / tookMs)
  }
}
