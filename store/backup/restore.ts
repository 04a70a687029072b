/**
 * `restore` and `abortRestore`: bring a backup into an empty cluster, or a part of it into a running cluster
 * (../docs/internals/transactions.md).
 *
 * A full restore takes the cluster through the phases of ../protocol/cluster/restore-state.ts. All its state is in the
 * cluster, so any process that has the backup can resume it.
 */
import { optionChecks } from '../base/validation.ts'
import type { AnyClient } from '../client/client.ts'
import type { ClientInternals } from '../client/internals.ts'
import type { CallOptions } from '../client/base/options.ts'
import { noticeCatalog } from '../client/indexes/catalog.ts'
import { recordPages } from '../client/requests/records.ts'
import { readState } from '../client/routing/router.ts'
import type { Runner } from '../client/calls/runner.ts'
import { StoreError } from '../base/errors.ts'
import { droppedIn } from '../protocol/indexes/catalog.ts'
import { CATALOG_KEY, decodeCatalog, isCatalogKey } from '../protocol/indexes/catalog-record.ts'
import { isWithin, type KeyRange, prefixEnd } from '../protocol/records/key-range.ts'
import { PATHS, shardPrefix, SHARDS } from '../protocol/queue/queue-records.ts'
import { SCHEDULE_PATHS } from '../protocol/queue/queue-schedules.ts'
import { entriesOf } from '../protocol/scan-messages.ts'
import {
  awaitsBackup,
  BASE_MAX,
  eraAbove,
  holdsApplications,
  isRestoring,
  RESTORE_ENDED,
  type RestoreState
} from '../protocol/cluster/restore-state.ts'
import type { Controls } from '../protocol/cluster/cluster-change.ts'
import { DECLARED_INDEX_LEVEL, featureRefusal } from '../protocol/cluster/levels.ts'
import { type BackupSummary, summaryOf } from './check.ts'
import { type BackupDamage, BackupDamagedError } from './damage.ts'
import { checksumOf, type Manifest } from './manifest.ts'
import type { BackupProgress } from './progress.ts'
import { openBackup } from './reader.ts'
import { RestoreControl } from './restore-control.ts'
import { restoreFloor } from './restore-floor.ts'
import { type RestoreScope, type RestoreSource, RestoreWriter } from './restore-writer.ts'
import { namesToRevoke, unrevokedNames } from './revocations.ts'
import { abortable, checkOptions, checkPath, internalsOf, type BackupWorkOptions } from './work.ts'

/** The options of {@link restore}. */
export interface RestoreOptions {
  /**
   * Restores only the keys with this prefix, into a cluster that keeps serving. Keys that exist are left alone, and no
   * key is deleted. A string is encoded as UTF-8, whatever the client's encoding is. An empty prefix selects all keys.
   * @default the whole backup, into an empty cluster
   */
  readonly prefix?: string | Uint8Array | undefined
  /**
   * With `prefix`: also replaces the keys that exist with their values in the backup.
   * @default false
   */
  readonly overwrite?: boolean | undefined
  /**
   * Gives each key the TTL that it had left at the backup. Otherwise the age of the backup is deducted, and keys that
   * have expired since are not restored.
   * @default false
   */
  readonly keepTtl?: boolean | undefined
  /**
   * Restores the intact partitions of a damaged backup, instead of failing with BACKUP_DAMAGED. All keys of the other
   * partitions are left out, so a transaction may be restored in part. Check `complete` in the result.
   * @default false
   */
  readonly skipDamaged?: boolean | undefined
  /**
   * A version or lock token that all new versions must exceed. It is needed only if the old cluster went through more
   * than two forced recoveries after the backup, or if this machine's clock is behind.
   */
  readonly versionsAbove?: number | undefined
  /**
   * Limits the bytes per second that the restore writes.
   * @default no limit
   */
  readonly bytesPerSecond?: number | undefined
  /**
   * The deadline for each request, in milliseconds.
   * @default 60000
   */
  readonly deadlineMs?: number | undefined
  /** Interrupts the restore. Call `restore` with the same backup to resume it. */
  readonly signal?: AbortSignal | null | undefined
  /** Called after each block that was verified, and after each batch that was written. */
  readonly onProgress?: ((progress: BackupProgress) => void) | undefined
}

/**
 * The result of {@link restore}. The counts cover this call, and not an earlier call that it resumed. Even a complete
 * restore lists a damaged file of the manifest, if it has used the other.
 */
export interface RestoreResult extends BackupDamage {
  /** False if `skipDamaged` has left out partitions, which `missingPartitions` lists. */
  readonly complete: boolean
  /** The backup that was restored. */
  readonly backup: BackupSummary
  /** The number of keys that were written, including the records of queues, jobs and services. */
  readonly keys: number
  /** The size of their keys and values. */
  readonly bytes: number
  /** The number of keys that were left out because their TTL has run out since the backup. */
  readonly expired: number
  /** With `prefix`: the number of keys that were left alone because they exist. */
  readonly kept: number
  /** With `prefix`: the token names that were revoked at the backup, and that this cluster accepts. */
  readonly unrevoked: readonly string[]
  /** True if this call continued an interrupted restore. */
  readonly resumed: boolean
}

const CALL_NAMES = Object.freeze(['deadlineMs', 'signal'])
const OPTION_NAMES = [
  ...CALL_NAMES,
  'prefix',
  'overwrite',
  'keepTtl',
  'skipDamaged',
  'versionsAbove',
  'bytesPerSecond',
  'onProgress'
]
/**
 * The interval at which progress is recorded in the cluster. Each record is a view change, which excuses a slow node
 * for about 16 s (rule S27). With a shorter interval, such a node could keep leading, and set the pace of the restore.
 */
const CHECKPOINT_MS = 60_000

/**
 * Restores a backup into an empty cluster of any size, partition count and storage engine. The whole backup is verified
 * before anything is written. The cluster serves no applications until the restore has finished, even if this process
 * dies; call `restore` again to resume, or {@link abortRestore}. Versions and fencing tokens continue above those of
 * the old cluster, and the tokens that it had revoked stay revoked. The declared indexes of the backup are built again,
 * beside any that this cluster has.
 *
 * With `prefix`, it instead writes a part of the backup into a running cluster, with ordinary writes.
 * @param db a client of the cluster. If that waits for its restore, connect with `awaitRestore: false`.
 * @param directory the directory of the backup
 * @throws {StoreError} STORE_NOT_EMPTY if the cluster has keys or jobs; STORE_CHANGE_REFUSED if another restore is
 * unfinished, if this restore was aborted, if a service is running, or if over 1,024 token names would be revoked;
 * STORE_UPGRADE_REQUIRED if the cluster has a lower level than the backup; STORE_INVALID_KEY if the cluster's storage
 * engine cannot store a key; STORE_NO_SEED; the errors of {@link checkBackup} and of `Client.put`
 */
export async function restore(db: AnyClient, directory: string, options: RestoreOptions = {}): Promise<RestoreResult> {
  checkPath(directory, 'the directory')
  const work = checkOptions(options, OPTION_NAMES)
  const { range, overwrite, keepTtl, skipDamaged, versionsAbove } = checkRestoreOptions(options)
  const client = await internalsOf(db)
  return await abortable(work.signal, 'the restore', async () => {
    const run = new Restore(db, client, { reader: await openBackup(directory), keepTtl, skipDamaged }, work)
    return await (range === undefined ? run.intoEmptyCluster(versionsAbove) : run.intoRange(range, overwrite))
  })
}

/**
 * Abandons an unfinished restore. The cluster discards the partial data, and serves applications again, or waits for
 * another restore if it was started with `awaitRestore`. A process that is still restoring fails.
 * @param db a client of the cluster
 * @param options.stopWaiting makes a cluster that was started with `awaitRestore` serve without a restore
 * @returns false if there was nothing to abandon
 * @throws {StoreError} STORE_CHANGE_REFUSED if the restore has just finished; STORE_NO_SEED; STORE_DEADLINE_EXCEEDED;
 * STORE_ABORTED; STORE_INVALID_OPTIONS
 */
export async function abortRestore(
  db: AnyClient,
  options: Pick<RestoreOptions, 'deadlineMs' | 'signal'> & { readonly stopWaiting?: boolean | undefined } = {}
): Promise<boolean> {
  const work = checkOptions(options, [...CALL_NAMES, 'stopWaiting'])
  const stopWaiting = optionChecks.boolean(options.stopWaiting ?? false, 'stopWaiting')
  const control = new RestoreControl(await internalsOf(db), work)
  return await abortable(work.signal, 'the abort', async () => {
    const { restore } = (await control.state()).controls
    if (!isRestoring(restore) || (awaitsBackup(restore) && !stopWaiting)) return false
    let after = await control.change({ kind: 'restoreAbort', number: restore.number })
    while (stopWaiting && holdsApplications(after))
      after = await control.change({ kind: 'restoreAbort', number: after.number })
    return true
  })
}

function checkRestoreOptions({
  prefix,
  overwrite = false,
  keepTtl = false,
  skipDamaged = false,
  versionsAbove
}: RestoreOptions): {
  readonly range: KeyRange | undefined
  readonly overwrite: boolean
  readonly keepTtl: boolean
  readonly skipDamaged: boolean
  readonly versionsAbove: number
} {
  const { boolean, fail, integer } = optionChecks
  if (prefix !== undefined && typeof prefix !== 'string' && !(prefix instanceof Uint8Array))
    fail('prefix must be a string or bytes')
  if (boolean(overwrite, 'overwrite') && prefix === undefined)
    fail('overwrite needs a prefix; an empty prefix selects all keys')
  if (versionsAbove !== undefined && prefix !== undefined) fail('versionsAbove cannot be combined with a prefix')
  const from = prefix === undefined ? undefined : Buffer.from(prefix)
  return {
    range: from === undefined ? undefined : { from, to: prefixEnd(from) },
    overwrite,
    keepTtl: boolean(keepTtl, 'keepTtl'),
    skipDamaged: boolean(skipDamaged, 'skipDamaged'),
    versionsAbove: integer(versionsAbove ?? 0, 'versionsAbove', 0, BASE_MAX)
  }
}

/**
 * The records of queues and services have the forms of the backup's level, which nodes of a lower level may misread.
 * @throws {StoreError} STORE_UPGRADE_REQUIRED
 */
function checkLevel({ level = 0 }: Manifest, controls: Controls): void {
  const refusal = featureRefusal(controls, level, 'a full restore of this backup')
  if (refusal !== undefined) throw new StoreError('STORE_UPGRADE_REQUIRED', refusal.message)
}

/** Looks for records under a path, because a queue still counts a job as running just after `job.transaction`. */
async function hasRecords(runner: Runner, queue: string, path: string, options: CallOptions): Promise<boolean> {
  for (let shard = 0; shard < SHARDS; shard++) {
    const from = Buffer.from(shardPrefix(queue, shard) + path)
    const pages = recordPages(runner, { from, to: prefixEnd(from) }, { returns: 'count', limit: 1000 }, options)
    for await (const { count } of pages) if (count > 0) return true
  }
  return false
}

/** A backup that has not been verified yet. */
type UnverifiedSource = Omit<RestoreSource, 'skipped'> & { readonly skipDamaged: boolean }

/** One call of `restore`. */
export class Restore {
  readonly #db: AnyClient
  readonly #client: ClientInternals
  readonly #source: UnverifiedSource
  readonly #options: BackupWorkOptions
  readonly #control: RestoreControl
  /** True once the verification has found a catalog of declared indexes in the backup. */
  #hasCatalog = false

  constructor(db: AnyClient, client: ClientInternals, source: UnverifiedSource, options: BackupWorkOptions) {
    this.#db = db
    this.#client = client
    this.#source = source
    this.#options = options
    this.#control = new RestoreControl(client, options)
  }

  async intoRange(range: KeyRange, overwrite: boolean): Promise<RestoreResult> {
    const { controls, keyBytesMax } = readState(await this.#client.runner.refresh(this.#options.deadlineMs))
    const damage = await this.#verify(range, keyBytesMax)
    const writer = this.#writer({ kind: 'range', range, overwrite }, damage)
    await writer.run()
    // The revocations of a cluster that keeps serving are its operator's, and may be newer than the backup.
    return { ...this.#result(writer, damage, false), unrevoked: unrevokedNames(this.#source.reader.manifest, controls) }
  }

  async intoEmptyCluster(versionsAbove: number): Promise<RestoreResult> {
    const { clock } = this.#client
    const { manifest } = this.#source.reader
    const control = this.#control
    const { controls, keyBytesMax } = await control.state()
    const { restore: before } = controls
    // This check protects a cluster that is in use from being closed.
    const contents = isRestoring(before) ? undefined : await this.#contents()
    if (contents !== undefined) throw this.#notEmpty(contents, before)
    checkLevel(manifest, controls)
    const unrevoked = namesToRevoke(manifest, controls)
    const damage = await this.#verify(undefined, keyBytesMax)
    const id = this.#idWithout(damage)
    if (isRestoring(before) && before.backup !== id && before.backup.split('-')[0] === this.#id) {
      const message =
        'the unfinished restore of this backup left out other partitions: run coterie restore --abort, and start again'
      throw new StoreError('STORE_CHANGE_REFUSED', message)
    }
    const floor = restoreFloor(manifest, clock.wallNow(), versionsAbove)
    const number = isRestoring(before) ? before.number : (before?.number ?? 0) + 1
    const checked = await control.change({ kind: 'restoreCheck', number, backup: id })
    if (checked.phase === 'checking') floor.base = Math.max(floor.base, await this.#confirmEmpty(checked))
    const drops = await this.#indexDrops(checked)
    for (const name of unrevoked) await control.revoke(name)
    const { epoch, done, base, ...started } = await control.change({ kind: 'restoreStart', number, ...floor, ...drops })
    if (started.number !== number || started.phase !== 'writing')
      throw new StoreError('STORE_CHANGE_REFUSED', RESTORE_ENDED)
    if (base < versionsAbove) {
      const message = `the unfinished restore has versions from ${base}, not above ${versionsAbove}: abort it first`
      throw new StoreError('STORE_CHANGE_REFUSED', message)
    }
    // The logs have restarted. A write with a base from before would be refused, and its data sent again.
    await control.flush(epoch)
    const writer = this.#writer({ kind: 'cluster', epoch, done }, damage)
    let recordedAt = clock.now()
    await writer.run(async done => {
      if (clock.now() - recordedAt < CHECKPOINT_MS) return
      recordedAt = clock.now()
      await control.change({ kind: 'restoreProgress', epoch, done })
    })
    if (this.#hasCatalog) await control.announceCatalog()
    await control.change({ kind: 'restoreFinish', epoch })
    // The nodes now merge the indexes that were declared before the restore.
    if (this.#hasCatalog || controls.catalogDigest !== undefined)
      await noticeCatalog(this.#client.runner, this.#options)
    return this.#result(writer, damage, isRestoring(before) && !awaitsBackup(before))
  }

  #writer(scope: RestoreScope, { missingPartitions }: BackupDamage): RestoreWriter {
    const skipped = new Set(missingPartitions.map(({ partition }) => partition))
    return new RestoreWriter(this.#client, { ...this.#source, skipped }, scope, this.#options)
  }

  #result({ counts }: RestoreWriter, damage: BackupDamage, resumed: boolean): RestoreResult {
    const complete = damage.missingPartitions.length === 0
    return { complete, backup: summaryOf(this.#source.reader.manifest), ...counts, unrevoked: [], resumed, ...damage }
  }

  /** Runs with the same ID write the same data, so one can resume another. */
  get #id(): string {
    const { reader, keepTtl } = this.#source
    return `${reader.manifest.checksum.slice(0, 32)}${keepTtl ? '+ttl' : ''}`
  }

  /** Skipped partitions count as done, so only a run that skips the same partitions can resume this run. */
  #idWithout({ missingPartitions }: BackupDamage): string {
    return missingPartitions.length === 0 ? this.#id : `${this.#id}-${checksumOf(missingPartitions).slice(0, 16)}`
  }

  /**
   * Verifies the whole backup, and that the cluster can store the keys in the range.
   * @returns the damage that the restore is allowed to skip
   */
  async #verify(range: KeyRange | undefined, keyBytesMax: number): Promise<BackupDamage> {
    const { reader, skipDamaged } = this.#source
    const damage = await reader.findDamage(this.#options, key => {
      this.#hasCatalog ||= isCatalogKey(key)
      if (key.length <= keyBytesMax || (range !== undefined && !isWithin(key, range))) return
      const message = `the backup has a key of ${key.length} bytes, but the storage engine of some nodes in this cluster allows at most ${keyBytesMax}`
      throw new StoreError('STORE_INVALID_KEY', message)
    })
    const missingKeys = damage.missingPartitions.reduce((sum, { keys }) => sum + keys, 0)
    const hasIntactKeys = missingKeys < summaryOf(reader.manifest).keys
    if (damage.missingPartitions.length > 0 && !(skipDamaged && hasIntactKeys)) throw new BackupDamagedError(damage)
    return damage
  }

  /** Describes the keys, jobs or schedules that a restore would discard. Returns undefined if there are none. */
  async #contents(): Promise<string | undefined> {
    const { deadlineMs, signal } = this.#options
    if ((await this.#db.count({ limit: 1, deadlineMs, signal })) > 0) return 'keys'
    for (const queue of await this.#db.queues({ deadlineMs, signal }))
      for (const [noun, path] of Object.entries({ jobs: PATHS.job(''), schedules: SCHEDULE_PATHS.record('') }))
        if (await hasRecords(this.#client.runner, queue, path, { deadlineMs, signal }))
          return `${noun} in the queue ${JSON.stringify(queue)}`
    return undefined
  }

  /**
   * Checks again that the cluster is empty, now that applications cannot write. If it is not, the restore is aborted.
   * @returns a log index above the cluster's present history
   */
  async #confirmEmpty({ number, epoch }: RestoreState): Promise<number> {
    const highest = await this.#control.flush(epoch)
    const contents = await this.#contents()
    if (contents === undefined) return eraAbove(highest)
    await this.#control.change({ kind: 'restoreAbort', number })
    throw this.#notEmpty(contents, undefined)
  }

  /** Rule V4: the drops of declared indexes, which the new history would forget. Undefined if there is no catalog. */
  async #indexDrops({ phase, dropped = [] }: RestoreState): Promise<{ dropped: string[] } | undefined> {
    const { deadlineMs, signal } = this.#options
    if (phase !== 'checking' || (await this.#control.state()).controls.level < DECLARED_INDEX_LEVEL) return undefined
    // The nodes serve no reads by key now.
    const range = { from: CATALOG_KEY, to: prefixEnd(CATALOG_KEY) }
    const pages = recordPages(this.#client.runner, range, { returns: 'entries', limit: 1 }, { deadlineMs, signal })
    for await (const page of pages)
      for (const [, record] of entriesOf(page)) return { dropped: droppedIn(decodeCatalog(record), dropped) }
    return undefined
  }

  #notEmpty(contents: string, last: RestoreState | undefined): StoreError {
    const isRestored = last?.phase === 'finished' && last.backup === this.#id
    const reason = isRestored ? 'this backup has already been restored into it' : 'a restore needs an empty cluster'
    return new StoreError('STORE_NOT_EMPTY', `the cluster has ${contents}: ${reason}`)
  }
}
