/**
 * Reads LevelDB's manifest, which lists the files of the database's latest version.
 *
 * On open, LevelDB checks that the manifest's tables exist, but it checks neither their sizes nor that the log exists.
 * level-directory.ts uses this reader to check all three.
 *
 * Each record of a manifest is a list of edits (`db/version_edit.cc`). LevelDB appends one for every compaction, so the
 * file can reach gigabytes. It is read in chunks, and only the edits that are still in effect are kept.
 *
 * Owns: the file, while it reads.
 */
import { open } from 'node:fs/promises'
import { basename } from 'node:path'
import { ByteReader } from '../../../../membership/base/index.ts'
import { BLOCK_BYTES, fileOfRecord, InvalidRecord, RecordReader } from './level-records.ts'
import type { Pace } from './level-tables.ts'
import { type Version, versionOf } from './level-versions.ts'

/** Where a table is, and its first and last entries without their values. */
export interface TablePlace {
  readonly number: number
  readonly level: number
  readonly first: Version
  readonly last: Version
}

export interface LevelManifest {
  readonly name: string
  /** The size of the file when it was read. */
  readonly bytes: number
  /**
   * The number of the oldest log that has not been flushed to tables, or 0 if the database has never been opened. This
   * log must exist, and later logs may.
   */
  readonly log: number
  /** The next unused file number, as of the latest edit. */
  readonly nextFile: number
  /** The highest sequence number in the tables is at most this. */
  readonly lastSequence: number
  /** Lists the tables in no particular order. */
  readonly places: () => TablePlace[]
  /** The size of each table in bytes, by file number. */
  readonly tables: ReadonlyMap<number, number>
  /**
   * The contents of an equivalent manifest without history: the edits in effect, byte for byte as LevelDB wrote them.
   * They form a single record, so a truncated copy is invalid instead of lacking some tables.
   */
  readonly snapshot: Buffer
}

/** Parsing this much takes a few milliseconds of the event loop. */
const CHUNK_BYTES = 8 * BLOCK_BYTES
const LEVELS = 7
const UINT64_BYTES_MAX = 10
const TAG = Object.freeze({
  comparator: 1,
  log: 2,
  nextFile: 3,
  lastSequence: 4,
  compactPointer: 5,
  deletedTable: 6,
  newTable: 7,
  previousLog: 9
})

/** An edit's bytes are kept in a Latin-1 string, because a small buffer would keep its whole pool alive. */
interface Edit {
  readonly text: string
  readonly number: number
}

interface TableEdit extends Edit {
  readonly size: number
}

function invalid(problem: string): never {
  throw new InvalidRecord(problem)
}

const readNumber = (reader: ByteReader): number => reader.varint(UINT64_BYTES_MAX)

function readLevel(reader: ByteReader): number {
  const level = reader.varint()
  return level < LEVELS ? level : invalid(`names level ${level}`)
}

function skipString(reader: ByteReader): void {
  const length = reader.varint()
  if (length > reader.left) invalid('is truncated')
  reader.position += length
}

function placeOf({ text, number }: TableEdit): TablePlace {
  const reader = new ByteReader(Buffer.from(text, 'latin1'))
  const [, level] = [reader.varint(), reader.varint(), readNumber(reader), readNumber(reader)]
  const readKey = (): Version => {
    const stored = Buffer.from(reader.bytes(reader.varint()))
    return versionOf(stored, stored.length)
  }
  return { number, level, first: readKey(), last: readKey() }
}

const keyOf = (number: number, level = 0): number => number * LEVELS + level

/** The edits that no later edit has replaced or undone. */
class LiveEdits {
  /** Keyed by tag and level. */
  readonly #settings = new Map<number, Edit>()
  /** Keyed by file number and level. */
  readonly #tables = new Map<number, TableEdit>()

  /** @throws {InvalidRecord} */
  apply(record: Buffer): void {
    const reader = new ByteReader(record, invalid)
    const textFrom = (start: number): string => record.toString('latin1', start, reader.position)
    const added: [number, TableEdit][] = []
    while (reader.left > 0) {
      const start = reader.position
      const tag = reader.varint()
      switch (tag) {
        case TAG.log:
        case TAG.nextFile:
        case TAG.lastSequence:
        case TAG.previousLog: {
          const number = readNumber(reader)
          this.#settings.set(keyOf(tag), { text: textFrom(start), number })
          break
        }
        case TAG.comparator:
        case TAG.compactPointer: {
          const level = tag === TAG.compactPointer ? readLevel(reader) : 0
          skipString(reader)
          this.#settings.set(keyOf(tag, level), { text: textFrom(start), number: level })
          break
        }
        case TAG.deletedTable: {
          const level = readLevel(reader)
          this.#tables.delete(keyOf(readNumber(reader), level))
          break
        }
        case TAG.newTable: {
          const level = readLevel(reader)
          const number = readNumber(reader)
          const size = readNumber(reader)
          skipString(reader)
          skipString(reader)
          added.push([keyOf(number, level), { text: textFrom(start), number, size }])
          break
        }
        default:
          invalid(`has the unknown tag ${tag}`)
      }
    }
    // LevelDB applies a record's deletions before its additions.
    for (const [key, table] of added) this.#tables.set(key, table)
  }

  /** Returns undefined if an edit is missing that every manifest has. */
  result(): Omit<LevelManifest, 'name' | 'bytes'> | undefined {
    const [log, nextFile, lastSequence] = [TAG.log, TAG.nextFile, TAG.lastSequence].map(
      tag => this.#settings.get(keyOf(tag))?.number
    )
    if (log === undefined || nextFile === undefined || lastSequence === undefined) return undefined
    const edits = [...this.#settings.values(), ...this.#tables.values()]
    return {
      log,
      nextFile,
      lastSequence,
      places: () => [...this.#tables.values()].map(placeOf),
      tables: new Map([...this.#tables.values()].map(({ number, size }) => [number, size])),
      snapshot: fileOfRecord(Buffer.concat(edits.map(({ text }) => Buffer.from(text, 'latin1'))))
    }
  }
}

/**
 * @returns the manifest, or a description of the damage for which LevelDB would reject it
 * @throws the operating system's error
 */
export async function readLevelManifest(path: string, pace: Pace): Promise<LevelManifest | string> {
  const name = basename(path)
  const [records, edits] = [new RecordReader(), new LiveEdits()]
  const chunk = Buffer.allocUnsafeSlow(CHUNK_BYTES)
  let bytes = 0
  const file = await open(path, 'r')
  try {
    for (let end = CHUNK_BYTES; end === CHUNK_BYTES;) {
      end = 0
      for (let bytesRead = Infinity; end < CHUNK_BYTES && bytesRead > 0; end += bytesRead)
        ({ bytesRead } = await file.read(chunk, end, CHUNK_BYTES - end, bytes + end))
      for (let at = 0; at < end; at += BLOCK_BYTES) {
        const block = chunk.subarray(at, Math.min(at + BLOCK_BYTES, end))
        for (const record of records.read(block)) edits.apply(record)
        bytes += block.length
      }
      await pace(end)
    }
  } catch (error) {
    if (error instanceof InvalidRecord) return `a record of ${name} in the block at offset ${bytes} ${error.message}`
    throw error
  } finally {
    await file.close()
  }
  const result = edits.result()
  return result === undefined ? `${name} is incomplete` : { name, bytes, ...result }
}
