/**
 * Describes what is wrong with a damaged backup.
 *
 * Pure.
 */
import { count } from '../../membership/base/index.ts'
import { StoreError } from '../errors.ts'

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
  /** Every damaged file, in the order of the partitions. */
  readonly damagedFiles: readonly DamagedBackupFile[]
  /** The partitions that need these files. It is empty if the damaged file is the manifest, which lists them. */
  readonly missingPartitions: readonly MissingBackupPartition[]
}

/** The error with the code `BACKUP_DAMAGED`. Its message names every damaged file. */
export class BackupDamagedError extends StoreError implements BackupDamage {
  /** Every damaged file, in the order of the partitions. */
  readonly damagedFiles: readonly DamagedBackupFile[]
  /** The partitions that need these files. It is empty if the damaged file is the manifest, which lists them. */
  readonly missingPartitions: readonly MissingBackupPartition[]

  /** @internal */
  constructor({ damagedFiles, missingPartitions }: BackupDamage) {
    const lines = damagedFiles.map(describeFile)
    super(
      'BACKUP_DAMAGED',
      lines.length === 1 ? lines[0]! : [`the backup has ${count(lines.length, 'damaged file')}:`, ...lines].join('\n- ')
    )
    this.damagedFiles = damagedFiles
    this.missingPartitions = missingPartitions
  }
}

export const describeFile = ({ path, problem }: DamagedBackupFile): string => `the backup file ${path} ${problem}`

export const damaged = (path: string, problem: string): BackupDamagedError =>
  new BackupDamagedError({ damagedFiles: [{ path, problem }], missingPartitions: [] })
