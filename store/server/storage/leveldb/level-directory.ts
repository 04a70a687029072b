/**
 * Checks a LevelDB directory for missing or truncated files before LevelDB opens it.
 *
 * LevelDB treats a directory without CURRENT as new: it creates an empty database and deletes the tables. It also
 * starts without a missing log, and skips and then deletes an unreadable log, all without an error. Each case loses
 * acknowledged writes, so this check reports missing files and files of the wrong size as damage.
 *
 * A process that is killed at any moment leaves a directory that passes the check (see LevelDB's db/db_impl.cc).
 * LevelDB creates LOG, then LOCK, then MANIFEST-000001, and the database exists once CURRENT does. The first successful
 * open switches to a new manifest. The log that a manifest names is created before the manifest, and is deleted only
 * after a later manifest names a different log.
 *
 * The check changes nothing, except that it removes CURRENT from a database that was never fully created
 * (`wasNeverUsed`).
 */
import { open, readdir, readFile, readlink, stat, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { plainCount } from '../../../../membership/base/index.ts'
import { StoreError } from '../../../base/errors.ts'
import { damaged } from '../base/checksum.ts'
import { diskMessage } from '../base/disk-errors.ts'
import { findForeignFiles, type ForeignFile } from './foreign-files.ts'
import { readTail } from './info-log.ts'
import { type LevelManifest, readLevelManifest } from './level-manifest.ts'
import type { Pace } from './level-tables.ts'
import { segmentOfFile } from './segment-files.ts'

/** How much to read from the end of LOG, LevelDB's info log. */
const TAIL_BYTES = 64 * 1024
/** How many files are checked concurrently. */
const FILES_AT_ONCE_MAX = 64
/** The most files that an error message lists by name. */
const NAMES_MAX = 8

/** Info log lines that LevelDB writes only for an existing database. */
const DATABASE_EXISTS_LINE = /(?:Recovering log|Level-0 table|Delete type=|Compact(?:ing|ed) )/
/** Marks the end of an open, when LevelDB deletes the previous manifest. */
const OPEN_FINISHED_LINE = /Delete type=3 /
const FLUSH_LINE = /Level-0 table #(\d+): (started)?/g

const ADVICE =
  'Nothing in it was changed. Restore the missing files in their latest state, or start with --repair, ' +
  'which moves the files aside and copies the data from the other nodes under a new store ID'

interface DirectoryListing {
  readonly all: readonly string[]
  readonly tables: ReadonlySet<number>
  readonly logs: ReadonlySet<number>
  readonly manifests: ReadonlySet<number>
  /** True if LOG, LOG.old or LOCK exists. */
  readonly others: boolean
}

interface Damage {
  readonly what: string
  /**
   * True if the only evidence is the info log. Every open attempt rotates that log, so LevelDB must not be opened
   * before the check is repeated.
   */
  readonly fromInfoLog: boolean
}

const fileName = (number: number, extension: string): string => `${String(number).padStart(6, '0')}.${extension}`
const manifestName = (number: number): string => `MANIFEST-${String(number).padStart(6, '0')}`
const isMissing = (error: unknown): boolean => (error as NodeJS.ErrnoException).code === 'ENOENT'

const invalid = (message: string, cause?: unknown): StoreError =>
  new StoreError('STORE_DIRECTORY_INVALID', message, { cause })

function numbersIn(names: readonly string[], pattern: RegExp): ReadonlySet<number> {
  return new Set(
    names.flatMap(name => {
      const found = pattern.exec(name)
      return found === null ? [] : [Number(found[1])]
    })
  )
}

/**
 * Lists a directory, or returns undefined if it does not exist.
 * @throws {StoreError} STORE_DIRECTORY_INVALID if the path is not a directory or cannot be read
 */
async function list(directory: string): Promise<string[] | undefined> {
  try {
    return await readdir(directory)
  } catch (error) {
    if (isMissing(error)) {
      const target = await readlink(directory).catch(() => undefined)
      if (target === undefined) return undefined
      throw invalid(
        `cannot open ${directory}: it is a symbolic link to ${target}, which does not exist: mount its disk, or create that directory`,
        error
      )
    }
    if ((error as NodeJS.ErrnoException).code === 'ENOTDIR')
      throw invalid(`cannot open ${directory}: the path, or one of its parents, is a file`, error)
    throw invalid(`cannot open ${directory}: ${diskMessage(error as Error)}`, error)
  }
}

function classify(all: readonly string[]): DirectoryListing {
  return {
    all,
    tables: numbersIn(all, /^(\d+)\.(?:ldb|sst)$/),
    logs: numbersIn(all, /^(\d+)\.log$/),
    manifests: numbersIn(all, /^MANIFEST-(\d+)$/),
    others: all.some(name => ['LOCK', 'LOG', 'LOG.old'].includes(name))
  }
}

/** Checks a directory without CURRENT. Returns undefined if it has never held a database. */
async function checkWithoutCurrent(
  directory: string,
  { all, tables, logs, manifests, others }: DirectoryListing
): Promise<Damage | undefined> {
  const misnamed = all.find(name => name.toUpperCase() === 'CURRENT')
  const hint = misnamed === undefined ? '' : ` (there is '${misnamed}': the case of names matters)`
  // A process killed while creating the database leaves none of the following, except the first manifest.
  const hasSegments = all.some(name => segmentOfFile(directory, name) !== undefined)
  if (
    misnamed !== undefined ||
    hasSegments ||
    tables.size > 0 ||
    logs.size > 0 ||
    [...manifests].some(number => number > 1)
  ) {
    return { what: `CURRENT is missing${hint}, but other database files exist`, fromInfoLog: false }
  }
  if (!others) return undefined
  const infoLog =
    (await readTail(join(directory, 'LOG'), TAIL_BYTES)) + (await readTail(join(directory, 'LOG.old'), TAIL_BYTES))
  if (DATABASE_EXISTS_LINE.test(infoLog))
    return { what: 'LOG shows that there was a database, but all its files are missing', fromInfoLog: true }
  if (all.includes('LOCK') && !all.some(name => name.startsWith('LOG')))
    return { what: 'LOCK shows that there was a database, but all its other files are missing', fromInfoLog: true }
  return undefined
}

/** Describes the tables that are missing or whose size differs from the manifest. */
async function checkTables(directory: string, tables: ReadonlyMap<number, number>): Promise<string[]> {
  const wrong: string[] = []
  const inspect = async ([number, bytes]: readonly [number, number]): Promise<void> => {
    for (const extension of ['ldb', 'sst']) {
      const name = fileName(number, extension)
      try {
        const { size } = await stat(join(directory, name))
        if (size !== bytes) wrong.push(`${name} has ${plainCount(size, 'byte')} instead of ${bytes}`)
        return
      } catch (error) {
        if (!isMissing(error)) throw error
      }
    }
    wrong.push(`${fileName(number, 'ldb')} is missing`)
  }
  const left = [...tables].sort(([a], [b]) => a - b)
  while (left.length > 0) await Promise.all(left.splice(0, FILES_AT_ONCE_MAX).map(inspect))
  return wrong.sort()
}

/**
 * Detects a missing newest log when the process exited while flushing the previous log to a table. The info log records
 * the start and end of a flush, and the newest log's number lies between the numbers of the previous log and the table.
 */
async function lacksNewestLog(directory: string, log: number, logs: ReadonlySet<number>): Promise<boolean> {
  const infoLog = await readTail(join(directory, 'LOG'), TAIL_BYTES)
  const start = infoLog.search(OPEN_FINISHED_LINE)
  if (start < 0 && infoLog.length < TAIL_BYTES) return false
  const last = [...infoLog.slice(Math.max(start, 0)).matchAll(FLUSH_LINE)].at(-1)
  if (last?.[2] === undefined) return false
  const table = Number(last[1])
  return table > log && ![...logs].some(number => number > log && number < table)
}

/**
 * Checks that every log is readable, since LevelDB silently skips an unreadable log.
 * @throws the operating system's error
 */
async function readLogs(directory: string, logs: readonly number[]): Promise<void> {
  const buffer = Buffer.allocUnsafe(256 * 1024)
  for (const number of logs) {
    const file = await open(join(directory, fileName(number, 'log')), 'r')
    try {
      while ((await file.read(buffer, 0, buffer.length)).bytesRead > 0);
    } finally {
      await file.close()
    }
  }
}

/**
 * True if a database without a readable manifest never held data. LevelDB does not sync the first manifest, so a power
 * failure during creation can leave it empty. Removing CURRENT makes LevelDB create the database again.
 */
async function wasNeverUsed(directory: string, { tables, logs }: DirectoryListing): Promise<boolean> {
  if (tables.size > 0) return false
  for (const number of logs) if ((await stat(join(directory, fileName(number, 'log')))).size > 0) return false
  return true
}

/** The damage in a directory, and the foreign files that must be protected from LevelDB. */
interface DirectoryFindings {
  readonly damage: Damage | undefined
  readonly foreign: readonly ForeignFile[]
  readonly manifest?: LevelManifest | undefined
}

export interface CheckedDirectory {
  /** The foreign files that must be hidden while LevelDB opens. */
  readonly foreign: readonly string[]
  /** Undefined if there is no database yet. */
  readonly manifest: LevelManifest | undefined
}

async function examine(directory: string, pace: Pace): Promise<DirectoryFindings> {
  const all = await list(directory)
  if (all === undefined) return { damage: undefined, foreign: [] }
  const current = await readFile(join(directory, 'CURRENT'), 'latin1').catch((error: unknown) => {
    if (isMissing(error)) return undefined
    throw error
  })
  const pointer = /^MANIFEST-(\d+)\n$/.exec(current ?? '')
  const name = pointer === null ? undefined : manifestName(Number(pointer[1]))
  const read =
    name !== undefined && all.includes(name) ? await readLevelManifest(join(directory, name), pace) : undefined
  const manifest = typeof read === 'string' ? undefined : read
  const foreign = findForeignFiles(directory, all, name === undefined ? undefined : { name, manifest })
  const names = classify(all.filter(file => !foreign.some(other => other.name === file)))
  if (current === undefined) return { damage: await checkWithoutCurrent(directory, names), foreign }
  if (pointer === null)
    return {
      damage: { what: current === '' ? 'CURRENT is empty' : 'CURRENT does not name a manifest', fromInfoLog: false },
      foreign
    }
  return { damage: await checkWithCurrent(directory, names, Number(pointer[1]), read), foreign, manifest }
}

/**
 * Checks a directory whose CURRENT names the manifest with the given number.
 * @param manifest its contents or its damage, if it exists
 */
async function checkWithCurrent(
  directory: string,
  names: DirectoryListing,
  number: number,
  manifest: LevelManifest | string | undefined
): Promise<Damage | undefined> {
  const name = manifestName(number)
  if (manifest === undefined) {
    const { tables, logs, manifests, others } = names
    if (tables.size + logs.size + manifests.size > 0 || others)
      return { what: `${name} is missing, although CURRENT names it`, fromInfoLog: false }
    throw invalid(
      `cannot open ${directory}: it has a file CURRENT that names ${name}, and nothing else of a database: give the node a directory of its own`
    )
  }
  if (typeof manifest === 'string') {
    if (number !== 1 || !(await wasNeverUsed(directory, names))) return { what: manifest, fromInfoLog: false }
    await unlink(join(directory, 'CURRENT'))
    return undefined
  }
  const wrong = await checkTables(directory, manifest.tables)
  if (manifest.log > 0 && !names.logs.has(manifest.log))
    wrong.push(`${fileName(manifest.log, 'log')} is missing (it holds the latest writes)`)
  if (wrong.length > 0) {
    const more = wrong.length > NAMES_MAX ? `, and ${wrong.length - NAMES_MAX} more` : ''
    return { what: wrong.slice(0, NAMES_MAX).join(', ') + more, fromInfoLog: false }
  }
  if (await lacksNewestLog(directory, manifest.log, names.logs))
    return { what: 'the newest log is missing (it holds the latest writes)', fromInfoLog: true }
  await readLogs(
    directory,
    [...names.logs].filter(log => log >= manifest.log)
  )
  return undefined
}

/**
 * Resolves if the directory is complete or new, so that LevelDB may open it.
 * @param isLocked returns true if another process has the directory open. Files then come and go during the check, and
 * LevelDB will report the lock
 * @throws {StoreError} STORE_DIRECTORY_DAMAGED, naming the missing files
 * @throws {StoreError} STORE_DIRECTORY_INVALID if the path is unreadable, is not a directory, or has foreign files that
 * LevelDB would delete
 */
export async function checkLevelDirectory(
  directory: string,
  isLocked: () => Promise<boolean>,
  pace: Pace
): Promise<CheckedDirectory> {
  const inspect = async (): Promise<DirectoryFindings> => {
    try {
      return await examine(directory, pace)
    } catch (error) {
      if (error instanceof StoreError) throw error
      // A file disappeared during the check, so another process probably has the directory open.
      if (isMissing(error)) return { damage: { what: (error as Error).message, fromInfoLog: false }, foreign: [] }
      throw invalid(`cannot open ${directory}: ${diskMessage(error as Error)}`, error)
    }
  }
  let findings = await inspect()
  if (findings.damage !== undefined) {
    if (!findings.damage.fromInfoLog && (await isLocked())) return { foreign: [], manifest: findings.manifest }
    // Check again, in case a process had the directory open and has just closed it.
    findings = await inspect()
  }
  const { damage, foreign, manifest } = findings
  if (damage !== undefined) throw damaged(`${directory}: ${damage.what}. ${ADVICE}`)
  const endangered = foreign.filter(({ canHide }) => !canHide).map(({ name }) => name)
  if (endangered.length > 0) {
    throw invalid(
      `cannot open ${directory}: LevelDB did not write ${endangered.slice(0, NAMES_MAX).join(', ')}, but would take such a file for its ` +
        'own and delete it: rename it, or move it out of the directory'
    )
  }
  return { foreign: foreign.map(({ name }) => name), manifest }
}
