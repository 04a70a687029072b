/**
 * Backs up one partition of a snapshot, starting from the files of an earlier snapshot if there are any.
 *
 * Rule B6. Resuming and incremental backups are the same mechanism. A partition whose position has not changed keeps
 * its files. Any other partition gets one more file, with the records that are newer and a tombstone for each deleted
 * key. The digest in each page proves that the remaining records equal the node's. If it does not match, the next of
 * these methods is tried:
 *
 * 1. Assume that no key was deleted, which saves 3 bytes per key. A wrong guess reads the partition twice, so a backup
 *    stops guessing after the first.
 * 2. Find the deleted keys by the fingerprints of the remaining keys.
 * 3. Read everything. This is needed after a collision of fingerprints, or if the partition has lost writes.
 */
import { createHash } from 'node:crypto'
import type { ClusterSnapshot, SnapshotPage } from '../client/snapshot/cluster-snapshot.ts'
import { StoreError } from '../base/errors.ts'
import {
  type BackupFilter,
  type BackupItem,
  type BackupPage,
  type BackupRecord,
  decodeRecords,
  DIGEST_BYTES,
  encodeRecords,
  FINGERPRINT_BYTES,
  fingerprintOf,
  NUMBERS_BYTES_MAX
} from '../protocol/backup-page.ts'
import { compareKeys, EVERYTHING, isBelow } from '../protocol/records/key-range.ts'
import { DataFileWriter, locate, type LocatedFile } from './data-file.ts'
import type { BackupDirectory } from './directory.ts'
import { FILES_MAX, type PartitionEntry } from './manifest.ts'
import { mergeFiles } from './merge.ts'
import type { RequestWindow } from '../client/base/pace.ts'
import type { RateLimit } from './work.ts'

/** The usual size of a full page. */
const PAGE_BYTES = 1024 * 1024

/** A partition in an earlier backup, or in an earlier attempt at this backup. */
export interface EarlierPartition {
  readonly directory: string
  readonly entry: PartitionEntry
}

export interface PartitionBackupComponents {
  readonly snapshot: ClusterSnapshot
  readonly directory: BackupDirectory
  readonly signal: AbortSignal
  readonly rate: RateLimit
  readonly window: Pick<RequestWindow, 'run'>
  /** Shared by all partitions of a backup. `areLikely` is set once method 1 has failed for one of them. */
  readonly deletions: { areLikely: boolean }
  /** Called after each page, with its size on the network and the totals so far. */
  readonly received: (bytes: number, totals: Totals) => void
  readonly wrote: (bytes: number) => void
}

export type Totals = Pick<PartitionEntry, 'keys' | 'bytes' | 'version'>

interface Contents extends Totals {
  readonly files: readonly LocatedFile[]
}

/** All files are merged into one when the later files exceed this share of the first. */
const LATER_FILES_SHARE = 1 / 2
/** They are also merged when the current records take less than this share of them, because tombstones are small. */
const CURRENT_SHARE = 1 / 2

/** The size of a page on the network. */
const sizeOf = ({ page }: Pick<SnapshotPage, 'page'>): number =>
  page.records.length + page.fingerprints.length + page.digest.length

export class PartitionBackup {
  readonly #components: PartitionBackupComponents
  readonly #partition: number

  constructor(components: PartitionBackupComponents, partition: number) {
    this.#components = components
    this.#partition = partition
  }

  /**
   * Writes the partition's files, and records them in the journal.
   * @throws {StoreError} BACKUP_DAMAGED for a file of `earlier`; BACKUP_IO_FAILED; the errors of `readPage`
   */
  async run(earlier: EarlierPartition | undefined): Promise<PartitionEntry> {
    const { snapshot, directory, wrote } = this.#components
    const partition = this.#partition
    const updated = earlier === undefined ? undefined : await this.#update(earlier)
    // Without earlier files there is no digest that could differ.
    const contents = updated ?? (await this.#fetch([], { since: 0, fingerprints: false }))!
    const { keys, bytes, version } = contents
    const kept = await this.#compact(contents)
    for (const file of kept) wrote(await directory.adopt(partition, file))
    const entry = {
      keys,
      bytes,
      version,
      time: snapshot.times[partition]!,
      position: snapshot.positions[partition]!,
      files: kept.map(({ sha256, bytes }) => ({ sha256, bytes }))
    }
    await directory.record(partition, entry)
    return entry
  }

  /** Returns undefined if the partition must be read in full. */
  async #update({ directory, entry }: EarlierPartition): Promise<Contents | undefined> {
    const { snapshot, signal, deletions } = this.#components
    const files = entry.files.map(file => locate(directory, this.#partition, file))
    if (entry.position === snapshot.positions[this.#partition]) {
      // Reading the files verifies them.
      for await (const _ of mergeFiles(files)) signal.throwIfAborted()
      return { ...entry, files }
    }
    if (entry.keys === 0) return undefined
    const since = entry.version
    if (!deletions.areLikely) {
      const contents = await this.#fetch(files, { since, fingerprints: false })
      if (contents !== undefined) return contents
      deletions.areLikely = true
    }
    return await this.#fetch(files, { since, fingerprints: true })
  }

  /** Adds a file that turns `files` into the snapshot's contents. Returns undefined if a digest does not match. */
  async #fetch(files: readonly LocatedFile[], filter: BackupFilter): Promise<Contents | undefined> {
    const { snapshot, directory, signal, rate, window, received } = this.#components
    const writer = new DataFileWriter(directory.path, this.#partition, directory.fileMode)
    const earlier = new RecordCursor(files)
    const readPage = (from: Uint8Array): Promise<SnapshotPage> =>
      rate.read(
        () => window.run(PAGE_BYTES, () => snapshot.readPage(this.#partition, from, filter), sizeOf),
        sizeOf,
        signal
      )
    const totals = { keys: 0, bytes: 0, version: filter.since }
    try {
      for (let from: Uint8Array | null = EVERYTHING.from; from !== null;) {
        signal.throwIfAborted()
        const { page, next } = await readPage(from)
        const difference = new PageDifference(page, filter, totals)
        for await (const records of earlier.before(next)) await writer.append(difference.compare(records))
        await writer.append(difference.rest())
        received(sizeOf({ page }), totals)
        if (!difference.matches()) return undefined
        from = next
      }
      return { ...totals, files: [...files, ...(await this.#finish(writer))] }
    } finally {
      await earlier.close()
      await writer.close()
    }
  }

  /** Merges files if there are too many, or if they have too many outdated records. */
  async #compact({ files, keys, bytes }: Contents): Promise<readonly LocatedFile[]> {
    const [first, ...later] = files
    if (first === undefined || later.length === 0) return files
    const laterBytes = later.reduce((sum, { bytes }) => sum + bytes, 0)
    const isMostlyOutdated = bytes + keys * NUMBERS_BYTES_MAX < (first.bytes + laterBytes) * CURRENT_SHARE
    if (isMostlyOutdated || laterBytes > first.bytes * LATER_FILES_SHARE) return await this.#merge(files, false)
    return files.length > FILES_MAX ? [first, ...(await this.#merge(later, true))] : files
  }

  async #merge(files: readonly LocatedFile[], keepsTombstones: boolean): Promise<LocatedFile[]> {
    const { directory, signal } = this.#components
    const writer = new DataFileWriter(directory.path, this.#partition, directory.fileMode)
    try {
      for await (const records of mergeFiles(files, keepsTombstones)) {
        signal.throwIfAborted()
        await writer.append(encodeRecords(records))
      }
      return await this.#finish(writer)
    } finally {
      await writer.close()
    }
  }

  async #finish(writer: DataFileWriter): Promise<LocatedFile[]> {
    const file = await writer.finish()
    if (file === undefined) return []
    this.#components.wrote(file.bytes)
    return [file]
  }
}

/** Reads the records of some files, one key range after another. */
class RecordCursor {
  readonly #batches: AsyncGenerator<BackupRecord[], void>
  #unread: BackupRecord[] = []

  constructor(files: readonly LocatedFile[]) {
    this.#batches = mergeFiles(files)
  }

  /** Yields the remaining records whose keys are below `end`. */
  async *before(end: Uint8Array | null): AsyncGenerator<BackupRecord[], void> {
    while (true) {
      const index = this.#unread.findIndex(({ key }) => !isBelow(key, end))
      yield this.#unread.splice(0, index < 0 ? Infinity : index)
      if (index >= 0) return
      const { value } = await this.#batches.next()
      if (value === undefined) return
      this.#unread = value
    }
  }

  async close(): Promise<void> {
    await this.#batches.return()
  }
}

/** Compares a page with the earlier records of its key range, and adds the page's keys to the totals. */
class PageDifference {
  readonly #page: BackupPage
  readonly #changed: readonly BackupRecord[]
  /** Undefined if no key is assumed to be deleted. */
  readonly #fingerprints: Buffer | undefined
  readonly #totals: { -readonly [Name in keyof Totals]: number }
  readonly #unchanged = createHash('sha256')
  #nextChanged = 0
  #nextFingerprint = 0

  /** @throws {StoreError} STORE_INVALID_MESSAGE */
  constructor(page: BackupPage, filter: BackupFilter, totals: Totals) {
    const changed = decodeRecords(page.records)
    if (changed === undefined || page.fingerprints.length % FINGERPRINT_BYTES !== 0)
      throw new StoreError('STORE_INVALID_MESSAGE', 'a node sent an invalid page of a backup')
    this.#page = page
    this.#changed = changed
    this.#fingerprints = filter.fingerprints ? Buffer.from(page.fingerprints) : undefined
    this.#totals = totals
    for (const record of changed) this.#count(record)
  }

  /** Returns the encoded changes and tombstones up to the last of these earlier records. */
  compare(earlier: readonly BackupRecord[]): Uint8Array {
    const changes: BackupItem[] = []
    const kept: Uint8Array[] = []
    for (const record of earlier) {
      const { key } = record
      let order = -1
      while (order < 0 && this.#nextChanged < this.#changed.length) {
        order = compareKeys(this.#changed[this.#nextChanged]!.key, key)
        if (order <= 0) changes.push(this.#changed[this.#nextChanged++]!)
      }
      if (order === 0) continue
      if (this.#takeFingerprint(key)) {
        kept.push(record.encoded)
        this.#count(record)
      } else changes.push({ key, value: null, version: 0, expires: 0 })
    }
    for (const bytes of joinAdjacent(kept)) this.#unchanged.update(bytes)
    return encodeRecords(changes)
  }

  /** Returns the encoded changes that follow all earlier records. */
  rest(): Uint8Array {
    return this.#nextChanged === 0 ? this.#page.records : encodeRecords(this.#changed.slice(this.#nextChanged))
  }

  /** True if the earlier records that were kept are exactly the items that the node left out. */
  matches(): boolean {
    return this.#unchanged.digest().subarray(0, DIGEST_BYTES).equals(this.#page.digest)
  }

  /** True if the node appears to still have this key. */
  #takeFingerprint(key: Uint8Array): boolean {
    const fingerprints = this.#fingerprints
    if (fingerprints === undefined) return true
    const at = this.#nextFingerprint
    if (at === fingerprints.length || fingerprints.readUIntBE(at, FINGERPRINT_BYTES) !== fingerprintOf(key))
      return false
    this.#nextFingerprint += FINGERPRINT_BYTES
    return true
  }

  #count({ key, value, version }: BackupRecord): void {
    const totals = this.#totals
    totals.keys++
    totals.bytes += key.length + (value?.length ?? 0)
    totals.version = Math.max(totals.version, version)
  }
}

/** Joins the views that follow each other in one buffer. A call to the hash costs more than hashing a small record. */
function* joinAdjacent(views: readonly Uint8Array[]): Generator<Uint8Array> {
  for (let next = 0; next < views.length;) {
    const { buffer, byteOffset } = views[next]!
    let end = byteOffset
    while (views[next]?.byteOffset === end && views[next]!.buffer === buffer) end += views[next++]!.length
    yield new Uint8Array(buffer, byteOffset, end - byteOffset)
  }
}
