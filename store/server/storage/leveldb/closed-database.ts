/**
 * Gives access to the files of a LevelDB database before it opens, for the default storage and for a storage plugin
 * that returns a `ClassicLevel` or a sublevel of one.
 *
 * Owns: nothing.
 */
import { existsSync } from 'node:fs'
import { readdir, readFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import type { Database } from '../../../../membership/environment/index.ts'
import { damaged } from '../base/checksum.ts'
import { findForeignFiles } from './foreign-files.ts'
import { type LevelManifest, readLevelManifest } from './level-manifest.ts'
import { chunksOfTable, type Version, visitLog } from './level-versions.ts'

export interface ClosedDatabase {
  readonly directory: string
  readonly manifest: LevelManifest
  /** The files that only look like LevelDB's. */
  readonly foreign: readonly string[]
}

export type BeforeOpen = (database: ClosedDatabase) => Promise<void>

/** A database that reads its manifest before it opens. */
export interface ShowsClosedFiles {
  /** `work` is not called for a new database. If it throws, the open fails. */
  beforeOpen(work: BeforeOpen): void
}

/** The parts of classic-level that are used here. */
interface Classic extends Partial<ShowsClosedFiles> {
  readonly location: string
  getProperty(name: string): string
  _open(options: object): Promise<void>
}

export interface LevelDb {
  readonly root: Classic
  /** What precedes each of the node's keys, in Latin-1. */
  readonly prefix: string
}

/** Recognizes LevelDB, whether it is open or not. RocksDB has a similar interface, and the file IDENTITY. */
export function levelDbOf(database: Database): LevelDb | undefined {
  const isSublevel = 'prefix' in database && 'db' in database
  const root = (isSublevel ? database.db : database) as Database & Partial<Classic>
  const { approximateSize, compactRange } = root.supports.additionalMethods
  if (typeof root.location !== 'string' || root.getProperty === undefined || !approximateSize || !compactRange)
    return undefined
  if (root.beforeOpen === undefined && existsSync(join(root.location, 'IDENTITY'))) return undefined
  return { root: root as Classic, prefix: isSublevel ? String(database.prefix) : '' }
}

/** The contents of CURRENT. */
export const currentOf = (directory: string): Promise<string> => readFile(join(directory, 'CURRENT'), 'latin1')

/**
 * Has `work` run before the database opens. It does not run if the open has already begun.
 * @param refuseIfLocked is called for a plugin, whose files change while another process has them open
 */
export function beforeOpen(
  { root }: LevelDb,
  refuseIfLocked: (directory: string) => Promise<void>,
  work: BeforeOpen
): void {
  if (root.beforeOpen !== undefined) return root.beforeOpen(work)
  const open = root._open.bind(root)
  root._open = async options => {
    root._open = open
    const directory = resolve(root.location)
    if (existsSync(join(directory, 'CURRENT'))) {
      await refuseIfLocked(directory)
      const name = (await currentOf(directory)).trim()
      const manifest = await readLevelManifest(join(directory, name), async () => {})
      if (typeof manifest === 'string') throw damaged(`${directory}: ${manifest}`)
      const foreign = findForeignFiles(directory, await readdir(directory), { name, manifest })
      await work({ directory, manifest, foreign: foreign.map(file => file.name) })
    }
    await open(options)
  }
}

/** Lists the numbers of the logs that LevelDB will replay, in that order. */
export async function logsOf({ directory, manifest, foreign }: ClosedDatabase): Promise<number[]> {
  const names = (await readdir(directory)).filter(name => /^\d+\.log$/.test(name) && !foreign.includes(name))
  const numbers = names.map(name => Number.parseInt(name))
  return numbers.filter(number => number >= manifest.log).sort((a, b) => a - b)
}

/**
 * Returns the latest value of a key, wherever its versions are.
 * @param key in Latin-1
 */
export async function readClosed(database: ClosedDatabase, key: string): Promise<Uint8Array | undefined> {
  const { directory, manifest } = database
  let newest: Version | undefined
  const visit = (version: Version): void => {
    if (version.key === key && version.sequence > (newest?.sequence ?? -1)) newest = version
  }
  for (const log of await logsOf(database)) await visitLog(directory, log, visit)
  for (const { number, first, last } of newest === undefined ? manifest.places() : []) {
    if (key < first.key || key > last.key) continue
    for await (const { versions } of chunksOfTable(directory, number, key)) versions.forEach(visit)
  }
  return newest?.isDeletion === false ? newest.value : undefined
}
