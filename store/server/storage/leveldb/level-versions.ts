/**
 * Reads the versions of keys from LevelDB's tables and logs, without LevelDB. This shows what no iterator does:
 * deletions, hidden versions, and the table that each version is in.
 *
 * Owns: a file, during each read.
 */
import { open, readFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { ByteReader } from '../../../../membership/base/index.ts'
import { damaged } from '../base/checksum.ts'
import { BLOCK_BYTES, RecordReader } from './level-records.ts'
import { type BlockHandle, contentsOf, FOOTER_BYTES, readHandle, TRAILER_BYTES } from './level-tables.ts'

/** In a table, a key is followed by its kind (1 byte) and its sequence number (7). */
const SUFFIX_BYTES = 8
/** A batch in a log starts with its first sequence number (8 bytes) and its count (4). */
export const BATCH_HEADER_BYTES = 12
export const KIND = Object.freeze({ deletion: 0, value: 1 })
/** Parsing this much of a table takes a few milliseconds of the event loop. */
const CHUNK_BYTES = 128 * 1024
const NOTHING = new Uint8Array(0)

export interface Version {
  /** In Latin-1, so that it compares like its bytes. */
  readonly key: string
  readonly sequence: number
  readonly isDeletion: boolean
  readonly value: Uint8Array
}

/** Splits a key as tables and manifests store it. */
export function versionOf(stored: Buffer, length: number, value: Uint8Array = NOTHING): Version {
  const end = length - SUFFIX_BYTES
  return {
    key: stored.toString('latin1', 0, end),
    sequence: stored.readUIntLE(end + 1, 6),
    isDeletion: stored[end] === KIND.deletion,
    value
  }
}

export const levelFile = (directory: string, number: number, extension: 'ldb' | 'log'): string =>
  join(directory, `${String(number).padStart(6, '0')}.${extension}`)

function addVersions(versions: Version[], block: Buffer): void {
  const end = block.length - 4 * (1 + block.readUInt32LE(block.length - 4))
  let key = Buffer.allocUnsafe(256)
  for (const reader = new ByteReader(block); reader.position < end;) {
    const shared = reader.varint()
    const added = reader.varint()
    const valueBytes = reader.varint()
    if (shared + added > key.length) key = Buffer.concat([key], 2 * (shared + added))
    key.set(reader.bytes(added), shared)
    versions.push(versionOf(key, shared + added, reader.bytes(valueBytes)))
  }
}

/** @param start counts from the end of the file if it is negative */
async function readPart(path: string, start: number, length: number): Promise<Buffer> {
  const file = await open(path, 'r')
  try {
    const { size } = await file.stat()
    const from = start < 0 ? size + start : start
    if (from < 0 || from + length > size) throw damaged(`${basename(path)} is cut off`)
    const bytes = Buffer.allocUnsafe(length)
    for (let end = 0; end < length;) {
      const { bytesRead } = await file.read(bytes, end, length - end, from + end)
      if (bytesRead === 0) throw damaged(`${basename(path)} is cut off`)
      end += bytesRead
    }
    return bytes
  } finally {
    await file.close()
  }
}

/** Reads consecutive blocks. */
async function readBlocks(path: string, blocks: readonly BlockHandle[]): Promise<TableChunk> {
  const [start, last] = [blocks[0]!.offset, blocks.at(-1)!]
  const bytes = await readPart(path, start, last.offset + last.size + TRAILER_BYTES - start)
  const versions: Version[] = []
  for (const { offset, size } of blocks) {
    const block = contentsOf(bytes, { offset: offset - start, size })
    if (block === undefined)
      throw damaged(`${basename(path)} has a block at offset ${offset} that does not match its checksum`)
    addVersions(versions, block)
  }
  return { versions, bytes: bytes.length }
}

export interface TableChunk {
  readonly versions: readonly Version[]
  /** Their size in the file. */
  readonly bytes: number
}

/**
 * Yields the versions in a table by key, and the newest of each key first.
 * @param key if given, only the block that would have its newest version is read
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED
 */
export async function* chunksOfTable(directory: string, table: number, key?: string): AsyncGenerator<TableChunk> {
  const path = levelFile(directory, table, 'ldb')
  const footer = new ByteReader(await readPart(path, -FOOTER_BYTES, FOOTER_BYTES))
  readHandle(footer)
  const { versions: index } = await readBlocks(path, [readHandle(footer)])
  // Each entry of the index has a key that is at least the last key of its block.
  const wanted = key === undefined ? index : index.filter(entry => entry.key >= key).slice(0, 1)
  const blocks = wanted.map(({ value }) => readHandle(new ByteReader(value)))
  for (let from = 0, to = 0; from < blocks.length; from = to) {
    while (to < blocks.length && blocks[to]!.offset - blocks[from]!.offset < CHUNK_BYTES) to++
    yield await readBlocks(path, blocks.slice(from, to))
  }
}

/** Visits the versions that LevelDB would recover from a log, in the order in which they were written. */
export async function visitLog(directory: string, log: number, visit: (version: Version) => void): Promise<void> {
  const file = await readFile(levelFile(directory, log, 'log'))
  const records = new RecordReader({ skipsDamage: true })
  for (let at = 0; at < file.length; at += BLOCK_BYTES) {
    for (const batch of records.read(file.subarray(at, at + BLOCK_BYTES))) {
      const reader = new ByteReader(batch)
      reader.position = BATCH_HEADER_BYTES
      for (let sequence = batch.readUIntLE(0, 6); reader.left > 0; sequence++) {
        const isDeletion = reader.byte() === KIND.deletion
        const { length } = reader.bytes(reader.varint())
        const key = batch.toString('latin1', reader.position - length, reader.position)
        visit({ key, sequence, isDeletion, value: isDeletion ? NOTHING : reader.bytes(reader.varint()) })
      }
    }
  }
}
