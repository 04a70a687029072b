/**
 * Recognizes the operating system's disk and file errors, adds advice to their messages, and retries transient
 * failures.
 *
 * None of these errors means that data is corrupt. A directory that is temporarily unreadable must not be reported as
 * damaged, or it would be replaced. LevelDB exposes only an error's text and not its code, so both are listed, with the
 * texts of glibc, musl and macOS. engine-errors.ts translates the codes of other storage engines.
 */
import { type Clock, delay } from '../../../../membership/environment/index.ts'
import { systemCodeOf } from './engine-errors.ts'

export interface DiskError {
  /** The errno name, such as ENOSPC. */
  readonly code: string
  /** Advice for the operator, appended to the error message. */
  readonly advice: string
  /** True if the failed operation had no effect and the error may clear by itself. */
  readonly transient: boolean
}

const DESCRIPTOR_ADVICE =
  'the process or the machine has run out of file descriptors: raise the limit (ulimit -n, or LimitNOFILE of systemd), or close other files and sockets; ' +
  'the data is unchanged'
const SPACE_ADVICE =
  'free some space or move the directory to a larger disk, then restart the node: the data is unchanged'

const known = (
  code: string,
  texts: readonly string[],
  advice: string,
  transient = false
): DiskError & { readonly texts: readonly string[] } => Object.freeze({ code, texts, advice, transient })

const DISK_ERRORS = Object.freeze([
  known('EMFILE', ['Too many open files', 'No file descriptors available'], DESCRIPTOR_ADVICE, true),
  known('ENFILE', ['Too many open files in system'], DESCRIPTOR_ADVICE, true),
  known('ENOSPC', ['No space left on device'], `the disk is full: ${SPACE_ADVICE}`),
  known(
    'MAP_FULL',
    [],
    'the database has reached its size limit: raise the limit (mapSize of LMDB), then restart the node: the data is unchanged'
  ),
  known(
    'EDQUOT',
    ['Disk quota exceeded', 'Disc quota exceeded', 'Quota exceeded'],
    `the disk quota of this user is exhausted: ${SPACE_ADVICE}`
  ),
  known(
    'EROFS',
    ['Read-only file system'],
    'the disk is read-only: mount it for writing. A disk that becomes read-only by itself has usually failed: check the kernel log'
  ),
  known(
    'EACCES',
    ['Permission denied'],
    'this user may not read and write there: start the node as the owner of the directory, or give this user the directory and all files in it'
  ),
  known(
    'EPERM',
    ['Operation not permitted'],
    'this user lacks the permission: check the owner and the attributes of the directory and of the files in it'
  ),
  known(
    'EIO',
    ['Input/output error', 'I/O error'],
    'the disk has failed: check the kernel log and replace the disk; then start the node on an empty directory, ' +
      'and it will copy its data from the other nodes'
  ),
  known(
    'EBUSY',
    [],
    'the database is locked, perhaps by a process that is reading or copying it: stop that process; the data is unchanged',
    true
  ),
  known('ENOMEM', ['Cannot allocate memory', 'Out of memory'], 'the machine is out of memory; the data is unchanged')
])

/** Applies only to a running node. A file that is missing at startup is reported as damage instead. */
const FILES_REMOVED = known(
  'ENOENT',
  ['No such file or directory'],
  'files of the data directory were deleted or moved while the node ran, or its disk was unmounted: ' +
    'put them back, or start the node on an empty directory, and it will copy its data from the other nodes'
)

/** LevelDB's message ends with the operating system's text. RocksDB appends a colon and the failed operation. */
const byText = (errors: typeof DISK_ERRORS, message: string): DiskError | undefined =>
  errors.find(({ texts }) => texts.some(text => message.endsWith(text) || message.startsWith(`IO error: ${text}: `)))

/** Returns the first known disk error in an error's chain of causes. */
export const diskErrorIn = (error: unknown): DiskError | undefined => findIn(DISK_ERRORS, error)

function findIn(errors: typeof DISK_ERRORS, error: unknown): DiskError | undefined {
  for (let cause = error; cause instanceof Error; cause = cause.cause) {
    const code = systemCodeOf(cause)
    const found =
      errors.find(known => known.code === code) ??
      (code === 'LEVEL_IO_ERROR' ? byText(errors, cause.message) : undefined)
    if (found !== undefined) return found
  }
  return undefined
}

const withAdvice = ({ message }: Error, found: DiskError | undefined): string =>
  found === undefined ? message : `${message}: ${found.advice}`

/** Returns an error's message, with advice if a disk error caused it. */
export const diskMessage = (error: Error): string => withAdvice(error, diskErrorIn(error))

/** Like `diskMessage`, for an error that stopped a running node. */
export const fatalDiskMessage = (error: Error): string =>
  withAdvice(error, findIn([...DISK_ERRORS, FILES_REMOVED], error))

/** How long a transient failure is retried. */
const RETRY_MS = 10_000
const BACKOFF_MS_MIN = 10
const BACKOFF_MS_MAX = 500

/** True if the failed operation had no effect and may be retried. */
export const isTransient = (error: unknown): boolean => diskErrorIn(error)?.transient === true

/** True if the operation had no effect because the database was locked. */
export const isBusy = (error: unknown): boolean => diskErrorIn(error)?.code === 'EBUSY'

/** LevelDB and RocksDB use one code for any lock, and this wording if the database is open in the same process. */
export const isLockedByThisProcess = ({ message }: Error): boolean => /held by (?:current )?process/.test(message)

/** LevelDB reports a read beyond the end of a table as an I/O error, with the text of EINVAL. */
export function isTruncatedTable(error: unknown): boolean {
  for (let cause = error; cause instanceof Error; cause = cause.cause)
    if (systemCodeOf(cause) === 'LEVEL_IO_ERROR' && /\d\.(?:ldb|sst): Invalid argument$/.test(cause.message))
      return true
  return false
}

/**
 * Runs `work`, retrying transient errors with backoff for up to `RETRY_MS`, or until `stopped` returns true.
 * @throws the last error from `work`
 */
export function retryTransient<Result>(
  clock: Clock,
  work: () => Promise<Result>,
  stopped: () => boolean = () => false
): Promise<Result> {
  return work().catch(async (first: unknown) => {
    const endsAt = clock.now() + RETRY_MS
    for (let error = first, backoffMs = BACKOFF_MS_MIN; ; backoffMs = Math.min(2 * backoffMs, BACKOFF_MS_MAX)) {
      if (!isTransient(error) || clock.now() >= endsAt || stopped()) throw error
      await delay(clock, backoffMs)
      try {
        return await work()
      } catch (next) {
        error = next
      }
    }
  })
}
