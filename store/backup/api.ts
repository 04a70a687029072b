/** The public functions for backups. Each loads its implementation on the first call, since few programs use them. */
import { LazyModule } from '../lazy-module.ts'
import type { BackupOptions, BackupResult } from './backup.ts'
import type { BackupSummary, CheckBackupOptions } from './check.ts'
import type { RestoreOptions, RestoreResult } from './restore.ts'
import type { AnyClient } from '../client/client.ts'

export const restoreModule = new LazyModule(() => import('./restore.ts'))

/**
 * Backs up a running cluster. The backup shows all keys at one moment, with whole transactions, versions and TTLs. It
 * continues through node failures. If it is interrupted, call it again with the same directory to resume.
 * @param db a client of the cluster
 * @param directory a directory that is new, is empty or has an unfinished backup
 * @throws {StoreError} BACKUP_EXISTS if the directory has anything else; BACKUP_IO_FAILED, for example if the disk is
 * full; BACKUP_NOT_FOUND, BACKUP_DAMAGED, BACKUP_TOO_NEW or STORE_WRONG_CLUSTER for `from`; STORE_RESTORING;
 * STORE_NO_SEED; STORE_ABORTED; STORE_INVALID_OPTIONS; and the errors of `Client.get`
 */
export async function backup(db: AnyClient, directory: string, options: BackupOptions = {}): Promise<BackupResult> {
  return await (await import('./backup.ts')).backup(db, directory, options)
}

/**
 * Reads every file of a backup and verifies its checksums. It needs no cluster. It also fails if only one of the two
 * files of the manifest is damaged, although such a backup can be restored.
 * @param directory the directory of the backup
 * @throws {BackupDamagedError} BACKUP_DAMAGED, which lists every damaged file and the partitions that need them
 * @throws {StoreError} BACKUP_NOT_FOUND; BACKUP_TOO_NEW; BACKUP_IO_FAILED; STORE_ABORTED; STORE_INVALID_OPTIONS
 */
export async function checkBackup(directory: string, options: CheckBackupOptions = {}): Promise<BackupSummary> {
  return await (await import('./check.ts')).checkBackup(directory, options)
}

/**
 * Restores a backup into an empty cluster of any size, partition count and storage engine. The whole backup is verified
 * before anything is written. The cluster serves no applications until the restore has finished, even if this process
 * dies; call `restore` again to resume, or {@link abortRestore}. Versions and fencing tokens continue above those of
 * the old cluster.
 *
 * With `prefix`, it instead writes a part of the backup into a running cluster, with ordinary writes.
 * @param db a client of the cluster
 * @param directory the directory of the backup
 * @throws {StoreError} STORE_NOT_EMPTY if the cluster has keys or jobs; STORE_CHANGE_REFUSED if another restore is
 * unfinished, if this restore was aborted, or if a service is running; STORE_INVALID_KEY if the cluster's storage engine
 * cannot store a key; STORE_NO_SEED; the errors of {@link checkBackup} and of `Client.put`
 */
export async function restore(db: AnyClient, directory: string, options: RestoreOptions = {}): Promise<RestoreResult> {
  return await (await restoreModule.get()).restore(db, directory, options)
}

/**
 * Abandons an unfinished restore. The cluster discards the partial data, and serves applications again. A process that
 * is still restoring fails.
 * @param db a client of the cluster
 * @returns false if no restore is unfinished, in which case nothing is changed
 * @throws {StoreError} STORE_CHANGE_REFUSED if the restore has just finished; STORE_NO_SEED; STORE_DEADLINE_EXCEEDED;
 * STORE_ABORTED; STORE_INVALID_OPTIONS
 */
export async function abortRestore(
  db: AnyClient,
  options: Pick<RestoreOptions, 'deadlineMs' | 'signal'> = {}
): Promise<boolean> {
  return await (await restoreModule.get()).abortRestore(db, options)
}
