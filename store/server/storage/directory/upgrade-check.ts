/**
 * Checks a LevelDB directory that a release up to 0.7.0 has used, in which reads may have undone writes (rule D7).
 *
 * 1. Before LevelDB opens, write the newest version of each misplaced key again (../leveldb/misplaced-versions.ts).
 * 2. Before the write-ahead log is replayed, recount the live bytes of the segments (../recount.ts).
 * 3. List the records that point to a deleted segment as suspect, and delete them.
 * 4. List the data records that the key index lacks, which are the only local evidence of a dropped deletion. They are
 *    not deleted, because the application may have written them again.
 *
 * Each step can be repeated, and the last one records the check in the identity. So after a crash the next start simply
 * checks again.
 *
 * Owns: the file of suspect keys.
 */
import { open } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { count, duration, jsonField, size } from '../../../../membership/base/index.ts'
import type { Database, Environment } from '../../../../membership/environment/index.ts'
import { modesIn } from '../../../base/file-modes.ts'
import { syncDirectory, syncFile } from '../../../base/files.ts'
import { isInternalKey } from '../../../protocol/records/internal-keys.ts'
import { unlessDamaged } from '../base/checksum.ts'
import type { DatabaseRecord } from '../base/batches.ts'
import {
  BINARY,
  damageOfValue,
  decodeIdentity,
  encodeRecord,
  expiresIn,
  expiryKey,
  hasPointer,
  type Identity,
  identityKey,
  indexKey,
  ranges,
  replicaOf,
  segmentIn,
  stateKey,
  stateRecord,
  userKeyOf
} from '../base/layout.ts'
import type { StorageEngine } from '../engine.ts'
import { beforeOpen, type ClosedDatabase, type LevelDb, levelDbOf, readClosed } from '../leveldb/closed-database.ts'
import { refuseIfLocked } from '../leveldb/level-storage.ts'
import type { Pace } from '../leveldb/level-tables.ts'
import { repairMisplacedVersions } from '../leveldb/misplaced-versions.ts'
import { entriesOf, isEntryOf, stepsOf } from '../reads/key-index-check.ts'
import { writeIdentity } from './identity.ts'
import type { StoredPartition } from '../partition-loader.ts'

const SUSPECT_KEYS_FILE = 'suspect-keys.jsonl'
/** How often the progress is logged. */
const PROGRESS_MS = 5000
/** The most characters of a key that the log shows. */
const SHOWN_MAX = 100

/** What may be wrong with a key, by its name in the file. */
const PROBLEMS = Object.freeze({
  undeleted: 'may have come back after a deletion',
  removed: 'had come back without a value after a deletion, and had to be deleted again',
  lost: 'had no value any more, and had to be deleted'
})

export interface UpgradeCheckComponents extends Pick<Environment, 'clock' | 'log'> {
  readonly database: Database
  /** Throws if the start was aborted. */
  readonly throwIfCancelled: () => void
}

interface StoreRecords {
  readonly identity: Identity
  readonly partitions: ReadonlyMap<number, StoredPartition>
}

/** Call `beforeOpen`, open the database, and pass the check to `openStore`. */
export class UpgradeCheck {
  /** Grows while the check runs. */
  bytesRead = 0
  readonly #components: UpgradeCheckComponents
  readonly #level: LevelDb | undefined
  readonly #startedAt: number
  #hasCheckedTables = false

  constructor(components: UpgradeCheckComponents) {
    this.#components = components
    this.#level = levelDbOf(components.database)
    this.#startedAt = components.clock.now()
  }

  /** Call it in the turn in which the database is created, because that starts to open by itself. */
  beforeOpen(): void {
    if (this.#level !== undefined) beforeOpen(this.#level, refuseIfLocked, files => this.#checkTables(files))
  }

  isDue({ checkedAt }: Identity): boolean {
    return this.#level !== undefined && checkedAt === undefined
  }

  get #directory(): string {
    return resolve(this.#level!.root.location)
  }

  /** Returns the pace of a step, which logs its progress. */
  step(what: string, totalBytes?: number): Pace {
    const { clock, log, throwIfCancelled } = this.#components
    const start = this.bytesRead
    let loggedAt = clock.now()
    return async bytes => {
      throwIfCancelled()
      this.bytesRead += bytes
      if (clock.now() - loggedAt < PROGRESS_MS) return
      loggedAt = clock.now()
      const total = totalBytes === undefined ? '' : ` of ${size(totalBytes)}`
      log.info({ directory: this.#directory }, `${what}: read ${size(this.bytesRead - start)}${total}`)
    }
  }

  async #checkTables(files: ClosedDatabase): Promise<void> {
    const { log } = this.#components
    const { directory, manifest } = files
    const record = await readClosed(files, this.#level!.prefix + Buffer.from(identityKey).toString('latin1'))
    // The start reports a damaged identity later.
    const identity = record && unlessDamaged(() => decodeIdentity(record))
    if (identity === undefined || !this.isDue(identity)) return
    const bytes = [...manifest.tables.values()].reduce((sum, tableBytes) => sum + tableBytes, 0)
    log.info({ directory }, `checking the directory of an earlier release for undone writes (${size(bytes)} of tables)`)
    const { rewritten, wrong } = await repairMisplacedVersions(files, this.step('checking the tables', bytes))
    this.#hasCheckedTables = true
    this.#logRepaired(wrong)
    if (rewritten > wrong)
      log.info(
        { directory },
        `rewrote ${count(rewritten - wrong, 'record')} that older versions could have hidden later`
      )
  }

  #logRepaired(records: number): void {
    if (records === 0) return
    this.#components.log.warn(
      {
        directory: this.#directory,
        next: 'check whether your application has acted on old values; the hardware is not at fault'
      },
      `repaired ${count(records, 'record')} that a bug in an earlier release had hidden behind older versions`
    )
  }

  /** Runs the steps that need a recovered engine, before its background work starts. Returns the changed records. */
  async finish(store: StoreRecords & { readonly engine: StorageEngine }): Promise<StoreRecords> {
    const { database, clock, log } = this.#components
    const { engine } = store
    const directory = this.#directory
    const partitions = new Map(store.partitions)
    // The steps below trust lookups.
    if (!this.#hasCheckedTables) this.#logRepaired(await engine.inspector.repairLookups(this.step('checking lookups')))
    const pages =
      engine.lostSegments.size === 0 ? [] : stepsOf(database, ranges.data, this.step('looking for lost values'))
    for await (const page of pages) {
      const dangling = page.filter(
        ([key, record]) =>
          damageOfValue(key, record) === undefined &&
          hasPointer(record) &&
          engine.lostSegments.has(segmentIn(record, 0))
      )
      if (dangling.length > 0) await this.#deleteDangling(engine, partitions, dangling)
    }
    await engine.inspector
      .keyIndexCheck(this.step('checking the key index'), keys => this.#list('undeleted', keys))
      .run()
    // Even an empty update writes the recounted segments.
    await engine.update(() => {})
    if (!this.#hasCheckedTables) {
      log.warn(
        { directory, next: 'let the storage function create the database, so that the node sees it before it opens' },
        'cannot check the tables of an earlier release for undone writes, because the database was already open; ' +
          'the rest of the check is repeated at each start'
      )
      return { identity: store.identity, partitions }
    }
    const identity = { ...store.identity, checkedAt: Math.max(1, Math.floor(clock.wallNow())) }
    await writeIdentity(database, identity)
    log.info({ directory }, `checked the directory of an earlier release in ${duration(clock.now() - this.#startedAt)}`)
    return { identity, partitions }
  }

  /**
   * Deletes records that point to deleted segments, because any read of them would stop the node. A replica that has
   * lost a value is marked as damaged if others can replace it, so that it does not report the key as absent.
   */
  async #deleteDangling(
    engine: StorageEngine,
    partitions: Map<number, StoredPartition>,
    records: readonly DatabaseRecord[]
  ): Promise<void> {
    const keys = records.map(([key]) => key)
    const indexKeys = keys.map(key => indexKey(userKeyOf(key)))
    const indexed = await this.#components.database.getMany<Uint8Array, Uint8Array>(indexKeys, BINARY)
    const wasDeleted = (key: Uint8Array, at: number): boolean =>
      !isInternalKey(userKeyOf(key)) && entriesOf(indexKeys[at]!, indexed[at])?.some(isEntryOf(key)) === false
    const lost = keys.filter((key, at) => !wasDeleted(key, at))
    await this.#list('removed', keys.filter(wasDeleted))
    await this.#list('lost', lost)
    await engine.update(update => {
      for (const [key, record] of records) {
        update.replace(key, record, null)
        const [{ partition, dataId }, expires] = [replicaOf(key), expiresIn(record)]
        if (expires !== undefined) update.rewrite(expiryKey(partition, dataId, expires, userKeyOf(key)), null)
      }
      for (const partition of new Set(lost.map(key => replicaOf(key).partition))) {
        const stored = partitions.get(partition)!
        if ((stored.state.group?.members.length ?? 0) < 2) continue
        const state = { ...stored.state, isDamaged: true } as const
        partitions.set(partition, { ...stored, state })
        update.replace(stateKey(partition), undefined, encodeRecord(stateKey(partition), stateRecord(state)))
      }
    })
  }

  /** Durably appends the keys of data records to the file. Call it before their evidence is changed. */
  async #list(problem: keyof typeof PROBLEMS, dataKeys: readonly Uint8Array[]): Promise<void> {
    if (dataKeys.length === 0) return
    const directory = this.#directory
    const file = join(directory, SUSPECT_KEYS_FILE)
    const keys = dataKeys.map(key => Buffer.from(userKeyOf(key)))
    const handle = await open(file, 'a+', modesIn(directory).file)
    try {
      // A crash may have cut off the last line.
      const { size: end } = await handle.stat()
      const isCut = end > 0 && (await handle.read(Buffer.alloc(1), 0, 1, end - 1)).buffer.toString() !== '\n'
      const lines = keys.map(key => `${JSON.stringify({ ...jsonField('key', key), problem })}\n`)
      await handle.writeFile((isCut ? '\n' : '') + lines.join(''))
      await syncFile(handle)
    } finally {
      await handle.close()
    }
    await syncDirectory(directory)
    this.#components.log.warn(
      {
        file,
        next: 'with three or more replicas, the repair is automatic; otherwise write or delete each key in the file'
      },
      `because of a bug in an earlier release, ${count(keys.length, 'key')} ${PROBLEMS[problem]}, ` +
        `such as ${JSON.stringify(keys[0]!.toString().slice(0, SHOWN_MAX))}; see ${file}`
    )
  }
}
