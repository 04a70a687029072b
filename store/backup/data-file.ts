/**
 * Writes and reads one data file of a backup: records of one partition in key order
 * (../docs/reference/backup-format.md).
 *
 *     file    "COTERIEB", format version (4 bytes), blocks
 *     block   length of the records (4 bytes), XXH64 of the records (8 bytes), records
 *
 * Rule B5. The checksum of each block is verified before its records are used. The manifest has the size and the
 * SHA-256 of the whole file, which also detect an intact file from another backup or partition.
 *
 * A file is named after its SHA-256 and never changes, so backups can share it through hard links.
 */
import { createHash } from 'node:crypto'
import { type FileHandle, open, rename, rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { count, h64Raw, number, wire } from '../../membership/base/index.ts'
import { syncFile } from '../base/files.ts'
import { type BackupRecord, decodeRecords } from '../protocol/backup-page.ts'
import { FORMAT_VERSIONS } from '../protocol/cluster/versions.ts'
import { damaged } from './damage.ts'
import { ifExists, onFile, temporaryPath } from './files.ts'

/** A data file as the manifest lists it. */
export const DataFile = wire.object({
  sha256: wire.refine(wire.text(64), text => /^[\da-f]{64}$/.test(text), 'a checksum is not a SHA-256'),
  bytes: wire.natural()
})
export type DataFile = wire.Infer<typeof DataFile>

/** A data file and its location. */
export interface LocatedFile extends DataFile {
  readonly path: string
}

const HEADER = Buffer.from([...Buffer.from('COTERIEB'), 0, 0, 0, FORMAT_VERSIONS.backup])
const BLOCK_HEADER_BYTES = 12
/** A block ends once it has this many bytes. */
const BLOCK_BYTES = 256 * 1024
/** More than BLOCK_BYTES plus the largest page. It keeps a corrupt length from causing a huge allocation. */
const BLOCK_BYTES_MAX = 64 * 1024 * 1024

export const dataFileName = (partition: number, { sha256 }: DataFile): string =>
  `${String(partition).padStart(5, '0')}-${sha256.slice(0, 16)}.data`

export const isDataFileName = (name: string): boolean => /^\d{5}-[\da-f]{16}\.data$/.test(name)

export const locate = (directory: string, partition: number, { sha256, bytes }: DataFile): LocatedFile => ({
  sha256,
  bytes,
  path: join(directory, dataFileName(partition, { sha256, bytes }))
})

/** Its methods throw BACKUP_IO_FAILED. Always call `close`. */
export class DataFileWriter {
  readonly #directory: string
  readonly #partition: number
  readonly #path: string
  readonly #mode: number
  readonly #hash = createHash('sha256')
  /** Undefined until the first block is written. */
  #handle: FileHandle | undefined
  #block: Uint8Array[] = []
  #blockBytes = 0
  #fileBytes = 0

  constructor(directory: string, partition: number, mode: number) {
    this.#directory = directory
    this.#mode = mode
    this.#partition = partition
    this.#path = temporaryPath(directory)
  }

  /** @param records encoded records, which follow the earlier records in key order */
  async append(records: Uint8Array): Promise<void> {
    if (records.length === 0) return
    this.#block.push(records)
    this.#blockBytes += records.length
    if (this.#blockBytes >= BLOCK_BYTES) await this.#writeBlock()
  }

  async #writeBlock(): Promise<void> {
    const header = this.#fileBytes === 0 ? [HEADER] : []
    const bytes = Buffer.concat([...header, Buffer.alloc(BLOCK_HEADER_BYTES), ...this.#block])
    const start = bytes.length - this.#blockBytes
    bytes.writeUInt32BE(this.#blockBytes, start - BLOCK_HEADER_BYTES)
    bytes.writeBigUInt64BE(h64Raw(bytes.subarray(start)), start - 8)
    this.#block = []
    this.#blockBytes = 0
    this.#fileBytes += bytes.length
    this.#hash.update(bytes)
    await onFile('write', this.#path, async () => {
      this.#handle ??= await open(this.#path, 'wx', this.#mode)
      await this.#handle.writeFile(bytes)
    })
  }

  /** Syncs the file and gives it its name. Returns undefined, and creates no file, if there are no records. */
  async finish(): Promise<LocatedFile | undefined> {
    if (this.#blockBytes > 0) await this.#writeBlock()
    const handle = this.#handle
    if (handle === undefined) return undefined
    const file = locate(this.#directory, this.#partition, { sha256: this.#hash.digest('hex'), bytes: this.#fileBytes })
    await onFile('write', file.path, async () => {
      await syncFile(handle)
      await handle.close()
      await rename(this.#path, file.path)
    })
    this.#handle = undefined
    return file
  }

  /** Removes the file unless it was finished. */
  async close(): Promise<void> {
    const handle = this.#handle
    if (handle === undefined) return
    await onFile('write', this.#path, async () => {
      await handle.close()
      await rm(this.#path, { force: true })
    })
  }
}

/** @throws {StoreError} BACKUP_DAMAGED unless the file exists and has its size; BACKUP_IO_FAILED */
export async function checkSize({ path, bytes }: LocatedFile): Promise<void> {
  const stats = await onFile('read', path, () => ifExists(stat(path)))
  if (stats === undefined) throw damaged(path, 'is missing')
  if (!stats.isFile()) throw damaged(path, 'is not a regular file')
  if (stats.size === bytes) return
  const problem = stats.size < bytes ? 'is truncated or was replaced' : 'was changed or replaced'
  throw damaged(path, `${problem}: it has ${count(stats.size, 'byte')} instead of ${number(bytes)}`)
}

/**
 * Yields the records of each block. The checksum of the whole file is verified before the last block is yielded.
 * @throws {StoreError} BACKUP_DAMAGED; BACKUP_IO_FAILED
 */
export async function* readDataFile(file: LocatedFile): AsyncGenerator<BackupRecord[], void> {
  const { path } = file
  await checkSize(file)
  const handle = await onFile('read', path, () => open(path, 'r'))
  const hash = createHash('sha256')
  let position = 0
  const read = async (length: number): Promise<Buffer> => {
    const bytes = Buffer.allocUnsafe(Math.min(length, file.bytes - position))
    for (let filled = 0; filled < bytes.length;) {
      const { bytesRead } = await onFile('read', path, () =>
        handle.read(bytes, filled, bytes.length - filled, position)
      )
      if (bytesRead === 0) throw damaged(path, 'was truncated while it was being read')
      filled += bytesRead
      position += bytesRead
    }
    hash.update(bytes)
    return bytes
  }
  try {
    // Each read also gets the header of the next block, if there is one.
    const first = await read(HEADER.length + BLOCK_HEADER_BYTES)
    if (!first.subarray(0, HEADER.length).equals(HEADER)) throw damaged(path, 'is not a data file of this backup')
    for (let header = first.subarray(HEADER.length), isLast = false; !isLast;) {
      const offset = position - header.length
      const corrupt = (): Error => damaged(path, `is corrupt in the block at byte ${number(offset)}`)
      const length = header.length === BLOCK_HEADER_BYTES ? header.readUInt32BE(0) : 0
      if (length === 0 || length > BLOCK_BYTES_MAX) throw corrupt()
      const bytes = await read(length + BLOCK_HEADER_BYTES)
      const block = bytes.subarray(0, length)
      const records = h64Raw(block) === header.readBigUInt64BE(4) ? decodeRecords(block) : undefined
      if (records === undefined) throw corrupt()
      header = bytes.subarray(length)
      isLast = header.length === 0
      if (isLast && hash.digest('hex') !== file.sha256)
        throw damaged(path, 'does not match its checksum in the manifest: it is from another backup or partition')
      yield records
    }
  } finally {
    await handle.close()
  }
}
