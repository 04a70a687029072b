/**
 * The directory of a backup while it is being written.
 *
 * A journal gets a line for each partition that is complete, from which an interrupted backup resumes. It needs no
 * fsync: each line has a checksum, and its files are verified before they are reused.
 *
 * There is no lock, which a killed process would leave behind. Instead, data files are named after their contents, only
 * one process can create the manifest, and no process removes another's files before that. If two processes write to
 * the same directory, the slower one fails with BACKUP_EXISTS, and the backup is intact.
 *
 * Owns the journal's file handle, until `close`.
 */
import { createReadStream, type Stats } from 'node:fs'
import { type FileHandle, link, open, readdir, readFile, rename, rm, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { list, wire } from '../../membership/base/index.ts'
import { StoreError } from '../base/errors.ts'
import { modesIn } from '../base/file-modes.ts'
import { codeOf, createDirectory, syncDirectory, syncFile } from '../base/files.ts'
import { checkSize, isDataFileName, locate, type LocatedFile } from './data-file.ts'
import { ifExists, isTemporaryName, onFile, temporaryPath } from './files.ts'
import {
  checksumOf,
  encodeManifest,
  findManifest,
  JOURNAL,
  MANIFEST,
  MANIFEST_COPY,
  type Manifest,
  type ManifestContents,
  PartitionEntry
} from './manifest.ts'

const JournalLine = wire.object({
  clusterId: wire.text(4096),
  partition: wire.natural(),
  entry: PartitionEntry,
  checksum: wire.text(64)
})
const journalLines = wire.codec(JournalLine, problem => new SyntaxError(problem))

/** Names that file systems and file managers put into an otherwise empty directory. */
const HARMLESS_NAMES = new Set(['lost+found', '.DS_Store', 'Thumbs.db', 'desktop.ini', '.gitkeep'])
/** The errors of `link` on file systems without hard links, or between two file systems. */
const NO_LINK_CODES = new Set<unknown>(['EXDEV', 'EPERM', 'EMLINK', 'ENOTSUP', 'ENOSYS', 'EINVAL', 'EACCES'])

/** The errors that a backup can meet once another process has finished it. */
const FILE_CODES = new Set<unknown>(['BACKUP_EXISTS', 'BACKUP_DAMAGED', 'BACKUP_IO_FAILED'])

/** Its methods throw BACKUP_IO_FAILED. */
export class BackupDirectory {
  readonly path: string
  /** The mode with which to create files. */
  readonly fileMode: number
  /** The latest complete entry of each partition, from this run or an earlier run. */
  readonly entries: Map<number, PartitionEntry>
  readonly #clusterId: string
  readonly #journal: FileHandle
  #hasWrittenManifest = false

  /** @throws {StoreError} BACKUP_EXISTS unless the directory is new, is empty or has an unfinished backup */
  static async open(path: string, clusterId: string): Promise<BackupDirectory> {
    return await onFile('write', path, async () => {
      if ((await ifExists(stat(path)))?.isDirectory() === false)
        throw new StoreError('BACKUP_EXISTS', `${path} is a file, but a backup needs a directory`)
      createDirectory(path)
      const names = await readdir(path)
      if (names.includes(MANIFEST) || names.includes(MANIFEST_COPY)) throw alreadyFinished(path)
      const others = names.filter(name => !HARMLESS_NAMES.has(name))
      if (others.length > 0 && !names.includes(JOURNAL))
        throw new StoreError('BACKUP_EXISTS', `${path} is not empty: it has ${list(others, 3)}`)
      const text = (await ifExists(readFile(join(path, JOURNAL), 'utf8'))) ?? ''
      const fileMode = modesIn(path).file
      const journal = await open(join(path, JOURNAL), 'a', fileMode)
      return new BackupDirectory(path, fileMode, clusterId, journal, entriesOf(text, clusterId))
    })
  }

  private constructor(
    path: string,
    fileMode: number,
    clusterId: string,
    journal: FileHandle,
    entries: Map<number, PartitionEntry>
  ) {
    this.path = path
    this.fileMode = fileMode
    this.#clusterId = clusterId
    this.#journal = journal
    this.entries = entries
  }

  /**
   * Records that the files of a partition are complete and synced.
   * @throws {StoreError} BACKUP_EXISTS if another process has finished the backup
   */
  async record(partition: number, entry: PartitionEntry): Promise<void> {
    if (await this.#isOvertaken()) throw overtaken(this.path)
    const fields = { clusterId: this.#clusterId, partition, entry }
    // The line break comes first, because an earlier process may have been killed in the middle of a line.
    const line = `\n${JSON.stringify({ ...fields, checksum: checksumOf(fields) })}`
    await onFile('write', join(this.path, JOURNAL), () => this.#journal.appendFile(line))
    this.entries.set(partition, entry)
  }

  /**
   * Makes a file of an earlier backup a part of this backup, so that either can be deleted without the other.
   * @returns the number of bytes written: 0 for a hard link, or the size of the file if it had to be copied
   */
  async adopt(partition: number, file: LocatedFile): Promise<number> {
    const { path } = locate(this.path, partition, file)
    if (path === file.path) return 0
    const temporary = temporaryPath(this.path)
    return await onFile('write', path, async () => {
      try {
        const isLinked =
          isAsReadable(await stat(file.path), await this.#journal.stat()) && (await tryLink(file.path, temporary))
        // `copyFile` would give the copy the mode of the original.
        if (!isLinked) await writeNewFile(temporary, this.fileMode, () => createReadStream(file.path))
        await rename(temporary, path)
        return isLinked ? 0 : file.bytes
      } finally {
        // A rename leaves both names if they are links to the same file.
        await rm(temporary, { force: true })
      }
    })
  }

  /**
   * Finishes the backup by writing its manifest, then removes all files that the manifest does not need.
   * @throws {StoreError} BACKUP_EXISTS if another process has finished it; BACKUP_DAMAGED if a file has disappeared
   */
  async finish(contents: ManifestContents): Promise<{ readonly manifest: Manifest; readonly bytes: number }> {
    for (const file of this.#filesOf(contents)) await checkSize(file)
    const { text, manifest } = encodeManifest(contents)
    const [path, temporary, copy] = [join(this.path, MANIFEST), temporaryPath(this.path), temporaryPath(this.path)]
    await onFile('write', path, async () => {
      try {
        for (const file of [temporary, copy]) await writeNewFile(file, this.fileMode, () => [text])
        await syncDirectory(this.path)
        // Unlike a rename, a link fails if the manifest exists.
        if (!(await tryLink(temporary, path))) {
          if (await this.#isOvertaken()) throw overtaken(this.path)
          await rename(temporary, path)
        }
        this.#hasWrittenManifest = true
        await rename(copy, join(this.path, MANIFEST_COPY))
      } catch (error) {
        throw codeOf(error) === 'EEXIST' ? overtaken(this.path) : error
      } finally {
        for (const file of [temporary, copy]) await rm(file, { force: true })
      }
      await syncDirectory(this.path)
      await this.#removeUnneeded(contents, name => isDataFileName(name) || isTemporaryName(name))
    })
    return { manifest, bytes: 2 * Buffer.byteLength(text) }
  }

  /**
   * Returns the error with which a failed backup ends. If another process has finished the backup, it has removed the
   * files of this one, which is no damage. The files that this process has written since are removed too.
   */
  async explain(error: unknown): Promise<unknown> {
    if (!FILE_CODES.has(codeOf(error))) return error
    // A directory that cannot be read shows nothing, and the first error is the one to report.
    if (!(await this.#isOvertaken().catch(() => false))) return error
    const { manifest } = await findManifest(this.path)
    // The other process may still need its temporary files.
    await onFile('write', this.path, () => this.#removeUnneeded(manifest, isDataFileName))
    return overtaken(this.path)
  }

  async #isOvertaken(): Promise<boolean> {
    const path = join(this.path, MANIFEST)
    return !this.#hasWrittenManifest && (await onFile('write', path, () => ifExists(stat(path)))) !== undefined
  }

  async #removeUnneeded(contents: ManifestContents, isCandidate: (name: string) => boolean): Promise<void> {
    await this.close()
    const needed = new Set(this.#filesOf(contents).map(({ path }) => basename(path)))
    for (const name of await readdir(this.path))
      if (name === JOURNAL || (isCandidate(name) && !needed.has(name))) await rm(join(this.path, name), { force: true })
  }

  #filesOf({ partitions }: ManifestContents): LocatedFile[] {
    return partitions.flatMap(({ files }, index) => files.map(file => locate(this.path, index, file)))
  }

  async close(): Promise<void> {
    await this.#journal.close()
  }
}

const alreadyFinished = (path: string): StoreError =>
  new StoreError('BACKUP_EXISTS', `${path} already has a finished backup`)

const overtaken = (path: string): StoreError =>
  new StoreError('BACKUP_EXISTS', `another backup to ${path} has finished first: give each backup its own directory`)

/** True unless the group that can read `model` cannot read `file`. A hard link keeps the mode and group of its file. */
function isAsReadable(file: Stats, model: Stats): boolean {
  const [groupReads, othersRead] = [0o040, 0o004]
  if ((model.mode & groupReads) === 0 || (file.mode & othersRead) !== 0) return true
  return (file.mode & groupReads) !== 0 && file.gid === model.gid && (model.mode & othersRead) === 0
}

/** Writes a file and syncs it. */
async function writeNewFile(
  path: string,
  mode: number,
  chunks: () => Iterable<string> | AsyncIterable<Uint8Array>
): Promise<void> {
  const handle = await open(path, 'wx', mode)
  try {
    for await (const chunk of chunks()) await handle.writeFile(chunk)
    await syncFile(handle)
  } finally {
    await handle.close()
  }
}

/** Returns false if the file system cannot create this link. */
async function tryLink(existing: string, path: string): Promise<boolean> {
  try {
    await link(existing, path)
    return true
  } catch (error) {
    if (NO_LINK_CODES.has(codeOf(error))) return false
    throw error
  }
}

/** Skips lines that are torn, corrupt or from another cluster. Their partitions are read again. */
function entriesOf(journal: string, clusterId: string): Map<number, PartitionEntry> {
  const entries = new Map<number, PartitionEntry>()
  for (const line of journal.split('\n')) {
    try {
      const { checksum, ...fields } = journalLines.decode(JSON.parse(line))
      if (checksum === checksumOf(fields) && fields.clusterId === clusterId) entries.set(fields.partition, fields.entry)
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error
    }
  }
  return entries
}
