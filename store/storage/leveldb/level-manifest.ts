/**
 * Parses LevelDB's manifest, which lists the files of the database's latest version.
 *
 * On open, LevelDB checks that the manifest's tables exist, but it checks neither their sizes nor that the log exists.
 * level-directory.ts uses this parser to check all three.
 *
 * A manifest uses LevelDB's log format: blocks of records, each a list of edits (`db/log_format.h` and
 * `db/version_edit.cc`). The parser skips checksums, because LevelDB rejects a corrupt manifest before it changes
 * anything.
 *
 * Pure.
 */
import { ByteReader } from '../../../membership/base/index.ts'

export interface LevelManifest {
  /**
   * The number of the oldest log that has not been flushed to tables, or 0 if the database has never been opened. This
   * log must exist, and later logs may.
   */
  readonly log: number
  /** The next unused file number, as of the latest edit. */
  readonly nextFile: number
  /** The size of each table in bytes, by file number. */
  readonly tables: ReadonlyMap<number, number>
}

const BLOCK_BYTES = 32 * 1024
const HEADER_BYTES = 7
/** Fragment types. */
const PART = Object.freeze({ whole: 1, first: 2, middle: 3, last: 4 })
/** The tags of the edits in a record. */
const CHANGE = Object.freeze({
  comparator: 1,
  log: 2,
  nextFile: 3,
  lastSequence: 4,
  compactPointer: 5,
  deletedTable: 6,
  newTable: 7,
  previousLog: 9
})

/**
 * Yields the records of a log, stopping at the first invalid fragment. A killed process may leave an incomplete record
 * at the end.
 */
function* recordsOf(bytes: Buffer): Generator<Buffer, void, void> {
  let parts: Buffer[] = []
  for (let position = 0; position + HEADER_BYTES <= bytes.length; ) {
    const leftInBlock = BLOCK_BYTES - (position % BLOCK_BYTES)
    if (leftInBlock < HEADER_BYTES) {
      position += leftInBlock
      continue
    }
    const length = bytes.readUInt16LE(position + 4)
    const part = bytes[position + 6]!
    const begin = position + HEADER_BYTES
    position = begin + length
    if (position > bytes.length || part < PART.whole || part > PART.last) return
    if (part === PART.whole || part === PART.first) parts = []
    parts.push(bytes.subarray(begin, position))
    if (part === PART.whole || part === PART.last) yield Buffer.concat(parts)
  }
}

/** Returns undefined if the manifest is incomplete or invalid, which LevelDB then reports itself. */
export function readLevelManifest(bytes: Buffer): LevelManifest | undefined {
  const tables = new Map<number, number>()
  let log: number | undefined
  let nextFile = 0
  try {
    for (const record of recordsOf(bytes)) {
      const reader = new ByteReader(record)
      const skipString = (): unknown => reader.bytes(reader.varint())
      while (reader.left > 0) {
        const change = reader.varint()
        switch (change) {
          case CHANGE.comparator:
            skipString()
            break
          case CHANGE.log:
            log = reader.varint()
            break
          case CHANGE.nextFile:
            nextFile = reader.varint()
            break
          case CHANGE.lastSequence:
          case CHANGE.previousLog:
            reader.varint()
            break
          case CHANGE.compactPointer:
            reader.varint()
            skipString()
            break
          case CHANGE.deletedTable:
            reader.varint()
            tables.delete(reader.varint())
            break
          case CHANGE.newTable: {
            reader.varint()
            const number = reader.varint()
            tables.set(number, reader.varint())
            skipString()
            skipString()
            break
          }
          default:
            return undefined
        }
      }
    }
  } catch (error) {
    if (error instanceof RangeError) return undefined
    throw error
  }
  return log === undefined ? undefined : { log, nextFile, tables }
}
