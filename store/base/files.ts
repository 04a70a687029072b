/**
 * Creates files and directories with the modes of file-modes.ts, and makes them durable. The modes of existing files
 * and directories are never changed.
 */
import {
  closeSync,
  constants,
  existsSync,
  fdatasync,
  fsync,
  fsyncSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  readSync,
  rmdirSync,
  statSync,
  writeSync
} from 'node:fs'
import { type FileHandle, open } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { promisify } from 'node:util'
import { modesIn } from './file-modes.ts'

/**
 * Errors from directories that cannot be synced: network shares, folders that a Windows host shares with a container,
 * read-only file systems, and directories that this process may write to but not list.
 */
const NO_DIRECTORY_SYNC: readonly unknown[] = Object.freeze(['EINVAL', 'ENOTSUP', 'EBADF', 'EROFS', 'EPERM', 'EACCES'])

/** Only the types of the DOM declare it. */
declare const WebAssembly: { Memory: new (pages: { initial: number }) => { readonly buffer: ArrayBuffer } }

const WASM_PAGE_BYTES = 65_536
/** The alignment that every disk accepts for uncached writes. */
const BLOCK_BYTES = 4096
/**
 * A write can evict more than its own range, so each section of this size is read before any of it is written. Linux
 * caches files in aligned units that are much smaller: up to 2 MiB on x64.
 */
const SECTION_BYTES = 64 * 1024 * 1024

/** Marks a storage function that always keeps its files in its directory, which a node can therefore lock in advance. */
export const USES_DIRECTORY: unique symbol = Symbol.for('coterie.usesDirectory')

/** Marks a storage function with `USES_DIRECTORY`. */
export const usingDirectory = <Database>(storage: (directory: string) => Database): typeof storage =>
  Object.assign(storage, { [USES_DIRECTORY]: true })

/** The `code` of a thrown value, such as 'ENOENT'. */
export const codeOf = (error: unknown): string | undefined => (error as NodeJS.ErrnoException | undefined)?.code

/** For reading `/proc`, where descriptors and processes come and go, and those of other users are hidden. */
export function ifReadable<Result>(read: () => Result): Result | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}

/**
 * Replaces `handle.sync()`, which throws under Yarn's Plug'n'Play. `handle.close()` does not wait for it, so the caller
 * must.
 */
export const syncFile = ({ fd }: FileHandle): Promise<void> => promisify(fsync)(fd)

/** Like `syncFile`, but replaces `handle.datasync()`. */
export const syncFileData = ({ fd }: FileHandle): Promise<void> => promisify(fdatasync)(fd)

/** Makes the names in a directory durable. Windows cannot sync a directory, and NTFS journals its changes. */
export async function syncDirectory(path: string): Promise<void> {
  if (process.platform === 'win32') return
  let handle
  try {
    handle = await open(path, 'r')
    await syncFile(handle)
  } catch (error) {
    if (!NO_DIRECTORY_SYNC.includes(codeOf(error))) throw error
  } finally {
    await handle?.close()
  }
}

/** Like `syncDirectory`, but blocks. */
export function syncDirectorySync(path: string): void {
  if (process.platform === 'win32') return
  let descriptor
  try {
    descriptor = openSync(path, 'r')
    fsyncSync(descriptor)
  } catch (error) {
    if (!NO_DIRECTORY_SYNC.includes(codeOf(error))) throw error
  } finally {
    if (descriptor !== undefined) closeSync(descriptor)
  }
}

/** A range of bytes, without its `end`. */
export interface FilePart {
  readonly start: number
  readonly end: number
}

/**
 * Makes the contents of a file from the offset `from` on durable by writing them again, in place. After a failed sync,
 * Linux returns the lost bytes from its cache until it evicts them, and another sync alone would not write them.
 *
 * The writes bypass the cache, which also evicts those pages. While they are cached, ext4 may never mark their blocks as
 * written, so that even later writes to them would read as zeros after a reboot.
 */
export function rewriteFile(path: string, from = 0): void {
  const rewriter = new FileRewriter(path)
  try {
    rewriter.rewrite([{ start: from, end: Infinity }])
  } finally {
    rewriter.close()
  }
}

/** Like `rewriteFile`, for some ranges of bytes. It keeps its two descriptors from their first use until `close`. */
export class FileRewriter {
  readonly #path: string
  #reader: number | undefined
  #writer: number | undefined

  constructor(path: string) {
    this.#path = path
  }

  /** @param parts in ascending order */
  rewrite(parts: readonly FilePart[]): void {
    const { size } = statSync(this.#path)
    const spans = parts.flatMap(part => spansOf(part, size))
    if (spans.length === 0) return
    const reader = (this.#reader ??= openSync(this.#path, 'r'))
    const writer = (this.#writer ??= openUncached(this.#path))
    const sections = [...Map.groupBy(spans, ({ start }) => Math.floor(start / SECTION_BYTES)).values()]
    const bytesMax = Math.max(...sections.map(section => section.reduce((sum, { start, end }) => sum + end - start, 0)))
    // Uncached writes need aligned memory, which a Buffer does not promise.
    const { buffer } = new WebAssembly.Memory({ initial: Math.ceil(bytesMax / WASM_PAGE_BYTES) })
    for (const section of sections)
      for (const [start, blocks] of readBlocks(reader, section, buffer))
        for (let done = 0; done < blocks.length;)
          done += writeSync(writer, blocks, done, blocks.length - done, start + done)
    if (spans.some(({ end }) => end > size)) ftruncateSync(writer, size)
    fsyncSync(writer)
  }

  close(): void {
    const descriptors = [this.#reader, this.#writer]
    this.#reader = this.#writer = undefined
    for (const descriptor of descriptors) if (descriptor !== undefined) closeSync(descriptor)
  }
}

/** Limits a part to the size of its file, widens it to whole blocks, and splits it where a section ends. */
function spansOf(part: FilePart, size: number): FilePart[] {
  if (part.start >= size) return []
  const limit = Math.ceil(Math.min(part.end, size) / BLOCK_BYTES) * BLOCK_BYTES
  const spans: FilePart[] = []
  for (let start = part.start - (part.start % BLOCK_BYTES), end; start < limit; start = end) {
    end = Math.min(limit, start - (start % SECTION_BYTES) + SECTION_BYTES)
    spans.push({ start, end })
  }
  return spans
}

/** Reads whole blocks into `buffer`, padded with zeros. */
function readBlocks(
  descriptor: number,
  spans: readonly FilePart[],
  buffer: ArrayBuffer
): [start: number, blocks: Uint8Array][] {
  let used = 0
  return spans.map(({ start, end }) => {
    const blocks = new Uint8Array(buffer, used, end - start)
    used += blocks.length
    let done = 0
    for (let count; (count = readSync(descriptor, blocks, done, blocks.length - done, start + done)) > 0;) done += count
    return [start, blocks.fill(0, done)]
  })
}

/** Only Linux has `O_DIRECT`, and not on every file system. */
function openUncached(path: string): number {
  try {
    return openSync(path, constants.O_WRONLY | (constants.O_DIRECT ?? 0))
  } catch (error) {
    if (codeOf(error) !== 'EINVAL') throw error
    return openSync(path, constants.O_WRONLY)
  }
}

/** A new directory could not be made durable. */
export class DirectorySyncError extends Error {
  readonly code: string | undefined

  constructor(parent: string, cause: unknown) {
    super(`cannot sync ${parent}: ${(cause as Error).message}`, { cause })
    this.code = codeOf(cause)
  }
}

/**
 * Durably creates a directory and its parents, unless they exist.
 * @throws {DirectorySyncError} after removing them again, because the next call would take them for durable
 */
export function createDirectory(directory: string): void {
  const path = resolve(directory)
  const first = mkdirSync(path, { recursive: true, mode: existsSync(path) ? undefined : modesIn(path).directory })
  if (first === undefined) return
  const created: string[] = []
  for (let next = path; next.length >= first.length; next = dirname(next)) created.push(next)
  for (const parent of created.map(dirname)) {
    try {
      syncDirectorySync(parent)
    } catch (cause) {
      removeEmpty(created)
      throw new DirectorySyncError(parent, cause)
    }
  }
}

function removeEmpty(directories: readonly string[]): void {
  try {
    for (const directory of directories) rmdirSync(directory)
  } catch {
    // Another node has begun to use the directory, or the disk has failed. The caller reports the earlier error.
  }
}

/** Durably creates an empty file, unless it exists. A library that opens it later keeps its mode. */
export function createFile(path: string): void {
  createDirectory(dirname(path))
  try {
    // An existing file must not be opened: closing it would release this process's POSIX locks on it.
    if (!existsSync(path)) closeSync(openSync(path, 'wx', modesIn(dirname(path)).file))
  } catch (error) {
    if (codeOf(error) !== 'EEXIST') throw error
  }
  syncDirectorySync(dirname(path))
}
