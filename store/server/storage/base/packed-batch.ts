/**
 * The changes of one database batch, in one buffer. As objects, they would live until the batch is written, which is
 * long enough for the garbage collector to copy each of them twice.
 *
 *     { <key length:4> <record length + 1, or 0 for a deletion:4> <key> <record> }
 *
 * Pure.
 */
import { read32, write32 } from '../../log/big-endian.ts'
import { ByteWriter, copyBytes } from '../../log/byte-writer.ts'
import type { DatabaseChange } from './batches.ts'

/** The record length of a deletion. */
export const DELETION = -1

const HEAD_BYTES = 8

export class PackedBatch implements Iterable<DatabaseChange> {
  readonly #out: ByteWriter
  /** The number of changes. */
  length = 0

  constructor(capacityBytes = 0) {
    this.#out = new ByteWriter(capacityBytes)
  }

  /** The buffer. It may be replaced by a larger one whenever a change is added. */
  get bytes(): Buffer {
    return this.#out.bytes
  }

  /** The total size of the keys and records. */
  get contentBytes(): number {
    return this.#out.length - HEAD_BYTES * this.length
  }

  /** Adds a change, and returns the offset at which the caller must write its key and then its record. */
  reserve(keyLength: number, recordLength: number): number {
    const at = this.#out.reserve(HEAD_BYTES + keyLength + Math.max(0, recordLength))
    const { bytes } = this.#out
    this.length++
    return write32(bytes, write32(bytes, at, keyLength), recordLength + 1)
  }

  /** Copies a change. A null record deletes the key. */
  add(key: Uint8Array, record: Uint8Array | null): void {
    const at = this.reserve(key.length, record?.length ?? DELETION)
    const recordStart = copyBytes(this.bytes, at, key)
    if (record !== null) copyBytes(this.bytes, recordStart, record)
  }

  /** Yields views of the buffer. They are Buffers, because a custom engine may rely on their methods. */
  *[Symbol.iterator](): Generator<DatabaseChange> {
    const { bytes, length } = this.#out
    const { buffer, byteOffset } = bytes
    for (let at = 0; at < length;) {
      const keyLength = read32(bytes, at)
      const recordLength = read32(bytes, at + 4) - 1
      const keyAt = byteOffset + at + HEAD_BYTES
      at += HEAD_BYTES + keyLength + Math.max(0, recordLength)
      yield [
        Buffer.from(buffer, keyAt, keyLength),
        recordLength === DELETION ? null : Buffer.from(buffer, keyAt + keyLength, recordLength)
      ]
    }
  }
}
