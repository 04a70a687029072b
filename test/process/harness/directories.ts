/** The built-in engines, and a fingerprint of a directory, for the tests of rules S22 and S23. */
import { createHash } from 'node:crypto'
import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { lmdbStorage } from '../../../store/engines/lmdb.ts'
import { sqliteStorage } from '../../../store/engines/sqlite.ts'
import { levelStorage } from '../../../store/launch/start.ts'

export const STORAGES = { level: levelStorage, sqlite: sqliteStorage, lmdb: lmdbStorage }
export const ENGINES = ['level', 'sqlite', 'lmdb'] as const

/** Hashes every file. Like any code that reads them, that drops this process's POSIX locks on them. */
export function hashFiles(directory: string): Record<string, string> {
  const hash = (path: string): string => createHash('sha256').update(readFileSync(path)).digest('hex')
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' })
  const files = names.filter(name => !statSync(join(directory, name)).isDirectory())
  return Object.fromEntries(files.map(name => [name, hash(join(directory, name))]))
}
