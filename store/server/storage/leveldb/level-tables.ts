/**
 * Verifies the block checksums of LevelDB's tables by reading the files directly.
 *
 * LevelDB does not verify these checksums on reads. A damaged block can hide keys, or fail an assertion and abort the
 * process. So tables are verified before LevelDB opens them, and before the scrubber reads through LevelDB.
 *
 * A block has a CRC-32C, which also locates a single flipped bit. Such a bit is corrected in the file. Random damage
 * looks like a single flip with a probability of about 1 in 100,000 for a block of 4 KiB, and the checksums of the
 * records in the block still apply then. LevelDB documents the format of its tables.
 *
 * Owns: the files that it opens, at most `tablesAtOnce` at a time.
 */
import { open } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { ByteReader } from '../../../../membership/base/index.ts'
import { syncFileData } from '../../../base/files.ts'
import { crc32c, masked, nextBit, unmasked } from './crc32c.ts'

/** The result for a table that had wrong checksums. */
export interface TableDamage {
  readonly message: string
  /** True if the file is intact again. */
  readonly isCorrected: boolean
}

/** Called with the number of bytes read since the last call. Reading continues when it resolves. */
export type Pace = (bytes: number) => Promise<void>

/** A database that can verify its own files. */
export interface VerifiesTables {
  /** Describes the flipped bits that were corrected when the database was opened. */
  readonly correctedAtOpen: readonly string[]
  /** Grows while the database opens. */
  readonly bytesVerifiedAtOpen: number
  verifyTables(pace: Pace): Promise<TableDamage[]>
}

export const FOOTER_BYTES = 48
const MAGIC = Buffer.from('57fb808b247547db', 'hex')
/** Each block is followed by its compression type and its checksum. */
export const TRAILER_BYTES = 5
const SNAPPY = 1
/** `pace` is called after about this many bytes. */
const STEP_BYTES = 512 * 1024

/** A line of the property `leveldb.sstables` that describes a table. Keys are escaped, so they have no line breaks. */
const TABLE_LINE = /^ (\d+):/gm

/** Lists the file numbers of an open database's tables. */
export const tablesOf = (level: { getProperty(name: string): string }): number[] =>
  Array.from(level.getProperty('leveldb.sstables').matchAll(TABLE_LINE), line => Number(line[1]))

const crcOf = ({ buffer, byteOffset, length }: Buffer, start: number, end: number): number =>
  crc32c(new DataView(buffer, byteOffset, length), start, end)

/** A block's place in the file, without its trailer. */
export interface BlockHandle {
  readonly offset: number
  readonly size: number
}

/** @throws {RangeError} at the end of the bytes */
const readNumber = (reader: ByteReader): number => reader.varint(Infinity)

export const readHandle = (reader: ByteReader): BlockHandle => ({
  offset: readNumber(reader),
  size: readNumber(reader)
})

/** Decompresses Snappy's raw format. The input has passed its checksum. */
function decompress(input: Buffer): Buffer {
  const header = new ByteReader(input)
  const output = Buffer.alloc(readNumber(header))
  for (let at = header.position, end = 0; at < input.length;) {
    const tag = input[at++]!
    const kind = tag & 3
    if (kind === 0) {
      const lengthBytes = Math.max(0, (tag >> 2) - 59)
      const length = 1 + (lengthBytes === 0 ? tag >> 2 : input.readUIntLE(at, lengthBytes))
      at += lengthBytes + length
      end += input.copy(output, end, at - length, at)
      continue
    }
    const distanceBytes = kind === 3 ? 4 : kind
    const distance = input.readUIntLE(at, distanceBytes) + (kind === 1 ? (tag >> 5) << 8 : 0)
    at += distanceBytes
    // The source may overlap the target, so copy byte by byte.
    for (let left = kind === 1 ? 4 + ((tag >> 2) & 7) : 1 + (tag >> 2); left > 0; left--, end++)
      output[end] = output[end - distance]!
  }
  return output
}

const matchesCrc = (table: Buffer, { offset, size }: BlockHandle): boolean =>
  masked(crcOf(table, offset, offset + size + 1)) === table.readInt32LE(offset + size + 1)

/** Returns a block without its compression, or undefined if it does not match its checksum. */
export function contentsOf(table: Buffer, handle: BlockHandle): Buffer | undefined {
  if (!matchesCrc(table, handle)) return undefined
  const end = handle.offset + handle.size
  const stored = table.subarray(handle.offset, end)
  return table[end] === SNAPPY ? decompress(stored) : stored
}

/** Lists the blocks that an intact index block or metaindex block points to. */
function handlesIn(table: Buffer, handle: BlockHandle): BlockHandle[] {
  const block = contentsOf(table, handle)!
  const end = block.length - 4 * (1 + block.readUInt32LE(block.length - 4))
  const handles: BlockHandle[] = []
  for (const reader = new ByteReader(block); reader.position < end;) {
    const [, keyBytes] = [readNumber(reader), readNumber(reader), readNumber(reader)]
    reader.position += keyBytes
    handles.push(readHandle(reader))
  }
  return handles
}

/** Returns the number of the bit in the file whose flip explains a block's wrong checksum, if there is such a bit. */
function flippedBit(table: Buffer, { offset, size }: BlockHandle): number | undefined {
  const end = offset + size + 1
  const [crc, stored] = [crcOf(table, offset, end), table.readInt32LE(end)]
  const inChecksum = masked(crc) ^ stored
  if ((inChecksum & (inChecksum - 1)) === 0) return 8 * end + 31 - Math.clz32(inChecksum)
  // A CRC is linear, so a flip changes it by an amount that depends only on the bit's distance from the end.
  const difference = crc ^ unmasked(stored)
  for (let bit = 8 * end - 1, change = nextBit(1); bit >= 8 * offset; bit--, change = nextBit(change))
    if (change === difference) return bit
  return undefined
}

/**
 * Verifies all blocks of a table, and corrects single flipped bits in `table`.
 * @returns the offsets of the corrected bytes, or a description of damage that cannot be corrected
 */
async function verifyBlocks(table: Buffer, pace: Pace): Promise<number[] | string> {
  const footer = table.length - FOOTER_BYTES
  if (footer < 0 || !table.subarray(-MAGIC.length).equals(MAGIC)) return 'has an invalid footer'
  const corrected: number[] = []
  const isIntact = (handle: BlockHandle): boolean => {
    const end = handle.offset + handle.size + 1
    if (!(end + TRAILER_BYTES - 1 <= footer)) return false
    if (matchesCrc(table, handle)) return true
    const bit = flippedBit(table, handle)
    if (bit === undefined) return false
    const byte = Math.floor(bit / 8)
    table[byte]! ^= 1 << (bit % 8)
    corrected.push(byte)
    return true
  }
  const reader = new ByteReader(table.subarray(footer))
  let unpaced = 0
  try {
    for (const index of [readHandle(reader), readHandle(reader)]) {
      if (!isIntact(index)) return 'has an index block that does not match its checksum'
      for (const block of handlesIn(table, index)) {
        if (!isIntact(block)) return `has a block at offset ${block.offset} that does not match its checksum`
        unpaced += block.size
        if (unpaced < STEP_BYTES) continue
        await pace(unpaced)
        unpaced = 0
      }
    }
  } catch (error) {
    if (error instanceof RangeError) return 'has an invalid index'
    throw error
  }
  await pace(unpaced)
  return corrected
}

/** Returns undefined for a file that LevelDB has deleted meanwhile. */
export async function unlessDeleted<Result>(work: Promise<Result>): Promise<Result | undefined> {
  try {
    return await work
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw error
  }
}

async function writeBytes(path: string, table: Buffer, offsets: readonly number[]): Promise<void> {
  const file = await open(path, 'r+')
  try {
    for (const offset of offsets) await file.write(table, offset, 1, offset)
    await syncFileData(file)
  } finally {
    await file.close()
  }
}

/** Reads each file at once, into a reused buffer. `readFile` takes a round trip to the thread pool per 512 KiB. */
class TableReader {
  #buffer = Buffer.alloc(0)

  /** The result is valid until the next call. */
  async read(path: string): Promise<Buffer> {
    const file = await open(path, 'r')
    try {
      const { size } = await file.stat()
      if (size > this.#buffer.length) this.#buffer = Buffer.allocUnsafeSlow(size)
      let end = 0
      for (let bytesRead = Infinity; end < size && bytesRead > 0; end += bytesRead)
        ({ bytesRead } = await file.read(this.#buffer, end, size - end, end))
      return this.#buffer.subarray(0, end)
    } finally {
      await file.close()
    }
  }
}

async function verifyTable(path: string, reader: TableReader, pace: Pace): Promise<TableDamage | undefined> {
  const table = await unlessDeleted(reader.read(path))
  if (table === undefined) return undefined
  const result = await verifyBlocks(table, pace)
  if (typeof result === 'string') return { message: `${basename(path)} ${result}`, isCorrected: false }
  if (result.length === 0) return undefined
  await unlessDeleted(writeBytes(path, table, result))
  return { message: `${basename(path)} had a flipped bit at offset ${result.join(', ')}`, isCorrected: true }
}

/**
 * Verifies the tables with the given file numbers. The database may be open.
 * @param tablesAtOnce above 1, some tables are read while another is verified
 */
export async function verifyLevelTables(
  directory: string,
  numbers: readonly number[],
  pace: Pace,
  tablesAtOnce = 1
): Promise<TableDamage[]> {
  const found: (TableDamage | undefined)[] = []
  const left = numbers.entries()
  const verifyRest = async (): Promise<void> => {
    const reader = new TableReader()
    for (const [index, number] of left)
      found[index] = await verifyTable(join(directory, `${String(number).padStart(6, '0')}.ldb`), reader, pace)
  }
  for (const outcome of await Promise.allSettled(Array.from({ length: tablesAtOnce }, verifyRest)))
    if (outcome.status === 'rejected') throw outcome.reason
  return found.filter(damage => damage !== undefined)
}
