/**
 * Reads and writes LevelDB's log format, in which its manifest and its recent writes are stored (`db/log_format.h`).
 *
 * A file consists of blocks. A record is split into fragments that do not cross blocks, each with a checksum. The reader
 * accepts and rejects what LevelDB's does (`db/log_reader.cc`): it ignores a record that is cut off by the end of the
 * file, and skips zeros between records.
 *
 * Pure.
 */
import { crc32c, masked } from './crc32c.ts'

export const BLOCK_BYTES = 32 * 1024
/** A fragment starts with its checksum (4 bytes), length (2) and type (1). The checksum covers the type and the data. */
const HEADER_BYTES = 7
const LENGTH_OFFSET = 4
const TYPE_OFFSET = 6
const PART = Object.freeze({ padding: 0, whole: 1, first: 2, middle: 3, last: 4 })

/** The bytes are not what LevelDB wrote. The message is the rest of a sentence about a record. */
export class InvalidRecord extends Error {}

const viewOf = ({ buffer, byteOffset, length }: Buffer): DataView => new DataView(buffer, byteOffset, length)

export class RecordReader {
  /** The fragments of the unfinished record. */
  #parts: Buffer[] | undefined
  readonly #skipsDamage: boolean

  /** @param options with `skipsDamage`, the reader skips what LevelDB skips in a log of writes, instead of throwing */
  constructor({ skipsDamage = false } = {}) {
    this.#skipsDamage = skipsDamage
  }

  /**
   * Yields the records that end in the next block. Each is valid only as long as `block` is.
   * @param block shorter than `BLOCK_BYTES` only at the end of the file
   * @throws {InvalidRecord}
   */
  *read(block: Buffer): Generator<Buffer, void, void> {
    const view = viewOf(block)
    for (let at = 0; at + HEADER_BYTES <= block.length;) {
      const length = view.getUint16(at + LENGTH_OFFSET, true)
      const part = block[at + TYPE_OFFSET]!
      const end = at + HEADER_BYTES + length
      if (end > block.length) {
        if (block.length < BLOCK_BYTES) return
        return this.#reject('has an invalid length')
      }
      if (part === PART.padding && length === 0) {
        if (this.#parts === undefined) return
        return this.#reject('is interrupted by zeros')
      }
      if (masked(crc32c(view, at + TYPE_OFFSET, end)) !== view.getInt32(at, true))
        return this.#reject('does not match its checksum')
      const record = this.#add(part, block.subarray(at + HEADER_BYTES, end))
      if (record !== undefined) yield record
      at = end
    }
  }

  /** Returns the record that a fragment completes. */
  #add(part: number, data: Buffer): Buffer | undefined {
    const parts = this.#parts
    switch (part) {
      case PART.whole:
      case PART.first:
        if (parts?.some(({ length }) => length > 0) === true) this.#reject('has no end')
        this.#parts = part === PART.first ? [Buffer.from(data)] : undefined
        return part === PART.whole ? data : undefined
      case PART.middle:
      case PART.last:
        if (parts === undefined) return this.#reject('has no start')
        parts.push(Buffer.from(data))
        if (part === PART.middle) return undefined
        this.#parts = undefined
        return Buffer.concat(parts)
      default:
        return this.#reject(`has the unknown type ${part}`)
    }
  }

  #reject(problem: string): undefined {
    if (!this.#skipsDamage) throw new InvalidRecord(problem)
    this.#parts = undefined
    return undefined
  }
}

/** Returns the contents of a file with one record. */
export function fileOfRecord(record: Buffer): Buffer {
  const dataBytes = BLOCK_BYTES - HEADER_BYTES
  const last = Math.max(0, Math.ceil(record.length / dataBytes) - 1)
  const file = Buffer.alloc(record.length + (last + 1) * HEADER_BYTES)
  for (let index = 0; index <= last; index++) {
    const block = file.subarray(index * BLOCK_BYTES, (index + 1) * BLOCK_BYTES)
    block.writeUInt16LE(record.copy(block, HEADER_BYTES, index * dataBytes), LENGTH_OFFSET)
    block[TYPE_OFFSET] = last === 0 ? PART.whole : index === 0 ? PART.first : index === last ? PART.last : PART.middle
    block.writeInt32LE(masked(crc32c(viewOf(block), TYPE_OFFSET, block.length)))
  }
  return file
}
