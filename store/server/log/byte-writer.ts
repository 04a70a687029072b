/**
 * An append-only buffer that grows as needed.
 *
 * Pure.
 */
export class ByteWriter {
  /** Replaced by a larger buffer when it is full, so read it after `reserve`. */
  bytes: Buffer
  /** Number of bytes written. Lowering it discards the end. */
  length = 0

  constructor(capacity: number) {
    this.bytes = Buffer.allocUnsafe(capacity)
  }

  /** Appends `count` bytes that the caller must fill, and returns their offset. */
  reserve(count: number): number {
    const start = this.length
    this.length += count
    if (this.length > this.bytes.length) {
      const larger = Buffer.allocUnsafe(Math.max(this.length, 2 * this.bytes.length))
      this.bytes.copy(larger, 0, 0, start)
      this.bytes = larger
    }
    return start
  }

  /** The bytes written so far, without a copy. */
  get written(): Buffer {
    return this.bytes.subarray(0, this.length)
  }
}

/** It takes any `Uint8Array`, and needs no view of the range. */
const { copy } = Buffer.prototype as { copy: (this: Uint8Array, ...args: Parameters<Buffer['copy']>) => number }

/** Up to this many bytes, a loop is faster than a call. */
const LOOP_BYTES_MAX = 32

/** Copies `source[start..end)` to `target[at..)`, and returns the offset after the copy. */
export function copyBytes(target: Uint8Array, at: number, source: Uint8Array, start = 0, end = source.length): number {
  if (end - start === source.length) target.set(source, at)
  else if (end - start <= LOOP_BYTES_MAX)
    for (let from = start; from < end; from++) target[at + from - start] = source[from]!
  else if (copy.call(source, target, at, start, end) < end - start) throw new RangeError('invariant: a copy is cut off')
  return at + end - start
}
