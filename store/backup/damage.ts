/**
 * Describes what is wrong with a damaged backup.
 *
 * Pure.
 */
import { count } from '../../membership/base/index.ts'
import { StoreError } from '../base/errors.ts'

/** A file of a backup that is missing, truncated, corrupt or from another backup. */
export interface DamagedBackupFile {
  /** The path of the file. */
  readonly path: string
  /** What is wrong with it, such as `is missing`. */
  readonly problem: string
}

/** A partition of a backup that cannot be restored, because at least one of its files is damaged. */
export interface MissingBackupPartition {
  /** Its index in the cluster that was backed up. */
  readonly partition: number
  /** The number of keys that it had. */
  readonly keys: number
  /** The size of their keys and values. */
  readonly bytes: number
}

/** All damage that was found in a backup. */
export interface BackupDamage {
  /** Every damaged file: the data files in the order of the partitions, and then those of the manifest. */
  readonly damagedFiles: readonly DamagedBackupFile[]
  /** The partitions that need these files. It is empty if only files of the manifest are damaged. */
  readonly missingPartitions: readonly MissingBackupPartition[]
}

const STILL_RESTORABLE = 'the other file of the manifest is intact, so the backup can still be restored'

/** The error with the code `BACKUP_DAMAGED`. Its message names every damaged file. */
export class BackupDamagedError extends StoreError implements BackupDamage {
  /** Every damaged file: the data files in the order of the partitions, and then those of the manifest. */
  readonly damagedFiles: readonly DamagedBackupFile[]
  /** The partitions that need these files. It is empty if only files of the manifest are damaged. */
  readonly missingPartitions: readonly MissingBackupPartition[]
  /** @internal True if only one of the two files of the manifest is damaged. */
  readonly isRestorable: boolean

  /** @internal */
  constructor({ damagedFiles, missingPartitions }: BackupDamage, hasManifest = false) {
    const isRestorable = hasManifest && missingPartitions.length === 0
    const lines = damagedFiles.map(file => describeFile(file) + (isRestorable ? `; ${STILL_RESTORABLE}` : ''))
    super(
      'BACKUP_DAMAGED',
      lines.length === 1 ? lines[0]! : [`the backup has ${count(lines.length, 'damaged file')}:`, ...lines].join('\n- ')
    )
    this.damagedFiles = damagedFiles
    this.missingPartitions = missingPartitions
    this.isRestorable = isRestorable
  }
}

export const describeFile = ({ path, problem }: DamagedBackupFile): string => `the backup file ${path} ${problem}`

export const damaged = (path: string, problem: string): BackupDamagedError =>
  new BackupDamagedError({ damagedFiles: [{ path, problem }], missingPartitions: [] })
